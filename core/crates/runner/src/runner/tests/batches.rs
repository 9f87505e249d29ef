//! Batches: each item gets its action once, and a dry run says what would happen.

use super::restore::restored;
use super::{
    Committed, Config, Dispatch, Input, Mode, Operation, OperationResult, Source, Status, World, config,
    tenant,
};
use crate::batch::operate::{self, NewBatch, Verb};
use crate::batch::select::Selection;
use crate::batch::{
    Action, ActionName, Batch, BatchId, BatchKey, BatchState, Batches, Counts, EventsRead, ItemKind,
    ReadEvents, Row, TABLE, Target, queries,
};
use crate::saga::queries::{InstanceFilter, StatusFilter, WaitCause};
use cloudlysis_consumer::erasure::ErasureId;
use cloudlysis_delivery::effect::CircuitLimits;
use cloudlysis_delivery::effect::queries::EffectFilter;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::wire::envelope::{EffectOutcome, EventMessage};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::program::Natives;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::num::NonZeroU32;

const ORDERS: [&str; 5] = ["o-1", "o-2", "o-3", "o-4", "o-5"];

/// It counts its signals.
const COUNTER: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { bumps: 0 } }
  signal.bump: { set: { bumps: = state.bumps + 1 } }
";

fn bump() -> Action {
    Action::Signal { signal: "bump".parse().expect("a name"), payload: Value::Null }
}

fn reason() -> Reason {
    Reason::parse("a test").expect("a reason")
}

fn key(name: &str) -> BatchKey {
    BatchKey { tenant: tenant("acme"), id: BatchId::derive(ItemKind::Saga, &name.parse().expect("an id")) }
}

fn new_batch(action: Action, targets: Vec<Target>) -> NewBatch {
    NewBatch {
        action,
        reason: reason(),
        dry_run: false,
        per_second: NonZeroU32::new(40).expect("not zero"),
        request_hash: String::new(),
        items: targets.len() as u64,
        first_part: targets,
    }
}

fn done(count: usize) -> Counts {
    Counts { done: count as u64, ..Counts::default() }
}

impl World {
    pub(super) fn read_events(&mut self, ReadEvents { batch, sequences }: ReadEvents) -> Input {
        let messages = &self.stream(Source::Events).messages;
        let read = |seq: u64| {
            let stored = &messages[&seq];
            (
                seq,
                Ok(EventMessage::decode(&stored.subject, &stored.headers, &stored.payload, "")
                    .expect("events")),
            )
        };
        Input::EventsRead(Box::new(EventsRead { batch, events: sequences.into_iter().map(read).collect() }))
    }

    /// A running counter for each order, and one of another tenant.
    fn with_counters() -> Self {
        let mut world = Self::with_odd_saga(COUNTER);
        ORDERS.iter().for_each(|order| world.place_order("acme", order));
        world.place_order("globex", "o-1");
        world.run();
        world
    }

    fn select(&self, selection: Selection) -> Vec<Target> {
        selection.targets(&self.harness.store, &tenant("acme"), super::injected_faults()).expect("reads")
    }

    fn all_instances(&self) -> Vec<Target> {
        let filter = Box::new(InstanceFilter { tenant: Some(tenant("acme")), ..InstanceFilter::default() });
        self.select(Selection::Instances { filter, natives: Natives::default(), only_by_name: [].into() })
    }

    pub(super) fn signal_by_batch(&mut self, order: &str, signal: &str) {
        let id = ("checkout".parse().expect("a name"), order.parse().expect("an id"));
        let action = Action::Signal { signal: signal.parse().expect("a name"), payload: json!({}) };
        assert_eq!(
            self.run_batch("signal", action, self.select(Selection::InstanceIds([id].into()))),
            done(1)
        );
    }

    fn unsettled_effects(&self) -> Vec<Target> {
        self.select(Selection::Effects(EffectFilter {
            tenant: Some(tenant("acme")),
            ..EffectFilter::default()
        }))
    }

