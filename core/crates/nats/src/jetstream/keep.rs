//! Storage of streams. A file stream is stored in tables. A memory stream is stored in this machine and is lost when
//! the process ends.
//!
//! All rows of streams, messages and consumers are written here. The log writes the rows of its index.

use super::api::{Storage, StreamConfig};
use super::consumer::Consumer;
use super::record::{self, StreamRow};
use super::stream::Stream;
use super::{Input, Output, StoredMessage};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use std::collections::BTreeMap;

/// The messages of a memory stream, by sequence. Empty for a file stream. Not durable.
pub(super) type Bodies = BTreeMap<u64, StoredMessage>;

impl Stream {
    pub(super) fn is_durable(&self) -> bool {
        self.config.storage == Storage::File
    }

    /// Writes the stream's row: everything about the stream that cannot be rebuilt from its messages.
    pub(super) fn store_row(&self, cx: &mut Cx<'_, Input, Output>) {
        if !self.is_durable() {
            return;
        }
        let row = StreamRow {
            config: self.config.clone(),
            created_ns: self.created_ns,
            last_seq: self.log.last_seq(),
            last_at: self.log.last_at(),
            positions: self.positions(),
        };
        cx.put(Table::JsStream, &record::stream_key(&self.config.name), &record::to_json(&row));
    }

    /// Deletes the rows of the stream and of its messages.
    pub(super) fn remove_rows(&self, cx: &mut Cx<'_, Input, Output>) {
        if !self.is_durable() {
            return;
        }
        for (seq, _) in self.log.iter() {
            let key = record::message_key(&self.config.name, seq);
            cx.delete(Table::JsMessage, &key);
            if self.config.allow_msg_schedules {
                cx.delete(Table::JsSchedule, &key);
            }
        }
        self.log.delete_rows(cx);
        cx.delete(Table::JsStream, &record::stream_key(&self.config.name));
    }

    pub(super) fn store_message(&mut self, message: StoredMessage, cx: &mut Cx<'_, Input, Output>) {
        if self.is_durable() {
            let key = record::message_key(&self.config.name, message.seq);
            cx.put(Table::JsMessage, &key, &record::encode_message(&message));
        } else {
            self.bodies.insert(message.seq, message);
        }
    }

    pub(super) fn remove_message(&mut self, seq: u64, cx: &mut Cx<'_, Input, Output>) {
        if self.is_durable() {
            let key = record::message_key(&self.config.name, seq);
            cx.delete(Table::JsMessage, &key);
            if self.config.allow_msg_schedules {
                cx.delete(Table::JsSchedule, &key);
            }
        } else {
            self.bodies.remove(&seq);
        }
    }

    /// Stores when a schedule is due next; [`NEVER`](super::schedules::NEVER) if it is not a schedule any more.
    pub(super) fn store_due(&self, seq: u64, due: Wall, cx: &mut Cx<'_, Input, Output>) {
        if self.is_durable() {
            let key = record::message_key(&self.config.name, seq);
            cx.put(Table::JsSchedule, &key, &due.as_ms().to_be_bytes());
        }
    }

    /// Writes a consumer's row, as of its last flush.
    pub(super) fn store_consumer(&self, consumer_name: &str, cx: &mut Cx<'_, Input, Output>) {
        let has_row = |consumer: &&Consumer| self.is_durable() && !consumer.config.mem_storage;
        if let Some(consumer) = self.consumers.get(consumer_name).filter(has_row) {
            let key = record::consumer_key(&self.config.name, consumer_name);
            cx.put(Table::JsConsumer, &key, &record::to_json(&consumer.row(consumer_name)));
        }
    }

    pub(super) fn remove_consumer_row(&self, consumer: &str, cx: &mut Cx<'_, Input, Output>) {
        if self.is_durable() {
            cx.delete(Table::JsConsumer, &record::consumer_key(&self.config.name, consumer));
        }
    }
}

/// Reads a message that is in the index.
pub(super) fn read_message(
    config: &StreamConfig,
    bodies: &Bodies,
    txn: &dyn ReadTxn,
    seq: u64,
) -> Result<StoredMessage, Halt> {
    match config.storage {
        Storage::File => record::read_message(txn, &config.name, seq),
        Storage::Memory => Ok(bodies.get(&seq).expect("what the index holds is kept").clone()),
    }
}
