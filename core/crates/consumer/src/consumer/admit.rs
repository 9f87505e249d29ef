//! Admission: decides whether a delivery is the next message to apply, was applied before, or follows a gap.

use super::registry::{faults, invariants, marks};
use super::tenants::DeliveryClass;
use super::{CheckpointedConsumer, Delivery, MessageFingerprint, Output, Phase};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::time::Now;

/// What the caller must do with a delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// It is the next message: apply it, and call [`CheckpointedConsumer::applied`] or
    /// [`CheckpointedConsumer::dead_lettered`] in the same turn.
    Apply(AdmittedDelivery),
    /// Nothing: it was applied before, or an earlier message is missing.
    Drop,
}

/// What is needed of a delivery to settle it after it was applied. Only [`CheckpointedConsumer::admit`] creates it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmittedDelivery {
    pub(super) stream_seq: u64,
    pub(super) fingerprint: MessageFingerprint,
    pub(super) ack: String,
}

impl AdmittedDelivery {
    fn of(delivery: &Delivery) -> Self {
        let Delivery { subject, payload, stream_seq, stored_at_ns, ack, .. } = delivery;
        let fingerprint = MessageFingerprint::of(subject, payload, Some(*stored_at_ns));
        Self { stream_seq: *stream_seq, fingerprint, ack: ack.clone() }
    }
}

impl CheckpointedConsumer {
    /// Decides what to do with a delivery.
    pub fn admit<I>(&mut self, now: Now, delivery: &Delivery, cx: &mut Cx<'_, I, Output>) -> Admission {
        let bound = match &mut self.phase {
            Phase::Bound(bound) if bound.generation == delivery.generation => bound,
            Phase::Bound(_) | Phase::Unbound(_) | Phase::Stopped => {
                cx.mark(marks::CONSUMER_STALE_GENERATION);
                // Injected fault: the dropped delivery is acknowledged.
                if self.config.faults.has(faults::CONSUMER_ACKS_OLD_GENERATION) {
                    cx.emit(Output::Ack { ack: delivery.ack.clone() });
                }
                return Admission::Drop;
            }
        };
        bound.count_delivery(now);

        // If a delivery was lost, a new binding starts again after the checkpoint, without waiting for an ack timeout.
        let skipped = delivery.consumer_seq != bound.next_consumer_seq;
        // Injected faults: the gap is ignored, or the dropped delivery is acknowledged.
        if skipped && !self.config.faults.has(faults::CONSUMER_IGNORE_GAP) {
            cx.mark(marks::CONSUMER_GAP);
            if self.config.faults.has(faults::CONSUMER_ACK_AFTER_GAP) {
                cx.emit(Output::Ack { ack: delivery.ack.clone() });
            }
            self.rebind_later(now, 1);
            return Admission::Drop;
        }

        bound.next_consumer_seq = delivery.consumer_seq + 1;
        self.pending = delivery.pending;
        self.silent_reuses = 0;

        // While deliveries are counted, a tick pulls the next message after this one was applied.
        if self.delivery_count.is_none() {
            self.fetch(now, cx);
        }

        let ack = || Output::Ack { ack: delivery.ack.clone() };
        match self.classify(delivery) {
            DeliveryClass::Next => Admission::Apply(AdmittedDelivery::of(delivery)),
            DeliveryClass::Seen => {
                cx.mark(marks::CONSUMER_DUPLICATE);
                cx.emit(ack());
                Admission::Drop
            }
            DeliveryClass::Foreign => {
                cx.mark(marks::CONSUMER_FOREIGN);
                self.checkpoint.move_to(delivery.stream_seq, AdmittedDelivery::of(delivery).fingerprint);
                self.stage_checkpoint(cx);
                cx.emit(ack());
                self.check_end_of_past_events(delivery.pending, cx);
                Admission::Drop
            }
            DeliveryClass::CaughtUp => self.caught_up(cx),
        }
    }

    /// A delivery was applied: the checkpoint advances in the same commit, and the ack is sent after it.
    ///
    /// # Errors
    /// [`Halt::Broken`] when deliveries are applied out of order.
    pub fn applied<I>(&mut self, admitted: AdmittedDelivery, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        self.advance(&admitted, cx)?;
        cx.emit(Output::Ack { ack: admitted.ack });
        Ok(())
    }

    /// A delivery became a dead letter: the checkpoint advances in the same commit, then the broker is told not to
    /// deliver it again.
    ///
    /// # Errors
    /// [`Halt::Broken`] when deliveries are stored out of order.
    pub fn dead_lettered<I>(
        &mut self,
        admitted: AdmittedDelivery,
        reason: &str,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        self.advance(&admitted, cx)?;
        cx.emit(Output::Term { ack: admitted.ack, reason: reason.to_owned() });
        Ok(())
    }

    /// Stages the checkpoint if it has advanced. After the first call, the machine must call this at the end of every turn:
    /// the checkpoint is no longer staged for each message.
    pub fn finish_turn<I>(&mut self, cx: &mut Cx<'_, I, Output>) {
        let has_advanced = self.unstaged == Some(true);
        // `Some` tells `advance` to leave the staging to this function.
        self.unstaged = Some(false);
        if has_advanced {
            self.stage_checkpoint(cx);
        }
    }

    /// Moves the checkpoint to a settled message. While tenants catch up, their position moves instead.
    fn advance<I>(&mut self, admitted: &AdmittedDelivery, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        let stream_seq = admitted.stream_seq;
        if let Some(catch_up) = &self.members.catch_up {
            invariant!(
                stream_seq > catch_up.seq,
                invariants::CONSUMER_2,
                "message {stream_seq} was applied after {}",
                catch_up.seq
            );
            self.advance_catch_up(stream_seq, cx);
            return Ok(());
        }

        let before = self.checkpoint.seq;
        invariant!(
            stream_seq > before,
            invariants::CONSUMER_2,
            "message {stream_seq} was applied after {before}"
        );
        self.checkpoint.move_to(stream_seq, admitted.fingerprint);

        // Injected fault: the checkpoint is not staged for every second sequence.
        let omit_checkpoint =
            self.config.faults.has(faults::CONSUMER_CHECKPOINT_LATE) && stream_seq.is_multiple_of(2);
        match &mut self.unstaged {
            _ if omit_checkpoint => {}
            Some(is_unstaged) => *is_unstaged = true,
            None => self.stage_checkpoint(cx),
        }

        self.check_end_of_past_events(self.pending, cx);
        Ok(())
    }
}
