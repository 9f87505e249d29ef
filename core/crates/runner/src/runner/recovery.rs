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

use super::outcomes::accepted_payload;
use super::{Input, Output, Runner, Source};
use crate::saga::{self, Ending, FinishedBeforeLoss, Incoming, InstanceKey, WorkEnded};
use cloudlysis_consumer::consumer::{CheckpointedConsumer, PreviousOwner};
use cloudlysis_delivery::effect::{Arrival, LedgerAnswer, keys};
use cloudlysis_delivery::outbox::{CommandAccepted, Entry, Origin, WorkRef};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix, scan_prefix};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::envelope::{EffectCommand, EventMessage, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_manifest::manifest::WorkOutcome;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Most entries sent in one turn after the past events were read.
const SENT_AT_ONCE_MAX: usize = 256;
/// Prefix of the row of an entry; the position follows.
const ENTRY: &[u8] = b"entry:";
/// Prefix of the row of a [`Trace`]; the id of its command follows.
const TRACE: &[u8] = b"trace:";

/// Prefix of the row for an open instance from a backup whose traces are not recorded yet; its key follows.
pub(super) const RESTORED: &[u8] = b"restored:";

/// What a command shows if it is in the stream, although its instance has not requested it again.
#[derive(Clone, Copy)]
enum Trace {
    /// The instance had finished in this way.
    End(Ending),
    /// The next run of the instance had begun.
    NextRun,
    /// A timer of the instance had fired.
    Timer,
    /// A waiting event of the instance was in time.
    Event,
}

impl Trace {
    /// The key of its row. The row has the work item for an event, and otherwise the key of the instance.
    fn key(self, tenant: &TenantId, id: &CommandId) -> Vec<u8> {
        let suffix: &[u8] = match self {
            Self::End(Ending::Completed) => b"",
            Self::End(Ending::Compensated) => b":compensated",
            Self::End(Ending::Killed) => b":killed",
            Self::NextRun => b":next",
            Self::Timer => b":timer",
            Self::Event => b":event",
        };
        [TRACE, &keys::effect(tenant, id)[..], suffix].concat()
    }
}

/// What waits until the past events are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Recovery {
    /// Waiting entries.
    waiting: u64,
    /// Commands that would be a [`Trace`].
    traces: u64,
    /// Instances from a backup whose traces are not recorded yet.
    restored: u64,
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
        Origin::Command(work) | Origin::Read(work) | Origin::EffectCommand(work) => Some(work),
        Origin::EffectResult { .. }
        | Origin::Occurrence { .. }
        | Origin::Reminder { .. }
        | Origin::Signal { .. } => None,
    }
}

