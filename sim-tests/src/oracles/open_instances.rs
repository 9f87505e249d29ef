//! Checks the index from which lists read the open saga instances.
//!
//! The runner does not check it when it starts: a wrong list is no reason to stop a partition.

use super::rows::{broken, unreadable};
use super::{Turn, Violation};
use cloudlysis_core::Table;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, Owned, keys};
use cloudlysis_io_sim::store::Change;

/// Checks INV-SAGA-16 for each instance that a turn has written: it has rows of causes exactly while it is open.
pub(super) fn on_changes(turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
    for change in changes.iter().filter(|change| change.table == Table::Saga) {
        let (Some((tenant, saga, id)), Some(row)) = (keys::parse_saga(&change.key), &change.after) else {
            continue;
        };
        let Instance { status, .. } = Instance::decode(row).map_err(|halt| unreadable(&halt))?;

        let prefix = Owned::Causes.key(&keys::saga(&tenant, &saga, &id), b"");
        let has_causes = turn.rows.with_prefix(Table::SagaCause, &prefix).next().is_some();
        let is_open = !status.is_final();
        if has_causes != is_open {
            let detail = format!("is {}, and has causes: {has_causes}", status.as_str());
            return Err(broken(invariants::SAGA_16, turn, change, &detail));
        }
    }
    Ok(())
}
