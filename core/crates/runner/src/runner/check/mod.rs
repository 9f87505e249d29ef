//! Checks INV-KEEP-1 together with the invariants of the sagas, because both read the same instances.
//!
//! The full check reads every instance and effect. The check of changes reads a few rows for each changed row.

pub mod store_check;
mod store_counts;

use super::Runner;
use super::registry::invariants;
use crate::saga::index::ExpectedRows;
use crate::saga::instance::INSTANCES;
use crate::saga::registry::invariants::SAGA_11;
use crate::saga::{Instance, Status, keys};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::placement::Share;
use cloudlysis_delivery::effect::{LedgerRow, Phase};
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{ReadTxn, Result, Table, invariant};
use std::collections::BTreeSet;

impl Runner {
    /// Checks all instances, and that the index of finished rows has exactly the finished instances and effects.
    pub(crate) fn check_sagas_and_retention(&self, txn: &dyn ReadTxn) -> Result<()> {
        let mut indexed = BTreeSet::new();
        for index in &Table::Ended.keys(txn, b"", usize::MAX)? {
            if let Some((kind, _, row)) = retention::parse_finished(index) {
                let once = indexed.insert((kind, row.to_vec()));
                invariant!(once, invariants::KEEP_1, "{} is indexed twice", String::from_utf8_lossy(row));
            }
        }

        let mut ended = BTreeSet::new();
        let mut listed = ExpectedRows::new();
        self.sagas.instances.check(txn, &mut |key, instance| {
            if instance.status.is_final() {
                ended.insert((FinishedKind::Instance, key.to_vec()));
            }
            self.sagas.instances.index.expect(key, instance, &mut listed)?;
            check_instance(key, instance, txn)
        })?;

        let share = Share::read(txn)?;
        let stays = |tenant: &TenantId| !self.config.erased.has(tenant) && share.tenants.has(tenant);
        self.sagas.instances.index.check(txn, listed, stays)?;

        for row in Table::Effect.rows(txn, b"") {
            let (key, row) = row?;
            if is_settled(&row)? {
                ended.insert((FinishedKind::Effect, key));
            }
        }

        let differs = ended.symmetric_difference(&indexed).next();
        invariant!(
            differs.is_none(),
            invariants::KEEP_1,
            "{differs:?} is either finished or indexed, but not both"
        );
        Ok(())
    }

    /// Checks the instances that a turn changed, and that each index entry that it wrote names a finished row.
    pub(crate) fn check_changed_sagas_and_retention(
        &self,
        txn: &dyn ReadTxn,
        changed: &ChangedRows,
    ) -> Result<()> {
        self.sagas
            .instances
            .check_changes(txn, changed, &mut |key, instance| check_instance(key, instance, txn))?;

        for index in changed.keys(Table::Ended) {
            if txn.get(Table::Ended, index)?.is_some() {
                check_is_finished(txn, index)?;
            }
        }
        Ok(())
    }
}

/// The row that an entry of the index of finished rows names is finished.
pub(crate) fn check_is_finished(txn: &dyn ReadTxn, index: &[u8]) -> Result<()> {
    let Some((kind, _, key)) = retention::parse_finished(index) else { return Ok(()) };
    let finished = is_finished(txn, kind, key)?;
    invariant!(finished, invariants::KEEP_1, "{} is indexed, but not finished", String::from_utf8_lossy(key));
    Ok(())
}

fn is_finished(txn: &dyn ReadTxn, kind: FinishedKind, key: &[u8]) -> Result<bool> {
    match kind {
        FinishedKind::Instance => {
            Ok(INSTANCES.get(txn, key)?.is_some_and(|instance| instance.status.is_final()))
        }
        FinishedKind::Effect => txn.get(Table::Effect, key)?.map_or(Ok(false), is_settled),
    }
}

pub(crate) fn is_settled(ledger_row: &[u8]) -> Result<bool> {
    Ok(matches!(LedgerRow::decode(ledger_row)?.phase, Phase::Settled { .. }))
}

/// An open instance must not be left waiting for nothing (INV-SAGA-11). A finished one must be in the index.
pub(crate) fn check_instance(key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Result<()> {
    if !instance.status.is_final() {
        return check_compensation(key, instance, txn);
    }

    // Instances that finished under an earlier release have no time on record.
    let Some(at) = instance.ended_at else { return Ok(()) };
    let found = txn.get(Table::Ended, &retention::finished(FinishedKind::Instance, at, key))?.is_some();
    invariant!(
        found,
        invariants::KEEP_1,
        "{} is not in the index of finished instances",
        String::from_utf8_lossy(key)
    );
    Ok(())
}

/// Checks INV-SAGA-11: an instance that compensates waits for a work item, or has a dead letter.
fn check_compensation(key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Result<()> {
    let waits = instance.has_work_in_flight();
    if waits
        || instance.paused.is_some()
        || instance.inbox.has_current()
        || !matches!(instance.status, Status::Compensating { .. })
    {
        return Ok(());
    }

    let key = keys::parse_saga(key)
        .and_then(|(tenant, saga, correlation)| DeadLetterKey::instance(&tenant, &saga, &correlation));
    let blocked = key.map(|key| DeadLetters::find(txn, &key)).transpose()?.flatten();
    invariant!(blocked.is_some(), SAGA_11, "the instance compensates, but waits for nothing: {instance:?}");
    Ok(())
}
