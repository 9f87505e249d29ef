//! Tests with tenants whose messages take long. On the harness, every step takes one nanosecond.

use super::slices::TURN_NS_MAX;
use super::{Due, Fairness, Flow, Limits, MESSAGES_PER_TURN};
use crate::fairness::registry::{faults, marks};
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::keys;
use proptest::prelude::*;
use std::collections::BTreeMap;

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::FAIRNESS_OVERTAKES, no_message_overtakes_a_deferred_message_of_its_flow),
    (faults::FAIRNESS_FORGETS, no_message_overtakes_a_deferred_message_of_its_flow),
];

#[test]
fn every_injected_fault_of_fairness_is_detected() {
    test_mutations(MUTATION_TESTS);
}

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Arrived(&'static str, u64),
    DeferredDue(Flow, Due),
    /// The view is removed: deletes at most this many messages.
    Removed(usize),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// Uses [`Fairness`] as the other machines do. To apply a message, it emits its tenant and number.
#[derive(Clone, PartialEq, Debug)]
struct Reader(Fairness);

impl Machine for Reader {
    type Config = Limits;
    type Input = Input;
    type Output = String;
    type Timer = ();
    type Durable = super::Durable;

    fn recover(limits: Limits, _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(Fairness::recover(limits, injected_faults(), txn)?))
    }

    fn handle(&mut self, _: Now, input: Input, cx: &mut Cx<'_, Input, String>) -> Result<(), Halt> {
        let (flow, message) = match input {
            Input::Arrived(tenant, number) => {
                let (flow, message) = (flow(tenant), number.to_be_bytes());
                if self.0.must_defer(&flow) {
                    if self.0.defer(&flow, number, &message, cx) {
                        cx.then(Input::DeferredDue(flow, Due::TableFull));
                    }
                    return Ok(());
                }
                (flow, message.to_vec())
            }
            Input::DeferredDue(flow, due) => {
                if !self.0.is_due(&flow, due) {
                    return Ok(());
                }
                let Some(message) = self.0.take(&flow, cx)? else { return Ok(()) };
                cx.then(Input::DeferredDue(flow.clone(), due.next()));
                (flow, message)
            }
            Input::Removed(max) => {
                self.0.remove_of_view(&flow("slow").name, max, cx)?;
                return Ok(());
            }
            Input::Tick(Tick) => {
                if let Some(flow) = self.0.next_flow(|_| true) {
                    cx.then(Input::DeferredDue(flow, Due::TimeSlice(MESSAGES_PER_TURN)));
                }
                return Ok(());
            }
        };
        let number = keys::parse_position(&message).expect("a number");
        cx.put(Table::View, &[flow.tenant.as_str().as_bytes(), &message].concat(), b"applied");
        cx.emit(format!("{} {number}", flow.tenant));
        self.0.charge(flow);
        Ok(())
    }

    fn step_took(&mut self, ns: u64) {
        self.0.took(ns);
    }

    fn released(&mut self) {
        self.0.next_turn();
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        self.0.deadline(|_| true).map(|at| (at, ()))
    }

    fn durable(&self) -> super::Durable {
        self.0.durable()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

fn flow(tenant: &str) -> Flow {
    let tenant = TenantId::parse(tenant).expect("a tenant");
    Flow { tenant, name: Name::parse("orders").expect("a name") }
}

const LIMITS: Limits = Limits { slice_ns: 2, bytes_max: 1_000 };

fn arrive(tenant: &'static str, numbers: std::ops::Range<u64>) -> impl Iterator<Item = Input> {
    numbers.map(move |number| Input::Arrived(tenant, number))
}

#[test]
fn a_slow_tenant_does_not_delay_the_others() {
    let mut harness = Harness::<Reader>::new(LIMITS);
    let output = harness.turn(arrive("slow", 0..5).chain(arrive("quick", 0..1)));
    assert_eq!(output, ["slow 0", "slow 1", "quick 0"]);
    assert_eq!(harness.turn(arrive("quick", 1..2)), ["quick 1", "slow 2", "slow 3"]);
    assert_eq!(harness.turn(arrive("quick", 2..3)), ["quick 2", "slow 4"]);
    assert_eq!((harness.deadline(), harness.machine().0.durable()), (None, (0, 0)));
}

#[test]
fn messages_that_fill_their_turns_are_deferred() {
    for tenants in [&["a"][..], &["a", "b", "c", "d"]] {
        let mut fairness = Harness::<Reader>::new(Limits::default()).machine().0.clone();
        for _ in 0..2 {
            for tenant in tenants {
                fairness.charge(flow(tenant));
                fairness.took(TURN_NS_MAX / tenants.len() as u64);
            }
            fairness.next_turn();
        }

        assert!(fairness.must_defer(&flow("a")) && !fairness.must_defer(&flow("quick")));
        assert!(fairness.is_due(&flow("a"), Due::TimeSlice(1)), "its deferred messages go on");

        fairness.next_turn();
        assert!(!fairness.must_defer(&flow("a")));
    }
}

#[test]
fn no_message_overtakes_a_deferred_message_of_its_flow() {
    let mut harness = Harness::<Reader>::new(LIMITS);
    drop(harness.turn(arrive("slow", 0..6)));
    harness.crash();
    let output = harness.turn(arrive("slow", 6..8));
    let rest = harness.run_due_timers();
    let numbers = (2..8).map(|number| format!("slow {number}"));
    assert!(numbers.eq(output.into_iter().chain(rest)), "INV-FAIR-1");
    assert!(harness.mark_count(marks::FAIRNESS_DEFERRED) > 0);
}

#[test]
fn slow_tenants_are_served_in_round_robin() {
    let mut harness = Harness::<Reader>::new(LIMITS);
    drop(harness.turn(arrive("a", 0..9).chain(arrive("b", 0..9)).chain(arrive("c", 0..9))));
    let output = harness.run_due_timers();
    let tenants: Vec<&str> = output.iter().step_by(2).map(|line| &line[..1]).collect();
    assert_eq!(tenants[..9], ["b", "c", "a", "b", "c", "a", "b", "c", "a"]);
}

#[test]
fn no_more_is_deferred_than_the_limit_allows() {
    // Space for three messages with their orders.
    let mut harness = Harness::<Reader>::new(Limits { bytes_max: 48, ..LIMITS });
    let output = harness.turn(arrive("slow", 0..50));
    assert_eq!((harness.machine().0.durable(), output.len()), ((3, 48), 47));
    assert!(harness.mark_count(marks::FAIRNESS_FULL) > 0);
}

#[test]
fn deferred_messages_are_deleted_with_their_view() {
    let mut harness = Harness::<Reader>::new(LIMITS);
    drop(harness.turn(arrive("slow", 0..9)));
    let name = flow("slow").name;
    assert_eq!((harness.machine().0.lacks(&name, 1), harness.machine().0.lacks(&name, 2)), (false, true));
    assert_eq!(harness.machine().0.messages(), 7);
    drop(harness.turn([Input::Removed(4)]));
    // At the end of the turn, two more messages were applied.
    assert_eq!(harness.machine().0.longest(), Some((&flow("slow"), 1)));
    assert_eq!((harness.machine().0.lacks(&name, 7), harness.machine().0.lacks(&name, 8)), (false, true));
    drop(harness.turn([Input::Removed(4)]));
    assert_eq!((harness.machine().0.durable(), rows(&harness.store, Table::Deferred)), ((0, 0), Vec::new()));
}

proptest! {
    #[test]
    fn every_message_is_applied_once_and_in_order(
        turns in prop::collection::vec((prop::collection::vec(0..3_usize, 0..12), 0..4_u8), 1..20),
        slice_ns in 1..5_u64,
        bytes_max in prop::sample::select(vec![1, 40, 1_000]),
    ) {
        let mut harness = Harness::<Reader>::new(Limits { slice_ns, bytes_max });
        let (mut next, mut applied) = (BTreeMap::<&str, u64>::new(), Vec::new());
        for (tenants, fault) in turns {
            let mut arrived = Vec::new();
            let mut after = next.clone();
            for tenant in tenants {
                let number = after.entry(["a", "b", "c"][tenant]).or_default();
                arrived.push(Input::Arrived(["a", "b", "c"][tenant], *number));
                *number += 1;
            }
            if fault == 0 {
                // Nothing of this turn was committed, so its messages are delivered again.
                prop_assert!(harness.turn_without_response(Committed::No, arrived.clone()).is_empty() || arrived.is_empty());
            }
            applied.extend(harness.turn(arrived));
            next = after;
            if fault == 1 {
                harness.crash();
            }
        }
        while harness.deadline().is_some() {
            applied.extend(harness.turn([]));
        }
        for (tenant, count) in next {
            let of_tenant = applied.iter().filter(|output| output.starts_with(tenant)).cloned();
            let expected = (0..count).map(|number| format!("{tenant} {number}"));
            prop_assert!(of_tenant.eq(expected), "{:?}", applied);
        }
    }
}
