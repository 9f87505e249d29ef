//! A health check of the connected server: a node leaves a server through which it reaches no leader.
//!
//! A server that has lost the rest of its cluster still answers pings, so the connection would last. The node asks for the
//! stream of events instead. If no leader responds for longer than an election takes, it connects to the next server. While the
//! whole cluster has no leader, it goes from one server to the next.

use crate::client::{ApiResponse, JetStreamClient};
use crate::connect::Connection;
use crate::task;
use cloudlysis_core::wire::stream::PlatformStream;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// An election takes up to nine seconds.
const LEAVE_AFTER: Duration = Duration::from_secs(10);

/// Checks the server for as long as this client, or a clone of it, exists.
pub fn watch(broker: &JetStreamClient) {
    task::spawn(check_until_dropped(Arc::downgrade(&broker.connection)));
}

async fn check_until_dropped(connection: Weak<Connection>) {
    let mut failing_since = None;
    loop {
        task::tick(CHECK_EVERY).await;
        let Some(connection) = connection.upgrade() else { return };
        let broker = JetStreamClient::of_shared(connection);
        if !broker.connection.is_connected() || !broker.is_cluster() {
            failing_since = None;
            continue;
        }

        let asked_at = Instant::now();
        let has_leader = leader_responds(&broker).await;
        broker.connection.record_leader(has_leader);

        if has_leader {
            failing_since = None;
        } else if failing_since.get_or_insert(asked_at).elapsed() >= LEAVE_AFTER {
            failing_since = None;
            broker.connection.leave_server().await;
        }
    }
}

/// Before the first start, the leader of the cluster responds that the stream does not exist.
async fn leader_responds(broker: &JetStreamClient) -> bool {
    let endpoint = format!("STREAM.INFO.{}", broker.stream(PlatformStream::AggregateEvents));
    !matches!(broker.api::<IgnoredAny>(&endpoint, &Value::Null).await, ApiResponse::NoResponse)
}
