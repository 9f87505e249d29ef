//! Streams in the JetStream API: their configuration, state and sources.

use super::{ApiError, is_false, is_zero, is_zero_i64};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a stream stores its messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Retention {
    /// Until a limit is reached.
    #[default]
    Limits,
    /// Until every interested consumer has acknowledged them.
    Interest,
    /// Until one consumer has acknowledged them.
    Workqueue,
}

/// What happens when a limit is reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Discard {
    /// The oldest message is deleted.
    #[default]
    Old,
    /// The new message is rejected.
    New,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Storage {
    #[default]
    File,
    /// In memory: lost at a restart.
    Memory,
}

/// The compression of messages on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    #[default]
    None,
    S2,
}

/// When a message is written to disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PersistMode {
    /// Before it is acknowledged.
    #[default]
    #[serde(alias = "")]
    Default,
    /// After it was acknowledged.
    Async,
}

impl PersistMode {
    // `skip_serializing_if` passes a reference.
    #[allow(clippy::trivially_copy_pass_by_ref)]
    const fn is_default(&self) -> bool {
        matches!(self, Self::Default)
    }
}

/// Where in a cluster a stream is placed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Placement {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Only on servers that have all these tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The preferred leader.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub preferred: String,
}

/// A rule that rewrites subjects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SubjectTransform {
    /// The filter for subjects to rewrite; empty for all.
    pub src: String,
    /// The new subject; empty to leave it unchanged.
    pub dest: String,
}

/// A rule to publish messages again after they are stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Republish {
    /// The filter for subjects to republish; empty for all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub src: String,
    /// The subject to publish on.
    pub dest: String,
    /// Only the headers are published, without the payload.
    #[serde(default, skip_serializing_if = "is_false")]
    pub headers_only: bool,
}

/// How to reach a stream of another account or domain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct External {
    /// The subject prefix of its API.
    pub api: String,
    /// The subject prefix for its deliveries.
    #[serde(default)]
    pub deliver: String,
}

/// The durable consumer through which a mirror or a source reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SourceConsumer {
    pub name: String,
    /// The subject on which it delivers.
    pub deliver_subject: String,
}

/// Another stream from which a stream copies messages.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StreamSource {
    /// The name of the original stream.
    pub name: String,
    /// The first sequence to copy; 0 for the beginning.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub opt_start_seq: u64,
    /// Copying starts at this time, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opt_start_time: Option<String>,
    /// Only messages on these subjects are copied; empty for all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub filter_subject: String,
    /// Only messages that match one of these rules are copied, and their subjects are rewritten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subject_transforms: Vec<SubjectTransform>,
    /// Set if the original stream is in another account or domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<External>,
    /// Set if a durable consumer is used for reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<SourceConsumer>,
}

/// Defaults and upper limits for the consumers of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConsumerLimits {
    /// A consumer is deleted after this time without use, in nanoseconds; 0 for never.
    #[serde(default, rename = "inactive_threshold", skip_serializing_if = "is_zero")]
    pub inactive_threshold_ns: u64,
    /// The maximum number of unacknowledged deliveries; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_zero_i64")]
    pub max_ack_pending: i64,
}

