//! Stores messages that cannot be applied as dead letters, and reports the first one of every key to the log.
//!
//! Not here: why a message cannot be applied.

mod by_hand;
pub(crate) mod discard;
pub(crate) mod given_up;
mod redrive;
pub(super) mod unchecked;

use super::{Input, Output, Runner, Source};
use crate::runner::Cx;
use crate::saga::{self, Incoming, inbox};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, KeyBlocked, NewDeadLetter};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_machine::{Now, ReadTxn, Result};

/// The context of a message for an instance. Only events and signals have their own; the others have that of the instance.
fn context_of(incoming: &Incoming, txn: &dyn ReadTxn) -> Result<Option<Context>> {
    if let Incoming::Happened(happened) = incoming {
        return Ok(Some(happened.context.clone()));
    }
    let (tenant, saga, correlation) = incoming.subject();
    Ok(saga::queries::row(txn, tenant, saga, correlation)?.map(|instance| instance.context))
}

fn context_of_stored(message: &NewDeadLetter<'_>, txn: &dyn ReadTxn) -> Result<Option<Context>> {
    if let Some(context) = message.context() {
        return Ok(Some(context));
    }
    serde_json::from_slice(message.payload).map_or(Ok(None), |incoming| context_of(&incoming, txn))
}

impl Runner {
    pub(crate) fn is_blocked(&self, key: Option<&DeadLetterKey>, txn: &dyn ReadTxn) -> Result<bool> {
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
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        // Only the first message of a key has a cause, so a key is reported once.
        if let Some(cause) = cause.clone() {
            let context =
                messages.first().map(|first| context_of_stored(first, cx.txn())).transpose()?.flatten();
            cx.emit(Output::KeyBlocked(Box::new(KeyBlocked { key: key.clone(), cause, position, context })));
        }
        self.dead_letters.add_all(now, key, messages, cause, cx)
    }

    /// Stores an event message for one saga.
    pub(crate) fn dead_letter_for_saga(
        &mut self,
        now: Now,
        (saga, key): (&Name, &DeadLetterKey),
        message: &NewDeadLetter<'_>,
        cause: Option<Cause>,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let definition = self.sagas.definitions.hash_of(saga);
        let dead_letter = NewDeadLetter { definition: definition.as_deref(), ..message.clone() };
        let position = Some((PlatformStream::AggregateEvents, message.stream_seq));
        self.add_dead_letters(now, key, &[dead_letter], position, cause, cx)
    }

    /// The definition that the instance uses, or would start with.
    pub(crate) fn definition_hash(&self, incoming: &Incoming, txn: &dyn ReadTxn) -> Result<Option<String>> {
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
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let Some(first) = incoming.first() else { return Ok(()) };
        let (tenant, saga, correlation) = first.subject();
        let Some(key) = &DeadLetterKey::instance(tenant, saga, correlation) else { return Ok(()) };
        incoming.iter().try_for_each(|message| inbox::note_receiver(message, cx))?;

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
