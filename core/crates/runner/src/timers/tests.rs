//! Tests of timers. [`TestTimers`] stores the fired timers in a table, like a runner with its outbox.

use super::{Limits, Timer, Timers};
use crate::timers::registry::{faults, marks};
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_machine::wire::keys;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::SCHEDULE_FIRE_AND_KEEP, a_timer_fires_at_its_time_and_is_gone),
    (faults::SCHEDULE_TRUST_SLEEP, a_clock_put_back_delays_timers_that_have_not_fired),
    (faults::SCHEDULE_HALF_CANCELLED, a_cancelled_timer_never_fires),
    (faults::SCHEDULE_FIRE_ALL, timers_due_during_downtime_fire_in_order_a_few_at_a_time),
];

#[test]
fn every_injected_fault_of_timers_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

const LIMITS: Limits = Limits { fired_max: 3, clock_check_ms_max: 1_000, settle_ms: 0 };

/// The timers of one partition.
#[derive(Clone, PartialEq, Debug)]
struct TestTimers(Timers);

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Set(Timer),
    Cancel(CommandId),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

impl Machine for TestTimers {
    type Config = Limits;
    type Input = Input;
    type Output = String;
    type Timer = ();
    type Durable = u64;

    fn recover(limits: Limits, _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(Timers::recover(limits, injected_faults(), txn)?))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, String>) -> Result<(), Halt> {
        match input {
            Input::Set(timer) => self.0.set(now, &timer, cx),
            Input::Cancel(id) => self.0.cancel(&tenant(), &id, cx),
            Input::Tick(Tick) => {
                let before = rows(cx.txn(), Table::Outbox).len() as u64;
                for (position, timer) in (before..).zip(self.0.tick(now, Wall::MAX, &|_| Ok(false), cx)?) {
                    assert!(timer.due <= now.wall, "INV-SCH-3: {timer:?} at {:?}", now.wall);
                    cx.put(Table::Outbox, &keys::position(position), timer.id.as_str().as_bytes());
                    cx.emit(timer.id.to_string());
                }
                Ok(())
            }
        }
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        self.0.deadline().map(|at| (at, ()))
    }

    fn durable(&self) -> u64 {
        self.0.durable()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

fn tenant() -> TenantId {
    TenantId::parse("acme").expect("a tenant")
}

fn harness() -> Harness<TestTimers> {
    Harness::new(LIMITS)
}

fn id(raw: &str) -> CommandId {
    CommandId::parse(raw).expect("an id")
}

/// Sets a timer that is due after this time.
fn timer(harness: &Harness<TestTimers>, raw: &str, after_ms: u64) -> Input {
    let (Ok(saga), Ok(correlation), Ok(name)) = ("checkout".parse(), "o-1".parse(), "late".parse()) else {
        panic!("names")
    };
    Input::Set(Timer {
        id: id(raw),
        tenant: tenant(),
        saga,
        correlation,
        name,
        due: Wall::from_ms(harness.now.wall.as_ms() + after_ms),
        context: Context::generate(raw),
    })
}

/// The ids of all fired timers, in order.
fn fired(harness: &Harness<TestTimers>) -> Vec<String> {
    rows(&harness.store, Table::Outbox)
        .into_iter()
        .map(|(_, row)| String::from_utf8(row).expect("an id"))
        .collect()
}

#[test]
fn a_timer_fires_at_its_time_and_is_gone() {
    let mut harness = harness();
    let set = [timer(&harness, "late", 5_000), timer(&harness, "soon", 2_500)];
    assert_eq!(harness.turn(set), [""; 0]);
    assert_eq!(harness.advance(2_499), [""; 0]);
    assert_eq!(harness.advance(1), ["soon"]);
    assert_eq!(harness.advance(10_000), ["late"]);
    assert_eq!((harness.deadline(), harness.machine().0.pending()), (None, 0));
    assert!(
        rows(&harness.store, Table::Timer).is_empty() && rows(&harness.store, Table::TimerDue).is_empty()
    );
}

#[test]
fn a_past_time_is_due_at_once_and_setting_a_timer_twice_changes_nothing() {
    let mut harness = harness();
    let late = timer(&harness, "late", 60_000);
    harness.turn([timer(&harness, "past", 0), late.clone(), late]);
    assert_eq!((fired(&harness), harness.machine().0.pending()), (vec!["past".to_owned()], 1));
}

#[test]
fn timers_of_any_year_fire_in_order() {
    let mut harness = harness();
    let at = |raw: &str, time: &str| {
        let Input::Set(timer) = timer(&harness, raw, 0) else { panic!("a timer") };
        Input::Set(Timer { due: Wall::not_before(time).expect(time), ..timer })
    };
    let set = [
        at("never", "9999-12-31T23:59:59Z"),
        at("far", "2555-01-01T00:00:00Z"),
        at("least", "0001-01-01T00:00:00Z"),
        timer(&harness, "soon", 60_000),
    ];
    harness.turn(set);
    assert_eq!(fired(&harness), ["least"]);
    harness.crash();
    harness.now.wall = Wall::not_before("9999-12-31T23:59:58Z").expect("a time");
    assert_eq!(harness.advance(999), ["soon", "far"]);
    assert_eq!(harness.advance(1_001), ["never"]);
}

#[test]
fn a_cancelled_timer_never_fires() {
    let mut harness = harness();
    harness.turn([timer(&harness, "a", 1_000), timer(&harness, "b", 1_000)]);
    harness.turn([Input::Cancel(id("a")), Input::Cancel(id("unknown"))]);
    assert_eq!(harness.advance(5_000), ["b"]);
    harness.turn([Input::Cancel(id("b"))]);
    assert_eq!(harness.deadline(), None);
}

#[test]
fn timers_due_during_downtime_fire_in_order_a_few_at_a_time() {
    let mut harness = harness();
    for (at, raw) in ["e", "d", "c", "b", "a"].into_iter().enumerate() {
        harness.turn([timer(&harness, raw, 1_000 - at as u64)]);
    }
    harness.advance_without_waking(3_600_000);
    harness.crash();
    assert_eq!(harness.turn([]), ["a", "b", "c"], "INV-SCH-4");
    assert_eq!(harness.run_due_timers(), ["d", "e"]);
    assert_eq!(harness.mark_count(marks::SCHEDULE_CROWDED), 1);
}

#[test]
fn a_clock_put_forward_is_noticed_at_the_next_check() {
    let mut harness = harness();
    harness.turn([timer(&harness, "late", 3_600_000)]);
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms() + 7_200_000);
    assert_eq!(harness.advance(LIMITS.clock_check_ms_max), ["late"]);
}

