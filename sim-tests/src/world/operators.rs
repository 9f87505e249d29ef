//! Operators of sagas: at any time they pause, resume, cancel and kill instances, restart finished ones, and replay
//! events. There is one request at a time for each instance. Other operators work on dead letters
//! ([`dead_letter_operators`](super::dead_letter_operators)), schedules ([`schedule_operators`](super::schedule_operators))
//! and effects ([`effect_operators`](super::effect_operators)). In some worlds they use
//! [batches](super::batch_operators) instead.
//!
//! They read committed rows, and send their requests to the runner's machine as `nodes::admin` does. If a response is
//! missing, its result is unknown, and they send another request. After the faults have ended they resume everything.

use super::event::Event;
use super::{MS, World};
use crate::generated::manifests::RETAKE;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::Application;
use cloudlysis_core::batch::{Action, Target};
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_core::operator::{Reason, Refusal};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::operate::{Operation, OperationResult, Replay, Responded, Restart, RestartFrom};
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::saga::{self, FromStep, Instance, Verb, keys};
use cloudlysis_core::store::COMPRESSED;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_core::{ReadTxn, Table, Wall};
use std::collections::{BTreeMap, BTreeSet};

/// The shortest and the longest time between two requests.
const PAUSE_NS: (u64, u64) = (20 * MS, 2_500 * MS);
/// How long an operator waits for a response.
const RESPONSE_TIMEOUT_NS: u64 = 5_000 * MS;

/// Steps after which a saga cannot be compensated.
pub(super) const IRREVERSIBLE: [&str; 4] = ["parcel", "ship", "sell", "credit"];

/// The saga that may be restarted: repeating its steps does no harm.
const ALARM: &str = "alarm";
/// What operators accept when they restart a `retake`: everything except a second `pay`.
const ACCEPTED_LEFTOVERS: [&str; 6] = ["compensation", "ask", "send", "deadline", "item", "item.opened"];
/// The key under which a replay of events waits for its response.
const REPLAY: &[u8] = b"replay";
/// How often operators restart one instance.
const RESTARTS_MAX: u32 = 2;

/// The state of an instance, as operators see it.
#[derive(Clone, Copy, Debug)]
pub(super) struct InstanceState {
    paused: bool,
    /// Whether it has a step that cannot be compensated.
    is_irreversible: bool,
    /// Whether it began with an older edition of the manifests.
    is_old: bool,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Operators {
    next_ticket: u64,
    /// A batch that is selected, but not started.
    pub(super) selected: Option<(TenantId, Action, Vec<Target>)>,
    /// The requests without a response, by instance.
    waiting: BTreeMap<Vec<u8>, PendingRequest>,
    /// Since when the subject of the last replay had been blocked, at the time of its request.
    replayed_behind: Option<Wall>,
}

/// A request of an operator that has no response yet.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct PendingRequest {
    pub(super) ticket: u64,
    sent_ns: u64,
}

impl PendingRequest {
    /// Whether the operator still waits for the response.
    pub(super) const fn is_awaited(&self, now_ns: u64) -> bool {
        now_ns < self.sent_ns + RESPONSE_TIMEOUT_NS
    }
}

impl Operators {
    /// Numbers a request that is sent now. All operators share these numbers.
    pub(super) fn open_request(&mut self, now_ns: u64) -> PendingRequest {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        PendingRequest { ticket, sent_ns: now_ns }
    }
}

impl World {
    pub(super) fn begin_operators(&mut self) {
        if self.plan.operators {
            self.wake_operator_later();
        }
    }

    fn wake_operator_later(&mut self) {
        // Most generated steps are short, so operators must be quicker to meet them.
        let speed = if self.plan.application == Application::Generated { 4 } else { 1 };
        let delay = self.random.operators.within(PAUSE_NS.0, PAUSE_NS.1) / speed;
        self.after(delay, Event::OperatorActed);
    }

