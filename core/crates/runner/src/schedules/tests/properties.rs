//! Property tests: random steps of clock, process, saga instances and operators.

use super::backfilling::backfill;
use super::operating::{operate, pause, reason, trigger};
use super::*;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    Wait { ms: u64 },
    Oversleep { ms: u64 },
    Jump { ms: i64 },
    Crash,
    NoResponse { landed: bool },
    Finish { nth: usize },
    Operate { schedule: &'static str, verb: Verb },
}

fn verb() -> impl Strategy<Value = Verb> {
    prop_oneof![
        2 => Just(pause()),
        3 => Just(Verb::Resume),
        2 => (0..6_u8).prop_map(|n| trigger(&format!("k-{n}"))),
        1 => (0..4_u64, 0..6_u64).prop_map(|(from, n)| backfill("fill", from * 10, (from + n) * 10)),
        1 => Just(Verb::StopBackfill { reason: reason() }),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..20_000_u64).prop_map(|ms| Step::Wait { ms }),
        1 => (0..90_000_u64).prop_map(|ms| Step::Oversleep { ms }),
        1 => (-40_000..40_000_i64).prop_map(|ms| Step::Jump { ms }),
        1 => Just(Step::Crash),
        2 => any::<bool>().prop_map(|landed| Step::NoResponse { landed }),
        2 => (0..4_usize).prop_map(|nth| Step::Finish { nth }),
        2 => (prop::sample::select(vec!["beat", "skips", "queues"]), verb())
            .prop_map(|(schedule, verb)| Step::Operate { schedule, verb }),
    ]
}

fn all_running(harness: &Harness<TestSchedules>) -> Vec<CommandId> {
    let names = ["skips", "queues"].map(|name| name.parse::<Name>().expect("a name"));
    names.iter().flat_map(|name| running(&harness.store, name)).collect()
}

fn run(harness: &mut Harness<TestSchedules>, step: &Step) {
    match step {
        Step::Wait { ms } => drop(harness.advance(*ms)),
        Step::Oversleep { ms } => harness.advance_without_waking(*ms),
        Step::Jump { ms } => {
            harness.now.wall =
                Wall::from_ms(harness.now.wall.as_ms().saturating_add_signed(*ms).max(START_MS));
        }
        Step::Crash => harness.crash(),
        Step::NoResponse { landed } => {
            harness.turn_without_response(if *landed { Committed::Yes } else { Committed::No }, []);
        }
        Step::Finish { nth } => {
            if let Some(id) = all_running(harness).get(*nth).cloned() {
                harness.turn([Input::Finished(id)]);
            }
        }
        Step::Operate { schedule, verb } => {
            operate(harness, schedule, verb.clone());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    /// Every occurrence fires once and in order. None is early, none fires while the previous one is running (the test
    /// machine checks both), and none fires during a pause. An operator request fires once for each key. If the manifest
    /// allows to catch up with everything, there are no gaps.
    #[test]
    fn occurrences_fire_once_in_order_and_without_a_gap(steps in prop::collection::vec(step(), 1..40)) {
        let manifest = beat("every: 10s, overlap: allow, catch_up: { policy: all, window: 24h, occurrences_max: 1000 }");
        let mut harness: Harness<TestSchedules> = Harness::new(config(&[&manifest], &["beat", "skips", "queues"]));
        harness.run_due_timers();
        for step in &steps {
            let paused = harness.machine().0.rows().filter(|(_, row)| row.paused.is_some());
            let paused: Vec<String> = paused.map(|(key, _)| key.schedule.to_string()).collect();
            let before = fired(&harness.store).len();
            run(&mut harness, step);
            let resumes = matches!(step, Step::Operate { verb: Verb::Resume, .. });
            let unexpected = fired(&harness.store)[before..].iter().find(|(name, ..)| !resumes && paused.contains(name)).cloned();
            prop_assert_eq!(unexpected, None, "INV-CRON-6");
        }
        for schedule in ["beat", "skips", "queues"] {
            operate(&mut harness, schedule, Verb::Resume);
        }
        for wait_ms in std::iter::repeat_n(100_000, 4).chain(std::iter::repeat_n(200, 60)) {
            for id in all_running(&harness) {
                harness.turn([Input::Finished(id)]);
            }
            harness.advance(wait_ms);
        }
        let mut times_by_schedule: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for (schedule, at, _) in fired(&harness.store) {
            times_by_schedule.entry(schedule).or_default().push(at);
        }
        for (schedule, times) in &times_by_schedule {
            prop_assert!(times.is_sorted_by(|a, b| a < b), "INV-CRON-1: {schedule}: {times:?}");
        }
        let last = times_by_schedule.get("beat").and_then(|times| times.last()).map_or(0, |last| last / 10);
        let end = ((harness.now.wall.as_ms() - START_MS) / 10_000).max(last);
        let expected: Vec<u64> = (1..=end).map(|n| n * 10).collect();
        prop_assert_eq!(times_by_schedule.get("beat").cloned().unwrap_or_default(), expected, "INV-CRON-3");
        let requested: Vec<CommandId> =
            all_fired(&harness.store).into_iter().filter(|(_, by)| by != "calendar").map(|((.., id), _)| id).collect();
        let distinct: std::collections::BTreeSet<&CommandId> = requested.iter().collect();
        prop_assert_eq!(distinct.len(), requested.len(), "INV-CRON-7: seven keys, fewer than a row remembers");
        prop_assert!(harness.machine().0.rows().all(|(_, row)| row.backfill.is_none()), "INV-CRON-7");
        // Every past occurrence has fired, was missed or skipped, or is queued.
        for (key, row) in harness.machine().0.rows() {
            let passed = row.next.map_or(0, |next| (next.as_ms() - START_MS) / 10_000 - 1);
            let counts = row.counts;
            let accounted = counts.fired + counts.missed + counts.skipped + u64::from(row.queued.is_some());
            prop_assert_eq!(accounted, passed, "{:?}: {:?}", key, row);
        }
    }
}
