//! Monitors how full the platform's streams are, for metrics, the log and `/ready`.
//!
//! | used | effect |
//! |---|---|
//! | 80 % | a warning in the log and in `/ready` (`warnings`) |
//! | less free space than the largest message needs | the node is not ready: `stream_full` |
//!
//! A full stream accepts no messages. Commands and sagas stop until the stream is larger (`cloudlysis stream update`).
//! Nothing is lost.
//!
//! A stream is *available* if it responds and has a leader. A node stays connected to a NATS cluster that has lost its majority, so
//! only this shows that outage. A NATS server that is away gives a warning, because the next failure would stop all work.
//!
//! A mirror of the events is compared with its origin, because a mirror that was full has lost messages without a sign.
//!
//! This module also reads the lag of the consumers from the broker while a store cannot be written. Their partition
//! processes nothing then, so it does not know the current lag.

use crate::status::Status;
use crate::{growth, telemetry};
use cloudlysis_core::wire::jetstream::{ConsumerInfo, StreamConfig, StreamInfo};
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_io_nats::{mirrors, task};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The interval at which the streams are checked.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// An origin that does not respond is asked again after this time.
const ORIGIN_PAUSE: Duration = Duration::from_secs(300);
/// Warn if a stream is fuller than this, in percent.
const WARN_PERCENT: u64 = 80;
/// A follower that is silent for longer is reported. It hears from its leader every second.
pub const REPLICA_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The problems with streams that `/ready` reports.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StreamUsage {
    /// The streams that are full.
    pub full: Vec<String>,
    /// The streams that will soon be full, and the servers that are away.
    pub warnings: Vec<String>,
}

/// Checks the streams periodically until all receivers are dropped.
#[must_use]
pub fn follow(
    broker: JetStreamClient,
    partitions: Vec<watch::Receiver<Status>>,
) -> watch::Receiver<StreamUsage> {
    let (sender, receiver) = watch::channel(StreamUsage::default());
    task::spawn(async move {
        let mut found = BTreeSet::new();
        let mut mirror = Mirror::default();
        loop {
            let usage = read_usage(&broker, &mut found, &mut mirror).await;

            // A partition whose store cannot be written does not know its lag.
            if partitions.iter().any(|status| status.borrow().store_error.is_some()) {
                report_lags(&broker).await;
            }

            sender.send_if_modified(|known| {
                for warning in usage.warnings.iter().filter(|warning| !known.warnings.contains(warning)) {
                    tracing::warn!("{warning}");
                }
                let is_changed = *known != usage;
                *known = usage;
                is_changed
            });

            tokio::select! {
                () = task::tick(CHECK_EVERY) => {}
                () = sender.closed() => return,
            }
        }
    });
    receiver
}

/// The last comparison of a mirror of the events with its origin.
#[derive(Default)]
struct Mirror {
    differs: bool,
    failed_at: Option<Instant>,
}

impl Mirror {
    async fn compare(&mut self, broker: &JetStreamClient, info: &StreamInfo, usage: &mut StreamUsage) {
        if self.failed_at.is_none_or(|at| at.elapsed() >= ORIGIN_PAUSE) {
            let differs = mirrors::differs(broker, info).await;
            self.differs = differs.unwrap_or(self.differs);
            self.failed_at = differs.is_none().then(Instant::now);
        }

        let name = &info.config.name;
        telemetry::mirror_differs(name, self.differs);
        if self.differs {
            usage
                .warnings
                .push(format!("stream {name}: {}; see docs/special/topologies.md", mirrors::DIFFERS));
        }
    }
}

