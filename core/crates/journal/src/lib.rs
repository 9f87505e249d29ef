//! The journal of a partition in a replicated stream. It has the rows that each turn wrote, so a data directory is only a cache.
//!
//! ```text
//!             ┌── the owner has released, or is silent: append a claim ──►┐
//!  Follower ──┤                                                           ├── Owner: turn ─► append ─► outputs
//!             └◄── a message of another process has the next sequence ────┘
//! ```
//!
//! Each append names the sequence that it expects, and a process has only one in flight. So one append elects an owner, proves
//! that it lacks nothing, and fences its predecessor. There is no lease.
//!
//! | module | contents |
//! |---|---|
//! | [`stream`], [`message`] | the stream of a journal, and the format of its messages |
//! | [`request`] | what both roles ask of the NATS server |
//! | `append` | one append, until a stored message decides it |
//! | [`position`] | how far a store has got, and what the journal has up to there |
//! | [`attach`] | whether a store follows a journal, or begins it |
//! | [`follower`] | reads the journal into a store, and claims it |
//! | [`owner`] | appends turns, copies the store into the journal, and purges what precedes a copy |
//! | [`unconfirmed`] | keeps the result of a turn back until the journal has it |
//! | [`presence`] | which replicas are present. That only says when to try a claim |
//! | [`split`] | a new partition begins with the rows of another one |
//! | [`members`] | which runner follows and owns which partitions |
//!
//! Both roles are used alike: call `next`, do what it returns, and pass the response to a request to `on_response`.

#![forbid(unsafe_code)]

mod append;
pub mod attach;
pub mod follower;
pub mod members;
pub mod message;
pub mod owner;
pub mod position;
pub mod presence;
pub mod registry;
pub mod request;
pub mod split;
pub mod stream;
pub mod testkit;
#[cfg(test)]
mod tests;
pub mod unconfirmed;

use cloudlysis_machine::InjectedFaults;
use message::ProcessId;

/// `nats-server` stores a stream in files of at most this size.
const NATS_BLOCK_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub process: ProcessId,
    /// The id of the stream. A stream that is created again has another one.
    pub journal: String,
    /// The id of a child's journal, if this one is only read up to the [`split`] for that child.
    pub child: Option<String>,
    pub limits: Limits,
    pub faults: InjectedFaults,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The most bytes of rows in one message. Not more than [`message::PIECE_BYTES_MAX`].
    pub piece_bytes: usize,
    /// A copy begins when the turns since the last one are larger than that copy, and at least this large.
    pub copy_after_bytes: u64,
    /// The pause between two parts of a copy.
    pub copy_pause_ms: u64,
    /// The shortest time between two copies that only remove the rows of erased aggregates.
    pub erasure_pause_ms: u64,
    /// The number of padded messages before a copy that follows an erasure. Each has `piece_bytes`.
    pub padding_messages: usize,
    /// How long a purge waits for a follower that still needs its messages.
    pub follower_wait_ms: u64,
    /// How long the journal must contradict a store before that counts. A server without its cluster responds with old data.
    pub confirm_ms: u64,
    /// A store is committed when it has this many bytes of new rows.
    pub save_bytes: usize,
}

impl Limits {
    pub const DEFAULT: Self = Self {
        piece_bytes: message::PIECE_BYTES_MAX,
        copy_after_bytes: 64 << 20,
        copy_pause_ms: 50,
        erasure_pause_ms: 3_600_000,
        padding_messages: NATS_BLOCK_BYTES_MAX / message::PIECE_BYTES_MAX + 1,
        follower_wait_ms: 600_000,
        confirm_ms: 15_000,
        save_bytes: 4 << 20,
    };
}
