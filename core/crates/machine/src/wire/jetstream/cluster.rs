//! The servers of a cluster that have a stream or a consumer.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A follower begins an election only after this much silence.
const ELECTION_AFTER: Duration = Duration::from_secs(4);
/// A follower that was heard within this time has not begun one.
const HEARD_WITHIN_NS: u64 = 2_000_000_000;

/// The Raft group of a stream or a consumer, as the responding server sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterInfo {
    /// The name of the server that leads. It is empty during an election.
    pub leader: String,
    /// When it became the leader, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_since: Option<String>,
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

impl PeerInfo {
    /// For how long the leader has not heard from it. It is zero if the leader never has.
    #[must_use]
    pub const fn silence(&self) -> Duration {
        Duration::from_nanos(self.active)
    }

    /// Whether its server is away. The caller chooses how much silence it accepts. A follower that only lags is present.
    #[must_use]
    pub fn is_away(&self, silence_max: Duration) -> bool {
        // A new leader has never heard the server whose loss has caused its election.
        let was_never_heard = !self.current && self.active == 0;
        self.offline || was_never_heard || self.silence() > silence_max
    }
}

impl ClusterInfo {
    /// Whether the response can have come from a leader. A server without one describes its own copy, which may be old.
    /// So does a leader that is cut off, until it resigns after 10 to 20 seconds.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let silent = self.replicas.iter().filter(|follower| follower.silence() > ELECTION_AFTER).count();
        let has_majority = 2 * silent <= self.replicas.len();
        !self.leader.is_empty() && has_majority
    }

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
        ClusterInfo { leader: "a".to_owned(), leader_since: None, replicas: vec![follower] }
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

    #[test]
    fn a_follower_is_away_if_it_is_silent_and_not_if_it_lags() {
        let is_away = |cluster: ClusterInfo| cluster.replicas[0].is_away(Duration::from_secs(3));
        assert!(!is_away(with_follower(true, 0, 200)));
        assert!(!is_away(with_follower(false, 9, 1)));
        assert!(is_away(with_follower(true, 0, 9_000)));
        assert!(is_away(with_follower(false, 0, 0)));
        assert!(PeerInfo { current: true, offline: true, ..PeerInfo::default() }.is_away(Duration::MAX));
    }

    #[test]
    fn a_leader_that_hears_no_majority_does_not_count() {
        let has_leader = |leader: &str, silences_ms: &[u64]| {
            let replicas = silences_ms.iter().flat_map(|ms| with_follower(true, 0, *ms).replicas).collect();
            ClusterInfo { leader: leader.to_owned(), leader_since: None, replicas }.has_leader()
        };

        assert!(has_leader("a", &[]));
        assert!(has_leader("a", &[300, 60_000]));
        assert!(has_leader("a", &[300, 300, 60_000, 60_000]));
        assert!(!has_leader("a", &[5_000, 5_000]));
        assert!(!has_leader("a", &[300, 5_000, 5_000, 5_000]));
        assert!(!has_leader("", &[300, 300]));
    }
}
