//! The last step of the check of a store: it compares the counts of whole tables, so it needs one snapshot for all rows.
//!
//! The pages before it have checked that each entry of an index names a row. Equal counts prove that no entry is missing.
//!
//! Limit: it keeps one number for each saga definition, and for each group and selection of dead letters.

use super::is_settled;
use crate::runner::registry::invariants;
use crate::saga::instance::INSTANCES;
use crate::saga::store::check::check_users;
use crate::timers::registry::invariants::SCH_1;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_delivery::retention::FinishedKind;
use cloudlysis_machine::store::count_prefix;
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, Table, invariant};
use std::collections::BTreeMap;

type CheckCounts = fn(&dyn ReadTxn) -> Result<()>;

/// Each check, with the table that a finding names.
pub(crate) const CHECKS: [(Table, CheckCounts); 4] = [
    (Table::Saga, instances),
    (Table::Effect, effects),
    (Table::Timer, timers),
    (Table::DeadLetterKey, dead_letters),
];

fn instances(txn: &dyn ReadTxn) -> Result<()> {
    let mut running = BTreeMap::<String, u64>::new();
    let mut finished = 0;
    for row in INSTANCES.rows(txn, b"") {
        let (_, instance) = row?;
        if instance.status.is_final() {
            finished += 1;
        } else {
            *running.entry(instance.definition.clone()).or_default() += 1;
        }
    }

    check_users(txn, &running)?;
    check_indexed(txn, FinishedKind::Instance, finished)
}

fn effects(txn: &dyn ReadTxn) -> Result<()> {
    let mut settled = 0;
    for row in Table::Effect.rows(txn, b"") {
        settled += u64::from(is_settled(&row?.1)?);
    }
    check_indexed(txn, FinishedKind::Effect, settled)
}

/// INV-KEEP-1: the index of finished rows has one entry for each of them.
fn check_indexed(txn: &dyn ReadTxn, kind: FinishedKind, finished: u64) -> Result<()> {
    let indexed = count_prefix(txn, Table::Ended, &[kind.byte()], u64::MAX)?;
    invariant!(
        indexed == finished,
        invariants::KEEP_1,
        "{finished} rows are finished, but {indexed} are indexed"
    );
    Ok(())
}

fn timers(txn: &dyn ReadTxn) -> Result<()> {
    let by_id = count_prefix(txn, Table::Timer, b"", u64::MAX)?;
    let by_time = count_prefix(txn, Table::TimerDue, b"", u64::MAX)?;
    invariant!(by_id == by_time, SCH_1, "{by_id} timers are indexed by id, but {by_time} by time");
    Ok(())
}

fn dead_letters(txn: &dyn ReadTxn) -> Result<()> {
    DeadLetters::recover(u64::MAX, InjectedFaults::NONE, txn)?.check(txn)
}
