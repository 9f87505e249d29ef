//! What operators do with events that a view could not apply: replay or discard them.
//!
//! ```text
//! DeadLetterDue ─┬─ replay ──► project ─ works ─► row, version ─► the next event of its source
//!                │                └───── fails ─► the event stays, with the new cause
//!                └─ discard ─► its version counts as dropped ───► the next event of its source
//! ```
//!
//! The checkpoint has already passed a dead letter, so there is nothing to ack. A replayed event is applied to the
//! current row, which events of other sources may have changed since.
//!
//! The event that erases an aggregate cannot be discarded or edited, because the view would keep the data. A discard replays it instead.
//!
//! INV-PRJ-3: a dropped event is recorded in the commit that removes it ([`Source`]).

use super::registry::{faults, marks};
use super::{Input, Output, Projection, Repair, Source, keys};
use cloudlysis_consumer::dead_letters::operate::{DeadLetterResult, Operation, Verb};
use cloudlysis_consumer::dead_letters::release::{Due, ReleaseResult, ReleasedMessage};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters, NewDeadLetter, Subject};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::subject::Route;

/// The response to an operator.
#[derive(Clone, PartialEq, Debug)]
pub struct OperatorReply {
    /// Identifies the request.
    pub ticket: u64,
    /// The request.
    pub operation: Operation,
    /// The result.
    pub response: Result<DeadLetterResult, Refusal>,
}

impl Projection {
    /// Carries out an operator's request about dead letters, and answers it under its `ticket`.
    pub(super) fn on_request(
        &mut self,
        now: Now,
        ticket: u64,
        operation: Operation,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let response = if self.drain.is_stopping() {
            Err(Refusal::Draining)
        } else if let Verb::Skip { key, .. } | Verb::Edit { key, .. } = &operation.verb
            && self.first_erasure(key, cx.txn())?.is_some()
        {
            let detail = "this event erases an aggregate, so it cannot be skipped or edited: correct the view, and drop its old version";
            Err(Refusal::Conflict { detail: detail.to_owned() })
        } else {
            self.dead_letters.operate(now, &operation, cx)?
        };

        // A skipped event is recorded as dropped. This step does not see its own writes, so it still reads that event.
        if let Ok(DeadLetterResult::Key { key, changed: true, .. }) = &response {
            if let Verb::Skip { .. } = &operation.verb {
                self.record_first_as_dropped(key, cx)?;
            } else if let Verb::Edit { position, payload, .. } = &operation.verb {
                self.record_as_edited(key, *position, payload, cx)?;
            }
        }
        cx.emit(Output::Responded(Box::new(OperatorReply { ticket, operation, response })));
        Ok(())
    }

    /// Replays or discards the dead letter that is due. At most `remaining` are handled in a row, including this one.
    pub(super) fn on_dead_letter_due(
        &mut self,
        now: Now,
        remaining: u32,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(next) = self.dead_letters.next_message(cx.txn())? else { return Ok(()) };
        let outcome = match &next.due {
            Due::Replay { message, .. } => self.replay(now, &next.key, message, cx)?,
            Due::Discard { .. } if let Some(erasure) = self.first_erasure(&next.key, cx.txn())? => {
                self.replay(now, &next.key, &erasure, cx)?
            }
            Due::Discard { .. } => {
                self.record_first_as_dropped(&next.key, cx)?;
                ReleaseResult::Discarded
            }
        };

        self.dead_letters.record_result(now, &next, outcome, cx)?;
        if remaining > 1 {
            cx.then(Input::DeadLetterDue { remaining: remaining - 1 });
        }
        Ok(())
    }

    /// The view that a blocked key belongs to.
    fn view_of(&self, key: &DeadLetterKey) -> Option<Name> {
        let Some(Subject::Source { consumer, .. }) = key.subject() else { return None };
        let found = self.consumers().find(|(_, candidate)| candidate.name().as_str() == consumer);
        found.map(|(view, _)| view.clone())
    }

    /// The first dead letter of a key, if it erases an aggregate from one of the views.
    fn first_erasure(&self, key: &DeadLetterKey, txn: &dyn ReadTxn) -> Result<Option<ReleasedMessage>, Halt> {
        let first = DeadLetters::first(txn, key)?.filter(|_| self.view_of(key).is_some());
        Ok(first.filter(|first| EventMessage::decode_erasure(&first.subject, &first.payload).is_some()))
    }

