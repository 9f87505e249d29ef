//! The gRPC service of a runner for jobs. Gateways forward the requests of workers to it.
//!
//! ```text
//! gateway ─ Take, Report ─► the machine: turn, commit ─► the response
//! gateway ─ Watch ────────► the log of queues that have got jobs ◄─ the machine
//! ```
//!
//! Workers wait at the gateway, so a runner has one open request for each gateway, however many workers there are.
//!
//! Limit: the log has the last [`LOGGED_MAX`] entries. A gateway that is further behind looks in all queues.

use cloudlysis_core::CollectTree;
use cloudlysis_core::effect::job::{JobRefusal, JobRequest, JobResponse, JobsQueued, Report, TakenJob};
use cloudlysis_core::erasure::{Erased, TENANT_ERASED};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::runner::{Input, JobResponded};
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::operator::PendingRequests;
use cloudlysis_process::random::{random, unique_id};
use cloudlysis_process::telemetry;
use cloudlysis_proto::job::job_service_server::JobService;
use cloudlysis_proto::job::{self as wire, report_request, watch_response};
use serde_json::Value;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tonic::{Request, Response, Status};

pub const LOGGED_MAX: usize = 4_096;

/// The longest wait of a `Watch`.
const WAIT_MAX: Duration = Duration::from_secs(10);

type Pending = PendingRequests<Result<JobResponse, JobRefusal>>;

#[derive(Debug)]
struct QueueLog {
    id: u64,
    /// That of the newest entry.
    sequence: u64,
    entries: VecDeque<JobsQueued>,
    /// The partition has stopped.
    is_closed: bool,
}

impl QueueLog {
    fn since(&self, seen: Option<u64>) -> wire::WatchResponse {
        let missed = seen.and_then(|seen| usize::try_from(self.sequence.checked_sub(seen)?).ok());
        let missed = missed.filter(|missed| *missed <= self.entries.len());

        let mut response = wire::WatchResponse {
            log: self.id,
            sequence: self.sequence,
            queues: Vec::new(),
            anywhere: missed.is_none(),
        };
        for queued in self.entries.iter().rev().take(missed.unwrap_or(0)).collect_tree::<BTreeSet<_>>() {
            match queued {
                JobsQueued::Anywhere => response.anywhere = true,
                JobsQueued::In { effect, tenant } => response.queues.push(watch_response::Queue {
                    effect: effect.to_string(),
                    tenant_id: tenant.to_string(),
                }),
            }
        }
        response
    }
}

/// The part of a runner's adapter that performs its outputs about jobs.
#[derive(Debug)]
pub(crate) struct JobAdapter {
    pending: Pending,
    log: watch::Sender<QueueLog>,
}

impl JobAdapter {
    pub(crate) fn new() -> Self {
        let log = QueueLog { id: unique_id(), sequence: 0, entries: VecDeque::new(), is_closed: false };
        Self { pending: Pending::default(), log: watch::channel(log).0 }
    }

    pub(crate) fn client(&self, inputs: mpsc::WeakSender<Input>) -> JobClient {
        JobClient { inputs, pending: self.pending.clone(), log: self.log.subscribe() }
    }

    pub(crate) fn responded(&self, responded: JobResponded) {
        self.pending.reply(responded.ticket, Ok(responded.response));
    }

    pub(crate) fn queued(&self, queued: JobsQueued) {
        self.log.send_modify(|log| {
            if log.entries.len() == LOGGED_MAX {
                log.entries.pop_front();
            }
            log.entries.push_back(queued);
            log.sequence += 1;
        });
    }

    /// Ends the open `Watch` calls, so that they do not delay the end of the process.
    pub(crate) fn drained(&self) {
        self.log.send_modify(|log| log.is_closed = true);
    }

    pub(crate) fn recovered(&self, has_responded_to_all: bool) {
        if !has_responded_to_all {
            self.pending.drop_all();
        }
        self.log.send_modify(|log| log.is_closed = false);
    }
}

