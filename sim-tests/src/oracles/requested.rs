//! Records the ids of all work items. The row of an instance has only those of its last run.

use super::sagas::is_next_run;
use cloudlysis_core::Table;
use cloudlysis_core::saga::{Instance, Status};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub(super) struct Requested {
    all: BTreeSet<CommandId>,
    /// Those of the runs that compensate or have ended.
    given_up: BTreeSet<CommandId>,
}

fn ids_of(instance: &Instance) -> impl Iterator<Item = CommandId> {
    instance.works.iter().map(|work| work.id.clone())
}

impl Requested {
    /// Other oracles report rows that cannot be read.
    pub(super) fn on_changes(&mut self, changes: &[Change]) {
        let decode = |row: &Option<Vec<u8>>| Instance::decode(row.as_ref()?).ok();
        for change in changes.iter().filter(|change| change.table == Table::Saga) {
            let Some(after) = decode(&change.after) else { continue };
            self.all.extend(ids_of(&after));

            if after.status != Status::Running {
                self.given_up.extend(ids_of(&after));
            }
            if let Some(before) = decode(&change.before).filter(|before| is_next_run(before, &after)) {
                self.given_up.extend(ids_of(&before));
            }
        }
    }

    pub(super) fn has(&self, id: &CommandId) -> bool {
        self.all.contains(id)
    }

    pub(super) fn is_given_up(&self, id: &CommandId) -> bool {
        self.given_up.contains(id)
    }
}
