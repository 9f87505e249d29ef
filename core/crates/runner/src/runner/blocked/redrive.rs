//! Operations on dead letters: a message of a selection is replayed or discarded when it is due.
//!
//! ```text
//! tick ─► ReleaseDue ─┬─ message of a stream ────────► handled as if it were delivered now
//!             ▲       ├─ event for one saga ─────────► the same, but only for this saga
//!             │       ├─ message inside the runner ──► its instance reacts; superseded if the instance has finished
//!             │       ├─ entry of the outbox ────────► its whole lane is released
//!             │       └─ more messages may follow ─┐
//!             └────────────────────────────────────┘
//! ```
//!
//! A message of a stream was acknowledged when it was stored, so there is nothing to acknowledge now. Everything that
//! one message causes is staged before the next message, and all of it is committed together with the removed rows.

use super::by_hand::step_not_done;
use super::given_up::corrects_failed_command;
use super::{Input, Runner, Source};
use crate::runner::Cx;
use crate::runner::route::correlate::deliver_stored_to_saga;
use crate::saga::instance::INSTANCES;
use crate::saga::{self, Incoming, Instance, ReactionOutcome, Sources, cause_of};
use cloudlysis_consumer::dead_letters::operate::{DeadLetterResult, Operation, Verb};
use cloudlysis_consumer::dead_letters::release::{Due, NextMessage, ReleaseResult, ReleasedMessage};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters, Subject};
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict, response_of};
use cloudlysis_machine::{Now, ReadTxn, Result, json};

impl Runner {
    /// Carries out a request about dead letters.
    pub(crate) fn on_dead_letters_operation(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut Cx<'_>,
    ) -> Operated<DeadLetterResult> {
        if let Verb::Edit { key, position, payload, .. } = &operation.verb
            && let Some(detail) = why_not_editable(key, *position, payload, cx.txn())?
        {
            return conflict(detail);
        }
        if let Verb::Skip { key, .. } = &operation.verb
            && let Some(Cause { detail, .. }) = self.why_not_discardable(key, cx.txn())?
        {
            return conflict(detail);
        }

        let operated = self.dead_letters.operate(now, operation, cx)??;
        self.erasures.check_again(now);

        // A step does not see its own writes, so the skipped message is still the first one of its key.
        if let (Verb::Skip { reason, .. }, DeadLetterResult::Key { key, changed: true, .. }) =
            (&operation.verb, &operated)
        {
            self.discard_first(now, key, reason.as_str(), cx)?;
        }
        if let DeadLetterResult::Key { key, messages: 0, changed: true } = &operated {
            self.unblock_lane(key);
        }
        Ok(operated)
    }

    /// Replays or discards the next message.
    /// At most `remaining` messages are handled in this turn, each in a step of its own.
    pub(crate) fn on_release_due(&mut self, now: Now, remaining: u32, cx: &mut Cx<'_>) -> Result<()> {
        let Some(next) = self.dead_letters.next_message(cx.txn())? else { return Ok(()) };
        self.erasures.check_again(now);

        match (&next.due, next.key.subject()) {
            (Due::Replay { .. }, Some(Subject::Lane { lane, .. })) => {
                self.release_lane(now, &next, &lane, cx)?
            }
            (Due::Replay { message, migrate, is_decided }, _) => {
                let migrated = if *migrate { self.migrate(now, &next.key, cx)? } else { Ok(false) };
                let result = match migrated {
                    // A step does not see its own writes, so the message is replayed in the next step.
                    Ok(true) => {
                        cx.then(Input::ReleaseDue { remaining });
                        return Ok(());
                    }
                    Ok(false) => self.replay(now, &next.key, message, (*is_decided, *migrate), cx)?,
                    Err(cause) => ReleaseResult::Failed { cause, definition: None },
                };
                self.dead_letters.record_result(now, &next, result, cx)?;
            }
            (Due::Discard { reason }, _) => self.discard_next(now, &next, reason, cx)?,
        }

        if remaining > 1 {
            cx.then(Input::ReleaseDue { remaining: remaining - 1 });
        }
        Ok(())
    }

    /// Discards the first message of a key, or records why that is not possible.
    fn discard_next(&mut self, now: Now, next: &NextMessage, reason: &str, cx: &mut Cx<'_>) -> Result<()> {
        if let Some(cause) = self.why_not_discardable(&next.key, cx.txn())? {
            let result = ReleaseResult::Failed { cause, definition: None };
            self.dead_letters.record_result(now, next, result, cx)?;
            return Ok(());
        }

        let step = step_not_done(&next.key, cx.txn())?;
        self.discard_first(now, &next.key, reason, cx)?;

        let result = step.map_or(ReleaseResult::Discarded, ReleaseResult::DoneByHand);
        let is_unblocked = self.dead_letters.record_result(now, next, result, cx)?;
        if is_unblocked {
            self.unblock_lane(&next.key);
        }
        Ok(())
    }

    /// Migrates the instance to the current definition. Returns whether it changed, or why it was refused.
    fn migrate(&mut self, now: Now, key: &DeadLetterKey, cx: &mut Cx<'_>) -> Result<Result<bool, Cause>> {
        let Some(Subject::Instance { tenant, saga, correlation }) = key.subject() else {
            return Ok(Ok(false));
        };

        // If the application no longer has the saga, its instances keep their definition.
        if self.sagas.definitions.current(&saga).is_none() {
            return Ok(Ok(false));
        }

        let reason = Reason::parse("replayed with the current definition").expect("a reason");
        let operation =
            saga::Operation { tenant, saga, correlation, verb: saga::Verb::Migrate { reason, force: false } };
        // Other refusals mean that there is nothing to migrate, for example because the instance has finished. The replay goes on.
        let response = response_of(self.sagas.operate(now, &operation, cx))?;
        if let Err(Refusal::Conflict { detail }) = response {
            return Ok(Err(Cause { kind: "migration_refused".into(), detail }));
        }
        let Ok(result) = response else { return Ok(Ok(false)) };

        self.on_requested(now, result.asked, cx);
        Ok(Ok(result.operated.changed))
    }

