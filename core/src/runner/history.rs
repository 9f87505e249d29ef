//! History: after the store was lost, a runner learns from the streams what was done, before it sends anything.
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
//! What the lost runner had read: [`consumer::Before`](crate::consumer::Before). Effects that may have been called:
//! [`effect::Doubted`](crate::effect::Doubted).
//!
//! Durable: `history`. Derived: the number of waiting entries, the next position.
//!
//! Limit: [`LEAVES_MAX`] entries are sent in one turn.

use super::{Effect, Input, Runner, Source};
use crate::consumer::{CheckpointedConsumer, PriorHistory};
use crate::cx::Cx;
use crate::effect::{Arrival, LedgerAnswer};
use crate::halt::Halt;
use crate::manifest::WorkOutcome;
use crate::outbox::{Entry, Origin, WorkRef};
use crate::saga::{FinishedBeforeLoss, Incoming, InstanceKey, WorkEnded};
use crate::store::{ReadTxn, Table, scan_prefix};
use crate::time::{Mono, Now, Wall};
use crate::wire::envelope::{EffectCommand, EventMessage};
use crate::wire::id::{CommandId, TenantId};
use crate::wire::keys;
use serde_json::json;
use std::ops::ControlFlow;

/// Most entries sent in one turn after the history was read.
const LEAVES_MAX: usize = 256;
/// Prefix of the row of an entry; the position follows.
const ENTRY: &[u8] = b"entry:";
/// Prefix of the row of a command that shows that an instance had finished; its id follows.
const TRACE: &[u8] = b"trace:";

/// What waits until the history is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct History {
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
    serde_json::from_slice(row)
        .map_err(|error| Halt::Corrupt { table: Table::History, detail: error.to_string() })
}

impl History {
    pub(super) fn recover(txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut history = Self::default();
        scan_prefix(txn, Table::History, ENTRY, &mut |key, _| {
            history.waiting += 1;
            history.next =
                keys::parse_position(&key[ENTRY.len()..]).map_or(history.next, |position| position + 1);
            ControlFlow::Continue(())
        })?;
        scan_prefix(txn, Table::History, TRACE, &mut |_, _| {
            history.traces += 1;
            ControlFlow::Continue(())
        })?;
        Ok(history)
    }
}

impl Runner {
    /// What the stream contained when this store replaced a lost one.
    pub(super) fn before(&self, source: Source) -> Option<PriorHistory> {
        self.consumers.get(&source).and_then(CheckpointedConsumer::before)
    }

    /// What the previous runner may have seen. A restored store can have deferred events, which are applied before its
    /// consumer is bound. Until then, everything counts as seen.
    pub(super) fn seen_events(&self) -> Option<PriorHistory> {
        let unknown = PriorHistory { seen: u64::MAX, stored: u64::MAX, at: Wall::MAX, read: false };
        self.before(Source::Events).or_else(|| self.reads_history().then_some(unknown))
    }

    /// Sagas that start with an event up to this sequence use the work ids of an earlier release.
    pub(super) fn ids_by_cause(&self) -> u64 {
        self.consumers.get(&Source::Events).map_or(0, CheckpointedConsumer::by_cause)
    }

    /// Whether sagas are being rebuilt. Meanwhile no other stream is read, and no timer fires.
    pub(super) fn reads_history(&self) -> bool {
        self.consumers.get(&Source::Events).is_some_and(CheckpointedConsumer::is_reading_history)
    }

    /// Whether a consumer must wait until the history is read.
    pub(super) fn waits_for_history(&self, source: Source) -> bool {
        source != Source::Events && self.reads_history()
    }

    /// When the entries that waited for the history can be sent.
    pub(super) fn history_deadline(&self) -> Option<Mono> {
        let History { waiting, traces, .. } = self.history;
        (waiting + traces > 0 && !self.reads_history()).then_some(Mono::ZERO)
    }

    /// Handles requested work. While any entry waits for the history, all later ones wait behind it.
    pub(super) fn on_enqueued(
        &mut self,
        now: Now,
        entry: &Entry,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let waits = self.reads_history() || self.history.waiting > 0;
        let Some(work) = work_of(entry).filter(|_| waits) else {
            return cx.child(Input::Outbox, Effect::Outbox, |cx| self.outbox.enqueue(now, entry, cx));
        };
        let position = self.history.next;
        self.history.next += 1;
        self.history.waiting += 1;
        let row = serde_json::to_vec(entry).expect("an entry serialises");
        cx.put(Table::History, &entry_key(position), &row);
        cx.put(Table::History, &work_key(&work.tenant, &work.work_id), &keys::position(position));
        Ok(())
    }

