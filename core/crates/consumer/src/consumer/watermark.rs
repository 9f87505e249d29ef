//! The watermark of a consumer: every message for it that was stored before this moment is applied.
//!
//! ```text
//! request ─► an early audit: what does the broker have for us now? ─► goal ─► all of it is applied ─► the watermark moves
//! ```
//!
//! A silent consumer proves nothing: its messages may be on their way, or lost. So the broker is asked. The watermark is
//! a moment of our monotonic clock, so it does not depend on the clock of the broker.
//!
//! A server that has lost its cluster can report an old end of the stream. So it must show that it leads (`lease`), and the counts
//! of the consumer must agree. With filters, a consumer may never reach the end, and then its counts decide alone. A cluster leaves two kinds of messages out of them:
//!
//! - deliveries that wait for a majority of the replicas of the consumer, and
//! - messages that the server of the consumer has not copied yet.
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
/// The pause between two audits while the leader has not heard all followers. That changes only with a heartbeat.
const UNCONFIRMED_PAUSE_MS: u64 = 100;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Watermark {
    /// The moment of the last goal that was reached before the current one.
    reached: Option<Mono>,
    goal: Option<Goal>,
    /// The last sequences of the stream, each with the latest moment at which no later message was stored. Oldest first.
    ends: VecDeque<(u64, Mono)>,
}

/// The beginning of an audit.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct AuditStart {
    pub(super) at: Mono,
    pub(super) generation: Token,
    /// The consumer sequence of the last delivery that had arrived.
    pub(super) received: u64,
}

/// What the broker had for us at an audit.
#[derive(Clone, PartialEq, Debug)]
struct Goal {
    start: AuditStart,
    /// No message after `last_seq` was stored before this moment. It is the start, unless the leader is in doubt.
    confirmed: Option<Mono>,
    /// The last sequence of the stream.
    last_seq: u64,
    /// `None` if the broker has no consumer, or has lost deliveries that we received.
    consumer: Option<Box<ConsumerFacts>>,
    /// The server of the consumer had all messages from before this moment.
    copied_until: Option<Mono>,
}

impl Watermark {
    fn stored_after(&self, seq: u64) -> Option<Mono> {
        self.ends.iter().rfind(|(last_seq, _)| *last_seq < seq).map(|(_, at)| *at)
    }

    fn add_end(&mut self, end: u64, at: Mono) {
        self.ends.retain(|(last_seq, _)| *last_seq < end);
        self.ends.push_back((end, at));
        if self.ends.len() > ENDS_MAX {
            self.ends.pop_front();
        }
    }
}

impl CheckpointedConsumer {
    /// A moment before which no message for this consumer is missing.
    #[must_use]
    pub fn watermark(&self) -> Option<Mono> {
        let watermark = self.watermark.as_ref()?;
        let by_goal = watermark.goal.as_ref().and_then(|goal| self.applied_until(goal));
        by_goal.max(watermark.reached)
    }

    /// Brings the next audit forward to `at`, so that the watermark can move there. Two such audits are at least
    /// `pause_ms` apart. Nothing changes while the messages that the last audit found are still arriving.
    pub fn request_watermark(&mut self, at: Mono, pause_ms: u64) {
        let reached = self.watermark();
        let is_catching_up = self.catch_up().is_some();
        let watermark = self.watermark.get_or_insert_default();
        let Phase::Bound(bound) = &mut self.phase else { return };

        let mut earliest = at;
        if let Some(Goal { start, confirmed, consumer, .. }) = &watermark.goal {
            // If all that was counted has arrived, only another audit can show that there is no more.
            let received = bound.next_consumer_seq - 1;
            let has_counted = consumer.as_ref().is_some_and(|consumer| received >= consumer.counted());
            let is_open = start.generation == bound.generation && reached < *confirmed;
            if is_open && (is_catching_up || !has_counted) {
                return;
            }

            let pause_ms =
                if *confirmed == Some(start.at) { pause_ms } else { pause_ms.max(UNCONFIRMED_PAUSE_MS) };
            earliest = earliest.max(start.at.plus_ms(pause_ms));
        }

        if let Audit::Due { at } = &mut bound.audit {
            *at = earliest.min(*at);
        }
    }

