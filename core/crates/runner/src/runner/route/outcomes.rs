//! Stage 7: the outcomes of commands, reads and effects go back to the instance or the schedule that has requested them.

use super::occurrence::{self, OccurrenceEnded};
use super::rows;
use crate::runner::{Cx, Input, Output, Runner, consumer_cx};
use crate::saga::keys::Source;
use crate::saga::message::accepted_payload;
use crate::saga::recovery::Recovery;
use crate::saga::registry::faults;
use crate::saga::store::erase::erased_at;
use crate::saga::{Incoming, Sources, WorkEnded};
use cloudlysis_consumer::dead_letters::release::Resent;
use cloudlysis_delivery::effect::registry::marks;
use cloudlysis_delivery::effect::{Arrival, Ended};
use cloudlysis_delivery::outbox::{End, Entry, Origin, Settlement, WorkRef};
use cloudlysis_machine::wire::envelope::{EffectOutcome, EffectResult};
use cloudlysis_machine::{Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::WorkOutcome;
use cloudlysis_manifest::program::contract::{ReadSource, Refusal};
use serde_json::json;

impl Runner {
    /// Handles the result of an effect: it returns on the same way as its command came.
    pub(crate) fn on_effect_ended(&mut self, now: Now, ended: Ended, cx: &mut Cx<'_>) {
        self.on_effect_settled(now);
        match ended {
            Ended { result, arrival: Arrival::HandedOver } => {
                cx.mark(marks::EFFECT_HANDED_BACK);
                result_to_saga(result, Some(now.wall), cx);
            }
            Ended { result, arrival: Arrival::Delivered } => {
                cx.then(Input::enqueue(Entry::result(&result)));
            }
        }
    }

    /// The retention of an effect begins, and an erasure may have waited for it.
    pub(crate) fn on_effect_settled(&mut self, now: Now) {
        self.erasures.check_again(now);
        self.retention.on_finished(now);
    }

    /// Handles the end of an outbox entry: for the consumer that will read its message, and for the schedule or saga
    /// that requested it.
    pub(crate) fn on_settled(&mut self, now: Now, settlement: Settlement, cx: &mut Cx<'_>) -> Result<()> {
        self.erasures.check_again(now);
        self.dead_letters.record_resent(settlement.position, Resent::Ended, cx);
        cx.emit(Output::EntryEnded(settlement.waited));
        if let Some(stored) = &settlement.stored
            && let Some((source, consumer)) =
                self.streams.consumers.iter_mut().find(|(source, _)| source.stream() == stored.stream)
        {
            consumer_cx(*source, cx, |cx| consumer.published(stored.seq, stored.fingerprint, cx));
        }

        if let Some(ended) = occurrence::ended(&settlement) {
            cx.then(Input::OccurrenceEnded(Box::new(ended)));
        }

        if let Origin::Rows(work, part) = &settlement.origin {
            return self.on_rows_input(now, work, rows::input_of(part, settlement.end), cx);
        }

        let stream_seq = match &settlement.end {
            End::Accepted(accepted) if !matches!(settlement.origin, Origin::Read(_)) => Some(accepted.seq),
            End::Accepted(_) | End::Published { .. } | End::Refused(_) => None,
        };
        // A command that was a dead letter is only late because of that. So its instance continues as if it had not waited.
        let stream_seq = stream_seq.filter(|_| !settlement.was_dead_letter);

        let found = self.found_by_read(&settlement, cx.txn())?;
        let Some(mut ended) = work_ended(settlement) else { return Ok(()) };
        if !found.is_empty() {
            // The message may be deferred, and an erasure must know of it now.
            let instance = (&ended.tenant, &ended.saga.saga, &ended.saga.correlation);
            self.sagas.instances.note_if_erased(instance, &found, cx)?;
            ended.sources = Some(Box::new(Sources::of(found)));
        }

        Recovery::add_old_time(&self.sagas, &mut ended, cx.txn())?;
        self.on_outbox_work_ended(now, ended, stream_seq, cx)
    }

    /// The aggregates whose data a read has found. An erased id in a list must not erase the others, so it does not count if
    /// the read has found nothing, or the row that its erasure has left.
    fn found_by_read(&self, settlement: &Settlement, txn: &dyn ReadTxn) -> Result<Vec<Source>> {
        let Settlement { origin: Origin::Read(work), end: End::Accepted(found), read: Some(read), .. } =
            settlement
        else {
            return Ok(Vec::new());
        };
        // Injected fault: the instance does not record what it reads.
        if self.config.faults.has(faults::SAGA_READ_LACKS_SOURCE) {
            return Ok(Vec::new());
        }

        let types = match &read.source {
            ReadSource::Aggregate(kind) => vec![kind.clone()],
            ReadSource::View(view) => self.read_types.of_view(view, &self.config.view_sources),
        };

        let mut sources = Vec::new();
        for source in types.into_iter().map(|kind| (kind, read.id.clone())) {
            if erased_at(&work.tenant, &source, txn)? != Some(found.seq) {
                sources.push(source);
            }
        }
        Ok(sources)
    }
}

/// The end of a work item, if this settlement ends it.
pub(crate) fn work_ended(settlement: Settlement) -> Option<WorkEnded> {
    let refused = |Refusal { code, message, .. }| json!({ "code": code, "message": message });
    let follows_read = matches!(settlement.origin, Origin::Read(_));
    let (work, outcome, payload) = match (settlement.origin, settlement.end) {
        (Origin::Command(work) | Origin::EffectCommand(work), End::Accepted(accepted)) => {
            (work, WorkOutcome::Accepted, accepted_payload(accepted))
        }
        (Origin::Command(work), End::Refused(refusal)) => (work, WorkOutcome::Refused, refused(refusal)),
        (Origin::EffectCommand(work), End::Refused(refusal)) => (work, WorkOutcome::Failed, refused(refusal)),
        (Origin::Read(work), End::Accepted(found)) => {
            (work, WorkOutcome::Succeeded, found.reply.unwrap_or_default())
        }
        (Origin::Read(work), End::Refused(refusal)) => {
            (work, WorkOutcome::Failed, json!({ "error": refusal.code }))
        }
        // An effect was only requested. Its result comes later.
        (_, End::Published { .. })
        | (
            Origin::EffectResult { .. }
            | Origin::Occurrence { .. }
            | Origin::Reminder { .. }
            | Origin::Signal { .. }
            | Origin::Rows(..),
            _,
        ) => {
            return None;
        }
    };

    Some(WorkEnded { follows_read, ..WorkEnded::new(work, outcome, payload) })
}

/// Sends the result of an effect to the saga or the schedule that requested it.
pub(crate) fn result_to_saga(result: EffectResult, stored_at: Option<Wall>, cx: &mut Cx<'_>) {
    cx.then(match end_from_result(result, stored_at) {
        ResultFor::Work(ended) => Input::DeferOrReceive(Incoming::WorkEnded(ended)),
        ResultFor::Occurrence(ended) => Input::OccurrenceEnded(ended),
    });
}

pub(crate) const fn work_outcome(outcome: EffectOutcome) -> WorkOutcome {
    match outcome {
        EffectOutcome::Succeeded => WorkOutcome::Succeeded,
        EffectOutcome::Failed => WorkOutcome::Failed,
    }
}

/// What the result of an effect ends.
pub(crate) enum ResultFor {
    /// The work item of a saga.
    Work(Box<WorkEnded>),
    /// The occurrence of a schedule.
    Occurrence(Box<OccurrenceEnded>),
}

/// A result that names a saga ends its work item. Any other result ends the occurrence of a schedule.
pub(crate) fn end_from_result(result: EffectResult, stored_at: Option<Wall>) -> ResultFor {
    let outcome = work_outcome(result.outcome);
    let Some(saga) = result.saga else {
        let error = (!outcome.is_done()).then(|| format!("failed: {}", result.payload));
        let ended = OccurrenceEnded { tenant: result.tenant, id: result.command_id, error };
        return ResultFor::Occurrence(Box::new(ended));
    };

    let work = WorkRef { tenant: result.tenant, saga, work_id: result.command_id };
    let ended = WorkEnded::new(work, outcome, result.payload);
    ResultFor::Work(Box::new(WorkEnded {
        in_doubt: result.in_doubt,
        earlier_definition: result.earlier_definition,
        body_lost: result.body_lost,
        timestamp: result.timestamp,
        stored_at,
        ..ended
    }))
}
