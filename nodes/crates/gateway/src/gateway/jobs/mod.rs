//! The HTTP API for workers: `POST /v1/jobs/{effect}/…`.
//!
//! ```text
//! take       {"wait_ms": 30000?, "worker": "…"?}               200 the job, with its lease    204 none in time
//! heartbeat  {"id", "lease", "progress"?}                      200 {"cancelled": false}
//! complete   {"id", "lease", "result"?}                        200 {"duplicate": false}       409 lease_lost
//! fail       {"id", "lease", "error", "retry"?, "details"?}    200 {"duplicate": false}
//! ```
//!
//! A take without a tenant is for all tenants. The gateway keeps no state of a job, so any gateway can get its reports.

mod large_result;
mod queues;

pub(super) use queues::Queues;

use super::admission::{Ids, Incoming, Permit};
use super::input::{self, bad_request};
use super::partitions::problem_code;
use crate::openapi::jobs::{WAIT_MS, WAIT_MS_MAX, WORKER_BYTES_MAX};
use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::upstream::{Retry, was_not_sent};
use cloudlysis_core::access::{Action, JobStep};
use cloudlysis_core::source::repair;
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_process::problem::Problem;
use cloudlysis_process::server::ClientEnd;
use cloudlysis_process::shutdown::stopped;
use cloudlysis_process::{body, context, memory};
use cloudlysis_proto::job::report_request::{Failure, Report};
use cloudlysis_proto::job::{Job, ReportRequest, ReportResponse, TakeRequest, TakeResponse};
use futures_util::future::OptionFuture;
use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

/// When a waiting worker looks again after a runner has failed.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

const TAKE: &str = "/runner.gateway.v1.JobService/Take";
const REPORT: &str = "/runner.gateway.v1.JobService/Report";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TakeBody {
    wait_ms: Option<u64>,
    worker: Option<String>,
}

impl TakeBody {
    fn wait(&self) -> Result<Duration, Problem> {
        let wait_ms = self.wait_ms.unwrap_or(WAIT_MS);
        if wait_ms > WAIT_MS_MAX {
            return Err(bad_request("invalid_wait_ms", format!("wait_ms: at most {WAIT_MS_MAX} is allowed")));
        }
        Ok(Duration::from_millis(wait_ms))
    }

