//! Leader colocation: one server of a cluster leads all our streams and consumers.
//!
//! Each of them is a Raft group, and an election takes 4 to 9 seconds. If their leaders are spread, the loss of any server causes
//! an election. If one server leads all, the loss of another one causes none.
//!
//! ```text
//! the leader of the cluster's metadata ◄── our streams (here) ◄── their consumers (`consumer`)
//! ```
//!
//! Only the system account can move the first. Nothing is moved while a server is away, and no guarantee depends on a move.

use crate::client::{ApiResponse, JetStreamClient, Leaders, PROMPTLY, REQUEST_TIMEOUT};
use crate::names::AUDIT_STREAM;
use crate::{erasure, journal, task, versions};
use cloudlysis_core::wire::jetstream::{ClusterInfo, PeerInfo};
use cloudlysis_core::wire::stream::PlatformStream;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// It is shorter than an election, so that the leases have no gap.
const WATCH_EVERY: Duration = Duration::from_millis(1_500);
/// If no response is prompt for longer, the servers are probably far away or busy.
const ELECTION_MAX: Duration = Duration::from_secs(20);
const MOVE_EVERY: Duration = Duration::from_secs(10);
/// The pause doubles up to this while the leaders do not stay together, for example without the permission to move them.
const MOVE_EVERY_MAX: Duration = Duration::from_secs(3_600);
/// A server does not respond to a request that it forbids.
const RESPONSE_WITHIN: Duration = Duration::from_secs(1);
/// The time in which a subscription reaches the other servers.
const SUBSCRIBED_AFTER: Duration = Duration::from_millis(100);
/// All followers get the same messages. So one that has been silent this much longer than another has missed some.
const LATE: Duration = Duration::from_millis(400);
/// A follower that is further behind could not take over at once.
const LAG_MAX: u64 = 16;

/// Asks for the leaders. Returns whether each has all its followers.
async fn update(leaders: &Leaders, broker: &JetStreamClient) -> bool {
    let mut is_healthy = true;
    for stream in [PlatformStream::AggregateEvents, PlatformStream::WorkflowEvents] {
        let requested = leaders.now();
        let Some(replicas) = replicas_of(broker, broker.stream(stream)).await else { return false };

        leaders.confirm(stream, &replicas, requested);
        if stream == PlatformStream::AggregateEvents {
            leaders.set_leader_of_events(&replicas.leader);
        }
        is_healthy &= healthy_leader(&replicas).is_some();
    }
    is_healthy
}

/// Keeps the leaders together for as long as the returned client, or a clone of it, exists.
#[must_use]
pub fn colocate(mut broker: JetStreamClient) -> JetStreamClient {
    let leaders = Arc::default();
    task::spawn(watch(broker.clone(), Arc::downgrade(&leaders)));

    broker.leaders = Some(leaders);
    broker
}

async fn watch(broker: JetStreamClient, leaders: Weak<Leaders>) {
    let mut pause = MOVE_EVERY;
    let mut move_at = Instant::now();
    let mut last_prompt_response = Instant::now();

    while let Some(leaders) = leaders.upgrade() {
        let is_healthy = async { broker.is_cluster() && update(&leaders, &broker).await };
        let is_slow = last_prompt_response.elapsed() > ELECTION_MAX;
        let requested_at = Instant::now();
        let response = timeout(if is_slow { REQUEST_TIMEOUT } else { PROMPTLY }, is_healthy).await;
        if response.is_ok() && requested_at.elapsed() < PROMPTLY {
            last_prompt_response = Instant::now();
        }

        match response {
            // During an election, it asks again at once.
            Err(_) => continue,
            Ok(false) => move_at = Instant::now(),
            Ok(true) if move_at <= Instant::now() => {
                pause = if move_streams(&broker).await { MOVE_EVERY } else { MOVE_EVERY_MAX.min(2 * pause) };
                move_at = Instant::now() + pause;
            }
            Ok(true) => {}
        }
        task::tick(WATCH_EVERY).await;
    }
}

