//! What the state machine sends: answers, messages, statuses and advisories.

use super::advisory::Advisory;
use super::{AckSubject, PullStatus, Response, SnapshotEnd};
use bytes::Bytes;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::header_block::HeaderBlock;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// A response to a publish, an API request or an ack.
    Reply { to: String, response: Response },
    /// A message for a pull request, or for the deliver subject of a push consumer.
    Deliver(Box<Delivery>),
    /// A stored message that the stream republishes.
    Republish {
        subject: String,
        /// The headers of the message, and headers that say where it is stored.
        headers: HeaderBlock,
        /// The payload; empty if the stream republishes headers only.
        payload: Bytes,
    },
    /// A status of a pull request or a push consumer, for example a heartbeat, the end of a request, or a flow control
    /// request.
    Status {
        inbox: String,
        /// The status. It may have a [reply subject](PullStatus::reply).
        status: PullStatus,
    },
    /// A chunk of a snapshot, or the flow control of a fast batch.
    Chunk {
        /// The deliver subject of the snapshot, or the reply subject in the batch.
        to: String,
        /// Where the client acknowledges the chunk. `None` for a last chunk that is not full: its ack is not awaited.
        reply: Option<String>,
        /// A part of the archive, or JSON.
        payload: Bytes,
    },
    /// A snapshot has ended.
    SnapshotEnded {
        /// The deliver subject of the snapshot.
        to: String,
        end: SnapshotEnd,
    },
    /// An advisory: a notification about an event in JetStream.
    Advise { subject: String, body: Box<Advisory> },
}

/// A message that is delivered to a client.
#[derive(Clone, PartialEq, Debug)]
pub struct Delivery {
    pub inbox: String,
    /// The ack subject. Its text is the reply subject of the message.
    pub ack: AckSubject,
    pub subject: Arc<str>,
    /// The headers, unchanged.
    pub headers: HeaderBlock,
    pub payload: Bytes,
}

/// A message as it is stored in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredMessage {
    pub seq: u64,
    pub subject: Arc<str>,
    /// The headers, unchanged.
    pub headers: HeaderBlock,
    pub payload: Bytes,
    pub stored_at: Wall,
}
