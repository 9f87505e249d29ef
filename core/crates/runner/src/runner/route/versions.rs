//! The last version of each aggregate whose events sagas read. Aggregates and views drop a message of another producer whose
//! version is taken, so sagas must not react to it either.
//!
//! A saga can be newer than an aggregate. Then the first message of another producer finds no row, and waits while the earlier
//! messages of its subject are read.
//!
//! Durable: one row for each aggregate, in `saga_forgotten`. It stays as long as its events do.
//!
//! - INV-SAGA-26: no saga gets a message whose version an earlier message of its aggregate has.

use crate::runner::{Cx, Output, Runner};
use cloudlysis_consumer::consumer::Delivery;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::{COMMAND_FINGERPRINT, Headers};
use cloudlysis_machine::wire::keys::{compose, parse_position, position};
use cloudlysis_machine::{Mono, Now, Outcome, Result, StoreCx, Table};
use std::convert::Infallible;

/// The time after which a read without a response is repeated, in milliseconds.
const READ_AGAIN_MS: u64 = 1_000;

const TABLE: Table = Table::SagaForgotten;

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

/// The search for the last version of an aggregate, for which one delivery waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Lookup {
    request: ReadSubject,
    /// The key of the row, and the sequence of the delivery.
    row: Vec<u8>,
    before_seq: u64,
    /// The highest version so far.
    version: u64,
    read_at: Mono,
}

impl Lookup {
    pub(crate) const fn deadline(&self) -> Mono {
        self.read_at
    }
}

impl Runner {
    /// Begins a lookup, if a delivery needs one. Returns whether it did.
    pub(crate) fn look_up_version(&mut self, now: Now, delivery: &Delivery, cx: &mut Cx<'_>) -> Result<bool> {
        let Delivery { subject, headers, payload, stream_seq, .. } = delivery;
        let decode = || EventMessage::decode(subject, headers, payload, "").ok();
        let of_other_producer = headers.get(COMMAND_FINGERPRINT).is_none().then(decode).flatten();
        let Some(message) = of_other_producer.filter(|message| message.version > 0 && !message.is_erasure())
        else {
            return Ok(false);
        };

        let row = key_of(&message);
        if !self.read_types.has_unread_events(&message.aggregate) || cx.txn().get(TABLE, &row)?.is_some() {
            return Ok(false);
        }

        let request = ReadSubject { subject: subject.to_string(), from_seq: 1 };
        self.lookup = Some(Lookup { request, row, before_seq: *stream_seq, version: 0, read_at: now.mono });
        self.continue_lookup(now, cx);
        Ok(true)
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
        let Some((seq, body)) = message.as_ref().filter(|(seq, _)| *seq < lookup.before_seq) else {
            return write(&lookup.row, lookup.version, lookup.request.from_seq - 1, cx);
        };

        let earlier = EventMessage::decode(&lookup.request.subject, &Headers::default(), body, "").ok();
        let version =
            earlier.filter(|earlier| earlier.version > 0).map_or(0, |earlier| earlier.last_version());
        lookup.version = lookup.version.max(version);
        lookup.request.from_seq = seq + 1;
        self.lookup = Some(Lookup { read_at: now.mono, ..lookup });
        self.continue_lookup(now, cx);
    }
}

fn key_of(message: &EventMessage) -> Vec<u8> {
    compose("version", &[message.tenant.as_str(), message.aggregate.as_str(), message.id.as_str()])
}

fn write(key: &[u8], version: u64, stream_seq: u64, cx: &mut StoreCx<'_>) {
    cx.put(TABLE, key, [position(version), position(stream_seq)].as_flattened());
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
    let row = cx.txn().get(TABLE, &key)?.and_then(|row| row.split_at_checked(size_of::<u64>()));
    let (version, seq) =
        row.and_then(|(version, seq)| parse_position(version).zip(parse_position(seq))).unwrap_or_default();

    // A dead letter that is replayed may have been recorded already.
    if seq >= stream_seq {
        return Ok(false);
    }
    write(&key, version.max(message.last_version()), stream_seq, cx);
    Ok(message.version <= version)
}
