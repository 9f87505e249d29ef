//! Correlation: finds the saga instances that the events of a message are for.
//!
//! ```text
//! message ─► each saga that reads one of its events ─┬─ earlier messages are blocked ──► stored behind them
//!                                                    ├─ it cannot find the instance ───► dead letter, for this saga only
//!                                                    └─ it can ────────────────────────► its instances react, in order
//! ```
//!
//! If the `correlate` program of a saga fails, the other sagas are not affected: each saga has its own key for the dead
//! letters of a subject. Later events of the same aggregate wait behind the first one, for this saga only. So the saga
//! sees them in order when its manifest is repaired and an operator replays them.
//!
//! Events are also deferred for one saga alone, if its tenant has used up its time slice
//! ([`deferred`](super::deferred)).
//!
//! An instance is found by the definition that it started with. If that program fails, the current definition is tried,
//! so a repaired `correlate` works for older instances too.
//!
//! Limit: [`HAPPENED_MAX`].

use super::route::{reason, unreadable};
use super::{Effect, Input, Runner};
use crate::cx::Cx;
use crate::dead_letters::release::ReleasedMessage;
use crate::dead_letters::{Cause, DeadLetterKey, NewDeadLetter};
use crate::halt::Halt;
use crate::manifest::{SagaDef, Trigger};
use crate::program::Gas;
use crate::saga::{HELD_MAX, Happened, Incoming};
use crate::store::ReadTxn;
use crate::time::{Now, Wall};
use crate::wire::envelope::EventMessage;
use crate::wire::id::{EntityId, Name};
use crate::wire::stream::PlatformStream;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Most events, timers and held messages that are applied to instances in one step. One message can have many events,
/// each for several sagas; messages of our own aggregates have only a few.
pub const HAPPENED_MAX: usize = 10_000;
const _: () = assert!(HELD_MAX <= HAPPENED_MAX);

/// An event that is stored as a dead letter for one saga.
struct BlockedEvent {
    key: DeadLetterKey,
    /// The hash of the definition that could not correlate it.
    definition: Option<String>,
    /// Absent if it only waits for an earlier one.
    cause: Option<Cause>,
}

impl Runner {
    /// Delivers the events of a message to their instances, in order.
    pub(super) fn deliver_to_sagas(
        &mut self,
        now: Now,
        message: &EventMessage,
        raw_message: &NewDeadLetter<'_>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Result<(), Cause>, Halt> {
        let (mut all, mut blocked) = (Vec::new(), Vec::new());
        for (saga, definitions) in self.readers(message) {
            if self.defer_event(&message.tenant, &saga, now, raw_message, cx) {
                continue;
            }
            let key = DeadLetterKey::events(&saga, raw_message.subject);
            let waits = key.as_ref().map_or(Ok(false), |key| self.dead_letters.is_blocked(key, cx.txn()))?;
            let found = if waits {
                Err(None)
            } else {
                let capacity = HAPPENED_MAX - all.len();
                self.find_instances(message, raw_message.stream_seq, &definitions, capacity, cx.txn())?
                    .map_err(Some)
            };
            match (found, key) {
                (Ok(found), _) => all.extend(found),
                (Err(cause), Some(key)) => {
                    blocked.push(BlockedEvent { key, definition: self.definition_hash_of(&saga), cause });
                }
                // The subject is too long for a key. No subject of the platform is.
                (Err(cause), None) => return Ok(cause.map_or(Ok(()), Err)),
            }
        }
        for BlockedEvent { key, definition, cause } in blocked {
            if let Some(cause) = &cause {
                self.poison = Some(reason(cause));
            }
            let dead_letter = NewDeadLetter { definition: definition.as_deref(), ..raw_message.clone() };
            let position = Some((PlatformStream::AggregateEvents, raw_message.stream_seq));
            self.add_dead_letters(now, &key, &[dead_letter], position, cause, cx)?;
        }
        send_to_instances(all, cx);
        Ok(Ok(()))
    }

