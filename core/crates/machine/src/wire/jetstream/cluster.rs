//! The servers of a cluster that have a stream or a consumer.

use serde::{Deserialize, Serialize};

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
}
