//! Checks whether a published message may be stored, in the same order as the original server.
//!
//! The order matters to a publisher that retries a message because its ack was lost. With one replica, the expected
//! sequence is checked before the message id. So the retry conflicts with its own first attempt: *wrong last sequence*.
//! In a cluster, the message id is checked first: *duplicate*.

use super::api::{ApiError, Discard, StreamConfig, err_code};
use super::counter::{self, Count};
use super::directives::Directives;
use super::error::{error, out_of_resources, sealed, store_failed, wrong_last_sequence};
use super::expiry::{Ttl, parse_ttl};
use super::log::{Filters, Meta};
use super::publish::Publish;
use super::stream::Stream;
use super::{Limits, schedules};
use bytes::Bytes;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::headers;
use cloudlysis_machine::wire::subject::Filter;
use std::collections::{BTreeMap, BTreeSet};

const HEADER_BYTES_MAX: usize = 65_535;

/// The older messages that a message replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rollup {
    Subject,
    All,
}

/// What has to be done with a message that is admitted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct StoreActions {
    pub(super) rollup: Option<Rollup>,
    pub(super) ttl: Option<Ttl>,
    pub(super) incr: Option<Count>,
    pub(super) schedule: schedules::ScheduleRequest,
}

impl StoreActions {
    /// A schedule replaces the older messages on its subject, even if its headers do not say so.
    fn rollup_or(&self, requested: Option<Rollup>) -> Option<Rollup> {
        requested.or(self.schedule.is_schedule.then_some(Rollup::Subject))
    }
}

/// The result for a message that is not refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    Store(StoreActions),
    /// No consumer is interested in the message: it takes a sequence but is not stored.
    Skip(StoreActions),
    Duplicate {
        seq: u64,
    },
}

/// Decides what happens with a message that belongs to no batch. The order of the checks is that of the original server.
pub(super) fn admit(
    txn: &dyn ReadTxn,
    stream: &Stream,
    publish: &Publish,
    directives: &Directives<'_>,
    now: Now,
    limits: &Limits,
) -> Result<Admission, ApiError> {
    let config = &stream.config;
    let duplicate = || {
        let seq = stream.ids.seen(directives.msg_id?, now.wall, config.duplicate_window_ns)?;
        Some(Admission::Duplicate { seq })
    };

    let mut plan = StoreActions::default();
    check_sealed(config)?;
    check_sizes(config, publish, limits)?;
    plan.incr = counter::check(config.allow_msg_counter, directives, &publish.payload)?;
    check_expected_stream(config, directives)?;
    plan.ttl = check_ttl(config, directives)?;
    counter::check_missing(config.allow_msg_counter, directives)?;

    // On the original server, a cluster and a single server make these checks in different orders.
    if config.num_replicas > 1 {
        if let Some(duplicate) = duplicate() {
            return Ok(duplicate);
        }
        check_expected_sequence(stream, directives)?;
        check_expected_subject_sequence(txn, stream, &publish.subject, directives)?;
        plan.schedule = schedules::check(txn, stream, &publish.subject, directives, now.wall)?;
        check_source(directives)?;
    } else {
        check_expected_subject_sequence(txn, stream, &publish.subject, directives)?;
        check_expected_sequence(stream, directives)?;
        plan.schedule = schedules::check(txn, stream, &publish.subject, directives, now.wall)?;
        check_source(directives)?;
        if let Some(duplicate) = duplicate() {
            return Ok(duplicate);
        }
    }

    check_expected_id(stream, directives)?;
    plan.rollup = plan.rollup_or(check_rollup(config, directives)?);
    check_memory(stream, directives, limits)?;

    if !stream.is_wanted(&publish.subject) {
        return Ok(Admission::Skip(plan));
    }
    check_capacity(txn, stream, publish, plan.rollup, &StagedMessages::default())?;
    Ok(Admission::Store(plan))
}

/// The earlier messages of an atomic batch, which will be stored before the message that is checked.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct StagedMessages {
    messages: u64,
    bytes: u64,
    /// By subject: the number of messages, and the body of the last one.
    subjects: BTreeMap<String, (u64, Bytes)>,
    ids: BTreeSet<String>,
}

impl StagedMessages {
    /// Adds an admitted message. Its body must be final.
    pub(super) fn add(&mut self, stream: &Stream, publish: &Publish, directives: &Directives<'_>) {
        self.messages += 1;
        self.bytes += stored_bytes(stream, publish);
        let (count, last_body) = self.subjects.entry(publish.subject.clone()).or_default();
        *count += 1;
        *last_body = publish.payload.clone();
        self.ids.extend(directives.msg_id.map(str::to_owned));
    }

    /// The body of the last message on a subject.
    pub(super) fn last_body_on(&self, subject: &str) -> Option<&Bytes> {
        self.subjects.get(subject).map(|(_, body)| body)
    }

    /// Whether a message has this subject, or a subject that matches it.
    fn has_match(&self, filter: &str) -> bool {
        let matches = |filter: Filter| self.subjects.keys().any(|subject| filter.matches(subject));
        self.subjects.contains_key(filter) || Filter::parse(filter).is_ok_and(matches)
    }
}

