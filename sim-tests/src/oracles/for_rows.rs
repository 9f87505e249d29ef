//! Checks INV-SAGA-27 in generated applications. There each row matches, and its command goes to the aggregate with its id.
//!
//! It remembers the commands across the loss of a store.

use super::Violation;
use super::histories::entries;
use cloudlysis_core::manifest::{Trigger, WorkOutcome};
use cloudlysis_core::query::{Query, Search, View};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::Received;
use cloudlysis_core::wire::envelope::{Command, Read};
use cloudlysis_core::wire::id::{CommandId, EntityId};
use cloudlysis_core::{ReadTxn, Wall};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
struct Step {
    /// The rows that the view had at each read.
    lasting: Option<Vec<EntityId>>,
    sent: BTreeMap<EntityId, CommandId>,
}

/// By the id of the work item.
#[derive(Clone, Debug, Default)]
pub(super) struct ForRows(BTreeMap<String, Step>);

fn all_ids(read: &Command, txn: &dyn ReadTxn) -> Option<Vec<EntityId>> {
    let view = &View::open(txn, &read.tenant, &read.aggregate).ok()??;
    let query = &Query::parse("", "", "").ok()?;
    let search = Search { txn, view, query, rules: None, now: Wall::default(), is_late: &|| false };
    Some(search.page("", usize::MAX).ok()?.rows.into_iter().map(|row| row.id).collect())
}

impl ForRows {
    /// Returns whether this command or read is a part of `for_rows`.
    pub(super) fn on_sent(&mut self, command: &Command) -> Result<bool, Violation> {
        if command.read == Some(Read::Page) {
            self.0.entry(command.command_id.to_string()).or_default();
            return Ok(true);
        }
        let Some(step) = command.context.causation_id.as_ref().and_then(|cause| self.0.get_mut(cause)) else {
            return Ok(false);
        };

        let first = step.sent.entry(command.id.clone()).or_insert_with(|| command.command_id.clone());
        if *first != command.command_id {
            return Err(Violation::new(
                invariants::SAGA_27,
                format!("after {first}, its row gets {command:?}"),
            ));
        }
        Ok(true)
    }

    pub(super) fn on_read(&mut self, read: &Command, rows: &dyn ReadTxn) {
        let Some(step) = self.0.get_mut(read.command_id.as_str()) else { return };
        let ids = all_ids(read, rows).expect("the view has answered");
        step.lasting.get_or_insert_with(|| ids.clone()).retain(|id| ids.contains(id));
    }

    pub(super) fn on_changes(&self, changes: &[Change]) -> Result<(), Violation> {
        for entry in entries(changes) {
            let (_, entry) = entry?;
            let Received::Message { trigger, event } = &entry.received else { continue };
            let is_finished = matches!(**trigger, Trigger::Work { outcome: WorkOutcome::Finished, .. });
            if !is_finished || entry.decided.status != "completed" {
                continue;
            }

            let step = event["command_id"].as_str().and_then(|id| self.0.get(id));
            let is_whole = |step: &Step| step.lasting.iter().flatten().all(|row| step.sent.contains_key(row));
            if !step.is_some_and(is_whole) {
                return Err(Violation::new(invariants::SAGA_27, format!("{event} follows {step:?}")));
            }
        }
        Ok(())
    }
}
