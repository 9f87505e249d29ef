//! The rows of the tables: their keys and values.
//!
//! ```text
//! js_stream    <stream>                       JSON of [`StreamRow`]
//! js_consumer  <stream>:<consumer>            JSON of [`ConsumerRow`]
//! js_message   <stream>:<sequence, 8 bytes>   stored at │ subject │ headers │ payload
//! js_schedule  <stream>:<sequence, 8 bytes>   when the schedule in this message is due next, in milliseconds, 8 bytes
//! js_index     <stream>:<run, 6 bytes><part, 2 bytes>   see `log::run`; run 0 has the number of subjects in all runs
//! ```
//!
//! Names are escaped as [`token`]s, which contain no `:`. Sequences are big-endian. So a scan with a prefix that ends
//! in `:` finds exactly the rows of one stream, in order.

use super::StoredMessage;
use super::api::{ConsumerConfig, SequencePair, StreamConfig};
use super::upstream::Position;
use bytes::Bytes;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, scan_prefix};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::{keys, token};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// Maximum length of an escaped stream or consumer name, in bytes. Two such names fit in one key.
pub(super) const NAME_BYTES_MAX: usize = 255;

/// The first byte of the keys of other accounts. It sorts after every byte of an escaped name.
pub(crate) const ACCOUNT_MARK: u8 = b'~';

/// A stream's row. It is written when the stream is created or updated, and when the last message is removed.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct StreamRow {
    pub(super) config: StreamConfig,
    pub(super) created_ns: u64,
    /// The last sequence. If a later message is stored, that message counts.
    pub(super) last_seq: u64,
    /// When the message with this sequence was stored.
    pub(super) last_at: Option<Wall>,
    /// The positions in its sources. If a later copy is stored, that copy counts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) positions: BTreeMap<String, Position>,
}

/// A consumer's row. It is written when the consumer is created or updated, and at every flush.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct ConsumerRow {
    /// The name. Rows of older versions have it only in the configuration.
    #[serde(default)]
    pub(super) name: String,
    pub(super) config: ConsumerConfig,
    pub(super) created_ns: u64,
    pub(super) state: ConsumerState,
}

/// The state of a consumer as of its last flush.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConsumerState {
    /// The position of the last delivery.
    pub delivered: SequencePair,
    /// Everything up to this position is settled.
    pub ack_floor: SequencePair,
    /// Pending deliveries by stream sequence.
    pub pending: BTreeMap<u64, PendingState>,
    /// Messages that reached `max_deliver` and are not settled.
    pub exhausted: BTreeSet<u64>,
    /// For `DeliverPolicy::LastPerSubject`: the chosen sequences that are not delivered yet, and the last sequence of
    /// the stream when they were chosen.
    pub last_per_subject: Option<(BTreeSet<u64>, u64)>,
}

/// A pending delivery in a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingState {
    /// The consumer sequence of its first delivery.
    pub consumer_seq: u64,
    /// The number of deliveries so far.
    pub deliveries: u64,
    /// When its ack wait ends.
    pub due: Wall,
}

pub(super) fn stream_key(stream: &str) -> Vec<u8> {
    token::escape(stream).into_bytes()
}

pub(super) fn prefix(stream: &str) -> Vec<u8> {
    let mut key = stream_key(stream);
    key.push(b':');
    key
}

pub(super) fn consumer_key(stream: &str, consumer: &str) -> Vec<u8> {
    let mut key = prefix(stream);
    key.extend_from_slice(token::escape(consumer).as_bytes());
    key
}

pub(super) fn message_key(stream: &str, seq: u64) -> Vec<u8> {
    let mut key = prefix(stream);
    key.extend_from_slice(&keys::position(seq));
    key
}

fn corrupt(table: Table, detail: impl Into<String>) -> Halt {
    Halt::Corrupt { table, detail: detail.into() }
}

pub(super) fn to_json<T: Serialize>(row: &T) -> Vec<u8> {
    serde_json::to_vec(row).expect("plain data with string or number keys serialises")
}

