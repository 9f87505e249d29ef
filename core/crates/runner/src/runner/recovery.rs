//! Recovery: after the store was lost, a runner learns from the streams what was done, before it sends anything.
//!
//! ```text
//! AGGREGATE_EVENTS, up to where the lost runner was ─► sagas are rebuilt
//!     │                                                  │ commands          │ effects
//!     │ shows how a command ended ◄──────── wait here ───┘                   └─► ledger: may have been called
//!     ▼ everything is read
//! waiting commands are sent, in order; then the other streams are read, and schedules and timers run again
//! ```
//!
//! A command gets the same id as before (INV-SAGA-13), and the event stream has one message for each command that was
//! carried out or refused. So an instance learns the outcome of its command between the same events as before. If the
//! command were sent again at once, the outcome would come too early or too late, and the instance could compensate the
//! wrong steps. If the last command of an instance is in the stream, the instance had finished, and it is restored as
//! finished.
//!
//! What the lost runner had read: [`PreviousOwner`]. Effects that may have been called: [`LedgerAnswer`].
//!
//! Durable: `history`. Derived: the number of waiting entries, the next position.
//!
//! Limit: [`SENT_AT_ONCE_MAX`] entries are sent in one turn.

use super::{Input, Output, Runner, Source};
use crate::saga::{self, FinishedBeforeLoss, Incoming, InstanceKey, WorkEnded};
use cloudlysis_consumer::consumer::{CheckpointedConsumer, PreviousOwner};
use cloudlysis_delivery::effect::{Arrival, LedgerAnswer, keys};
use cloudlysis_delivery::outbox::{Entry, Origin, WorkRef};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, scan_prefix};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::envelope::{EffectCommand, EventMessage};
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_manifest::manifest::WorkOutcome;
use serde_json::json;
use std::ops::ControlFlow;

/// Most entries sent in one turn after the past events were read.
const SENT_AT_ONCE_MAX: usize = 256;
/// Prefix of the row of an entry; the position follows.
const ENTRY: &[u8] = b"entry:";
/// Prefix of the row of a command that shows that an instance had finished; its id follows.
const TRACE: &[u8] = b"trace:";

/// What waits until the past events are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Recovery {
    /// Waiting entries.
    waiting: u64,
    /// Commands that would show that an instance had finished.
    traces: u64,
    /// The position of the next entry.
    next: u64,
}

fn entry_key(position: u64) -> Vec<u8> {
    [ENTRY, &keys::position(position)[..]].concat()
}

/// The row with the position of an entry, by the id of its work item.
fn work_key(tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    [b"work:", &keys::effect(tenant, id)[..]].concat()
}

const fn work_of(entry: &Entry) -> Option<&WorkRef> {
    match &entry.origin {
        Origin::Command(work) | Origin::EffectCommand(work) => Some(work),
        Origin::EffectResult { .. } | Origin::Occurrence { .. } | Origin::Reminder { .. } => None,
    }
}

/// The row that names the instance that finished with a command.
fn trace_key(tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    [TRACE, &keys::effect(tenant, id)[..]].concat()
}

fn read(row: &[u8]) -> Result<Entry, Halt> {
    cloudlysis_machine::json::decode(row)
        .map_err(|error| Halt::Corrupt { table: Table::Recovery, detail: error.to_string() })
}

impl Recovery {
    /// Counts the stored entries and traces, and finds the position after the last entry.
    pub(super) fn recover(txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut recovery = Self::default();
        scan_prefix(txn, Table::Recovery, ENTRY, &mut |key, _| {
            recovery.waiting += 1;
            if let Some(position) = keys::parse_position(&key[ENTRY.len()..]) {
                recovery.next = position + 1;
            }
            ControlFlow::Continue(())
        })?;
        scan_prefix(txn, Table::Recovery, TRACE, &mut |_, _| {
            recovery.traces += 1;
            ControlFlow::Continue(())
        })?;
        Ok(recovery)
    }
}

impl Runner {
    /// What the stream contained when this store replaced a lost one.
    pub(super) fn previous_owner(&self, source: Source) -> Option<PreviousOwner> {
        self.consumers.get(&source).and_then(CheckpointedConsumer::before)
    }

