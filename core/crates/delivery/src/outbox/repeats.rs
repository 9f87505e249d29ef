//! Finds the messages that the relay may still repeat. If an acknowledgement is lost, an entry stays after its receiver has
//! handled it. So it can outlast the data of its instance.
//!
//! Limit: [`READ_MAX`] entries are read. With more, any of the others may be such a message.

use super::{Body, Row, keys};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::TenantId;
use std::collections::BTreeSet;

const READ_MAX: usize = 4_096;

/// The position of the last entry of a tenant.
///
/// # Errors
/// When the table cannot be read.
pub fn last_position(txn: &dyn ReadTxn, tenant: &TenantId) -> Result<Option<u64>, Halt> {
    let last = Table::Outbox.last_key(txn, &keys::of_tenant(tenant))?;
    Ok(last.and_then(|key| keys::parse_outbox(&key).map(|(_, position)| position)))
}

/// Whether an entry of a tenant up to this position is a message that may have been sent already.
///
/// # Errors
/// When the table cannot be read.
pub fn may_repeat_message(txn: &dyn ReadTxn, tenant: &TenantId, up_to: u64) -> Result<bool, Halt> {
    let last = keys::outbox(tenant, up_to);
    let mut lanes = BTreeSet::new();

    for (nth, row) in Table::Outbox.rows(txn, &keys::of_tenant(tenant)).enumerate() {
        let (key, row) = row?;
        if key > last {
            break;
        }

        // Only the first entry of a lane is sent.
        let entry = Row::decode(&row)?.entry;
        let is_first = lanes.insert(entry.lane());
        if nth == READ_MAX || (is_first && matches!(entry.body, Body::Message { .. })) {
            return Ok(true);
        }
    }
    Ok(false)
}