    fn operate_batch(&mut self, name: &str, verb: Verb) -> Result<OperationResult, Refusal> {
        let operation = Box::new(Operation::Batch(operate::Operation { key: key(name), verb }));
        self.request(|ticket| Input::OperatorRequest { ticket, operation })
    }

    fn start_batch(&mut self, name: &str, new: NewBatch) {
        self.operate_batch(name, Verb::Create(Box::new(new))).expect("it is accepted");
    }

    fn batch(&self, name: &str) -> Option<Batch> {
        Row::read(&self.harness.store, &key(name)).expect("reads").map(|row| row.batch)
    }

    fn let_pass(&mut self, ms: u64) {
        let outputs = self.harness.advance(ms);
        self.deliver_all(outputs);
    }

    /// Lets time pass until a batch has finished, and what it has sent has arrived.
    fn finish_batch(&mut self, name: &str) -> Counts {
        (0..10).for_each(|_| self.let_pass(100));
        let batch = self.batch(name).expect("it exists");
        assert_eq!(batch.state, BatchState::Finished, "{batch:?}");
        batch.counts
    }

    fn run_batch(&mut self, name: &str, action: Action, targets: Vec<Target>) -> Counts {
        self.start_batch(name, new_batch(action, targets));
        self.finish_batch(name)
    }

    /// Makes a dry run, and checks that it changes no instance and no effect, and sends nothing.
    fn dry_run(&mut self, action: Action, targets: Vec<Target>) -> Counts {
        let rows = |world: &Self| {
            let mut rows = world.harness.store.rows.clone();
            rows.retain(|(table, _), _| {
                [Table::Saga, Table::SagaPinned, Table::Effect, Table::Outbox].contains(table)
            });
            (rows, world.services.calls)
        };
        let before = rows(self);

        self.start_batch("dry", NewBatch { dry_run: true, ..new_batch(action, targets) });
        let counts = self.finish_batch("dry");
        assert_eq!(rows(self), before);
        counts
    }

    fn details(&self, name: &str) -> Vec<String> {
        let (items, _) = queries::items(&self.harness.store, &key(name), None, 0, 100).expect("reads");
        items.into_iter().filter_map(|item| item.result?.detail).collect()
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Wait {
        ms: u64,
    },
    /// The outputs of the last turns are lost.
    Crash {
        after_ms: u64,
    },
    FailCommit(Committed),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..60_u64).prop_map(|ms| Step::Wait { ms }),
        (0..60_u64).prop_map(|after_ms| Step::Crash { after_ms }),
        prop::sample::select(vec![Committed::Yes, Committed::No]).prop_map(Step::FailCommit),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    /// INV-BATCH-1. An action that was applied twice would count as unchanged, or show in the instance.
    #[test]
    fn each_item_gets_its_action_once_despite_crashes(
        action in prop::sample::select(vec![
            Action::Pause, Action::Resume, Action::Cancel, Action::Kill, Action::Migrate, Action::Restart, bump(),
        ]),
        steps in prop::collection::vec(step(), 0..8),
    ) {
        let mut world = World::with_counters();
        if action == Action::Resume {
            world.run_batch("before", Action::Pause, world.all_instances());
        } else if action == Action::Restart {
            world.run_batch("before", Action::Kill, world.all_instances());
        } else if action == Action::Migrate {
            world = world.restarted_with(&COUNTER.replace("+ 1", "+ 2"));
        }
        let of_other_tenant = world.instance("odd", "globex", "o-1");
        prop_assert_eq!(world.dry_run(action.clone(), world.all_instances()), done(ORDERS.len()));

        world.start_batch("real", new_batch(action.clone(), world.select(Selection::Batch(key("dry"), action.name()))));
        for step in steps {
            match step {
                Step::Wait { ms } => world.let_pass(ms),
                Step::Crash { after_ms } => {
                    world.harness.advance(after_ms);
                    world.harness.crash();
                }
                Step::FailCommit(landed) => {
                    world.harness.advance_without_waking(50);
                    let outputs = world.harness.turn_without_response(landed, []);
                    world.deliver_all(outputs);
                }
            }
        }

        prop_assert_eq!(world.finish_batch("real"), done(ORDERS.len()));
        for order in ORDERS {
            let instance = world.instance("odd", "acme", order).expect("it exists");
            prop_assert_eq!(&instance.state, &json!({ "bumps": u32::from(action == bump()) }));
            prop_assert_eq!(instance.restarts, u32::from(action == Action::Restart));
            prop_assert_eq!(instance.paused.is_some(), action == Action::Pause);
            prop_assert_eq!(instance.status.is_final(), [Action::Cancel, Action::Kill].contains(&action));
        }
        prop_assert_eq!(world.instance("odd", "globex", "o-1"), of_other_tenant);
    }
}