const fn unlimited() -> i64 {
    -1
}
const fn one() -> u8 {
    1
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamConfig {
    #[serde(default)]
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The subjects it stores; wildcards are allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
    #[serde(default)]
    pub retention: Retention,
    /// The maximum number of consumers; -1 for no limit.
    #[serde(default = "unlimited")]
    pub max_consumers: i64,
    /// The maximum number of messages; -1 for no limit.
    #[serde(default = "unlimited")]
    pub max_msgs: i64,
    /// The maximum size in bytes; -1 for no limit.
    #[serde(default = "unlimited")]
    pub max_bytes: i64,
    /// The maximum age of a message in nanoseconds; 0 for no limit.
    #[serde(default, rename = "max_age")]
    pub max_age_ns: u64,
    /// The maximum number of messages on one subject; -1 for no limit.
    #[serde(default = "unlimited")]
    pub max_msgs_per_subject: i64,
    /// The maximum size of a message with its headers, in bytes; -1 for no limit.
    #[serde(default = "unlimited")]
    pub max_msg_size: i64,
    #[serde(default)]
    pub discard: Discard,
    #[serde(default)]
    pub storage: Storage,
    /// The number of servers that store the stream.
    #[serde(default = "one")]
    pub num_replicas: u8,
    /// Publishers get no acknowledgement.
    #[serde(default, skip_serializing_if = "is_false")]
    pub no_ack: bool,
    /// The time in which a repeated message id counts as a duplicate, in nanoseconds; 0 for the server's default.
    #[serde(default, rename = "duplicate_window", skip_serializing_if = "is_zero")]
    pub duplicate_window_ns: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// Set if the stream is a copy of another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<StreamSource>,
    /// Other streams whose messages are copied into this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<StreamSource>,
    /// The compression that the file store should use. Clients see no difference.
    #[serde(default)]
    pub compression: Compression,
    /// The sequence of the first message; 0 for 1.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub first_seq: u64,
    /// Rewrites subjects before a message is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_transform: Option<SubjectTransform>,
    /// Publishes messages again after they are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub republish: Option<Republish>,
    /// Any replica may answer read requests.
    #[serde(default)]
    pub allow_direct: bool,
    /// A mirror may answer read requests for the original stream.
    #[serde(default)]
    pub mirror_direct: bool,
    /// With [`Discard::New`]: when a subject has reached its limit, new messages on it are rejected.
    #[serde(default, skip_serializing_if = "is_false")]
    pub discard_new_per_subject: bool,
    /// The stream is read-only for ever.
    #[serde(default)]
    pub sealed: bool,
    /// Single messages cannot be deleted.
    #[serde(default)]
    pub deny_delete: bool,
    /// The stream cannot be purged.
    #[serde(default)]
    pub deny_purge: bool,
    /// A message may replace earlier ones, if it has the header for that.
    #[serde(default)]
    pub allow_rollup_hdrs: bool,
    /// Defaults and upper limits for the consumers.
    #[serde(default)]
    pub consumer_limits: ConsumerLimits,
    /// Messages may have their own time to live.
    #[serde(default)]
    pub allow_msg_ttl: bool,
    /// How long a delete marker is stored, in nanoseconds; 0 for no markers. A marker says that the last message of a
    /// subject was removed.
    #[serde(default, rename = "subject_delete_marker_ttl", skip_serializing_if = "is_zero")]
    pub subject_delete_marker_ttl_ns: u64,
    /// Messages are increments of counters.
    #[serde(default, skip_serializing_if = "is_false")]
    pub allow_msg_counter: bool,
    /// Several messages may be published atomically as one batch.
    #[serde(default, skip_serializing_if = "is_false")]
    pub allow_atomic: bool,
    /// Messages may be schedules.
    #[serde(default, skip_serializing_if = "is_false")]
    pub allow_msg_schedules: bool,
    #[serde(default, skip_serializing_if = "PersistMode::is_default")]
    pub persist_mode: PersistMode,
    /// Messages may be published in fast batches.
    #[serde(default, skip_serializing_if = "is_false")]
    pub allow_batched: bool,
    /// Any data; the server adds keys that begin with `_nats.`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
}

impl StreamConfig {
    /// A configuration with the server's defaults.
    #[must_use]
    pub fn new(name: &str, subjects: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            description: None,
            subjects: subjects.iter().map(|subject| (*subject).to_owned()).collect(),
            retention: Retention::default(),
            max_consumers: -1,
            max_msgs: -1,
            max_bytes: -1,
            max_age_ns: 0,
            max_msgs_per_subject: -1,
            max_msg_size: -1,
            discard: Discard::default(),
            storage: Storage::default(),
            num_replicas: 1,
            no_ack: false,
            duplicate_window_ns: 0,
            placement: None,
            mirror: None,
            sources: Vec::new(),
            compression: Compression::default(),
            first_seq: 0,
            subject_transform: None,
            republish: None,
            allow_direct: false,
            mirror_direct: false,
            discard_new_per_subject: false,
            sealed: false,
            deny_delete: false,
            deny_purge: false,
            allow_rollup_hdrs: false,
            consumer_limits: ConsumerLimits::default(),
            allow_msg_ttl: false,
            subject_delete_marker_ttl_ns: 0,
            allow_msg_counter: false,
            allow_atomic: false,
            allow_msg_schedules: false,
            persist_mode: PersistMode::default(),
            allow_batched: false,
            metadata: BTreeMap::new(),
        }
    }
}