fn from_json<T: for<'de> Deserialize<'de>>(table: Table, value: &[u8]) -> Result<T, Halt> {
    serde_json::from_slice(value).map_err(|error| corrupt(table, error.to_string()))
}

pub(super) fn encode_message(message: &StoredMessage) -> Vec<u8> {
    let mut out =
        Vec::with_capacity(16 + message.subject.len() + message.headers.len() + message.payload.len());
    out.extend_from_slice(&message.stored_at.as_ms().to_be_bytes());
    for field in [message.subject.as_bytes(), message.headers.as_bytes()] {
        out.extend_from_slice(&length(field.len()));
        out.extend_from_slice(field);
    }
    out.extend_from_slice(&message.payload);
    out
}

fn length(len: usize) -> [u8; 4] {
    u32::try_from(len).expect("a message is smaller than 4 GiB").to_be_bytes()
}

/// Reads the fields of a row, from the front.
struct Fields<'r>(&'r [u8]);

impl<'r> Fields<'r> {
    fn number<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*field)
    }

    fn length(&mut self) -> Option<usize> {
        usize::try_from(u32::from_be_bytes(self.number()?)).ok()
    }

    fn bytes(&mut self) -> Option<&'r [u8]> {
        let length = self.length()?;
        let (field, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(field)
    }
}

/// A message in its row, not copied.
pub(super) struct MessageRow<'r> {
    pub(super) seq: u64,
    pub(super) subject: &'r str,
    pub(super) headers: &'r [u8],
    pub(super) payload: &'r [u8],
    pub(super) stored_at: Wall,
}

impl<'r> MessageRow<'r> {
    fn read(seq: u64, value: &'r [u8]) -> Option<Self> {
        let mut fields = Fields(value);
        let stored_at = Wall::from_ms(u64::from_be_bytes(fields.number()?));
        let subject = std::str::from_utf8(fields.bytes()?).ok()?;
        let headers = fields.bytes()?;
        Some(Self { seq, subject, headers, payload: fields.0, stored_at })
    }

    pub(super) fn header_block(&self) -> HeaderBlock {
        HeaderBlock::from_wire(Bytes::copy_from_slice(self.headers))
    }

    /// The message. Headers and payload are copied together.
    fn to_stored(&self) -> StoredMessage {
        let body = Bytes::from([self.headers, self.payload].concat());
        StoredMessage {
            seq: self.seq,
            subject: self.subject.into(),
            headers: HeaderBlock::from_wire(body.slice(..self.headers.len())),
            payload: body.slice(self.headers.len()..),
            stored_at: self.stored_at,
        }
    }
}

pub(super) fn subject_in(row: &[u8]) -> Option<&str> {
    MessageRow::read(0, row).map(|row| row.subject)
}

/// Reads a message that is in the index.
pub(super) fn read_message(txn: &dyn ReadTxn, stream: &str, seq: u64) -> Result<StoredMessage, Halt> {
    let value = txn.get(Table::JsMessage, &message_key(stream, seq))?;
    value
        .and_then(|value| MessageRow::read(seq, value))
        .map(|row| row.to_stored())
        .ok_or_else(|| corrupt(Table::JsMessage, format!("message {seq} of stream {stream} cannot be read")))
}

/// Visits the messages of a stream in order, starting at `from_seq`, until `visit` returns `Break`.
pub(super) fn scan_messages(
    txn: &dyn ReadTxn,
    stream: &str,
    from_seq: u64,
    visit: &mut dyn FnMut(StoredMessage) -> ControlFlow<()>,
) -> Result<(), Halt> {
    scan_rows(txn, stream, from_seq, &mut |row| visit(row.to_stored()))
}

