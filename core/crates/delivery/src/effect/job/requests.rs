//! The requests of workers: take a job, send a heartbeat, complete the job, or fail it.
//!
//! A refusal changes nothing, except that a result that is too large fails its job. A worker can repeat a report whose response was lost. If the response to a take is lost, the
//! lease ends like that of a worker that has died.

use super::{JobPlace, JobsQueued, Lease, index};
use crate::effect::ledger::{LedgerRow, Phase};
use crate::effect::open_effects::Entry;
use crate::effect::registry::{faults, marks};
use crate::effect::{Effects, Output, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json::{PAYLOAD_DEPTH_MAX, is_deeper_than, size_above};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{EffectOutcome, PAYLOAD_BYTES_MAX};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::WorkerOptions;
use serde_json::{Value, json};
use thiserror::Error;

/// The largest progress, as JSON. Each heartbeat stores it.
pub const PROGRESS_BYTES_MAX: usize = 16 << 10;

/// The longest error of a worker, and the largest details of it, as JSON.
const ERROR_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, PartialEq, Debug)]
pub enum JobRequest {
    Take {
        effect: Name,
        /// `None` for any tenant. The tenants then take turns.
        tenant: Option<TenantId>,
        /// The id of the new lease.
        lease: String,
        worker: String,
    },
    Report {
        effect: Name,
        tenant: TenantId,
        id: CommandId,
        lease: String,
        report: Report,
    },
}

/// What the worker with the lease says about its job.
#[derive(Clone, PartialEq, Debug)]
pub enum Report {
    Heartbeat {
        /// `None` keeps the last progress.
        progress: Option<Value>,
    },
    Complete {
        result: Value,
    },
    /// The work is done, but its result has more than [`PAYLOAD_BYTES_MAX`] bytes.
    ResultTooLarge,
    Fail {
        error: String,
        details: Value,
        /// False if the worker refuses the job, and this attempt has done nothing.
        retry: bool,
    },
}

#[derive(Clone, PartialEq, Debug)]
pub enum JobResponse {
    Taken(Box<TakenJob>),
    NoJob,
    Extended {
        is_cancelled: bool,
    },
    /// The attempt has ended, this long after its start.
    Ended {
        took_ms: u64,
    },
    /// An earlier request has ended the attempt in the same way.
    Duplicate,
}

#[derive(Clone, PartialEq, Debug)]
pub struct TakenJob {
    pub tenant: TenantId,
    pub id: CommandId,
    /// Starts at 1.
    pub attempt: u32,
    pub idempotency_key: String,
    pub payload: Value,
    /// The last progress of any attempt.
    pub progress: Option<Value>,
    pub options: WorkerOptions,
    pub context: Context,
}

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum JobRefusal {
    #[error("the runner is starting or stopping")]
    Unavailable,
    #[error("the runner has no effect `{0}` with `worker`")]
    UnknownEffect(Name),
    #[error("the lease is over: stop the job, because another worker may have it")]
    LeaseLost,
    #[error("`{field}` has {bytes} bytes, but at most {bytes_max} are allowed")]
    TooLarge { field: &'static str, bytes: usize, bytes_max: usize },
    #[error(
        "the job has failed, because its result has more than {PAYLOAD_BYTES_MAX} bytes: store it elsewhere"
    )]
    ResultTooLarge,
    #[error("{detail}")]
    Invalid { field: &'static str, detail: String },
}

impl Report {
    /// `None` if it does not end the attempt.
    const fn outcome(&self) -> Option<EffectOutcome> {
        match self {
            Self::Heartbeat { .. } => None,
            Self::Complete { .. } => Some(EffectOutcome::Succeeded),
            Self::ResultTooLarge | Self::Fail { .. } => Some(EffectOutcome::Failed),
        }
    }

    /// The same report, unless its result is too large.
    fn within_limit(self) -> Self {
        let is_too_large =
            matches!(&self, Self::Complete { result } if size_above(result, PAYLOAD_BYTES_MAX).is_some());
        if is_too_large { Self::ResultTooLarge } else { self }
    }

