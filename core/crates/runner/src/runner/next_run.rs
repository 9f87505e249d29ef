//! The end of a run of a saga with `runs: many`: the instance receives the messages that have waited in its row.
//!
//! They arrived before all other messages of the instance that are not applied yet. So they come before other follow-ups
//! of the turn, and before the dead letters of the instance. If one of them fails, it and those behind it become the first
//! dead letters.
//!
//! - INV-RENEW-3: start events begin their runs in the order in which they arrived.
//!
//! Not here: which messages wait, and how many may (`saga::runs`).

use super::deferred::flow_of;
use super::{Input, Output, Runner};
use crate::saga::registry::faults;
use crate::saga::{Incoming, InstanceEvent, ReactionOutcome};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;

/// Lets the next step apply the first of these messages.
fn receive_next(waiting: Vec<Incoming>, cx: &mut Cx<'_, Input, Output>) {
    if !waiting.is_empty() {
        cx.then_first(Input::RunFinished(waiting));
    }
}

impl Runner {
    /// Sends the messages that have waited for the end of a run to their instance.
    pub(super) fn release_waiting(&self, waiting: Vec<InstanceEvent>, cx: &mut Cx<'_, Input, Output>) {
        let messages = waiting.into_iter().map(|happened| Incoming::Happened(Box::new(happened)));
        // Injected fault: they are treated like messages that arrive now.
        if self.config.faults.has(faults::SAGA_WAITING_COME_LAST) {
            messages.for_each(|message| cx.then(Input::SagaReceived(message)));
        } else {
            receive_next(messages.collect(), cx);
        }
    }

    /// Applies the first message that has waited, also if the instance is blocked. The others follow, each in its own step.
    pub(super) fn on_run_finished(
        &mut self,
        now: Now,
        mut waiting: Vec<Incoming>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if waiting.is_empty() {
            return Ok(());
        }
        let first = waiting.remove(0);
        let (tenant, saga, correlation) = first.subject();
        let key = DeadLetterKey::instance(tenant, saga, correlation);
        self.fairness.charge(flow_of(&first));

        match self.react(now, &first, cx)? {
            ReactionOutcome::Applied(requested) => {
                // If this run finishes too, the messages that waited for it are older, and so are put before the rest.
                receive_next(waiting, cx);
                self.on_requested(now, requested, cx);
                self.note_traces((tenant, saga, correlation), cx)
            }
            ReactionOutcome::Held => {
                receive_next(waiting, cx);
                Ok(())
            }
            ReactionOutcome::Overflowed(mut held) => {
                held.extend(waiting);
                self.block_paused_instance(now, key.as_ref(), &held, cx)
            }
            ReactionOutcome::Poisoned(cause) => {
                let Some(key) = key else { return Ok(()) };
                waiting.insert(0, first);
                self.dead_letter_internal(now, &key, &waiting, Some(cause), cx)?;
                DeadLetters::move_behind_added(&key, waiting.len() as u64, cx)
            }
        }
    }
}
