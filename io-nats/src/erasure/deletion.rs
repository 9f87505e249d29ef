//! Deletes the messages of one erased aggregate from a stream.
//!
//! Its events are a linked list: each has the sequence of the one before in a header. Following it is better than a search by subject.
//! For a search, `nats-server` reads all its files up to the next match, and stores no message meanwhile.
//!
//! Limit: a search finds the events beyond the last [`LINKED_MAX`], and those before a message of another producer.

use super::ErasureError;
use super::aggregates::{event, is_claim};
use super::streams::{delete, overwrite, stream_info};
use crate::client::{JetStreamClient, MessageSelector, StoredMessage};
use cloudlysis_core::wire::headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::PlatformStream;
use serde::{Deserialize, Serialize};
use serde_json::json;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;
/// Nothing is deleted while the list is read, and a failure begins it again.
const LINKED_MAX: usize = 10_000;

/// An aggregate with the event `erased`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ErasedAggregate {
    pub subject: String,
    /// The sequence of that event.
    pub seq: u64,
    /// The sequences of its claims of unique values. Their subjects would confirm a guessed value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<u64>,
}

/// The sequence of the message before this one on its subject, if its producer has named one.
fn previous_seq(message: &StoredMessage) -> Option<u64> {
    let seq = message.headers.get(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE)?.parse().ok()?;
    (1..message.seq).contains(&seq).then_some(seq)
}

impl ErasedAggregate {
    #[must_use]
    pub const fn new(subject: String, seq: u64) -> Self {
        Self { subject, seq, claims: Vec::new() }
    }

    /// Deletes its claims and its earlier events. The events come last, because they show whether the deletion has finished.
    pub(super) async fn delete_in(&self, broker: &JetStreamClient) -> Result<(), ErasureError> {
        let stream = broker.stream(EVENTS);
        for seq in &self.claims {
            // After a restore, the sequence can belong to another message.
            if event(broker, MessageSelector::At(*seq)).await?.is_some_and(|message| is_claim(&message)) {
                delete(broker, stream, *seq).await?;
            }
        }

        // The oldest comes first, so that the rest stays linked.
        for seq in self.linked_events(broker).await?.into_iter().rev() {
            delete(broker, stream, seq).await?;
        }

        if !self.is_only_erasure_left(broker).await? {
            overwrite(broker, stream, &self.subject, self.seq).await?;
        }
        Ok(())
    }

    /// The sequences of the events to which `erased` leads, the newest first.
    async fn linked_events(&self, broker: &JetStreamClient) -> Result<Vec<u64>, ErasureError> {
        let mut linked = Vec::new();
        let mut next = self.own_message(broker, self.seq).await?.as_ref().and_then(previous_seq);

        while let Some(seq) = next.filter(|_| linked.len() < LINKED_MAX)
            && let Some(message) = self.own_message(broker, seq).await?
        {
            linked.push(seq);
            next = previous_seq(&message);
        }
        Ok(linked)
    }

    /// The message at a sequence, unless it is deleted or has another subject.
    async fn own_message(
        &self,
        broker: &JetStreamClient,
        seq: u64,
    ) -> Result<Option<StoredMessage>, ErasureError> {
        Ok(event(broker, MessageSelector::At(seq)).await?.filter(|message| message.subject == self.subject))
    }

    async fn is_only_erasure_left(&self, broker: &JetStreamClient) -> Result<bool, ErasureError> {
        let state = self.count(broker).await?.state;

        // A server that is behind would count an earlier event instead.
        let is_one_left = state.last_seq >= self.seq && state.subjects.values().sum::<u64>() == 1;
        Ok(is_one_left && self.own_message(broker, self.seq).await?.is_some())
    }

    /// Whether a stream still has any of these messages.
    pub(super) async fn is_in(&self, broker: &JetStreamClient) -> Result<bool, ErasureError> {
        for seq in &self.claims {
            if event(broker, MessageSelector::At(*seq)).await?.is_some() {
                return Ok(true);
            }
        }

        let first = event(broker, MessageSelector::NextOn(&self.subject, 1)).await?;
        Ok(first.is_some_and(|first| first.seq < self.seq))
    }

    /// The number of messages that the stream still has besides `erased`.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn messages_left(&self, broker: &JetStreamClient) -> Result<u64, ErasureError> {
        Ok(self.count(broker).await?.state.subjects.values().sum::<u64>().saturating_sub(1))
    }

    /// Describes the stream, with the number of messages on this subject.
    async fn count(&self, broker: &JetStreamClient) -> Result<StreamInfo, ErasureError> {
        stream_info(broker, broker.stream(EVENTS), &json!({ "subjects_filter": self.subject })).await
    }
}