/// Checks a message of an atomic batch, in the order in which a cluster checks it. The earlier messages of the batch
/// count as stored.
pub(super) fn admit_staged(
    txn: &dyn ReadTxn,
    stream: &Stream,
    publish: &Publish,
    directives: &Directives<'_>,
    before: &StagedMessages,
    now: Now,
    limits: &Limits,
) -> Result<Admission, ApiError> {
    let config = &stream.config;
    let conflict = || error(400, 10_164, "wrong last sequence");
    let mut plan = StoreActions {
        incr: counter::check(config.allow_msg_counter, directives, &publish.payload)?,
        ..StoreActions::default()
    };

    check_expected_stream(config, directives)?;
    plan.ttl = check_ttl(config, directives)?;
    counter::check_missing(config.allow_msg_counter, directives)?;

    if directives.expected_last_id.is_some() {
        let why = format!("atomic publish unsupported header used: {}", headers::NATS_EXPECTED_LAST_MSG_ID);
        return Err(error(400, 10_177, why));
    }
    let is_known = |id: &str| {
        before.ids.contains(id) || stream.ids.seen(id, now.wall, config.duplicate_window_ns).is_some()
    };
    if directives.msg_id.is_some_and(is_known) {
        return Err(error(400, 10_201, "atomic publish batch contains duplicate message id"));
    }

    if let Some(expected) = directives.expected_last.map(parse_expected_seq) {
        let actual = stream.log.last_seq() + before.messages;
        if expected != actual {
            return Err(wrong_last_sequence(actual));
        }

        // Only the first message of a batch may expect a last sequence.
        if before.messages > 0 {
            return Err(conflict());
        }
    }

    // If the batch has already published on the subject, its stored last sequence is out of date.
    let expected_subject = directives.expected_subject.unwrap_or(&publish.subject);
    if directives.expected_last_on_subject.is_some() && before.has_match(expected_subject) {
        return Err(conflict());
    }
    check_expected_subject_sequence(txn, stream, &publish.subject, directives)?;

    plan.schedule = schedules::check(txn, stream, &publish.subject, directives, now.wall)?;
    check_source(directives)?;
    plan.rollup = plan.rollup_or(check_rollup(config, directives)?);
    check_memory(stream, directives, limits)?;

    if stream.log.len() as u64 + before.messages >= limits.messages_per_stream_max as u64 {
        return Err(out_of_resources());
    }

    if !stream.is_wanted(&publish.subject) {
        return Ok(Admission::Skip(plan));
    }
    check_capacity(txn, stream, publish, plan.rollup, before)?;
    Ok(Admission::Store(plan))
}

/// Whether the index can take another message, and another message id.
pub(super) fn check_memory(
    stream: &Stream,
    directives: &Directives<'_>,
    limits: &Limits,
) -> Result<(), ApiError> {
    if stream.log.len() >= limits.messages_per_stream_max
        || (directives.msg_id.is_some() && stream.ids.len() >= limits.message_ids_per_stream_max)
    {
        return Err(out_of_resources());
    }
    Ok(())
}

/// Only the server may say from which stream a message was copied.
fn check_source(directives: &Directives<'_>) -> Result<(), ApiError> {
    if directives.source.is_some() {
        return Err(error(400, 10_227, "message stream source header is not allowed"));
    }
    Ok(())
}

pub(super) fn check_ttl(config: &StreamConfig, directives: &Directives<'_>) -> Result<Option<Ttl>, ApiError> {
    let Some(ttl) = directives.ttl else { return Ok(None) };
    if !config.allow_msg_ttl {
        return Err(error(400, 10_166, "per-message TTL is disabled"));
    }
    parse_ttl(ttl).map(Some).ok_or_else(|| error(400, 10_165, "invalid per-message TTL"))
}

pub(super) fn check_sealed(config: &StreamConfig) -> Result<(), ApiError> {
    if config.sealed { Err(sealed()) } else { Ok(()) }
}

pub(super) fn check_expected_stream(
    config: &StreamConfig,
    directives: &Directives<'_>,
) -> Result<(), ApiError> {
    match directives.expected_stream {
        Some(expected) if expected != config.name => {
            Err(error(400, err_code::STREAM_NOT_MATCH, "expected stream does not match"))
        }
        Some(_) | None => Ok(()),
    }
}

/// Parses an expected sequence. A text that is not a number counts as larger than any sequence.
pub(super) fn parse_expected_seq(text: &str) -> u64 {
    text.parse().unwrap_or(u64::MAX)
}

pub(super) fn check_expected_sequence(stream: &Stream, directives: &Directives<'_>) -> Result<(), ApiError> {
    let actual = stream.log.last_seq();
    match directives.expected_last.map(parse_expected_seq) {
        Some(expected) if expected != actual => Err(wrong_last_sequence(actual)),
        Some(_) | None => Ok(()),
    }
}

