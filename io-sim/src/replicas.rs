//! Replication as clients of a cluster see it: who leads a stream, what is committed, what a lagging follower answers, and
//! what is on disk.
//!
//! ```text
//!              proposed ──quorum──► committed ──────────────► synced
//!  publisher    silence              ack                       survives a power loss
//!  meanwhile    error 10158 for the same message id, 10164 for the same subject
//!
//!  leader 1 ──┤ no leader: silence or 503, pulls and acks are lost ├── leader 2 (epoch + 1)
//!  follower   answers for a while with what it knew
//! ```
//!
//! There is only one log, the one of the engine. For each stream this module stores an epoch, a period without a leader, the
//! publishes that wait for a quorum, the earlier extents of the log, and the last synced sequence.
//!
//! Not here: votes, terms and the logs of single replicas. Clients see nothing of them but what is described above.

use crate::rng::Rng;
use cloudlysis_core::wire::headers::{NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MSG_ID};
use cloudlysis_core::wire::jetstream::err_code;
use cloudlysis_nats_core::jetstream::Publish;
use std::collections::{BTreeMap, VecDeque};

/// Number of earlier extents that are stored for one stream.
const EXTENTS_MAX: usize = 64;

/// The size of a stream at some time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extent {
    /// Number of stored messages.
    pub messages: u64,
    pub last_seq: u64,
}

/// Whether a stream has a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leader {
    Elected,
    /// There is no leader: requests are refused with a 503.
    Missing,
    /// There is no leader: requests get no response.
    Silent,
}

/// A publish that waits for its quorum.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Proposal {
    until_ns: u64,
    publish: Publish,
}

/// The replication state of one stream.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Asset {
    epoch: u64,
    /// Until when there is no leader, and whether requests are refused (otherwise they get no response).
    leaderless: Option<(u64, bool)>,
    proposals: Vec<Proposal>,
    extents: VecDeque<(u64, Extent)>,
    synced_seq: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replicas {
    assets: BTreeMap<String, Asset>,
}

impl Replicas {
    fn asset(&mut self, stream: &str) -> &mut Asset {
        self.assets.entry(stream.to_owned()).or_default()
    }

    /// How often the leader of a stream changed.
    #[must_use]
    pub fn epoch(&self, stream: &str) -> u64 {
        self.assets.get(stream).map_or(0, |asset| asset.epoch)
    }

    /// Records the extent of a stream after a commit.
    pub fn committed(&mut self, stream: &str, at_ns: u64, extent: Extent) {
        let extents = &mut self.asset(stream).extents;
        extents.push_back((at_ns, extent));
        if extents.len() > EXTENTS_MAX {
            extents.pop_front();
        }
    }

    /// Records that everything up to `seq` is on disk.
    pub fn synced(&mut self, stream: &str, seq: u64) {
        let asset = self.asset(stream);
        asset.synced_seq = asset.synced_seq.max(seq);
    }

    /// The last sequence after a power loss, for a log that ended at `last_seq`. Synced messages always survive.
    pub fn after_power_loss(&self, stream: &str, last_seq: u64, rng: &mut Rng) -> u64 {
        let synced = self.assets.get(stream).map_or(0, |asset| asset.synced_seq).min(last_seq);
        rng.within(synced, last_seq)
    }

    /// The leader fails, and a new one is elected at `until_ns`. Then the uncommitted proposals are decided.
    pub fn lose_leader(&mut self, stream: &str, until_ns: u64, refuses: bool) {
        let asset = self.asset(stream);
        asset.epoch += 1;
        asset.leaderless = Some((until_ns, refuses));
    }

    #[must_use]
    pub fn leader(&self, stream: &str, now_ns: u64) -> Leader {
        match self.assets.get(stream).and_then(|asset| asset.leaderless) {
            Some((until_ns, true)) if now_ns < until_ns => Leader::Missing,
            Some((until_ns, false)) if now_ns < until_ns => Leader::Silent,
            Some(_) | None => Leader::Elected,
        }
    }

    /// A publish is proposed, but its quorum is slow: it is decided at `until_ns`.
    pub fn propose(&mut self, stream: &str, until_ns: u64, publish: Publish) {
        self.asset(stream).proposals.push(Proposal { until_ns, publish });
    }

    /// Removes the proposals that are decided by now, and returns their messages.
    pub fn decided(&mut self, stream: &str, now_ns: u64) -> Vec<Publish> {
        let proposals = &mut self.asset(stream).proposals;
        let (decided, open) = proposals.drain(..).partition(|proposal| proposal.until_ns <= now_ns);
        *proposals = open;
        decided.into_iter().map(|proposal: Proposal| proposal.publish).collect()
    }