/// Sends the requests of workers to one machine.
#[derive(Clone, Debug)]
pub struct JobClient {
    inputs: mpsc::WeakSender<Input>,
    pending: Pending,
    log: watch::Receiver<QueueLog>,
}

impl JobClient {
    async fn ask(&self, request: JobRequest) -> Result<JobResponse, AdminError> {
        let submit = |ticket| {
            let input = Input::JobRequest { ticket, request: Box::new(request) };
            self.inputs.upgrade().is_some_and(|inputs| inputs.try_send(input).is_ok())
        };
        self.pending.ask(submit).await?.map_err(|refusal| error_of(&refusal))
    }
}

fn error_of(refusal: &JobRefusal) -> AdminError {
    let (kind, code) = match refusal {
        JobRefusal::Unavailable => (Kind::Unavailable, "node_busy".to_owned()),
        // The gateway knows the effect, so this runner has not got the new manifests yet.
        JobRefusal::UnknownEffect(_) => (Kind::Unavailable, "runner_without_effect".to_owned()),
        JobRefusal::LeaseLost => (Kind::Refused, "lease_lost".to_owned()),
        JobRefusal::TooLarge { .. } | JobRefusal::ResultTooLarge => {
            (Kind::TooLarge, "payload_too_large".to_owned())
        }
        JobRefusal::Invalid { field, .. } => (Kind::Invalid, format!("invalid_{field}")),
    };
    AdminError::new(kind, code, refusal.to_string())
}

/// The service for jobs.
#[derive(Clone, Debug)]
pub struct Jobs {
    pub client: JobClient,
    /// The tenants of this partition.
    pub tenants: watch::Receiver<Tenants>,
    pub erased: watch::Receiver<Erased>,
}

impl Jobs {
    fn own_tenant(
        &self,
        tenant_id: &str,
        if_erased: impl FnOnce() -> AdminError,
    ) -> Result<TenantId, Status> {
        let tenant = TenantId::of_name(tenant_id).map_err(|error| AdminError::invalid("tenant_id", error))?;
        if self.erased.borrow().has(&tenant) {
            return Err(if_erased().into());
        }
        if !self.tenants.borrow().has(&tenant) {
            return Err(Status::failed_precondition("the tenant is not in this partition"));
        }
        Ok(tenant)
    }
}

#[tonic::async_trait]
impl JobService for Jobs {
    async fn take(
        &self,
        request: Request<wire::TakeRequest>,
    ) -> Result<Response<wire::TakeResponse>, Status> {
        let wire::TakeRequest { effect, tenant_id, worker } = request.into_inner();
        let effect = Name::parse(&effect).map_err(|error| AdminError::invalid("effect", error))?;
        let erased = || AdminError::new(Kind::NotFound, "tenant_erased", TENANT_ERASED);
        let tenant = tenant_id.map(|tenant_id| self.own_tenant(&tenant_id, erased)).transpose()?;
        let lease = format!("{:032x}", u128::from_be_bytes(random()));

        let response =
            self.client.ask(JobRequest::Take { effect, tenant, lease: lease.clone(), worker }).await?;
        let job = if let JobResponse::Taken(job) = response { Some(job_message(*job, lease)) } else { None };
        Ok(Response::new(wire::TakeResponse { job }))
    }

