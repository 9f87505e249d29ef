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
use crate::saga::{Incoming, InstanceEvent, NotApplied, Sagas, queries};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, NewDeadLetter};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::{APP_VERSION, Headers};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{CollectTree, Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::SagaDef;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Most events and timers that are applied to instances in one step. One message can have many events,
/// each for several sagas; messages of our own aggregates have only a few.
pub const HAPPENED_MAX: usize = 10_000;

/// A message of the event stream, and the version of the application for which it is read.
pub(crate) struct Routed<'m> {
    pub(crate) message: &'m EventMessage,
    pub(crate) stream_seq: u64,
    /// See [`old_version`].
    pub(crate) app_version: Option<u32>,
    /// The hash of the definition that was current when it was deferred.
    pub(crate) pin: Option<&'m str>,
}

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
        let app_version = old_version(&self.sagas, raw.stream_seq, raw.headers);

        for saga in readers(&self.sagas, message) {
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
                find_instances(
                    &self.sagas,
                    &saga,
                    &Routed { message, stream_seq: raw.stream_seq, app_version, pin: None },
                    capacity,
                    cx.txn(),
                ),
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

    if sagas.definitions.of_saga(saga).next().is_none() {
        let detail = format!("the event was read for saga `{saga}`, which the application no longer has");
        return Err(Cause { kind: "unknown_saga".into(), detail }.into());
    }

    let app_version = old_version(sagas, *stream_seq, headers);
    let routed = Routed {
        message: &decoded,
        stream_seq: *stream_seq,
        app_version,
        pin: message.definition.as_deref(),
    };
    let found = find_instances(sagas, saga, &routed, HAPPENED_MAX, cx.txn())?;
    send_to_instances(found, message.stored_at, cx);
    Ok(())
}

/// The version of the application under which a message was stored, if a lost runner may have read it.
pub(crate) fn old_version(sagas: &Sagas, stream_seq: u64, headers: &Headers) -> Option<u32> {
    sagas.past.is_old(stream_seq).then(|| headers.get(APP_VERSION)?.parse().ok())?
}

/// Finds the instances of a saga for at most `capacity` events of a message, in order.
pub(crate) fn find_instances(
    sagas: &Sagas,
    saga: &Name,
    &Routed { message, stream_seq, app_version, pin }: &Routed<'_>,
    capacity: usize,
    txn: &dyn ReadTxn,
) -> Result<Vec<InstanceEvent>, NotApplied> {
    let starting = sagas.definitions.starting(saga, app_version, pin);
    let starts_instances =
        |definition: &SagaDef| starting.is_some_and(|starting| starting.hash == definition.hash);

    // With `auto_migrate`, the current definition comes last. It also finds the instances whose own ignores the event.
    let migrates = |definition: &SagaDef| definition.auto_migrate && starts_instances(definition);
    let mut definitions = sagas.definitions.for_event(saga, starting, txn)?;

    // So does an earlier definition with `auto_migrate`, for the rebuilt instances that have not changed to it yet.
    let missed = sagas.past.before.and_then(|_| sagas.definitions.last_migration(saga, app_version));
    let is_missed = |definition: &SagaDef| missed.is_some_and(|missed| missed.hash == definition.hash);
    if definitions.iter().all(|definition| !is_missed(definition)) {
        definitions.extend(missed);
    }
    definitions.sort_by_key(|definition| (migrates(definition), is_missed(definition)));

    let mut all: Vec<InstanceEvent> = Vec::new();
    for nth in 0..message.events.len() {
        let event = (message, nth, stream_seq);
        let addressed = address(sagas, &definitions, event)?;
        let first = all.len();

        // Only the instance that the starting definition names can begin a run with the event.
        let started =
            addressed.iter().find(|(definition, happened)| starts_instances(definition) && happened.starts);
        let started = started.map(|(definition, happened)| (*definition, happened.correlation.clone()));

        for (definition, happened) in addressed {
            // Several definitions may find the same instance. Only one of them counts, or it would react twice.
            let is_first = all[first..].iter().all(|found| found.correlation != happened.correlation);
            let is_found = if migrates(definition)
                || (is_missed(definition) && awaits_migration(sagas, &happened, app_version, txn)?)
            {
                is_first
            } else {
                sagas.definitions.is_found_by(
                    definition,
                    starts_instances(definition),
                    happened.subject(),
                    txn,
                )?
            };
            if !is_found {
                continue;
            }

            if all.len() == capacity {
                let detail = format!("its events would be applied to sagas more than {HAPPENED_MAX} times");
                return Err(Cause { kind: "too_many_events".into(), detail }.into());
            }
            let starts = happened.starts && starts_instances(definition);
            let pin = started
                .as_ref()
                .filter(|(_, correlation)| *correlation == happened.correlation)
                .map(|(starting, _)| starting.hash.clone());
            all.push(InstanceEvent { starts, app_version, pin, ..happened });
        }
    }
    Ok(all)
}

/// Whether the instance of an event is rebuilt, and has missed a migration up to the version of that event.
fn awaits_migration(
    sagas: &Sagas,
    happened: &InstanceEvent,
    app_version: Option<u32>,
    txn: &dyn ReadTxn,
) -> Result<bool> {
    let (tenant, saga, correlation) = happened.subject();
    let open = queries::row(txn, tenant, saga, correlation)?.filter(|instance| !instance.status.is_final());
    Ok(open.is_some_and(|open| !sagas.definitions.missed_migrations(saga, &open, app_version).is_empty()))
}

/// Addresses one event of a message by each of these definitions that reads it.
fn address<'d>(
    sagas: &Sagas,
    definitions: &[&'d Arc<SagaDef>],
    (message, nth, stream_seq): (&EventMessage, usize, u64),
) -> Result<Vec<(&'d SagaDef, InstanceEvent)>, Cause> {
    let correlated =
        |definition: &SagaDef| correlated(definition, message, nth, stream_seq, sagas.settings.gas_max);

    let mut all = Vec::new();
    for &definition in definitions {
        // If an older definition fails, the current one is tried: its `correlate` may have been repaired.
        let current =
            sagas.definitions.current(&definition.name).filter(|current| !Arc::ptr_eq(current, definition));
        let happened = match (correlated(definition), current) {
            (Err(_), Some(current)) => correlated(current),
            (result, _) => result,
        };
        all.extend(happened?.map(|happened| (definition.as_ref(), happened)));
    }
    Ok(all)
}

/// The sagas that read an event of this message.
fn readers(sagas: &Sagas, message: &EventMessage) -> BTreeSet<Name> {
    let reads = |saga: &&Arc<SagaDef>| {
        message.events.iter().any(|event| saga.trigger(&message.aggregate, &event.kind).is_some())
    };
    sagas.definitions.in_use().filter(reads).map(|saga| saga.name.clone()).collect_tree()
}
