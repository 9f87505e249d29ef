//! Converts the rows of a backup, so that the runner repeats nothing that it did after the backup.
//!
//! ```text
//! backup ──────────── the runner went on: calls, occurrences ──────────► restore
//!    └ open effects ───► need attention; so do those that wait behind a command, when it is their turn
//!    └ open instances ─► are rebuilt from there on, and held unless the stream shows that they had finished
//!    └ schedules ──────► continue with their first time after the restore
//!    └ active batches ─► are stopped
//!    └ consumers ──────► record what the streams contain at their next binding
//! ```
//!
//! From there on, it is the procedure for a lost store (`recovery`). It begins at the checkpoints, not at the first event.
//!
//! An *exact* backup is one moment of the stores and the streams. After the restore of all of it, instances continue as after a
//! crash, and only their effects wait for an operator.
//!
//! - INV-CUT-1: the streams of an exact backup have no work that its stores have not requested, so its restore holds no command.
//! - INV-EFF-11: after a restore, an effect that may have been called since the backup is called only if an operator says so.

use super::registry::faults;
use crate::saga::recovery::{LISTED_SCHEDULES, RESTORED};
use crate::saga::{Instance, Owned, holds};
use crate::{batch, schedules};
use cloudlysis_consumer::consumer::keys;
use cloudlysis_delivery::{effect, outbox};
use cloudlysis_machine::{Halt, InjectedFaults, Result, Table, WriteBatch};

/// Stages what a restored store contains in place of one row of the backup. `events_end` is the last sequence of its events, if
/// it is exact.
pub fn convert_row(
    row: (Table, &[u8], &[u8]),
    events_end: Option<u64>,
    faults: InjectedFaults,
    out: &mut WriteBatch,
) -> Result<()> {
    let (table, key, value) = row;
    // No effect stays open, and the consumers record again what the streams contain.
    let is_of_earlier_recovery =
        keys::is_previous_owner(key) || key == keys::RESTORED || key == LISTED_SCHEDULES;
    let is_dropped =
        matches!(table, Table::EffectOpen | Table::Job) || (table == Table::Meta && is_of_earlier_recovery);

    // Injected fault: every row is copied unchanged.
    if faults.has(faults::RESTORE_TRUSTS_BACKUP) {
        out.put(table, key, value);
    } else if table == Table::Saga {
        if !Instance::decode(value)?.status.is_final() {
            out.put(Table::Recovery, &[RESTORED, key].concat(), b"");
            // A schedule can start an instance before any consumer has a checkpoint.
            mark_as_restored(events_end, out);
        }
        out.put(table, key, value);
    } else if table == Table::Effect {
        effect::restore_row(key, value, out)?;
    } else if table == Table::Outbox {
        out.put(table, key, &outbox::Row::decode(value)?.restored());
    } else if table == Table::DeadLetter {
        out.put(table, key, &outbox::restored_dead_letter(key, value)?);
    } else if table == Table::SagaDone && key.starts_with(&Owned::Holds.space()) {
        out.put(table, key, &holds::restored(value)?);
    } else if table == Table::Recurring {
        let corrupt = || Halt::Corrupt { table, detail: "the row is not a schedule".to_owned() };
        out.put(table, key, &schedules::Row::decode(value).ok_or_else(corrupt)?.restored());
    } else if table == batch::TABLE {
        batch::restore_row(key, value, out)?;
    } else if table == Table::Checkpoint {
        out.put(table, key, value);
        mark_as_restored(events_end, out);
    } else if !is_dropped {
        out.put(table, key, value);
    }
    Ok(())
}

fn mark_as_restored(events_end: Option<u64>, out: &mut WriteBatch) {
    let end = events_end.map(|end| keys::position(end).to_vec()).unwrap_or_default();
    out.put(Table::Meta, keys::RESTORED, &end);
}
