//! The entries in a store: the rows of the outbox, and the dead letters of its lanes.

use super::{Entry, Row};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::{ReadTxn, Result, Table, json};

pub(super) fn entry_in(body: &[u8]) -> Result<Entry> {
    json::decode(body).map_err(|error| Table::DeadLetter.corrupt(error))
}

/// Visits all entries that are not delivered yet.
pub fn for_each_entry(txn: &dyn ReadTxn, visit: &mut dyn FnMut(Entry)) -> Result<()> {
    for row in Table::Outbox.rows(txn, b"") {
        visit(Row::decode(&row?.1)?.entry);
    }
    for row in Table::DeadLetter.rows(txn, DeadLetterKey::OF_LANES) {
        visit(entry_in(DeadLetters::split_row(&row?.1)?.1)?);
    }
    Ok(())
}

/// The row of a dead letter in a store that is restored from a backup. An operator may have replayed it since.
pub fn restored_dead_letter(key: &[u8], row: &[u8]) -> Result<Vec<u8>> {
    if !key.starts_with(DeadLetterKey::OF_LANES) {
        return Ok(row.to_vec());
    }

    let (head, body) = DeadLetters::split_row(row)?;
    let mut entry = entry_in(body)?;
    entry.body.mark_maybe_called();
    Ok([head, &serde_json::to_vec(&entry).expect("an entry serialises")].concat())
}
