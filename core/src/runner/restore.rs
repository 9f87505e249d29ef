//! Converts the rows of a backup, so that the runner repeats nothing that it did after the backup.
//!
//! ```text
//! backup ──────────── the runner went on: calls, occurrences ──────────► restore
//!    └ open effects ───► need attention
//!    └ open instances ─► count as being rebuilt: their next effects need attention
//!    └ schedules ──────► continue with their first time after the restore
//!    └ consumers ──────► record what the streams contain at their next binding
//! ```
//!
//! From there on, it is the procedure for a lost store (`history`). It begins at the checkpoints, not at the first event.
//!
//! - INV-EFF-11: after a restore, an effect that may have been called since the backup is called only if an operator says so.

use crate::effect;
use crate::faults::{InjectedFault, InjectedFaults};
use crate::halt::Halt;
use crate::outbox;
use crate::saga::Instance;
use crate::schedule::recurring;
use crate::store::{Table, WriteBatch};
use crate::wire::keys;

/// Stages what a restored store contains in place of one row of the backup.
///
/// # Errors
/// [`Halt::Corrupt`] if the row cannot be decoded.
pub fn convert_row(
    (table, key, value): (Table, &[u8], &[u8]),
    faults: InjectedFaults,
    out: &mut WriteBatch,
) -> Result<(), Halt> {
    if faults.has(InjectedFault::RestoreTrustsBackup) {
        out.put(table, key, value);
    } else if table == Table::Saga {
        out.put(table, key, &Instance::decode(value)?.restored());
    } else if table == Table::Effect {
        effect::restore_row(key, value, out)?;
    } else if table == Table::Outbox {
        out.put(table, key, &outbox::Row::decode(value)?.restored());
    } else if table == Table::Recurring {
        let corrupt = || Halt::Corrupt { table, detail: "the row is not a schedule".to_owned() };
        out.put(table, key, &recurring::Row::decode(value).ok_or_else(corrupt)?.restored());
    } else if table == Table::Checkpoint {
        out.put(table, key, value);
        out.put(Table::Meta, keys::RESTORED, b"");
    } else if table != Table::EffectOpen && !(table == Table::Meta && keys::is_previous_owner(key)) {
        out.put(table, key, value);
    }
    Ok(())
}