#[test]
pub(super) fn a_batch_keeps_its_rate_and_can_be_stopped() {
    let mut world = World::with_counters();
    world.start_batch(
        "slow",
        NewBatch { per_second: NonZeroU32::MIN, ..new_batch(Action::Kill, world.all_instances()) },
    );
    world.let_pass(1_999);
    assert_eq!(world.batch("slow").map(|batch| batch.counts), Some(done(2)));

    world.operate_batch("slow", Verb::Stop { reason: reason() }).expect("it is stopped");
    world.harness.crash();
    world.let_pass(5_000);

    let killed =
        ORDERS.map(|order| world.instance("odd", "acme", order).expect("it exists").status == Status::Killed);
    assert_eq!(killed, [true, true, false, false, false]);
    assert_eq!(world.batch("slow").map(|batch| batch.state), Some(BatchState::Stopped));

    let selected_for = |action| world.select(Selection::Batch(key("slow"), action)).len();
    assert_eq!([ActionName::Kill, ActionName::Restart].map(selected_for), [3, 5]);
}

#[test]
fn an_item_that_has_changed_is_skipped_and_a_refusal_is_its_result() {
    let mut world = World::with_counters();
    let selected = world.all_instances();
    world.run_batch("kill", Action::Kill, selected[..2].to_vec());
    world.run_batch("restart", Action::Restart, world.all_instances()[..1].to_vec());

    assert_eq!(world.run_batch("late", bump(), selected), Counts { skipped: 2, ..done(3) });
    assert_eq!(
        world.details("late"),
        ["it was restarted after the selection", "it finished after the selection"]
    );

    let counts = world.run_batch("resume", Action::Resume, world.all_instances());
    assert_eq!(counts, Counts { unchanged: 4, refused: 1, ..Counts::default() });
    assert_eq!(world.details("resume"), ["instance `o-2` of saga `odd` has finished and cannot be changed"]);
}

#[test]
fn an_instance_that_no_longer_waits_is_not_ended() {
    for action in [Action::Cancel, Action::Kill] {
        let mut world = World::with_counters();
        world.run_batch("pause", Action::Pause, world.all_instances());
        let filter = Box::new(InstanceFilter {
            tenant: Some(tenant("acme")),
            status: Some(StatusFilter::Paused),
            ..InstanceFilter::default()
        });
        let paused = world.select(Selection::Instances {
            filter,
            natives: Natives::default(),
            only_by_name: [].into(),
        });
        world.dry_run(action.clone(), paused.clone());

        world.run_batch("resume", Action::Resume, paused[..2].to_vec());
        world.run_batch("held", bump(), paused[2..].to_vec());

        let selected = world.select(Selection::Batch(key("dry"), action.name()));
        assert_eq!(world.run_batch("end", action, selected), Counts { skipped: 2, ..done(3) });
        assert_eq!(world.details("end"), ["it has continued after the selection"; 2]);
    }
}