    fn check_size(&self) -> Result<(), JobRefusal> {
        match self {
            Self::Heartbeat { progress } => {
                progress.iter().try_for_each(|progress| check_size("progress", progress, PROGRESS_BYTES_MAX))
            }
            Self::Complete { result } => check_size("result", result, PAYLOAD_BYTES_MAX),
            Self::ResultTooLarge => Ok(()),
            Self::Fail { error, details, .. } => {
                check_size("error", &json!(error), ERROR_BYTES_MAX)?;
                check_size("details", details, ERROR_BYTES_MAX)
            }
        }
    }
}

fn check_size(field: &'static str, value: &Value, bytes_max: usize) -> Result<(), JobRefusal> {
    if let Some(bytes) = size_above(value, bytes_max) {
        return Err(JobRefusal::TooLarge { field, bytes, bytes_max });
    }

    // The details of a failure are one level deeper in the payload for the saga.
    let levels = PAYLOAD_DEPTH_MAX - 1;
    if is_deeper_than(value, levels) {
        let detail = format!("`{field}` has more than {levels} levels of lists and objects");
        return Err(JobRefusal::Invalid { field, detail });
    }
    Ok(())
}

impl Effects {
    /// Carries out the request of a worker. If that ends the job, [`Effects::take_results`] has its result.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn on_job_request<I>(
        &mut self,
        now: Now,
        request: JobRequest,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Result<JobResponse, JobRefusal>, Halt> {
        if self.calls_paused {
            return Ok(Err(JobRefusal::Unavailable));
        }

        match request {
            JobRequest::Take { effect, tenant, lease, worker } => {
                let Some(options) = self.worker_of(&effect).map(|worker| worker.options) else {
                    return Ok(Err(JobRefusal::UnknownEffect(effect)));
                };
                let next = match &tenant {
                    Some(tenant) => index::first_of(cx.txn(), &effect, tenant)?,
                    None => index::first_after(cx.txn(), &effect, self.jobs.last_tenants.get(&effect))?,
                };
                let Some(entry) = next.filter(|_| self.has_permit(now.mono, &effect)) else {
                    return Ok(Ok(JobResponse::NoJob));
                };
                if tenant.is_none() {
                    self.jobs.last_tenants.insert(effect, entry.tenant.clone());
                }

                let WorkerOptions { heartbeat_ms, timeout_ms } = options;
                let lease =
                    Lease { id: lease, worker, since: now.wall, heartbeat_ms, timeout_ms, reported: None };
                Ok(Ok(self.lease_job(now, entry, lease, cx)))
            }
            JobRequest::Report { effect, tenant, id, lease, report } => {
                // The rights of a worker are for one effect.
                let entry = Entry::read(cx.txn(), &keys::effect(&tenant, &id))?;
                let Some(entry) = entry.filter(|entry| entry.row.effect == effect) else {
                    return Ok(Err(JobRefusal::LeaseLost));
                };
                Ok(self.on_report(now, entry, &lease, report.within_limit(), cx))
            }
        }
    }

