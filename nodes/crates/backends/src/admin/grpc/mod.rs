//! The gRPC service of the admin API: `runner.admin.v1.RunnerAdmin`, on the same address as the probes.
//!
//! Each call parses its message, calls one function of the admin API, and encodes the result. Calls that wait have a time limit,
//! except for drain and reload, which have deadlines of their own. A call ends earlier if the caller disconnects or sets a
//! shorter timeout.
//!
//! The generated server is not used: it compiles tonic's path of a call again for each method.

mod dlq;
mod effects;
mod process;
mod redrive;
mod sagas;
mod schedules;

use super::drain::Process;
use super::effects::Effects;
use super::reload::Reloader;
use super::rows::PageRequest;
use super::sagas::Sagas;
use super::schedules::Schedules;
use super::{Runner, fields};
use axum::Router;
use axum::extract::State;
use axum::routing::any;
use bytes::Bytes;
use cloudlysis_core::dead_letters::operate::EDITED_BYTES_MAX;
use cloudlysis_core::saga::Verb as SagaVerb;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::{context, server};
use cloudlysis_proto::admin as wire;
use cloudlysis_proto::admin::runner_admin_server::SERVICE_NAME;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Status};

/// The maximum size of a request: the longest payload, and the fields around it.
pub const REQUEST_BYTES_MAX: usize = EDITED_BYTES_MAX + (64 << 10);
/// The time limit for calls, except for drain and reload.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// The service for a runner and its process.
pub fn router(runner: Runner, process: Process) -> Router {
    let admin = Arc::new(Admin { runner, process });
    Router::new().route(&format!("/{SERVICE_NAME}/{{*method}}"), any(serve)).with_state(admin)
}

#[derive(Debug)]
struct Admin {
    runner: Runner,
    process: Process,
}

fn not_served(what: &str) -> AdminError {
    AdminError::new(Kind::NotServed, "not_served", format!("this process {what}"))
}

impl Admin {
    fn sagas(&self) -> Result<&Sagas, AdminError> {
        self.runner
            .sagas
            .as_ref()
            .ok_or_else(|| not_served("does not execute sagas: ask the runner that does"))
    }

    fn schedules(&self) -> Result<&Schedules, AdminError> {
        self.runner
            .schedules
            .as_ref()
            .ok_or_else(|| not_served("does not execute schedules: ask the runner that does"))
    }

    fn effects(&self) -> Result<&Effects, AdminError> {
        let not_here = || not_served("does not execute effects: ask the runner that does");
        self.runner.effects.as_ref().ok_or_else(not_here)
    }

    fn reloads(&self) -> Result<&Reloader, AdminError> {
        self.runner
            .reloads
            .as_ref()
            .ok_or_else(|| not_served("cannot reload its manifests: restart it instead"))
    }
}

/// Serves one call.
async fn serve(State(admin): State<Arc<Admin>>, request: axum::extract::Request) -> axum::response::Response {
    // The extractor `Path` would decode percent signs, and so give each method further names.
    let uri = request.uri().clone();
    let (_service, method) = uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();

    server::unary(request, REQUEST_BYTES_MAX, &|request| Box::pin(call(&admin, method, request))).await
}

async fn call(admin: &Admin, method: &str, request: Request<Bytes>) -> Result<Bytes, Status> {
    match method {
        "Drain" => encode(process::drain(&admin.process, decode(request)?).await),
        "Reload" => encode(process::reload(admin.reloads()?, decode(request)?).await),
        _ => {
            let result = tokio::time::timeout(CALL_DEADLINE, call_runner(admin, method, request)).await;
            result.map_err(|_| AdminError::unknown("the request timed out; its outcome is unknown"))?
        }
    }
}

