//! The end of the last outage of a stream: the election of its leader, or the restart of its only server.
//!
//! The broker reports it, so every process learns the same time, also one that starts later. A consumer that is only cut off
//! infers no outage: the stream may have stored messages all the time.
//!
//! Not persisted.

use super::{CheckpointedConsumer, StreamFacts};
use cloudlysis_machine::time::{Now, Wall};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Outage {
    /// By the clock of the broker.
    leader_since: Wall,
    /// The same, but not later than the moment at which it was first reported. The clock of the broker can be ahead.
    ended_at: Wall,
}

impl CheckpointedConsumer {
    /// Since when the stream can store messages again, if it had an outage.
    #[must_use]
    pub fn outage_ended_at(&self, now: Now) -> Option<Wall> {
        // Our clock may have been put back.
        self.outage.map(|outage| outage.ended_at).filter(|at| *at <= now.wall)
    }

    pub(super) fn note_outage(&mut self, now: Now, facts: &StreamFacts) {
        let Some(leader_since) = facts.leader_since else { return };
        if self.outage.is_some_and(|known| known.leader_since == leader_since) {
            return;
        }

        // A leader that is cut off still reports its own, earlier election.
        let known = self.outage_ended_at(now).unwrap_or_default();
        self.outage = Some(Outage { leader_since, ended_at: leader_since.min(now.wall).max(known) });
    }
}
