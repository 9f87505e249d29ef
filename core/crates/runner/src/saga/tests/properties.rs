//! Property tests with random orders of events, repeated messages and failed commits: nothing is requested twice, and
//! steps are compensated in order.

use super::{
    Committed, Harness, Input, Instance, Reported, Status, TestMachine, Work, WorkState, cancelled, checkout,
    ended, harness, instance, name, placed, requested,
};
use cloudlysis_delivery::outbox::{Body, Entry, Origin};
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const ORDERS: [&str; 2] = ["o-1", "o-2"];

#[derive(Clone, Debug)]
enum Op {
    Placed {
        order: usize,
    },
    Cancelled {
        order: usize,
    },
    /// A work item ends. Compensations are never refused here.
    End {
        nth: Index,
        done: bool,
        repeated: bool,
    },
    Crash,
    FailCommit {
        landed: Committed,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let order = || 0..ORDERS.len();
    prop_oneof![
        4 => order().prop_map(|order| Op::Placed { order }),
        1 => order().prop_map(|order| Op::Cancelled { order }),
        20 => (any::<Index>(), prop::bool::weighted(0.85), prop::bool::weighted(0.1))
            .prop_map(|(nth, done, repeated)| Op::End { nth, done, repeated }),
        1 => Just(Op::Crash),
        2 => landed.prop_map(|landed| Op::FailCommit { landed }),
    ]
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) harness: Harness<TestMachine>,
    fail_commit: Option<Committed>,
    /// The finished instances: their status, and how many work items they had requested.
    finished: BTreeMap<&'static str, (Status, usize)>,
    /// The instances before the current turn, by order.
    before: BTreeMap<&'static str, Instance>,
}

/// The name of the compensation of a work item.
fn compensation_of(name: &str) -> Option<&'static str> {
    match name {
        "reserve" => Some("release"),
        "charge" => Some("refund"),
        _ => None,
    }
}

impl World {
    pub(super) fn new() -> Self {
        let (finished, before) = (BTreeMap::new(), BTreeMap::new());
        Self { harness: harness(), fail_commit: None, finished, before }
    }

    pub(super) fn turn(&mut self, input: Input) {
        self.before = self.instances().collect();
        let output = match self.fail_commit.take() {
            Some(landed) => self.harness.turn_without_response(landed, [input]),
            None => self.harness.turn([input]),
        };
        let poisoned = |output: &&Reported| !output.starts_with("asks");
        assert_eq!(output.iter().find(poisoned), None, "every program has what it needs");
        self.check();
        self.before.clear();
    }

    pub(super) fn turn_without_response(&mut self, landed: Committed, input: Input) {
        self.fail_commit = Some(landed);
        self.turn(input);
    }

    fn instances(&self) -> impl Iterator<Item = (&'static str, Instance)> {
        ORDERS.into_iter().filter_map(|order| Some((order, instance(&self.harness, "checkout", order)?)))
    }

    /// The work items in flight of all instances.
    pub(super) fn in_flight(&self) -> Vec<(&'static str, Work)> {
        let works = self
            .instances()
            .flat_map(|(order, instance)| instance.works.into_iter().map(move |work| (order, work)));
        works.filter(|(_, work)| work.state == WorkState::InFlight).collect()
    }

    pub(super) fn end_input(order: &str, work: &Work, done: bool) -> Input {
        ended("checkout", order, work, done || work.compensates)
    }

    fn check(&mut self) {
        let requested = requested(&self.harness);
        let ids: BTreeSet<String> = requested.iter().map(id).collect();
        assert_eq!(ids.len(), requested.len(), "INV-SAGA-1: asked for twice");
        let instances: BTreeMap<&'static str, Instance> = self.instances().collect();
        let works: BTreeSet<String> =
            instances.values().flat_map(|instance| &instance.works).map(|work| work.id.to_string()).collect();
        assert_eq!(works, ids, "INV-SAGA-4: what is asked for is not what the rows say");
        for (order, instance) in &instances {
            self.check_compensation(order, instance);
            let finished = self.finished.get(order);
            if let Some((status, works)) = finished {
                assert_eq!(
                    (status, *works),
                    (&instance.status, instance.works.len()),
                    "INV-SAGA-2: {order} goes on"
                );
            }
            if instance.status.is_final() {
                self.finished.insert(order, (instance.status.clone(), instance.works.len()));
            }
        }
        for entry in requested.iter().filter(|entry| name(entry) == "refund") {
            let (order, payload) = refund(entry);
            let charge = instances[order.as_str()].works.iter().find(|work| work.name.as_str() == "charge");
            let brought = charge.map(|work| json!(format!("from {}", work.id)));
            assert_eq!(payload.get("charge"), brought.as_ref(), "{order} refunds another charge");
        }
    }

