//! Backfills: the occurrences of a past time range fire once and in order, also after crashes and pauses.

use super::operating::{harness, operate, operator_input, pause, reason, row, trigger};
use super::*;
use crate::schedules::backfill::{BACKFILL_MAX, BACKFILL_PAUSE_MS};
use crate::schedules::registry::marks;

/// A backfill from one time to another, in seconds since the start.
pub(super) fn backfill(key: &str, from: u64, to: u64) -> Verb {
    let at = |seconds: u64| Wall::from_ms(START_MS + seconds * 1_000);
    Verb::Backfill { key: key.parse().expect("a key"), from: at(from), to: at(to), reason: reason() }
}

/// When the backfilled occurrences were due, in seconds since the start.
fn backfilled(harness: &Harness<TestSchedules>) -> Vec<u64> {
    let occurrences = all_fired(&harness.store).into_iter().filter(|(_, by)| by == "backfill");
    occurrences.map(|((_, at, _), _)| at).collect()
}

#[test]
pub(super) fn a_backfill_fires_past_occurrences_in_order() {
    let mut harness = harness("every: 10s, overlap: allow");
    harness.advance(45_000);
    let response = operate(&mut harness, "beat", backfill("k-1", 10, 30));
    assert_eq!(response, ["backfill: due 0, missed 0", "beat 10, backfill"]);
    assert_eq!(harness.advance(BACKFILL_PAUSE_MS - 1), [""; 0], "one after the other");
    assert_eq!(harness.advance(1), ["beat 20, backfill"]);
    harness.crash();
    assert_eq!(harness.run_due_timers(), ["beat 30, backfill"], "it goes on where it was");
    assert_eq!(harness.advance(4_000), [""; 0], "INV-CRON-7");
    assert_eq!(operate(&mut harness, "beat", backfill("k-1", 10, 30)), ["as before"]);
    assert_eq!(harness.advance(1_000), ["beat 50"], "the calendar goes on as if nothing were");
    let ids: std::collections::BTreeSet<CommandId> =
        all_fired(&harness.store).into_iter().map(|((.., id), _)| id).collect();
    assert_eq!((ids.len(), row(&harness).counts.backfilled, counts(&harness, "beat").0), (8, 3, 5));
    assert_eq!((row(&harness).backfill, harness.mark_count(marks::RECURRING_BACKFILLED)), (None, 3));
    operate(&mut harness, "beat", backfill("k-2", 10, 10));
    harness.run_due_timers();
    assert_eq!(backfilled(&harness), [10, 20, 30, 10], "another request is another one");
}

#[test]
fn a_backfill_fires_once_after_commits_with_unknown_result() {
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness("every: 10s, overlap: allow");
        harness.advance(35_000);
        harness.turn_without_response(landed, [operator_input("beat", backfill("k-1", 10, 30))]);
        operate(&mut harness, "beat", backfill("k-1", 10, 30));
        harness.advance_without_waking(BACKFILL_PAUSE_MS);
        harness.turn_without_response(landed, []);
        harness.advance(1_000);
        assert_eq!(backfilled(&harness), [10, 20, 30], "INV-CRON-7, {landed:?}");
    }
}

#[test]
fn backfilled_occurrences_wait_for_running_and_queued_ones() {
    let mut harness = Harness::new(config(&[], &["queues"]));
    harness.advance(20_000);
    operate(&mut harness, "queues", backfill("k-1", 10, 20));
    assert_eq!(harness.advance(1_000), [""; 0], "INV-CRON-5");
    for expected in ["queues 20", "queues 10, backfill", "queues 20, backfill"] {
        let queues = "queues".parse().expect("a name");
        let id = running(&harness.store, &queues).first().expect("one runs").clone();
        let mut outputs = harness.turn([Input::Finished(id)]);
        outputs.extend(harness.advance(BACKFILL_PAUSE_MS));
        assert_eq!(outputs, [expected]);
    }
    assert!(harness.mark_count(marks::RECURRING_BACKFILL_WAITED) > 0);
}

#[test]
fn a_backfill_waits_while_its_schedule_is_paused() {
    let mut harness = harness("every: 10s, overlap: allow");
    harness.advance(35_000);
    operate(&mut harness, "beat", pause());
    operate(&mut harness, "beat", backfill("k-1", 10, 20));
    assert_eq!(harness.advance(1_000), [""; 0], "INV-CRON-6");
    operate(&mut harness, "beat", Verb::Resume);
    harness.advance(1_000);
    assert_eq!(backfilled(&harness), [10, 20]);
}

