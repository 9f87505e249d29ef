//! Operator actions on recurring schedules.

use super::*;
use crate::schedules::registry::marks;
use cloudlysis_machine::operator::Reason;

pub(super) fn reason() -> Reason {
    Reason::parse("somebody wants to look").expect("a reason")
}

pub(super) fn pause() -> Verb {
    Verb::Pause { reason: reason() }
}

pub(super) fn trigger(key: &str) -> Verb {
    Verb::Trigger { key: key.parse().expect("a key"), reason: reason() }
}

/// Carries out an operator action. Returns the occurrences that fire and the response.
pub(super) fn operate(harness: &mut Harness<TestSchedules>, schedule: &str, verb: Verb) -> Vec<String> {
    harness.turn([operator_input(schedule, verb)])
}

pub(super) fn operator_input(schedule: &str, verb: Verb) -> Input {
    let (schedule, tenant) = (schedule.parse().expect("a name"), TenantId::default_tenant());
    Input::Operate(Operation { schedule, tenant, verb })
}

pub(super) fn harness(fields: &str) -> Harness<TestSchedules> {
    Harness::new(config(&[&beat(fields)], &["beat"]))
}

pub(super) fn row(harness: &Harness<TestSchedules>) -> super::super::Row {
    harness.machine().0.rows().next().expect("a row").1.clone()
}

#[test]
pub(super) fn a_paused_schedule_catches_up_when_it_is_resumed() {
    for (policy, missed, expected) in
        [("{ policy: all, window: 1h }", 0, vec![10, 20, 30, 40]), ("{ policy: last }", 2, vec![10, 40])]
    {
        let mut harness = harness(&format!("every: 10s, overlap: allow, catch_up: {policy}"));
        harness.advance(10_000);
        assert_eq!(operate(&mut harness, "beat", pause()), ["pause: due 0, missed 0"]);
        assert_eq!(harness.advance(20_000), [""; 0], "INV-CRON-6");
        harness.crash();
        assert_eq!(harness.advance(14_000), [""; 0], "INV-CRON-6: whatever happens to the process");
        let reason = row(&harness).paused.expect("paused").reason;
        assert_eq!(reason, "somebody wants to look");
        assert_eq!(operate(&mut harness, "beat", pause()), ["as before"]);
        let response = operate(&mut harness, "beat", Verb::Resume);
        assert_eq!(response[0], format!("resume: due 3, missed {missed}"));
        harness.run_due_timers();
        assert_eq!((times(&harness), counts(&harness, "beat").1), (expected, missed), "INV-CRON-3: {policy}");
        assert_eq!(operate(&mut harness, "beat", Verb::Resume), ["as before"]);
        assert_eq!(harness.advance(6_000), ["beat 50"]);
    }
}

#[test]
fn a_queued_occurrence_also_waits_for_the_end_of_a_pause() {
    let mut harness = Harness::new(config(&[], &["queues"]));
    harness.advance(20_000);
    operate(&mut harness, "queues", pause());
    let id = fired(&harness.store)[0].2.clone();
    assert_eq!(harness.turn([Input::Finished(id)]), [""; 0], "INV-CRON-6");
    assert_eq!(harness.advance(5_000), [""; 0], "INV-CRON-6");
    let mut outputs = operate(&mut harness, "queues", Verb::Resume);
    outputs.extend(harness.run_due_timers());
    assert_eq!(outputs, ["resume: due 0, missed 0", "queues 20"]);
}

#[test]
fn a_pause_with_unknown_result_can_be_repeated() {
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness("every: 10s, overlap: allow");
        harness.run_due_timers();
        harness.turn_without_response(landed, [operator_input("beat", pause())]);
        let response = operate(&mut harness, "beat", pause());
        let expected = if landed == Committed::Yes { "as before" } else { "pause: due 0, missed 0" };
        assert_eq!(response, [expected]);
        assert_eq!(harness.advance(20_000), [""; 0], "INV-CRON-6");
    }
}