    /// The name of the worker, or else that of the caller.
    fn worker(self, incoming: &Incoming) -> Result<String, Problem> {
        let Some(worker) = self.worker else {
            return Ok(incoming.caller().unwrap_or("anonymous").to_owned());
        };
        if worker.len() > WORKER_BYTES_MAX || worker.contains(char::is_control) {
            let detail = format!("worker: it must be one line of at most {WORKER_BYTES_MAX} bytes");
            return Err(bad_request("invalid_worker", detail));
        }
        Ok(worker)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeartbeatBody {
    id: String,
    lease: String,
    progress: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CompleteBody {
    id: String,
    lease: String,
    result: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FailBody {
    id: String,
    lease: String,
    error: String,
    retry: Option<bool>,
    details: Option<Box<RawValue>>,
}

/// The jobs that a request is about.
struct Target {
    effect: String,
    tenant: Option<TenantId>,
}

impl Target {
    async fn of(request: &mut Parts) -> Result<Self, Problem> {
        let tenant = context::tenant(&request.headers)?;
        Ok(Self { effect: input::path(request).await?, tenant })
    }

    /// The access rules come first, so that they also hide which effects exist.
    fn permit<'i>(
        &self,
        incoming: &'i Incoming,
        step: JobStep,
        id: Option<&str>,
    ) -> Result<(Permit<'i>, Name), Problem> {
        let action = Action::Job { effect: &self.effect, step };
        let permit = incoming.permit(self.tenant.clone(), action, Ids { id: None, command_id: id })?;

        // A lease outlives a change of the manifests, so a report is forwarded for any effect.
        let is_known =
            |effect: &Name| step != JobStep::Take || permit.app().jobs().any(|known| known.name == *effect);
        let Some(effect) = Name::parse(&self.effect).ok().filter(is_known) else {
            let detail = format!("the application has no effect `{:.100}` with `worker`", self.effect);
            return Err(Problem::new(StatusCode::NOT_FOUND, "unknown_effect", detail));
        };
        Ok((permit, effect))
    }
}

async fn read<B: DeserializeOwned>(incoming: &Incoming, request: Request) -> Result<(Target, B), Problem> {
    let (mut request, body) = request.into_parts();
    read_parts(incoming, &mut request, body).await
}

async fn read_parts<B: DeserializeOwned>(
    incoming: &Incoming,
    request: &mut Parts,
    body: Body,
) -> Result<(Target, B), Problem> {
    let body = input::body(incoming.caller(), body, input::BODY_BYTES_MAX, PAYLOAD_BYTES_MAX).await?;
    Ok((Target::of(request).await?, parse(&body)?))
}

fn parse<B: DeserializeOwned>(body: &[u8]) -> Result<B, Problem> {
    // Half of a surrogate pair must not make a job run again.
    let repaired = str::from_utf8(body).ok().map(repair::replace_incomplete_pairs);
    let body = if body.is_empty() { b"{}" } else { repaired.as_ref().map_or(body, String::as_bytes) };
    body::object(body, "").map_err(|error| bad_request("invalid_body", error))
}

pub(super) async fn take(
    incoming: &Incoming,
    request: Request,
    mut stopping: watch::Receiver<bool>,
) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let (target, body): (_, TakeBody) = read_parts(incoming, &mut request, body).await?;
    let until = Instant::now() + body.wait()?;
    let worker = body.worker(incoming)?;

    let (permit, effect) = target.permit(incoming, JobStep::Take, None)?;
    let tenant_id = permit.tenant.as_ref().map(|tenant| tenant.in_requests().to_owned());
    let message = TakeRequest { effect: effect.to_string(), tenant_id, worker };
    let client = request.extensions.get::<ClientEnd>();

    // The worker joins before it looks, so that it misses no job.
    let place = permit.nodes().queues.join((effect.clone(), permit.tenant.clone()));
    loop {
        // The worker may have lost its rights while it waited.
        let round = incoming.continued(&request).await?;
        let action = Action::Job { effect: effect.as_str(), step: JobStep::Take };
        let current = round.permit(target.tenant.clone(), action, Ids::default())?;
        if current.tenant != permit.tenant {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }

        let failure = match take_once(&current, &message).await {
            Ok(Some(job)) => {
                let tenant = TenantId::parse(&job.tenant_id).ok();
                current.audit_allowed(tenant.as_ref(), &action, Ids { id: None, command_id: Some(&job.id) });
                return Ok(Json(job_body(&effect, job)).into_response());
            }
            Ok(None) => None,
            Err(problem) if problem.is_retryable() => Some(problem),
            Err(problem) => return Err(problem),
        };

        let may_have_job = async {
            tokio::select! {
                () = place.woken() => {}
                () = sleep(PAUSE_AFTER_FAILURE), if failure.is_some() => {}
            }
        };
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(client.map(ClientEnd::closed)) => {}
            () = stopped(&mut stopping) => {}
            () = sleep_until(until) => {}
            () = may_have_job => continue,
        }
        return failure.map_or_else(|| Ok(StatusCode::NO_CONTENT.into_response()), Err);
    }
}

/// Asks the partition of the tenant, or one partition after the other.
async fn take_once(permit: &Permit<'_>, message: &TakeRequest) -> Result<Option<Job>, Problem> {
    if let Some(tenant) = &permit.tenant {
        let response: TakeResponse = ask_partition(permit, tenant, TAKE, message).await?;
        return Ok(response.job);
    }

    let partitions = permit.nodes().queues.partitions();
    let mut failure = partitions.is_empty().then(|| busy("runner_unreachable"));
    for node in partitions {
        match node.call(TAKE, message, Retry::IfNotSent, permit.call).await {
            Ok(TakeResponse { job: Some(job) }) => return Ok(Some(job)),
            Ok(TakeResponse { job: None }) => {}
            Err(status) => failure = Some(problem(&status)),
        }
    }
    failure.map_or(Ok(None), Err)
}

async fn ask_partition<A: Message + Default>(
    permit: &Permit<'_>,
    tenant: &TenantId,
    path: &'static str,
    message: &impl Message,
) -> Result<A, Problem> {
    let response = permit.nodes().runners.call(tenant, path, message, permit.call).await;
    response.map_err(|error| error.into_problem(problem))
}

fn job_body(effect: &Name, job: Job) -> Value {
    let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap_or_default();
    json!({
        "id": job.id,
        "tenant_id": TenantId::parse(&job.tenant_id).as_ref().map_or("", TenantId::in_requests),
        "effect": effect,
        "lease": job.lease,
        "attempt": job.attempt,
        "idempotency_key": job.idempotency_key,
        "correlation_id": job.correlation_id,
        "payload": parse(&job.payload),
        "progress": parse(&job.progress),
        "heartbeat_ms": job.heartbeat_ms,
        "timeout_ms": job.timeout_ms,
    })
}

pub(super) async fn heartbeat(incoming: &Incoming, request: Request) -> Result<Response, Problem> {
    let (target, HeartbeatBody { id, lease, progress }) = read(incoming, request).await?;
    let progress = input::json_field("progress", progress.as_deref())?;

    let response = report(incoming, &target, id, lease, Report::Heartbeat(progress)).await?;
    Ok(Json(json!({ "cancelled": response.cancelled })).into_response())
}

pub(super) async fn complete(incoming: &Incoming, request: Request) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let reservation = memory::REQUESTS.reservation(incoming.caller());
    let body = input::beginning_of_body(reservation, body, input::BODY_BYTES_MAX + 1).await?;
    let target = Target::of(&mut request).await?;
    let (id, lease, result) = completion(&body)?;

