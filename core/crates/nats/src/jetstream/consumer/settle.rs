//! Settles, redelivers or gives up deliveries, and handles removed messages.
//!
//! The ack floor moves as on the original server. If the delivery directly above it is settled, it moves to just below
//! the next pending delivery. If nothing is pending, it moves to the last delivery. So an exhausted message stops the
//! ack floor until nothing is pending.

use super::{Consumer, Notice, Pending, Wait, plus_ns};
use crate::jetstream::api::{AckPolicy, SequencePair};
use crate::jetstream::log::Log;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now};

/// Maximum number of exhausted messages that are remembered and counted. The lowest sequences are forgotten first.
const EXHAUSTED_MAX: usize = 1024;

impl Consumer {
    /// Settles a message that was acked, terminated or removed. If the message is not pending, the ack floor does not move.
    pub(in crate::jetstream) fn settle(&mut self, seq: u64) {
        if self.exhausted.remove(&seq) {
            self.changed = true;
        }
        if let Some(delivery) = self.take_pending(seq) {
            self.raise_floor(seq, delivery.consumer_seq);
            self.changed = true;
        }
    }

    /// Moves the ack floor after this delivery was settled, by the rule in the module's header.
    fn raise_floor(&mut self, seq: u64, consumer_seq: u64) {
        match self.pending.first_key_value() {
            None => self.floor = self.delivered(),
            Some((next, delivery)) if consumer_seq == self.floor.consumer_seq + 1 && seq < *next => {
                self.floor = SequencePair { consumer_seq: delivery.consumer_seq - 1, stream_seq: next - 1 };
            }
            Some(_) => return,
        }
        self.exhausted = self.exhausted.split_off(&(self.floor.stream_seq + 1));
    }

    /// The client rejected a delivery: the message is redelivered at once or after a delay. A message in the redelivery
    /// queue stays there, unless the client asks for a delay. Returns whether the delivery was pending.
    pub(in crate::jetstream) fn nak(
        &mut self,
        seq: u64,
        consumer_seq: u64,
        delay_ns: Option<u64>,
        now: Now,
    ) -> bool {
        let is_outstanding = self.floor.consumer_seq < consumer_seq && consumer_seq < self.next_delivery;
        if !is_outstanding {
            return false;
        }
        let Some(wait) = self.pending.get(&seq).map(|delivery| delivery.wait) else { return false };

        match (delay_ns, wait) {
            (Some(delay_ns), Wait::Until(_) | Wait::Queued(_)) => {
                self.delivered_at = Some(now.wall);
                self.wait_until(seq, plus_ns(now.mono, delay_ns));
            }
            (None, Wait::Until(_)) => self.enqueue(seq),
            (None, Wait::Queued(_)) => {}
        }
        true
    }

    /// The client needs more time: the ack wait starts again. A message in the redelivery queue stays there.
    pub(in crate::jetstream) fn extend(&mut self, seq: u64, now: Now) {
        let Some(delivery) = self.pending.get(&seq) else { return };
        self.delivered_at = Some(now.wall);
        match delivery.wait {
            Wait::Until(_) => self.wait_until(seq, plus_ns(now.mono, self.ack_wait_ns(delivery.deliveries))),
            Wait::Queued(_) => {}
        }
    }

    /// Ends the ack wait of a pending delivery.
    pub(in crate::jetstream) fn end_ack_wait(&mut self, seq: u64) {
        if self.pending.get(&seq).is_some_and(|delivery| matches!(delivery.wait, Wait::Until(_))) {
            self.repeat_or_exhaust(seq);
        }
    }

    /// Ends all ack waits. The messages are redelivered in stream order, or given up.
    pub(super) fn end_ack_waits(&mut self) {
        let mut waiting: Vec<u64> = self.due.iter().map(|(_, seq)| *seq).collect();
        waiting.sort_unstable();
        for seq in waiting {
            self.repeat_or_exhaust(seq);
        }
    }

    /// Handles the ack waits that have ended. The messages are redelivered in stream order, or given up.
    pub(in crate::jetstream) fn expire_ack_waits(&mut self, now: Mono) {
        let mut expired: Vec<u64> =
            self.due.iter().take_while(|(at, _)| *at <= now).map(|(_, seq)| *seq).collect();
        expired.sort_unstable();
        if !expired.is_empty() {
            self.idle_since = now;
        }
        for seq in expired {
            self.repeat_or_exhaust(seq);
        }
    }

