//! Finds the entries that an erasure must wait for, although no instance has their data.
//!
//! - If an acknowledgement is lost, a message stays after its receiver has handled it.
//! - The response to a read may be on its way.
//! - The command for a row can have its data.
//!
//! Such an entry can also become a dead letter, and return from there to its position.
//!
//! Limit: [`READ_MAX`] entries are read. With more, any of the others may be such an entry.

use super::stored::entry_in;
use super::{Body, Entry, Origin, Row, RowsPart, TAIL, keys};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::{EntityId, TenantId};
use std::collections::BTreeSet;

const READ_MAX: usize = 4_096;

/// The first letters of the [lanes](Entry::lane) that can have data of aggregates: those of instances, results and rows.
const LANES_WITH_DATA: [char; 3] = ['s', 'e', 'r'];

/// The last position that any entry has got.
///
/// # Errors
/// When the table cannot be read.
pub fn last_position(txn: &dyn ReadTxn) -> Result<Option<u64>, Halt> {
    let tail = txn.get(Table::Meta, TAIL)?.and_then(keys::parse_position);
    Ok(tail.and_then(|tail| tail.checked_sub(1)))
}

/// Whether an entry can have data of the aggregate with this id that no instance records.
fn may_have_data(entry: &Entry, id: &EntityId) -> bool {
    match (&entry.origin, &entry.body) {
        (Origin::Rows(_, RowsPart::Command(row)), Body::Command(command)) => row == id || command.id == *id,
        (_, Body::Message { .. }) => true,
        (_, Body::Command(_)) => false,
    }
}

/// Whether the response to an entry can have such data.
fn may_read_data(entry: &Entry, id: &EntityId) -> bool {
    let is_page = matches!(entry.origin, Origin::Rows(_, RowsPart::FirstPage | RowsPart::NextPage));
    is_page || entry.read_target().is_some_and(|read| read.id == *id)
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
        if nth == READ_MAX || (is_first && (may_have_data(&entry, id) || may_read_data(&entry, id))) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The keys of at most `max` lanes of a tenant whose first dead letter is such an entry, up to this position.
///
/// # Errors
/// When a row cannot be read.
pub fn unsettled_lanes(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    id: &EntityId,
    up_to: u64,
    max: usize,
) -> Result<Vec<DeadLetterKey>, Halt> {
    let mut found = Vec::new();
    for kind in LANES_WITH_DATA {
        let prefix = DeadLetterKey::lane(&format!("{kind}:{}:", tenant.token())).display();
        for (nth, row) in Table::DeadLetterKey.rows(txn, prefix.as_bytes()).enumerate() {
            let Some(key) = DeadLetterKey::parse(&String::from_utf8_lossy(&row?.0)) else { continue };
            let Some(first) = DeadLetters::first(txn, &key)? else { continue };

            if found.len() == max {
                return Ok(found);
            }
            if nth >= READ_MAX || (first.stream_seq <= up_to && may_have_data(&entry_in(&first.payload)?, id))
            {
                found.push(key);
            }
        }
    }
    Ok(found)
}
