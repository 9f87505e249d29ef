//! The description of a consumer for the API, and its row for the table.

use super::{Consumer, ConsumerRow};
use crate::jetstream::api::{ConsumerInfo, SequenceInfo, SequencePair, Storage};
use crate::jetstream::stream::{Stream, rfc3339_ns};
use cloudlysis_machine::time::{Now, Wall};

impl Consumer {
    pub(in crate::jetstream) fn row(&self, name: &str) -> ConsumerRow {
        let Self { config, created_ns, flushed, .. } = self;
        ConsumerRow {
            name: name.to_owned(),
            config: config.clone(),
            created_ns: *created_ns,
            state: flushed.clone(),
        }
    }

    /// The last delivery. As on the original server, a consumer without a row that has delivered nothing shows how far
    /// it has scanned the stream.
    fn reached(&self, is_durable: bool) -> SequencePair {
        match self.delivered() {
            SequencePair { consumer_seq: 0, stream_seq: 0 } if !is_durable => {
                SequencePair { consumer_seq: 0, stream_seq: self.scanned_to.saturating_sub(1) }
            }
            delivered => delivered,
        }
    }

    /// The description for the API. A consumer in memory, or of a memory stream, has no row.
    pub(in crate::jetstream) fn info(&self, stream: &Stream, name: &str, now: Now) -> ConsumerInfo {
        let is_durable = stream.config.storage == Storage::File && !self.config.mem_storage;
        let redelivered =
            self.pending.values().filter(|delivery| delivery.deliveries > 1).count() + self.exhausted.len();

        ConsumerInfo {
            stream_name: stream.config.name.clone(),
            name: name.to_owned(),
            created: rfc3339_ns(self.created_ns),
            config: self.config.clone(),
            delivered: sequence_info(self.reached(is_durable), self.delivered_at),
            ack_floor: sequence_info(self.floor, self.acked_at),
            num_ack_pending: self.pending.len() as u64,
            // As on the original server, messages that may be delivered only once are not counted.
            num_redelivered: if self.config.max_deliver == 1 { 0 } else { redelivered as u64 },
            num_waiting: self.pulls.len() as u64,
            num_pending: self.num_pending,
            cluster: None,
            push_bound: self.push.as_ref().is_some_and(|push| push.is_bound),
            paused: self.is_paused(),
            pause_remaining_ns: self.pause_ends.map_or(0, |at| at.as_ns().saturating_sub(now.mono.as_ns())),
            ts: now.wall.rfc3339(),
            priority_groups: self.group_state(),
        }
    }
}

fn sequence_info(position: SequencePair, at: Option<Wall>) -> SequenceInfo {
    let SequencePair { consumer_seq, stream_seq } = position;
    SequenceInfo { consumer_seq, stream_seq, last_active: at.map(Wall::rfc3339) }
}
