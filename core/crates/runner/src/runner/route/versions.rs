//! The last version of each aggregate whose events sagas read. Aggregates and views drop a message of another producer whose
//! version is taken, so sagas must not react to it either.
//!
//! A saga can be newer than an aggregate. Then the first message of another producer or of a tool finds no row, and waits while
//! the earlier messages of its subject are read.
//!
//! A tool can publish a message of our own nodes again. Its version is then taken, but that is also so after a stream has lost its
//! end. So it waits for one read, and is dropped only if the stream still has the message of the row.
//!
//! Durable: one row for each aggregate (`last_versions`).
//!
//! - INV-SAGA-26: no saga gets a message whose version an earlier message of its aggregate has.

use crate::last_versions::{self, read, write};
use crate::runner::registry::faults;
use crate::runner::{Cx, Output, Runner};
use cloudlysis_consumer::consumer::Delivery;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::{COMMAND_FINGERPRINT, Headers, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE};
use cloudlysis_machine::{Mono, Now, Outcome, ReadTxn, Result, StoreCx};
use std::convert::Infallible;
use std::ops::RangeInclusive;

/// The time after which a read without a response is repeated, in milliseconds.
const READ_AGAIN_MS: u64 = 1_000;

/// Requests the next message of one subject of `AGGREGATE_EVENTS`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadSubject {
    pub subject: String,
    pub from_seq: u64,
}

/// The response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubjectRead {
    pub request: ReadSubject,
    /// The sequence and the body of the next message. `None` if there is none.
    pub outcome: Outcome<Option<(u64, Vec<u8>)>, Infallible>,
}

/// The reads of earlier messages for which one delivery waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Lookup {
    request: ReadSubject,
    /// The sequence of the delivery.
    before_seq: u64,
    question: Question,
    read_at: Mono,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Question {
    /// The last version of the aggregate with this row. `version` is the highest so far, and `seq` the sequence of its message.
    LastVersion { row: Vec<u8>, version: u64, seq: u64 },
    /// Whether this message of our own nodes is a copy.
    IsCopy { body: Vec<u8>, last_version: u64 },
}

/// What a lookup has found about a message of our own nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Compared {
    stream_seq: u64,
    is_copy: bool,
}

impl Lookup {
    pub(crate) const fn deadline(&self) -> Mono {
        self.read_at
    }
}

impl Runner {
    /// Begins a lookup, if a delivery needs one. Returns whether it did.
    pub(crate) fn look_up_version(&mut self, now: Now, delivery: &Delivery, cx: &mut Cx<'_>) -> Result<bool> {
        let Some((question, from_seq)) = self.question_about(delivery, cx.txn())? else { return Ok(false) };

        let request = ReadSubject { subject: delivery.subject.to_string(), from_seq };
        self.lookup = Some(Lookup { request, before_seq: delivery.stream_seq, question, read_at: now.mono });
        self.continue_lookup(now, cx);
        Ok(true)
    }

    /// What only the stream can say about a delivery, and the sequence from which it must be read.
    fn question_about(&self, delivery: &Delivery, txn: &dyn ReadTxn) -> Result<Option<(Question, u64)>> {
        let Delivery { subject, headers, payload, stream_seq, .. } = delivery;
        let is_own = headers.get(COMMAND_FINGERPRINT).is_some();

        // The broker refuses a copy that expects the same sequence as its original.
        let is_original = headers.get(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE).is_some();
        let is_compared = self.compared.is_some_and(|compared| compared.stream_seq == *stream_seq);
        if is_own && (is_original || is_compared) {
            return Ok(None);
        }

        let message = EventMessage::decode(subject, headers, payload, "").ok();
        let Some(message) = message.filter(|message| message.version > 0 && !message.is_erasure()) else {
            return Ok(None);
        };

        let row = key_of(&message);
        Ok(match read(&row, txn)? {
            Some((version, seq)) if is_own && message.version <= version && seq < *stream_seq => {
                Some((Question::IsCopy { body: payload.to_vec(), last_version: message.last_version() }, seq))
            }
            None if self.read_types.has_unread_events(&message.aggregate) => {
                Some((Question::LastVersion { row, version: 0, seq: 0 }, 1))
            }
            Some(_) | None => None,
        })
    }