    /// What the previous runner may have seen. A restored store can have deferred events, which are applied before its
    /// consumer is bound. Until then, everything counts as seen.
    pub(super) fn seen_events(&self) -> Option<PreviousOwner> {
        let unknown = PreviousOwner { seen: u64::MAX, stored: u64::MAX, at: Wall::MAX, read: false };
        self.previous_owner(Source::Events).or_else(|| self.reads_past_events().then_some(unknown))
    }

    /// Sagas that start with an event up to this sequence use the work ids of release 0.1.0.
    pub(super) fn ids_by_cause(&self) -> u64 {
        self.consumers.get(&Source::Events).map_or(0, CheckpointedConsumer::by_cause)
    }

    /// Whether sagas are being rebuilt. Meanwhile no other stream is read, and no timer fires.
    pub(super) fn reads_past_events(&self) -> bool {
        self.consumers.get(&Source::Events).is_some_and(CheckpointedConsumer::is_reading_past_events)
    }

    /// Whether a consumer must wait until the past events are read.
    pub(super) fn waits_for_recovery(&self, source: Source) -> bool {
        source != Source::Events && self.reads_past_events()
    }

    /// When the entries that waited for the recovery can be sent.
    pub(super) fn recovery_deadline(&self) -> Option<Mono> {
        let Recovery { waiting, traces, .. } = self.recovery;
        (waiting + traces > 0 && !self.reads_past_events()).then_some(Mono::ZERO)
    }

    /// Handles requested work. While any entry waits for the recovery, all later ones wait behind it.
    pub(super) fn on_enqueued(
        &mut self,
        now: Now,
        entry: &Entry,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        // Only the work of sagas waits: the past events can show its outcome.
        let is_recovering = self.reads_past_events() || self.recovery.waiting > 0;
        let waiting_work = if is_recovering { work_of(entry) } else { None };
        let Some(work) = waiting_work else {
            return cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.enqueue(now, entry, cx));
        };

