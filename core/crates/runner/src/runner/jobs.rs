//! Jobs in a runner: the requests of workers, and cancellations on their way from a saga to the ledger.
//!
//! ```text
//! a saga starts to compensate ─┬─ jobs that were dispatched in a commit ─► the ledger, in the same commit
//!                              └─ other jobs ─► outbox ─► WORKFLOW_COMMANDS ─► the ledger
//! ```
//!
//! A cancellation is in the lane of its instance, so it does not overtake the commands of its jobs.

use super::{Input, Output, Runner};
use crate::saga::Unwanted;
use cloudlysis_delivery::effect::job::{JobAnswer, JobRefusal, JobRequest};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EffectCommand, JobCancellation};

/// The answer to a worker.
#[derive(Clone, PartialEq, Debug)]
pub struct JobAnswered {
    /// The ticket of the request.
    pub ticket: u64,
    pub answer: Result<JobAnswer, JobRefusal>,
}

impl Runner {
    pub(super) fn on_job_request(
        &mut self,
        now: Now,
        ticket: u64,
        request: JobRequest,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let answer =
            cx.child(Input::Effect, Output::Effect, |cx| self.effects.on_job_request(now, request, cx))?;
        cx.emit(Output::JobAnswered(Box::new(JobAnswered { ticket, answer })));
        Ok(())
    }

    /// Cancels the effects that a saga does not want any more, if they are jobs. A call cannot be taken back.
    pub(super) fn on_unwanted(&self, now: Now, unwanted: Unwanted, cx: &mut Cx<'_, Input, Output>) {
        let Unwanted { cancellation, saga, is_handed_over, context } = unwanted;
        let definition = self.config.effects.get(&cancellation.effect);
        if definition.is_none_or(|definition| definition.worker().is_none()) {
            return;
        }

        if is_handed_over && self.config.mode.runs_effects() {
            return cx.then(Input::JobsCancelled(Box::new(cancellation)));
        }
        let command =
            EffectCommand { timestamp: Some(now.wall.rfc3339()), ..cancellation.into_command(context) };
        cx.then(Input::Enqueued(Box::new(Entry::effect(saga, &command))));
    }

    pub(super) fn on_jobs_cancelled(
        &mut self,
        now: Now,
        cancellation: &JobCancellation,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let JobCancellation { tenant, ids, .. } = cancellation;
        cx.child(Input::Effect, Output::Effect, |cx| self.effects.cancel_jobs(now, tenant, ids, cx))
    }
}
