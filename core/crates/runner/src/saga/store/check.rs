//! Checks that the rows of the instances agree with the cache, with their stored work items and with their definitions.

use super::Instances;
use crate::saga::instance::{INSTANCES, Instance, moved_work};
use crate::saga::registry::invariants;
use crate::saga::{Incoming, Owned, definitions, history, holds, inbox, keys};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::{ReadTxn, Result, Table, invariant};
use std::collections::BTreeMap;

/// Called with the key and the row of each instance.
type VisitInstance<'v> = &'v mut dyn FnMut(&[u8], &Instance) -> Result<()>;

impl Instances {
    /// Checks all instances, and calls `visit` for each one.
    ///
    /// # Errors
    /// [`Halt::Broken`] when an invariant does not hold, and the errors of `visit`.
    pub(crate) fn check(&self, txn: &dyn ReadTxn, visit: VisitInstance<'_>) -> Result<()> {
        let mut running = BTreeMap::<String, u64>::new();
        for row in INSTANCES.rows(txn, b"") {
            let (key, instance) = row?;
            if !instance.status.is_final() {
                *running.entry(instance.definition.clone()).or_default() += 1;
            }
            self.check_one(txn, &key, instance, visit)?;
        }

        for table in [Table::SagaDone, Table::SagaHeld] {
            for row in table.rows(txn, b"") {
                let (key, row) = row?;
                check_owned_row(txn, table, &key, &row)?;
            }
        }
        check_users(txn, &running)
    }

    /// The same for the instances that a turn has changed.
    pub(crate) fn check_changes(
        &self,
        txn: &dyn ReadTxn,
        changed: &ChangedRows,
        visit: VisitInstance<'_>,
    ) -> Result<()> {
        for key in changed.keys(Table::Saga) {
            if let Some(instance) = INSTANCES.get(txn, key)? {
                self.check_one(txn, key, instance, visit)?;
            }
        }
        Ok(())
    }

    /// INV-SAGA-4: a cached instance equals its row.
    fn check_one(
        &self,
        txn: &dyn ReadTxn,
        key: &[u8],
        instance: Instance,
        visit: VisitInstance<'_>,
    ) -> Result<()> {
        let instance = instance.expanded_if_rebuilt(txn, key)?;
        let cached = self.cache.get(key);
        invariant!(
            cached.is_none_or(|cached| *cached == instance),
            invariants::SAGA_4,
            "{} is {cached:?} in memory, but its row says {instance:?}",
            key.escape_ascii()
        );

        visit(key, &instance)?;
        check_rows_of(txn, key, &instance)
    }
}

/// A row that an instance owns can be read, and its owner exists (INV-SAGA-3).
pub(crate) fn check_owned_row(txn: &dyn ReadTxn, table: Table, key: &[u8], row: &[u8]) -> Result<()> {
    let owner = keys::instance_of(key);
    match Owned::of(table, key, &owner) {
        // A row of no kind is a waiting message of an earlier release.
        Some(Owned::KeptMessages) | None => {
            return Incoming::decode(row).map(drop).map_err(|error| table.corrupt(error));
        }
        Some(Owned::Inbox) => drop(inbox::ROWS.decode(row)?),
        Some(Owned::Holds) => drop(holds::HOLDS.decode(row)?),
        Some(Owned::History) => drop(history::Entry::decode(row)?),
        Some(Owned::MovedWork | Owned::LongLists) => drop(moved_work::STORED_WORK.decode(row)?),
        Some(
            Owned::Causes
            | Owned::Responses
            | Owned::EarlierResults
            | Owned::OpenSteps
            | Owned::AppliedCauses
            | Owned::Sources
            | Owned::ErasedSources
            | Owned::WaitingReceivers,
        ) => {}
    }

    let has_owner =
        txn.get(Table::Saga, &owner)?.is_some() || txn.get(Table::Meta, keys::SWEEPING)?.is_some();
    invariant!(has_owner, invariants::SAGA_3, "{} belongs to no instance", key.escape_ascii());
    Ok(())
}

/// An open instance finds its stored work items (INV-SAGA-3) and its definition (INV-SAGA-8).
pub(crate) fn check_rows_of(txn: &dyn ReadTxn, key: &[u8], instance: &Instance) -> Result<()> {
    if instance.status.is_final() {
        return Ok(());
    }

    let hash = &instance.definition;
    let is_stored = txn.get(Table::SagaDefinition, hash.as_bytes())?.is_some();
    invariant!(is_stored, invariants::SAGA_8, "definition {hash} is in use, but not stored");
    moved_work::check_last_stored_work(txn, key, instance)
}

/// INV-SAGA-8: the stored counts equal `running`, the number of open instances of each definition.
pub(crate) fn check_users(txn: &dyn ReadTxn, running: &BTreeMap<String, u64>) -> Result<()> {
    let mut pinned = BTreeMap::<String, u64>::new();
    for row in Table::SagaPinned.rows(txn, b"") {
        let (hash, count) = row?;
        pinned.insert(definitions::text(&hash)?.to_owned(), definitions::user_count(Some(&count)));
    }

    invariant!(
        *running == pinned,
        invariants::SAGA_8,
        "used by running instances: {running:?}; counted: {pinned:?}"
    );
    Ok(())
}