#[test]
fn some_sagas_are_selected_only_by_their_name() {
    let world = World::with_counters();
    let odd: Name = "odd".parse().expect("a name");

    for (saga, count) in [(None, 0), (Some(odd.clone()), ORDERS.len())] {
        let filter =
            Box::new(InstanceFilter { tenant: Some(tenant("acme")), saga, ..InstanceFilter::default() });
        let selected = world.select(Selection::Instances {
            filter,
            natives: Natives::default(),
            only_by_name: [odd.clone()].into(),
        });
        assert_eq!(
            selected
                .iter()
                .filter(|target| matches!(target, Target::Instance { saga, .. } if *saga == odd))
                .count(),
            count
        );
    }
}

#[test]
fn a_batch_begins_only_with_all_its_items() {
    let mut world = World::with_counters();
    let targets = world.all_instances();
    let incomplete = NewBatch { items: 5, ..new_batch(Action::Pause, targets[..2].to_vec()) };
    let rest = Verb::Add(targets[2..].to_vec());

    world.start_batch("interrupted", incomplete.clone());
    world.harness.crash();
    world.run();
    assert!(world.operate_batch("interrupted", rest.clone()).is_err());
    assert_eq!(world.select(Selection::Batch(key("interrupted"), ActionName::Pause)), []);

    world.start_batch("whole", incomplete);
    world.let_pass(1_000);
    world.operate_batch("whole", rest).expect("it is accepted");
    assert_eq!(world.finish_batch("whole"), done(5), "no item was paused before");
}

#[test]
fn the_batch_of_an_erased_tenant_does_not_continue() {
    let mut world = World::bound();
    world.services.aggregates_are_down = true;
    ORDERS.iter().for_each(|order| world.place_order("acme", order));
    world.run();
    world.start_batch("kill", new_batch(Action::Kill, world.all_instances()));

    let erased = [ErasureId::of(&tenant("acme"))].into_iter().collect();
    let batches =
        Batches::recover(&config().tenants, &erased, super::injected_faults(), &world.harness.store);
    assert_eq!(batches.expect("reads").durable(), []);
}

#[test]
fn a_restore_stops_a_batch() {
    let mut world = World::bound();
    world.services.aggregates_are_down = true;
    ORDERS.iter().for_each(|order| world.place_order("acme", order));
    world.run();
    world.start_batch("kill", new_batch(Action::Kill, world.all_instances()));

    world.harness = Harness::with(restored(&world.harness.store), config());
    world.let_pass(1_000);

    assert_eq!(world.batch("kill").map(|batch| batch.state), Some(BatchState::Stopped));
    assert_eq!(world.status("acme", "o-5"), Some(Status::Running));
}

#[test]
fn batches_are_limited_and_removed() {
    let mut world = World::with_counters();
    let target = world.all_instances()[..1].to_vec();
    let waiting = NewBatch { items: 2, ..new_batch(Action::Resume, target.clone()) };

    (0..8).for_each(|nth| world.start_batch(&format!("waiting-{nth}"), waiting.clone()));
    assert!(world.operate_batch("ninth", Verb::Create(Box::new(waiting))).is_err());

    world.let_pass(60_000);
    for nth in 0..45 {
        world.start_batch(&format!("small-{nth}"), new_batch(Action::Resume, target.clone()));
        world.let_pass(50);
    }
    let rows = |world: &World| {
        let (items, batches): (Vec<_>, Vec<_>) =
            world.harness.store.table(TABLE).partition(|(key, _)| key.starts_with(b"item:"));
        [batches.len(), items.len()]
    };
    assert_eq!(rows(&world), [50, 50]);

    world.harness.advance_without_waking(7 * 86_400_000);
    world.let_pass(1_000);
    assert_eq!(rows(&world), [0, 0]);
}

/// Orders whose charges wait behind a circuit breaker that stays open for an hour. The service works again.
fn after_an_outage() -> World {
    let mut config = Config { mode: Mode::Combined(Dispatch::Commit), ..config() };
    config.effect_limits.circuit =
        CircuitLimits { failures_max: 2, pause_ms: 3_600_000, pause_ms_max: 3_600_000 };

    let mut world = World::new(config);
    world.run();
    world.services.services_are_down = true;
    ORDERS.iter().for_each(|order| world.place_order("acme", order));
    (0..10).for_each(|_| world.let_pass(1_000));

    world.services.services_are_down = false;
    world
}