    async fn report(
        &self,
        request: Request<wire::ReportRequest>,
    ) -> Result<Response<wire::ReportResponse>, Status> {
        let wire::ReportRequest { effect, tenant_id, id, lease, report } = request.into_inner();
        let effect = Name::parse(&effect).map_err(|error| AdminError::invalid("effect", error))?;
        // An erasure ends all leases, so that the workers stop.
        let tenant = self.own_tenant(&tenant_id, || error_of(&JobRefusal::LeaseLost))?;
        let id = CommandId::parse(&id).map_err(|error| AdminError::invalid("id", error))?;
        let report = parse_report(report)?;

        let outcome = if matches!(report, Report::Complete { .. }) { "completed" } else { "failed" };
        let response =
            self.client.ask(JobRequest::Report { effect: effect.clone(), tenant, id, lease, report }).await?;
        if let JobResponse::Ended { took_ms } = response {
            telemetry::count_attempt(effect.as_str(), outcome, Duration::from_millis(took_ms));
        }

        Ok(Response::new(wire::ReportResponse {
            cancelled: response == JobResponse::Extended { is_cancelled: true },
            duplicate: response == JobResponse::Duplicate,
        }))
    }

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<wire::WatchResponse>, Status> {
        let wire::WatchRequest { seen, wait_ms } = request.into_inner();
        let mut log = self.client.log.clone();
        let seen = seen.get(&log.borrow().id).copied();

        let has_news = |log: &QueueLog| log.is_closed || Some(log.sequence) != seen;
        let wait = Duration::from_millis(wait_ms).min(WAIT_MAX);
        let has_ended = matches!(tokio::time::timeout(wait, log.wait_for(has_news)).await, Ok(Err(_)));

        let log = log.borrow();
        if has_ended || log.is_closed {
            return Err(error_of(&JobRefusal::Unavailable).into());
        }
        Ok(Response::new(log.since(seen)))
    }
}

fn job_message(job: TakenJob, lease: String) -> wire::Job {
    let TakenJob { tenant, id, attempt, idempotency_key, payload, progress, options, context } = job;
    wire::Job {
        tenant_id: tenant.to_string(),
        id: id.to_string(),
        lease,
        attempt,
        idempotency_key,
        payload: payload.to_string().into_bytes(),
        progress: progress.unwrap_or_default().to_string().into_bytes(),
        heartbeat_ms: options.heartbeat_ms,
        timeout_ms: options.timeout_ms,
        correlation_id: context.correlation_id,
    }
}

fn parse_report(report: Option<report_request::Report>) -> Result<Report, AdminError> {
    let json = |field: &str, bytes: &[u8]| -> Result<Option<Value>, AdminError> {
        let parsed = (!bytes.is_empty()).then(|| serde_json::from_slice(bytes));
        parsed.transpose().map_err(|error| AdminError::invalid(field, error))
    };

    Ok(match report.ok_or_else(|| AdminError::invalid("report", "it is missing"))? {
        report_request::Report::Heartbeat(progress) => {
            Report::Heartbeat { progress: json("progress", &progress)? }
        }
        // A gateway does not read such a result, and sends spaces instead.
        report_request::Report::Complete(result) if result.len() > PAYLOAD_BYTES_MAX => {
            Report::ResultTooLarge
        }
        report_request::Report::Complete(result) => {
            Report::Complete { result: json("result", &result)?.unwrap_or_default() }
        }
        report_request::Report::Fail(report_request::Failure { error, details, retry }) => {
            Report::Fail { error, details: json("details", &details)?.unwrap_or_default(), retry }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_learns_each_queue_that_it_has_missed_or_looks_everywhere() {
        let adapter = JobAdapter::new();
        let queued = |tenant: &str| {
            let (effect, tenant) =
                (Name::parse("render").expect("valid"), TenantId::parse(tenant).expect("valid"));
            adapter.queued(JobsQueued::In { effect, tenant });
        };
        let since = |seen| {
            let response = adapter.log.borrow().since(seen);
            (Vec::from_iter(response.queues.into_iter().map(|queue| queue.tenant_id)), response.anywhere)
        };

        ["a", "b", "c", "b"].into_iter().for_each(queued);
        assert_eq!(since(Some(1)), (vec!["b".to_owned(), "c".to_owned()], false));
        assert_eq!(since(Some(4)), (vec![], false));
        assert_eq!(since(None), (vec![], true));

        (0..LOGGED_MAX).for_each(|_| queued("d"));
        assert_eq!(since(Some(4)), (vec!["d".to_owned()], false));
        assert_eq!(since(Some(3)), (vec![], true));
    }
}