    /// Puts a message whose ack wait has ended into the redelivery queue, or gives it up.
    ///
    /// As on the original server, this check counts redeliveries, but at least one. So a redelivered message first goes
    /// to the redelivery queue, and [`next`](Self::next) gives it up there.
    fn repeat_or_exhaust(&mut self, seq: u64) {
        let counted =
            self.pending.get(&seq).map_or(0, |delivery| delivery.deliveries.saturating_sub(1).max(1));
        if counted >= self.deliveries_max() {
            self.exhaust(seq, counted);
        } else {
            self.enqueue(seq);
        }
    }

    /// The number of deliveries of a pending message, if no further one is allowed.
    pub(super) fn reached_max_deliver(&self, seq: u64) -> Option<u64> {
        let deliveries = self.pending.get(&seq)?.deliveries;
        (deliveries >= self.deliveries_max()).then_some(deliveries)
    }

    fn deliveries_max(&self) -> u64 {
        u64::try_from(self.config.max_deliver).unwrap_or(u64::MAX)
    }

    /// Gives up a message: it stays in the stream, but this consumer never delivers it again. The ack floor does not
    /// move. No advisory is published if the message had more deliveries than a lowered `max_deliver` allows.
    pub(super) fn exhaust(&mut self, seq: u64, deliveries: u64) {
        if self.take_pending(seq).is_some() && deliveries == self.deliveries_max() {
            self.notices.push(Notice::Exhausted { stream_seq: seq, deliveries });
        }
        self.exhausted.insert(seq);
        if self.exhausted.len() > EXHAUSTED_MAX {
            self.exhausted.pop_first();
        }
        self.changed = true;
    }

    /// Moves a pending delivery to the end of the redelivery queue.
    fn enqueue(&mut self, seq: u64) {
        let Some(delivery) = self.take_pending(seq) else { return };
        let place = self.queue.last_key_value().map_or(0, |(place, _)| place + 1);
        self.queue.insert(place, seq);
        self.pending.insert(seq, Pending { wait: Wait::Queued(place), ..delivery });
        self.changed = true;
    }

    pub(super) fn wait_for_ack(&mut self, seq: u64, consumer_seq: u64, deliveries: u64, now: Now) {
        let at = plus_ns(now.mono, self.ack_wait_ns(deliveries));
        self.pending.insert(seq, Pending { consumer_seq, deliveries, wait: Wait::Until(at) });
        self.due.insert((at, seq));
    }

    /// Sets the end of the ack wait of a pending delivery. It leaves the redelivery queue.
    pub(super) fn wait_until(&mut self, seq: u64, at: Mono) {
        let Some(delivery) = self.take_pending(seq) else { return };
        self.pending.insert(seq, Pending { wait: Wait::Until(at), ..delivery });
        self.due.insert((at, seq));
        self.changed = true;
    }

    /// Removes a pending delivery, together with its ack wait or its place in the redelivery queue.
    pub(super) fn take_pending(&mut self, seq: u64) -> Option<Pending> {
        let delivery = self.pending.remove(&seq)?;
        match delivery.wait {
            Wait::Until(at) => {
                self.due.remove(&(at, seq));
            }
            Wait::Queued(place) => {
                self.queue.remove(&place);
            }
        }
        Some(delivery)
    }

    /// Moves the end of all ack waits, after a change of the configured ack wait.
    pub(super) fn shift_ack_waits(&mut self, added_ns: i128) {
        let waits = std::mem::take(&mut self.due);
        for (at, seq) in waits {
            let shifted = (i128::from(at.as_ns()) + added_ns).max(0);
            self.wait_until(seq, Mono::from_ns(u64::try_from(shifted).unwrap_or(u64::MAX)));
        }
    }

    /// Counts a new message if the consumer wants it. Returns whether it does.
    pub(in crate::jetstream) fn on_stored(&mut self, seq: u64, subject: &str) -> bool {
        let is_wanted = seq >= self.next_new() && self.filters.matches(subject);
        if is_wanted {
            self.num_pending += 1;
        }
        is_wanted
    }

