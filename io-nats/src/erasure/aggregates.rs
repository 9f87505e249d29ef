//! Deletes the earlier events of erased aggregates. Every aggregate node does this, and any of them can finish it.
//!
//! ```text
//! request ─► `erased` is appended ─► all members have read it ─► plan ─► events deleted ─► announced ─► losses recorded
//!
//! $KV.TENANT_ERASURE.aggregate.request.<hash>   "SUBJECT"                    written before the event, so that it is found
//! $KV.TENANT_ERASURE.aggregate.erased.<plan>    [{"subject": …, "seq": …}]   tells all nodes to clear their caches
//! ```
//!
//! Only the stream decides what is deleted: a request without the event `erased` deletes nothing. The plan is a purge in the
//! record of the stream, so nodes accept exactly these missing messages. It lists its aggregates and the sequences of their
//! claims, and each step can be repeated. A finished deletion leaves a [record](super::records).
//!
//! If another producer has published after `erased`, the request stays. When the producer pauses, a copy of that event is
//! appended. So its messages are deleted too.
//!
//! Limits: [`AT_ONCE_MAX`] aggregates in one plan. An announcement is kept for [`ANNOUNCED_FOR`], and until all mirrors have applied it.

pub use super::deletion::ErasedAggregate;
use super::members::Members;
use super::records::{CopyKind, record_subject};
use super::streams::{REPLACED_WITHIN, list_consumers, purge, replicas, stream_info};
use super::{
    Bucket, ErasureError, PREFIX, Pending, STREAM, StreamRecord, extent, read, result_of, stream_subject,
};
use crate::client::{JetStreamClient, MessageSelector, StoredMessage};
use crate::clock::Clock;
use cloudlysis_core::erasure::losses::{Extent, Purge};
use cloudlysis_core::manifest::CLAIMS;
use cloudlysis_core::members::Verdict;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::headers::{self, Headers};
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use serde_json::Value;
use std::time::Duration;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;
pub const AT_ONCE_MAX: usize = 256;
pub const ANNOUNCED_FOR: Duration = Duration::from_hours(30 * 24);
/// A request without its event is removed after this time. No append is on its way for so long.
const REQUESTED_FOR: Duration = Duration::from_hours(1);
/// `erased` is repeated only after this pause of the other producer. Otherwise its next message would overtake the copy too.
const PRODUCER_PAUSE: Duration = Duration::from_secs(1);
/// A follower answers the heartbeat of its leader every second.
const SILENT_MAX: Duration = Duration::from_secs(3);

/// A plan that is not recorded yet. It lacks the claims of its aggregates.
#[derive(Debug)]
pub struct Draft {
    pub aggregates: Vec<ErasedAggregate>,
    /// The number of their events.
    events: u64,
    /// The stream before any of them was examined.
    before: Extent,
    record: StreamRecord,
    revision: u64,
}

/// The result of one round.
#[derive(Debug)]
pub enum Round {
    Idle,
    /// There may be more to do.
    Busy,
    Drafted(Box<Draft>),
}

pub(super) fn request_subject(subject: &str) -> String {
    format!("{PREFIX}aggregate.request.{}", derive_hex(&[subject]))
}

fn announcements() -> String {
    format!("{PREFIX}aggregate.erased.*")
}

pub(super) fn age(message: &StoredMessage) -> Duration {
    let now = Duration::from_millis(Clock::default().now().wall.as_ms());
    message.stored_at_ns.map_or(Duration::ZERO, |ns| now.saturating_sub(Duration::from_nanos(ns)))
}

fn is_older_than(message: &StoredMessage, limit: Duration) -> bool {
    age(message) > limit
}

pub(super) async fn event(
    broker: &JetStreamClient,
    which: MessageSelector<'_>,
) -> Result<Option<StoredMessage>, ErasureError> {
    result_of("to read a message", broker.message(broker.stream(EVENTS), which).await)
}

pub(super) fn is_erasure(message: &StoredMessage) -> bool {
    EventMessage::decode_erasure(&message.subject, &message.payload).is_some()
}

pub(crate) fn is_claim(message: &StoredMessage) -> bool {
    matches!(Route::parse(&message.subject), Some(Route::Aggregate { kind, .. }) if kind.as_str() == CLAIMS)
}

/// The first `erased` on a subject, and the number of messages before it.
async fn first_erasure(
    broker: &JetStreamClient,
    subject: &str,
) -> Result<Option<(StoredMessage, u64)>, ErasureError> {
    let mut from_seq = 1;
    let mut earlier = 0;
    while let Some(message) = event(broker, MessageSelector::NextOn(subject, from_seq)).await? {
        if is_erasure(&message) {
            return Ok(Some((message, earlier)));
        }
        from_seq = message.seq + 1;
        earlier += 1;
    }
    Ok(None)
}

