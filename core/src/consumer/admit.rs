//! Admission: decides whether a delivery is the next message to apply, was applied before, or follows a gap.

use super::tenants::DeliveryClass;
use super::{CheckpointedConsumer, Delivery, Effect, MessageFingerprint, Phase};
use crate::cx::Cx;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::invariant;
use crate::marks::Mark;
use crate::time::Now;

/// What the caller must do with a delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// It is the next message: apply it, and call [`CheckpointedConsumer::applied`] or
    /// [`CheckpointedConsumer::dead_lettered`] in the same turn.
    Apply(Admitted),
    /// Nothing: it was applied before, or an earlier message is missing.
    Drop,
}

/// What is needed of a delivery to settle it after it was applied. Only [`CheckpointedConsumer::admit`] creates it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Admitted {
    pub(super) stream_seq: u64,
    pub(super) fingerprint: MessageFingerprint,
    pub(super) ack: String,
}

impl Admitted {
    fn of(delivery: &Delivery) -> Self {
        let Delivery { subject, payload, stream_seq, stored_at_ns, ack, .. } = delivery;
        let fingerprint = MessageFingerprint::of(subject, payload, Some(*stored_at_ns));
        Self { stream_seq: *stream_seq, fingerprint, ack: ack.clone() }
    }
}

impl CheckpointedConsumer {
    /// Decides what to do with a delivery.
    pub fn admit<I>(&mut self, now: Now, delivery: &Delivery, cx: &mut Cx<'_, I, Effect>) -> Admission {
        let bound = match &mut self.phase {
            Phase::Bound(bound) => Some(bound).filter(|bound| bound.generation == delivery.generation),
            Phase::Unbound(_) | Phase::Stopped => None,
        };
        let Some(bound) = bound else {
            cx.mark(Mark::ConsumerStaleGeneration);
            return Admission::Drop;
        };
        bound.count_delivery(now);
        let skipped = delivery.consumer_seq != bound.next_consumer_seq;
        if skipped && !self.config.faults.has(InjectedFault::ConsumerIgnoreGap) {
            cx.mark(Mark::ConsumerGap);
            if self.config.faults.has(InjectedFault::ConsumerAckAfterGap) {
                cx.emit(Effect::Ack { ack: delivery.ack.clone() });
            }
            self.rebind_later(now, 1);
            return Admission::Drop;
        }
        bound.next_consumer_seq = delivery.consumer_seq + 1;
        self.pending = delivery.pending;
        self.fetch(now, cx);
        let ack = delivery.ack.clone();
        match self.classify(delivery) {
            DeliveryClass::Next => Admission::Apply(Admitted::of(delivery)),
            DeliveryClass::Seen => {
                cx.mark(Mark::ConsumerDuplicate);
                cx.emit(Effect::Ack { ack });
                Admission::Drop
            }
            DeliveryClass::Foreign => {
                cx.mark(Mark::ConsumerForeign);
                self.checkpoint.move_to(delivery.stream_seq, Admitted::of(delivery).fingerprint);
                self.stage_checkpoint(cx);
                cx.emit(Effect::Ack { ack });
                self.check_end_of_history(delivery.pending == 0, cx);
                Admission::Drop
            }
            DeliveryClass::CaughtUp => self.caught_up(cx),
        }
    }

    /// A delivery was applied: the checkpoint advances in the same commit, and the ack is sent after it.
    ///
    /// # Errors
    /// [`Halt::Broken`] when deliveries are applied out of order.
    pub fn applied<I>(&mut self, admitted: Admitted, cx: &mut Cx<'_, I, Effect>) -> Result<(), Halt> {
        self.advance(&admitted, cx)?;
        cx.emit(Effect::Ack { ack: admitted.ack });
        Ok(())
    }

    /// A delivery became a dead letter: the checkpoint advances in the same commit, then the broker is told not to
    /// deliver it again.
    ///
    /// # Errors
    /// [`Halt::Broken`] when deliveries are stored out of order.
    pub fn dead_lettered<I>(
        &mut self,
        admitted: Admitted,
        reason: &str,
        cx: &mut Cx<'_, I, Effect>,
    ) -> Result<(), Halt> {
        self.advance(&admitted, cx)?;
        cx.emit(Effect::Term { ack: admitted.ack, reason: reason.to_owned() });
        Ok(())
    }

    /// Stages the checkpoint if it has advanced. After the first call, the machine must call this at the end of every turn:
    /// the checkpoint is no longer staged for each message.
    pub(crate) fn finish_turn<I>(&mut self, cx: &mut Cx<'_, I, Effect>) {
        if self.unstaged.replace(false) == Some(true) {
            self.stage_checkpoint(cx);
        }
    }

    fn advance<I>(&mut self, admitted: &Admitted, cx: &mut Cx<'_, I, Effect>) -> Result<(), Halt> {
        let (before, stream_seq) = (self.checkpoint.seq, admitted.stream_seq);
        if let Some(catch_up) = &self.members.catch_up {
            invariant!(
                stream_seq > catch_up.seq,
                Consumer2,
                "message {stream_seq} was applied after {}",
                catch_up.seq
            );
            self.advance_catch_up(stream_seq, cx);
            return Ok(());
        }
        invariant!(stream_seq > before, Consumer2, "message {stream_seq} was applied after {before}");
        self.checkpoint.move_to(stream_seq, admitted.fingerprint);
        let omit_checkpoint =
            self.config.faults.has(InjectedFault::ConsumerCheckpointLate) && stream_seq.is_multiple_of(2);
        match &mut self.unstaged {
            _ if omit_checkpoint => {}
            Some(is_unstaged) => *is_unstaged = true,
            None => self.stage_checkpoint(cx),
        }
        self.check_end_of_history(self.pending == 0, cx);
        Ok(())
    }
}
