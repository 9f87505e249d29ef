//! A leader lease, seen from a client: until when was the server that describes a replicated stream certainly its leader?
//!
//! A leader that is cut off describes an old end of the stream for some seconds. But it also says when it has heard each follower.
//!
//! | it has heard | it had all committed messages |
//! |---|---|
//! | all followers a moment ago | at the request, because no election begins so soon |
//! | a majority | when it heard that majority |
//!
//! A leader that wakes from a pause finds old responses of its followers, and takes them for new. So a follower counts only if it
//! was heard after the leader had woken. A pause that is long enough for an election shows as a gap between two audits.
//!
//! A marker in the stream would need no timeouts. But each timer would then add a message to two streams, and wait while one is full.
//!
//! Limit: it relies on the election timeout of `nats-server`. While a follower is away, the watermark is up to a heartbeat behind.

use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::jetstream::{ClusterInfo, PeerInfo};

/// A follower begins an election after at least this much silence.
const ELECTION_MS: u64 = 4_000;
/// A leader hears each follower once a second.
const HEARD_WITHIN_MS: u64 = 2_000;
/// A leader that has woken needs less time than this for the responses that have waited.
const WAKING_MS: u64 = 250;

/// The audits that one leader has answered without a long gap.
#[derive(Clone, PartialEq, Debug)]
struct Series {
    leader: String,
    first_response: Mono,
    last_request: Mono,
}

/// Shows until when the server that describes a replicated stream was certainly its leader.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct LeaderLease(Option<Series>);

impl LeaderLease {
    /// Takes in a response. Returns a moment before which the server had all committed messages, if it can show one.
    pub fn confirm(&mut self, cluster: &ClusterInfo, requested: Mono, responded: Mono) -> Option<Mono> {
        let continues = |series: &Series| {
            series.leader == cluster.leader && responded < series.last_request.plus_ms(ELECTION_MS)
        };
        let first_response =
            self.0.take().filter(continues).map_or(responded, |series| series.first_response);
        if cluster.leader.is_empty() {
            return None;
        }
        self.0 = Some(Series { leader: cluster.leader.clone(), first_response, last_request: requested });

        let awake_ms = requested.ms_since(first_response).checked_sub(WAKING_MS)?;
        let mut silences =
            Vec::from_iter(cluster.replicas.iter().filter_map(silence_ms).filter(|ms| *ms <= awake_ms));
        silences.sort_unstable();

        let followers = cluster.replicas.len();
        if silences.len() == followers && silences.iter().all(|ms| *ms < HEARD_WITHIN_MS) {
            return Some(requested);
        }
        let of_majority = silences.get(followers.div_ceil(2) - 1)?;
        Some(first_response.plus_ms(WAKING_MS + awake_ms - of_majority))
    }
}

/// `None` if the leader has never heard it.
fn silence_ms(follower: &PeerInfo) -> Option<u64> {
    (follower.current || follower.active > 0).then(|| follower.active.div_ceil(1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each audit is the time of its request, its leader, and how long the followers have been silent. The response takes 1 ms.
    fn confirmed(audits: &[(u64, &str, &[u64])]) -> Option<u64> {
        let mut lease = LeaderLease::default();
        let mut confirm = |&(at, leader, silences): &(u64, &str, &[u64])| {
            let follower = |ms: &u64| PeerInfo { active: ms * 1_000_000, ..PeerInfo::default() };
            let cluster = ClusterInfo {
                leader: leader.to_owned(),
                leader_since: None,
                replicas: silences.iter().map(follower).collect(),
            };
            lease.confirm(&cluster, Mono::ZERO.plus_ms(at), Mono::ZERO.plus_ms(at + 1))
        };
        Some(Vec::from_iter(audits.iter().map(&mut confirm)).pop()??.ms_since(Mono::ZERO))
    }

    #[test]
    fn a_leader_is_trusted_as_far_as_it_has_heard_a_majority() {
        let after_first = |silences| confirmed(&[(0, "a", &[1, 1]), (3_000, "a", silences)]);
        assert_eq!(after_first(&[10, 900]), Some(3_000));
        assert_eq!(after_first(&[0, 900]), Some(2_100), "one was never heard");
        assert_eq!(after_first(&[2_500, 2_600]), Some(500), "it is cut off");
        assert_eq!(after_first(&[10, 700, 9_000, 9_000]), Some(2_300), "of five, it needs two");
        assert_eq!(after_first(&[9_000, 9_000]), None);
    }

    #[test]
    fn a_leader_that_has_woken_or_is_new_must_hear_its_followers_again() {
        for (at, leader) in [(6_000, "a"), (1_000, "b")] {
            let first = [(0, "a", &[1, 1][..]), (at, leader, &[1, 1])];
            let then = |silences| confirmed(&[first[0], first[1], (at + 900, leader, silences)]);

            assert_eq!(confirmed(&first), None);
            assert_eq!(then(&[900, 900]), None, "these responses have waited during the pause");
            assert_eq!(then(&[100, 100]), Some(at + 900));
        }
    }
}
