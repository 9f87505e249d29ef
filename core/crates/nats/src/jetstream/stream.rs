//! The state of a stream: its log, its message ids, its schedules and its consumers.

use super::Timer;
use super::api::{StreamConfig, StreamInfo, StreamState, ZERO_TIME};
use super::batch::Batch;
use super::consumer::Consumer;
use super::dedupe::MessageIds;
use super::expiry::Expiries;
use super::fast_batch::FastBatch;
use super::keep::Bodies;
use super::log::Log;
use super::rules::Rules;
use super::schedules::Schedules;
use super::upstream::Upstream;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::subject::Filter;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Stream {
    pub(super) config: StreamConfig,
    /// Parsed from the configuration.
    pub(super) rules: Rules,
    /// The stream is being restored and accepts no other messages. Not durable.
    pub(super) is_closed: bool,
    /// The name and this time together identify the stream. Durable.
    pub(super) created_ns: u64,
    /// Rebuilt from its runs and from the rows of later messages.
    pub(super) log: Log,
    /// Not durable.
    pub(super) bodies: Bodies,
    /// The streams it copies from, as configured. Their positions are rebuilt from the copies and from the stream's row.
    pub(super) upstreams: Vec<Upstream>,
    /// When refused copies are tried again. Not durable.
    pub(super) copy_retry_at: Option<Mono>,
    /// By id. Not durable.
    pub(super) batches: BTreeMap<String, Batch>,
    /// By id. Not durable.
    pub(super) fast_batches: BTreeMap<String, FastBatch>,
    /// Rebuilt from the rows of its messages.
    pub(super) expiries: Expiries,
    /// Rebuilt from the rows of its messages. The next time of a repeated schedule is durable.
    pub(super) schedules: Schedules,
    /// Rebuilt from the rows of its messages.
    pub(super) ids: MessageIds,
    /// The message id of the last message. Rebuilt from that message; lost if the message was removed.
    pub(super) last_msg_id: Option<Arc<str>>,
    /// Durable as of their last flush.
    pub(super) consumers: BTreeMap<Arc<str>, Consumer>,
}

impl Stream {
    pub(super) fn overlaps(&self, subjects: &[Filter]) -> bool {
        self.rules.subjects.iter().any(|filter| subjects.iter().any(|other| filter.overlaps(other)))
    }

    /// Removes a message from the indexes, if it is stored. Returns its subject.
    pub(super) fn remove_from_indexes(&mut self, txn: &dyn ReadTxn, seq: u64) -> Option<Arc<str>> {
        self.expiries.remove(seq);
        let subject = self.log.remove(txn, seq)?;
        self.schedules.remove_message(&subject, seq);
        Some(subject)
    }

    /// Remembers the message id of a sequence, if it has one.
    pub(super) fn remember_id(&mut self, id: Option<&str>, seq: u64, at: Wall) {
        let id: Option<Arc<str>> = id.map(Into::into);
        if self.config.duplicate_window_ns > 0
            && let Some(id) = &id
        {
            self.ids.insert(id.clone(), seq, at);
        }
        self.last_msg_id = id;
    }

    /// The next time when a message or a message id expires, a schedule or a refused copy is due, or a batch is abandoned.
    pub(super) fn next_due(&self, now: Now) -> Option<(Mono, Timer)> {
        let window = self.ids.due(self.config.duplicate_window_ns).map(|at| (at, Timer::DuplicateWindow));
        let by_wall_clock = [self.next_expiry(), window, self.next_schedule()].into_iter().flatten().min();
        let by_wall_clock = by_wall_clock
            .map(|(at, timer)| (now.mono.plus_ms(at.as_ms().saturating_sub(now.wall.as_ms())), timer));
        let batch_ends = self.batches.values().map(|batch| batch.ends);
        let fast_batch_ends = self.fast_batches.values().map(|batch| batch.ends);
        let by_batches = batch_ends.chain(fast_batch_ends).min().map(|at| (at, Timer::BatchIdle));
        let by_copies = self.copy_retry_at.map(|at| (at, Timer::Copying));
        [by_wall_clock, by_batches, by_copies].into_iter().flatten().min()
    }

    /// The stream as the API describes it, without message counts by subject and without the list of deleted sequences.
    pub(super) fn info(&self, now: Option<Wall>) -> StreamInfo {
        let first_seq = self.log.first_seq();
        let last_seq = self.log.last_seq();
        let messages = self.log.len() as u64;
        let time = |at: Option<Wall>| at.map_or_else(|| ZERO_TIME.into(), Wall::rfc3339);
        let num_deleted = if messages == 0 { 0 } else { last_seq + 1 - first_seq - messages };

        StreamInfo {
            config: self.config.clone(),
            created: rfc3339_ns(self.created_ns),
            cluster: None,
            state: StreamState {
                messages,
                bytes: self.log.bytes(),
                first_seq,
                last_seq,
                first_ts: time(self.log.first().map(|(_, meta)| meta.stored_at)),
                last_ts: time(self.log.last_at()),
                num_subjects: self.log.subject_count(),
                num_deleted,
                deleted: Vec::new(),
                subjects: BTreeMap::new(),
                consumer_count: self.consumers.len() as u64,
            },
            mirror: None,
            sources: Vec::new(),
            ts: now.map_or_else(|| ZERO_TIME.into(), Wall::rfc3339),
        }
    }
}

pub(super) fn rfc3339_ns(ns: u64) -> String {
    let stamp = jiff::Timestamp::from_nanosecond(i128::from(ns)).unwrap_or(jiff::Timestamp::MAX);
    format!("{stamp:.9}")
}
