//! Moves the history of a finished instance into its row. `instance::compressed` has the format of that row.

use super::Instances;
use crate::saga::instance::Instance;
use crate::saga::instance::compressed::{CONTENT_BYTES_MAX, compress};
use crate::saga::instance::extent::entry_key;
use crate::saga::registry::faults;
use crate::saga::{Owned, keys};
use cloudlysis_machine::{Result, StoreCx, Table, Wall};
use std::io::Write;

const USUAL_HISTORY_BYTES: usize = 2 << 10;
/// The most instances that come to rest in one turn and are remembered. The others are compressed later.
const AT_REST_MAX: usize = 1_024;

/// The instances that have finished, and expect no more responses. Each has the time of its end, and its key.
pub(crate) type AtRest = Vec<(Wall, Vec<u8>)>;

impl Instances {
    /// Remembers an instance whose row was written, if it can be compressed at once.
    pub(crate) fn note_if_at_rest(&mut self, key: &[u8], instance: &Instance) {
        let Some(ended_at) = instance.ended_at else { return };

        if instance.status.is_final() && !instance.has_work_in_flight() && self.at_rest.len() < AT_REST_MAX {
            self.at_rest.push((ended_at, key.to_vec()));
        }
    }

    /// The instances that have come to rest since the last call.
    pub(crate) fn take_at_rest(&mut self) -> AtRest {
        std::mem::take(&mut self.at_rest)
    }

    /// Moves the history of a finished instance into its row, and compresses it. Returns the size of the rows that it has
    /// read. `row` is its uncompressed row.
    pub(crate) fn compress(&mut self, key: &[u8], row: &[u8], cx: &mut StoreCx<'_>) -> Result<usize> {
        // A cached instance lacks the history that its row has from now on.
        self.cache.remove(key);

        let mut content = Vec::with_capacity(row.len() + USUAL_HISTORY_BYTES);
        content.extend(row);

        let mut positions = Vec::new();
        for row in Table::SagaHistory.rows(cx.txn(), &Owned::History.key(key, b"")) {
            let (row_key, entry) = row?;
            let position = keys::position_in_history(&row_key);
            // Injected fault: the first entry is lost.
            if position > 0 || !self.faults.has(faults::SAGA_COMPRESSION_LOSES_ENTRY) {
                write!(content, "\n{position} ").expect("writing to memory");
                content.extend(entry);
            }
            positions.push(position);
        }
        if content.len() > CONTENT_BYTES_MAX {
            return Ok(content.len());
        }

        cx.put(Table::Saga, key, &compress(&content));
        for position in positions {
            cx.delete(Table::SagaHistory, &entry_key(key, position));
        }
        Ok(content.len())
    }
}
