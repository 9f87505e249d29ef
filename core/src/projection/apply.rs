//! Applies one event message to a view, or makes it a dead letter.

use super::{Effect, Input, Projection, Source, consumer_cx, gap};
use crate::consumer::{Admitted, Delivery};
use crate::cx::Cx;
use crate::dead_letters::release::ReleasedMessage;
use crate::dead_letters::{Cause, DeadLetterKey, KeyBlocked, NewDeadLetter};
use crate::fairness::{Due, Flow};
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::manifest::ProjectionDef;
use crate::marks::Mark;
use crate::program::contract::{self, Projected};
use crate::program::{Gas, ProgramError};
use crate::store::{ReadTxn, Table};
use crate::time::Now;
use crate::wire::envelope::{EventMessage, Gap};
use crate::wire::headers::Headers;
use crate::wire::id::{EntityId, Name, TenantId};
use crate::wire::keys;
use crate::wire::stream::PlatformStream;
use crate::wire::subject::tenant_of;
use serde_json::Value;
use std::collections::BTreeMap;

/// A row of a view.
#[derive(Clone, PartialEq, Debug)]
pub struct ViewRow {
    /// The sequence of the event that last changed it.
    pub seq: u64,
    pub value: Value,
}

impl ViewRow {
    /// Decodes a row.
    ///
    /// # Errors
    /// [`Halt::Corrupt`] when the row is invalid.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let corrupt = |detail: String| Halt::Corrupt { table: Table::View, detail };
        let (seq, json) =
            row.split_first_chunk::<8>().ok_or_else(|| corrupt("the row is too short".into()))?;
        let value = serde_json::from_slice(json).map_err(|error| corrupt(error.to_string()))?;
        Ok(Self { seq: u64::from_be_bytes(*seq), value })
    }

    fn encode(seq: u64, value: &Value) -> Vec<u8> {
        let mut row = seq.to_be_bytes().to_vec();
        serde_json::to_writer(&mut row, value).expect("a row serialises");
        row
    }
}

/// The changes that a message makes: rows by id, `None` for deleted rows.
type Changes = BTreeMap<EntityId, Option<Value>>;

/// The result for one event message.
enum Outcome {
    /// It was applied, or is a dead letter of a key that was already blocked.
    Done,
    /// It cannot be applied, and blocks this key.
    Failed(Option<DeadLetterKey>, Cause),
}

