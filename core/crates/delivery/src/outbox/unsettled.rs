//! Finds the entries that an erasure must wait for, although no instance has their data.
//!
//! - If an acknowledgement is lost, a message stays after its receiver has handled it.
//! - The response to a read may be on its way.
//! - The command for a row can have its data.
//!
//! Limit: [`READ_MAX`] entries are read. With more, any of the others may be such an entry.

use super::{Body, Origin, Row, RowsPart, keys};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{EntityId, TenantId};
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

/// Whether an entry of a tenant up to this position may have been sent, and is a message or a read of this id.
///
/// # Errors
/// When the table cannot be read.
pub fn has_unsettled(txn: &dyn ReadTxn, tenant: &TenantId, id: &EntityId, up_to: u64) -> Result<bool, Halt> {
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
        let may_have_data = match (entry.origin, entry.body) {
            (Origin::Rows(_, RowsPart::Command(row)), Body::Command(command)) => {
                row == *id || command.id == *id
            }
            (Origin::Rows(..), _) | (_, Body::Message { .. }) => true,
            (_, Body::Command(command)) => command.read.is_some() && command.id == *id,
        };
        if nth == READ_MAX || (is_first && may_have_data) {
            return Ok(true);
        }
    }
    Ok(false)
}
