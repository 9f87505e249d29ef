//! The HTTP routes for operations on saga instances.

use super::request::Request;
use super::{Sorted, unknown_verb};
use crate::admin::fields;
use crate::admin::messages::PageRequest;
use crate::admin::messages::sagas::{
    Causes, ChangedInstance, Definition, InstancesPage, LostQuery, MigrationPreview, OperationBody,
    ReplayBody, ReplayReport, RestartBody, RestartedInstance, ShownCause, ShownInstance, SignalBody,
    StoredSignal, Timeline, Totals,
};
use crate::admin::replay::ReplayRequest;
use crate::admin::restart::{RestartRequest, from_step};
use crate::admin::sagas::{InstanceDetails, Key, Sagas};
use crate::admin::signals::Signal;
use crate::admin::verbs::{Object, Operation};
use axum::Json;
use axum::http::StatusCode;
use cloudlysis_core::saga::history::SagaHistory;
use cloudlysis_core::saga::lost::AffectedInstance;
use cloudlysis_core::saga::{InstanceAfterCommand, Verb};
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::context;

fn key(request: &Request) -> Result<Key, AdminError> {
    let [saga, id] = request.path()?;
    Key::parse(request.tenant_or_default()?, saga, id)
}

pub(super) async fn list(sagas: Sagas, request: Request) -> Result<Sorted<InstancesPage>, AdminError> {
    let (filter, page) = sagas.parse_query(request.query()?, request.tenant()?)?;
    let page = sagas.list(filter, page).await?;
    Ok(Sorted(InstancesPage { instances: page.items, next: page.next }))
}

pub(super) async fn totals(sagas: Sagas, request: Request) -> Result<Json<Totals>, AdminError> {
    Ok(Json(sagas.totals(request.tenant()?).await?))
}

pub(super) async fn causes(sagas: Sagas, request: Request) -> Result<Json<Causes>, AdminError> {
    Ok(Json(sagas.causes(request.tenant()?).await?))
}

pub(super) async fn lost(
    sagas: Sagas,
    request: Request,
) -> Result<Sorted<InstancesPage<AffectedInstance>>, AdminError> {
    let LostQuery { from_seq, after, limit } = request.query()?;
    let page = sagas.lost(from_seq, request.tenant()?.as_ref(), &PageRequest { after, limit })?;
    Ok(Sorted(InstancesPage { instances: page.items, next: page.next }))
}

pub(super) async fn show(sagas: Sagas, request: Request) -> Result<Sorted<ShownInstance>, AdminError> {
    let InstanceDetails {
        key,
        instance,
        today,
        not_migrated,
        has_many_runs,
        waits_for,
        waits,
        inbox,
        still_open,
        quarantined,
    } = sagas.show(key(&request)?)?;

    let earlier_works = instance.earlier_works();
    let run = instance.run();
    let started_at = instance.started_at();
    let waiting_starts = inbox.as_ref().map(|inbox| inbox.starts.clone()).unwrap_or_default();
    let ignored_starts = instance.ignored_starts();
    Ok(Sorted(ShownInstance {
        tenant_id: key.tenant,
        saga: key.saga,
        correlation: key.correlation,
        status: instance.status.as_str().into(),
        paused: instance.paused,
        intervention: instance.intervention,
        restarts: instance.restarts,
        many_runs: has_many_runs,
        run,
        waiting_starts,
        inbox,
        ignored_starts,
        started_at,
        ended_at: instance.ended_at,
        definition: Definition { reacts_by: instance.definition, today, not_migrated },
        state: instance.state,
        result: instance.result,
        parent: instance.parent,
        works: instance.works,
        earlier_works,
        timers: instance.timers,
        correlation_id: instance.context.correlation_id,
        waits_for,
        causes: waits.into_iter().map(|wait| ShownCause { text: wait.cause.into(), wait }).collect(),
        still_open,
        quarantined,
    }))
}

pub(super) async fn history(sagas: Sagas, request: Request) -> Result<Json<SagaHistory>, AdminError> {
    Ok(Json(sagas.history(&key(&request)?)?))
}

pub(super) async fn timeline(sagas: Sagas, request: Request) -> Result<Json<Timeline>, AdminError> {
    Ok(Json(sagas.timeline(&key(&request)?)?))
}