    /// INV-SAGA-3: compensations are requested in order, one at a time, for steps that were done.
    fn check_compensation(&self, order: &str, instance: &Instance) {
        let known_count = self.before.get(order).map_or(0, |before| before.works.len());
        let (done, undoing): (Vec<&Work>, Vec<&Work>) =
            instance.works.iter().partition(|work| !work.compensates);
        let is_compensated = |name: &str| {
            let compensation = compensation_of(name)
                .and_then(|compensation| undoing.iter().find(|work| work.name.as_str() == compensation));
            compensation.is_some_and(|compensation| compensation.state == WorkState::Done)
        };
        for new in instance.works.iter().skip(known_count).filter(|work| work.compensates) {
            let in_flight = done.iter().find(|work| work.state == WorkState::InFlight);
            assert_eq!(in_flight, None, "{order}: {} does not wait", new.name);
            let is_original = |work: &&&Work| compensation_of(work.name.as_str()) == Some(new.name.as_str());
            let at = done.iter().position(|work| is_original(&work)).expect("undoes something");
            assert_eq!(done[at].state, WorkState::Done, "{order}: {} was not done", done[at].name);
            let skipped = done[at + 1..].iter().find(|work| {
                work.state == WorkState::Done
                    && compensation_of(work.name.as_str()).is_some()
                    && !is_compensated(work.name.as_str())
            });
            assert_eq!(skipped, None, "{order}: {} comes first", new.name);
        }
        if instance.status == Status::Compensated {
            let missed = done.iter().find(|work| {
                let name = work.name.as_str();
                work.state == WorkState::Done && compensation_of(name).is_some() && !is_compensated(name)
            });
            assert_eq!(missed, None, "{order}: not undone");
        }
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Placed { order } => self.turn(placed(ORDERS[*order])),
            Op::Cancelled { order } => self.turn(cancelled(ORDERS[*order])),
            Op::End { nth, done, repeated } => {
                let in_flight = self.in_flight();
                if !in_flight.is_empty() {
                    let (order, work) = nth.get(&in_flight);
                    self.turn(Self::end_input(order, work, *done));
                    if *repeated {
                        self.turn(Self::end_input(order, work, *done));
                    }
                }
            }
            Op::Crash => self.harness.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
        }
    }

    /// Cancels every order that can still be cancelled, and ends all work in flight.
    fn finish_all(&mut self) {
        self.fail_commit = None;
        for order in ORDERS {
            self.turn(cancelled(order));
        }
        while let Some((order, work)) = self.in_flight().pop() {
            self.turn(Self::end_input(order, &work, true));
        }
        let orders: Vec<&str> = self.instances().map(|(order, _)| order).collect();
        for order in orders {
            let status = checkout(&self.harness, order).status;
            assert!(status.is_final(), "{order} never ends: {status:?}");
        }
    }
}

fn id(entry: &Entry) -> String {
    match &entry.origin {
        Origin::Command(work) | Origin::Read(work) | Origin::EffectCommand(work) => work.work_id.to_string(),
        Origin::EffectResult { .. }
        | Origin::Occurrence { .. }
        | Origin::Reminder { .. }
        | Origin::Signal { .. }
        | Origin::Rows(..) => {
            panic!("not of a saga")
        }
    }
}

/// The order of a refund, and its payload.
fn refund(entry: &Entry) -> (String, Value) {
    let Body::Message { payload, .. } = &entry.body else { panic!("an effect") };
    let message: Value = serde_json::from_str(payload).expect("JSON");
    (message["payload"]["order"].as_str().unwrap_or_default().to_owned(), message["payload"].clone())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn nothing_is_requested_twice_and_steps_are_compensated_in_order(
        ops in prop::collection::vec(op(), 1..60),
    ) {
        let mut world = World::new();
        ops.iter().for_each(|op| world.apply(op));
        world.finish_all();
    }
}