/// The first keys with this prefix, as many as one turn handles.
pub(super) fn first_keys(txn: &dyn ReadTxn, prefix: &[u8]) -> Result<Vec<Vec<u8>>, Halt> {
    let mut keys = Vec::new();
    scan_prefix(txn, Table::Recovery, prefix, &mut |key, _| {
        keys.push(key.to_vec());
        if keys.len() < SENT_AT_ONCE_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(keys)
}

/// The end of a command, as this message of the event stream shows it.
fn outcome_of(work: WorkRef, message: &EventMessage, stream_seq: u64) -> WorkEnded {
    let (outcome, payload) = match message.refusal() {
        Some(refusal) => (WorkOutcome::Refused, refusal.payload.clone()),
        None => {
            let accepted = CommandAccepted {
                seq: stream_seq,
                version: message.last_version(),
                reply: message.reply.clone(),
            };
            (WorkOutcome::Accepted, accepted_payload(accepted))
        }
    };

    WorkEnded {
        tenant: work.tenant,
        saga: work.saga,
        work_id: work.work_id,
        outcome,
        in_doubt: false,
        payload,
        timestamp: message.timestamp.clone(),
        stored_at: None,
        by_operator: None,
    }
}

fn read<T: DeserializeOwned>(row: &[u8]) -> Result<T, Halt> {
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
        recovery.traces = count_prefix(txn, Table::Recovery, TRACE, u64::MAX)?;
        recovery.restored = count_prefix(txn, Table::Recovery, RESTORED, u64::MAX)?;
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

    /// Whether a consumer must wait: the events for the traces of restored instances, and the others for the past events.
    pub(super) fn waits_for_recovery(&self, source: Source) -> bool {
        match source {
            Source::Events => self.recovery.restored > 0,
            Source::Results | Source::Commands => self.reads_past_events(),
        }
    }

    /// When the entries that waited for the recovery can be sent, or traces can be recorded.
    pub(super) fn recovery_deadline(&self) -> Option<Mono> {
        (self.recovery.restored > 0 || self.can_send_waiting_entries()).then_some(Mono::ZERO)
    }

    fn can_send_waiting_entries(&self) -> bool {
        self.recovery.waiting + self.recovery.traces > 0 && !self.reads_past_events()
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

        // This trace is used up in any case: the run may have begun since it was recorded.
        let of_next_run = self.take_trace(&Trace::NextRun.key(&message.tenant, id), cx)?;

        // If an instance waits for this command, its entry need not be sent.
        if let Some(entry) = self.take_waiting_entry(&message.tenant, id, cx)? {
            if let Some(work) = work_of(&entry) {
                let ended = outcome_of(work.clone(), message, stream_seq);
                cx.then(Input::SagaReceived(Incoming::WorkEnded(Box::new(ended))));
            }
            return Ok(());
        }

        if let Some(row) = self.take_trace(&Trace::Event.key(&message.tenant, id), cx)? {
            return self.sagas.confirm_events(outcome_of(read(&row)?, message, stream_seq), cx);
        }

        // The next run replaces the row at once, so it does not matter how this one had ended.
        if let Some((tenant, saga, correlation)) = of_next_run.as_deref().and_then(saga::keys::parse_saga) {
            return self.conclude(now, (&tenant, &saga, &correlation), Ending::Completed, cx);
        }
        self.follow_traces(now, message, id, cx)
    }

    /// Removes the waiting entry of a work item, if there is one.
    fn take_waiting_entry(
        &mut self,
        tenant: &TenantId,
        id: &CommandId,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Option<Entry>, Halt> {
        let key = work_key(tenant, id);
        let Some(position) = cx.txn().get(Table::Recovery, &key)?.and_then(keys::parse_position) else {
            return Ok(None);
        };
        let Some(row) = cx.txn().get(Table::Recovery, &entry_key(position))? else { return Ok(None) };
        let entry = read(row)?;

        cx.delete(Table::Recovery, &key);
        cx.delete(Table::Recovery, &entry_key(position));
        self.recovery.waiting -= 1;
        Ok(Some(entry))
    }

    /// Handles a command for which no instance waits. It may show that an instance had finished, or that a timer had fired.
    fn follow_traces(
        &mut self,
        now: Now,
        message: &EventMessage,
        id: &CommandId,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let of_timer = self.take_trace(&Trace::Timer.key(&message.tenant, id), cx)?;

        for ending in [Ending::Completed, Ending::Compensated] {
            let row = self.take_trace(&Trace::End(ending).key(&message.tenant, id), cx)?;
            let finished = row.filter(|_| message.refusal().is_none());
            if let Some((tenant, saga, correlation)) = finished.as_deref().and_then(saga::keys::parse_saga) {
                return self.conclude(now, (&tenant, &saga, &correlation), ending, cx);
            }
        }
        of_timer.map_or(Ok(()), |row| self.sagas.confirm_timer(&row, id, cx))
    }

    /// Removes a trace, if it is there. Returns its row.
    fn take_trace(&mut self, key: &[u8], cx: &mut Cx<'_, Input, Output>) -> Result<Option<Vec<u8>>, Halt> {
        let Some(row) = cx.txn().get(Table::Recovery, key)?.map(<[u8]>::to_vec) else { return Ok(None) };
        cx.delete(Table::Recovery, key);
        self.recovery.traces -= 1;
        Ok(Some(row))
    }

    /// Finishes a rebuilt instance. Its waiting commands are not sent, and no operator has to decide about its effects.
    fn conclude(
        &mut self,
        now: Now,
        key: InstanceKey<'_>,
        ending: Ending,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let (tenant, ..) = key;
        let txn = cx.txn();
        let is_unsent = |id: &CommandId| Ok(txn.get(Table::Recovery, &work_key(tenant, id))?.is_some());
        let Some(FinishedBeforeLoss { asked, effects, unsent, released }) =
            self.sagas.conclude(now, key, ending, &is_unsent, cx)?
        else {
            return Ok(());
        };

        for id in &effects {
            cx.child(Input::Effect, Output::Effect, |cx| self.effects.remove_undecided(tenant, id, cx))?;
        }
        for id in &unsent {
            self.take_waiting_entry(tenant, id, cx)?;
        }
        self.on_requested(now, asked, cx);
        released.into_iter().for_each(|held| cx.then(Input::SagaReceived(held)));
        Ok(())
    }

    /// After an instance reacted: records the commands that would be its traces.
    pub(super) fn note_traces(
        &mut self,
        instance: InstanceKey<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if !self.reads_past_events() {
            return Ok(());
        }

        let (tenant, saga, correlation) = instance;
        let ends = self
            .sagas
            .traces_of_end(instance)
            .into_iter()
            .map(|(id, ending)| Trace::End(ending).key(tenant, &id));
        let timers =
            self.sagas.traces_of_timers(instance).into_iter().map(|id| Trace::Timer.key(tenant, &id));
        let next_run = self.sagas.trace_of_next_run(instance).map(|id| Trace::NextRun.key(tenant, &id));

        // A set, because two timers can send the same command.
        for key in ends.chain(timers).chain(next_run).collect_tree::<BTreeSet<_>>() {
            self.add_trace(&key, &saga::keys::saga(tenant, saga, correlation), cx)?;
        }

        let Some((work_id, work)) = self.sagas.trace_of_events(instance) else { return Ok(()) };
        let key = Trace::Event.key(tenant, &work_id);
        let saga = SagaRef { saga: saga.clone(), correlation: correlation.clone(), work };
        let work = WorkRef { tenant: tenant.clone(), saga, work_id };
        self.add_trace(&key, &cloudlysis_machine::json::encode(&work), cx)
    }

    /// Records a trace, unless it is there.
    fn add_trace(&mut self, key: &[u8], row: &[u8], cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        if cx.txn().get(Table::Recovery, key)?.is_none() {
            self.recovery.traces += 1;
            cx.put(Table::Recovery, key, row);
        }
        Ok(())
    }

    /// After the past events are read: sends the commands without an outcome, in the order in which they were requested.
    pub(super) fn send_waiting_entries(
        &mut self,
        now: Now,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if !self.can_send_waiting_entries() {
            return Ok(());
        }

        let mut found = Vec::new();
        let txn: &dyn ReadTxn = cx.txn();
        scan_prefix(txn, Table::Recovery, ENTRY, &mut |key, row| {
            found.push((key.to_vec(), row.to_vec()));
            if found.len() < SENT_AT_ONCE_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        for (key, row) in found {
            let entry: Entry = read(&row)?;
            cx.delete(Table::Recovery, &key);
            if let Some(work) = work_of(&entry) {
                cx.delete(Table::Recovery, &work_key(&work.tenant, &work.work_id));
            }
            self.recovery.waiting -= 1;
            cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.enqueue(now, &entry, cx))?;
        }
        self.remove_unused_traces(cx)
    }

    /// The traces that are left name commands that the stream does not show. They prove nothing.
    fn remove_unused_traces(&mut self, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let traces = first_keys(cx.txn(), TRACE)?;
        self.recovery.traces -= traces.len() as u64;
        traces.iter().for_each(|key| cx.delete(Table::Recovery, key));
        Ok(())
    }

    /// Records the traces of some instances from a backup. They may never react again, so this cannot wait for a reaction.
    pub(super) fn note_traces_of_restored(&mut self, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        if self.recovery.restored == 0 {
            return Ok(());
        }

        for key in first_keys(cx.txn(), RESTORED)? {
            cx.delete(Table::Recovery, &key);
            self.recovery.restored -= 1;

            let row = &key[RESTORED.len()..];
            let Some((tenant, saga, correlation)) = saga::keys::parse_saga(row) else { continue };
            self.sagas.prefetch(row, cx.txn())?;
            self.note_traces((&tenant, &saga, &correlation), cx)?;
        }
        Ok(())
    }

    /// Whether old messages may not have reached their instances yet.
    pub(super) fn has_old_messages(&self, now: Now) -> bool {
        let Some(before) = self.previous_owner(Source::Events) else { return false };
        self.results_read_until(now) < before.at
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