    /// Settles a message that was removed. The client is not told.
    pub(in crate::jetstream) fn on_removed(&mut self, seq: u64, subject: &str, now: Now) {
        self.subtract_pending(seq, subject);
        if self.pending.contains_key(&seq) || self.exhausted.contains(&seq) {
            self.acked_at = Some(now.wall);
        }
        self.note_removal(seq);
        let Some(delivery) = self.pending.get(&seq).copied() else { return self.settle(seq) };
        match self.config.ack_policy {
            AckPolicy::None | AckPolicy::Explicit => self.settle(seq),
            // Like an ack of this message: all earlier deliveries are settled too.
            AckPolicy::All | AckPolicy::FlowControl => drop(self.settle_all(seq, delivery.consumer_seq)),
        }
    }

    /// Removes a message that was never delivered from the count.
    pub(in crate::jetstream) fn subtract_pending(&mut self, seq: u64, subject: &str) {
        let is_chosen = self.last_per_subject.as_mut().is_some_and(|chosen| chosen.seqs.remove(&seq));
        if is_chosen || (seq >= self.next_new() && self.filters.matches(subject)) {
            self.num_pending -= 1;
        }
    }

    /// Notes an advisory, if the delivery of the removed message is pending.
    pub(super) fn note_removal(&mut self, seq: u64) {
        let Some(Pending { consumer_seq, deliveries, .. }) = self.pending.get(&seq).copied() else { return };
        // As on the original server, this counts redeliveries, but at least one.
        let deliveries = deliveries.saturating_sub(1).max(1);
        self.notices.push(Notice::Removed { stream_seq: seq, consumer_seq, deliveries });
    }

    /// The client acked or terminated a delivery. Returns the settled sequences, or `None` if the message was never
    /// delivered.
    pub(in crate::jetstream) fn on_ack(&mut self, seq: u64, consumer_seq: u64, now: Now) -> Option<Vec<u64>> {
        if seq >= self.next_seq {
            return None;
        }
        match self.config.ack_policy {
            AckPolicy::None | AckPolicy::Explicit => {
                self.acked_at = Some(now.wall);
                self.settle(seq);
                Some(vec![seq])
            }
            AckPolicy::All | AckPolicy::FlowControl => {
                let is_settled = consumer_seq <= self.floor.consumer_seq || seq <= self.floor.stream_seq;
                if is_settled {
                    return Some(Vec::new());
                }
                self.acked_at = Some(now.wall);
                Some(self.settle_all(seq, consumer_seq))
            }
        }
    }

    /// Settles a delivery and all earlier ones.
    fn settle_all(&mut self, seq: u64, consumer_seq: u64) -> Vec<u64> {
        let mut settled: Vec<u64> = self.pending.range(..seq).map(|(seq, _)| *seq).collect();
        settled.push(seq);
        for seq in &settled {
            self.take_pending(*seq);
        }

        // The number comes from the client, and the ack floor must not pass the last delivery.
        let consumer_seq = consumer_seq.min(self.next_delivery - 1);
        self.floor = SequencePair { consumer_seq, stream_seq: seq };
        self.exhausted = self.exhausted.split_off(&(seq + 1));
        self.changed = true;
        settled
    }

    /// The time since the last delivery of a pending message.
    pub(in crate::jetstream) fn ack_time_ns(&self, seq: u64, now: Now) -> Option<u64> {
        let delivery = self.pending.get(&seq)?;
        Some(match delivery.wait {
            Wait::Until(at) => {
                let sent_ns = at.as_ns().saturating_sub(self.ack_wait_ns(delivery.deliveries));
                now.mono.as_ns().saturating_sub(sent_ns)
            }
            Wait::Queued(_) => 0,
        })
    }

    /// Restarts at a sequence, with nothing pending.
    pub(in crate::jetstream) fn reset(&mut self, seq: u64, log: &Log, txn: &dyn ReadTxn) {
        self.pending.clear();
        self.due.clear();
        self.queue.clear();
        self.exhausted.clear();
        self.next_seq = seq;
        self.next_delivery = 1;
        self.floor = SequencePair { consumer_seq: 0, stream_seq: seq - 1 };
        self.delivered_at = None;
        self.acked_at = None;
        self.scanned_to = 0;
        self.changed = true;
        self.recount(log, txn);
    }
}
