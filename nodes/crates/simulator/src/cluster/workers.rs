//! Simulated workers. They take each job at once, and show it to the owner of the cluster as a call.
//!
//! | the owner ends the call with | the worker |
//! |---|---|
//! | a success | completes the job |
//! | a refusal | fails the job for good |
//! | another status | fails the attempt, as after an exception |
//! | no response | dies: its heartbeats stop |
//!
//! A worker ignores a cancellation, which is the worst case for its saga. A request that gets no response is repeated when the
//! runner resumes.

use super::{Cluster, MS, Observation};
use cloudlysis_core::effect::job::{JobRefusal, JobRequest, JobResponse, JobsQueued, Report, TakenJob};
use cloudlysis_core::effect::{self, NotSent, Responded, queries};
use cloudlysis_core::manifest::{EffectDef, EffectRequest, StatusClass};
use cloudlysis_core::runner::{Input, JobResponded};
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::{Outcome, Token};
use std::collections::BTreeMap;

/// Marks the tokens of jobs. No runner is recovered this often.
const INCARNATION: u64 = u64::MAX;

/// Each worker has a number. It is also its lease, its token, and the ticket of its requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Workers {
    count: u64,
    /// The effects of the workers that have asked for a job.
    taking: BTreeMap<u64, Name>,
    busy: BTreeMap<u64, Worker>,
}

#[derive(Clone, Debug)]
struct Worker {
    effect: Name,
    tenant: TenantId,
    id: CommandId,
    /// The time between two heartbeats.
    period_ns: u64,
    /// `None` while it waits for a response.
    heartbeat_ns: Option<u64>,
    /// How its work has ended.
    end: Option<Report>,
}

impl Workers {
    /// When the next heartbeat is due.
    pub(super) fn next_ns(&self) -> Option<u64> {
        self.busy.values().filter_map(|worker| worker.heartbeat_ns).min()
    }
}

impl Cluster {
    /// Tells the runner or the worker how a call has ended.
    pub(crate) fn end_call(&mut self, token: Token, outcome: Outcome<Responded, NotSent>) {
        if token.incarnation != INCARNATION {
            return self.runner.send(Input::Effect(effect::Input::Returned { token, outcome, why: None }));
        }

        let Outcome::Done(response) = outcome else {
            self.workers.busy.remove(&token.seq);
            return;
        };
        if let Some(worker) = self.workers.busy.get_mut(&token.seq)
            && let Some(def) = self.app.effects.get(&worker.effect)
        {
            worker.end = Some(report_of(def, response));
            self.report(token.seq);
        }
    }

    /// Whether this call is a job whose worker has lost the lease. Such a worker stops.
    pub(crate) fn is_lease_lost(&self, token: Token) -> bool {
        let has_lease = |worker: &Worker| {
            let row =
                queries::show(&self.runner.store.committed(), &worker.tenant, &worker.id).ok().flatten();
            row.is_some_and(|row| row.current_lease().is_some_and(|lease| lease.id == token.seq.to_string()))
        };
        token.incarnation == INCARNATION && !self.workers.busy.get(&token.seq).is_some_and(has_lease)
    }

    /// Sends the heartbeats that are due. Returns whether there were any.
    pub(super) fn send_heartbeats(&mut self) -> bool {
        let is_due = |worker: &Worker| worker.heartbeat_ns.is_some_and(|at| at <= self.now_ns);
        let due = self.workers.busy.iter().filter(|(_, worker)| is_due(worker));
        let due = Vec::from_iter(due.map(|(number, _)| *number));

        for number in &due {
            self.report(*number);
        }
        !due.is_empty()
    }

    pub(super) fn on_jobs_queued(&mut self, queued: JobsQueued) {
        if let JobsQueued::In { effect, .. } = queued {
            return self.take(effect);
        }

        for effect in Vec::from_iter(self.app.jobs().map(|effect| effect.name.clone())) {
            self.take(effect);
        }
        for number in Vec::from_iter(self.workers.busy.keys().copied()) {
            self.report(number);
        }
    }

    pub(super) fn on_job_responded(&mut self, responded: JobResponded) {
        let JobResponded { ticket: number, response } = responded;
        let effect = self.workers.taking.remove(&number);

        match response {
            Ok(JobResponse::Taken(job)) => {
                let Some(effect) = effect else { return };
                self.begin_job(number, effect.clone(), *job);
                self.take(effect);
            }
            Ok(JobResponse::Extended { .. }) => {
                if let Some(worker) = self.workers.busy.get_mut(&number) {
                    worker.heartbeat_ns = Some(self.now_ns + worker.period_ns);
                }
            }
            Ok(JobResponse::NoJob) | Err(JobRefusal::Unavailable) => {}
            Err(JobRefusal::Invalid { .. }) => {
                let worker = self.workers.busy.remove(&number);
                self.observations.extend(worker.map(|worker| Observation::ResultRefused(worker.effect)));
            }
            Ok(JobResponse::Ended { .. } | JobResponse::Duplicate)
            | Err(
                JobRefusal::LeaseLost
                | JobRefusal::UnknownEffect(_)
                | JobRefusal::TooLarge { .. }
                | JobRefusal::ResultTooLarge,
            ) => drop(self.workers.busy.remove(&number)),
        }
    }

    /// A new worker asks for a job.
    fn take(&mut self, effect: Name) {
        self.workers.count += 1;
        let number = self.workers.count;
        self.workers.taking.insert(number, effect.clone());

        let request =
            JobRequest::Take { effect, tenant: None, lease: number.to_string(), worker: "simulated".into() };
        self.runner.send(Input::JobRequest { ticket: number, request: Box::new(request) });
    }

    fn begin_job(&mut self, number: u64, effect: Name, job: TakenJob) {
        let TakenJob { tenant, id, attempt, idempotency_key, payload, options, context, progress: _ } = job;
        let period_ns = options.heartbeat_ms * 3 / 4 * MS;
        let heartbeat_ns = Some(self.now_ns + period_ns);
        let worker =
            Worker { effect: effect.clone(), tenant: tenant.clone(), id, period_ns, heartbeat_ns, end: None };
        self.workers.busy.insert(number, worker);

        self.observations.push_back(Observation::Call(Box::new(effect::Output::Execute {
            token: Token { incarnation: INCARNATION, seq: number },
            tenant,
            effect,
            idempotency_key,
            attempt,
            request: EffectRequest::Job(payload),
            timeout_ms: options.timeout_ms,
            context: Some(context),
            earlier: None,
        })));
    }

    /// A worker reports the end of its work, or else sends a heartbeat.
    fn report(&mut self, number: u64) {
        let Some(worker) = self.workers.busy.get_mut(&number) else { return };
        worker.heartbeat_ns = None;

        let Worker { effect, tenant, id, end, .. } = worker.clone();
        let report = end.unwrap_or(Report::Heartbeat { progress: None });
        let request = JobRequest::Report { effect, tenant, id, lease: number.to_string(), report };
        self.runner.send(Input::JobRequest { ticket: number, request: Box::new(request) });
    }
}

/// The body of a failure is its `error`, or an object with `error` and `details`.
fn report_of(def: &EffectDef, response: Responded) -> Report {
    let Responded { status, body, .. } = response;
    let retry = match def.meaning(status) {
        StatusClass::Succeeded => return Report::Complete { result: body },
        StatusClass::Failed => false,
        StatusClass::NotNow | StatusClass::Unclear => true,
    };

    let error = body.as_str().or(body["error"].as_str()).unwrap_or("failed").to_owned();
    Report::Fail { error, details: body["details"].clone(), retry }
}
