//! Recurring schedules, step by step: firing, catching up, overlaps, clock changes and changed definitions.

use super::*;
use crate::schedules::registry::marks;

fn harness(fields: &str) -> Harness<TestSchedules> {
    Harness::new(config(&[&beat(fields)], &["beat"]))
}

fn harness_of(schedule: &str) -> Harness<TestSchedules> {
    Harness::new(config(&[], &[schedule]))
}

fn jump(harness: &mut Harness<TestSchedules>, seconds: i64) {
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms().saturating_add_signed(seconds * 1_000));
}

#[test]
pub(super) fn each_occurrence_fires_at_its_time_and_once() {
    let mut harness = harness("every: 10s, overlap: allow");
    assert_eq!(harness.advance(9_999), [""; 0]);
    assert_eq!(harness.advance(1), ["beat 10"]);
    assert_eq!(harness.advance(20_000), ["beat 20", "beat 30"]);
    let ids: Vec<CommandId> = fired(&harness.store).into_iter().map(|(.., id)| id).collect();
    assert_eq!(counts(&harness, "beat"), (3, 0, 0, 0));
    assert!(ids[0] != ids[1] && ids[1] != ids[2]);
}

#[test]
fn every_tenant_has_its_own_occurrences() {
    let mut harness = harness("every: 10s, overlap: allow, tenants: [acme, globex, initech]");
    harness.run_due_timers();
    assert_eq!(harness.advance(10_000), ["beat 10", "beat 10", "beat 10"]);
    let ids: std::collections::BTreeSet<CommandId> =
        fired(&harness.store).into_iter().map(|(.., id)| id).collect();
    assert_eq!((ids.len(), harness.machine().0.rows().count()), (3, 3));
}

#[test]
fn an_occurrence_fires_once_after_a_commit_with_unknown_result() {
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness("every: 10s, overlap: allow");
        harness.run_due_timers();
        harness.advance_without_waking(10_000);
        harness.turn_without_response(landed, []);
        harness.advance(5_000);
        assert_eq!(times(&harness), [10], "INV-CRON-1, {landed:?}");
    }
}

#[test]
pub(super) fn missed_occurrences_are_caught_up_with_as_the_manifest_says() {
    for (catch_up, expected, missed) in [
        ("{ policy: none }", vec![100], 9),
        ("{ policy: last, window: 1m }", vec![100], 9),
        ("{ policy: all, window: 1m, occurrences_max: 3 }", vec![80, 90, 100], 7),
        ("{ policy: all, window: 45s }", vec![60, 70, 80, 90, 100], 5),
        ("{ policy: all, window: 1h }", (1..=10).map(|n| n * 10).collect(), 0),
    ] {
        let mut harness = harness(&format!("every: 10s, overlap: allow, catch_up: {catch_up}"));
        harness.run_due_timers();
        harness.advance_without_waking(100_000);
        harness.crash();
        harness.run_due_timers();
        assert_eq!(times(&harness), expected, "{catch_up}");
        assert_eq!(counts(&harness, "beat").1, missed, "{catch_up}");
        assert_eq!(harness.mark_count(marks::RECURRING_MISSED) > 0, missed > 0);
        harness.advance(10_000);
        assert_eq!(times(&harness).last(), Some(&110));
    }
}

#[test]
fn an_occurrence_that_is_too_old_is_missed_even_if_no_other_is_due() {
    let mut harness = harness("cron: \"0 0 * * *\", catch_up: { policy: none }");
    harness.run_due_timers();
    harness.advance_without_waking(86_400_000 + 3_600_000);
    harness.crash();
    harness.run_due_timers();
    assert_eq!((times(&harness), counts(&harness, "beat").1), (vec![], 1));
}

#[test]
pub(super) fn a_clock_put_back_repeats_nothing() {
    let mut harness = harness("every: 10s, overlap: allow");
    harness.advance(20_000);
    jump(&mut harness, -60);
    assert_eq!(harness.advance(69_999), [""; 0], "neither again nor early");
    assert_eq!(harness.advance(1), ["beat 30"]);
}

#[test]
fn a_clock_put_forward_is_noticed_at_the_next_check() {
    let mut harness = harness("every: 1h, overlap: allow");
    harness.run_due_timers();
    jump(&mut harness, 7_200);
    assert_eq!(harness.advance(LIMITS.clock_check_ms_max).len(), 1, "the last one is made up for");
}

#[test]
pub(super) fn an_occurrence_is_skipped_while_the_previous_one_is_running() {
    let mut harness = harness_of("skips");
    harness.advance(30_000);
    assert_eq!((times(&harness), counts(&harness, "skips")), (vec![10], (1, 0, 2, 0)));
    assert_eq!(harness.mark_count(marks::RECURRING_SKIPPED), 2);
    let id = fired(&harness.store)[0].2.clone();
    harness.turn([Input::Finished(id)]);
    harness.advance(10_000);
    assert_eq!(times(&harness), [10, 40]);
}