    /// Every instance that is not finished, in the order of keys.
    pub(super) fn open_instances(&self) -> Vec<(Vec<u8>, InstanceState)> {
        let sagas = &self.nodes.runner.config.sagas;
        let current: BTreeSet<&str> = sagas.values().map(|saga| saga.hash.as_str()).collect();

        let mut open = Vec::new();
        let rows = self.nodes.runner.store.committed();
        for (key, row) in rows.table(Table::Saga) {
            // Only finished instances are compressed.
            if row.first() != Some(&COMPRESSED)
                && let Ok(instance) = Instance::decode(row)
                && !instance.status.is_final()
            {
                let is_irreversible =
                    instance.works.iter().any(|work| IRREVERSIBLE.contains(&work.name.as_str()));
                let is_old = !current.contains(instance.definition.as_str());
                open.push((
                    key.to_vec(),
                    InstanceState { paused: instance.paused.is_some(), is_irreversible, is_old },
                ));
            }
        }
        open
    }

    /// Only paused instances are cancelled or killed. While an instance runs, it could start an irreversible step at the
    /// same time.
    fn draw_verb(&mut self, instance: InstanceState) -> Verb {
        let InstanceState { paused, is_irreversible, is_old } = instance;
        if is_old && self.random.operators.one_in(2) {
            return Verb::Migrate { reason: reason(), force: false };
        }
        match self.random.operators.below(8) {
            0 if paused => Verb::Kill { reason: reason() },
            1 | 2 if paused && !is_irreversible => Verb::Cancel { reason: reason() },
            _ if paused => Verb::Resume,
            _ => Verb::Pause { reason: reason() },
        }
    }

    pub(super) fn on_operator_acted(&mut self) {
        if self.plan.batches {
            self.on_batch_operator_acted();
        } else {
            self.send_single_request();
        }
        self.wake_operator_later();
    }

    /// The operator restarts an alarm, replays an event, or operates an open instance. After the faults, only resumes.
    fn send_single_request(&mut self) {
        let open = self.open_instances();
        if self.faults_ended_at.is_some() {
            for (key, _) in open.into_iter().filter(|(_, state)| state.paused) {
                self.ask_runner(key, Verb::Resume);
            }
        } else if self.random.operators.one_in(4)
            && let Some((key, restart)) = self.draw_restart()
        {
            self.ask_runner_for(key, Operation::Restart(Box::new(restart)));
        } else if self.random.operators.one_in(4)
            && let Some(replay) = self.draw_replay()
        {
            self.operators.replayed_behind = self.blocked_since(&replay);
            self.ask_runner_for(REPLAY.to_vec(), Operation::Replay(Box::new(replay)));
        } else if !open.is_empty() {
            // Instances of an older edition are preferred, because only they can be migrated.
            let old: Vec<_> = open.iter().filter(|(_, state)| state.is_old).cloned().collect();
            let candidates = if old.is_empty() || self.random.operators.one_in(2) { open } else { old };
            let (key, state) = self.random.operators.pick(&candidates).clone();
            let verb = self.draw_verb(state);
            self.ask_runner(key, verb);
        }
    }

