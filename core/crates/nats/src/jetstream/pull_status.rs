//! Status messages for pull requests and push consumers. They have no payload.

use super::api::SequencePair;
use super::duration;
use cloudlysis_machine::wire::headers::Headers;

/// The part of a pull request that was not served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnservedRemainder {
    pub messages: u64,
    /// The number of bytes; 0 if the request had no limit.
    pub bytes: u64,
}

/// A status message for a pull request or a push consumer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PullStatus {
    /// A heartbeat: nothing was delivered for some time.
    IdleHeartbeat {
        last: SequencePair,
        /// For a push consumer: the reply subject of the flow control request that is not answered yet.
        stalled: Option<String>,
    },
    /// A flow control request: a push consumer asks whether its messages have arrived.
    FlowControlRequest {
        /// The subject of the response, which is an empty message.
        reply: String,
    },
    /// A `no_wait` request ends because there are no (more) messages.
    NoMessages,
    RequestTimeout(UnservedRemainder),
    /// A `no_wait` request is refused, because other requests wait for all available messages.
    RequestsPending,
    /// The next message is larger than the bytes that are left.
    MessageSizeExceedsMaxBytes(UnservedRemainder),
    /// All messages were delivered, but bytes are left.
    BatchCompleted(UnservedRemainder),
    /// The batch is larger than the consumer allows.
    ExceededMaxRequestBatch {
        max: u64,
    },
    /// The request waits longer than the consumer allows.
    ExceededMaxRequestExpires {
        /// The limit, in nanoseconds.
        max_ns: u64,
    },
    /// The request wants more bytes than the consumer allows.
    ExceededMaxRequestMaxBytes {
        max: u64,
    },
    /// Too many pull requests are waiting.
    ExceededMaxWaiting,
    /// The consumer or its stream was deleted.
    ConsumerDeleted,
    /// The consumer is a push consumer.
    ConsumerIsPushBased,
    /// The consumer moved to another server.
    LeadershipChange,
    ServerShutdown(UnservedRemainder),
    /// The client sent a pin id that is not the current one.
    PinIdMismatch,
    /// The client is not the pinned client any more.
    WrongPinId(UnservedRemainder),
    /// The request is invalid.
    BadRequest(&'static str),
    /// The consumer does not exist, so its subject has no subscriber.
    NoResponders,
}

impl PullStatus {
    /// The status code.
    #[must_use]
    pub const fn code(&self) -> u16 {
        match self {
            Self::IdleHeartbeat { .. } | Self::FlowControlRequest { .. } => 100,
            Self::BadRequest(_) => 400,
            Self::PinIdMismatch | Self::WrongPinId(_) => 423,
            Self::NoMessages => 404,
            Self::RequestTimeout(_) | Self::RequestsPending => 408,
            Self::MessageSizeExceedsMaxBytes(_)
            | Self::BatchCompleted(_)
            | Self::ExceededMaxRequestBatch { .. }
            | Self::ExceededMaxRequestExpires { .. }
            | Self::ExceededMaxRequestMaxBytes { .. }
            | Self::ExceededMaxWaiting
            | Self::ConsumerDeleted
            | Self::ConsumerIsPushBased
            | Self::LeadershipChange
            | Self::ServerShutdown(_) => 409,
            Self::NoResponders => 503,
        }
    }

    /// The description in the status line.
    #[must_use]
    pub fn description(&self) -> String {
        match self {
            Self::IdleHeartbeat { .. } => "Idle Heartbeat".into(),
            Self::FlowControlRequest { .. } => "FlowControl Request".into(),
            Self::NoMessages => "No Messages".into(),
            Self::RequestTimeout(_) => "Request Timeout".into(),
            Self::RequestsPending => "Requests Pending".into(),
            Self::MessageSizeExceedsMaxBytes(_) => "Message Size Exceeds MaxBytes".into(),
            Self::BatchCompleted(_) => "Batch Completed".into(),
            Self::ExceededMaxRequestBatch { max } => format!("Exceeded MaxRequestBatch of {max}"),
            Self::ExceededMaxRequestExpires { max_ns } => {
                format!("Exceeded MaxRequestExpires of {}", duration::format_ns(*max_ns))
            }
            Self::ExceededMaxRequestMaxBytes { max } => format!("Exceeded MaxRequestMaxBytes of {max}"),
            Self::ExceededMaxWaiting => "Exceeded MaxWaiting".into(),
            Self::ConsumerDeleted => "Consumer Deleted".into(),
            Self::ConsumerIsPushBased => "Consumer is push based".into(),
            Self::LeadershipChange => "Leadership Change".into(),
            Self::ServerShutdown(_) => "Server Shutdown".into(),
            Self::PinIdMismatch => "Nats-Pin-Id mismatch".into(),
            Self::WrongPinId(_) => "Nats-Wrong-Pin-Id".into(),
            Self::BadRequest(why) => format!("Bad Request - {why}"),
            Self::NoResponders => String::new(),
        }
    }

    #[must_use]
    pub fn headers(&self) -> Headers {
        let numbers = match self {
            Self::IdleHeartbeat { last, .. } => {
                [("Nats-Last-Consumer", last.consumer_seq), ("Nats-Last-Stream", last.stream_seq)]
            }
            Self::RequestTimeout(unserved)
            | Self::WrongPinId(unserved)
            | Self::MessageSizeExceedsMaxBytes(unserved)
            | Self::BatchCompleted(unserved)
            | Self::ServerShutdown(unserved) => {
                [("Nats-Pending-Messages", unserved.messages), ("Nats-Pending-Bytes", unserved.bytes)]
            }
            Self::NoMessages
            | Self::RequestsPending
            | Self::ExceededMaxRequestBatch { .. }
            | Self::ExceededMaxRequestExpires { .. }
            | Self::ExceededMaxRequestMaxBytes { .. }
            | Self::ExceededMaxWaiting
            | Self::FlowControlRequest { .. }
            | Self::ConsumerDeleted
            | Self::ConsumerIsPushBased
            | Self::LeadershipChange
            | Self::PinIdMismatch
            | Self::BadRequest(_)
            | Self::NoResponders => return Headers::default(),
        };

        let mut headers = Headers::default();
        for (name, number) in numbers {
            headers.append(name, &number.to_string());
        }
        if let Self::IdleHeartbeat { stalled: Some(reply), .. } = self {
            headers.append("Nats-Consumer-Stalled", reply);
        }
        headers
    }

    #[must_use]
    pub fn reply(&self) -> Option<&str> {
        if let Self::FlowControlRequest { reply } = self { Some(reply) } else { None }
    }
}