    /// Applies a dead letter to the view that its key belongs to. It fails again if that view is not running.
    fn replay(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        message: &ReleasedMessage,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<ReleaseResult, Halt> {
        let found = self
            .view_of(key)
            .and_then(|view| self.running(&view))
            .map(|version| (version.name.clone(), version.definition.clone()));
        let Some((view, definition)) = found else {
            let detail = "the view does not apply events now: `/ready` shows the reason".to_owned();
            let cause = Cause { kind: "view_not_read".into(), detail };
            return Ok(ReleaseResult::Failed { cause, definition: None });
        };

        let ReleasedMessage { subject, payload, stream_seq, .. } = message;
        let result = self.read_and_project(now, &view, subject, payload, *stream_seq, cx)?;
        Ok(match result {
            Ok(()) => ReleaseResult::Applied,
            Err(cause) => ReleaseResult::Failed { cause, definition: Some(definition.hash.clone()) },
        })
    }

    /// Records the first message of a key as dropped, so that later messages of its source can be applied.
    /// The dead letter
    /// itself is removed by [`DeadLetters`].
    fn record_first_as_dropped(
        &self,
        key: &DeadLetterKey,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some((view, message)) = self.view_of(key).zip(DeadLetters::first(cx.txn(), key)?) else {
            return Ok(());
        };

        cx.mark(marks::PROJECTION_DROPPED);
        // Injected fault: the dropped event is not recorded.
        if self.config.faults.has(faults::PROJECTION_FORGET_DROPPED) {
            return Ok(());
        }

        Repair::Dropped.record(&view, &message.subject, message.stream_seq, cx);
        record_as_dropped(&view, &message.subject, &message.payload, cx)
    }

    /// Records the new body of a dead letter.
    fn record_as_edited(
        &self,
        key: &DeadLetterKey,
        position: u64,
        body: &[u8],
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let edited = DeadLetters::messages(cx.txn(), key, position, 1)?.pop();
        if let Some((view, message)) = self.view_of(key).zip(edited) {
            Repair::Edited(body).record(&view, &message.subject, message.stream_seq, cx);
        }
        Ok(())
    }

    /// Lets a replacement do to a message what an operator has done to it in the old copy. Returns that repair.
    pub(super) fn repeat_repair<'c>(
        &self,
        view: &Name,
        message: &NewDeadLetter<'_>,
        cx: &mut Cx<'c, Input, Output>,
    ) -> Result<Option<Repair<'c>>, Halt> {
        let NewDeadLetter { subject, payload, stream_seq, .. } = *message;
        let Some(replaced) = &self.versions[view].replaces else { return Ok(None) };
        let Some(repair) = Repair::read(cx.txn(), replaced, subject, stream_seq)? else { return Ok(None) };

        if repair == Repair::Dropped {
            // Behind a dead letter, it keeps its place: to drop it now would also skip the versions before it.
            let key = DeadLetterKey::source(self.versions[view].consumer.name().as_str(), subject);
            if key.map(|key| self.dead_letters.is_blocked(&key, cx.txn())).transpose()? == Some(true) {
                return Ok(None);
            }
            record_as_dropped(view, subject, payload, cx)?;
        }

        repair.record(view, subject, stream_seq, cx);
        Ok(Some(repair))
    }
}

/// Counts the versions of a message as dropped.
fn record_as_dropped(
    view: &Name,
    subject: &str,
    payload: &[u8],
    cx: &mut Cx<'_, Input, Output>,
) -> Result<(), Halt> {
    let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(subject) else { return Ok(()) };
    let key = keys::view_source(&tenant, view, &kind, &id);
    let source = Source::read(&key, cx.txn())?.unwrap_or_default();

    let dropped = match EventMessage::decode_without_context(subject, payload) {
        // This producer does not count versions, so none can be missing.
        Ok(decoded) if decoded.version == 0 => return Ok(()),
        Ok(decoded) => source.dropped(decoded.last_version()),
        Err(_) => source.dropped_unreadable(),
    };
    cx.put(Table::ViewSource, &key, &dropped.encode());
    Ok(())
}