#[test]
fn one_occurrence_is_queued_while_the_previous_one_is_running() {
    let mut harness = harness_of("queues");
    harness.advance(30_000);
    assert_eq!((times(&harness), counts(&harness, "queues")), (vec![10], (1, 0, 1, 0)));
    harness.crash();
    let id = fired(&harness.store)[0].2.clone();
    assert_eq!(harness.turn([Input::Finished(id)]), ["queues 20"]);
    assert_eq!(harness.mark_count(marks::RECURRING_QUEUED), 1);
    // The queued occurrence and a new one are due: the queued one fires, and the new one is queued.
    harness.advance(10_000);
    harness.advance_without_waking(10_000);
    let id = fired(&harness.store)[1].2.clone();
    assert_eq!(harness.turn([Input::Finished(id)]), ["queues 40"]);
    let id = fired(&harness.store)[2].2.clone();
    assert_eq!(harness.turn([Input::Finished(id)]), ["queues 50"]);
}

#[test]
fn after_the_clock_is_put_back_a_queued_occurrence_is_not_early() {
    let mut harness = harness_of("queues");
    harness.advance(20_000);
    jump(&mut harness, -5);
    let id = fired(&harness.store)[0].2.clone();
    assert_eq!(harness.turn([Input::Finished(id)]), [""; 0]);
    assert_eq!(harness.advance(5_000), ["queues 20"]);
}

#[test]
fn an_occurrence_is_running_until_its_command_is_answered() {
    let mut harness = harness("every: 10s");
    harness.advance(20_000);
    assert_eq!((times(&harness), counts(&harness, "beat")), (vec![10], (1, 0, 1, 0)));
    let id = fired(&harness.store)[0].2.clone();
    harness.turn([Input::Responded(id, Some("refused: no: tea"))]);
    harness.advance(10_000);
    assert_eq!((times(&harness), counts(&harness, "beat")), (vec![10, 30], (2, 0, 1, 1)));
    let row = harness.machine().0.rows().next().expect("a row").1;
    assert_eq!(row.error.as_deref(), Some("refused: no: tea"));
}

#[test]
pub(super) fn late_occurrences_wait_for_each_other() {
    let mut harness = harness("every: 10s, catch_up: { policy: all, window: 1h }");
    harness.run_due_timers();
    harness.advance_without_waking(45_000);
    harness.run_due_timers();

    for count in 1..=4 {
        harness.crash();
        harness.run_due_timers();
        let fired = fired(&harness.store);
        assert_eq!(fired.len(), count);
        harness.turn([Input::Responded(fired[count - 1].2.clone(), None)]);
    }
    assert_eq!((times(&harness), counts(&harness, "beat")), (vec![10, 20, 30, 40], (4, 0, 0, 0)));
}

#[test]
fn changed_times_start_after_now_and_after_the_last_fired_occurrence() {
    let mut old = harness("every: 10s, overlap: allow");
    old.advance(20_000);
    let mut new = Harness::with(old.store.clone(), config(&[&beat("every: 15s, overlap: allow")], &["beat"]));
    new.now.wall = old.now.wall;
    // The clock is put back too. New times up to second 20 do not fire, because that occurrence has fired.
    jump(&mut new, -10);
    new.advance(25_000);
    assert_eq!(times(&new), [10, 20, 35]);
}

#[test]
fn a_removed_schedule_loses_its_row() {
    let mut old = harness("every: 10s");
    old.advance(10_000);
    let mut new: Harness<TestSchedules> = Harness::with(old.store.clone(), config(&[], &[]));
    new.run_due_timers();
    assert!(rows(&new.store, Table::Recurring).is_empty());
    assert_eq!(new.deadline(), None);
}

#[test]
fn jitter_is_deterministic_and_keeps_the_order() {
    let delays = || {
        let mut harness = harness("every: 10s, overlap: allow, jitter: 9s");
        let mut delays = Vec::new();
        for s in 1..=60_u64 {
            harness.advance(1_000);
            delays.extend(times(&harness).get(delays.len()).map(|due| s - due));
        }
        delays
    };
    let first = delays();
    assert_eq!(first, delays());
    assert!(first.iter().all(|delay| *delay <= 10) && first.iter().any(|delay| *delay > 1), "{first:?}");
}

#[test]
fn an_occurrence_whose_templates_fail_is_counted_and_its_error_is_stored() {
    let mut config = config(&[&beat("every: 10s")], &["beat"]);
    config.gas_max = 0;
    let mut harness: Harness<TestSchedules> = Harness::new(config);
    harness.advance(10_000);
    assert_eq!(counts(&harness, "beat"), (0, 0, 0, 1));
    let row = harness.machine().0.rows().next().expect("a row").1;
    assert!(row.error.as_deref().is_some_and(|error| error.contains("out of gas")), "{row:?}");
}
