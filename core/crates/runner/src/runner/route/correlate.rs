//! Stage 3: finds the saga instances that the events of a message are for.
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

use super::delivery::reason;
use crate::runner::{Cx, Input, Runner};
use crate::saga::correlate::correlated;
use crate::saga::{HELD_MAX, Incoming, InstanceEvent, NotApplied, Sagas};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, NewDeadLetter};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::SagaDef;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Most events, timers and held messages that are applied to instances in one step. One message can have many events,
/// each for several sagas; messages of our own aggregates have only a few.
pub const HAPPENED_MAX: usize = 10_000;
const _: () = assert!(HELD_MAX <= HAPPENED_MAX);

impl Runner {
    /// Delivers the events of a message to their instances, in order. A saga that cannot take them gets its own dead letter.
    pub(crate) fn deliver_to_sagas(
        &mut self,
        now: Now,
        message: &EventMessage,
        raw: &NewDeadLetter<'_>,
        cx: &mut Cx<'_>,
    ) -> Result<(), NotApplied> {
        let mut all = Vec::new();
        let mut blocked = Vec::new();
        for (saga, definitions) in readers(&self.sagas, message) {
            if self.defer_event(&message.tenant, &saga, now, raw, cx) {
                continue;
            }

            // Without a cause, the message only waits behind the earlier dead letters of its key.
            let key = DeadLetterKey::events(&saga, raw.subject);
            if self.is_blocked(key.as_ref(), cx.txn())? {
                blocked.extend(key.map(|key| (saga, key, None)));
                continue;
            }

            let capacity = HAPPENED_MAX - all.len();
            match (
                find_instances(&self.sagas, message, raw.stream_seq, &definitions, capacity, cx.txn()),
                key,
            ) {
                (Ok(found), _) => all.extend(found),
                (Err(error), Some(key)) => blocked.push((saga, key, Some(error.into_cause()?))),
                // The subject is too long for a key. No subject of the platform is.
                (Err(error), None) => return Err(error),
            }
        }

        // The dead letters are stored only now, so that the early return above stores none.
        for (saga, key, cause) in blocked {
            self.poison = cause.as_ref().map(reason).or(self.poison.take());
            self.dead_letter_for_saga(now, (&saga, &key), raw, cause, cx)?;
        }
        send_to_instances(all, raw.stored_at, cx);
        Ok(())
    }
}

/// Sends each event to its instance, in this order.
fn send_to_instances(all: Vec<InstanceEvent>, stored_at: Option<Wall>, cx: &mut Cx<'_>) {
    for happened in all {
        let happened = InstanceEvent { stored_at, ..happened };
        cx.then(Input::SagaReceived(Incoming::Happened(Box::new(happened))));
    }
}

/// Delivers a released dead letter or a deferred message to the one saga that it was stored for.
pub(crate) fn deliver_stored_to_saga(
    sagas: &Sagas,
    saga: &Name,
    message: &ReleasedMessage,
    cx: &mut Cx<'_>,
) -> Result<(), NotApplied> {
    let ReleasedMessage { stream, stream_seq, subject, headers, payload, .. } = message;
    let decoded = EventMessage::decode(subject, headers, payload, &format!("{stream}:{stream_seq}"))?;

    let definitions = Vec::from_iter(sagas.definitions.of_saga(saga).cloned());
    let found = find_instances(sagas, &decoded, *stream_seq, &definitions, HAPPENED_MAX, cx.txn())?;
    send_to_instances(found, message.stored_at, cx);
    Ok(())
}

/// Finds the instances for the events of a message, by these definitions of a saga, in order; at most `capacity`
/// events.
pub(crate) fn find_instances(
    sagas: &Sagas,
    message: &EventMessage,
    stream_seq: u64,
    definitions: &[Arc<SagaDef>],
    capacity: usize,
    txn: &dyn ReadTxn,
) -> Result<Vec<InstanceEvent>, NotApplied> {
    let mut all = Vec::new();
    for nth in 0..message.events.len() {
        let correlated =
            |definition: &SagaDef| correlated(definition, message, nth, stream_seq, sagas.settings.gas_max);
        let first = all.len();

        // With `auto_migrate`, the current definition comes last. It also finds the instances whose own ignores the event.
        let migrates = |saga: &&Arc<SagaDef>| saga.auto_migrate && sagas.definitions.is_current(saga);
        let others = definitions.iter().filter(|saga| !migrates(saga));
        for saga in others.chain(definitions.iter().filter(migrates)) {
            // If an older definition fails, the current one is tried: its `correlate` may have been repaired.
            let current = sagas.definitions.current(&saga.name).filter(|current| current.hash != saga.hash);
            let happened = match (correlated(saga), current) {
                (Err(_), Some(current)) => correlated(current),
                (result, _) => result,
            };
            let Some(happened) = happened? else { continue };

            // Several definitions may find the same instance. Only one of them counts, or it would react twice.
            let is_found = if migrates(&saga) {
                all[first..].iter().all(|found: &InstanceEvent| found.correlation != happened.correlation)
            } else {
                sagas.definitions.is_found_by(saga, &message.tenant, &happened.correlation, txn)?
            };
            if !is_found {
                continue;
            }

            if all.len() == capacity {
                let detail = format!("its events would be applied to sagas more than {HAPPENED_MAX} times");
                return Err(Cause { kind: "too_many_events".into(), detail }.into());
            }
            let starts = happened.starts && sagas.definitions.is_current(saga);
            all.push(InstanceEvent { starts, ..happened });
        }
    }
    Ok(all)
}

/// The sagas that read an event of this message, each with its definitions in use.
fn readers(sagas: &Sagas, message: &EventMessage) -> BTreeMap<Name, Vec<Arc<SagaDef>>> {
    let mut readers = BTreeMap::<Name, Vec<Arc<SagaDef>>>::new();
    for definition in sagas.definitions.in_use() {
        if message.events.iter().any(|event| definition.trigger(&message.aggregate, &event.kind).is_some()) {
            readers.entry(definition.name.clone()).or_default().push(Arc::clone(definition));
        }
    }
    readers
}
