//! The effects and children in flight when an instance starts to compensate. The runner cancels jobs and children; the
//! compensation still waits for the result of each.

use super::Transition;
use super::child::ToChild;
use super::requests::Requests;
use crate::saga::{Incoming, Instance, Work, WorkState};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{JobCancellation, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{ReadTxn, Result};
use cloudlysis_manifest::manifest::ParentEvent;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Work items of one name that took the same way to the ledger.
#[derive(Clone, PartialEq, Debug)]
pub struct Unwanted {
    pub cancellation: JobCancellation,
    pub saga: SagaRef,
    /// They were dispatched inside a commit.
    pub is_handed_over: bool,
    pub is_held: bool,
    pub context: Context,
}

impl Instance {
    /// The requests that cancel its work in flight, also that in long lists. Compensations are always wanted.
    pub(crate) fn cancellations(&self, transition: &Transition<'_>, txn: &dyn ReadTxn) -> Result<Requests> {
        let with_lists;
        let works = if self.long_lists.is_empty() {
            &self.works
        } else {
            with_lists = self.clone().with_list_items(txn, transition.key)?;
            &with_lists.works
        };

        let mut groups: BTreeMap<(&Name, bool), BTreeSet<CommandId>> = BTreeMap::new();
        let mut to_relatives = Vec::new();
        let is_unwanted = |work: &&Work| work.state == WorkState::InFlight && !work.compensates;
        for Work { id, name, child, handed_over, .. } in works.iter().filter(is_unwanted) {
            if let Some(child) = child {
                let message = ToChild {
                    work: name,
                    work_id: id,
                    child,
                    event: ParentEvent::Cancelled,
                    payload: &Value::Null,
                };
                to_relatives.push(Incoming::Happened(Box::new(self.tell_child(transition, &message))));
            } else {
                groups.entry((name, *handed_over)).or_default().insert(id.clone());
            }
        }

        let unwanted = groups.into_iter().filter_map(|((work, is_handed_over), ids)| {
            let effect = transition.definition.effect_of(work)?.clone();
            Some(Unwanted {
                cancellation: JobCancellation { tenant: transition.tenant.clone(), effect, ids },
                saga: transition.step(work),
                is_handed_over,
                is_held: self.is_held,
                context: self.context.caused_by(transition.cause),
            })
        });
        Ok(Requests { unwanted: unwanted.collect(), to_relatives, ..Requests::default() })
    }
}
