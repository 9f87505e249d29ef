//! The data types of the JetStream API, with the exact field names of its JSON. Durations are in nanoseconds.
//!
//! Both sides use these types: `io-nats` as a client of a real server, and our own NATS server. Decoding ignores unknown
//! fields, because a newer server may add some. Where a server must refuse unknown fields, it checks for them before it
//! decodes.

mod account;
mod ack_subject;
mod cluster;
mod consumer;
mod message_get;
pub mod stream;

pub use account::{AccountApi, AccountInfo, AccountLimits, Page, Paging};
pub use ack_subject::AckSubject;
pub use cluster::{ClusterInfo, PeerInfo};
pub use consumer::{
    AckPolicy, ConsumerConfig, ConsumerInfo, DeliverPolicy, PriorityGroupState, PriorityPolicy, PullRequest,
    ReplayPolicy, SequenceInfo, SequencePair,
};
pub use message_get::{MessageBy, MessageGet};
pub use stream::{
    Compression, ConsumerLimits, Discard, External, PersistMode, Placement, Republish, Retention,
    SourceConsumer, Storage, StreamConfig, StreamInfo, StreamSource, StreamSourceInfo, StreamState,
    SubjectTransform, ZERO_TIME,
};

use serde::{Deserialize, Serialize};

// `skip_serializing_if` passes a reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
const fn is_false(value: &bool) -> bool {
    !*value
}
#[allow(clippy::trivially_copy_pass_by_ref)]
const fn is_zero(value: &u64) -> bool {
    *value == 0
}
#[allow(clippy::trivially_copy_pass_by_ref)]
const fn is_zero_i64(value: &i64) -> bool {
    *value == 0
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiError {
    /// An HTTP status code.
    pub code: u16,
    /// The error number of JetStream, one of [`err_code`] for example.
    #[serde(default)]
    pub err_code: u32,
    /// The message text.
    #[serde(default)]
    pub description: String,
}

impl ApiError {
    /// Whether it says only that a cluster lacks a leader or a server at the moment. That proves nothing about the request.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self.err_code {
            err_code::NOT_AVAILABLE | err_code::NOT_LEADER | err_code::STREAM_OFFLINE => true,
            // The same number also reports a lack of disk space, which lasts.
            err_code::NO_SUITABLE_PEERS => self.description.ends_with("peer offline"),
            _ => false,
        }
    }
}

/// The error numbers that this platform reacts to.
pub mod err_code {
    /// Account resources exceeded.
    pub const RESOURCES_EXCEEDED: u32 = 10_002;
    /// Too few servers of the cluster can take a replica.
    pub const NO_SUITABLE_PEERS: u32 = 10_005;
    /// No leader: not available now.
    pub const NOT_AVAILABLE: u32 = 10_008;
    /// The server does not lead any more.
    pub const NOT_LEADER: u32 = 10_009;
    /// An immutable field of a consumer would change.
    pub const CONSUMER_CREATE: u32 = 10_012;
    /// There is no such consumer.
    pub const CONSUMER_NOT_FOUND: u32 = 10_014;
    /// Server resources exceeded.
    pub const INSUFFICIENT_RESOURCES: u32 = 10_023;
    /// Invalid JSON.
    pub const INVALID_JSON: u32 = 10_025;
    /// Memory exceeded.
    pub const MEMORY_EXCEEDED: u32 = 10_028;
    /// There is no such message.
    pub const NO_MESSAGE_FOUND: u32 = 10_037;
    /// JetStream is off for this account.
    pub const NOT_ENABLED_FOR_ACCOUNT: u32 = 10_039;
    /// Storage exceeded.
    pub const STORAGE_EXCEEDED: u32 = 10_047;
    /// The stream configuration is invalid.
    pub const STREAM_INVALID_CONFIG: u32 = 10_052;
    /// The message is larger than the stream allows.
    pub const MESSAGE_EXCEEDS_MAXIMUM: u32 = 10_054;
    /// The stream exists with another configuration.
    pub const STREAM_NAME_EXISTS: u32 = 10_058;
    /// There is no such stream.
    pub const STREAM_NOT_FOUND: u32 = 10_059;
    /// The message named another stream.
    pub const STREAM_NOT_MATCH: u32 = 10_060;
    /// The subjects overlap with another stream.
    pub const STREAM_SUBJECT_OVERLAP: u32 = 10_065;
    /// The last message id is another one.
    pub const WRONG_LAST_MSG_ID: u32 = 10_070;
    /// The last sequence is another one.
    pub const WRONG_LAST_SEQUENCE: u32 = 10_071;
    /// A stream has several replicas, but JetStream is not clustered.
    pub const NOT_CLUSTERED: u32 = 10_074;
    /// JetStream is off.
    pub const NOT_ENABLED: u32 = 10_076;
    /// The stream is full.
    pub const STREAM_STORE_FAILED: u32 = 10_077;
    /// The header block is too large.
    pub const HEADER_EXCEEDS_MAXIMUM: u32 = 10_097;
    /// The stream is sealed.
    pub const STREAM_SEALED: u32 = 10_109;
    /// The account requires a size limit for each stream.
    pub const MAX_BYTES_REQUIRED: u32 = 10_113;
    /// All servers of the stream are away.
    pub const STREAM_OFFLINE: u32 = 10_118;
    /// `max_ack_pending` is above the limit of the account or the server.
    pub const MAX_ACK_PENDING_EXCEEDED: u32 = 10_121;
    /// The size limit of the stream is above what the account allows.
    pub const MAX_STREAM_BYTES_EXCEEDED: u32 = 10_122;
    /// The consumer exists with another configuration.
    pub const CONSUMER_ALREADY_EXISTS: u32 = 10_148;
    /// A message with the same message id is being stored.
    pub const DUPLICATE_IN_PROCESS: u32 = 10_158;
    /// Another message on the same subject is being stored.
    pub const WRONG_LAST_SEQUENCE_IN_FLIGHT: u32 = 10_164;
}
