//! Tests of the sagas. A test machine runs them on a harness, and stores the requested work in the outbox table as the
//! runner does.

mod buffer;
mod definitions;
mod exhaustive;
mod items;
mod lost;
mod meanings;
mod meanwhile;
mod migrate;
mod native;
mod past;
mod properties;
mod restart;
mod restart_from_step;
mod script;
mod standstill;
mod starts;
mod steps;
mod timers;
mod undoing;

use super::{
    CommandResult, CompensationStep, Dispatch, Incoming, Instance, InstanceEvent, Operation, ReactionOutcome,
    Requests, Restart, SagaConfig, Sagas, Status, TimerChange, TimerFired, Work, WorkEnded, WorkRequest,
    WorkState,
};
use crate::saga::keys;
use crate::saga::registry::faults;
use crate::shop::shop_with;
use cloudlysis_delivery::outbox::{Body, Entry, Origin};
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::{Refusal, response_of};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use cloudlysis_manifest::program::Natives;
use serde_json::{Value, json};

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (faults::SAGA_SKIP_DEDUPE, script::a_cause_is_applied_once),
    (faults::SAGA_FORGET_IN_FLIGHT, script::compensation_waits_until_nothing_is_in_flight),
    (faults::SAGA_COMPENSATE_FORWARDS, script::steps_are_compensated_last_first_and_one_at_a_time),
    (faults::SAGA_REACT_WHEN_FINISHED, script::a_finished_instance_ignores_every_later_event),
    (faults::SAGA_PAUSE_LEAKS, buffer::messages_for_a_paused_instance_are_held_and_applied_in_order),
    (faults::SAGA_PAUSE_LOSES_MESSAGES, buffer::messages_for_a_paused_instance_are_held_and_applied_in_order),
    (faults::SAGA_KILL_LEAVES_TIMERS, buffer::a_killed_instance_waits_for_nothing_and_ignores_all_messages),
    (faults::SAGA_FOLLOWS_MANIFEST, definitions::an_instance_reacts_by_the_definition_it_started_with),
    (faults::MIGRATION_SKIPS_CHECKS, meanings::an_instance_stays_if_its_state_would_have_another_meaning),
    (faults::MIGRATE_RUNS_AGAIN, meanings::each_part_of_migrate_runs_once),
    (faults::SAGA_RESTART_REPEATS, restart::a_restarted_instance_requests_new_work),
    (faults::SAGA_RESTART_OMITS_CAUSE, restart::a_restarted_instance_is_listed_as_open),
    (faults::SAGA_RESTART_KEEPS_UNDONE, restart_from_step::a_refunded_instance_restarts_only_at_its_charge),
    (
        faults::SAGA_RESTART_IGNORES_LEFTOVERS,
        restart_from_step::unseen_events_and_overdue_timers_must_be_named,
    ),
    (faults::SAGA_HIDES_IGNORED_START, starts::a_new_start_event_for_a_finished_instance_is_reported_once),
    (faults::SAGA_RUNS_SHARE_IDS, starts::each_run_has_its_own_ids_whenever_the_earlier_ones_finish),
    (faults::SAGA_NAMES_BY_CAUSE, steps::a_step_has_the_same_id_for_every_cause),
    (faults::SAGA_UNPINS_TOO_SOON, definitions::a_definition_is_stored_while_an_instance_uses_it),
    (faults::SAGA_DISPATCH_AHEAD, script::an_effect_is_dispatched_in_the_commit_if_the_outbox_is_empty),
    (faults::SAGA_IGNORE_WHILE_UNDOING, meanwhile::messages_during_compensation_change_the_state_only),
];

#[test]
fn every_injected_fault_of_sagas_is_detected() {
    test_mutations(MUTATION_TESTS);
}

/// A saga whose programs fail in several ways.
const ODD: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: more, command: { aggregate: stock, id: tea, name: add } }] }
  order.order_shipped: { set: { n: = state.missing } }
  more.accepted:
    work:
      - { name: more, command: { aggregate: stock, id: a, name: add } }
      - { name: more, command: { aggregate: stock, id: b, name: add } }
      - { name: more, command: { aggregate: stock, id: c, name: add } }
      - { name: more, command: { aggregate: stock, id: d, name: add } }
  more.refused: { compensate: true }
compensation:
  more: { work: [{ name: less, command: { aggregate: stock, id: = state.missing, name: release } }] }
";

