//! A step of a saga that reads a row, as a projection node performs it. Both simulators use this.

use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::manifest::ProjectionDef;
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::query::View;
use cloudlysis_core::time::Wall;
use cloudlysis_core::wire::envelope::{Command, NOT_FOUND};
use cloudlysis_core::{Halt, ReadTxn};

/// The response, from the rows of a projection node whose view has reached the events that the runner knows of.
///
/// # Errors
/// When the rows cannot be read.
pub fn read_row(
    txn: &dyn ReadTxn,
    view: &View,
    definition: &ProjectionDef,
    read: &Command,
    now: Wall,
) -> Result<Reply, Halt> {
    if let Some(key) = view.dead_letter_of_row(txn, definition, &read.id)? {
        return Ok(Reply::Unreadable {
            detail: format!("the row lacks an event that is a dead letter: {}", key.display()),
        });
    }

    Ok(match view.row(txn, &read.id, now)? {
        Some(row) => Reply::Accepted {
            command_id: read.command_id.clone(),
            seq: row.seq,
            version: 0,
            duplicate: false,
            reply: Some(row.value),
        },
        None => Reply::Refused(Refusal::new(NOT_FOUND, "the view has no such row")),
    })
}