/// Asks the leaders of our streams to hand over to one server. Returns whether the leader of the metadata was found, and no move was needed.
pub async fn move_streams(broker: &JetStreamClient) -> bool {
    let Some(events) = replicas_of(broker, broker.stream(PlatformStream::AggregateEvents)).await else {
        return true;
    };
    let of_metadata = metadata_leader(broker).await;
    let mut is_settled = of_metadata.is_some();

    // In a large cluster, that server may have no replica of ours.
    let follower =
        of_metadata.filter(|server| events.replicas.iter().any(|follower| follower.name == *server));
    let server = follower.unwrap_or(events.leader);

    for stream in own_streams(broker).await {
        if replicas_of(broker, &stream).await.is_some_and(|replicas| can_move(&replicas, &server)) {
            is_settled = false;
            if step_down(broker, &format!("STREAM.LEADER.STEPDOWN.{stream}"), &server).await {
                tracing::info!(stream, server, "the leader of a stream was moved");
            }
        }
    }
    is_settled
}

async fn own_streams(broker: &JetStreamClient) -> Vec<String> {
    let mut streams = Vec::from(PlatformStream::ALL.map(|stream| broker.stream(stream).to_owned()));
    streams.push(AUDIT_STREAM.to_owned());
    streams.extend([erasure::BUCKET, versions::BUCKET].map(|bucket| format!("KV_{bucket}")));
    streams.extend(journal::names(broker).await.iter().flatten().map(ToString::to_string));
    streams
}

/// Only this server lists streams. Its response does not name it, but the advisory about that response does.
async fn metadata_leader(broker: &JetStreamClient) -> Option<String> {
    #[derive(Deserialize)]
    struct Advisory {
        server: String,
        request: String,
    }

    let advisories = broker.listen::<Advisory>("$JS.EVENT.ADVISORY.API".to_owned()).await?;
    sleep(SUBSCRIBED_AFTER).await;

    let unique = broker.connection().client().new_inbox();
    broker.api_within::<Value>("STREAM.NAMES", &json!({ "subject": unique }), RESPONSE_WITHIN).await.ok()?;

    let mut own = pin!(advisories.filter(|advisory| ready(advisory.request.contains(&unique))));
    Some(timeout(RESPONSE_WITHIN, own.next()).await.ok()??.server)
}

/// Returns whether the leader has stepped down. It refuses if it is that server, so several processes can ask at once.
pub(crate) async fn step_down(broker: &JetStreamClient, endpoint: &str, server: &str) -> bool {
    let request = json!({ "placement": { "preferred": server } });
    matches!(broker.api_within::<Value>(endpoint, &request, RESPONSE_WITHIN).await, ApiResponse::Ok(_))
}

/// `None` if the stream is not replicated, or does not respond.
pub(crate) async fn replicas_of(broker: &JetStreamClient, stream: &str) -> Option<ClusterInfo> {
    let info = broker.describe_unconfirmed(stream).await.ok()?;
    info.cluster.filter(|cluster| !cluster.replicas.is_empty())
}

/// The leader, unless a server seems to be away. That is a quick guess, which a busy server can mislead.
pub(crate) fn healthy_leader(group: &ClusterInfo) -> Option<&str> {
    let least_silence = group.replicas.iter().map(PeerInfo::silence).min()?;
    let is_away = |follower: &PeerInfo| follower.is_away(least_silence + LATE);

    (group.has_one_leader() && !group.replicas.iter().any(is_away)).then_some(&group.leader)
}

fn can_move(group: &ClusterInfo, server: &str) -> bool {
    healthy_leader(group).is_some_and(|leader| leader != server)
        && group.lag_of(server).is_some_and(|lag| lag <= LAG_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_moves_only_to_a_current_follower_while_no_server_is_away() {
        let follower = |name: &str, lag, silent_ms: u64| PeerInfo {
            name: name.to_owned(),
            current: lag == 0 && silent_ms > 0,
            offline: false,
            lag,
            active: silent_ms * 1_000_000,
        };
        let group = |lag_of_b, silence_of_c| ClusterInfo {
            leader_since: None,
            leader: "a".to_owned(),
            replicas: vec![follower("b", lag_of_b, 300), follower("c", 0, silence_of_c)],
        };

        assert_eq!(["a", "b", "other"].map(|server| can_move(&group(2, 310), server)), [false, true, false]);
        assert!(!can_move(&group(500, 310), "b"), "it is behind");
        assert!(!can_move(&group(0, 1_300), "b"), "the other one has missed a heartbeat");
        assert!(!can_move(&group(0, 0), "b"), "the other one was never heard");
    }
}
