//! Jobs in a runner: the requests of workers, and cancellations on their way from a saga to the ledger.
//!
//! ```text
//! a saga starts to compensate ─┬─ jobs that were dispatched in a commit ─► the ledger, in the same commit
//!                              └─ other jobs ─► outbox ─► WORKFLOW_COMMANDS ─► the ledger
//! ```
//!
//! A cancellation is in the lane of its instance, so it does not overtake the commands of its jobs.

use crate::runner::{Cx, Input, Output, Runner, effect_cx};
use crate::saga::{Unwanted, WorkRequest};
use cloudlysis_delivery::effect::job::{JobRefusal, JobRequest, JobResponse};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::wire::envelope::{EffectCommand, JobCancellation};
use cloudlysis_machine::{Now, Result};

/// The response to a worker.
#[derive(Clone, PartialEq, Debug)]
pub struct JobResponded {
    /// The ticket of the request.
    pub ticket: u64,
    pub response: Result<JobResponse, JobRefusal>,
}

impl Runner {
    pub(crate) fn on_job_request(
        &mut self,
        now: Now,
        ticket: u64,
        request: JobRequest,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let response = effect_cx(cx, |cx| self.effects.on_job_request(now, request, cx))?;
        cx.emit(Output::JobResponded(Box::new(JobResponded { ticket, response })));
        Ok(())
    }

    /// Cancels the effects that a saga does not want any more, if they are jobs. A call cannot be taken back.
    pub(crate) fn on_unwanted(&self, now: Now, unwanted: Unwanted, cx: &mut Cx<'_>) {
        let Unwanted { cancellation, saga, is_handed_over, is_held, context } = unwanted;
        let is_job =
            self.config.effects.get(&cancellation.effect).is_some_and(|effect| effect.worker().is_some());

        // The ledger knows which effects are jobs, also if the manifest has changed since they were requested.
        if self.config.mode.runs_effects() && (is_handed_over || !is_job) {
            cx.then(Input::JobsCancelled(Box::new(cancellation)));
        } else if is_job {
            let command =
                EffectCommand { timestamp: Some(now.wall.rfc3339()), ..cancellation.into_command(context) };
            cx.then(Input::Work(Box::new(WorkRequest::of_entry(Entry::effect(saga, &command), is_held))));
        }
    }

    pub(crate) fn on_jobs_cancelled(
        &mut self,
        now: Now,
        cancellation: &JobCancellation,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let JobCancellation { tenant, ids, .. } = cancellation;
        effect_cx(cx, |cx| self.effects.cancel_jobs(now, tenant, ids, cx))
    }
}
