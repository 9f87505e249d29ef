//! The state of a consumer in the form of its row.

use super::{Consumer, Pending, Wait};
use crate::jetstream::record::{ConsumerState, PendingState};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::time::{Now, Wall};

impl Consumer {
    /// Takes the current state as the flushed one. The caller writes it to the table.
    pub(in crate::jetstream) fn flush(&mut self, now: Now) {
        self.flushed = self.state(now);
        self.changed = false;
        self.flush_due = None;
    }

    /// The current state, in the form of its row.
    pub(in crate::jetstream) fn state(&self, now: Now) -> ConsumerState {
        let due = |wait| match wait {
            Wait::Until(at) => {
                let remaining_ns = at.as_ns().saturating_sub(now.mono.as_ns());
                Wall::from_ms(now.wall.as_ms().saturating_add(remaining_ns.div_ceil(1_000_000)))
            }
            Wait::Queued(_) => now.wall,
        };
        let pending = self.pending.iter().map(|(seq, delivery)| {
            let Pending { consumer_seq, deliveries, wait } = *delivery;
            (*seq, PendingState { consumer_seq, deliveries, due: due(wait) })
        });

        ConsumerState {
            delivered: self.delivered(),
            ack_floor: self.floor,
            pending: pending.collect_tree(),
            exhausted: self.exhausted.clone(),
            last_per_subject: self.last_per_subject.clone().map(|chosen| (chosen.seqs, chosen.chosen_from)),
        }
    }
}
