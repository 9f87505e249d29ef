//! Asks the broker for the first event that a view lacks.
//!
//! The checkpoint of a view moves only with its own events, so it may never reach the position of another view. It has
//! everything up to that position if its next event comes later.
//!
//! Limits: a few lookups run at once, and each for a short time. Without a response, a query waits for the next measurement
//! of the lag. So it does while a server of the stream is away, because an outdated leader would miss the latest events.

use super::STREAM;
use super::lag::ok;
use cloudlysis_core::query::View;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_io_nats::client::{JetStreamClient, MessageSelector};
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Many waiting queries must not fill the broker's queue of requests.
const LOOKUPS_AT_ONCE_MAX: usize = 16;
const RESPOND_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Lookups {
    broker: JetStreamClient,
    running: Semaphore,
}

impl Lookups {
    pub(super) fn new(broker: JetStreamClient) -> Self {
        Self { broker, running: Semaphore::new(LOOKUPS_AT_ONCE_MAX) }
    }

    /// The first sequence after `seq` that has an event for the view and its tenant, or that the stream does not have yet.
    /// `None` if the broker gives no reliable response in time.
    pub(super) async fn next_event(&self, view: &View, seq: u64) -> Option<u64> {
        timeout(RESPOND_WITHIN, self.ask(view, seq)).await.ok()?
    }

    async fn ask(&self, view: &View, seq: u64) -> Option<u64> {
        let _permit = self.running.acquire().await.ok()?;

        // The end is read first, so that the searches see all events before it.
        let endpoint = format!("STREAM.INFO.{}", self.broker.stream(STREAM));
        let info = ok(self.broker.api::<StreamInfo>(&endpoint, &Value::Null).await)?;
        if info.cluster.is_some_and(|cluster| !cluster.has_one_leader()) {
            return None;
        }

        let mut next_seq = info.state.last_seq + 1;
        for kind in &view.version.aggregates {
            let filter = Filter::aggregates(kind).of_tenant(&view.tenant).to_string();
            let found = ok(self
                .broker
                .message(self.broker.stream(STREAM), MessageSelector::NextOn(&filter, seq + 1))
                .await)?;
            if let Some(message) = found {
                next_seq = next_seq.min(message.seq);
            }
        }
        Some(next_seq)
    }
}