    /// Applies a dead letter again: an event for one saga, a message from inside the runner, or a message of a stream.
    fn replay(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        message: &ReleasedMessage,
        (is_decided, migrate): (bool, bool),
        cx: &mut Cx<'_>,
    ) -> Result<ReleaseResult> {
        if let Some(cause) = super::unchecked::still_missing(message, cx.txn())? {
            return Ok(ReleaseResult::Failed { cause, definition: None });
        }

        let (applied, definition) = match (key.subject(), Source::of_stream(&message.stream)) {
            (Some(Subject::Events { saga, .. }), _) => (
                deliver_stored_to_saga(&self.sagas, &saga, message, cx),
                self.sagas.definitions.hash_of(&saga),
            ),
            (_, Some(source)) => (self.on_message(now, source, &message.as_new(None), cx), None),
            // It names no stream, so it came from inside the runner.
            (_, None) => match read(key, &message.payload) {
                // Only an operator who has seen the refusal of a compensation can request it again.
                Ok(incoming) => {
                    let mut incoming = if is_decided { incoming.replayed() } else { incoming };
                    if let Incoming::Happened(start) = &mut incoming {
                        self.sagas.definitions.repin_start(start, migrate);
                    }
                    return self.replay_to_instance(now, &incoming, cx);
                }
                Err(cause) => (Err(cause.into()), None),
            },
        };
        Ok(cause_of(applied)?
            .map_or(ReleaseResult::Applied, |cause| ReleaseResult::Failed { cause, definition }))
    }

    /// Replays a message that came from inside the runner, not from a stream.
    fn replay_to_instance(
        &mut self,
        now: Now,
        incoming: &Incoming,
        cx: &mut Cx<'_>,
    ) -> Result<ReleaseResult> {
        let begins_next_run = |finished: &Instance| {
            incoming
                .happened()
                .is_some_and(|happened| self.sagas.definitions.begins_next_run(finished, happened))
        };
        let instance = INSTANCES.get(cx.txn(), &incoming.instance_key())?;
        if instance.is_some_and(|instance| instance.status.is_final() && !begins_next_run(&instance)) {
            // The finished instance still records how its last work item ended, and reports a start event.
            if let ReactionOutcome::Applied(requested) = self.sagas.receive(now, incoming, cx)? {
                self.on_requested(now, requested, cx);
            }
            return Ok(ReleaseResult::Superseded);
        }

        match self.sagas.receive(now, incoming, cx)? {
            ReactionOutcome::Applied(requested) => {
                self.on_requested(now, requested, cx);
                Ok(ReleaseResult::Applied)
            }
            ReactionOutcome::Poisoned(cause) => {
                let definition = self.definition_hash(incoming, cx.txn())?;
                Ok(ReleaseResult::Failed { cause, definition })
            }
        }
    }
}

/// Decodes a message for the instance of this key.
fn read(key: &DeadLetterKey, payload: &[u8]) -> Result<Incoming, Cause> {
    let cause = |detail| Cause { kind: "decode".into(), detail };
    let incoming = Incoming::decode(payload).map_err(|error| cause(error.to_string()))?;
    let (tenant, saga, correlation) = incoming.subject();
    match DeadLetterKey::instance(tenant, saga, correlation) {
        Some(expected) if expected == *key => Ok(incoming),
        Some(_) | None => {
            Err(cause(format!("it belongs to another instance: {tenant}/{saga}/{correlation}")))
        }
    }
}

/// Whether an edited message for an instance has the sources of the stored one.
fn keeps_sources(key: &DeadLetterKey, position: u64, edited: &Incoming, txn: &dyn ReadTxn) -> Result<bool> {
    let sources_of = |message: &Incoming| {
        let mut sources = Sources::default();
        message.add_sources_to(&mut sources);
        sources
    };

    let stored =
        DeadLetters::messages(txn, key, position, 1)?.into_iter().find(|stored| stored.position == position);
    let stored = stored.and_then(|stored| json::decode_value(&stored.payload).ok());
    Ok(stored.is_none_or(|stored| sources_of(&stored) == sources_of(edited)))
}

/// Why a dead letter of this key cannot be given this payload, if so.
fn why_not_editable(
    key: &DeadLetterKey,
    position: u64,
    payload: &[u8],
    txn: &dyn ReadTxn,
) -> Result<Option<String>> {
    Ok(match key.subject() {
        // `read` decodes the new payload. It must be a message for the instance of this key.
        Some(Subject::Instance { .. }) => {
            let detail = match read(key, payload) {
                Ok(edited) if keeps_sources(key, position, &edited, txn)? => return Ok(None),
                Ok(_) => "`sources` and the aggregate of an event must stay, because an erasure needs them".to_owned(),
                Err(cause) => cause.detail,
            };
            Some(format!("payload: {detail}; `dlq show` shows the current payload"))
        }
        Some(Subject::Lane { .. }) if !corrects_failed_command(key, position, payload, txn)? => Some(
            "the original message may already have been sent, and its id must not be used for another message; only \
             `body.command.payload` of a command that failed can be changed"
                .to_owned(),
        ),
        // A lane gets here only with an allowed correction. The other keys hold messages of streams, and accept any payload:
        // a replay decodes it like a delivery, and the message stays a dead letter if that fails.
        Some(Subject::Lane { .. } | Subject::Source { .. } | Subject::Events { .. }) | None => None,
    })
}