    /// Whether a lookup has shown that this delivery of events repeats an earlier message.
    pub(super) fn is_copy(&self, delivery: &Delivery) -> bool {
        // Injected fault: sagas get the copy.
        self.compared == Some(Compared { stream_seq: delivery.stream_seq, is_copy: true })
            && !self.config.faults.has(faults::RUNNER_TAKES_COPY)
    }

    /// Requests the next message, or repeats that request, if it is due.
    pub(crate) fn continue_lookup(&mut self, now: Now, cx: &mut Cx<'_>) {
        if let Some(lookup) = self.lookup.as_mut().filter(|lookup| lookup.read_at <= now.mono) {
            lookup.read_at = now.mono.plus_ms(READ_AGAIN_MS);
            cx.emit(Output::ReadSubject(lookup.request.clone()));
        }
    }

    pub(crate) fn on_subject_read(&mut self, now: Now, read: &SubjectRead, cx: &mut Cx<'_>) {
        let Outcome::Done(message) = &read.outcome else { return };
        let Some(mut lookup) = self.lookup.take_if(|lookup| lookup.request == read.request) else { return };
        let earlier = message.as_ref().filter(|(seq, _)| *seq < lookup.before_seq);
        let versions = earlier.and_then(|(_, body)| versions_in(&lookup.request.subject, body));

        match (&mut lookup.question, earlier) {
            (Question::IsCopy { body, last_version }, _) => {
                let is_same = earlier.is_some_and(|(_, earlier)| earlier == body);
                let is_overtaken = versions.is_some_and(|versions| versions.start() > last_version);
                self.compared =
                    Some(Compared { stream_seq: lookup.before_seq, is_copy: is_same || is_overtaken });
            }
            (Question::LastVersion { row, version, seq }, None) => write(row, *version, *seq, cx),
            (Question::LastVersion { version, seq, .. }, Some((read_seq, _))) => {
                if let Some(versions) = versions.filter(|versions| versions.end() > version) {
                    *version = *versions.end();
                    *seq = *read_seq;
                }

                lookup.request.from_seq = read_seq + 1;
                self.lookup = Some(Lookup { read_at: now.mono, ..lookup });
                self.continue_lookup(now, cx);
            }
        }
    }
}

fn versions_in(subject: &str, body: &[u8]) -> Option<RangeInclusive<u64>> {
    let message = EventMessage::decode(subject, &Headers::default(), body, "").ok()?;
    (message.version > 0).then(|| message.version..=message.last_version())
}

fn key_of(message: &EventMessage) -> Vec<u8> {
    last_versions::key(&message.tenant, &message.aggregate, &message.id)
}

/// Records a message of our own nodes. They have read all earlier ones, so its version is free.
pub(super) fn record(message: &EventMessage, stream_seq: u64, cx: &mut StoreCx<'_>) {
    write(&key_of(message), message.last_version(), stream_seq, cx);
}

/// Records a message of another producer. Returns whether an earlier message has its first version.
pub(super) fn is_taken(message: &EventMessage, stream_seq: u64, cx: &mut StoreCx<'_>) -> Result<bool> {
    if message.version == 0 || message.is_erasure() {
        return Ok(false);
    }

    let key = key_of(message);
    let (version, seq) = read(&key, cx.txn())?.unwrap_or_default();

    // A dead letter that is replayed may have been recorded already.
    if seq >= stream_seq {
        return Ok(false);
    }
    if message.last_version() > version {
        write(&key, message.last_version(), stream_seq, cx);
    }
    Ok(message.version <= version)
}
