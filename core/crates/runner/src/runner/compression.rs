//! Compresses finished instances, some time after they have finished.
//!
//! ```text
//! check of the retention ─► the index of finished rows, from the cursor on ─► each instance is compressed ─► cursor
//! ```
//!
//! The rows of earlier releases are in the same index, so they are converted in the same way. An instance, its history and
//! the cursor change in one commit. If the clock is set back, the instances of some seconds stay as they are.
//!
//! Durable: the cursor, in `meta`.
//!
//! - INV-KEEP-2: compression changes neither an instance nor its history.
//!
//! Limits: `INSTANCES_MAX` instances and `BYTES_MAX` in one step.

use super::registry::marks;
use super::retention::CHECK_MS_MIN;
use super::{Input, Output, Runner};
use crate::saga::Instance;
use cloudlysis_delivery::effect::LedgerRow;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{COMPRESSED, ReadTxn, Table, WriteBatch, try_scan};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::keys::{parse_position, position};
use std::ops::ControlFlow;

/// The key of the cursor: all instances that finished before this time are compressed.
const CURSOR: &[u8] = b"compressed_until";
/// The time between the end of an instance and its compression, in milliseconds. Its last responses usually arrive in it.
pub(super) const DELAY_MS: u64 = 100;
const INSTANCES_MAX: usize = 256;
const BYTES_MAX: usize = 4 << 20;

impl Runner {
    /// Compresses the next instances. If there are more, it schedules the next step.
    pub(super) fn compress_finished(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let until = Wall::from_ms(now.wall.as_ms().saturating_sub(DELAY_MS));
        let cursor = cx.txn().get(Table::Meta, CURSOR)?.and_then(parse_position).map(Wall::from_ms);
        let from = cursor.unwrap_or(Wall::from_ms(0));
        let due = uncompressed(cx.txn(), from, until)?;

        let mut bytes = 0;
        let mut next = until;
        for (nth, (ended_at, key)) in due.iter().enumerate() {
            // A step ends only where the cursor can move: large instances stay uncompressed, and would be read for ever.
            if nth == INSTANCES_MAX || (bytes > BYTES_MAX && *ended_at > from) {
                next = *ended_at;
                self.retention.schedule_check(now, CHECK_MS_MIN);
                break;
            }
            bytes += self.sagas.compress(key, cx)?;
            cx.mark(marks::INSTANCE_COMPRESSED);
        }

        let was_clock_set_back = from > until;
        if !due.is_empty() || was_clock_set_back {
            cx.put(Table::Meta, CURSOR, &position(next.as_ms()));
        }
        Ok(())
    }
}

/// The uncompressed instances that finished in this period, each with its end and its key. At most one more than a step takes.
fn uncompressed(txn: &dyn ReadTxn, from: Wall, until: Wall) -> Result<Vec<(Wall, Vec<u8>)>, Halt> {
    let mut found = Vec::new();
    try_scan(txn, Table::Ended, &retention::finished(FinishedKind::Instance, from, b""), &mut |index, _| {
        let Some((FinishedKind::Instance, ended_at, key)) = retention::parse_finished(index) else {
            return Ok(ControlFlow::Break(()));
        };
        if ended_at >= until || found.len() > INSTANCES_MAX {
            return Ok(ControlFlow::Break(()));
        }

        if txn.get(Table::Saga, key)?.is_some_and(|row| row.first() != Some(&COMPRESSED)) {
            found.push((ended_at, key.to_vec()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Stages the rows that releases without compression can read, in place of one row of a store. Other rows stage nothing.
///
/// # Errors
/// When a row cannot be read.
pub fn expand_row(txn: &dyn ReadTxn, row: (Table, &[u8], &[u8]), out: &mut WriteBatch) -> Result<(), Halt> {
    let (table, key, value) = row;
    if table == Table::Saga {
        let has_entry = |entry_key: &[u8]| Ok(txn.get(Table::SagaHistory, entry_key)?.is_some());
        Instance::stage_uncompressed((key, value), has_entry, out)?;
    } else if table == Table::Effect && !value.starts_with(b"{") {
        out.put(table, key, &json::encode(&LedgerRow::decode(value)?));
    } else if table == Table::Meta && key == CURSOR {
        out.delete(table, key);
    }
    Ok(())
}