/// A saga that requests 16 work items for each event, and has a compensation for each of them.
fn much() -> String {
    let repeat = |line: &dyn Fn(usize) -> String, by: &str| (0..16).map(line).collect::<Vec<_>>().join(by);
    let work =
        repeat(&|n| format!("{{ name: w{n}, command: {{ aggregate: stock, id: tea, name: add }} }}"), ", ");
    let undo = repeat(
        &|n| {
            format!(
                "  w{n}: {{ work: [{{ name: u{n}, command: {{ aggregate: stock, id: tea, name: release }} }}] }}"
            )
        },
        "\n",
    );
    format!(
        "saga: much\ncorrelate: {{ order.order_placed: event.aggregate_id, order.order_confirmed: event.aggregate_id, \
         order.order_cancelled: event.aggregate_id }}\nstarts_on: [order.order_placed]\non_event:\n  \
         order.order_placed: {{ work: [{work}] }}\n  order.order_confirmed: {{ work: [{work}] }}\n  \
         order.order_cancelled: {{ compensate: true }}\ncompensation:\n{undo}\n"
    )
}

/// A saga whose compensation program fails.
const BRITTLE: &str = "
saga: brittle
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: more, command: { aggregate: stock, id: tea, name: add } }] }
compensation:
  more: { work: [{ name: less, command: { aggregate: stock, id: = state.missing, name: release } }] }
";

/// The sagas, with the requested work in the table `outbox`.
#[derive(Clone, PartialEq, Debug)]
struct TestMachine(Sagas);

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Happened(Box<InstanceEvent>),
    Ended(Box<WorkEnded>),
    Fired(Box<TimerFired>),
    Undoing(Box<CompensationStep>),
    Restarted(Box<Restart>, Box<InstanceEvent>),
    RestartedFrom(Box<Restart>, Box<crate::saga::FromStep>),
    Operation(Box<Operation>),
    InboxDue(Vec<u8>),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// A line of output that the tests compare.
type Reported = String;

impl Machine for TestMachine {
    type Config = SagaConfig;
    type Input = Input;
    type Output = Reported;
    type Timer = ();
    type Durable = ();

    fn recover(config: SagaConfig, _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(Sagas::recover(&config, txn)?))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Reported>) -> Result<(), Halt> {
        self.apply(now, input, cx)?;
        while let Some(row) = self.0.take_ready() {
            cx.then(Input::InboxDue(row));
        }
        Ok(())
    }

    fn finish_turn(&mut self, _: Now, cx: &mut Cx<'_, Input, Reported>) -> Result<(), Halt> {
        let mut rows = cloudlysis_machine::WriteBatch::default();
        self.0.definitions.store(cx.txn(), &mut rows)?;
        cx.write_all(&rows);
        Ok(())
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        None
    }

    fn durable(&self) {}

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.instances.check(txn, &mut |_, _| Ok(()))
    }
}

impl TestMachine {
    fn apply(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Reported>) -> Result<(), Halt> {
        let reacted = match input {
            Input::InboxDue(row) => match self.0.receive_next(now, &row, cx)? {
                None => return Ok(()),
                Some(crate::saga::InboxReaction::Applied(_, requests)) => ReactionOutcome::Applied(*requests),
                Some(crate::saga::InboxReaction::Failed(messages, cause)) => {
                    let causes: Vec<String> = messages.iter().map(cause_of).collect();
                    let (first, last) = (&causes[0], &causes[causes.len() - 1]);
                    cx.emit(format!("{} with {}, from {first} to {last}", cause.kind, causes.len()));
                    return Ok(());
                }
            },
            Input::Happened(happened) => self.0.receive(now, &Incoming::Happened(happened), cx)?,
            Input::Ended(ended) => self.0.receive(now, &Incoming::WorkEnded(ended), cx)?,
            Input::Fired(fired) => self.0.receive(now, &Incoming::TimerFired(fired), cx)?,
            Input::Undoing(undoing) => self.0.receive(now, &Incoming::Undoing(undoing), cx)?,
            Input::Operation(operation) => {
                let commanded = response_of(self.0.operate(now, &operation, cx))?;
                emit_result(commanded, cx);
                return Ok(());
            }
            Input::Restarted(restart, with) => {
                let commanded = response_of(self.0.restart(now, &restart, &with, cx))?;
                emit_result(commanded, cx);
                return Ok(());
            }
            Input::RestartedFrom(restart, from) => {
                let commanded = response_of(self.0.restart_from_step(now, &restart, &from, cx))?;
                emit_result(commanded, cx);
                return Ok(());
            }
            Input::Tick(Tick) => return Ok(()),
        };
        match reacted {
            ReactionOutcome::Applied(requests) => emit_requests(requests, cx),
            ReactionOutcome::Poisoned(cause) => {
                cx.emit(format!("poisoned by {}: {}", cause.kind, cause.detail))
            }
        }
        Ok(())
    }
}