#[test]
fn a_retry_does_not_wait_for_a_circuit_breaker() {
    let mut world = after_an_outage();
    let retry = Action::Retry { may_repeat: false };
    assert_eq!(world.dry_run(retry.clone(), world.unsettled_effects()), done(ORDERS.len()));

    let counts = world.run_batch("retry", retry, world.unsettled_effects());

    assert!(counts.done > 0 && counts.refused == 0, "{counts:?}");
    assert_eq!(ORDERS.map(|order| world.status("acme", order)), ORDERS.map(|_| Some(Status::Completed)));
}

#[test]
#[ignore = "slow: it retries calls for ten hours"]
fn a_retry_that_may_repeat_a_call_needs_permission() {
    let mut world = after_an_outage();
    world.harness.advance_without_waking(30 * 86_400_000);
    world.services.services_are_down = true;
    (0..10).for_each(|_| world.let_pass(3_600_000));
    let selected = world.unsettled_effects();

    let counts = world.run_batch("careful", Action::Retry { may_repeat: false }, selected);
    assert!(counts.refused > 0, "{counts:?}");
    assert!(world.details("careful").iter().all(|detail| detail.contains("forgotten the idempotency key")));

    let counts = world.dry_run(Action::Retry { may_repeat: true }, world.unsettled_effects());
    assert_eq!(counts.refused, 0);
}

#[test]
fn settled_effects_reach_their_sagas() {
    let mut world = after_an_outage();
    let settle = Action::Settle { outcome: EffectOutcome::Failed, payload: json!({}) };
    let selected = world.unsettled_effects();
    assert_eq!(world.dry_run(settle.clone(), selected.clone()), done(ORDERS.len()));

    assert_eq!(world.run_batch("settle", settle.clone(), selected.clone()), done(ORDERS.len()));
    assert_eq!(ORDERS.map(|order| world.status("acme", order)), ORDERS.map(|_| Some(Status::Compensated)));

    assert_eq!(world.run_batch("again", settle, selected), Counts { skipped: 5, ..Counts::default() });
}

#[test]
pub(super) fn a_parent_does_not_react_to_the_end_of_a_child_in_the_same_batch() {
    let mut world = World::with_open_child(super::children::REPEATS);
    let per_second = NonZeroU32::new(2).expect("not zero");
    world.start_batch("kill", NewBatch { per_second, ..new_batch(Action::Kill, world.all_instances()) });
    world.finish_batch("kill");

    let child = world.member("child");
    assert_eq!((child.run(), child.status.is_final()), (1, true), "INV-BATCH-2");
    assert_eq!(world.member("parent").status, Status::Killed);
}

#[test]
pub(super) fn an_instance_whose_cause_has_ended_is_skipped() {
    let saga = "
saga: odd
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { timers: [{ name: deadline, after: 1h }] }
  deadline.fired: { complete: true }
  signal.bump: { cancel: [deadline] }
";
    let mut world = World::with_odd_saga(saga);
    ORDERS.iter().for_each(|order| world.place_order("acme", order));
    world.run();

    let filter = Box::new(InstanceFilter {
        tenant: Some(tenant("acme")),
        cause: Some(WaitCause::Timer),
        moment: Some(world.moment()),
        ..InstanceFilter::default()
    });
    let selected =
        world.select(Selection::Instances { filter, natives: Natives::default(), only_by_name: [].into() });
    world.run_batch("bump", bump(), selected[..2].to_vec());

    assert_eq!(
        world.run_batch("pause", Action::Pause, selected),
        Counts { skipped: 2, ..done(3) },
        "INV-BATCH-3"
    );
}

#[test]
pub(super) fn a_dry_run_says_that_nothing_would_change() {
    let mut world = World::with_counters();
    let counts = world.dry_run(Action::Resume, world.all_instances());
    assert_eq!(counts, Counts { unchanged: ORDERS.len() as u64, ..Counts::default() }, "INV-BATCH-4");
}