    /// Delivers a released message to the one saga that it was stored for.
    pub(super) fn deliver_to_saga(
        &self,
        saga: &Name,
        message: &ReleasedMessage,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Result<(), Cause>, Halt> {
        let ReleasedMessage { stream, stream_seq, subject, headers, payload, .. } = message;
        let position = format!("{stream}:{stream_seq}");
        let decoded = match EventMessage::decode(subject, headers, payload, &position) {
            Ok(decoded) => decoded,
            Err(error) => return Ok(Err(unreadable(error))),
        };
        let found = self.find_instances(
            &decoded,
            *stream_seq,
            &self.definitions_in_use(saga),
            HAPPENED_MAX,
            cx.txn(),
        )?;
        Ok(found.map(|all| send_to_instances(all, cx)))
    }

    /// The sagas that read an event of this message, each with its definitions in use.
    fn readers(&self, message: &EventMessage) -> BTreeMap<Name, Vec<Arc<SagaDef>>> {
        let mut readers = BTreeMap::<Name, Vec<Arc<SagaDef>>>::new();
        for definition in self.sagas.in_use() {
            if message
                .events
                .iter()
                .any(|event| definition.trigger(&message.aggregate, &event.kind).is_some())
            {
                readers.entry(definition.name.clone()).or_default().push(Arc::clone(definition));
            }
        }
        readers
    }

    /// The definitions of a saga that are in use: the current one, and those that running instances started with.
    pub(super) fn definitions_in_use(&self, saga: &Name) -> Vec<Arc<SagaDef>> {
        self.sagas.in_use().filter(|definition| definition.name == *saga).cloned().collect()
    }

    /// The hash of the definition by which a saga reads events.
    pub(super) fn definition_hash_of(&self, saga: &Name) -> Option<String> {
        let today = self.sagas.definitions().get(saga);
        today
            .or_else(|| self.sagas.in_use().find(|definition| definition.name == *saga))
            .map(|definition| definition.hash.clone())
    }

    /// Finds the instances for the events of a message, by these definitions of a saga, in order; at most `capacity`
    /// events.
    pub(super) fn find_instances(
        &self,
        message: &EventMessage,
        stream_seq: u64,
        definitions: &[Arc<SagaDef>],
        capacity: usize,
        txn: &dyn ReadTxn,
    ) -> Result<Result<Vec<Happened>, Cause>, Halt> {
        let mut all = Vec::new();
        for nth in 0..message.events.len() {
            let correlated =
                |definition: &SagaDef| correlated(definition, message, nth, stream_seq, self.config.gas_max);
            for saga in definitions {
                let today = self.sagas.definitions().get(&saga.name).filter(|today| today.hash != saga.hash);
                let happened =
                    correlated(saga).or_else(|cause| today.map_or(Err(cause), |today| correlated(today)));
                let happened = match happened {
                    Ok(Some(happened)) => happened,
                    Ok(None) => continue,
                    Err(cause) => return Ok(Err(cause)),
                };
                if self.sagas.is_found_by(saga, &message.tenant, &happened.correlation, txn)? {
                    if all.len() == capacity {
                        let detail =
                            format!("its events would be applied to sagas more than {HAPPENED_MAX} times");
                        return Ok(Err(Cause { kind: "too_many_events".into(), detail }));
                    }
                    let starts = happened.starts && self.sagas.is_current(saga);
                    all.push(Happened { starts, ..happened });
                }
            }
        }
        Ok(Ok(all))
    }
}

/// Sends each event to its instance, in this order.
fn send_to_instances(all: Vec<Happened>, cx: &mut Cx<'_, Input, Effect>) {
    for happened in all {
        cx.then(Input::SagaReceived(Incoming::Happened(Box::new(happened))));
    }
}

/// How a saga sees one event of a message, and for which instance; `None` if the event is not for it.
pub(crate) fn correlated(
    saga: &SagaDef,
    message: &EventMessage,
    nth: usize,
    stream_seq: u64,
    gas_max: u64,
) -> Result<Option<Happened>, Cause> {
    let Some(event) = message.events.get(nth) else { return Ok(None) };
    let Some((trigger, correlate)) = saga.trigger(&message.aggregate, &event.kind) else { return Ok(None) };
    let version = message.version + nth as u64;
    let seen = message.program_input(&trigger.1, &event.payload, version);
    let program =
        |detail: String| Cause { kind: "correlate".into(), detail: format!("saga {}: {detail}", saga.name) };
    let upcast = saga.names.upcast(&message.aggregate, &trigger.1, seen, &mut Gas::new(gas_max));
    let mut seen = upcast.map_err(|error| program(error.to_string()))?;
    // One saga reacts to events of several aggregates.
    seen["type"] = json!(format!("{}.{}", trigger.0, trigger.1));
    let correlation = match correlate.run(&[("event", &seen)], &mut Gas::new(gas_max)) {
        Ok(Value::Null) => return Ok(None),
        Ok(Value::String(id)) => EntityId::parse(&id).map_err(|error| program(error.to_string()))?,
        Ok(other) => return Err(program(format!("{other} is not text"))),
        Err(error) => return Err(program(error.to_string())),
    };
    // Producers that count versions can repeat an event with another sequence: the version identifies it.
    let cause = if message.version > 0 {
        format!("event/{}/{}/{version}", message.aggregate, message.id.token())
    } else {
        format!("seq/{stream_seq}/{nth}")
    };
    Ok(Some(Happened {
        tenant: message.tenant.clone(),
        saga: saga.name.clone(),
        correlation,
        cause,
        at: message.timestamp.as_deref().and_then(Wall::of_rfc3339),
        stream_seq: Some(stream_seq),
        starts: saga.starts_on.contains(trigger),
        trigger: Trigger::Event { aggregate: trigger.0.clone(), event: trigger.1.clone() },
        event: seen,
        context: message.context.clone(),
    }))
}
