//! The gRPC service of the admin API: `runner.admin.v1.RunnerAdmin`, on the same address as the probes.
//!
//! Each call parses its message, calls one function of the admin API, and encodes the result. Calls that wait have a time limit,
//! except for drain and reload, which have deadlines of their own. A call ends earlier if the caller disconnects or sets a
//! shorter timeout.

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
use cloudlysis_core::dead_letters::operate::{EDITED_BYTES_MAX, Verb as DlqVerb};
use cloudlysis_core::recurring::Verb as ScheduleVerb;
use cloudlysis_core::saga::Verb as SagaVerb;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::server;
use cloudlysis_proto::admin as wire;
use cloudlysis_proto::admin::runner_admin_server::{RunnerAdmin, RunnerAdminServer};
use std::time::Duration;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// The maximum size of a request: the longest payload, and the fields around it.
pub const REQUEST_BYTES_MAX: usize = EDITED_BYTES_MAX + (64 << 10);
/// The time limit for calls, except for drain and reload.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// The service for a runner and its process.
pub fn router(runner: Runner, process: Process) -> Router {
    let service = RunnerAdminServer::new(Admin { runner, process });
    server::grpc(Routes::new(service.max_decoding_message_size(REQUEST_BYTES_MAX)))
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

type Answer<T> = Result<Response<T>, Status>;

fn response<T>(answer: Result<T, AdminError>) -> Answer<T> {
    Ok(Response::new(answer?))
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, AdminError>>) -> Answer<T> {
    let timed_out = |_| AdminError::unknown("the request timed out; its outcome is unknown");
    response(tokio::time::timeout(CALL_DEADLINE, work).await.map_err(timed_out).and_then(|answer| answer))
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

#[tonic::async_trait]
impl RunnerAdmin for Admin {
    async fn list_sagas(&self, request: Request<wire::ListSagasRequest>) -> Answer<wire::ListSagasResponse> {
        with_timeout(async { sagas::list(self.sagas()?, request.into_inner()).await }).await
    }

    async fn show_saga(&self, request: Request<wire::ShowSagaRequest>) -> Answer<wire::ShowSagaResponse> {
        response(self.sagas().and_then(|sagas| sagas::show(sagas, request.into_inner())))
    }

    async fn export_saga(&self, request: Request<wire::ShowSagaRequest>) -> Answer<wire::ExportSagaResponse> {
        response(self.sagas().and_then(|sagas| sagas::export(sagas, request.into_inner())))
    }

    async fn show_saga_timeline(
        &self,
        request: Request<wire::ShowSagaRequest>,
    ) -> Answer<wire::ShowSagaTimelineResponse> {
        response(self.sagas().and_then(|sagas| sagas::timeline(sagas, request.into_inner())))
    }

    async fn preview_saga_migration(
        &self,
        request: Request<wire::ShowSagaRequest>,
    ) -> Answer<wire::PreviewSagaMigrationResponse> {
        with_timeout(async { sagas::preview_migration(self.sagas()?, request.into_inner()).await }).await
    }

    async fn signal_saga(
        &self,
        request: Request<wire::SignalSagaRequest>,
    ) -> Answer<wire::SignalSagaResponse> {
        with_timeout(async { sagas::signal(self.sagas()?, request).await }).await
    }

    async fn pause_saga(
        &self,
        request: Request<wire::ChangeSagaRequest>,
    ) -> Answer<wire::ChangeSagaResponse> {
        let verb = |reason| SagaVerb::Pause { reason };
        with_timeout(async { sagas::change(self.sagas()?, request.into_inner(), verb).await }).await
    }

    async fn resume_saga(
        &self,
        request: Request<wire::ResumeSagaRequest>,
    ) -> Answer<wire::ChangeSagaResponse> {
        with_timeout(async { sagas::resume(self.sagas()?, request.into_inner()).await }).await
    }

    async fn cancel_saga(
        &self,
        request: Request<wire::ChangeSagaRequest>,
    ) -> Answer<wire::ChangeSagaResponse> {
        let verb = |reason| SagaVerb::Cancel { reason };
        with_timeout(async { sagas::change(self.sagas()?, request.into_inner(), verb).await }).await
    }

    async fn kill_saga(&self, request: Request<wire::ChangeSagaRequest>) -> Answer<wire::ChangeSagaResponse> {
        let verb = |reason| SagaVerb::Kill { reason };
        with_timeout(async { sagas::change(self.sagas()?, request.into_inner(), verb).await }).await
    }

    async fn migrate_saga(
        &self,
        request: Request<wire::ChangeSagaRequest>,
    ) -> Answer<wire::ChangeSagaResponse> {
        let verb = |reason| SagaVerb::Migrate { reason };
        with_timeout(async { sagas::change(self.sagas()?, request.into_inner(), verb).await }).await
    }

    async fn restart_saga(
        &self,
        request: Request<wire::RestartSagaRequest>,
    ) -> Answer<wire::RestartSagaResponse> {
        with_timeout(async { sagas::restart(self.sagas()?, request.into_inner()).await }).await
    }

    async fn replay_saga(
        &self,
        request: Request<wire::ReplaySagaRequest>,
    ) -> Answer<wire::ReplaySagaResponse> {
        with_timeout(async { sagas::replay(self.sagas()?, request.into_inner()).await }).await
    }

    async fn list_schedules(
        &self,
        request: Request<wire::ListSchedulesRequest>,
    ) -> Answer<wire::ListSchedulesResponse> {
        response(self.schedules().and_then(|schedules| schedules::list(schedules, request.into_inner())))
    }

    async fn show_schedule(
        &self,
        request: Request<wire::ShowScheduleRequest>,
    ) -> Answer<wire::ShowScheduleResponse> {
        response(self.schedules().and_then(|schedules| schedules::show(schedules, request.into_inner())))
    }

    async fn pause_schedule(
        &self,
        request: Request<wire::PauseScheduleRequest>,
    ) -> Answer<wire::ChangeScheduleResponse> {
        let wire::PauseScheduleRequest { key, reason } = request.into_inner();
        let verb = fields::reason(&reason).map(|reason| ScheduleVerb::Pause { reason });
        with_timeout(async { schedules::change(self.schedules()?, key, verb?).await }).await
    }

    async fn resume_schedule(
        &self,
        request: Request<wire::ResumeScheduleRequest>,
    ) -> Answer<wire::ChangeScheduleResponse> {
        let wire::ResumeScheduleRequest { key } = request.into_inner();
        with_timeout(async { schedules::change(self.schedules()?, key, ScheduleVerb::Resume).await }).await
    }

    async fn trigger_schedule(
        &self,
        request: Request<wire::TriggerScheduleRequest>,
    ) -> Answer<wire::ChangeScheduleResponse> {
        with_timeout(async { schedules::trigger(self.schedules()?, request.into_inner()).await }).await
    }

    async fn backfill_schedule(
        &self,
        request: Request<wire::BackfillScheduleRequest>,
    ) -> Answer<wire::ChangeScheduleResponse> {
        with_timeout(async { schedules::backfill(self.schedules()?, request.into_inner()).await }).await
    }

    async fn stop_backfill(
        &self,
        request: Request<wire::StopBackfillRequest>,
    ) -> Answer<wire::ChangeScheduleResponse> {
        let wire::StopBackfillRequest { key, reason } = request.into_inner();
        let verb = fields::reason(&reason).map(|reason| ScheduleVerb::StopBackfill { reason });
        with_timeout(async { schedules::change(self.schedules()?, key, verb?).await }).await
    }

    async fn audit_effects(
        &self,
        request: Request<wire::AuditEffectsRequest>,
    ) -> Answer<wire::AuditEffectsResponse> {
        response(self.effects().and_then(|effects| effects::audit(effects, request.into_inner())))
    }

    async fn find_unknown_effects(
        &self,
        request: Request<wire::FindUnknownEffectsRequest>,
    ) -> Answer<wire::FindUnknownEffectsResponse> {
        with_timeout(async { effects::unknown(self.effects()?, request.into_inner()).await }).await
    }

    async fn list_effects(
        &self,
        request: Request<wire::ListEffectsRequest>,
    ) -> Answer<wire::ListEffectsResponse> {
        response(self.effects().and_then(|effects| effects::list(effects, request.into_inner())))
    }

    async fn show_effect(
        &self,
        request: Request<wire::ShowEffectRequest>,
    ) -> Answer<wire::ShowEffectResponse> {
        response(self.effects().and_then(|effects| effects::show(effects, request.into_inner())))
    }

    async fn retry_effect(
        &self,
        request: Request<wire::RetryEffectRequest>,
    ) -> Answer<wire::ChangeEffectResponse> {
        with_timeout(async { effects::retry(self.effects()?, request.into_inner()).await }).await
    }

    async fn settle_effect(
        &self,
        request: Request<wire::SettleEffectRequest>,
    ) -> Answer<wire::ChangeEffectResponse> {
        with_timeout(async { effects::settle(self.effects()?, request.into_inner()).await }).await
    }

    async fn list_dead_letters(
        &self,
        request: Request<wire::ListDeadLettersRequest>,
    ) -> Answer<wire::ListDeadLettersResponse> {
        response(dlq::list(&self.runner.dead_letters, request.into_inner()))
    }

    async fn group_dead_letters(
        &self,
        request: Request<wire::GroupDeadLettersRequest>,
    ) -> Answer<wire::GroupDeadLettersResponse> {
        response(dlq::groups(&self.runner.dead_letters, request.into_inner()))
    }

    async fn show_dead_letters(
        &self,
        request: Request<wire::ShowDeadLettersRequest>,
    ) -> Answer<wire::ShowDeadLettersResponse> {
        response(dlq::messages(&self.runner.dead_letters, request.into_inner()))
    }

    async fn select_dead_letters(
        &self,
        request: Request<wire::SelectDeadLettersRequest>,
    ) -> Answer<wire::ChangeSelectionResponse> {
        with_timeout(redrive::select(&self.runner.redrive, request.into_inner())).await
    }

    async fn list_selections(
        &self,
        request: Request<wire::ListSelectionsRequest>,
    ) -> Answer<wire::ListSelectionsResponse> {
        response(redrive::list(&self.runner.redrive, request.into_inner()))
    }

    async fn show_selection(
        &self,
        request: Request<wire::ShowSelectionRequest>,
    ) -> Answer<wire::ShowSelectionResponse> {
        response(redrive::show(&self.runner.redrive, request.into_inner()))
    }

    async fn replay_selection(
        &self,
        request: Request<wire::ReplaySelectionRequest>,
    ) -> Answer<wire::ChangeSelectionResponse> {
        with_timeout(redrive::replay(&self.runner.redrive, request.into_inner())).await
    }

    async fn discard_selection(
        &self,
        request: Request<wire::DiscardSelectionRequest>,
    ) -> Answer<wire::ChangeSelectionResponse> {
        let wire::DiscardSelectionRequest { tenant_id, selection } = request.into_inner();
        let verb = |selection| DlqVerb::Discard { selection };
        with_timeout(redrive::change(&self.runner.redrive, tenant_id, &selection, verb)).await
    }

    async fn unselect(
        &self,
        request: Request<wire::UnselectRequest>,
    ) -> Answer<wire::ChangeSelectionResponse> {
        let wire::UnselectRequest { tenant_id, selection } = request.into_inner();
        let verb = |selection| DlqVerb::Unselect { selection };
        with_timeout(redrive::change(&self.runner.redrive, tenant_id, &selection, verb)).await
    }

    async fn skip_dead_letter(
        &self,
        request: Request<wire::SkipDeadLetterRequest>,
    ) -> Answer<wire::ChangeKeyResponse> {
        with_timeout(redrive::skip(&self.runner.redrive, request.into_inner())).await
    }

    async fn edit_dead_letter(
        &self,
        request: Request<wire::EditDeadLetterRequest>,
    ) -> Answer<wire::ChangeKeyResponse> {
        with_timeout(redrive::edit(&self.runner.redrive, request.into_inner())).await
    }

    async fn drain(&self, request: Request<wire::DrainRequest>) -> Answer<wire::DrainResponse> {
        response(process::drain(&self.process, request.into_inner()).await)
    }

    async fn reload(&self, request: Request<wire::ReloadRequest>) -> Answer<wire::ReloadResponse> {
        response(process::reload(self.reloads()?, request.into_inner()).await)
    }
}
