//! Checks that rows lose nothing when a store makes room: INV-KEEP-2 and INV-AGG-12.

use super::erased_aggregates::is_of_erased;
use super::logs::Logs;
use super::{Turn, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{self, SagaHistory};
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::store::{COMPRESSED, Visit};
use cloudlysis_core::{Halt, ReadTxn, StoreError, Table};
use cloudlysis_io_sim::store::Change;

/// The rows before a turn. Only `get` is supported: a history needs no scan.
struct Before<'t> {
    after: &'t dyn ReadTxn,
    changes: &'t [Change],
}

impl ReadTxn for Before<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        match self.changes.iter().find(|change| change.table == table && change.key == key) {
            Some(change) => Ok(change.before.as_deref()),
            None => self.after.get(table, key),
        }
    }

    fn scan(&self, _: Table, _: &[u8], _: &mut Visit<'_>) -> Result<(), StoreError> {
        Err(StoreError::Io)
    }
}

pub(super) fn on_changes(turn: &Turn<'_>, changes: &[Change], logs: &Logs) -> Result<(), Violation> {
    for change in changes {
        if change.table == Table::Saga
            && change.after.as_ref().is_some_and(|row| row[0] == COMPRESSED)
            && !is_of_erased(change, logs)
        {
            check_history(turn, changes, &change.key)?;
        } else if change.table == Table::Command && change.after.is_none() {
            check_command_removed(turn, changes, &change.key)?;
        }
    }
    Ok(())
}

/// The history of a compressed instance begins with the entries that it had before.
fn check_history(turn: &Turn<'_>, changes: &[Change], key: &[u8]) -> Result<(), Violation> {
    let read = |txn: &dyn ReadTxn| -> Result<Option<(Instance, SagaHistory)>, Halt> {
        let Some((tenant, saga, id)) = keys::parse_saga(key) else { return Ok(None) };
        let Some(instance) = txn.get(Table::Saga, key)?.map(Instance::decode).transpose()? else {
            return Ok(None);
        };
        let history = history::read(txn, (&tenant, &saga, &id), &instance)?;
        Ok(Some((instance, history)))
    };

    let problem = match (read(&Before { after: &turn.rows, changes }), read(&turn.rows)) {
        (Err(halt), _) | (_, Err(halt)) => halt.to_string(),
        (Ok(Some((old, before))), Ok(Some((new, after))))
            if (old.ended_at, &old.began_with, &old.parent)
                == (new.ended_at, &new.began_with, &new.parent)
                && (old.state != new.state || !after.entries.starts_with(&before.entries)) =>
        {
            format!("it had {} entries, and has {}", before.entries.len(), after.entries.len())
        }
        (Ok(_), Ok(_)) => return Ok(()),
    };
    Err(Violation::new(invariants::KEEP_2, format!("{}: {problem}", String::from_utf8_lossy(key))))
}

/// The aggregate of a removed command has no row, unless the same turn has read it again.
fn check_command_removed(turn: &Turn<'_>, changes: &[Change], key: &[u8]) -> Result<(), Violation> {
    let command = String::from_utf8_lossy(key);
    let Some((owner, _)) = command.trim_start_matches("command").rsplit_once(':') else { return Ok(()) };
    let owner = format!("aggregate{owner}").into_bytes();

    let is_kept = turn.rows.get(Table::Aggregate, &owner).is_ok_and(|row| row.is_some());
    if is_kept && !changes.iter().any(|change| change.key == owner) {
        return Err(Violation::new(
            invariants::AGG_12,
            format!("{command} is removed, but its aggregate has a row"),
        ));
    }
    Ok(())
}