        let position = self.recovery.next;
        self.recovery.next += 1;
        self.recovery.waiting += 1;
        let row = serde_json::to_vec(entry).expect("an entry serialises");
        cx.put(Table::Recovery, &entry_key(position), &row);
        cx.put(Table::Recovery, &work_key(&work.tenant, &work.work_id), &keys::position(position));
        Ok(())
    }

    /// A message of the event stream shows how a command ended. The instance that waits for the command learns it. If
    /// an instance finished with this command, it is finished now.
    pub(super) fn on_command_outcome(
        &mut self,
        now: Now,
        message: &EventMessage,
        stream_seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if !self.reads_past_events() {
            return Ok(());
        }
        let Some(id) = &message.command_id else { return Ok(()) };

        let txn = cx.txn();
        let key = work_key(&message.tenant, id);
        let Some(position) = txn.get(Table::Recovery, &key)?.and_then(keys::parse_position) else {
            // No instance waits for this command. It may be the last command of an instance that stopped earlier.
            return self.conclude_by_trace(now, message, id, cx);
        };

        // The stream shows the outcome of the command, so its entry need not be sent.
        let Some(row) = txn.get(Table::Recovery, &entry_key(position))? else { return Ok(()) };
        let entry = read(row)?;
        let Some(WorkRef { tenant, saga, work_id }) = work_of(&entry).cloned() else { return Ok(()) };
        cx.delete(Table::Recovery, &key);
        cx.delete(Table::Recovery, &entry_key(position));
        self.recovery.waiting -= 1;

        let (outcome, payload) = match message.refusal() {
            Some(refusal) => (WorkOutcome::Refused, refusal.payload.clone()),
            None => (WorkOutcome::Accepted, json!({ "seq": stream_seq, "version": message.last_version() })),
        };
        let timestamp = message.timestamp.clone();
        let ended = WorkEnded {
            tenant,
            saga,
            work_id,
            outcome,
            in_doubt: false,
            payload,
            timestamp,
            by_operator: None,
        };
        cx.then(Input::SagaReceived(Incoming::WorkEnded(Box::new(ended))));
        Ok(())
    }

    /// If this accepted command proves that a rebuilt instance had finished, finishes the instance.
    fn conclude_by_trace(
        &mut self,
        now: Now,
        message: &EventMessage,
        id: &CommandId,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let trace = trace_key(&message.tenant, id);
        let instance = cx.txn().get(Table::Recovery, &trace)?.and_then(saga::keys::parse_saga);
        let Some((tenant, saga, correlation)) = instance else { return Ok(()) };
        if message.refusal().is_some() {
            return Ok(());
        }

        cx.delete(Table::Recovery, &trace);
        self.recovery.traces -= 1;
        self.conclude(now, (&tenant, &saga, &correlation), cx)
    }

    /// Finishes a rebuilt instance. No operator has to decide about its effects any more, so they leave the ledger.
    fn conclude(
        &mut self,
        now: Now,
        key: InstanceKey<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(FinishedBeforeLoss { asked, effects }) = self.sagas.conclude(now, key, cx)? else {
            return Ok(());
        };

        let (tenant, ..) = key;
        for id in &effects {
            cx.child(Input::Effect, Output::Effect, |cx| self.effects.remove_undecided(tenant, id, cx))?;
        }
        self.on_requested(now, asked, cx);
        Ok(())
    }

    /// After an instance reacted: records the commands that would show that it had finished.
    pub(super) fn note_traces(
        &mut self,
        instance: InstanceKey<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if !self.reads_past_events() {
            return Ok(());
        }

        let (tenant, saga, correlation) = instance;
        for id in self.sagas.traces_of_end(instance) {
            let key = trace_key(tenant, &id);
            if cx.txn().get(Table::Recovery, &key)?.is_none() {
                self.recovery.traces += 1;
                cx.put(Table::Recovery, &key, &saga::keys::saga(tenant, saga, correlation));
            }
        }
        Ok(())
    }

    /// After the past events are read: sends the commands without an outcome, in the order in which they were requested.
    pub(super) fn send_waiting_entries(
        &mut self,
        now: Now,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if self.recovery_deadline().is_none() {
            return Ok(());
        }

        let mut found = Vec::new();
        let txn: &dyn ReadTxn = cx.txn();
        scan_prefix(txn, Table::Recovery, ENTRY, &mut |key, row| {
            found.push((key.to_vec(), row.to_vec()));
            if found.len() < SENT_AT_ONCE_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for (key, row) in found {
            let entry = read(&row)?;
            cx.delete(Table::Recovery, &key);
            if let Some(work) = work_of(&entry) {
                cx.delete(Table::Recovery, &work_key(&work.tenant, &work.work_id));
            }
            self.recovery.waiting -= 1;
            cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.enqueue(now, &entry, cx))?;
        }

        // The traces that are left name commands that the stream does not show as accepted. They prove nothing.
        let mut traces = Vec::new();
        scan_prefix(txn, Table::Recovery, TRACE, &mut |key, _| {
            traces.push(key.to_vec());
            if traces.len() < SENT_AT_ONCE_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.recovery.traces -= traces.len() as u64;
        traces.iter().for_each(|key| cx.delete(Table::Recovery, key));
        Ok(())
    }

    /// Handles a requested effect that may have been called before the store was lost.
    pub(super) fn on_doubtful_effect(
        &mut self,
        now: Now,
        command: &EffectCommand,
        arrival: Arrival,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let runs_effects = self.config.mode.runs_effects();
        let answer = cx.child(Input::Effect, Output::Effect, |cx| {
            self.effects.on_maybe_called(now, command, arrival, runs_effects, cx)
        })?;

        match (answer, &command.saga) {
            // The saga of this partition gets the stored result. The result of a delivered command is in the stream.
            (LedgerAnswer::Ended(ended), _) if arrival == Arrival::HandedOver => {
                self.on_effect_ended(now, *ended, cx)
            }
            // Another runner has the ledger, and decides.
            (LedgerAnswer::Unknown, Some(saga)) => {
                cx.then(Input::Enqueued(Box::new(Entry::effect(saga.clone(), command))));
            }
            (LedgerAnswer::Ended(_) | LedgerAnswer::Waits | LedgerAnswer::Unknown, _) => {}
        }
        Ok(())
    }
}
