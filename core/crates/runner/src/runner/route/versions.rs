//! The last version of each aggregate whose events sagas read. Aggregates and views drop a message of another producer whose
//! version is taken, so sagas must not react to it either.
//!
//! Durable: one row for each aggregate, in `saga_forgotten`. It stays as long as its events do.
//!
//! - INV-SAGA-26: no saga gets a message whose version an earlier message of its aggregate has.
//!
//! Limit: an aggregate has no row until this store has read one of its messages.

use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::keys::{compose, parse_position, position};
use cloudlysis_machine::{Result, StoreCx, Table};

const TABLE: Table = Table::SagaForgotten;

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