/// Emits the result of an operator's command.
fn emit_result(commanded: Result<CommandResult, Refusal>, cx: &mut Cx<'_, Input, Reported>) {
    match commanded {
        Err(refusal) => cx.emit(format!("refused: {refusal}")),
        Ok(CommandResult { operated, asked, dropped: _ }) => {
            let mut output = operated.status.to_owned();
            output.push_str(if operated.paused { " paused" } else { "" });
            output.push_str(if operated.changed { " changed" } else { "" });
            if !operated.changed {
                operated.asks.iter().for_each(|name| output.push_str(&format!(" would ask {name}")));
            }
            if operated.released > 0 {
                output.push_str(&format!(", {} released", operated.released));
            }
            cx.emit(output);
            emit_requests(asked, cx);
        }
    }
}

fn input(incoming: Incoming) -> Input {
    match incoming {
        Incoming::Happened(happened) => Input::Happened(happened),
        Incoming::WorkEnded(ended) => Input::Ended(ended),
        Incoming::TimerFired(fired) => Input::Fired(fired),
        Incoming::NextRows(_) => unreachable!("these sagas have no `for_rows`"),
        Incoming::Undoing(undoing) => Input::Undoing(undoing),
    }
}

/// Emits what a reaction requests, and stores the outbox entries.
fn emit_requests(requests: Requests, cx: &mut Cx<'_, Input, Reported>) {
    let Requests { work, unwanted: _, timers, next, finished: _, ignored, .. } = requests;
    if let Some(ignored) = ignored {
        cx.emit(format!("ignores {}", ignored.trigger));
    }
    for change in timers {
        match change {
            TimerChange::Set(timer) => cx.emit(format!("sets {} for {}", timer.name, timer.due.as_ms())),
            TimerChange::Cancelled { .. } => cx.emit("cancels a timer".to_owned()),
        }
    }
    let before = rows(cx.txn(), Table::Outbox).len() as u64;
    for (at, request) in (before..).zip(work) {
        let entry = match request {
            WorkRequest::ThroughOutbox(entry) => entry,
            WorkRequest::ToRelative(start) => panic!("these sagas have no children: {start:?}"),
            WorkRequest::InCommit(command) => {
                let saga = command.saga.clone().expect("of a saga");
                cx.emit(format!("hands over {}", saga.work));
                continue;
            }
            WorkRequest::Held(command) => panic!("these sagas are not rebuilt: {command:?}"),
            WorkRequest::MaybeCalled { command, .. } => {
                let saga = command.saga.clone().expect("of a saga");
                cx.emit(format!("may have asked for {}", saga.work));
                continue;
            }
        };
        cx.put(Table::Outbox, &keys::position(at), &entry_row(&entry));
        cx.emit(format!("asks {}", name(&entry)));
    }
    if let Some(next) = next {
        match next.cause {
            Some(cause) => cx.emit(format!("cannot undo {}: {}", next.undoing.nth, cause.kind)),
            None => cx.then(Input::Undoing(Box::new(next.undoing))),
        }
    }
}

fn cause_of(message: &Incoming) -> String {
    match message {
        Incoming::Happened(happened) => happened.cause.clone(),
        Incoming::WorkEnded(ended) => ended.work_id.to_string(),
        Incoming::TimerFired(fired) => fired.id.to_string(),
        Incoming::NextRows(next) => next.work.work_id.to_string(),
        Incoming::Undoing(undoing) => undoing.nth.to_string(),
    }
}

fn entry_row(entry: &Entry) -> Vec<u8> {
    serde_json::to_vec(entry).expect("an entry serialises")
}

/// The name of the work item behind an entry.
fn name(entry: &Entry) -> String {
    match &entry.origin {
        Origin::Command(work) | Origin::Read(work) | Origin::EffectCommand(work) => {
            work.saga.work.to_string()
        }
        Origin::EffectResult { .. }
        | Origin::Occurrence { .. }
        | Origin::Reminder { .. }
        | Origin::Signal { .. }
        | Origin::Rows(..) => {
            panic!("not of a saga")
        }
    }
}

fn harness() -> Harness<TestMachine> {
    harness_with(Dispatch::Broker)
}

fn harness_with(dispatch: Dispatch) -> Harness<TestMachine> {
    let more = [
        ("sagas/odd.yaml", ODD),
        ("sagas/brittle.yaml", BRITTLE),
        ("sagas/alarm.yaml", timers::ALARM),
        ("sagas/years.yaml", past::YEARS),
        ("sagas/listed.yaml", items::LISTED),
        ("sagas/much.yaml", &much()),
        ("sagas/quiet.yaml", standstill::QUIET),
        (
            "sagas/picky.yaml",
            &standstill::with_refusal("picky", "[{ when: event.in_doubt, compensate: true }]"),
        ),
        ("sagas/careless.yaml", &standstill::with_refusal("careless", "{}")),
        ("sagas/noting.yaml", &standstill::with_refusal("noting", "{ state: { refused: true } }")),
        ("sagas/paid.yaml", meanwhile::PAID),
    ];
    let definitions = shop_with(&more).sagas;
    Harness::new(SagaConfig {
        definitions,
        natives: Natives::default(),
        versions: Default::default(),
        settings: crate::saga::Settings {
            dispatch,
            gas_max: 100_000,
            faults: injected_faults(),
            ..Default::default()
        },
    })
}