    /// The error code with which a publish is refused because a similar one still waits for its quorum.
    #[must_use]
    pub fn conflict_code(&self, stream: &str, publish: &Publish) -> Option<u32> {
        let proposals = &self.assets.get(stream)?.proposals;
        let id = publish.headers.get(NATS_MSG_ID);
        if id.is_some() && proposals.iter().any(|proposal| proposal.publish.headers.get(NATS_MSG_ID) == id) {
            return Some(err_code::DUPLICATE_IN_PROCESS);
        }

        let expects_sequence = publish.headers.get(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE).is_some();
        let is_subject_in_flight =
            proposals.iter().any(|proposal| proposal.publish.subject == publish.subject);
        (expects_sequence && is_subject_in_flight).then_some(err_code::WRONG_LAST_SEQUENCE_IN_FLIGHT)
    }

    /// The extent of a stream as a follower knows it that lags behind by `lag_ns`.
    #[must_use]
    pub fn stale(&self, stream: &str, now_ns: u64, lag_ns: u64) -> Option<Extent> {
        let extents = &self.assets.get(stream)?.extents;
        let is_known = |(at_ns, _): &&(u64, Extent)| at_ns + lag_ns <= now_ns;
        extents.iter().rev().find(is_known).map(|(_, extent)| *extent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::wire::headers::Headers;

    const S: &str = "S";

    fn publish(subject: &str, headers: &[(&str, &str)]) -> Publish {
        let headers: Headers = headers.iter().copied().collect();
        Publish {
            subject: subject.to_owned(),
            reply: None,
            headers: headers.into(),
            payload: bytes::Bytes::new(),
        }
    }

    #[test]
    fn without_a_leader_requests_are_refused_or_get_no_response() {
        let mut replicas = Replicas::default();
        assert_eq!((replicas.leader(S, 0), replicas.epoch(S)), (Leader::Elected, 0));
        replicas.lose_leader(S, 10, false);
        assert_eq!((replicas.leader(S, 9), replicas.epoch(S)), (Leader::Silent, 1));
        replicas.lose_leader(S, 20, true);
        assert_eq!((replicas.leader(S, 19), replicas.leader(S, 20)), (Leader::Missing, Leader::Elected));
        assert_eq!(replicas.leader("T", 9), Leader::Elected, "another stream has its own");
    }

    #[test]
    fn a_publish_that_waits_for_its_quorum_blocks_similar_ones() {
        let mut replicas = Replicas::default();
        let first = publish("a", &[(NATS_MSG_ID, "1"), (NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0")]);
        replicas.propose(S, 10, first.clone());
        assert_eq!(replicas.conflict_code(S, &first), Some(err_code::DUPLICATE_IN_PROCESS));
        let second = publish("a", &[(NATS_MSG_ID, "2"), (NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0")]);
        assert_eq!(replicas.conflict_code(S, &second), Some(err_code::WRONG_LAST_SEQUENCE_IN_FLIGHT));
        assert_eq!(replicas.conflict_code(S, &publish("a", &[])), None, "nothing expected");
        assert_eq!(replicas.conflict_code(S, &publish("b", &[(NATS_MSG_ID, "2")])), None);
        assert_eq!(replicas.decided(S, 9), []);
        assert_eq!(replicas.decided(S, 10), std::slice::from_ref(&first));
        assert_eq!(replicas.conflict_code(S, &first), None);
    }

    #[test]
    fn a_lagging_follower_answers_with_an_earlier_extent() {
        let mut replicas = Replicas::default();
        for at in 1..=100 {
            replicas.committed(S, at * 10, Extent { messages: at, last_seq: at });
        }
        assert_eq!(replicas.stale(S, 1_000, 50), Some(Extent { messages: 95, last_seq: 95 }));
        assert_eq!(replicas.stale(S, 1_000, 900), None, "forgotten");
    }

    #[test]
    fn a_power_loss_loses_only_messages_that_were_not_synced() {
        let mut replicas = Replicas::default();
        replicas.synced(S, 5);
        let mut rng = Rng::new(1);
        let last_seqs: Vec<u64> = (0..50).map(|_| replicas.after_power_loss(S, 9, &mut rng)).collect();
        assert!(
            last_seqs.iter().all(|seq| (5..=9).contains(seq))
                && last_seqs.contains(&5)
                && last_seqs.contains(&9)
        );
        assert_eq!(replicas.after_power_loss(S, 3, &mut rng), 3, "a log that was shortened before");
    }
}
