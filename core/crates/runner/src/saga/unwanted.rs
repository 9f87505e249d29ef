//! The effects in flight when an instance starts to compensate. The runner cancels those that are jobs; the compensation
//! still waits for the result of each.

use super::instance::{Instance, Work, WorkState};
use super::transition::Transition;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{JobCancellation, SagaRef};
use cloudlysis_machine::wire::id::{CommandId, Name};
use std::collections::{BTreeMap, BTreeSet};

/// Work items of one name that took the same way to the ledger.
#[derive(Clone, PartialEq, Debug)]
pub struct Unwanted {
    pub cancellation: JobCancellation,
    pub saga: SagaRef,
    /// They were dispatched inside a commit.
    pub is_handed_over: bool,
    pub context: Context,
}

impl Instance {
    /// Its effects in flight, also those in long lists. Compensations are always wanted.
    pub(super) fn unwanted(
        &self,
        transition: &Transition<'_>,
        txn: &dyn ReadTxn,
    ) -> Result<Vec<Unwanted>, Halt> {
        let with_lists;
        let works = if self.long_lists.is_empty() {
            &self.works
        } else {
            with_lists = self.clone().with_list_items(txn, transition.key)?;
            &with_lists.works
        };

        let mut groups: BTreeMap<(&Name, bool), BTreeSet<CommandId>> = BTreeMap::new();
        for Work { id, name, state, compensates, handed_over, .. } in works {
            if *state == WorkState::InFlight && !compensates {
                groups.entry((name, *handed_over)).or_default().insert(id.clone());
            }
        }

        let unwanted = groups.into_iter().filter_map(|((work, is_handed_over), ids)| {
            let effect = transition.definition.effect_of(work)?.clone();
            Some(Unwanted {
                cancellation: JobCancellation { tenant: transition.tenant.clone(), effect, ids },
                saga: SagaRef {
                    saga: transition.saga.clone(),
                    correlation: transition.correlation.clone(),
                    work: work.clone(),
                },
                is_handed_over,
                context: self.context.caused_by(transition.cause),
            })
        });
        Ok(unwanted.collect())
    }
}
