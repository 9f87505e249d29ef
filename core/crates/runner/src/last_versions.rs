//! The last version of each aggregate whose events sagas read: one row in `saga_forgotten`, which stays as long as its events do.

use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::keys::{compose, parse_position, position};
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};

const TABLE: Table = Table::SagaForgotten;

pub(crate) fn key(tenant: &TenantId, aggregate: &Name, id: &EntityId) -> Vec<u8> {
    compose("version", &[tenant.as_str(), aggregate.as_str(), id.as_str()])
}

/// The last version, and the sequence of its message.
pub(crate) fn read(key: &[u8], txn: &dyn ReadTxn) -> Result<Option<(u64, u64)>> {
    let row = txn.get(TABLE, key)?.and_then(|row| row.split_at_checked(size_of::<u64>()));
    Ok(row.and_then(|(version, seq)| parse_position(version).zip(parse_position(seq))))
}

pub(crate) fn write(key: &[u8], version: u64, stream_seq: u64, cx: &mut StoreCx<'_>) {
    cx.put(TABLE, key, [position(version), position(stream_seq)].as_flattened());
}
