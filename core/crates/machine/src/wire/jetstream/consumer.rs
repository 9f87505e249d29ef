//! Consumers and pull requests in the JetStream API.

use super::{is_false, is_zero, is_zero_i64};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where in the stream a consumer starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeliverPolicy {
    /// At the first message.
    #[default]
    All,
    /// At the last message that matches.
    Last,
    /// At the next new message.
    New,
    ByStartSequence,
    ByStartTime,
    /// At the last message of each subject.
    LastPerSubject,
}

/// How deliveries are acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AckPolicy {
    /// Not at all: a message counts as acknowledged when it is delivered.
    None,
    /// An acknowledgement includes all earlier deliveries.
    All,
    /// Each delivery is acknowledged separately.
    #[default]
    Explicit,
    /// Like `All`, but the acknowledgement is the response to a flow control request. There is no time limit for it.
    FlowControl,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplayPolicy {
    #[default]
    Instant,
    /// With the original time between the messages.
    Original,
}

/// Which client of a group gets messages first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PriorityPolicy {
    /// All clients in round robin.
    #[default]
    None,
    /// Some clients get messages only when many are waiting.
    Overflow,
    /// Only one client gets messages, as long as it is active.
    PinnedClient,
    /// The clients with the lowest priority number.
    Prioritized,
}

impl PriorityPolicy {
    #[allow(clippy::trivially_copy_pass_by_ref)]
    const fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }
}

const fn no_acks() -> AckPolicy {
    AckPolicy::None
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConsumerConfig {
    /// The name of a durable consumer: one that also exists without subscribers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durable_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(default)]
    pub deliver_policy: DeliverPolicy,
    /// The sequence to start at, with [`DeliverPolicy::ByStartSequence`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opt_start_seq: Option<u64>,
    /// The time to start at, with [`DeliverPolicy::ByStartTime`]; RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opt_start_time: Option<String>,
    /// How deliveries are acknowledged; not at all, if a request does not say it.
    #[serde(default = "no_acks")]
    pub ack_policy: AckPolicy,
    /// After this time without an acknowledgement, a message is delivered again; in nanoseconds, 0 for the server's default.
    #[serde(default, rename = "ack_wait", skip_serializing_if = "is_zero")]
    pub ack_wait_ns: u64,
    /// The maximum number of deliveries of one message; -1 for no limit.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub max_deliver: i64,
    /// Replaces `ack_wait`, with one entry for each delivery; the last entry is also used for all further deliveries. In
    /// nanoseconds.
    #[serde(default, rename = "backoff", skip_serializing_if = "Vec::is_empty")]
    pub backoff_ns: Vec<u64>,
    /// Only messages on these subjects are delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_subject: Option<String>,
    /// Like `filter_subject`, with several filters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filter_subjects: Vec<String>,
    #[serde(default)]
    pub replay_policy: ReplayPolicy,
    /// The maximum number of bits per second that a push consumer sends; 0 for no limit.
    #[serde(default, rename = "rate_limit_bps", skip_serializing_if = "is_zero")]
    pub rate_limit_bits_per_s: u64,
    /// The percentage of acknowledgements that are published as metrics, such as `30%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample_freq: Option<String>,
    /// The maximum number of waiting pull requests; 0 for the server's default.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub max_waiting: i64,
    /// The maximum number of unacknowledged deliveries; 0 for the server's default, -1 for no limit.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub max_ack_pending: i64,
    /// A push consumer waits until the client confirms what it received.
    #[serde(default, skip_serializing_if = "is_false")]
    pub flow_control: bool,
    /// Messages are delivered without their payload; a header contains its size.
    #[serde(default, skip_serializing_if = "is_false")]
    pub headers_only: bool,
    /// The maximum number of messages in one pull request; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub max_batch: i64,
    /// The maximum waiting time of one pull request, in nanoseconds; 0 for no limit.
    #[serde(default, rename = "max_expires", skip_serializing_if = "is_zero")]
    pub max_expires_ns: u64,
    /// The maximum number of bytes in one pull request; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub max_bytes: i64,
    /// The subject on which a push consumer delivers. Without it, the consumer is a pull consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver_subject: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver_group: Option<String>,
    /// The interval of a push consumer's heartbeats when there are no messages, in nanoseconds; 0 for none.
    #[serde(default, rename = "idle_heartbeat", skip_serializing_if = "is_zero")]
    pub idle_heartbeat_ns: u64,
    /// The consumer is deleted after this time without use, in nanoseconds; 0 for never.
    #[serde(default, rename = "inactive_threshold", skip_serializing_if = "is_zero")]
    pub inactive_threshold_ns: u64,
    /// The number of servers that store its state; 0 for as many as the stream has.
    #[serde(default)]
    pub num_replicas: u8,
    /// Its state is only in memory: at a restart, the consumer is lost.
    #[serde(default, skip_serializing_if = "is_false")]
    pub mem_storage: bool,
    /// Any data; the server adds keys that begin with `_nats.`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The consumer delivers nothing until this time, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_until: Option<String>,
    /// Groups of clients that pull together. The server supports one group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub priority_groups: Vec<String>,
    #[serde(default, skip_serializing_if = "PriorityPolicy::is_none")]
    pub priority_policy: PriorityPolicy,
    /// With [`PriorityPolicy::PinnedClient`]: the pinned client is replaced if it does not pull for this time, in
    /// nanoseconds; 0 for the server's default.
    #[serde(default, rename = "priority_timeout", skip_serializing_if = "is_zero")]
    pub priority_timeout_ns: u64,
}

impl ConsumerConfig {
    /// How long the server waits for the acknowledgement of the nth delivery, in nanoseconds.
    #[must_use]
    pub fn ack_wait_of_ns(&self, nth: u64) -> u64 {
        const CENTURY_NS: u64 = 100 * 365 * 86_400 * 1_000_000_000;

        if self.ack_policy == AckPolicy::FlowControl {
            return CENTURY_NS;
        }

        let index = usize::try_from(nth.saturating_sub(1)).unwrap_or(usize::MAX);
        self.backoff_ns.get(index).or(self.backoff_ns.last()).copied().unwrap_or(self.ack_wait_ns)
    }
}

/// A position, as a sequence of the consumer and a sequence of the stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SequencePair {
    /// Counts deliveries, including repeated ones.
    pub consumer_seq: u64,
    /// The sequence of the message in the stream.
    pub stream_seq: u64,
}