pub(super) async fn migration(sagas: Sagas, request: Request) -> Result<Json<MigrationPreview>, AdminError> {
    Ok(Json(sagas.preview_migration(&key(&request)?).await?))
}

/// The requested operation. All operations except `resume` need a reason.
fn verb(name: &str, request: &Request) -> Result<Verb, AdminError> {
    let OperationBody { reason, force, keep_hold, earlier_runs } = request.body()?;
    let required_reason = || fields::reason(reason.as_deref().unwrap_or_default());

    let operation = Object::Saga.operation(name);
    for (field, is_set, owner, message) in [
        ("force", force, Operation::SagaMigrate, "only `migrate` has this field"),
        ("keep_hold", keep_hold, Operation::SagaResume, "only `resume` has this field"),
        ("earlier_runs", earlier_runs, Operation::SagaKill, "only `kill` has this field"),
    ] {
        if is_set && operation != Some(owner) {
            return Err(AdminError::invalid(field, message));
        }
    }

    match operation {
        Some(Operation::SagaMigrate) => fields::migration(required_reason()?, force),
        Some(Operation::SagaPause) => Ok(Verb::Pause { reason: required_reason()? }),
        Some(Operation::SagaResume) if keep_hold => Ok(Verb::EndPause),
        Some(Operation::SagaResume) => Ok(Verb::Resume),
        Some(Operation::SagaCancel) => Ok(Verb::Cancel { reason: required_reason()? }),
        Some(Operation::SagaKill) if earlier_runs => Ok(Verb::KillEarlierRuns { reason: required_reason()? }),
        Some(Operation::SagaKill) => Ok(Verb::Kill { reason: required_reason()? }),
        Some(Operation::SagaRetry) => Ok(Verb::Retry { reason: required_reason()? }),
        Some(_) | None => {
            Err(unknown_verb(name, "an operator can pause, resume, cancel, kill, restart, migrate and retry"))
        }
    }
}

pub(super) async fn post_verb(sagas: Sagas, request: Request) -> Result<Sorted<ChangedInstance>, AdminError> {
    let [saga, id, name] = request.path()?;
    let key = Key::parse(request.tenant_or_default()?, saga, id)?;

    let InstanceAfterCommand { status, paused, changed, released, .. } =
        sagas.change_instance(key, verb(name, &request)?).await?;
    Ok(Sorted(ChangedInstance { status: status.into(), paused, changed, released }))
}

pub(super) async fn restart(sagas: Sagas, request: Request) -> Result<Sorted<RestartedInstance>, AdminError> {
    let key = key(&request)?;
    let RestartBody { reason, restarts, dry_run, from, despite } = request.body()?;
    let from = from_step(from.as_deref(), &despite)?;
    let restart = RestartRequest { reason: fields::reason(&reason)?, restarts, dry_run, from };

    let InstanceAfterCommand { status, paused, changed, asks, keeps, leftovers, .. } =
        sagas.restart(key, restart).await?;
    Ok(Sorted(RestartedInstance { status: status.into(), paused, changed, asks, keeps, leftovers }))
}

pub(super) async fn replay(sagas: Sagas, request: Request) -> Result<Json<ReplayReport>, AdminError> {
    let saga = fields::name("saga", request.id()?)?;
    let ReplayBody { from_seq, to_seq, may_repeat, dry_run, reason } = request.body()?;
    let tenant = request.tenant()?;
    let reason = fields::reason(&reason)?;

    let replay = ReplayRequest { saga, tenant, from_seq, to_seq, may_repeat, dry_run, reason };
    Ok(Json(sagas.replay(replay).await?))
}

pub(super) async fn signal(
    sagas: Sagas,
    request: Request,
) -> Result<(StatusCode, Json<StoredSignal>), AdminError> {
    let [saga, id, name] = request.path()?;
    let key = Key::parse(request.tenant_or_default()?, saga, id)?;
    let SignalBody { payload } = request.body()?;
    let idempotency_key = request.idempotency_key()?;

    let signal = Signal {
        name,
        payload: payload.as_deref().map(|raw| raw.get().as_bytes()).unwrap_or_default(),
        id: idempotency_key.as_deref().map(fields::idempotency_key).transpose()?,
        caller: cloudlysis_process::operator::caller(),
        context: context::read(request.headers()),
    };
    Ok((StatusCode::ACCEPTED, Json(sagas.signal(key, signal).await?)))
}