    /// A finished alarm with the message that started it, as it is in the log now, or a finished `retake` with one of its steps.
    fn draw_restart(&mut self) -> Option<(Vec<u8>, Restart)> {
        let mut finished = Vec::new();
        let rows = self.nodes.runner.store.committed();
        for (key, row) in rows.table(Table::Saga) {
            if let Some((tenant, saga, correlation)) = keys::parse_saga(key)
                && [ALARM, RETAKE].contains(&saga.as_str())
                && let Ok(instance) = Instance::decode(row)
                && instance.status.is_final()
                && instance.restarts < RESTARTS_MAX
                && let Some(first_event) = instance.began_with
            {
                let restarts = instance.restarts;
                let instance =
                    saga::Restart { tenant, saga, correlation, reason: reason(), restarts, dry_run: false };
                finished.push((key.to_vec(), instance, first_event.stream_seq));
            }
        }
        if finished.is_empty() {
            return None;
        }

        let (key, instance, stream_seq) = self.random.operators.pick(&finished).clone();
        if instance.saga.as_str() == RETAKE {
            let request = self.random.operators.pick(&["ask", "pay", "send"]).parse().ok()?;
            let despite = ACCEPTED_LEFTOVERS.map(str::to_owned).into();
            return Some((key, Restart { instance, from: RestartFrom::Step(FromStep { request, despite }) }));
        }

        let stream = PlatformStream::AggregateEvents.name();
        let message = self.broker.log(stream, stream_seq).ok()?.into_iter().next()?;
        let headers = message.headers.to_headers();
        let position = format!("{stream}:{stream_seq}");
        let message = EventMessage::decode(&message.subject, &headers, &message.payload, &position).ok()?;
        Some((key, Restart::with_first_event(instance, message, stream_seq)))
    }

    /// An event of an order, for one of the sagas that it starts.
    fn draw_replay(&mut self) -> Option<Replay> {
        let stream = PlatformStream::AggregateEvents;
        let last = self.oracles.logs.last_seq(stream, Some("order"));
        let random = &mut self.random.operators;
        let from = random.within(1, last.max(1));
        let saga = (*random.pick(&["checkout", ALARM])).parse().ok()?;
        let dry_run = random.one_in(4);

        let is_of_order = |subject: &str| subject.contains(".aggregate.order.");
        let log = self.broker.log(stream.name(), from).ok()?;
        let stored = log.into_iter().find(|message| is_of_order(&message.subject))?;
        let headers = stored.headers.to_headers();
        let position = format!("{stream}:{}", stored.seq);
        let message = EventMessage::decode(&stored.subject, &headers, &stored.payload, &position).ok()?;
        let stream_seq = stored.seq;
        Some(Replay { saga, message, stream_seq, may_repeat: false, dry_run, reason: reason() })
    }

    /// Requests an operation on the instance with this row key.
    pub(super) fn ask_runner(&mut self, key: Vec<u8>, verb: Verb) {
        match verb {
            Verb::Resume | Verb::EndPause => self.oracles.on_decided(key.clone()),
            Verb::Cancel { .. } | Verb::Kill { .. } | Verb::KillEarlierRuns { .. } => {
                self.oracles.on_ended(key.clone())
            }
            Verb::Migrate { .. } | Verb::RepeatMigrations { .. } | Verb::Retry { .. } => {
                self.oracles.on_migration_requested()
            }
            Verb::Pause { .. } => {}
        }
        self.send_verb(key, verb);
    }

    /// The same, and the oracles excuse nothing for it. Of two decisions, the operator makes the first, as `saga why` says.
    pub(super) fn send_verb(&mut self, key: Vec<u8>, verb: Verb) {
        let Some((tenant, saga, correlation)) = keys::parse_saga(&key) else { return };
        let rows = self.rows_of(NodeId::Runner);
        let instance = rows.get(Table::Saga, &key).ok().flatten().and_then(|row| Instance::decode(row).ok());
        let first = instance.and_then(|instance| verb.first_decision(&key, &instance, &rows).ok()?);

        let verb = first.unwrap_or(verb);
        self.ask_runner_for(key, Operation::Saga(saga::Operation { tenant, saga, correlation, verb }));
    }

    /// Sends a request, unless the runner is down or the last request with this key still waits for its response.
    fn ask_runner_for(&mut self, key: Vec<u8>, operation: Operation) {
        let pending = self.operators.waiting.get(&key);
        if pending.is_some_and(|pending| pending.is_awaited(self.now_ns)) || !self.is_up(NodeId::Runner) {
            return;
        }

        let pending = self.operators.open_request(self.now_ns);
        let ticket = pending.ticket;
        self.operators.waiting.insert(key, pending);
        self.push::<Runner>(
            NodeId::Runner,
            Input::OperatorRequest { ticket, operation: Box::new(operation) },
        );
    }

