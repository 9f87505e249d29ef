//! Records rows that the runner removed after their retention. They stay available for the oracles until the end of the run.

use super::sagas::is_next_run;
use super::{Turn, Violation};
use crate::plan::RETENTION_MS_LONG;
use cloudlysis_core::effect::{LedgerRow, Phase};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::Instance;
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::store::{Change, Committed};
use std::collections::BTreeMap;

/// Tracks finished instances and effects until they are removed, and stores the removed rows.
#[derive(Clone, Debug)]
pub struct Forgotten {
    retention_ms: u64,
    /// The sum of all forward jumps of the runner's wall clock.
    jumped_ms: u64,
    /// For each finished row that still exists: when it finished, and the sum of the clock jumps until then.
    finished: BTreeMap<(Table, Vec<u8>), (u64, u64)>,
    removed: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
}

fn is_finished(table: Table, row: &[u8]) -> bool {
    if table == Table::Saga {
        return Instance::decode(row).is_ok_and(|instance| instance.status.is_final());
    }
    LedgerRow::decode(row).is_ok_and(|row| matches!(row.phase, Phase::Settled { .. }))
}

impl Forgotten {
    pub(super) fn new(retention_ms: u64) -> Self {
        Self { retention_ms, jumped_ms: 0, finished: BTreeMap::new(), removed: BTreeMap::new() }
    }

    pub(super) fn on_clock_jump(&mut self, by_ms: i64) {
        self.jumped_ms += u64::try_from(by_ms).unwrap_or_default();
    }

    /// Checks INV-KEEP-1: a row is removed only if it is finished and its retention is over. Checks INV-SAGA-10: a removed
    /// instance does not start again.
    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        for change in changes.iter().filter(|change| matches!(change.table, Table::Saga | Table::Effect)) {
            match (&change.before, &change.after) {
                (_, Some(after)) => self.on_written(turn, change, after)?,
                (Some(before), None) => self.on_removed(turn, change, before)?,
                (None, None) => {}
            }
        }
        Ok(())
    }

    fn on_written(&mut self, turn: &Turn<'_>, change: &Change, row: &[u8]) -> Result<(), Violation> {
        let key = (change.table, change.key.clone());
        if is_finished(change.table, row) {
            self.finished.entry(key.clone()).or_insert((turn.now_ns, self.jumped_ms));
        } else {
            self.finished.remove(&key);
        }

        // A later start event may begin a removed instance again.
        let is_later_run = |removed: &[u8]| match (Instance::decode(removed), Instance::decode(row)) {
            (Ok(removed), Ok(new)) => is_next_run(&removed, &new),
            (Err(_), _) | (_, Err(_)) => false,
        };
        let removed = self.removed.remove(&key);
        if change.table == Table::Saga && removed.is_some_and(|removed| !is_later_run(&removed)) {
            let key = String::from_utf8_lossy(&change.key);
            let detail = format!("{key} was there, ended and is forgotten, and begins again");
            return Err(Violation::new(invariants::SAGA_10, detail));
        }
        Ok(())
    }

    fn on_removed(&mut self, turn: &Turn<'_>, change: &Change, row: &[u8]) -> Result<(), Violation> {
        let key = (change.table, change.key.clone());
        let since = self.finished.remove(&key);
        let kept_ms =
            since.map(|(at_ns, jumped_ms)| (turn.now_ns - at_ns) / 1_000_000 + (self.jumped_ms - jumped_ms));

        // The wall clock has a resolution of one millisecond.
        if kept_ms.is_none_or(|kept_ms| kept_ms + 1 < self.retention_ms) {
            let key = String::from_utf8_lossy(&change.key);
            let detail =
                format!("{} {key} is removed after {kept_ms:?} ms of {}", change.table, self.retention_ms);
            return Err(Violation::new(invariants::KEEP_1, detail));
        }

        self.removed.insert(key, row.to_vec());
        Ok(())
    }

    /// Whether the retention is shorter than the run.
    pub(super) const fn may_expire(&self) -> bool {
        self.retention_ms < RETENTION_MS_LONG
    }

    /// Whether this change removed a row after its retention.
    pub(super) fn is_expired(&self, change: &Change) -> bool {
        change.after.is_none() && self.removed.contains_key(&(change.table, change.key.clone()))
    }

    /// The current row, or the last version of a removed one.
    pub(super) fn get(&self, rows: &Committed<'_>, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        let existing = rows.get(table, key).ok().flatten().map(<[u8]>::to_vec);
        existing.or_else(|| self.removed.get(&(table, key.to_vec())).cloned())
    }

    /// All removed rows of a table.
    pub(super) fn of(&self, table: Table) -> impl Iterator<Item = (&[u8], &[u8])> {
        let rows = self.removed.iter().filter(move |((other, _), _)| *other == table);
        rows.map(|((_, key), row)| (key.as_slice(), row.as_slice()))
    }
}