fn tenant() -> TenantId {
    TenantId::parse("acme").expect("a tenant")
}

/// The stream sequence of all test events.
const STREAM_SEQ: u64 = 7;

fn happened(saga: &str, order: &str, event: &str, cause: &str) -> Input {
    let parsed = (saga.parse(), order.parse(), "order".parse(), event.parse());
    let (Ok(saga), Ok(correlation), Ok(aggregate), Ok(kind)) = parsed else { panic!("{saga} {order}") };
    let payload = json!({ "sku": "tea", "qty": 2, "cents": 900, "card": "valid" });
    Input::Happened(Box::new(InstanceEvent {
        tenant: tenant(),
        saga,
        correlation,
        cause: cause.to_owned(),
        at: Some(Wall::from_ms(1_795_000_000_000)),
        stream_seq: Some(STREAM_SEQ),
        stored_at: None,
        unchecked_seq: None,
        parent_erasure: None,
        is_as_stored: false,
        is_held: false,
        app_version: None,
        pin: None,
        trigger: Trigger::Event { aggregate, event: kind },
        starts: event == "order_placed",
        event: json!({ "type": format!("order.{event}"), "aggregate_id": order, "version": 1, "payload": payload }),
        context: Context::generate(order),
        first_sent_after: None,
        follows_read: false,
        sources: None,
    }))
}

fn placed(order: &str) -> Input {
    happened("checkout", order, "order_placed", "event/order/1")
}

fn cancelled(order: &str) -> Input {
    happened("checkout", order, "order_cancelled", "event/order/2")
}

/// The committed row of an instance.
fn instance(harness: &Harness<TestMachine>, saga: &str, order: &str) -> Option<Instance> {
    let (saga, order) = (saga.parse().expect("a name"), order.parse().expect("an id"));
    Instance::read(&harness.store, &keys::saga(&tenant(), &saga, &order)).expect("an instance")
}

fn checkout(harness: &Harness<TestMachine>, order: &str) -> Instance {
    instance(harness, "checkout", order).expect("an instance")
}

/// All requested work in the committed outbox table, in order.
fn requested(harness: &Harness<TestMachine>) -> Vec<Entry> {
    let read = |(_, row): (Vec<u8>, Vec<u8>)| serde_json::from_slice(&row).expect("an entry");
    rows(&harness.store, Table::Outbox).into_iter().map(read).collect()
}

fn ended(saga: &str, order: &str, work: &Work, done: bool) -> Input {
    let effect = ["charge", "parcel", "receipt", "refund"].contains(&work.name.as_str());
    let outcome = match (effect, done) {
        (true, true) => WorkOutcome::Succeeded,
        (true, false) => WorkOutcome::Failed,
        (false, true) => WorkOutcome::Accepted,
        (false, false) => WorkOutcome::Refused,
    };
    let parsed = (saga.parse(), order.parse());
    let (Ok(saga), Ok(correlation)) = parsed else { panic!("{saga} {order}") };
    let payload = json!({ "id": format!("from {}", work.id), "code": "no", "message": "never" });
    let saga = SagaRef { saga, correlation, work: work.name.clone() };
    Input::Ended(Box::new(WorkEnded {
        tenant: tenant(),
        saga,
        work_id: work.id.clone(),
        outcome,
        in_doubt: false,
        earlier_definition: false,
        body_lost: false,
        payload,
        timestamp: None,
        stored_at: None,
        by_operator: None,
        follows_read: false,
        sources: None,
    }))
}

/// The last work item of this name in the checkout of an order.
fn work(harness: &Harness<TestMachine>, order: &str, name: &str) -> Work {
    let works = checkout(harness, order).works;
    works.into_iter().rev().find(|work| work.name.as_str() == name).expect("asked for")
}

/// A work item of a checkout ends.
fn end(harness: &mut Harness<TestMachine>, order: &str, name: &str, done: bool) -> Vec<Reported> {
    let work = work(harness, order, name);
    harness.turn([ended("checkout", order, &work, done)])
}

/// The payload of the last requested work item.
fn last_payload(harness: &Harness<TestMachine>) -> Value {
    match requested(harness).pop().expect("something was asked for").body {
        Body::Command(command) => command.payload,
        Body::Message { payload, .. } => {
            let message: Value = serde_json::from_str(&payload).expect("JSON");
            message["payload"].clone()
        }
    }
}
