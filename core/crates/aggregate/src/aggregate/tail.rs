//! The requests by which the tail of an aggregate's event log is read. An adapter sends them and reports the replies.
//!
//! The leader of the stream is asked for one message after the other. After a few messages, a consumer may read many at once.
//! But only the leader knows that there are no more, because the replica that serves a consumer can be behind.
//!
//! Not here: a request without a reply. Then the adapter interrupts the reading.

use super::{Claim, StoredEvents, Tail};

/// The number of messages that are requested one by one, before a consumer is used.
const ONE_BY_ONE_MAX: usize = 8;

/// A tail that is being read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TailReader {
    from_seq: u64,
    messages_max: usize,
    messages: Vec<StoredEvents>,
    is_of_claim: bool,
}

impl TailReader {
    /// As the first sequence to read, it asks for the last claim of a value. That may be the copy of an older one, so the
    /// reading continues behind the claim that it follows.
    pub const LAST: u64 = 0;

    #[must_use]
    pub const fn new(from_seq: u64, messages_max: usize) -> Self {
        Self { from_seq, messages_max, messages: Vec::new(), is_of_claim: from_seq == Self::LAST }
    }

    /// The sequence from which the next message is requested, or [`LAST`](Self::LAST).
    #[must_use]
    pub fn next_seq(&self) -> u64 {
        self.messages.last().map_or(self.from_seq, |message| message.seq + 1)
    }

    /// How many messages a consumer may read before the next request, if it is time for one.
    #[must_use]
    pub fn consumer_batch(&self) -> Option<usize> {
        // A consumer could not go back to an earlier claim.
        (self.messages.len() == ONE_BY_ONE_MAX && !self.is_of_claim)
            .then(|| self.messages_max - ONE_BY_ONE_MAX)
    }

    /// Takes the next message, or `None` if the leader has no more. Returns the tail when the reading ends.
    pub fn on_message(&mut self, message: Option<StoredEvents>) -> Option<Tail> {
        // A copy is only recognised after its original, which may be before the messages so far.
        if self.is_of_claim
            && let Some(follows) = message.as_ref().and_then(Claim::predecessor)
            && (self.from_seq == Self::LAST || follows + 1 < self.from_seq)
        {
            self.messages.clear();
            self.from_seq = follows + 1;
            return None;
        }

        let complete = message.is_none() || self.from_seq == Self::LAST;
        self.messages.extend(message);
        let ends = complete || self.messages.len() >= self.messages_max;
        ends.then(|| Tail { messages: std::mem::take(&mut self.messages), complete })
    }

    /// Ends the reading early. Returns the messages so far, if there are any.
    #[must_use]
    pub fn interrupt(self) -> Option<Tail> {
        (!self.messages.is_empty()).then_some(Tail { messages: self.messages, complete: false })
    }
}