/// Visits the rows of a stream's messages without copying them.
pub(super) fn scan_rows(
    txn: &dyn ReadTxn,
    stream: &str,
    from_seq: u64,
    visit: &mut dyn FnMut(&MessageRow<'_>) -> ControlFlow<()>,
) -> Result<(), Halt> {
    let prefix = prefix(stream);
    let mut unreadable = None;
    txn.scan(Table::JsMessage, &message_key(stream, from_seq), &mut |key, value| {
        let Some(seq) = key.strip_prefix(prefix.as_slice()) else { return ControlFlow::Break(()) };
        match keys::parse_position(seq).and_then(|seq| MessageRow::read(seq, value)) {
            Some(row) => visit(&row),
            None => {
                unreadable =
                    Some(corrupt(Table::JsMessage, format!("a message of stream {stream} cannot be read")));
                ControlFlow::Break(())
            }
        }
    })?;
    unreadable.map_or(Ok(()), Err)
}

/// The next times of repeated schedules, by sequence.
pub(super) fn read_schedule_times(txn: &dyn ReadTxn, stream: &str) -> Result<Vec<(u64, Wall)>, Halt> {
    let prefix = prefix(stream);
    let mut dues = Ok(Vec::new());
    scan_prefix(txn, Table::JsSchedule, &prefix, &mut |key, value| {
        let seq = key.strip_prefix(prefix.as_slice()).and_then(keys::parse_position);
        let due = value.try_into().map(u64::from_be_bytes).map(Wall::from_ms);
        if let (Ok(dues), Some(seq), Ok(due)) = (&mut dues, seq, due) {
            dues.push((seq, due));
            return ControlFlow::Continue(());
        }

        let detail = format!("a schedule of stream {stream} cannot be read");
        dues = Err(corrupt(Table::JsSchedule, detail));
        ControlFlow::Break(())
    })?;
    dues
}

pub(super) fn read_streams(txn: &dyn ReadTxn) -> Result<Vec<StreamRow>, Halt> {
    read_rows(txn, Table::JsStream, b"")
}

pub(super) fn read_consumers(txn: &dyn ReadTxn, stream: &str) -> Result<Vec<ConsumerRow>, Halt> {
    read_rows(txn, Table::JsConsumer, &prefix(stream))
}

fn read_rows<T: for<'de> Deserialize<'de>>(
    txn: &dyn ReadTxn,
    table: Table,
    prefix: &[u8],
) -> Result<Vec<T>, Halt> {
    let mut rows = Ok(Vec::new());
    scan_prefix(txn, table, prefix, &mut |key, value| {
        if key.first() == Some(&ACCOUNT_MARK) {
            return ControlFlow::Break(());
        }
        match (&mut rows, from_json(table, value)) {
            (Ok(rows), Ok(row)) => {
                rows.push(row);
                ControlFlow::Continue(())
            }
            (Ok(_), Err(halt)) => {
                rows = Err(halt);
                ControlFlow::Break(())
            }
            (Err(_), _) => ControlFlow::Break(()),
        }
    })?;
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_the_same_after_it_was_written_and_read() {
        let message = StoredMessage {
            seq: 7,
            subject: "a.b".into(),
            headers: [("Nats-Msg-Id", "1"), ("x", ""), ("x", "é")].into_iter().collect(),
            payload: Bytes::from_static(b"\0\xff"),
            stored_at: Wall::from_ms(1_795_238_040_123),
        };
        let row = encode_message(&message);
        assert_eq!(MessageRow::read(7, &row).map(|row| row.to_stored()), Some(message));
        // The payload is the rest of the row, so the test only cuts the fields before it.
        for cut in 0..row.len() - 2 {
            assert!(MessageRow::read(7, &row[..cut]).is_none(), "cut at {cut}");
        }
    }

    #[test]
    fn a_prefix_finds_the_rows_of_one_stream_only() {
        assert!(message_key("A", 1).starts_with(&prefix("A")));
        assert!(!message_key("AB", 1).starts_with(&prefix("A")));
        assert!(message_key("A", 255) < message_key("A", 256));
        let longest = "n".repeat(NAME_BYTES_MAX);
        assert!(consumer_key(&longest, &longest).len() <= cloudlysis_machine::store::KEY_BYTES_MAX);
        assert!(message_key(&longest, u64::MAX).len() <= cloudlysis_machine::store::KEY_BYTES_MAX);
    }
}