/// Asks the broker how full the streams are, and updates their metrics.
///
/// `found` has the streams that have ever responded. The others get no metrics: a node that reads a mirror has only one stream.
async fn read_usage(
    broker: &JetStreamClient,
    found: &mut BTreeSet<String>,
    mirror: &mut Mirror,
) -> StreamUsage {
    let mut usage = StreamUsage::default();
    let mut absent_servers = BTreeSet::new();
    for kind in PlatformStream::ALL {
        let stream = broker.stream(kind);
        let endpoint = format!("STREAM.INFO.{stream}");
        if let ApiResponse::Ok(info) = broker.api::<StreamInfo>(&endpoint, &Value::Null).await {
            let days = growth::days_until_stream_is_full(&info);
            telemetry::stream(stream, info.state.bytes, info.config.max_bytes, days);
            telemetry::stream_subjects(stream, info.state.num_subjects);
            telemetry::stream_available(stream, true);
            telemetry::stream_replicas(
                stream,
                info.config.num_replicas,
                info.present_replicas(REPLICA_SILENCE_MAX),
            );
            absent_servers
                .extend(info.absent_followers(REPLICA_SILENCE_MAX).map(|follower| follower.name.clone()));
            usage.add(stream, info.state.bytes, &info.config);
            found.insert(stream.to_owned());

            if kind == PlatformStream::AggregateEvents && info.config.mirror.is_some() {
                mirror.compare(broker, &info, &mut usage).await;
            }
        } else if found.contains(stream) {
            telemetry::stream_available(stream, false);
        }
    }

    for server in absent_servers {
        usage.warnings.push(format!(
            "the NATS server {server} is away, or its JetStream is off: repair or restart it before you stop another one"
        ));
    }
    usage
}

/// Updates the metrics of the consumers' lag with the numbers of the broker.
async fn report_lags(broker: &JetStreamClient) {
    for (consumer, node) in telemetry::consumers() {
        let stream =
            ConsumerRole::ALL.into_iter().find(|role| role.is_of(&consumer)).map(ConsumerRole::stream);
        let Some(stream) = stream else { continue };
        let endpoint = broker.names().consumer_endpoint("INFO", stream, &consumer);
        if let ApiResponse::Ok(info) = broker.api::<ConsumerInfo>(&endpoint, &Value::Null).await {
            let unacknowledged = info.num_ack_pending;
            telemetry::lag(node, consumer, info.num_pending + unacknowledged);
        }
    }
}

impl StreamUsage {
    /// Lists the stream if it is full or nearly full. `used` is in bytes.
    pub(crate) fn add(&mut self, stream: &str, used: u64, config: &StreamConfig) {
        // A stream without a limit is limited only by the disk of the broker.
        let Some(max) = u64::try_from(config.max_bytes).ok().filter(|max| *max > 0) else { return };
        let largest_message = u64::try_from(config.max_msg_size).unwrap_or_default();
        let percent = used.saturating_mul(100) / max;

        if used.saturating_add(largest_message) > max {
            self.full.push(format!("stream_full: {stream} uses {used} of {max} bytes"));
        }
        if percent >= WARN_PERCENT {
            // Rounded to 5 %, so that the log does not contain a line for every percent.
            let percent = percent / 5 * 5;
            self.warnings.push(format!(
                "stream {stream} is {percent} % full: increase its limit (`cloudlysis stream update {stream} --max-gib …`)"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::wire::stream::StreamCapacity;

    fn problem_counts(used: u64, max: i64) -> (usize, usize) {
        let stream = PlatformStream::AggregateEvents;
        let mut config = stream.policy(StreamCapacity::DEVELOPMENT);
        config.max_bytes = max;
        let mut usage = StreamUsage::default();
        usage.add(stream.name(), used, &config);
        (usage.full.len(), usage.warnings.len())
    }

    #[test]
    fn a_warning_comes_before_the_stream_is_full() {
        let max = 100 << 20;
        assert_eq!(problem_counts(79 << 20, max), (0, 0));
        assert_eq!(problem_counts(80 << 20, max), (0, 1));
        assert_eq!(problem_counts((99 << 20) + 1, max), (1, 1));
        assert_eq!(problem_counts(u64::MAX, -1), (0, 0), "there is no limit");
    }
}
