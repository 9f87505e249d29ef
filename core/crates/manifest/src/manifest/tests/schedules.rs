//! Tests of the manifests of schedules.

use super::{App, Diagnostic, file, shop_files};
use crate::manifest::{FilledTarget, FiredBy};
use crate::program::Gas;
use cloudlysis_machine::time::Wall;
use serde_json::json;
use std::collections::BTreeMap;

const REPORT: &str =
    "saga: report\nstarts_on: [schedule.nightly]\non_event: { schedule.nightly: { complete: true } }\n";

/// The errors of a schedule for the saga `REPORT`.
fn schedule_errors(text: &str) -> Vec<String> {
    let mut files = shop_files();
    files.push(file("sagas/report.yaml", REPORT));
    files.push(file("schedules/nightly.yaml", text));
    let show = |error: &Diagnostic| {
        let help = error.help.as_ref().map(|help| format!(" ({help})")).unwrap_or_default();
        format!("{}{help}", error.message)
    };
    App::load(&files, &BTreeMap::new()).err().unwrap_or_default().iter().map(show).collect()
}

#[test]
fn schedules_have_times_tenants_and_a_target() {
    let text = "schedule: nightly\ncron: \"30 2 * * mon-fri\"\ntime_zone: Europe/Amsterdam\ntenants: [acme, \"\"]\n\
        saga: { name: report, correlation: \"= 'report-' + occurrence.date\", payload: { at: = occurrence.local } }\n\
        overlap: queue_one\ncatch_up: { policy: all, window: 2h, occurrences_max: 5 }\njitter: 30s\n";
    assert_eq!(schedule_errors(text), [""; 0]);
    let mut files = shop_files();
    files.extend([file("sagas/report.yaml", REPORT), file("schedules/nightly.yaml", text)]);
    let app = App::load(&files, &BTreeMap::new()).expect("loads");
    let def = app.schedules.values().next().expect("a schedule");
    let due = def.cadence.after(Wall::from_ms(1_795_231_870_000)).expect("due");
    let occurrence = def.occurrence(&def.tenants[0], due, FiredBy::Calendar);
    assert_eq!(occurrence["local"], "2026-11-23T02:30:00+01:00");
    let filled = def.fill(&occurrence, &mut Gas::new(10_000)).expect("fills in");
    let FilledTarget::Saga { correlation, payload, .. } = filled else { panic!("{filled:?}") };
    assert_eq!(correlation.as_str(), "report-2026-11-23");
    assert_eq!(payload, json!({ "at": "2026-11-23T02:30:00+01:00" }));
    let (later, keys) = (Wall::from_ms(due.as_ms() + 1), ["k", "k2"].map(|key| key.parse().expect("a key")));
    let of = |tenant: usize, due, by| def.occurrence_id(&def.tenants[tenant], due, by).to_string();
    let mut ids: Vec<String> = vec![of(0, due, FiredBy::Calendar), of(1, due, FiredBy::Calendar)];
    ids.extend([of(0, later, FiredBy::Calendar), of(1, due, FiredBy::Trigger(&keys[0]))]);
    for key in &keys {
        ids.extend([of(0, due, FiredBy::Trigger(key)), of(0, due, FiredBy::Backfill(key))]);
        ids.push(of(0, later, FiredBy::Backfill(key)));
    }
    assert_eq!(ids.iter().collect::<std::collections::BTreeSet<_>>().len(), ids.len(), "all differ: {ids:?}");
    assert_eq!(of(0, later, FiredBy::Trigger(&keys[0])), ids[4], "whenever it is asked for again");
}

#[test]
fn errors_in_schedules_are_reported() {
    let saga = "saga: { name: report }";
    for (fields, error) in [
        ("cron: \"0 0 30 2 *\"", "`0 0 30 2 *` never fires"),
        ("cron: \"61 * * * *\"", "\"61\" is not a valid minute: expected 0 to 59"),
        ("cron: \"* * * *\"", "the pattern has 4 fields; expected five"),
        ("every: 500ms", "\"500ms\" is not between 1000 ms and"),
        ("every: soon", "\"soon\" is not a duration"),
        ("every: 10m\ncron: \"* * * * *\"", "a schedule must have either `cron` or `every`"),
        ("every: 10m\ntime_zone: UTC", "`every` has no time zone (only `cron` uses a time zone; remove it)"),
        (
            "cron: \"* * * * *\"\ntime_zone: Europe/Amsterdm",
            "unknown time zone `Europe/Amsterdm` (did you mean `Europe/Amsterdam`?)",
        ),
        ("every: 10m\ntenants: []", "expected 1 to 1000 tenants"),
        ("every: 10m\ntenants: [acme, acme]", "tenant `acme` is listed twice"),
        ("every: 10m\noverlap: never", "expected `skip`, `allow` or `queue_one`"),
        ("every: 10m\ncatch_up: { policy: some }", "expected `none`, `last` or `all`"),
        (
            "every: 10m\ncatch_up: { policy: last, occurrences_max: 3 }",
            "`occurrences_max` is allowed only with the policy `all`",
        ),
        (
            "every: 10m\ncatchup: { policy: last }",
            "unknown field `catchup` in this schedule (did you mean `catch_up`?)",
        ),
        ("every: 10m\njitter: 2h", "\"2h\" is not between 0 ms and 3600 s"),
        (
            "every: 10m\neffect: { name: charge_card }",
            "a schedule must have exactly one of `saga`, `command` and `effect`",
        ),
    ] {
        let errors = schedule_errors(&format!("schedule: nightly\n{saga}\n{fields}\n"));
        assert!(errors.iter().any(|message| message.starts_with(error)), "{error} in {errors:#?}");
    }
    for (target, error) in [
        ("saga: { name: reprt }", "unknown saga `reprt` (did you mean `report`?)"),
        ("saga: { name: checkout }", "saga `checkout` does not react to schedule `nightly`"),
        ("effect: { name: charge_crd }", "unknown effect `charge_crd` (did you mean `charge_card`?)"),
        (
            "command: { aggregate: stock, id: tea, name: ad }",
            "`stock` has no command `ad` (did you mean `add`?)",
        ),
        (
            "saga: { name: report, correlation: = occurrence.n }",
            "the values of an occurrence cannot be computed: expression failed",
        ),
        (
            "saga: { name: report, correlation: = 1 + 1 }",
            "the values of an occurrence cannot be computed: invalid output: expected a string, but the value is 2",
        ),
        (
            "command: { aggregate: stock, id: \"\", name: add }",
            "the values of an occurrence cannot be computed: invalid output: the id",
        ),
    ] {
        let errors = schedule_errors(&format!("schedule: nightly\nevery: 10m\n{target}\n"));
        assert!(errors.iter().any(|message| message.starts_with(error)), "{error} in {errors:#?}");
    }
    // The saga reacts to a schedule that has another target, or that does not exist.
    let errors = schedule_errors("schedule: nightly\nevery: 10m\neffect: { name: charge_card }\n");
    assert_eq!(
        errors,
        [
            "the target of schedule `nightly` is not saga `report` (set `saga: { name: report }` in the schedule)"
        ]
    );
    let errors = schedule_errors("schedule: nightly2\nevery: 10m\neffect: { name: charge_card }\n");
    assert_eq!(errors, ["unknown schedule `nightly` (did you mean `nightly2`?)"]);
}