/// Whether one of our nodes has appended it. They append nothing after an erasure.
fn is_own(message: &StoredMessage) -> bool {
    message.headers.get(headers::COMMAND_FINGERPRINT).is_some()
}

pub(super) async fn find_erasure(
    broker: &JetStreamClient,
    subject: &str,
) -> Result<Option<StoredMessage>, ErasureError> {
    Ok(match event(broker, MessageSelector::LastOn(subject)).await? {
        Some(last) if is_erasure(&last) => Some(last),
        Some(last) if !is_own(&last) => first_erasure(broker, subject).await?.map(|(erasure, _)| erasure),
        Some(_) | None => None,
    })
}

/// What the stream shows about a request.
enum Found {
    /// This number of messages can be deleted.
    Deletable(ErasedAggregate, u64),
    /// Another producer is publishing.
    Later,
    NoErasure,
}

/// Finds what can be deleted on a subject. If only the messages of another producer are left, it repeats `erased` behind them.
async fn examine(broker: &JetStreamClient, subject: String) -> Result<Found, ErasureError> {
    let last_event = async || event(broker, MessageSelector::LastOn(&subject)).await;
    let Some(last) = last_event().await? else { return Ok(Found::NoErasure) };
    if is_erasure(&last) {
        let erased = ErasedAggregate::new(subject.clone(), last.seq);
        let messages = erased.messages_left(broker).await?;
        let is_still_last = last_event().await?.is_some_and(|now| now.seq == last.seq);
        return Ok(if is_still_last { Found::Deletable(erased, messages) } else { Found::Later });
    }

    if is_own(&last) {
        return Ok(Found::NoErasure);
    }
    let Some((erasure, earlier)) = first_erasure(broker, &subject).await? else {
        return Ok(Found::NoErasure);
    };
    if earlier > 0 {
        return Ok(Found::Deletable(ErasedAggregate::new(subject, erasure.seq), earlier));
    }

    if is_older_than(&last, PRODUCER_PAUSE) {
        repeat_erasure(broker, erasure, last.seq).await;
    }
    Ok(Found::Later)
}

async fn repeat_erasure(broker: &JetStreamClient, erasure: StoredMessage, last_seq: u64) {
    // Without the fingerprint of a command, sagas do not get it a second time.
    let is_kept = |name: &str| !name.starts_with("Nats-") && name != headers::COMMAND_FINGERPRINT;
    let mut copied: Headers = erasure.headers.iter().filter(|(name, _)| is_kept(name)).collect();
    copied.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, &last_seq.to_string());

    // The next round sees whether it was stored.
    drop(broker.publish(erasure.subject, &copied, erasure.payload).await);
}

/// Whether a server with a replica of the event stream is away. It would learn that events are deleted, but keep their bytes.
/// A follower that only lags applies each deletion by itself.
///
/// # Errors
/// If the broker refuses the request or does not answer.
pub async fn is_replica_away(broker: &JetStreamClient) -> Result<bool, ErasureError> {
    let response = broker.api(&format!("STREAM.INFO.{}", broker.stream(EVENTS)), &Value::Null).await;
    let info: StreamInfo = result_of("to describe the event stream", response)?;
    Ok(info.present_replicas(SILENT_MAX) < usize::from(info.config.num_replicas))
}

/// The erasures of aggregates in the bucket.
#[derive(Debug)]
pub struct AggregateErasures {
    pub(super) bucket: Bucket,
    pub(super) members: Members,
}

impl AggregateErasures {
    #[must_use]
    pub fn new(broker: JetStreamClient) -> Self {
        Self { members: Members::new(broker.clone()), bucket: Bucket::new(broker) }
    }

