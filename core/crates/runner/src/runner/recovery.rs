//! Connects a runner with its recovery. `saga::recovery` has the rules.

use super::route::correlate::old_version;
use super::streams::order::Stream;
use super::{Cx, Input, Runner, Source, effect_cx};
use crate::saga::recovery::{Learned, Recovery};
use crate::saga::{self, Incoming, WorkRequest};
use cloudlysis_consumer::consumer::{CheckpointedConsumer, keys};
use cloudlysis_consumer::dead_letters::NewDeadLetter;
use cloudlysis_delivery::effect::{Arrival, LedgerResponse};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectResult, EventMessage};
use cloudlysis_machine::{Mono, Now, ReadTxn, Result, Table};

/// Whether a store may still rebuild instances. Then its runner needs the [earlier versions](super::Config::saga_versions).
pub fn needs_versions(txn: &dyn ReadTxn) -> Result<bool> {
    Ok(txn.get(Table::Meta, keys::RESTORED)?.is_some() || Table::Recovery.has_any(txn, b"")?)
}

impl Runner {
    /// Around each input: tells the sagas what the lost runner had read.
    pub(super) fn update_past(&mut self) {
        let by_cause = self.streams.consumers.get(&Source::Events).map_or(0, CheckpointedConsumer::by_cause);
        self.sagas.past.update(self.streams.previous_owner(Source::Events), by_cause);
    }

    /// After each input: requests the audit that shows that the old signals and results are applied.
    pub(super) fn request_old_signals(&mut self, now: Now) {
        if let Some(before) = self.sagas.past.before.filter(|_| self.sagas.past.is_recovering) {
            self.streams.request_watermark(now, Stream::Results, before.at);
        }
    }

    /// Whether a consumer must wait. The effects in their stream wait until the past events have shown which instances need them.
    pub(super) fn waits_for_recovery(&self, source: Source) -> bool {
        source == Source::Commands && (self.streams.reads_past_events() || self.recovery.has_unmarked)
    }

    /// Whether the consumer of the events has yet to learn what the lost runner had read.
    fn awaits_previous_owner(&self) -> bool {
        self.sagas.past.before.is_none() && self.streams.reads_past_events()
    }

    pub(super) fn recovery_deadline(&self) -> Option<Mono> {
        let deadline = self.recovery.has_unmarked.then_some(Mono::ZERO).or(self.recovery.deadline());
        deadline.filter(|_| !self.awaits_previous_owner())
    }

    /// Before the schedules continue: their earlier occurrences cannot be repeated.
    pub(super) fn list_lost_occurrences(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        let schedules = self.schedules.of_sagas().map(|(key, saga)| (&key.tenant, &key.schedule, saga));
        Recovery::list_lost_occurrences(now, &mut self.sagas, schedules, cx)
    }

    /// Whether the instances have got all messages of the streams from before the loss of the store.
    pub(super) fn has_read_all_old_input(&self, now: Now) -> bool {
        let has_old_results = self
            .sagas
            .past
            .before
            .is_some_and(|before| self.streams.watermark(now, Stream::Results) < before.at);

        !self.streams.reads_past_events() && !has_old_results && self.fairness.messages() == 0
    }

    pub(super) fn on_recovery_due(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        if self.awaits_previous_owner() {
            return Ok(());
        }

        let has_read_all = self.has_read_all_old_input(now);
        let was_recovering = self.sagas.past.is_recovering;
        self.recovery.step(now, &mut self.sagas, has_read_all, &self.dead_letters, cx)?;

        let has_ended = was_recovering && !self.sagas.past.is_recovering;
        if has_ended || (has_read_all && self.migrations.awaits_old_input) {
            self.migrations.scan_again();
        }
        Ok(())
    }

    /// Before the sagas get an event: it may show how a command ended, or that an instance had finished.
    pub(super) fn learn_from_event(
        &mut self,
        now: Now,
        message: &EventMessage,
        raw: &NewDeadLetter<'_>,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let version = old_version(&self.sagas, raw.stream_seq, raw.headers);
        let stored_at = raw.stored_at.unwrap_or(now.wall);
        match self.recovery.on_event(
            now,
            &mut self.sagas,
            (message, raw.stream_seq, stored_at),
            version,
            cx,
        )? {
            Learned::Nothing => {}
            Learned::Outcome(ended) => cx.then(Input::SagaReceived(Incoming::WorkEnded(ended))),
            Learned::Finished(finished) => {
                // No operator has to decide about its effects.
                for id in &finished.effects {
                    effect_cx(cx, |cx| self.effects.remove_undecided(&message.tenant, id, cx))?;
                }
                self.on_requested(now, finished.requests, cx);
            }
        }
        Ok(())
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
            Recovery::note_response(&mut self.sagas, result, cx);
            self.on_effect_settled(now);
        }
        Ok(())
    }

    /// Handles a requested effect that may have been called before the store was lost.
    pub(super) fn on_maybe_called(
        &mut self,
        now: Now,
        command: &EffectCommand,
        arrival: Arrival,
        is_held: bool,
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
                cx.then(Input::Work(Box::new(WorkRequest::of_entry(
                    Entry::effect(saga.clone(), command),
                    is_held,
                ))));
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
        instance.rebuild.is_some() && instance.works.iter().all(|work| work.id != result.command_id)
    }))
}
