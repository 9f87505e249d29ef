//! The watermark of a consumer: every message for it that was stored before this moment is applied.
//!
//! ```text
//! request ─► an early audit: what does the broker have for us now? ─► goal ─► all of it is applied ─► the watermark moves
//! ```
//!
//! A silent consumer proves nothing: its messages may be on their way, or lost. So the broker is asked. The watermark is
//! a moment of our monotonic clock, so it does not depend on the clock of the broker.
//!
//! A server that has lost its cluster can report an old end of the stream. So the counts of the consumer decide, if it has any.
//! But a follower can report a new consumer as empty. So counts that are lower than those we have seen need a second audit.
//!
//! Only a consumer whose owner has requested a watermark keeps one. Not persisted. Limit: [`ENDS_MAX`].

use super::audit::Audit;
use super::registry::faults;
use super::{CheckpointedConsumer, ConsumerFacts, Delivery, Phase, StreamFacts};
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::Mono;
use std::collections::VecDeque;

/// How many earlier ends of the stream are remembered.
const ENDS_MAX: usize = 16;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Watermark {
    /// The moment of the last goal that was reached before the current one.
    reached: Option<Mono>,
    goal: Option<Goal>,
    /// The last sequences of the stream, each with the latest moment at which no later message was stored. Oldest first.
    ends: VecDeque<(u64, Mono)>,
    /// The last audit whose counts were too low.
    doubted: Option<AuditStart>,
}

/// The beginning of an audit.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct AuditStart {
    pub(super) at: Mono,
    pub(super) generation: Token,
    /// The consumer sequence of the last delivery that had arrived.
    pub(super) received: u64,
    /// How many more messages the broker had announced.
    pub(super) pending: u64,
}

/// What the broker had for us at an audit.
#[derive(Clone, PartialEq, Debug)]
struct Goal {
    start: AuditStart,
    /// The last sequence of the stream.
    last_seq: u64,
    /// `None` if the broker has no consumer, has lost deliveries that we received, or if its counts are doubted.
    consumer: Option<Box<ConsumerFacts>>,
}

impl Watermark {
    /// Whether the counts of an audit can be its goal. If they are too low twice, the announced messages were removed.
    fn believes(&mut self, start: AuditStart, consumer: &ConsumerFacts) -> bool {
        if consumer.delivered.saturating_add(consumer.pending) >= start.received.saturating_add(start.pending)
        {
            return true;
        }

        let earlier = self.doubted.replace(start);
        earlier.is_some_and(|earlier| AuditStart { at: start.at, ..earlier } == start)
    }
}

impl CheckpointedConsumer {
    /// A moment before which no message for this consumer is missing.
    #[must_use]
    pub fn watermark(&self) -> Option<Mono> {
        let watermark = self.watermark.as_ref()?;
        match &watermark.goal {
            Some(goal) if self.has_reached(goal) => Some(goal.start.at),
            Some(_) | None => watermark.reached,
        }
    }

    /// Brings the next audit forward to `at`, so that the watermark can move there. Two such audits are at least
    /// `pause_ms` apart. Nothing changes while the messages that the last audit found are still arriving.
    pub fn request_watermark(&mut self, at: Mono, pause_ms: u64) {
        let reached = self.watermark();
        let watermark = self.watermark.get_or_insert_default();
        let Phase::Bound(bound) = &mut self.phase else { return };

        let mut earliest = at;
        if let Some(Goal { start, .. }) = &watermark.goal {
            let is_arriving = start.generation == bound.generation && reached != Some(start.at);
            if is_arriving {
                return;
            }
            earliest = earliest.max(start.at.plus_ms(pause_ms));
        }

        if let Audit::Due { at } = &mut bound.audit {
            *at = earliest.min(*at);
        }
    }

    /// A moment at which the message with this sequence was not stored yet, if an audit has shown one.
    #[must_use]
    pub fn stored_after(&self, seq: u64) -> Option<Mono> {
        let ends = &self.watermark.as_ref()?.ends;
        ends.iter().rfind(|(last_seq, _)| *last_seq < seq).map(|(_, at)| *at)
    }

    /// Whether this is the delivery that comes next. Then all earlier messages are applied.
    #[must_use]
    pub fn is_next(&self, delivery: &Delivery) -> bool {
        let Phase::Bound(bound) = &self.phase else { return false };
        bound.generation == delivery.generation && bound.next_consumer_seq == delivery.consumer_seq
    }

    /// Records that the goal is reached, if it is. That can be seen only during the binding in which it was set.
    pub(super) fn keep_watermark(&mut self) {
        let reached = self.watermark();
        if let Some(watermark) = &mut self.watermark {
            watermark.reached = reached;
        }
    }

    /// Makes what an audit found the next goal.
    pub(super) fn set_goal(&mut self, start: AuditStart, facts: &StreamFacts) {
        self.keep_watermark();
        let Some(watermark) = &mut self.watermark else { return };

        let consumer = facts.consumer.clone().filter(|consumer| consumer.delivered >= start.received);
        let consumer = consumer.filter(|consumer| watermark.believes(start, consumer));
        watermark.goal = Some(Goal { start, last_seq: facts.last_seq, consumer });

        watermark.ends.retain(|(last_seq, _)| *last_seq < facts.last_seq);
        watermark.ends.push_back((facts.last_seq, start.at));
        if watermark.ends.len() > ENDS_MAX {
            watermark.ends.pop_front();
        }
    }

    /// Whether every message that the broker had for us at the audit of this goal is applied.
    fn has_reached(&self, goal: &Goal) -> bool {
        // While tenants catch up, the checkpoint is ahead of their messages.
        if self.catch_up().is_some() {
            return false;
        }

        // The counts of the consumer are newer than the end of the stream, and they know about its filters.
        let is_at_end = self.checkpoint.seq >= goal.last_seq;
        if is_at_end && self.config.faults.has(faults::CONSUMER_TRUST_STREAM_END) {
            return true;
        }

        let Some(consumer) = &goal.consumer else { return is_at_end };
        let Phase::Bound(bound) = &self.phase else { return false };
        if bound.generation != goal.start.generation {
            return false;
        }

        let received = bound.next_consumer_seq - 1;
        if consumer.pending == 0 {
            return received >= consumer.delivered;
        }

        // Redeliveries count as deliveries, so the sum alone could be reached too soon. A later delivery says what is left.
        let has_sum = received >= consumer.delivered.saturating_add(consumer.pending);
        (has_sum && is_at_end) || (received > consumer.delivered && self.pending == 0)
    }
}