    pub(super) fn on_operator_responded(&mut self, responded: &Responded) -> Result<(), Violation> {
        let Responded { ticket, operation, response } = responded;
        match operation {
            Operation::Saga(saga::Operation { tenant, saga, correlation, .. }) => {
                self.on_saga_operator_responded(*ticket, keys::saga(tenant, saga, correlation), response)
            }
            Operation::Restart(restart) => {
                let saga::Restart { tenant, saga, correlation, .. } = &restart.instance;
                self.on_saga_operator_responded(*ticket, keys::saga(tenant, saga, correlation), response)
            }
            Operation::Replay(replay) => self.on_replay_responded(replay, response),
            Operation::DeadLetters(operation) => {
                self.on_dead_letter_operator_answered(*ticket, operation, response)
            }
            Operation::Schedule(operation) => {
                self.on_schedule_operator_responded(*ticket, operation, response)
            }
            Operation::Effect(operation) => self.on_effect_operator_responded(*ticket, operation, response),
            // The runner checks the results of batches itself (INV-BATCH-1).
            Operation::Batch(_) => Ok(()),
        }
    }

    /// Since when the subject of a replayed message has dead letters.
    fn blocked_since(&self, replay: &Replay) -> Option<Wall> {
        let consumer = ConsumerName::new(ConsumerRole::SagaEvents, None, 0);
        let key = DeadLetterKey::source(consumer.as_str(), replay.message.route().subject().as_str())?;
        Some(DeadLetters::find(&self.rows_of(NodeId::Runner), &key).ok()??.since)
    }

    /// Checks INV-DEAD-1: a replay reaches no instance while the subject of its message is blocked.
    fn on_replay_responded(
        &mut self,
        replay: &Replay,
        response: &Result<OperationResult, Refusal>,
    ) -> Result<(), Violation> {
        self.operators.waiting.remove(REPLAY);
        let Ok(OperationResult::Replay(Some(counts))) = response else { return Ok(()) };

        let since = self.blocked_since(replay);
        let was_blocked = since.is_some() && since == self.operators.replayed_behind;
        if was_blocked && counts.begun + counts.reacted + counts.known + counts.ended > 0 {
            return Err(Violation::new(
                invariants::DEAD_1,
                format!("{replay:?} passes a dead letter: {counts:?}"),
            ));
        }
        Ok(())
    }

    /// Checks INV-SAGA-6: the response to the operator matches the committed row.
    fn on_saga_operator_responded(
        &mut self,
        ticket: u64,
        key: Vec<u8>,
        response: &Result<OperationResult, Refusal>,
    ) -> Result<(), Violation> {
        // The response to an earlier request is too late: the row may have changed since.
        if self.operators.waiting.get(&key).is_none_or(|pending| pending.ticket != ticket) {
            return Ok(());
        }
        self.operators.waiting.remove(&key);
        let Ok(OperationResult::Saga(done)) = response else { return Ok(()) };
        // A batch can change the instance again in the same commit.
        if self.plan.batches {
            return Ok(());
        }

        let rows = self.nodes.runner.store.committed();
        let row = rows.get(Table::Saga, &key).ok().flatten().and_then(|row| Instance::decode(row).ok());
        let paused = row.as_ref().map(|instance| instance.paused.is_some());
        // A recovery can finish the instance in the same commit, which ends its pause.
        let is_concluded = self.plan.loss.is_some() && row.as_ref().is_some_and(|row| row.status.is_final());
        if paused == Some(done.paused) || is_concluded {
            return Ok(());
        }
        let detail = format!("an operator is answered {done:?}, the row says {row:?}");
        Err(Violation::new(invariants::SAGA_6, detail))
    }
}

pub(super) fn reason() -> Reason {
    Reason::parse("somebody wants to look").expect("a reason")
}