    let response = report(incoming, &target, id, lease, Report::Complete(result)).await?;
    Ok(Json(json!({ "duplicate": response.duplicate })).into_response())
}

/// The id, the lease and the result. The runner fails a job whose result is too large, and needs only its size for that.
fn completion(body: &[u8]) -> Result<(String, String, Vec<u8>), Problem> {
    let too_large = || vec![b' '; PAYLOAD_BYTES_MAX + 1];
    if body.len() > input::BODY_BYTES_MAX {
        let (id, lease) =
            large_result::id_and_lease(body).ok_or_else(|| input::body_too_large(PAYLOAD_BYTES_MAX))?;
        return Ok((id, lease, too_large()));
    }

    let CompleteBody { id, lease, result } = parse(body)?;
    if result.as_ref().is_some_and(|result| result.get().len() > PAYLOAD_BYTES_MAX) {
        return Ok((id, lease, too_large()));
    }
    Ok((id, lease, input::json_field("result", result.as_deref())?))
}

pub(super) async fn fail(incoming: &Incoming, request: Request) -> Result<Response, Problem> {
    let (target, FailBody { id, lease, error, retry, details }) = read(incoming, request).await?;
    let details = input::json_field("details", details.as_deref())?;
    let failure = Failure { error, details, retry: retry.unwrap_or(true) };

    let response = report(incoming, &target, id, lease, Report::Fail(failure)).await?;
    Ok(Json(json!({ "duplicate": response.duplicate })).into_response())
}

async fn report(
    incoming: &Incoming,
    target: &Target,
    id: String,
    lease: String,
    report: Report,
) -> Result<ReportResponse, Problem> {
    CommandId::parse(&id).map_err(|error| bad_request("invalid_id", format!("id: {error}")))?;
    let (step, json) = match &report {
        Report::Heartbeat(progress) => (JobStep::Heartbeat, progress),
        Report::Complete(json) | Report::Fail(Failure { details: json, .. }) => (JobStep::End, json),
    };
    let (permit, effect) = target.permit(incoming, step, Some(&id))?;

    let _memory = memory::REQUESTS.reserve_parsed(incoming.caller(), json)?;

    let tenant = permit.one_tenant();
    let message = ReportRequest {
        effect: effect.to_string(),
        tenant_id: tenant.in_requests().to_owned(),
        id,
        lease,
        report: Some(report),
    };
    ask_partition(&permit, tenant, REPORT, &message).await
}

fn busy(reason: &str) -> Problem {
    let detail = format!("nothing was done ({reason}); repeat the request");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail).retryable(1_000)
}

/// Converts the error of a runner.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other gRPC codes mean that the runner is not available"
)]
fn problem(status: &Status) -> Problem {
    let unknown = || {
        let detail = "the request may have been carried out; repeat it";
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", detail).retryable(1_000)
    };
    let Some(code) = problem_code(status) else {
        let is_not_done = was_not_sent(status) || status.code() == Code::Unimplemented;
        return if is_not_done { busy("runner_unreachable") } else { unknown() };
    };

    let http_status = match status.code() {
        Code::InvalidArgument if code == "payload_too_large" => StatusCode::PAYLOAD_TOO_LARGE,
        Code::InvalidArgument => StatusCode::UNPROCESSABLE_ENTITY,
        Code::NotFound => StatusCode::GONE,
        Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::DeadlineExceeded => return unknown(),
        _ => return busy(code),
    };
    Problem::new(http_status, code, status.message())
}
