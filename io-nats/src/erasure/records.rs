//! What is known about each erased aggregate: when its events were deleted, and which copies outside the nodes have followed.
//!
//! ```text
//! $KV.TENANT_ERASURE.aggregate.record.<hash>   7                            written after the deletion: the sequence of `erased`
//! $KV.TENANT_ERASURE.node.copy.<hash>          {"name": …, "revision": …}   written by a sink, or by `stream mirror`
//! ```
//!
//! A record stays for ever. Its event has the aggregate, the caller and the reason, so the erasure of a tenant leaves no name here.
//! A copy names the revision of the last record that it has applied.

use super::aggregates::{AggregateErasures, age, event, find_erasure, is_erasure, request_subject};
use super::streams::{Listed, stream_info};
use super::{ErasureError, PREFIX, STREAM, read};
use crate::client::{MessageSelector, StoredMessage};
use crate::clock::Clock;
use cloudlysis_core::Wall;
use cloudlysis_core::members::Verdict;
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_core::wire::jetstream::{ConsumerInfo, StreamInfo};
use cloudlysis_core::wire::stream::{ConsumerName, OWNER_METADATA, PlatformStream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Duration;

/// A running sink has written its copy this long after the bucket was created, in milliseconds.
const REGISTERED_WITHIN_MS: u64 = 3_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyKind {
    /// A table in PostgreSQL.
    Table,
    Mirror,
}

/// A place outside the nodes that has events or rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Copy {
    pub kind: CopyKind,
    pub name: String,
    /// It has nothing of the aggregates whose records have at most this revision.
    pub revision: u64,
    /// When it reached that revision.
    pub at: Wall,
    /// The id of the data directory of its sink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// The nodes that may be sinks: their consumers have the name of a replica.
#[derive(Debug, Default)]
pub struct PossibleSinks {
    /// The ids of their data directories.
    nodes: Vec<String>,
    /// Whether such a consumer has not responded, so that its node is unknown.
    has_unknown: bool,
}

fn is_of_replica(consumer: &str) -> bool {
    ConsumerName::node_of(consumer).is_some_and(|(_, replica)| !replica.is_empty())
}

impl PossibleSinks {
    fn add(&mut self, consumers: &Listed<ConsumerInfo>) {
        let of_replicas = consumers.items.iter().filter(|consumer| is_of_replica(&consumer.name));
        let nodes = of_replicas.filter_map(|consumer| consumer.config.metadata.get(OWNER_METADATA));

        self.nodes.extend(nodes.cloned());
        self.has_unknown |= consumers.silent().any(|name| is_of_replica(name));
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.nodes.is_empty() && !self.has_unknown
    }

    /// Whether one of them may write this copy. Otherwise its sink was removed, or it is a mirror.
    #[must_use]
    pub fn may_write(&self, copy: &Copy) -> bool {
        copy.node.as_ref().is_some_and(|node| self.has_unknown || self.nodes.contains(node))
    }
}

/// The erasure of one aggregate.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The message with the event `erased`.
    pub event: StoredMessage,
    /// `None` while the stream has other messages of the aggregate.
    pub deletion: Option<Deletion>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deletion {
    /// The revision of its record.
    pub revision: u64,
    pub at: Wall,
}

pub(super) fn record_subject(subject: &str) -> String {
    format!("{PREFIX}aggregate.record.{}", derive_hex(&[subject]))
}

impl AggregateErasures {
    /// The revision of the last record, or 0.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn last_record(&self) -> Result<u64, ErasureError> {
        let last =
            self.bucket.message(MessageSelector::LastOn(&format!("{PREFIX}aggregate.record.*"))).await?;
        Ok(last.map_or(0, |record| record.seq))
    }

    /// Whether the deletion on a subject is requested, and not finished.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn is_requested(&self, subject: &str) -> Result<bool, ErasureError> {
        Ok(self.bucket.message(MessageSelector::LastOn(&request_subject(subject))).await?.is_some())
    }

    async fn record_of(&self, subject: &str) -> Result<Option<StoredMessage>, ErasureError> {
        self.bucket.message(MessageSelector::LastOn(&record_subject(subject))).await
    }

    /// The erasure on a subject, if it has the event `erased`.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn entry(&self, subject: &str) -> Result<Option<Entry>, ErasureError> {
        let Some(event) = find_erasure(&self.bucket.broker, subject).await? else { return Ok(None) };

        // A record is written before its request is removed.
        let is_requested = self.is_requested(subject).await?;
        let record = self.record_of(subject).await?.filter(|_| !is_requested);
        let deletion = record.map(|record| Deletion {
            revision: record.seq,
            at: Wall::from_ms(record.stored_at_ns.unwrap_or_default() / 1_000_000),
        });
        Ok(Some(Entry { event, deletion }))
    }

    /// The first key after a revision: its revision, and the subject of the erasure that it stands for in a list.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn subject_after(&self, revision: u64) -> Result<Option<(u64, Option<String>)>, ErasureError> {
        let filter = format!("{PREFIX}aggregate.*.*");
        let Some(key) =
            self.bucket.message(MessageSelector::NextOn(&filter, revision.saturating_add(1))).await?
        else {
            return Ok(None);
        };

        let subject = match key.subject.rsplit('.').nth(1) {
            Some("record") => {
                let erasure =
                    event(&self.bucket.broker, MessageSelector::At(read(&key)?)).await?.filter(is_erasure);
                erasure
                    .map(|erasure| erasure.subject)
                    .filter(|subject| record_subject(subject) == key.subject)
            }
            Some("request") => {
                let subject: String = read(&key)?;
                self.record_of(&subject).await?.is_none().then_some(subject)
            }
            Some(_) | None => None,
        };
        Ok(Some((key.seq, subject)))
    }

    /// A revision up to which all keys belong to erasures that the stream has finished, and the copies with these revisions.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn finished_up_to(&self, copies: &[u64]) -> Result<u64, ErasureError> {
        let before_requests = self.request_after(0).await?.map(|request| request.seq - 1);
        Ok(copies.iter().copied().chain(before_requests).min().unwrap_or(u64::MAX))
    }

    /// The name of the copy or the store of views that is furthest behind, and the age of the first record that it lacks.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn slowest_copy(&self) -> Result<Option<(String, Duration)>, ErasureError> {
        if self.last_record().await? == 0 {
            return Ok(None);
        }

        let copies = self.copies().await?.into_iter().map(|(_, copy)| (copy.revision, copy.name));
        // A new store reports in a moment. Until then, it would seem to lack the first erasure.
        let stores = self.view_stores().await?.counted.into_iter();
        let stores =
            stores.filter_map(|store| Some((store.report?.revision, format!("views of {}", store.name))));
        let Some((revision, name)) = copies.chain(stores).min() else { return Ok(None) };

        let filter = format!("{PREFIX}aggregate.record.*");
        let lacking = self.bucket.message(MessageSelector::NextOn(&filter, revision + 1)).await?;
        Ok(lacking.map(|record| (name, age(&record))))
    }

    /// Stores how far a copy is. Without a bucket, nothing has ever been erased, and this fails.
    ///
    /// # Errors
    /// If it may not have been stored.
    pub async fn report_copy(&self, copy: &Copy) -> Result<(), ErasureError> {
        self.bucket
            .write(format!("{PREFIX}node.copy.{}", derive_hex(&[&copy.name])), copy, None)
            .await
            .map(drop)
    }

    /// All copies, each with its key.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn copies(&self) -> Result<Vec<(String, Copy)>, ErasureError> {
        self.values_of(&format!("{PREFIX}node.copy.*")).await
    }

    /// The keys that match a filter, with their values.
    pub(super) async fn values_of<T: DeserializeOwned>(
        &self,
        filter: &str,
    ) -> Result<Vec<(String, T)>, ErasureError> {
        let mut values = Vec::new();
        let mut next = 1;
        while let Some(message) = self.bucket.message(MessageSelector::NextOn(filter, next)).await? {
            next = message.seq + 1;

            // A key that an operator has deleted has no value.
            if !message.payload.is_empty() {
                values.push((message.subject[PREFIX.len()..].to_owned(), read(&message)?));
            }
        }
        Ok(values)
    }

    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn events(&self) -> Result<StreamInfo, ErasureError> {
        let broker = &self.bucket.broker;
        stream_info(broker, broker.stream(PlatformStream::AggregateEvents), &Value::Null).await
    }

    /// Finds the nodes that may be sinks.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn possible_sinks(&self) -> Result<PossibleSinks, ErasureError> {
        let readers = self.members.readers().await?;
        let mut sinks = PossibleSinks::default();
        sinks.add(&readers.consumers);

        let absent = readers.with_verdict(Verdict::Wait).map(|member| &member.registration);
        sinks
            .nodes
            .extend(absent.filter(|member| is_of_replica(&member.name)).map(|member| member.store.clone()));
        Ok(sinks)
    }

    /// Whether the bucket has only just been created, so that a sink may not have found it yet.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn is_bucket_new(&self) -> Result<bool, ErasureError> {
        let created =
            Wall::of_rfc3339(&stream_info(&self.bucket.broker, STREAM, &Value::Null).await?.created);
        let now = Clock::default().now().wall;
        Ok(created.is_some_and(|created| now.as_ms().abs_diff(created.as_ms()) < REGISTERED_WITHIN_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_consumer_of_a_replica_may_be_that_of_a_sink() {
        let table = Copy {
            kind: CopyKind::Table,
            name: "orders".to_owned(),
            revision: 0,
            at: Wall::default(),
            node: Some("store-1".to_owned()),
        };

        for (silent, expected) in [("projection-orders-p0_sink", true), ("projection-orders-p0", false)] {
            let mut sinks = PossibleSinks::default();
            sinks.add(&Listed { items: Vec::new(), missing: vec![silent.to_owned()] });
            assert_eq!(sinks.may_write(&table), expected, "{silent}");
        }
    }
}
