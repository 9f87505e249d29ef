//! Waits until all replicas of a restored stream have its messages.
//!
//! A cluster answers a restore when one server has the stream, and the others copy it afterwards. Just before a follower
//! begins to copy, it counts as current. So all followers must stay current for a while.
//!
//! Limits: the stream must be idle, because followers are often not current while messages arrive. The wait ends after two
//! minutes without progress, and at the latest after ten minutes plus one second for each MiB of the stream.

use crate::archive::ArchiveError;
use crate::client::{ApiResponse, JetStreamClient};
use cloudlysis_core::wire::jetstream::{PeerInfo, StreamInfo};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long all followers must stay current.
const CURRENT_FOR: Duration = Duration::from_secs(2);
/// How long the followers may make no progress.
const STALLED_MAX: Duration = Duration::from_secs(120);
/// How long the whole wait may take, besides one second for each MiB.
const TOTAL_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Replication {
    /// The stream has no followers.
    Single,
    Current,
    /// By so many messages, all followers together.
    Behind(u64),
    /// There is no leader, or it does not know all followers yet.
    Unknown,
}

impl Replication {
    fn of(info: &StreamInfo) -> Self {
        let wanted = usize::from(info.config.num_replicas);
        if wanted <= 1 {
            return Self::Single;
        }

        let Some(cluster) = info.cluster.as_ref().filter(|cluster| cluster.replicas.len() + 1 >= wanted)
        else {
            return Self::Unknown;
        };

        let lag: u64 = cluster.replicas.iter().map(|follower| follower.lag).sum();
        let is_current = |follower: &PeerInfo| follower.current && !follower.is_away(Duration::MAX);
        if lag == 0 && cluster.replicas.iter().all(is_current) { Self::Current } else { Self::Behind(lag) }
    }
}

/// Decides when the wait ends. Times are measured from its beginning.
struct Progress {
    total_max: Duration,
    last: Replication,
    changed_at: Duration,
    progressed_at: Duration,
}

impl Progress {
    fn new(stream_bytes: u64) -> Self {
        Self {
            total_max: TOTAL_MAX + Duration::from_secs(stream_bytes >> 20),
            last: Replication::Unknown,
            changed_at: Duration::ZERO,
            progressed_at: Duration::ZERO,
        }
    }

    /// Returns `None` if the wait goes on.
    fn observe(&mut self, replication: Replication, now: Duration) -> Option<Result<(), ArchiveError>> {
        // Only a falling lag is progress. A follower that comes and goes causes other changes.
        if let (Replication::Behind(before), Replication::Behind(lag)) = (self.last, replication)
            && lag < before
        {
            self.progressed_at = now;
        }
        if replication != self.last {
            self.last = replication;
            self.changed_at = now;
        }

        let is_overdue = now >= self.progressed_at + STALLED_MAX || now >= self.total_max;
        match replication {
            Replication::Single => Some(Ok(())),
            Replication::Current => (now >= self.changed_at + CURRENT_FOR).then_some(Ok(())),
            Replication::Behind(_) | Replication::Unknown => {
                is_overdue.then_some(Err(ArchiveError::NotReplicated { waited_s: now.as_secs() }))
            }
        }
    }
}

/// Returns when every replica has all messages of a stream of this size.
///
/// # Errors
/// If that takes longer than the limits allow.
pub async fn wait(broker: &JetStreamClient, stream: &str, stream_bytes: u64) -> Result<(), ArchiveError> {
    let began = Instant::now();
    let mut progress = Progress::new(stream_bytes);
    loop {
        let replication = match broker.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await {
            ApiResponse::Ok(info) => Replication::of(&info),
            ApiResponse::Error(_) | ApiResponse::NoResponse => Replication::Unknown,
        };
        if let Some(result) = progress.observe(replication, began.elapsed()) {
            return result;
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The second at which the wait for 100 MiB ends, and whether it succeeds. `at` gives the state in each second.
    fn end_of(at: impl Fn(u64) -> Replication) -> Option<(u64, bool)> {
        let mut progress = Progress::new(100 << 20);
        (0..10_000).find_map(|second| {
            let result = progress.observe(at(second), Duration::from_secs(second))?;
            Some((second, result.is_ok()))
        })
    }

    #[test]
    fn the_wait_ends_whatever_the_followers_do() {
        use Replication::{Behind, Current, Unknown};

        let copies_slowly =
            |second: u64| if (1..500).contains(&second) { Behind(500 - second) } else { Current };
        assert_eq!(end_of(copies_slowly), Some((502, true)));

        let comes_and_goes = |second: u64| [Behind(0), Current, Unknown][second as usize % 3];
        assert_eq!(end_of(comes_and_goes), Some((120, false)));

        let begins_again_and_again = |second: u64| Behind(50 - second % 50);
        assert_eq!(end_of(begins_again_and_again), Some((700, false)));
    }

    #[test]
    fn a_stream_is_replicated_only_if_every_follower_is_current() {
        let of = |replicas: u8, followers: &[&Value]| {
            let config = json!({ "name": "S", "num_replicas": replicas });
            let cluster = json!({ "leader": "n0", "replicas": followers });
            let state = json!({ "messages": 0, "bytes": 0, "first_seq": 1, "last_seq": 0 });
            let info = json!({ "config": config, "created": "", "state": state, "cluster": cluster });
            Replication::of(&serde_json::from_value(info).expect("a description"))
        };
        let current = json!({ "current": true });
        let copying = json!({ "current": false, "lag": 146 });
        let offline = json!({ "current": true, "offline": true });

        assert_eq!(of(3, &[&current, &current]), Replication::Current);
        assert_eq!(of(3, &[&current, &copying]), Replication::Behind(146));
        assert_eq!(of(3, &[&current, &offline]), Replication::Behind(0));
        assert_eq!(of(3, &[&current]), Replication::Unknown);
        assert_eq!(of(3, &[]), Replication::Unknown);
        assert_eq!(of(1, &[]), Replication::Single);
    }
}