#[test]
pub(super) fn a_trigger_fires_one_occurrence_for_each_key() {
    let mut harness = harness("every: 10s, overlap: allow");
    harness.advance(12_000);
    assert_eq!(operate(&mut harness, "beat", trigger("k-1"))[0], "beat 12, trigger");
    assert_eq!(harness.advance(8_000), ["beat 20"], "the calendar goes on as if nothing were");
    harness.crash();
    assert_eq!(operate(&mut harness, "beat", trigger("k-1")), ["as before"], "INV-CRON-7");
    operate(&mut harness, "beat", pause());
    assert_eq!(
        operate(&mut harness, "beat", trigger("k-2"))[0],
        "beat 20, trigger",
        "a pause is of the calendar"
    );
    let ids: std::collections::BTreeSet<CommandId> =
        all_fired(&harness.store).into_iter().map(|((.., id), _)| id).collect();
    assert_eq!((ids.len(), counts(&harness, "beat").0, row(&harness).counts.triggered), (4, 2, 2));
    assert_eq!(
        (harness.mark_count(marks::RECURRING_TRIGGERED), harness.mark_count(marks::RECURRING_ASKED_AGAIN)),
        (2, 1)
    );
}

#[test]
fn a_trigger_with_unknown_result_fires_once() {
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness("every: 1h, overlap: allow");
        harness.run_due_timers();
        harness.turn_without_response(landed, [operator_input("beat", trigger("k-1"))]);
        operate(&mut harness, "beat", trigger("k-1"));
        assert_eq!(all_fired(&harness.store).len(), 1, "INV-CRON-7, {landed:?}");
    }
}

#[test]
fn a_trigger_is_refused_while_an_occurrence_is_running() {
    let mut harness = Harness::new(config(&[], &["skips"]));
    harness.advance(10_000);
    let before = row(&harness);
    let refused =
        "an occurrence of schedule `skips` is still running, and `overlap` is `skip`: wait for its end";
    assert_eq!(operate(&mut harness, "skips", trigger("k-1")), [refused], "INV-CRON-5");
    assert_eq!(row(&harness), before, "nothing has changed");
    let id = fired(&harness.store)[0].2.clone();
    harness.turn([Input::Finished(id)]);
    assert_eq!(operate(&mut harness, "skips", trigger("k-1"))[0], "skips 10, trigger", "refused is not done");
    assert_eq!(harness.advance(10_000), [""; 0], "the one that was asked for runs: the next is left out");
    assert_eq!(counts(&harness, "skips"), (1, 0, 1, 0));
}

#[test]
fn a_row_remembers_only_the_last_requests() {
    let mut harness = harness("every: 1h, overlap: allow");
    for n in 0..=super::super::ASKED_MAX {
        operate(&mut harness, "beat", trigger(&format!("k-{n}")));
    }
    let row = row(&harness);
    assert_eq!((row.asked.len(), row.asked[0].key.as_str()), (super::super::ASKED_MAX, "k-1"));
    operate(&mut harness, "beat", trigger("k-0"));
    let fired = all_fired(&harness.store);
    assert_eq!(fired.first().map(|((.., id), _)| id), fired.last().map(|((.., id), _)| id), "the same id");
}

#[test]
fn an_operator_can_pause_a_schedule_before_the_first_tick() {
    let mut harness = harness("every: 10s, overlap: allow");
    assert_eq!(operate(&mut harness, "beat", pause()), ["pause: due 0, missed 0"]);
    assert_eq!(operate(&mut harness, "beet", pause()), ["schedule `beet` of tenant `_` does not exist"]);
    assert_eq!(harness.advance(10_000), [""; 0], "INV-CRON-6");
}

#[test]
fn a_schedule_stays_paused_when_its_times_change() {
    let mut old = harness("every: 10s, overlap: allow");
    operate(&mut old, "beat", pause());
    let mut new = Harness::with(old.store.clone(), config(&[&beat("every: 15s, overlap: allow")], &["beat"]));
    new.now.wall = old.now.wall;
    assert_eq!(new.advance(30_000), [""; 0], "INV-CRON-6");
    let mut outputs = operate(&mut new, "beat", Verb::Resume);
    outputs.extend(new.run_due_timers());
    assert_eq!(outputs[0], "resume: due 2, missed 1");
}

#[test]
fn a_trigger_is_refused_if_its_templates_cannot_be_evaluated() {
    let mut config = config(&[&beat("every: 10s")], &["beat"]);
    config.gas_max = 0;
    let mut harness: Harness<TestSchedules> = Harness::new(config);
    let response = operate(&mut harness, "beat", trigger("k-1"));
    assert!(
        response[0].contains("cannot be computed: ") && response[0].contains("out of gas"),
        "{response:?}"
    );
    assert_eq!(row(&harness).asked, []);
}