/// Checks the last sequence that the publisher expects on `subject`, or on another filter that its headers name.
/// The sequence is 0 if no message matches.
pub(super) fn check_expected_subject_sequence(
    txn: &dyn ReadTxn,
    stream: &Stream,
    subject: &str,
    directives: &Directives<'_>,
) -> Result<(), ApiError> {
    let Some(expected) = directives.expected_last_on_subject.map(parse_expected_seq) else {
        return match directives.expected_subject {
            Some(_) => Err(error(400, 10_193, "missing sequence for expected last sequence per subject")),
            None => Ok(()),
        };
    };

    let last = match directives.expected_subject {
        None => stream.log.last_on(txn, subject),
        Some(other) => {
            let filter = Filter::parse(other).ok();
            filter.and_then(|filter| stream.log.last_matching(txn, &Filters::new(vec![filter])))
        }
    };
    let actual = last.unwrap_or(0);
    if expected == actual { Ok(()) } else { Err(wrong_last_sequence(actual)) }
}

fn check_expected_id(stream: &Stream, directives: &Directives<'_>) -> Result<(), ApiError> {
    let actual = stream.last_msg_id.as_deref().unwrap_or_default();
    match directives.expected_last_id {
        Some(expected) if expected != actual => {
            Err(error(400, err_code::WRONG_LAST_MSG_ID, format!("wrong last msg ID: {actual}")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Which earlier messages the rollup header asks to replace; `None` without that header.
pub(super) fn check_rollup(
    config: &StreamConfig,
    directives: &Directives<'_>,
) -> Result<Option<Rollup>, ApiError> {
    let Some(rollup) = directives.rollup else { return Ok(None) };
    if !config.allow_rollup_hdrs || config.deny_purge {
        return Err(error(500, 10_111, "rollup not permitted"));
    }
    match rollup.to_ascii_lowercase().as_str() {
        "sub" => Ok(Some(Rollup::Subject)),
        "all" => Ok(Some(Rollup::All)),
        other => Err(error(500, 10_111, format!("rollup value invalid: {other:?}"))),
    }
}

pub(super) fn check_sizes(config: &StreamConfig, publish: &Publish, limits: &Limits) -> Result<(), ApiError> {
    let header_bytes = publish.headers.len();
    let bytes = header_bytes + publish.payload.len();
    let max = usize::try_from(config.max_msg_size).unwrap_or(usize::MAX).min(limits.message_bytes_max);
    if bytes > max {
        let why = "message size exceeds maximum allowed";
        return Err(error(400, err_code::MESSAGE_EXCEEDS_MAXIMUM, why));
    }
    if header_bytes > HEADER_BYTES_MAX {
        let why = "header size exceeds maximum allowed of 64k";
        return Err(error(400, err_code::HEADER_EXCEEDS_MAXIMUM, why));
    }
    Ok(())
}

/// With [`Discard::New`]: whether the message is within the limits of the stream. If the message replaces an older one
/// on its subject, it needs no free space, unless it is larger than the older one. A rollup message never exceeds the
/// limit of its subject.
pub(super) fn check_capacity(
    txn: &dyn ReadTxn,
    stream: &Stream,
    publish: &Publish,
    rollup: Option<Rollup>,
    before: &StagedMessages,
) -> Result<(), ApiError> {
    let config = &stream.config;
    let log = &stream.log;
    if config.discard == Discard::Old {
        return Ok(());
    }

    // If the subject is at its limit, the message replaces the oldest one on it.
    let has_subject_limit = config.max_msgs_per_subject >= 0;
    let on_subject = has_subject_limit.then(|| log.on_subject(txn, &publish.subject));
    let stored = on_subject.as_ref().map_or(0, |seqs| seqs.len());
    let staged = before.subjects.get(&publish.subject).map_or(0, |(count, _)| *count);
    let is_full = reached(config.max_msgs_per_subject, stored as u64 + staged);
    let replaced = if is_full { on_subject.and_then(|seqs| log.get(seqs.iter().next()?)) } else { None };

    if config.discard_new_per_subject && rollup.is_none() && is_full {
        return Err(store_failed("maximum messages per subject exceeded"));
    }
    if replaced.is_none() && reached(config.max_msgs, log.len() as u64 + before.messages) {
        return Err(store_failed("maximum messages exceeded"));
    }

    let bytes = stored_bytes(stream, publish);
    let is_over_bytes =
        u64::try_from(config.max_bytes).is_ok_and(|max| log.bytes() + before.bytes + bytes > max);
    if is_over_bytes && replaced.is_none_or(|replaced| log.bytes_of(replaced) < bytes) {
        return Err(store_failed("maximum bytes exceeded"));
    }
    Ok(())
}

/// The size that a message will have in the store, in bytes.
pub(super) fn stored_bytes(stream: &Stream, publish: &Publish) -> u64 {
    let Publish { subject, headers, payload, reply: _ } = publish;
    stream.log.bytes_of(Meta::new(subject, headers.len(), payload.len(), Wall::default()))
}

/// Whether the count has reached the limit. A negative limit means no limit.
fn reached(limit: i64, count: u64) -> bool {
    u64::try_from(limit).is_ok_and(|limit| count >= limit)
}