    /// Starts an attempt. INV-EFF-1: the worker gets the response after the commit.
    fn lease_job<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        lease: Lease,
        cx: &mut Cx<'_, I, Output>,
    ) -> JobResponse {
        // INV-EFF-6: the next tick ends this job. Then the worker can look again.
        if entry.row.job.is_some_and(|place| place.due <= now.wall) {
            self.jobs.expect(now, now.wall);
            self.jobs.queued.insert(JobsQueued::In { effect: entry.row.effect, tenant: entry.tenant });
            return JobResponse::NoJob;
        }
        let Some(call) = entry.row.call.clone() else { return JobResponse::NoJob };

        let options = WorkerOptions { heartbeat_ms: lease.heartbeat_ms, timeout_ms: lease.timeout_ms };
        let place = JobPlace { due: lease.due_after(now.wall), rank: None };
        entry.row.attempts += 1;
        entry.row.called_at.get_or_insert(now.wall);
        entry.row.phase = Phase::Started { incarnation: self.attempts.last().incarnation };
        entry.row.lease = Some(Box::new(lease));
        self.place_job(now, &mut entry, place, cx);
        self.jobs.rates.take(now.mono, &entry.row.effect);

        JobResponse::Taken(Box::new(TakenJob {
            idempotency_key: self.idempotency_key(&entry.tenant, &entry.command_id, entry.row.attempts),
            tenant: entry.tenant,
            id: entry.command_id,
            attempt: entry.row.attempts,
            payload: call.payload,
            progress: call.progress,
            options,
            context: call.context,
        }))
    }

    fn on_report<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        lease_id: &str,
        report: Report,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<JobResponse, JobRefusal> {
        // INV-EFF-18. Injected fault: any lease counts as the last one.
        let accepts_any = self.config.faults.has(faults::JOB_ACCEPT_LOST_LEASE);
        let lease = entry.row.lease.clone().filter(|lease| lease.id == lease_id || accepts_any);
        let mut lease = match lease {
            Some(lease) if entry.row.current_lease().is_some() => lease,
            Some(lease) if lease.reported.is_some() && lease.reported == report.outcome() => {
                let is_refused = report == Report::ResultTooLarge;
                return if is_refused { Err(JobRefusal::ResultTooLarge) } else { Ok(JobResponse::Duplicate) };
            }
            Some(_) | None => {
                cx.mark(marks::JOB_REPORT_REFUSED);
                return Err(JobRefusal::LeaseLost);
            }
        };
        report.check_size()?;
        self.check_result(&entry.row, &report)?;

        let due = lease.due_after(now.wall);
        let took_ms = now.wall.ms_since(lease.since);
        lease.reported = report.outcome();
        entry.row.lease = Some(lease);

        match report {
            Report::Heartbeat { progress } => {
                if let Some(call) = entry.row.call.as_mut().filter(|_| progress.is_some()) {
                    call.progress = progress;
                }
                self.place_job(now, &mut entry, JobPlace { due, rank: None }, cx);
                return Ok(JobResponse::Extended { is_cancelled: entry.is_cancelled() });
            }
            Report::Complete { result } => {
                entry.row.record_last(Some(now.wall), None);
                let ended = self.settle(now, entry, EffectOutcome::Succeeded, result, cx);
                self.results.push(ended);
            }
            Report::ResultTooLarge => {
                self.fail_for_size(now, entry, cx);
                return Err(JobRefusal::ResultTooLarge);
            }
            Report::Fail { error, details, retry } => {
                entry.row.record_last(Some(now.wall), Some(format!("the worker failed: {error}")));

                // A worker that stops because of a cancellation may have done some work, whatever it says.
                if retry || entry.is_cancelled() {
                    self.retry_job(now, entry, cx);
                } else {
                    let ended =
                        self.on_refused(now, entry, json!({ "error": error, "details": details }), cx);
                    self.results.extend(ended);
                }
            }
        }
        Ok(JobResponse::Ended { took_ms })
    }

    /// Another attempt would cost the same, and give the same result. The work was done, so the failure is in doubt.
    fn fail_for_size<I>(&mut self, now: Now, mut entry: Entry, cx: &mut Cx<'_, I, Output>) {
        entry
            .row
            .record_last(Some(now.wall), Some(format!("its result has more than {PAYLOAD_BYTES_MAX} bytes")));
        entry.row.ambiguous += 1;
        entry.row.in_doubt = true;

        let payload = json!({ "error": "result_too_large", "details": { "bytes_max": PAYLOAD_BYTES_MAX } });
        let ended = self.settle(now, entry, EffectOutcome::Failed, payload, cx);
        self.results.push(ended);
    }

    /// A result that does not match its schema would block the saga, and could not be corrected.
    fn check_result(&self, row: &LedgerRow, report: &Report) -> Result<(), JobRefusal> {
        let schema = self.definition_of(row).and_then(|definition| definition.response.as_ref());
        let (Some(schema), Report::Complete { result }) = (schema, report) else { return Ok(()) };
        schema
            .check("result", result)
            .map_err(|error| JobRefusal::Invalid { field: "result", detail: error.to_string() })
    }
}
