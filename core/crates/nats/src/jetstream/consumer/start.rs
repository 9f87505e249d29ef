//! The first message that a consumer delivers, from its deliver policy.

use super::{Consumer, LastPerSubject};
use crate::jetstream::api::{ApiError, ConsumerConfig, DeliverPolicy};
use crate::jetstream::error::error;
use crate::jetstream::log::{Filters, Log};
use crate::jetstream::stream::Stream;
use crate::jetstream::timestamp;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Wall;
use std::collections::BTreeSet;

/// The first sequence to deliver. For `LastPerSubject`, also the sequences to deliver, one for each subject.
pub(super) fn start(
    config: &ConsumerConfig,
    filters: &Filters,
    stream: &Stream,
    txn: &dyn ReadTxn,
) -> (u64, Option<LastPerSubject>) {
    let log = &stream.log;
    let first = log.first_seq().max(1);
    let last = log.last_seq();
    let from = |seq: u64| (seq.max(first), None);

    match config.deliver_policy {
        DeliverPolicy::All => from(first),
        DeliverPolicy::New => from(last + 1),
        DeliverPolicy::ByStartSequence => from(config.opt_start_seq.unwrap_or(1)),
        DeliverPolicy::ByStartTime => from(start_at_time(filters, log, txn, start_time(config))),
        DeliverPolicy::Last => from(log.last_matching(txn, filters).unwrap_or(first)),
        // With one message for each subject, every message is the last one on its subject.
        DeliverPolicy::LastPerSubject if stream.config.max_msgs_per_subject == 1 => from(first),
        DeliverPolicy::LastPerSubject => {
            let last_of_each = log.by_subject(txn, filters, |last: &mut u64, seq| *last = seq);
            let seqs: BTreeSet<u64> = last_of_each.into_values().collect_tree();
            match seqs.first() {
                Some(seq) => (*seq, Some(LastPerSubject { chosen_from: last, seqs })),
                // As on the original server, the position points to the last message, although it does not match.
                None => from(last),
            }
        }
    }
}

/// The first message that was stored at this time or later. As on the original server, the position may then move to
/// the first message of one of the filters, if that message comes later and is not the last one of the stream.
fn start_at_time(filters: &Filters, log: &Log, txn: &dyn ReadTxn, at: Wall) -> u64 {
    let last = log.last_seq();
    let seq = first_stored_at(log, at);
    let firsts = filters.each().filter_map(|filter| log.next_matching(txn, &filter, 0));
    let first_match = firsts.filter(|first| *first >= seq).min();
    first_match.filter(|first_match| *first_match < last).unwrap_or(seq)
}

impl Consumer {
    /// The sequence to which a consumer can be reset. It must not be before the configured start.
    pub(in crate::jetstream) fn checked_reset_seq(
        &self,
        seq: Option<u64>,
        log: &Log,
    ) -> Result<u64, ApiError> {
        let refused = |why: &str| Err(error(400, 10_204, format!("invalid reset: {why}")));
        let Some(seq) = seq else { return Ok(self.floor.stream_seq + 1) };
        match self.config.deliver_policy {
            DeliverPolicy::All => Ok(seq),
            DeliverPolicy::ByStartSequence if seq < self.config.opt_start_seq.unwrap_or(0) => {
                refused("below start seq")
            }
            DeliverPolicy::ByStartTime if seq < first_stored_at(log, start_time(&self.config)) => {
                refused("below start time")
            }
            DeliverPolicy::ByStartSequence | DeliverPolicy::ByStartTime => Ok(seq),
            DeliverPolicy::Last | DeliverPolicy::New | DeliverPolicy::LastPerSubject => {
                refused("not allowed")
            }
        }
    }
}

fn start_time(config: &ConsumerConfig) -> Wall {
    config.opt_start_time.as_deref().and_then(timestamp::parse).unwrap_or_default()
}

fn first_stored_at(log: &Log, at: Wall) -> u64 {
    log.iter().find(|(_, meta)| meta.stored_at >= at).map_or(log.last_seq() + 1, |(seq, _)| seq)
}