impl Projection {
    /// Handles a message that the consumer admitted: it is applied now, or deferred.
    pub(super) fn apply_or_defer(
        &mut self,
        now: Now,
        view: &Name,
        definition: &ProjectionDef,
        (delivery, admitted): (&Delivery, Admitted),
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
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
            Some(flow) if self.fairness.must_defer(&flow) => {
                if self.fairness.defer(&flow, delivery.stream_seq, &message.encode(now.wall), cx) {
                    cx.then(Input::DeferredDue(flow, Due::TableFull));
                }
                Outcome::Done
            }
            flow => {
                flow.into_iter().for_each(|flow| self.fairness.charge(flow));
                self.apply(now, view, definition, &message, cx)?
            }
        };
        let Some(consumer) = self.consumers.get_mut(view) else { return Ok(()) };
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
        let definition = self.config.definitions.get(view).filter(|_| self.can_apply(view)).cloned();
        let Some(definition) = definition.filter(|_| self.fairness.is_due(&flow, due)) else { return Ok(()) };
        let Some(row) = self.fairness.take(&flow, cx)? else { return Ok(()) };
        let message = ReleasedMessage::decode(0, &row)?;
        let message = message.as_new(Some(&definition.hash));
        self.fairness.charge(flow.clone());
        if let Outcome::Failed(key, cause) = self.apply(now, view, &definition, &message, cx)?
            && let Some(key) = key
        {
            let position = Some((PlatformStream::AggregateEvents, message.stream_seq));
            cx.emit(Effect::KeyBlocked(Box::new(KeyBlocked { key, cause, position })));
        }
        self.check_complete(view, cx);
        cx.then(Input::DeferredDue(flow, due.next()));
        Ok(())
    }

    fn apply(
        &mut self,
        now: Now,
        view: &Name,
        definition: &ProjectionDef,
        message: &NewDeadLetter<'_>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Outcome, Halt> {
        let Some(consumer) = self.consumers.get(view) else { return Ok(Outcome::Done) };
        let NewDeadLetter { subject, headers, payload, stream_seq, .. } = *message;
        let source = DeadLetterKey::source(consumer.name().as_str(), subject);
        if let Some(source) = &source
            && self.dead_letters.is_blocked(source, cx.txn())?
        {
            if gap::accepted_gaps(subject, payload).is_some() {
                cx.then(Input::GapAccepted { key: source.clone() });
            }
            self.dead_letters.add(now, source, message, None, cx)?;
            return Ok(Outcome::Done);
        }
        let result = self.read_and_project(view, definition, (subject, headers, payload), stream_seq, cx)?;
        let Err(cause) = result else { return Ok(Outcome::Done) };
        // A message without a key has none of our subjects. There is nothing to block, so it is skipped.
        if let Some(source) = &source
            && !self.config.faults.has(InjectedFault::DeadLetterNotStored)
        {
            self.dead_letters.add(now, source, message, Some(cause.clone()), cx)?;
        }
        Ok(Outcome::Failed(source, cause))
    }

    /// Decodes and applies a message, either a new one or a dead letter.
    pub(super) fn read_and_project(
        &self,
        view: &Name,
        definition: &ProjectionDef,
        (subject, headers, payload): (&str, &Headers, &[u8]),
        seq: u64,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Result<(), Cause>, Halt> {
        let position = format!("{}:{seq}", PlatformStream::AggregateEvents.name());
        match EventMessage::decode(subject, headers, payload, &position) {
            Ok(message) => self.project(view, definition, &message, seq, cx),
            Err(error) => Ok(Err(Cause { kind: "decode".into(), detail: error.to_string() })),
        }
    }

    /// Runs the programs for every event of a message. Their changes are staged only if none fails.
    fn project(
        &self,
        view: &Name,
        definition: &ProjectionDef,
        message: &EventMessage,
        seq: u64,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Result<(), Cause>, Halt> {
        let source_key = keys::view_source(&message.tenant, view, &message.aggregate, &message.id);
        let source = Self::source(&source_key, cx.txn())?;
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
        let mut changes = Changes::new();
        for (index, event) in message.events.iter().enumerate() {
            let Some((kind, source)) = definition.source(&message.aggregate, &event.kind) else { continue };
            let mut gas = Gas::new(self.config.gas_max);
            let input = message.program_input(kind, &event.payload, message.version + index as u64);
            let input = match definition.names.upcast(&message.aggregate, kind, input, &mut gas) {
                Ok(input) => input,
                Err(error) => return Ok(Err(program_cause(view, &error))),
            };
            let id = match source.view_id.run(&[("event", &input)], &mut gas) {
                Ok(Value::Null) => continue,
                Ok(id) => match id.as_str().map(EntityId::parse) {
                    Some(Ok(id)) => id,
                    Some(Err(error)) => return Ok(Err(id_cause(view, &error.to_string()))),
                    None => return Ok(Err(id_cause(view, &format!("{id} is not text")))),
                },
                Err(error) => return Ok(Err(program_cause(view, &error))),
            };
            let row = match changes.get(&id) {
                Some(changed) if !self.config.faults.has(InjectedFault::ProjectionStaleRow) => {
                    changed.clone().unwrap_or(Value::Null)
                }
                _ => Self::row(&message.tenant, view, &id, cx.txn())?.map_or(Value::Null, |row| row.value),
            };
            match contract::project(&source.project, &row, &input, &mut gas) {
                Ok(Projected::Row(row)) => drop(changes.insert(id, Some(row))),
                Ok(Projected::Deleted) => drop(changes.insert(id, None)),
                Ok(Projected::Unchanged) => {}
                Err(error) => return Ok(Err(program_cause(view, &error))),
            }
        }
        for (id, row) in changes {
            let key = keys::view(&self.tenant_of(message), view, &id);
            match row {
                Some(row) => {
                    // A replayed event may be older than the last event that changed the row.
                    let last = Self::row(&message.tenant, view, &id, cx.txn())?.map_or(0, |row| row.seq);
                    cx.put(Table::View, &key, &ViewRow::encode(seq.max(last), &row));
                }
                None => {
                    cx.mark(Mark::ProjectionDeleted);
                    cx.delete(Table::View, &key);
                }
            }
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

    fn row(
        tenant: &TenantId,
        view: &Name,
        id: &EntityId,
        rows: &dyn ReadTxn,
    ) -> Result<Option<ViewRow>, Halt> {
        rows.get(Table::View, &keys::view(tenant, view, id))?.map(ViewRow::decode).transpose()
    }

    fn tenant_of(&self, message: &EventMessage) -> TenantId {
        if self.config.faults.has(InjectedFault::ProjectionForgetTenant) {
            TenantId::default_tenant()
        } else {
            message.tenant.clone()
        }
    }
}

fn program_cause(view: &Name, error: &ProgramError) -> Cause {
    Cause { kind: format!("program_{}", error.kind()), detail: format!("view {view}: {error}") }
}

fn id_cause(view: &Name, detail: &str) -> Cause {
    Cause { kind: "view_id".into(), detail: format!("view {view}: {detail}") }
}