/// A position, and the time of its last change.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SequenceInfo {
    /// Counts deliveries, including repeated ones.
    pub consumer_seq: u64,
    /// The sequence of the message in the stream.
    pub stream_seq: u64,
    /// RFC 3339; `None` if nothing has changed since the broker started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_active: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConsumerInfo {
    pub stream_name: String,
    pub name: String,
    pub created: String,
    pub config: ConsumerConfig,
    /// The last delivery. In a cluster, it is the last one that a majority has recorded.
    pub delivered: SequenceInfo,
    /// All deliveries up to this one are acknowledged.
    pub ack_floor: SequenceInfo,
    /// The number of unacknowledged deliveries.
    pub num_ack_pending: u64,
    /// The number of unacknowledged messages that were delivered more than once.
    pub num_redelivered: u64,
    /// The number of waiting pull requests.
    pub num_waiting: u64,
    /// The number of messages that were never delivered.
    pub num_pending: u64,
    /// Its servers in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<super::ClusterInfo>,
    /// The delivery subject of the push consumer has a subscriber.
    #[serde(default, skip_serializing_if = "is_false")]
    pub push_bound: bool,
    /// The consumer is paused.
    #[serde(default, skip_serializing_if = "is_false")]
    pub paused: bool,
    /// The rest of the pause, in nanoseconds.
    #[serde(default, rename = "pause_remaining", skip_serializing_if = "is_zero")]
    pub pause_remaining_ns: u64,
    /// When the server wrote this description, RFC 3339.
    #[serde(default)]
    pub ts: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub priority_groups: Vec<PriorityGroupState>,
}

