//! A consumer through which a mirror or a source reads.
//!
//! The copying stream reads the messages directly. The consumer selects them, and counts them as delivered and acked
//! afterwards, so that a stream with interest retention keeps them until then.

use super::{Consumer, Next};
use crate::jetstream::api::ReplayPolicy;
use crate::jetstream::log::Log;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;

impl Consumer {
    /// The first field of the configuration that reading directly would not obey.
    pub(in crate::jetstream) fn unsupported_for_copies(&self) -> Option<&'static str> {
        let fields = [
            (self.config.headers_only, "headers_only"),
            (self.config.replay_policy == ReplayPolicy::Original, "replay_policy"),
            (self.config.rate_limit_bits_per_s > 0, "rate_limit_bps"),
            (self.config.inactive_threshold_ns > 0, "inactive_threshold"),
        ];
        fields.into_iter().find_map(|(is_set, field)| is_set.then_some(field))
    }

    /// The first message at or after `from` that this consumer wants, and that is not acked.
    pub(in crate::jetstream) fn first_unacked(&self, log: &Log, txn: &dyn ReadTxn, from: u64) -> Option<u64> {
        let pending = self.pending.range(from..).next().map(|(seq, _)| *seq);
        let chosen = || self.last_per_subject.as_ref()?.seqs.range(from..).next().copied();
        pending.or_else(chosen).or_else(|| log.next_matching(txn, &self.filters, from.max(self.next_new())))
    }

    /// Delivers and acks all messages up to `last`. Returns the settled sequences.
    pub(in crate::jetstream) fn ack_copied(
        &mut self,
        last: u64,
        log: &Log,
        txn: &dyn ReadTxn,
        now: Now,
    ) -> Vec<u64> {
        let mut settled = Vec::new();
        if let Some((&seq, delivery)) = self.pending.range(..=last).next_back() {
            settled.extend(self.on_ack(seq, delivery.consumer_seq, now).unwrap_or_default());
        }

        while let Next::New(seq) = self.next(log, txn)
            && seq <= last
        {
            let (consumer_seq, _) = self.record_delivery(seq, now);
            settled.extend(self.on_ack(seq, consumer_seq, now).unwrap_or_default());
        }
        settled
    }
}
