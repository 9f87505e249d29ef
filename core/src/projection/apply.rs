//! Applies one event message to a view, or makes it a dead letter.

use super::rows::{Failed, Run, Touched};
use super::version::{Failure, Version};
use super::{Effect, Input, Projection, Role, Source, ViewRow, consumer_cx, gap};
use crate::consumer::{Admission, Delivery};
use crate::cx::Cx;
use crate::dead_letters::release::ReleasedMessage;
use crate::dead_letters::{Cause, DeadLetterKey, KeyBlocked, NewDeadLetter};
use crate::fairness::{Due, Flow};
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::marks::Mark;
use crate::program::contract::Projected;
use crate::store::{ReadTxn, Table};
use crate::time::Now;
use crate::wire::envelope::{EventMessage, Gap};
use crate::wire::id::{Name, TenantId};
use crate::wire::keys;
use crate::wire::stream::PlatformStream;
use crate::wire::subject::tenant_of;
use std::sync::Arc;

/// The result for one event message.
enum Outcome {
    /// It was applied, or is a dead letter of a key that was already blocked.
    Done,
    /// It cannot be applied, and blocks this key.
    Failed(Option<DeadLetterKey>, Cause),
}

impl Projection {
    /// A message is applied now, or deferred.
    pub(super) fn on_delivered(
        &mut self,
        now: Now,
        view: &Name,
        delivery: &Delivery,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(version) = self.versions.get_mut(view) else { return Ok(()) };
        let Admission::Apply(admitted) =
            consumer_cx(view, cx, |cx| version.consumer.admit(now, delivery, cx))
        else {
            return Ok(());
        };
        let kind = delivery.subject.as_bytes().split(|byte| *byte == b'.').nth(3);
        for last in
            version.last_events.iter_mut().filter(|last| Some(last.aggregate.as_str().as_bytes()) == kind)
        {
            last.seq = last.seq.max(delivery.stream_seq);
        }
        let (definition, from_seq) = (Arc::clone(&version.definition), version.from_seq);
        let message = NewDeadLetter {
            stream: PlatformStream::AggregateEvents.name(),
            stream_seq: delivery.stream_seq,
            subject: &delivery.subject,
            headers: &delivery.headers,
            payload: &delivery.payload,
            definition: Some(&definition.hash),
        };
        let flow = tenant_of(&delivery.subject).map(|tenant| Flow { tenant, name: view.clone() });
        let outcome = match flow {
            // A tenant that joins is read from the first event on.
            _ if delivery.stream_seq < from_seq => Outcome::Done,
            Some(flow) if self.fairness.must_defer(&flow) => {
                if self.fairness.defer(&flow, delivery.stream_seq, &message.encode(now.wall), cx) {
                    cx.then(Input::DeferredDue(flow, Due::TableFull));
                }
                Outcome::Done
            }
            flow => {
                flow.into_iter().for_each(|flow| self.fairness.charge(flow));
                self.apply(now, view, &message, cx)?
            }
        };
        let Some(Version { consumer, .. }) = self.versions.get_mut(view) else { return Ok(()) };
        consumer_cx(view, cx, |cx| match outcome {
            Outcome::Done if self.config.faults.has(InjectedFault::ProjectionRowWithoutCheckpoint) => Ok(()),
            Outcome::Done => consumer.applied(admitted, cx),
            Outcome::Failed(_, cause) => {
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
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let view = &flow.name;
        let definition = self.running(view).map(|version| Arc::clone(&version.definition));
        let Some(definition) = definition.filter(|_| self.fairness.is_due(&flow, due)) else { return Ok(()) };
        let Some(row) = self.fairness.take(&flow, cx)? else { return Ok(()) };
        let message = ReleasedMessage::decode(0, &row)?;
        let message = message.as_new(Some(&definition.hash));
        self.fairness.charge(flow.clone());
        if let Outcome::Failed(key, cause) = self.apply(now, view, &message, cx)?
            && let Some(key) = key
        {
            let position = Some((PlatformStream::AggregateEvents, message.stream_seq));
            cx.emit(Effect::KeyBlocked(Box::new(KeyBlocked { key, cause, position })));
        }
        cx.then(Input::DeferredDue(flow, due.next()));
        Ok(())
    }

    fn apply(
        &mut self,
        now: Now,
        view: &Name,
        message: &NewDeadLetter<'_>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Outcome, Halt> {
        let NewDeadLetter { subject, payload, stream_seq, .. } = *message;
        let key = |this: &Self| DeadLetterKey::source(this.versions[view].consumer.name().as_str(), subject);
        if self.dead_letters.keys() > 0
            && let Some(source) = key(self)
            && self.dead_letters.is_blocked(&source, cx.txn())?
        {
            if gap::accepted_gaps(subject, payload).is_some() {
                cx.then(Input::GapAccepted { key: source.clone() });
            }
            self.dead_letters.add(now, &source, message, None, cx)?;
            self.stop_if_wasteful(view, cx);
            return Ok(Outcome::Done);
        }
        let Err(cause) = self.read_and_project(view, (subject, payload), stream_seq, cx)? else {
            return Ok(Outcome::Done);
        };
        let source = key(self);
        // A message without a key has none of our subjects. There is nothing to block, so it is skipped.
        if let Some(source) = &source
            && !self.config.faults.has(InjectedFault::DeadLetterNotStored)
        {
            self.dead_letters.add(now, source, message, Some(cause.clone()), cx)?;
            self.stop_if_wasteful(view, cx);
        }
        Ok(Outcome::Failed(source, cause))
    }

    /// The node stops at the limit of dead letters. A version that answers no queries must not cause that.
    fn stop_if_wasteful(&mut self, name: &Name, cx: &mut Cx<'_, Input, Effect>) {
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
    pub(super) fn read_and_project(
        &mut self,
        view: &Name,
        (subject, payload): (&str, &[u8]),
        seq: u64,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Result<(), Cause>, Halt> {
        match EventMessage::decode_without_context(subject, payload) {
            Ok(message) => self.project(view, &message, seq, cx),
            Err(error) => Ok(Err(Cause { kind: "decode".into(), detail: error.to_string() })),
        }
    }

    /// Runs the programs for every event of a message. Their changes are staged only if none fails.
    fn project(
        &mut self,
        view: &Name,
        message: &EventMessage,
        seq: u64,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Result<(), Cause>, Halt> {
        let source_key = keys::view_source(&message.tenant, view, &message.aggregate, &message.id);
        let mut source = Self::source(&source_key, cx.txn())?;
        // The first events of the aggregate may be left out.
        source.open |= source.version == 0 && self.versions[view].from_seq > 1;
        if message.version > 0 && !self.config.faults.has(InjectedFault::ProjectionSkipDedupe) {
            if message.last_version() <= source.version {
                cx.mark(Mark::ProjectionRepeated);
                return Ok(Ok(()));
            }
            let is_behind_gap = message.version > source.version + 1 && {
                let gap = Gap { from: source.version + 1, to: message.version - 1 };
                self.is_gap_accepted(view, message, gap, cx.txn())?
            };
            if !source.is_next(message.version) && !is_behind_gap {
                cx.mark(Mark::ProjectionHole);
                let detail = format!(
                    "version {} follows version {}: events in between are missing",
                    message.version, source.version
                );
                return Ok(Err(Cause { kind: "version_gap".into(), detail }));
            }
        }
        let Some(version) = self.versions.get_mut(view) else { return Ok(Ok(())) };
        let rows = match Run::all(version, message, self.config.gas_max, cx.txn()) {
            Ok(rows) => rows,
            Err(Failed::Store(halt)) => return Err(halt),
            Err(Failed::Event(Cause { kind, detail })) => {
                return Ok(Err(Cause { kind, detail: format!("view {view}: {detail}") }));
            }
        };
        let other_tenant =
            self.config.faults.has(InjectedFault::ProjectionForgetTenant).then(TenantId::default_tenant);
        for (id, Touched { before, after }) in rows {
            let after = match after {
                // A replayed event may be older than the last event that changed the row.
                Projected::Row(value) => {
                    Some(ViewRow { seq: before.as_ref().map_or(seq, |(row, _)| row.seq.max(seq)), value })
                }
                Projected::Deleted => {
                    cx.mark(Mark::ProjectionDeleted);
                    None
                }
                Projected::Unchanged => continue,
            };
            version.write(
                (other_tenant.as_ref().unwrap_or(&message.tenant), id),
                before.as_ref(),
                after.as_ref(),
                cx,
            );
        }
        if message.version > 0 {
            let applied = source.applied(message.version, message.last_version());
            cx.put(Table::ViewSource, &source_key, &applied.encode());
        }
        Ok(Ok(()))
    }

    pub(super) fn source(key: &[u8], rows: &dyn ReadTxn) -> Result<Source, Halt> {
        rows.get(Table::ViewSource, key)?.map_or(Ok(Source::default()), Source::decode)
    }
}