#[test]
fn a_clock_put_back_delays_timers_that_have_not_fired() {
    let mut harness = harness();
    harness.turn([timer(&harness, "a", 1_000), timer(&harness, "b", 2_000)]);
    assert_eq!(harness.advance(1_000), ["a"]);
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms() - 60_000);
    assert_eq!(harness.advance(60_000), [""; 0], "neither again nor early");
    assert_eq!(harness.advance(1_000), ["b"]);
}

#[test]
fn a_timer_fires_once_after_a_commit_with_unknown_result() {
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness();
        harness.turn([timer(&harness, "late", 1_000)]);
        harness.advance_without_waking(1_000);
        harness.turn_without_response(landed, []);
        harness.advance(5_000);
        assert_eq!(fired(&harness), ["late"], "INV-SCH-2, {landed:?}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    Set { which: u8, after_ms: u64 },
    Cancel { which: u8 },
    Wait { ms: u64 },
    Jump { ms: i64 },
    Crash,
    NoResponse { landed: bool },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..12_u8, 0..5_000_u64).prop_map(|(which, after_ms)| Step::Set { which, after_ms }),
        1 => (0..12_u8).prop_map(|which| Step::Cancel { which }),
        3 => (0..3_000_u64).prop_map(|ms| Step::Wait { ms }),
        1 => (-5_000..5_000_i64).prop_map(|ms| Step::Jump { ms }),
        1 => Just(Step::Crash),
        1 => any::<bool>().prop_map(|landed| Step::NoResponse { landed }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Whatever happens to clock and process, every timer that is set and not cancelled fires once, and never early.
    #[test]
    fn every_timer_fires_once_or_is_cancelled(steps in prop::collection::vec(step(), 1..60)) {
        let mut harness = harness();
        let mut set = BTreeSet::new();
        let mut cancelled = BTreeSet::new();
        for step in steps {
            match step {
                Step::Set { which, after_ms } => {
                    let raw = format!("t{which}");
                    // A timer id is used once.
                    if set.insert(raw.clone()) {
                        harness.turn([timer(&harness, &raw, after_ms)]);
                    }
                }
                Step::Cancel { which } => {
                    let raw = format!("t{which}");
                    let pending = set.contains(&raw) && !fired(&harness).contains(&raw);
                    harness.turn([Input::Cancel(id(&raw))]);
                    if pending && !fired(&harness).contains(&raw) {
                        cancelled.insert(raw);
                    }
                }
                Step::Wait { ms } => {
                    harness.advance(ms);
                }
                Step::Jump { ms } => {
                    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms().saturating_add_signed(ms));
                }
                Step::Crash => harness.crash(),
                Step::NoResponse { landed } => {
                    harness.turn_without_response(if landed { Committed::Yes } else { Committed::No }, []);
                }
            }
        }
        harness.advance(600_000);
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for raw in fired(&harness) {
            *counts.entry(raw).or_default() += 1;
        }
        let wanted: BTreeMap<String, usize> = set.difference(&cancelled).map(|raw| (raw.clone(), 1)).collect();
        prop_assert_eq!(counts, wanted, "INV-SCH-2");
    }
}
