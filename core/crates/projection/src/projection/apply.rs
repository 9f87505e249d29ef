//! Applies one event message to a view, or makes it a dead letter.
//!
//! The event that erases an aggregate waits for nothing: it replaces the dead letters of its source, and may follow a gap. What
//! another producer publishes after it is left out. [`erased`](super::erased) says what it does to the rows.

use super::registry::{faults, marks};
use super::rows::{Failed, RowUpdate, Run};
use super::version::{Failure, Version};
use super::{Input, Output, Projection, Repair, Role, Source, ViewRow, consumer_cx, gap, keys};
use cloudlysis_consumer::consumer::{Admission, Delivery};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, KeyBlocked, NewDeadLetter};
use cloudlysis_consumer::fairness::{Due, Flow};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EventMessage, Gap};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_machine::wire::subject::tenant_of;
use cloudlysis_manifest::program::contract::RowChange;
use std::sync::Arc;

/// The result for one event message.
enum Outcome {
    /// It was applied, deferred or left out, or is a dead letter of a key that was already blocked.
    Done,
    /// It cannot be applied, and blocks its key.
    Failed(Cause),
}

impl Projection {
    /// Applies a delivered message to a view, or defers it so that its tenant does not delay the others.
    /// A deferred message counts as applied for the consumer: its copy is stored in the commit that moves the checkpoint
    /// past it, and `on_deferred_due` applies that copy later.
    pub(super) fn on_delivered(
        &mut self,
        now: Now,
        view: &Name,
        delivery: &Delivery,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(version) = self.versions.get_mut(view) else { return Ok(()) };
        let Admission::Apply(admitted) =
            consumer_cx(view, cx, |cx| version.consumer.admit(now, delivery, cx))
        else {
            return Ok(());
        };

        let exhausted = version.consumer.exhausted_deliveries();
        version.record_last_event(&delivery.subject, delivery.stream_seq);

        let definition = Arc::clone(&version.definition);
        let from_seq = version.from_seq;
        let message = NewDeadLetter {
            stream: PlatformStream::AggregateEvents.name(),
            stream_seq: delivery.stream_seq,
            stored_at: None,
            subject: &delivery.subject,
            headers: &delivery.headers,
            payload: &delivery.payload,
            definition: Some(&definition.hash),
        };

        let flow = tenant_of(&delivery.subject).map(|tenant| Flow { tenant, name: view.clone() });
        let outcome = match flow {
            // The version leaves out events before `from_seq`.
            // They arrive only for a tenant that joins, which is read from the start.
            _ if delivery.stream_seq < from_seq => Outcome::Done,
            Some(flow) if self.fairness.must_defer(&flow) => {
                let is_table_full =
                    self.fairness.defer(&flow, delivery.stream_seq, &message.encode(now.wall), cx);
                if is_table_full {
                    cx.then(Input::DeferredDue(flow, Due::TableFull));
                }
                Outcome::Done
            }
            flow => {
                if let Some(flow) = flow {
                    self.fairness.charge(flow);
                }
                self.apply(now, view, &message, exhausted, cx)?
            }
        };

        let Some(Version { consumer, .. }) = self.versions.get_mut(view) else { return Ok(()) };
        consumer_cx(view, cx, |cx| match outcome {
            // Injected fault: the rows are committed, but the checkpoint does not move past the message.
            Outcome::Done if self.config.faults.has(faults::PROJECTION_ROW_WITHOUT_CHECKPOINT) => Ok(()),
            Outcome::Done => consumer.applied(admitted, cx),
            Outcome::Failed(cause) => {
                consumer.dead_lettered(admitted, &format!("{}: {}", cause.kind, cause.detail), cx)
            }
        })
    }

    /// Applies the first deferred event of a tenant. The next one follows.
    pub(super) fn on_deferred_due(
        &mut self,
        now: Now,
        flow: Flow,
        due: Due,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let view = &flow.name;
        if self.running(view).is_none() || !self.fairness.is_due(&flow, due) {
            return Ok(());
        }
        let Some(row) = self.fairness.take(&flow, cx)? else { return Ok(()) };

        self.fairness.charge(flow.clone());
        self.apply_stored(now, view, &row, cx)?;
        cx.then(Input::DeferredDue(flow, due.next()));
        Ok(())
    }

    /// Applies a message that is in the form of a dead letter, but has no position under a key.
    pub(super) fn apply_stored(
        &mut self,
        now: Now,
        view: &Name,
        row: &[u8],
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(version) = self.running(view) else { return Ok(()) };
        let definition = Arc::clone(&version.definition);
        let message = ReleasedMessage::decode(0, row)?;
        let message = message.as_new(Some(&definition.hash));
        self.apply(now, view, &message, None, cx).map(drop)
    }

