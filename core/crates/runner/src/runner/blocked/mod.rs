//! Stores messages that cannot be applied as dead letters, and reports the first one of every key to the log.
//!
//! Not here: why a message cannot be applied.

mod by_hand;
pub(crate) mod discard;
pub(crate) mod given_up;
mod redrive;

use super::streams::order::stored_at;
use super::{Input, Output, Runner, Source};
use crate::saga::{self, Incoming};
use cloudlysis_consumer::consumer::Delivery;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, KeyBlocked, NewDeadLetter};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::stream::PlatformStream;

/// The context of a message for an instance. Only events and signals have their own; the others have that of the instance.
pub(crate) fn context_of(incoming: &Incoming, txn: &dyn ReadTxn) -> Result<Option<Context>, Halt> {
    if let Incoming::Happened(happened) = incoming {
        return Ok(Some(happened.context.clone()));
    }
    let (tenant, saga, correlation) = incoming.subject();
    Ok(saga::queries::row(txn, tenant, saga, correlation)?.map(|instance| instance.context))
}

fn context_of_stored(message: &NewDeadLetter<'_>, txn: &dyn ReadTxn) -> Result<Option<Context>, Halt> {
    if let Some(context) = message.context() {
        return Ok(Some(context));
    }
    serde_json::from_slice(message.payload).map_or(Ok(None), |incoming| context_of(&incoming, txn))
}

impl Runner {
    pub(crate) fn is_blocked(&self, key: Option<&DeadLetterKey>, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        key.map_or(Ok(false), |key| self.dead_letters.is_blocked(key, txn))
    }

    /// Stores messages of one definition, in order. Without a cause, they wait behind earlier messages of their key.
    /// `position` is the stream and the sequence of the first message, if it has them. It is only used for the log.
    pub(crate) fn add_dead_letters(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        messages: &[NewDeadLetter<'_>],
        position: Option<(PlatformStream, u64)>,
        cause: Option<Cause>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        // Only the first message of a key has a cause, so a key is reported once.
        if let Some(cause) = cause.clone() {
            let context =
                messages.first().map(|first| context_of_stored(first, cx.txn())).transpose()?.flatten();
            cx.emit(Output::KeyBlocked(Box::new(KeyBlocked { key: key.clone(), cause, position, context })));
        }
        self.dead_letters.add_all(now, key, messages, cause, cx)
    }

    /// Stores a delivered message as a dead letter. Without a cause, it waits behind earlier messages of its key.
    pub(crate) fn dead_letter_delivery(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        source: Source,
        delivery: &Delivery,
        cause: Option<Cause>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let dead_letter = NewDeadLetter {
            stream: source.stream().name(),
            stream_seq: delivery.stream_seq,
            stored_at: Some(stored_at(now, delivery)),
            subject: &delivery.subject,
            headers: &delivery.headers,
            payload: &delivery.payload,
            definition: None,
        };
        let position = Some((source.stream(), delivery.stream_seq));
        self.add_dead_letters(now, key, &[dead_letter], position, cause, cx)
    }

    /// The definition that the instance uses, or would start with.
    pub(crate) fn definition_hash(
        &self,
        incoming: &Incoming,
        txn: &dyn ReadTxn,
    ) -> Result<Option<String>, Halt> {
        let (tenant, saga, correlation) = incoming.subject();
        Ok(match saga::queries::row(txn, tenant, saga, correlation)? {
            Some(instance) => Some(instance.definition),
            None => self.sagas.definitions.current(saga).map(|definition| definition.hash.clone()),
        })
    }

    /// Stores messages for one instance. They have no stream message, so they are encoded here.
    pub(crate) fn dead_letter_internal(
        &mut self,
        now: Now,
        incoming: &[Incoming],
        cause: Option<Cause>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(first) = incoming.first() else { return Ok(()) };
        let (tenant, saga, correlation) = first.subject();
        let Some(key) = &DeadLetterKey::instance(tenant, saga, correlation) else { return Ok(()) };
        let definition = self.definition_hash(first, cx.txn())?;
        let headers = Headers::default();
        let payloads: Vec<_> = incoming.iter().map(Incoming::encode).collect();
        let dead_letters = payloads.iter().map(|payload| NewDeadLetter {
            stream: "",
            stream_seq: 0,
            stored_at: None,
            subject: "",
            headers: &headers,
            payload,
            definition: definition.as_deref(),
        });

        let position = first.event_seq().map(|seq| (PlatformStream::AggregateEvents, seq));
        self.add_dead_letters(now, key, &dead_letters.collect::<Vec<_>>(), position, cause, cx)
    }
}
