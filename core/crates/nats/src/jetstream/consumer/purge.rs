//! What a purge does to a consumer.
//!
//! | purged messages | result |
//! |---|---|
//! | all messages that the consumer wants, up to some sequence | position and ack floor move past the purged messages |
//! | some of them, but its filters match other subjects too | the position moves at least to the first message of the stream |
//! | none of them | no effect |
//!
//! As on the original server, a purge that removes nothing also moves the position: past the messages that were
//! scanned and do not match. Messages in the redelivery queue get a new ack wait, because the original server forgets
//! that they were waiting for redelivery.
//!
//! One difference is intended. If the filters match other subjects too, the original server keeps purged messages as
//! pending until their ack wait ends, or moves the ack floor above pending messages. Here purged messages are settled
//! at once, and the ack floor stays below the pending ones.

use super::{Consumer, plus_ns};
use crate::jetstream::log::{Filters, Log};
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::subject::Filter;

/// Messages that were purged together.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(in crate::jetstream) struct Purge<'a> {
    /// The purged sequences, in ascending order.
    pub(in crate::jetstream) seqs: &'a [u64],
    /// The purged subjects; `None` for all subjects.
    pub(in crate::jetstream) filter: Option<&'a Filter>,
    /// Whether an advisory is published if the purge removed a single message that was pending. The original server
    /// does this for some purges only.
    pub(in crate::jetstream) needs_advisory: bool,
}

impl Consumer {
    /// Handles a purge. Each purged message must already be [subtracted](Self::subtract_pending) from the count.
    pub(in crate::jetstream) fn on_purged(
        &mut self,
        purge: &Purge<'_>,
        log: &Log,
        txn: &dyn ReadTxn,
        now: Now,
    ) {
        if let [seq] = purge.seqs
            && purge.needs_advisory
            && self.needs_advisory(purge.filter)
        {
            self.note_removal(*seq);
        }

        let pending_before = self.pending.len();
        let before = (self.next_seq, self.floor, pending_before);
        match purge.filter {
            None => self.move_past(log.first_seq(), log, now),
            Some(filter) if self.filters.within(filter) => {
                let purged = Filters::new(vec![filter.clone()]);
                self.move_past(log.next_matching(txn, &purged, 0).unwrap_or(log.last_seq() + 1), log, now);
            }
            Some(filter) if self.filters.cover(filter) => self.move_to(log.first_seq(), now),
            // The consumer does not want these subjects, but it may have delivered such messages before its filters
            // were changed.
            Some(_) => {
                purge.seqs.iter().for_each(|seq| self.settle(*seq));
                return;
            }
        }

        purge.seqs.iter().for_each(|seq| self.settle(*seq));
        if self.pending.is_empty() {
            self.floor = self.delivered();
        }
        if self.pending.len() < pending_before {
            self.acked_at = Some(now.wall);
        }
        self.changed |= before != (self.next_seq, self.floor, self.pending.len());
    }

    /// Whether the purge concerns this consumer. As on the original server, the purge's filter is compared as if it were
    /// a plain subject.
    fn needs_advisory(&self, purged: Option<&Filter>) -> bool {
        self.filters.is_everything() || purged.is_some_and(|purged| self.filters.matches(purged.as_str()))
    }

    /// Moves the consumer to `start`: no message that it wants is left below.
    fn move_past(&mut self, start: u64, log: &Log, now: Now) {
        self.move_to(start, now);

        let removed: Vec<u64> = self.pending.range(..start).map(|(seq, _)| *seq).collect();
        for seq in removed.into_iter().filter(|seq| !log.contains(*seq)) {
            if let Some(delivery) = self.take_pending(seq) {
                self.floor.consumer_seq = self.floor.consumer_seq.max(delivery.consumer_seq);
            }
        }

        // The ack floor follows, but stays below the first pending message.
        if let Some((next, _)) = self.pending.first_key_value() {
            self.floor.stream_seq = self.floor.stream_seq.max((start - 1).min(next - 1));
        }
    }

    /// Moves the position at least to `start`. Messages in the redelivery queue get a new ack wait: see the module's header.
    fn move_to(&mut self, start: u64, now: Now) {
        self.next_seq = self.next_seq.max(self.scanned_to).max(start);
        for seq in std::mem::take(&mut self.queue).into_values() {
            let Some(deliveries) = self.pending.get(&seq).map(|pending| pending.deliveries) else { continue };
            self.wait_until(seq, plus_ns(now.mono, self.ack_wait_ns(deliveries)));
        }
    }
}