    /// Applies a message to a view. It becomes a dead letter if its source is blocked, if it fails, or if its deliveries
    /// are `exhausted`.
    fn apply(
        &mut self,
        now: Now,
        view: &Name,
        message: &NewDeadLetter<'_>,
        exhausted: Option<Cause>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Outcome, Halt> {
        let NewDeadLetter { subject, stream_seq, .. } = *message;
        let payload = match self.repeat_repair(view, message, cx)? {
            None => message.payload,
            Some(Repair::Edited(body)) => body,
            Some(Repair::Dropped) => return Ok(Outcome::Done),
        };
        let message = &NewDeadLetter { payload, ..*message };

        // The key needs an allocation, so it is made only when there are dead letters or the message fails.
        let key = |this: &Self| DeadLetterKey::source(this.versions[view].consumer.name().as_str(), subject);
        if self.dead_letters.keys() > 0
            && let Some(source) = key(self)
            && self.dead_letters.is_blocked(&source, cx.txn())?
        {
            // A step does not see its own writes, so the key is free only in the next one.
            if EventMessage::decode_erasure(subject, payload).is_some() {
                self.dead_letters.erase_key(now, &source, cx)?;
                cx.then(Input::ErasureUnblocked { view: view.clone(), row: message.encode(now.wall) });
                return Ok(Outcome::Done);
            }

            // This message may accept the gap that blocks its source. Then the source is replayed in the next step.
            if gap::accepted_gaps(subject, payload).is_some() {
                cx.then(Input::GapAccepted { key: source.clone() });
            }
            self.dead_letters.add(now, &source, message, None, cx)?;
            self.stop_if_filling_dead_letters(view, cx);
            return Ok(Outcome::Done);
        }

        let result = match exhausted {
            Some(cause) => Err(cause),
            None => self.read_and_project(now, view, subject, payload, stream_seq, cx)?,
        };
        let Err(cause) = result else { return Ok(Outcome::Done) };

        let source = key(self);
        // A message without a key has none of our subjects. There is nothing to block, so it is skipped.
        if let Some(source) = &source
            && !self.config.faults.has(faults::DEAD_LETTER_NOT_STORED)
        {
            self.dead_letters.add(now, source, message, Some(cause.clone()), cx)?;
            self.stop_if_filling_dead_letters(view, cx);
        }

        let consumer = self.consumer_of(view);
        if let Some(key) = source.or_else(|| DeadLetterKey::source(consumer.as_str(), "")) {
            let position = Some((PlatformStream::AggregateEvents, stream_seq));
            let blocked = KeyBlocked { key, cause: cause.clone(), position, context: message.context() };
            cx.emit(Output::KeyBlocked(Box::new(blocked)));
        }
        Ok(Outcome::Failed(cause))
    }

    /// Stops a version that answers no queries when half of the space for dead letters is used.
    /// At the limit the whole node
    /// stops, and such a version must not cause that.
    fn stop_if_filling_dead_letters(&mut self, name: &Name, cx: &mut Cx<'_, Input, Output>) {
        if self.dead_letters.message_count() >= self.config.dead_letters_max / 2
            && let Some(version) = self.versions.get_mut(name)
            && self.catalogs[&version.definition.name]
                .find(Role::is_serving)
                .is_some_and(|serving| serving.name != *name)
        {
            version.fail(Failure::DeadLetters, cx);
        }
    }

    /// Decodes and applies a message, either a new one or a dead letter.
    /// The inner error makes it a dead letter; the outer one halts the node.
    pub(super) fn read_and_project(
        &mut self,
        now: Now,
        view: &Name,
        subject: &str,
        payload: &[u8],
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<(), Cause>, Halt> {
        match EventMessage::decode_without_context(subject, payload) {
            Ok(message) => {
                if message.is_erasure() {
                    cx.remove_copies(now);
                    Repair::remove_all(view, subject, cx)?;
                    return self.apply_erasure(view, &message, seq, cx);
                }
                self.project(view, &message, seq, cx)
            }
            Err(error) => Ok(Err(Cause { kind: "decode".into(), detail: error.to_string() })),
        }
    }

    /// Applies a message, if it is the next one of its aggregate.
    /// The inner error makes the message a dead letter; the outer one halts the node.
    fn project(
        &mut self,
        view: &Name,
        message: &EventMessage,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<(), Cause>, Halt> {
        let source_key = keys::view_source(&message.tenant, view, &message.aggregate, &message.id);
        let stored = Source::read(&source_key, cx.txn())?;
        if stored.is_none()
            && let Some(erased) = self.erased_in_replaced(view, message, cx.txn())?
        {
            cx.put(Table::ViewSource, &source_key, &erased.encode());
            return Ok(Ok(()));
        }

        let mut source = stored.unwrap_or_default();
        // Injected fault: events after an erasure are applied.
        if source.is_erased && !self.config.faults.has(faults::PROJECTION_FORGETS_ERASURE) {
            return Ok(Ok(()));
        }

        // A version that was built from a later sequence may lack the first events of the aggregate.
        source.open |= source.version == 0 && self.versions[view].from_seq > 1;

        // A producer that does not count versions sends zero. Then neither repeats nor gaps can be noticed.
        let has_version = message.version > 0;
        if has_version && !self.config.faults.has(faults::PROJECTION_SKIP_DEDUPE) {
            if message.last_version() <= source.version {
                cx.mark(marks::PROJECTION_REPEATED);
                return Ok(Ok(()));
            }
            if message.version <= source.version {
                // Another message has its first version, so its aggregate drops it too.
                cx.put(Table::ViewSource, &source_key, &source.dropped(message.last_version()).encode());
                return Ok(Ok(()));
            }

            if let Some(cause) = self.missing_events(view, message, source, cx.txn())? {
                cx.mark(marks::PROJECTION_HOLE);
                return Ok(Err(cause));
            }
        }

        if let Err(cause) = self.run_programs(view, message, seq, cx)? {
            return Ok(Err(cause));
        }

        // Without a version, the row only shows an erasure that events were applied.
        let applied =
            if has_version { source.applied(message.version, message.last_version()) } else { source };
        if has_version || stored.is_none() {
            cx.put(Table::ViewSource, &source_key, &applied.encode());
        }
        Ok(Ok(()))
    }

    /// The progress of an aggregate in the version that this one replaces, if the aggregate is erased there.
    fn erased_in_replaced(
        &self,
        view: &Name,
        message: &EventMessage,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Source>, Halt> {
        let Some(replaced) = &self.versions[view].replaces else { return Ok(None) };
        let key = keys::view_source(&message.tenant, replaced, &message.aggregate, &message.id);
        Ok(Source::read(&key, txn)?.filter(|source| source.is_erased))
    }

    /// Applies the event `erased`, or a copy of it.
    fn apply_erasure(
        &mut self,
        view: &Name,
        message: &EventMessage,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<(), Cause>, Halt> {
        let source_key = keys::view_source(&message.tenant, view, &message.aggregate, &message.id);
        let source = Source::read(&source_key, cx.txn())?;
        let is_left_out = source.is_none() && self.erased_in_replaced(view, message, cx.txn())?.is_some();
        let Some(version) = self.versions.get_mut(view) else { return Ok(Ok(())) };

        // Earlier releases kept no progress for events without a version. So only a build is sure that it has read none.
        let may_be_included =
            source.map_or(version.is_complete() && !is_left_out, |source| !source.is_erased);
        if may_be_included && !version.definition.has_row_per_aggregate() {
            version.record_erased(message, seq, cx);
        }

        // Injected fault: the program runs without an earlier event.
        let is_wanted =
            source.map_or(version.faults.has(faults::PROJECTION_RUNS_LONE_ERASURE), Source::has_applied);
        let keeps_erased = version.keeps_erased;
        if is_wanted || version.definition.loses_row_of(&message.aggregate) {
            let result = self.run_programs(view, message, seq, cx)?;
            // A replacement removes what the program has left, so the erasure need not wait for an operator.
            if result.is_err() && keeps_erased {
                return Ok(result);
            }
        }

        cx.put(Table::ViewSource, &source_key, &Source::erased(message.version).encode());
        Ok(Ok(()))
    }

    /// Runs the programs for every event of a message. Their changes are staged only if none fails.
    fn run_programs(
        &mut self,
        view: &Name,
        message: &EventMessage,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<(), Cause>, Halt> {
        let Some(version) = self.versions.get_mut(view) else { return Ok(Ok(())) };
        let rows = match Run::all(version, message, &mut self.program_input, self.config.gas_max, cx.txn()) {
            Ok(rows) => rows,
            Err(Failed::Store(halt)) => return Err(halt),
            Err(Failed::Program(error)) => {
                let detail =
                    format!("view {view}: {}", error.describe(version.definition.names.hides_values));
                return Ok(Err(Cause { kind: format!("program_{}", error.kind()), detail }));
            }
            Err(Failed::Event(Cause { kind, detail })) => {
                return Ok(Err(Cause { kind, detail: format!("view {view}: {detail}") }));
            }
        };

        // Injected fault: the rows of every tenant are written under the default tenant.
        let other_tenant =
            self.config.faults.has(faults::PROJECTION_FORGET_TENANT).then(TenantId::default_tenant);
        let tenant = other_tenant.as_ref().unwrap_or(&message.tenant);
        for (id, RowUpdate { before, after }) in rows {
            let after = match after {
                // A replayed event may be older than the last event that changed the row.
                RowChange::Row(value) => {
                    Some(ViewRow { seq: before.as_ref().map_or(seq, |(row, _)| row.seq.max(seq)), value })
                }
                RowChange::Deleted => {
                    cx.mark(marks::PROJECTION_DELETED);
                    None
                }
                RowChange::Unchanged => continue,
            };
            version.write(tenant, id, before.as_ref(), after.as_ref(), cx);
        }
        Ok(Ok(()))
    }

    /// Why a later message cannot be applied yet, if events before it are missing and no operator has accepted that.
    fn missing_events(
        &self,
        view: &Name,
        message: &EventMessage,
        source: Source,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Cause>, Halt> {
        let gap = Gap { from: source.version + 1, to: message.version - 1 };
        if source.is_next(message.version) || self.is_gap_accepted(view, message, gap, txn)? {
            return Ok(None);
        }

        let detail = format!(
            "version {} follows version {}: events in between are missing",
            message.version, source.version
        );
        Ok(Some(Cause { kind: "version_gap".into(), detail }))
    }
}
