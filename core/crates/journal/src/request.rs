//! What an owner or a follower asks of the NATS server. Each has one request in flight.
//!
//! A request without a response may still be carried out at any later time.

use bytes::Bytes;

/// How long an adapter waits for a response.
pub const TIMEOUT_MS: u64 = 500;
/// The most messages in the response to a [`Request::Read`].
pub const READ_MESSAGES_MAX: usize = 1_000;
/// That response ends after this size.
pub const READ_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Stores the message, if `after` is the last sequence.
    Append { after: u64, message: Bytes },
    /// Asks the leader for the first message from this sequence on.
    Get { from: u64 },
    /// Asks any server for many messages from this sequence on.
    Read { from: u64 },
    /// Removes the messages before this sequence. It must be one of a stored message: any other would remove all.
    Purge { before: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// The append was stored, or the purge was done.
    Done,
    /// The append expected another sequence. The message may be stored all the same, by an earlier attempt.
    Conflict,
    /// The stream or the server has no space.
    Full,
    /// The messages in order. They can be outdated, also those of a leader.
    Messages(Vec<Stored>),
    NoStream,
    /// There was no response, or one that proves nothing.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    pub seq: u64,
    pub bytes: Bytes,
}
