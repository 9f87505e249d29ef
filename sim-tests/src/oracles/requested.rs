//! Records the ids of all work items. The row of an instance has only those of its last run.

use cloudlysis_core::Table;
use cloudlysis_core::saga::Instance;
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub(super) struct Requested(BTreeSet<CommandId>);

impl Requested {
    /// Other oracles report rows that cannot be read.
    pub(super) fn on_changes(&mut self, changes: &[Change]) {
        let rows = changes.iter().filter(|change| change.table == Table::Saga);
        for instance in rows.filter_map(|change| Instance::decode(change.after.as_ref()?).ok()) {
            self.0.extend(instance.works.into_iter().map(|work| work.id));
        }
    }

    pub(super) fn has(&self, id: &CommandId) -> bool {
        self.0.contains(id)
    }
}
