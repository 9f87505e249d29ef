//! Explained losses: the messages of a stream that may be missing because an erasure removed them.
//!
//! ```text
//! missing      0 ─────────► 3 ═════════════► 8 ─► …       a store that knew of 3 accepts 8, one that knew of 0 does not
//!              a loss       a recorded purge
//! ```
//!
//! A node counts the messages that are missing in a stream. A purge is recorded before it starts, with the count before
//! it and the number of messages that it will remove. A store that knew the count before the purge also accepts the
//! count after it. Any other loss also increases the count, whether it happens before, during or after the purge. So it
//! is detected as usual.
//!
//! A purge can also remove the messages that a node would have read next. So the record also contains the first
//! sequence of the stream before and after the purge.
//!
//! Limit: on streams whose messages expire, the loss of other messages can stay undetected, if it is not larger than a
//! purge and messages of that time are still stored. The count does not include expired messages.

use cloudlysis_machine::wire::stream::PlatformStream;
use serde::{Deserialize, Serialize};

/// The size of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// The sequence of the first message. In an empty stream, one more than the last sequence.
    pub first_seq: u64,
    /// The sequence of the last message that was ever stored.
    pub last_seq: u64,
    /// The number of stored messages.
    pub messages: u64,
}

impl Extent {
    /// The sequence from which missing messages are counted. Events never expire, so they are counted from the first
    /// one.
    #[must_use]
    pub fn counted_from(&self, stream: PlatformStream) -> u64 {
        match stream {
            PlatformStream::AggregateEvents => 1,
            PlatformStream::WorkflowCommands | PlatformStream::WorkflowEvents => self.first_seq.max(1),
        }
    }

    /// The number of missing messages.
    #[must_use]
    pub fn missing(&self, stream: PlatformStream) -> u64 {
        (self.last_seq + 1).saturating_sub(self.counted_from(stream)).saturating_sub(self.messages)
    }
}

/// A purge of one tenant's messages from one stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Purge {
    /// The last sequence that the purge can have removed.
    pub up_to: u64,
    /// The number of missing messages: before the purge, and the maximum afterwards.
    pub missing: (u64, u64),
    /// The first sequence of the stream: before the purge, and the maximum afterwards.
    pub begins: (u64, u64),
}

impl Purge {
    /// The plan of a purge that removes `messages` messages: all that the tenant has in the stream.
    #[must_use]
    pub fn planned(stream: PlatformStream, before: &Extent, messages: u64) -> Self {
        let missing = before.missing(stream);
        Self {
            up_to: before.last_seq,
            missing: (missing, missing + messages),
            begins: (before.first_seq, before.last_seq + 1),
        }
    }

    /// The finished purge. It explains at most the planned losses, even if other messages were lost at the same time.
    #[must_use]
    pub fn done(self, stream: PlatformStream, after: &Extent) -> Self {
        let (before, most) = self.missing;
        let (first, last) = self.begins;
        Self {
            missing: (before, after.missing(stream).clamp(before, most)),
            begins: (first, after.first_seq.clamp(first, last)),
            ..self
        }
    }
}

/// All purges of a stream by erasures, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Losses(Vec<Purge>);

impl Losses {
    /// How many messages may be missing for a store that knew of `known` missing messages. Missing messages are counted
    /// from `counted_from`, so purges before that sequence are ignored.
    #[must_use]
    pub fn explain(&self, known: u64, counted_from: u64) -> u64 {
        let counts = self.0.iter().filter(|purge| purge.up_to >= counted_from).map(|purge| purge.missing);
        follow(known, counts)
    }

    /// The first sequence to expect instead of `next`.
    #[must_use]
    pub fn next_seq(&self, next: u64) -> u64 {
        follow(next, self.0.iter().map(|purge| purge.begins))
    }

    /// Records a purge that will start, or that has finished.
    pub fn push(&mut self, stream: PlatformStream, first_seq: u64, purge: Purge) {
        match stream {
            PlatformStream::AggregateEvents => {
                // Events never expire. So two purges without another loss between them can be combined.
                let (missing_before, missing_after) = purge.missing;
                let (first_before, first_after) = purge.begins;
                if let Some(last) = self.0.last_mut()
                    && last.missing.1 == missing_before
                    && last.begins.1 == first_before
                {
                    last.missing.1 = missing_after;
                    last.begins.1 = first_after;
                    last.up_to = purge.up_to;
                    return;
                }
            }
            // Older purges can be deleted: a node that was offline for so long has also missed expired messages.
            PlatformStream::WorkflowCommands | PlatformStream::WorkflowEvents => {
                self.0.retain(|purge| purge.up_to + 1 >= first_seq);
            }
        }
        self.0.push(purge);
    }
}

/// Applies ranges to a number, in order: a number inside a range moves to the end of the range.
fn follow(from: u64, steps: impl Iterator<Item = (u64, u64)>) -> u64 {
    steps.fold(from, |at, (before, after)| if (before..after).contains(&at) { after } else { at })
}
