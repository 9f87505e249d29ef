//! The servers of a cluster that have a stream or a consumer.

use serde::{Deserialize, Serialize};

/// An election begins only after four seconds of silence.
const HEARD_WITHIN_NS: u64 = 2_000_000_000;

/// The Raft group of a stream or a consumer, as the responding server sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterInfo {
    /// The name of the server that leads. It is empty during an election.
    pub leader: String,
    /// The followers.
    pub replicas: Vec<PeerInfo>,
}

/// A follower in a Raft group.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerInfo {
    pub name: String,
    pub current: bool,
    pub offline: bool,
    /// How many committed entries it has not stored.
    pub lag: u64,
    /// Nanoseconds since the leader has heard from it.
    pub active: u64,
}

impl ClusterInfo {
    /// How far a server is behind the leader, if that is known.
    #[must_use]
    pub fn lag_of(&self, server: &str) -> Option<u64> {
        if server.is_empty() {
            return None;
        }
        if server == self.leader {
            return Some(0);
        }

        // A follower that the leader has not heard from has no lag, but is not current.
        let follower = self.replicas.iter().find(|follower| follower.name == server)?;
        (follower.current || follower.lag > 0).then_some(follower.lag)
    }

    /// Whether a server has all messages that the leader has.
    #[must_use]
    pub fn is_up_to_date(&self, server: &str) -> bool {
        self.replicas.is_empty() || self.lag_of(server) == Some(0)
    }

    /// Whether only the leader responds to requests. A server that is cut off can still take itself for the leader.
    #[must_use]
    pub fn has_one_leader(&self) -> bool {
        let follows =
            |follower: &PeerInfo| follower.current || (1..HEARD_WITHIN_NS).contains(&follower.active);
        self.replicas.is_empty() || (!self.leader.is_empty() && self.replicas.iter().all(follows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_follower(current: bool, lag: u64, active_ms: u64) -> ClusterInfo {
        let follower =
            PeerInfo { name: "b".to_owned(), current, offline: false, lag, active: active_ms * 1_000_000 };
        ClusterInfo { leader: "a".to_owned(), replicas: vec![follower] }
    }

    #[test]
    fn a_server_that_is_cut_off_is_neither_up_to_date_nor_known_to_follow() {
        let facts = |cluster: ClusterInfo| (cluster.is_up_to_date("b"), cluster.has_one_leader());
        assert_eq!(facts(with_follower(true, 0, 300)), (true, true));
        assert_eq!(facts(with_follower(false, 3, 1)), (false, true));
        assert_eq!(facts(with_follower(false, 3, 5_000)), (false, false));
        // The new leader has never heard from it.
        assert_eq!(facts(with_follower(false, 0, 0)), (false, false));
        // A single server.
        assert_eq!(facts(ClusterInfo::default()), (true, true));
    }
}