/// The state of a priority group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PriorityGroupState {
    pub group: String,
    /// The id that the server gave to the pinned client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_client_id: Option<String>,
    /// When the client was pinned, RFC 3339; [`ZERO_TIME`](super::ZERO_TIME) if no client is pinned.
    #[serde(default)]
    pub pinned_ts: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PullRequest {
    /// The maximum number of messages.
    #[serde(default)]
    pub batch: u64,
    /// The request expires after this time, in nanoseconds; 0 for never.
    #[serde(default, rename = "expires", skip_serializing_if = "is_zero")]
    pub expires_ns: u64,
    /// The request ends immediately if there are no messages.
    #[serde(default, skip_serializing_if = "is_false")]
    pub no_wait: bool,
    /// The maximum number of bytes; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub max_bytes: u64,
    /// The interval of heartbeats when there are no messages, in nanoseconds; 0 for none.
    #[serde(default, rename = "idle_heartbeat", skip_serializing_if = "is_zero")]
    pub idle_heartbeat_ns: u64,
    /// The priority group of the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// For overflow groups: the request is served when at least this number of messages was never delivered.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub min_pending: i64,
    /// For overflow groups: the request is served when at least this number of deliveries is unacknowledged.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub min_ack_pending: i64,
    /// For pinned clients: the id that the server gave to the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// For prioritized groups: requests with the lowest number are served first; 0 to 9.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub priority: i64,
}

/// The options of a pull request, as clients send them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RawPullOptions {
    batch: Option<i64>,
    expires: Option<i64>,
    no_wait: Option<bool>,
    max_bytes: Option<i64>,
    idle_heartbeat: Option<i64>,
    group: Option<String>,
    min_pending: Option<i64>,
    min_ack_pending: Option<i64>,
    id: Option<String>,
    priority: Option<i64>,
}

impl PullRequest {
    /// Parses the body of a pull request: a JSON object with options, or a number of messages. Any other body stands for one
    /// message. Like the server, it ignores unknown options and options that are `null`.
    ///
    /// # Errors
    ///
    /// The reason why the options are invalid.
    pub fn parse(body: &[u8]) -> Result<Self, &'static str> {
        let body = body.trim_ascii();
        if !body.starts_with(b"{") {
            let batch = std::str::from_utf8(body).ok().and_then(|text| text.parse().ok());
            return Ok(Self { batch: batch.unwrap_or(1), ..Self::default() });
        }

        let raw: RawPullOptions = serde_json::from_slice(body)
            .map_err(|error| if error.is_eof() { "unexpected end of JSON input" } else { "invalid JSON" })?;
        let number = |value: Option<i64>| u64::try_from(value.unwrap_or(0)).unwrap_or(0);

        // A negative time is in the past: the request expires immediately, after 1 ns. With 0 it would never expire.
        let expires_ns = if raw.expires.is_some_and(|ns| ns < 0) { 1 } else { number(raw.expires) };
        Ok(Self {
            batch: number(raw.batch),
            expires_ns,
            no_wait: raw.no_wait.unwrap_or(false),
            max_bytes: number(raw.max_bytes),
            idle_heartbeat_ns: number(raw.idle_heartbeat),
            group: raw.group,
            min_pending: raw.min_pending.unwrap_or(0),
            min_ack_pending: raw.min_ack_pending.unwrap_or(0),
            id: raw.id,
            priority: raw.priority.unwrap_or(0),
        })
    }
}

impl ConsumerConfig {
    /// The API level that this configuration requires.
    #[must_use]
    pub fn api_level(&self) -> u8 {
        let is_paused = self.pause_until.as_deref().is_some_and(|until| until != super::ZERO_TIME);
        let requires_1 = is_paused || self.priority_policy != PriorityPolicy::None;
        u8::from(requires_1)
    }
}