/// The methods that have no deadline of their own. The test of all access rules calls each one in the `.proto` file.
async fn call_runner(admin: &Admin, method: &str, request: Request<Bytes>) -> Result<Bytes, Status> {
    let Runner { dead_letters, redrive, .. } = &admin.runner;
    let pause = |reason| SagaVerb::Pause { reason };
    let cancel = |reason| SagaVerb::Cancel { reason };

    match method {
        "ListSagas" => encode(sagas::list(admin.sagas()?, decode(request)?).await),
        "ShowSaga" => encode(sagas::show(admin.sagas()?, decode(request)?)),
        "ExportSaga" => encode(sagas::export(admin.sagas()?, decode(request)?)),
        "ShowSagaTimeline" => encode(sagas::timeline(admin.sagas()?, decode(request)?)),
        "PreviewSagaMigration" => encode(sagas::preview_migration(admin.sagas()?, decode(request)?).await),
        "SignalSaga" => {
            let context = context::read(request.metadata().as_ref());
            encode(sagas::signal(admin.sagas()?, decode(request)?, context).await)
        }
        "PauseSaga" => encode(sagas::change(admin.sagas()?, decode(request)?, pause).await),
        "ResumeSaga" => encode(sagas::resume(admin.sagas()?, decode(request)?).await),
        "CancelSaga" => encode(sagas::change(admin.sagas()?, decode(request)?, cancel).await),
        "KillSaga" => encode(sagas::kill(admin.sagas()?, decode(request)?).await),
        "MigrateSaga" => encode(sagas::migrate(admin.sagas()?, decode(request)?).await),
        "RestartSaga" => encode(sagas::restart(admin.sagas()?, decode(request)?).await),
        "ReplaySaga" => encode(sagas::replay(admin.sagas()?, decode(request)?).await),

        "ListSchedules" => encode(schedules::list(admin.schedules()?, decode(request)?)),
        "ShowSchedule" => encode(schedules::show(admin.schedules()?, decode(request)?)),
        "PauseSchedule" => encode(schedules::pause(admin.schedules()?, decode(request)?).await),
        "ResumeSchedule" => encode(schedules::resume(admin.schedules()?, decode(request)?).await),
        "TriggerSchedule" => encode(schedules::trigger(admin.schedules()?, decode(request)?).await),
        "BackfillSchedule" => encode(schedules::backfill(admin.schedules()?, decode(request)?).await),
        "StopBackfill" => encode(schedules::stop_backfill(admin.schedules()?, decode(request)?).await),

        "AuditEffects" => encode(effects::audit(admin.effects()?, decode(request)?)),
        "FindUnknownEffects" => encode(effects::unknown(admin.effects()?, decode(request)?).await),
        "ListEffects" => encode(effects::list(admin.effects()?, decode(request)?)),
        "ShowEffect" => encode(effects::show(admin.effects()?, decode(request)?)),
        "RetryEffect" => encode(effects::retry(admin.effects()?, decode(request)?).await),
        "SettleEffect" => encode(effects::settle(admin.effects()?, decode(request)?).await),

        "ListDeadLetters" => encode(dlq::list(dead_letters, decode(request)?)),
        "GroupDeadLetters" => encode(dlq::groups(dead_letters, decode(request)?)),
        "ShowDeadLetters" => encode(dlq::messages(dead_letters, decode(request)?)),
        "SelectDeadLetters" => encode(redrive::select(redrive, decode(request)?).await),
        "ListSelections" => encode(redrive::list(redrive, decode(request)?)),
        "ShowSelection" => encode(redrive::show(redrive, decode(request)?)),
        "ReplaySelection" => encode(redrive::replay(redrive, decode(request)?).await),
        "DiscardSelection" => encode(redrive::discard(redrive, decode(request)?).await),
        "Unselect" => encode(redrive::unselect(redrive, decode(request)?).await),
        "SkipDeadLetter" => encode(redrive::skip(redrive, decode(request)?).await),
        "EditDeadLetter" => encode(redrive::edit(redrive, decode(request)?).await),

        _ => Err(Status::unimplemented(format!("{SERVICE_NAME} has no method {method:?}"))),
    }
}

/// An invalid message has the status that gRPC prescribes.
fn decode<M: Message + Default>(request: Request<Bytes>) -> Result<M, Status> {
    M::decode(request.into_inner()).map_err(|error| Status::internal(error.to_string()))
}

fn encode(response: Result<impl Message, AdminError>) -> Result<Bytes, Status> {
    Ok(response?.encode_to_vec().into())
}

fn tenant(text: Option<String>) -> Result<Option<TenantId>, AdminError> {
    text.as_deref().map(fields::tenant).transpose()
}

fn rows(limit: Option<u32>) -> Option<usize> {
    limit.map(|rows| usize::try_from(rows).unwrap_or(usize::MAX))
}

fn page(after: String, limit: Option<u32>) -> PageRequest {
    PageRequest { after, limit: rows(limit) }
}
