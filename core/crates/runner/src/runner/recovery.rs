//! Connects a runner with its recovery. `saga::recovery` has the rules, and lists its other callers.

use super::Runner;
use super::streams::order::Stream;
use crate::runner::{Cx, Input, Source, effect_cx};
use crate::saga::recovery::{FinishedBeforeLoss, Learned, Recovery};
use crate::saga::{self, Incoming};
use cloudlysis_consumer::consumer::{CheckpointedConsumer, PreviousOwner};
use cloudlysis_delivery::effect::{Arrival, LedgerResponse};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectResult, EventMessage};
use cloudlysis_machine::wire::fingerprint::Fingerprint;
use cloudlysis_machine::{Mono, Now, ReadTxn, Result, Wall};

impl Runner {
    /// Before each input: tells the sagas what the lost runner had read.
    pub(super) fn update_past(&mut self, now: Now) {
        // A restored store can have deferred events, which are applied before its consumer is bound. Until then, everything
        // counts as seen.
        let unknown =
            PreviousOwner { seen: u64::MAX, stored: u64::MAX, at: Wall::MAX, read: false, is_exact: false };
        let before = self.streams.previous_owner(Source::Events);
        let before = before.or_else(|| self.streams.reads_past_events().then_some(unknown));

        let by_cause = self.streams.consumers.get(&Source::Events).map_or(0, CheckpointedConsumer::by_cause);
        self.sagas.past.update(before, by_cause, self.awaits_old_signals(now));
    }

    /// After each input: requests the audit that shows that the old signals and results are applied.
    pub(super) fn request_old_signals(&mut self, now: Now) {
        self.is_recovery_due = self.recovery.is_due(&self.sagas, self.awaits_old_signals(now));
        if let Some(before) =
            self.streams.previous_owner(Source::Events).filter(|_| self.sagas.past.needs_old_signals())
        {
            self.streams.request_watermark(now, Stream::Results, before.at);
        }
    }

    /// Whether signals from before the loss of the store may not have reached their instances yet.
    fn awaits_old_signals(&self, now: Now) -> bool {
        let may_be_deferred = self.sagas.past.has_signal_waiters() && self.fairness.messages() > 0;
        self.streams.reads_past_events() || self.has_old_messages(now) || may_be_deferred
    }

    /// Whether old signals and results may not have left their stream yet.
    pub(super) fn has_old_messages(&self, now: Now) -> bool {
        let before = self.streams.previous_owner(Source::Events);
        before.is_some_and(|before| self.streams.watermark(now, Stream::Results) < before.at)
    }

    /// Whether a consumer must wait: the events for the instances from a backup, and the others for the past events.
    pub(super) fn waits_for_recovery(&self, source: Source) -> bool {
        match source {
            Source::Events => self.recovery.delays_events(),
            Source::Results | Source::Commands => self.streams.reads_past_events(),
        }
    }

    pub(super) fn recovery_deadline(&self) -> Option<Mono> {
        let can_release = self.recovery.releasable(self.streams.reads_past_events()) > 0;
        (self.is_recovery_due || self.recovery.delays_events() || can_release).then_some(Mono::ZERO)
    }

    /// Before the schedules continue: their earlier occurrences cannot be repeated.
    pub(super) fn list_lost_occurrences(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        let schedules = self.schedules.of_sagas().map(|(key, saga)| (&key.tenant, &key.schedule, saga));
        saga::recovery::list_lost_occurrences(now, &mut self.sagas, schedules, cx)
    }

    /// Passes on a waiting entry, or else does the other work of a recovery. At most `remaining` entries follow in this turn.
    pub(super) fn on_recovery_due(&mut self, now: Now, remaining: u64, cx: &mut Cx<'_>) -> Result<()> {
        if remaining == 0 {
            let is_idle = self.fairness.messages() == 0;
            return self.recovery.step(now, &mut self.sagas, is_idle, &self.dead_letters, cx);
        }

        cx.then(Input::RecoveryDue { remaining: remaining - 1 });
        let released = self.recovery.release_next(now, &self.sagas, &self.config.erased, cx)?;
        released.map_or(Ok(()), |entry| self.on_admitted(now, &entry, cx))
    }

    /// Before the sagas get an event: it may show how a command ended, or that an instance had finished.
    pub(super) fn learn_from_event(
        &mut self,
        now: Now,
        message: &EventMessage,
        stream_seq: u64,
        fingerprint: Option<Fingerprint>,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        match self.recovery.on_event(now, &mut self.sagas, message, stream_seq, fingerprint, cx)? {
            Learned::Nothing => {}
            Learned::Outcome(ended) => cx.then(Input::SagaReceived(Incoming::WorkEnded(ended))),
            Learned::Finished(finished) => {
                // No operator has to decide about its effects.
                let FinishedBeforeLoss { requests, effects, released } = *finished;
                for id in &effects {
                    effect_cx(cx, |cx| self.effects.remove_undecided(&message.tenant, id, cx))?;
                }

                self.on_requested(now, requests, cx);
                released.into_iter().for_each(|held| cx.then(Input::SagaReceived(held)));
            }
        }
        Ok(())
    }

    /// After an instance has received a message.
    pub(super) fn after_reaction(&self, incoming: &Incoming, cx: &mut Cx<'_>) {
        Recovery::after_reaction(&self.sagas, incoming.subject(), cx);
    }

    /// Adds a result to the ledger if it was published before our store was lost, or its rebuilt instance is not that far yet.
    pub(super) fn store_result_of_lost_store(
        &mut self,
        now: Now,
        result: &EffectResult,
        stream_seq: u64,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let Some(before) = self.streams.previous_owner(Source::Results) else { return Ok(()) };
        if stream_seq <= before.stored || is_ahead_of_instance(result, cx.txn())? {
            effect_cx(cx, |cx| self.effects.on_stream_result(now, result, cx))?;
            self.sagas.past.note_response(result, cx);
            self.on_effect_settled(now);
        }
        Ok(())
    }

    /// Handles a requested effect that may have been called before the store was lost.
    pub(super) fn on_doubtful_effect(
        &mut self,
        now: Now,
        command: &EffectCommand,
        arrival: Arrival,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let runs_effects = self.config.mode.runs_effects();
        let response =
            effect_cx(cx, |cx| self.effects.on_maybe_called(now, command, arrival, runs_effects, cx))?;

        match (response, &command.saga) {
            // The saga of this partition gets the stored result. The result of a delivered command is in the stream.
            (LedgerResponse::Ended(ended), _) if arrival == Arrival::HandedOver => {
                self.on_effect_ended(now, *ended, cx)
            }
            // Another runner has the ledger, and decides.
            (LedgerResponse::Unknown, Some(saga)) => {
                cx.then(Input::enqueue(Entry::effect(saga.clone(), command)));
            }
            (LedgerResponse::Ended(_) | LedgerResponse::Waits | LedgerResponse::Unknown, _) => {}
        }
        Ok(())
    }
}

/// Whether the instance of a result has not requested the effect again yet. A child may not even exist yet.
fn is_ahead_of_instance(result: &EffectResult, txn: &dyn ReadTxn) -> Result<bool> {
    let Some(saga) = &result.saga else { return Ok(false) };
    let instance = saga::queries::row(txn, &result.tenant, &saga.saga, &saga.correlation)?;
    Ok(instance.is_none_or(|instance| {
        instance.is_rebuilt && instance.works.iter().all(|work| work.id != result.command_id)
    }))
}