/// The current content of a stream.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StreamState {
    /// The number of messages.
    pub messages: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The sequence of the first message. For an empty stream, it is one more than the last sequence.
    pub first_seq: u64,
    /// The sequence of the last message ever stored.
    pub last_seq: u64,
    /// When the first message was stored, RFC 3339; [`ZERO_TIME`] if the stream is empty.
    #[serde(default)]
    pub first_ts: String,
    /// When the last message was stored, RFC 3339; [`ZERO_TIME`] if there was none.
    #[serde(default)]
    pub last_ts: String,
    /// The number of subjects that have messages.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub num_subjects: u64,
    /// The number of deleted messages between the first and the last.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub num_deleted: u64,
    /// The sequences of these messages, if the request asked for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<u64>,
    /// The number of messages by subject, if the request asked for it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subjects: BTreeMap<String, u64>,
    #[serde(default)]
    pub consumer_count: u64,
}

/// The API's text for a time that is not set.
pub const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// A stream as the server describes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamInfo {
    pub config: StreamConfig,
    /// When the stream was created, RFC 3339 with nanoseconds.
    pub created: String,
    pub state: StreamState,
    /// Its servers in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<super::ClusterInfo>,
    /// The state of the mirror, if the stream is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<StreamSourceInfo>,
    /// The state of each source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<StreamSourceInfo>,
    /// When the server wrote this description, RFC 3339.
    #[serde(default)]
    pub ts: String,
}

impl StreamInfo {
    /// Whether the stream can store messages, and its state is the present one.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.cluster.as_ref().is_none_or(super::ClusterInfo::has_leader)
    }

    /// The followers whose servers are [away](super::PeerInfo::is_away).
    pub fn absent_followers(&self, silence_max: Duration) -> impl Iterator<Item = &super::PeerInfo> {
        let followers = self.cluster.iter().flat_map(|cluster| &cluster.replicas);
        followers.filter(move |follower| follower.is_away(silence_max))
    }

    /// The number of replicas whose servers are present, including the leader.
    #[must_use]
    pub fn present_replicas(&self, silence_max: Duration) -> usize {
        let followers = self.cluster.as_ref().map_or(0, |cluster| cluster.replicas.len());
        1 + followers - self.absent_followers(silence_max).count()
    }
}

/// The progress of copying another stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamSourceInfo {
    /// The name of the original stream.
    pub name: String,
    /// Set if the original stream is in another account or domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<External>,
    /// The number of messages that are not copied yet.
    pub lag: u64,
    /// The last sequence of the original stream that was copied; 0 for none, and for mirrors.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub seq: u64,
    /// Nanoseconds since the last sign of life from the original stream; -1 for never.
    #[serde(rename = "active")]
    pub active_ns: i64,
    /// The reason why copying fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// The filter for messages that are copied.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub filter_subject: String,
    /// The rules that filter messages and rewrite their subjects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subject_transforms: Vec<SubjectTransform>,
}

impl StreamConfig {
    /// The API level that this configuration requires.
    #[must_use]
    pub fn api_level(&self) -> u8 {
        let requires_2 = self.allow_msg_counter
            || self.allow_atomic
            || self.allow_msg_schedules
            || self.persist_mode != PersistMode::Default;
        let requires_1 = self.allow_msg_ttl || self.subject_delete_marker_ttl_ns > 0;
        if requires_2 { 2 } else { u8::from(requires_1) }
    }
}