    /// A message of the event stream shows how a command ended. The instance that waits for the command learns it. If
    /// an instance finished with this command, it is finished now.
    pub(super) fn on_command_outcome(
        &mut self,
        now: Now,
        message: &EventMessage,
        stream_seq: u64,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(id) = message.command_id.as_ref().filter(|_| self.reads_history()) else { return Ok(()) };
        let (tenant, txn) = (&message.tenant, cx.txn());
        let key = work_key(tenant, id);
        let Some(position) = txn.get(Table::History, &key)?.and_then(keys::parse_position) else {
            let trace = trace_key(tenant, id);
            let shown = txn.get(Table::History, &trace)?.and_then(keys::parse_saga);
            let Some((tenant, saga, correlation)) = shown.filter(|_| message.refusal().is_none()) else {
                return Ok(());
            };
            cx.delete(Table::History, &trace);
            self.history.traces -= 1;
            return self.conclude(now, (&tenant, &saga, &correlation), cx);
        };
        let Some(row) = txn.get(Table::History, &entry_key(position))? else { return Ok(()) };
        let entry = read(row)?;
        let Some(WorkRef { tenant, saga, work_id }) = work_of(&entry).cloned() else { return Ok(()) };
        cx.delete(Table::History, &key);
        cx.delete(Table::History, &entry_key(position));
        self.history.waiting -= 1;
        let (outcome, payload) = match message.refusal() {
            Some(refusal) => (WorkOutcome::Refused, refusal.payload.clone()),
            None => (WorkOutcome::Accepted, json!({ "seq": stream_seq, "version": message.last_version() })),
        };
        let ended = WorkEnded { tenant, saga, work_id, outcome, in_doubt: false, payload, by_operator: None };
        cx.then(Input::SagaReceived(Incoming::WorkEnded(Box::new(ended))));
        Ok(())
    }

    fn conclude(
        &mut self,
        now: Now,
        key: InstanceKey<'_>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(FinishedBeforeLoss { asked, effects }) = self.sagas.conclude(now, key, cx)? else {
            return Ok(());
        };
        for id in &effects {
            cx.child(Input::Effect, Effect::Effect, |cx| self.effects.remove_undecided((key.0, id), cx))?;
        }
        self.on_requested(now, asked, cx);
        Ok(())
    }

    /// After an instance reacted: records the commands that would show that it had finished.
    pub(super) fn note_traces(
        &mut self,
        instance: InstanceKey<'_>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        if !self.reads_history() {
            return Ok(());
        }
        let (tenant, saga, correlation) = instance;
        for id in self.sagas.traces_of_end(instance) {
            let key = trace_key(tenant, &id);
            if cx.txn().get(Table::History, &key)?.is_none() {
                self.history.traces += 1;
                cx.put(Table::History, &key, &keys::saga(tenant, saga, correlation));
            }
        }
        Ok(())
    }

    /// After the history is read: sends the commands without an outcome, in the order in which they were requested.
    pub(super) fn send_waiting_entries(
        &mut self,
        now: Now,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        if self.history_deadline().is_none() {
            return Ok(());
        }
        let mut found = Vec::new();
        let txn: &dyn ReadTxn = cx.txn();
        scan_prefix(txn, Table::History, ENTRY, &mut |key, row| {
            found.push((key.to_vec(), row.to_vec()));
            if found.len() < LEAVES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for (key, row) in found {
            let entry = read(&row)?;
            cx.delete(Table::History, &key);
            if let Some(work) = work_of(&entry) {
                cx.delete(Table::History, &work_key(&work.tenant, &work.work_id));
            }
            self.history.waiting -= 1;
            cx.child(Input::Outbox, Effect::Outbox, |cx| self.outbox.enqueue(now, &entry, cx))?;
        }
        let mut traces = Vec::new();
        scan_prefix(txn, Table::History, TRACE, &mut |key, _| {
            traces.push(key.to_vec());
            if traces.len() < LEAVES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.history.traces -= traces.len() as u64;
        traces.iter().for_each(|key| cx.delete(Table::History, key));
        Ok(())
    }

    /// Handles a requested effect that may have been called before the store was lost.
    pub(super) fn on_doubtful_effect(
        &mut self,
        now: Now,
        command: &EffectCommand,
        arrival: Arrival,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let carries_out = self.config.mode.runs_effects();
        let doubted = cx.child(Input::Effect, Effect::Effect, |cx| {
            self.effects.on_maybe_called(now, command, (arrival, carries_out), cx)
        })?;
        match (doubted, &command.saga) {
            (LedgerAnswer::Ended(ended), _) if arrival == Arrival::HandedOver => {
                self.on_effect_ended(now, *ended, cx)
            }
            (LedgerAnswer::Unknown, Some(saga)) => {
                cx.then(Input::Enqueued(Box::new(Entry::effect(saga.clone(), command))));
            }
            (LedgerAnswer::Ended(_) | LedgerAnswer::Waits | LedgerAnswer::Unknown, _) => {}
        }
        Ok(())
    }
}
