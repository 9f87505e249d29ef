//! Waits until all replicas of a restored stream have its messages.
//!
//! A cluster answers a restore when one server has the stream, and the others copy it afterwards. Just before a follower
//! begins to copy, it counts as current. So all followers must stay current for a while.
//!
//! Limit: the stream must be idle. While messages arrive, followers are often not current.

use crate::archive::ArchiveError;
use crate::client::{ApiAnswer, JetStreamClient};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long all followers must stay current.
const CURRENT_FOR: Duration = Duration::from_secs(2);
/// How long the followers may make no progress.
const STALLED_MAX: Duration = Duration::from_secs(120);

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
    /// Reads an answer to `STREAM.INFO`.
    fn of(info: &Value) -> Self {
        let wanted = info["config"]["num_replicas"].as_u64().unwrap_or(1);
        if wanted <= 1 {
            return Self::Single;
        }

        let cluster = &info["cluster"];
        let followers = cluster["replicas"].as_array().map(Vec::as_slice).unwrap_or_default();
        let has_leader = cluster["leader"].as_str().is_some_and(|leader| !leader.is_empty());
        if !has_leader || (followers.len() as u64) < wanted - 1 {
            return Self::Unknown;
        }

        let lag: u64 = followers.iter().filter_map(|follower| follower["lag"].as_u64()).sum();
        let is_current = |follower: &Value| follower["current"] == true && follower["offline"] != true;
        if lag == 0 && followers.iter().all(is_current) { Self::Current } else { Self::Behind(lag) }
    }
}

/// Returns when every replica has all messages.
///
/// # Errors
/// If the replicas make no progress for two minutes.
pub async fn wait(broker: &JetStreamClient, stream: &str) -> Result<(), ArchiveError> {
    let mut last = Replication::Unknown;
    let mut since = Instant::now();
    loop {
        let replication = match broker.api::<Value>(&format!("STREAM.INFO.{stream}"), &Value::Null).await {
            ApiAnswer::Ok(info) => Replication::of(&info),
            ApiAnswer::Error(_) | ApiAnswer::NoAnswer => Replication::Unknown,
        };
        // Any change counts as progress, and restarts both waiting times.
        if replication != last {
            last = replication;
            since = Instant::now();
        }

        match replication {
            Replication::Single => return Ok(()),
            Replication::Current if since.elapsed() >= CURRENT_FOR => return Ok(()),
            Replication::Behind(_) | Replication::Unknown if since.elapsed() >= STALLED_MAX => {
                return Err(ArchiveError::NotReplicated);
            }
            Replication::Current | Replication::Behind(_) | Replication::Unknown => {}
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_stream_is_replicated_only_if_every_follower_is_current() {
        let of = |leader: &str, followers: &[&Value]| {
            let cluster = json!({ "leader": leader, "replicas": followers });
            Replication::of(&json!({ "config": { "num_replicas": 3 }, "cluster": cluster }))
        };
        let current = json!({ "current": true });
        let copying = json!({ "current": false, "lag": 146 });
        let offline = json!({ "current": true, "offline": true });

        assert_eq!(of("n0", &[&current, &current]), Replication::Current);
        assert_eq!(of("n0", &[&current, &copying]), Replication::Behind(146));
        assert_eq!(of("n0", &[&current, &offline]), Replication::Behind(0));
        assert_eq!(of("n0", &[&current]), Replication::Unknown);
        assert_eq!(of("n0", &[]), Replication::Unknown);
        assert_eq!(of("", &[&current, &current]), Replication::Unknown);
        assert_eq!(Replication::of(&json!({ "config": { "num_replicas": 1 } })), Replication::Single);
    }
}