    /// A moment at which the message with this sequence was not stored yet, if an audit has shown one.
    #[must_use]
    pub fn stored_after(&self, seq: u64) -> Option<Mono> {
        self.watermark.as_ref()?.stored_after(seq)
    }

    /// Whether this is the delivery that comes next. Then all earlier messages are applied.
    #[must_use]
    pub fn is_next(&self, delivery: &Delivery) -> bool {
        let Phase::Bound(bound) = &self.phase else { return false };

        // A catch-up has narrower filters, so a delivery beyond the checkpoint may have passed messages of other tenants.
        let only_ends_catch_up = self.catch_up().is_some() && delivery.stream_seq > self.checkpoint.seq;
        bound.generation == delivery.generation
            && bound.next_consumer_seq == delivery.consumer_seq
            && !only_ends_catch_up
    }

    /// Records that the goal is reached, if it is. That can be seen only during the binding in which it was set.
    pub(super) fn keep_watermark(&mut self) {
        let reached = self.watermark();
        if let Some(watermark) = &mut self.watermark {
            watermark.reached = reached;
        }
    }

    /// The latest moment, up to the start of an audit, at which the server that has responded surely led the stream.
    pub(super) fn confirm_leader(&mut self, start: Mono, now: Mono, facts: &StreamFacts) -> Option<Mono> {
        // Injected fault: a server that calls itself the leader is believed.
        let replicas =
            facts.replicas.as_ref().filter(|_| !self.config.faults.has(faults::CONSUMER_TRUST_LEADER));
        let by_own_lease = replicas.map_or(Some(start), |replicas| self.lease.confirm(replicas, start, now));
        if facts.has_leader_lease { Some(start) } else { by_own_lease }
    }

    /// Makes what an audit found the next goal.
    pub(super) fn set_goal(&mut self, start: AuditStart, confirmed: Option<Mono>, facts: &StreamFacts) {
        self.keep_watermark();
        let Some(watermark) = &mut self.watermark else { return };
        if let Some(at) = confirmed {
            watermark.add_end(facts.last_seq, at);
        }

        let consumer = facts.consumer.clone().filter(|consumer| consumer.delivered >= start.received);
        let lag = consumer.as_ref().and_then(|consumer| consumer.lag);
        let copied_until = lag.and_then(|lag| watermark.stored_after(facts.last_seq.saturating_sub(lag) + 1));
        watermark.goal = Some(Goal { start, confirmed, last_seq: facts.last_seq, consumer, copied_until });
    }

    /// The moment before which this goal shows that every message for us is applied.
    fn applied_until(&self, goal: &Goal) -> Option<Mono> {
        // While tenants catch up, the checkpoint is ahead of their messages.
        if self.catch_up().is_some() {
            return None;
        }

        // The counts of the consumer are newer than the end of the stream, and they know about its filters.
        let faults = self.config.faults;
        let is_at_end = self.checkpoint.seq >= goal.last_seq;
        let consumer = match &goal.consumer {
            Some(consumer) if !(is_at_end && faults.has(faults::CONSUMER_TRUST_STREAM_END)) => consumer,
            Some(_) | None => return goal.confirmed.filter(|_| is_at_end),
        };
        let Phase::Bound(bound) = &self.phase else { return None };
        if bound.generation != goal.start.generation {
            return None;
        }

        let received = bound.next_consumer_seq - 1;
        let replicating = if faults.has(faults::CONSUMER_TRUST_DELIVERED) { 0 } else { consumer.replicating };
        if is_at_end && received >= consumer.counted().saturating_add(replicating) {
            return goal.confirmed;
        }

        // Redeliveries count as deliveries, so the sum alone could be reached too soon. A later delivery says what is left.
        let sent_max = consumer.delivered.saturating_add(replicating);
        let has_all = if consumer.pending == 0 {
            received >= sent_max
        } else {
            received > sent_max && self.pending == 0
        };
        goal.copied_until.filter(|_| has_all)
    }
}