#[test]
fn a_backfill_can_be_stopped() {
    let mut harness = harness("every: 10s, overlap: allow");
    harness.advance(45_000);
    operate(&mut harness, "beat", backfill("k-1", 10, 40));
    harness.run_due_timers();
    let stop = || Verb::StopBackfill { reason: reason() };
    assert_eq!(operate(&mut harness, "beat", stop())[0], "stop-backfill: due 0, missed 0");
    assert_eq!((row(&harness).counts.backfilled, row(&harness).counts.dropped), (1, 3));
    assert_eq!(operate(&mut harness, "beat", stop()), ["as before"]);
    harness.advance(1_000);
    assert_eq!(backfilled(&harness), [10]);
}

#[test]
fn invalid_backfills_are_refused_with_a_reason_and_change_nothing() {
    let mut harness = harness("every: 1s, overlap: allow");
    harness.advance(5_500);
    let time = |seconds: u64| Wall::from_ms(START_MS + seconds * 1_000).rfc3339();
    for (verb, expected) in [
        (backfill("k-1", 3, 2), format!("`from`: {} is after `to`", time(3))),
        (backfill("k-1", 3, 6), format!("`to`: {} is in the future: the clock of the node says", time(6))),
        (
            Verb::Backfill {
                key: "k-1".parse().expect("a key"),
                from: Wall::from_ms(START_MS + 1),
                to: Wall::from_ms(START_MS + 2),
                reason: reason(),
            },
            "`from`: no occurrence is due from".to_owned(),
        ),
    ] {
        let response = operate(&mut harness, "beat", verb);
        assert!(response[0].starts_with(&expected), "{response:?}, not {expected}");
    }
    harness.now.wall = Wall::from_ms(START_MS + 3_600_000);
    let response = operate(&mut harness, "beat", backfill("k-1", 1, BACKFILL_MAX + 1));
    assert_eq!(response[0], "`to`: there are more than 1000 occurrences: choose a shorter time");
    assert_eq!((row(&harness).backfill, row(&harness).asked), (None, vec![]));
    assert_eq!(
        operate(&mut harness, "beat", backfill("k-1", 1, BACKFILL_MAX))[0],
        "backfill: due 0, missed 0"
    );
    let response = operate(&mut harness, "beat", backfill("k-2", 1, 2));
    assert!(
        response[0].starts_with("backfill `k-1` from ") && response[0].contains("still in progress"),
        "{response:?}"
    );
    let response = operate(&mut harness, "beat", trigger("k-1"));
    assert_eq!(response, ["`k-1` was already used for another request, a backfill: use another key"]);
}

#[test]
fn after_the_clock_is_put_back_backfilled_occurrences_are_not_early() {
    let mut harness = harness("every: 10s, overlap: allow");
    harness.advance(35_000);
    operate(&mut harness, "beat", backfill("k-1", 20, 30));
    harness.now.wall = Wall::from_ms(START_MS + 25_000);
    assert_eq!(harness.advance(4_000), [""; 0], "INV-CRON-2");
    assert_eq!(harness.advance(1_000), ["beat 30, backfill"]);
}

#[test]
fn tenants_are_backfilled_in_round_robin_and_new_times_end_a_backfill() {
    let every = "every: 10s, overlap: allow, tenants: [\"\", acme]";
    let mut old = harness(every);
    old.advance(35_000);
    for tenant in ["", "acme"] {
        let (schedule, tenant) =
            ("beat".parse().expect("a name"), TenantId::parse(tenant).expect("a tenant"));
        old.turn([Input::Operate(Operation { schedule, tenant, verb: backfill("k-1", 10, 30) })]);
    }
    old.advance(3 * BACKFILL_PAUSE_MS);
    let backfilled: Vec<u64> = old.machine().0.rows().map(|(_, row)| row.counts.backfilled).collect();
    assert_eq!(backfilled, [2, 2]);
    let mut new = Harness::with(old.store.clone(), config(&[&beat("every: 15s, overlap: allow")], &["beat"]));
    new.now.wall = old.now.wall;
    new.advance(1_000);
    let row = row(&new);
    assert_eq!((row.backfill, row.counts.backfilled), (None, 2));
    assert_eq!(
        row.error.as_deref(),
        Some("a backfill was stopped because the times of the schedule have changed")
    );
}