    /// The names of the consumers for which the deletion of an aggregate's events waits.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn awaited_consumers(&self, erased: &ErasedAggregate) -> Result<Vec<String>, ErasureError> {
        Ok(self.members.readers().await?.awaited(erased.seq).cloned().collect())
    }

    /// The last revision of the bucket; `None` if it does not exist.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn revision(&self) -> Result<Option<u64>, ErasureError> {
        self.bucket.revision().await
    }

    /// Like [`revision`](Self::revision), for a periodic task. It may be that of a moment ago.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn poll_revision(&self) -> Result<Option<u64>, ErasureError> {
        self.bucket.poll_revision().await
    }

    /// Requests that the events on a subject are deleted, as soon as it has the event `erased`.
    ///
    /// # Errors
    /// If the request may not have been stored.
    pub async fn request(&self, subject: &str) -> Result<(), ErasureError> {
        self.create_bucket().await?;
        self.bucket.write(request_subject(subject), &subject, None).await.map(drop)
    }

    /// Creates the bucket, unless it exists.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn create_bucket(&self) -> Result<(), ErasureError> {
        self.bucket.ensure_exists().await
    }

    /// The first announcement after a revision: its revision, and its aggregates.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn announced_after(
        &self,
        revision: u64,
    ) -> Result<Option<(u64, Vec<ErasedAggregate>)>, ErasureError> {
        let found = self.bucket.message(MessageSelector::NextOn(&announcements(), revision + 1)).await?;
        found.map(|message| Ok((message.seq, read(&message)?))).transpose()
    }

    /// Carries out the recorded plan, or else drafts one.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer. The next call continues.
    pub async fn delete_events(&self) -> Result<Round, ErasureError> {
        let (mut record, revision) = self.bucket.stream_record(EVENTS).await?;
        let Some(plan) = record.pending.take() else { return self.draft(record, revision).await };

        // The purge of a tenant may still be running, however old its plan is. Its end changes the revision of the bucket.
        if plan.aggregates.is_empty() {
            return Ok(Round::Idle);
        }

        self.bucket.delete_and_announce(&plan.aggregates, revision).await?;
        self.bucket.record_as_done(EVENTS, (record, revision), plan.purge).await?;
        Ok(Round::Busy)
    }

    /// Drafts a plan for the aggregates that no consumer needs any more.
    async fn draft(&self, record: StreamRecord, revision: u64) -> Result<Round, ErasureError> {
        let broker = &self.bucket.broker;
        let Some(first) = self.request_after(0).await? else { return Ok(Round::Idle) };
        let before = extent(&stream_info(broker, broker.stream(EVENTS), &Value::Null).await?);

        let (aggregates, events) = self.deletable(first, before.last_seq).await?;
        if aggregates.is_empty() {
            return Ok(Round::Busy);
        }
        Ok(Round::Drafted(Box::new(Draft { aggregates, events, before, record, revision })))
    }

    /// Records a plan, unless a NATS server is away or a consumer still needs the events.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn record_plan(&self, draft: Draft) -> Result<(), ErasureError> {
        let Draft { aggregates, events, before, mut record, revision } = draft;
        let last_seq = aggregates.iter().map(|erased| erased.seq).max().unwrap_or_default();
        if !self.release_events(last_seq).await? {
            return Ok(());
        }

        // If another node has recorded a plan meanwhile, the write is refused, and the counts do not matter.
        let claims: usize = aggregates.iter().map(|erased| erased.claims.len()).sum();
        let purge = Purge::planned(EVENTS, &before, events + claims as u64);
        record.pending = Some(Pending { erasure: "aggregates".to_owned(), purge, aggregates });
        self.bucket.write(stream_subject(EVENTS), &record, Some(revision)).await.map(drop)
    }

    /// Returns whether the events before this sequence may be deleted. For that, it retires the replicas that are absent.
    ///
    /// It pauses first. A server that has just died counts as present for a while. And a node of an earlier release is no member, so
    /// nothing shows it while it replaces its consumer.
    async fn release_events(&self, seq: u64) -> Result<bool, ErasureError> {
        let broker = &self.bucket.broker;
        let pause = if replicas(broker).await? > 1 { SILENT_MAX } else { REPLACED_WITHIN };
        tokio::time::sleep(pause).await;

        if is_replica_away(broker).await? {
            return Ok(false);
        }
        let readers = self.members.readers().await?;
        if readers.awaited(seq).next().is_some() {
            return Ok(false);
        }

        for member in readers.with_verdict(Verdict::Retire) {
            if !self.members.retire(member, "it was absent during an erasure").await? {
                return Ok(false);
            }
            tracing::warn!(member = member.registration.name, "an erasure has retired an absent member");
        }
        Ok(true)
    }

    /// The aggregates of the oldest requests, up to the first one that must wait, and the number of their messages.
    /// The stream had reached `last_seq` before this call: the consumers say nothing about later events.
    async fn deletable(
        &self,
        first: StoredMessage,
        last_seq: u64,
    ) -> Result<(Vec<ErasedAggregate>, u64), ErasureError> {
        let broker = &self.bucket.broker;
        let readers = self.members.readers().await?;
        let must_wait = |seq| seq > last_seq || readers.awaited(seq).next().is_some();

        let mut aggregates = Vec::new();
        let mut messages = 0;
        let mut next = Some(first);
        while let Some(request) = next.filter(|_| aggregates.len() < AT_ONCE_MAX) {
            match examine(broker, read(&request)?).await? {
                Found::Deletable(erased, _) if must_wait(erased.seq) => break,
                Found::Deletable(erased, count) => {
                    aggregates.push(erased);
                    messages += count;
                }
                Found::NoErasure if is_older_than(&request, REQUESTED_FOR) => self.remove(&request).await?,
                Found::NoErasure | Found::Later => {}
            }
            next = self.request_after(request.seq).await?;
        }
        Ok((aggregates, messages))
    }

    /// Of the first [`AT_ONCE_MAX`] requests: the aggregate whose deletion has waited longest, and that time.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn oldest_unfinished(&self) -> Result<Option<(ErasedAggregate, Duration)>, ErasureError> {
        let mut erasures = Vec::new();
        let mut revision = 0;
        for _ in 0..AT_ONCE_MAX {
            let Some(request) = self.request_after(revision).await? else { break };
            revision = request.seq;

            // A repeated request replaces the first one, so only the event has the time.
            erasures.extend(find_erasure(&self.bucket.broker, &read::<String>(&request)?).await?);
        }

        let Some(oldest) = erasures.into_iter().min_by_key(|erasure| erasure.seq) else { return Ok(None) };
        let waited = age(&oldest);
        Ok(Some((ErasedAggregate::new(oldest.subject, oldest.seq), waited)))
    }

    pub(super) async fn request_after(&self, revision: u64) -> Result<Option<StoredMessage>, ErasureError> {
        let filter = format!("{PREFIX}aggregate.request.*");
        self.bucket.message(MessageSelector::NextOn(&filter, revision + 1)).await
    }

    /// Repeats the announced deletions in a mirror of the event stream. Returns `false` if the mirror or one of its
    /// consumers lags behind one of them.
    pub(crate) async fn delete_in_mirror(&self, mirror: &JetStreamClient) -> Result<bool, ErasureError> {
        let stream = mirror.stream(EVENTS);
        let copied_revision = stream_info(mirror, STREAM, &Value::Null).await?.state.last_seq;
        let copied_seq = stream_info(mirror, stream, &Value::Null).await?.state.last_seq;
        let consumers = list_consumers(mirror, EVENTS).await?;

        let mut after = 0;
        while let Some((revision, aggregates)) = self.announced_after(after).await? {
            after = revision;
            for erased in aggregates {
                let seq = erased.seq;
                if !erased.is_in(mirror).await? {
                    continue;
                }

                // The nodes at the mirror accept the missing events only with the plan and the event `erased`.
                let is_copied = revision <= copied_revision && seq <= copied_seq;
                if !is_copied || consumers.behind(seq).next().is_some() {
                    return Ok(false);
                }

                // After a restore, the sequence can belong to another message.
                let erasure = event(mirror, MessageSelector::At(seq)).await?.filter(is_erasure);
                if erasure.is_some_and(|erasure| erasure.subject == erased.subject) {
                    erased.delete_in(mirror).await?;
                }
            }
        }
        Ok(true)
    }

    /// Removes the announcements that are older than [`ANNOUNCED_FOR`], unless a mirror needs them.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn remove_old_announcements(&self) -> Result<(), ErasureError> {
        let copies = self.copies().await?;
        let mirrors = copies.iter().filter(|(_, copy)| copy.kind == CopyKind::Mirror);
        let applied = mirrors.map(|(_, mirror)| mirror.revision).min().unwrap_or(u64::MAX);

        while let Some(oldest) = self.bucket.message(MessageSelector::NextOn(&announcements(), 1)).await?
            && oldest.seq <= applied
            && is_older_than(&oldest, ANNOUNCED_FOR)
        {
            self.remove(&oldest).await?;
        }
        Ok(())
    }

    /// Removes this revision of a key.
    async fn remove(&self, record: &StoredMessage) -> Result<(), ErasureError> {
        purge(&self.bucket.broker, STREAM, &record.subject, Some(record.seq + 1)).await.map(drop)
    }
}

impl Bucket {
    /// Carries out the plan with this revision: deletes the events, announces that, and removes the finished requests.
    pub(super) async fn delete_and_announce(
        &self,
        aggregates: &[ErasedAggregate],
        revision: u64,
    ) -> Result<(), ErasureError> {
        for erased in aggregates {
            erased.delete_in(&self.broker).await?;
        }

        self.write(format!("{PREFIX}aggregate.erased.{revision}"), &aggregates, None).await?;
        for ErasedAggregate { subject, seq, .. } in aggregates {
            self.write(record_subject(subject), seq, None).await?;
            if event(&self.broker, MessageSelector::NextOn(subject, seq + 1)).await?.is_none() {
                purge(&self.broker, STREAM, &request_subject(subject), None).await?;
            }
        }
        Ok(())
    }
}
