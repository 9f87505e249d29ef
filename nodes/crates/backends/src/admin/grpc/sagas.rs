//! Saga instances: conversion between the admin API and gRPC messages.

use super::dlq::wire_blocked_key;
use super::effects::wire_stage;
use super::{page, tenant, wire};
use crate::admin::fields;
use crate::admin::history::MigrationPreview;
use crate::admin::messages::PageRequest;
use crate::admin::messages::sagas::InstancesQuery;
use crate::admin::replay::{ReplayReport, ReplayRequest};
use crate::admin::restart::{RestartRequest, from_step};
use crate::admin::saga_list::ListItem;
use crate::admin::sagas::{InstanceDetails, Key, Sagas};
use crate::admin::signals::{Signal, StoredSignal};
use crate::admin::timeline::{Request as RequestedWork, Step, Timeline};
use cloudlysis_core::Wall;
use cloudlysis_core::dead_letters::Cause;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::saga::queries::{EffectWaited, ListedInstance, Remedy, WaitingStart, WaitsFor};
use cloudlysis_core::saga::{
    ForcedEnd, InstanceAfterCommand, Intervention, Leftover, Paused, PendingTimer, ReplayCounts, Verb, Work,
    WorkState,
};
use cloudlysis_core::wire::context::Context;
use cloudlysis_process::admin_error::AdminError;
use serde_json::json;
use wire::waits_for::{self, What};

fn key(key: Option<wire::SagaKey>) -> Result<Key, AdminError> {
    let wire::SagaKey { tenant_id, saga, correlation } = key.unwrap_or_default();
    Key::parse(fields::tenant(&tenant_id)?, &saga, &correlation)
}

fn wire_key(Key { tenant, saga, correlation }: &Key) -> wire::SagaKey {
    wire::SagaKey {
        tenant_id: tenant.to_string(),
        saga: saga.to_string(),
        correlation: correlation.to_string(),
    }
}

pub(super) async fn list(
    sagas: &Sagas,
    request: wire::ListSagasRequest,
) -> Result<wire::ListSagasResponse, AdminError> {
    let wire::ListSagasRequest { tenant_id, saga, open, by_hand, after, limit, status, id, related_id } =
        request;
    let status =
        status.map(|status| fields::parsed("status", serde_json::from_value(status.into()))).transpose()?;
    let saga = Some(saga).filter(|name| !name.is_empty());
    let PageRequest { after, limit } = page(after, limit);
    let query = InstancesQuery {
        saga,
        open,
        by_hand,
        status,
        id,
        related_id,
        after,
        limit,
        ..InstancesQuery::default()
    };
    let (filter, page) = sagas.parse_query(query, tenant(tenant_id)?)?;

    let found = sagas.list(filter, page).await?;
    let instances = found.items.into_iter().map(wire_list_item).collect();
    Ok(wire::ListSagasResponse { instances, next: found.next.unwrap_or_default() })
}

fn wire_list_item(item: ListItem) -> wire::ListedSaga {
    let ListItem { listed, quarantined, failing_effect: _ } = item;
    let ListedInstance {
        tenant_id, saga, correlation, status, paused, stuck, started_at, ended_at, run, ..
    } = listed;
    wire::ListedSaga {
        tenant_id: tenant_id.to_string(),
        saga: saga.to_string(),
        correlation: correlation.to_string(),
        status: status.into_owned(),
        paused,
        quarantined,
        stuck,
        started_at_ms: started_at.map(Wall::as_ms),
        ended_at_ms: ended_at.map(Wall::as_ms),
        run,
    }
}

pub(super) fn show(
    sagas: &Sagas,
    request: wire::ShowSagaRequest,
) -> Result<wire::ShowSagaResponse, AdminError> {
    let InstanceDetails {
        key,
        instance,
        today,
        not_migrated: _,
        has_many_runs,
        waits_for,
        waits: _,
        inbox,
        still_open,
        quarantined,
    } = sagas.show(key(request.key)?)?;
    let earlier_works = instance.earlier_works();
    let run = instance.run();
    let waiting_starts = inbox.as_ref().map(|inbox| inbox.starts.clone()).unwrap_or_default();
    let ignored_starts = instance.ignored_starts();

    Ok(wire::ShowSagaResponse {
        key: Some(wire_key(&key)),
        status: instance.status.as_str().to_owned(),
        paused: instance.paused.map(|Paused { since, reason, messages, bytes }| wire::PausedSaga {
            since_ms: since.as_ms(),
            reason,
            messages,
            bytes,
        }),
        intervention: instance.intervention.map(intervention),
        reacts_by: instance.definition,
        today,
        state: serde_json::to_vec(&instance.state).expect("JSON values serialise"),
        earlier_works,
        works: instance.works.into_iter().map(work).collect(),
        timers: instance.timers.into_iter().map(timer).collect(),
        correlation_id: instance.context.correlation_id,
        waits_for: waits_for.into_iter().map(wire_waits_for).collect(),
        still_open: still_open.into_iter().map(wire_waits_for).collect(),
        quarantined: quarantined.map(wire_blocked_key),
        restarts: instance.restarts,
        many_runs: has_many_runs,
        run,
        waiting_starts: waiting_starts.into_iter().map(waiting_start).collect(),
        ignored_starts,
        ended_at_ms: instance.ended_at.map(Wall::as_ms),
    })
}

fn waiting_start(WaitingStart { trigger, at, stream_seq }: WaitingStart) -> wire::WaitingStart {
    wire::WaitingStart { trigger, at_ms: at.map(Wall::as_ms), stream_seq }
}

fn intervention(Intervention { verb, at, reason }: Intervention) -> wire::Intervention {
    let verb = match verb {
        ForcedEnd::Cancelled => wire::intervention::Verb::Cancelled,
        ForcedEnd::Killed => wire::intervention::Verb::Killed,
    };
    wire::Intervention { verb: verb.into(), at_ms: at.as_ms(), reason }
}

fn work(work: Work) -> wire::Work {
    let Work { id, name, compensates, state, handed_over, by_hand, item, .. } = work;

    let state = match state {
        WorkState::InFlight => wire::work::State::InFlight,
        WorkState::Done => wire::work::State::Done,
        WorkState::NotDone => wire::work::State::NotDone,
        WorkState::InDoubt => wire::work::State::InDoubt,
    };
    let item = item.map(|item| item.to_string().into_bytes());

    wire::Work {
        id: id.to_string(),
        name: name.to_string(),
        compensates,
        state: state.into(),
        handed_over,
        by_hand,
        item,
    }
}

fn timer(PendingTimer { id, name, due, .. }: PendingTimer) -> wire::PendingTimer {
    wire::PendingTimer { id: id.to_string(), name: name.to_string(), due_ms: due.as_ms() }
}

fn wire_effect_waited(effect: EffectWaited) -> waits_for::EffectWaited {
    let EffectWaited { effect, stage, attempts, ambiguous, reason, last, unauthorized, held_by, job } =
        effect;
    let stage = wire_stage(stage).into();
    waits_for::EffectWaited {
        effect: effect.to_string(),
        stage,
        attempts,
        ambiguous,
        reason,
        last,
        unauthorized,
        held_by,
        job: job.map(|job| job.to_string()),
    }
}

fn wire_waits_for(what: WaitsFor) -> wire::WaitsFor {
    let what = match what {
        WaitsFor::Resume { reason, since, held } => {
            What::Resume(waits_for::Resume { reason, since_ms: since.as_ms(), held })
        }
        WaitsFor::Operator { key, position, cause: Cause { kind: cause, detail }, can } => {
            let remedy = |Remedy { command, outcome, action: _ }| waits_for::Remedy { command, outcome };
            let can = can.into_iter().map(remedy).collect();
            What::Operator(waits_for::Operator { key, position, cause, detail, can })
        }
        WaitsFor::Cancel { name, command_id, why } => What::Cancel(waits_for::Cancel {
            name: name.to_string(),
            command_id: command_id.to_string(),
            why,
        }),
        WaitsFor::Work { name, command_id, compensates, effect, .. } => What::Work(waits_for::WorkEnd {
            name: name.to_string(),
            command_id: command_id.to_string(),
            compensates,
            effect: effect.map(wire_effect_waited),
        }),
        WaitsFor::Timer { name, due, overdue, blocked_by, postponed_from: _ } => {
            What::Timer(waits_for::Timer { name: name.to_string(), due_ms: due.as_ms(), overdue, blocked_by })
        }
        WaitsFor::Event { aggregate, event } => {
            What::Event(waits_for::Event { aggregate: aggregate.to_string(), event: event.to_string() })
        }
        WaitsFor::Signal { signal } => What::Signal(waits_for::Signal { signal: signal.to_string() }),
        WaitsFor::Schedule { schedule } => {
            What::Schedule(waits_for::Schedule { schedule: schedule.to_string() })
        }
    };

    wire::WaitsFor { what: Some(what) }
}

pub(super) async fn signal(
    sagas: &Sagas,
    request: wire::SignalSagaRequest,
    context: Context,
) -> Result<wire::SignalSagaResponse, AdminError> {
    let wire::SignalSagaRequest { key: saga_key, signal, payload, idempotency_key } = request;
    let id = idempotency_key.as_deref().map(fields::idempotency_key).transpose()?;
    let signal = Signal {
        name: &signal,
        payload: &payload,
        id,
        caller: cloudlysis_process::operator::caller(),
        context,
    };
    let StoredSignal { signal_id, stream_seq, duplicate, .. } = sagas.signal(key(saga_key)?, signal).await?;
    Ok(wire::SignalSagaResponse { signal_id: signal_id.to_string(), stream_seq, duplicate })
}

/// Performs an operation that needs only a reason. `verb` makes the operation from the checked reason.
pub(super) async fn change(
    sagas: &Sagas,
    request: wire::ChangeSagaRequest,
    verb: fn(Reason) -> Verb,
) -> Result<wire::ChangeSagaResponse, AdminError> {
    refuse_force(&request)?;
    refuse_earlier_runs(&request)?;
    apply_verb(sagas, key(request.key)?, verb(fields::reason(&request.reason)?)).await
}

pub(super) async fn kill(
    sagas: &Sagas,
    request: wire::ChangeSagaRequest,
) -> Result<wire::ChangeSagaResponse, AdminError> {
    refuse_force(&request)?;
    let reason = fields::reason(&request.reason)?;
    let verb = if request.earlier_runs { Verb::KillEarlierRuns { reason } } else { Verb::Kill { reason } };
    apply_verb(sagas, key(request.key)?, verb).await
}

pub(super) async fn migrate(
    sagas: &Sagas,
    request: wire::ChangeSagaRequest,
) -> Result<wire::ChangeSagaResponse, AdminError> {
    refuse_earlier_runs(&request)?;
    let verb = fields::migration(fields::reason(&request.reason)?, request.force)?;
    apply_verb(sagas, key(request.key)?, verb).await
}

fn refuse_force(request: &wire::ChangeSagaRequest) -> Result<(), AdminError> {
    if request.force {
        return Err(AdminError::invalid("force", "only `MigrateSaga` has this field"));
    }
    Ok(())
}

fn refuse_earlier_runs(request: &wire::ChangeSagaRequest) -> Result<(), AdminError> {
    if request.earlier_runs {
        return Err(AdminError::invalid("earlier_runs", "only `KillSaga` has this field"));
    }
    Ok(())
}

pub(super) async fn restart(
    sagas: &Sagas,
    request: wire::RestartSagaRequest,
) -> Result<wire::RestartSagaResponse, AdminError> {
    let wire::RestartSagaRequest { key: saga_key, reason, restarts, dry_run, from, despite } = request;
    let from = from_step(from.as_deref(), &despite)?;
    let request = RestartRequest { reason: fields::reason(&reason)?, restarts, dry_run, from };

    let InstanceAfterCommand { status, changed, asks, keeps, leftovers, .. } =
        sagas.restart(key(saga_key)?, request).await?;
    let asks = asks.iter().map(ToString::to_string).collect();
    let leftovers = leftovers.into_iter().map(wire_leftover).collect();
    Ok(wire::RestartSagaResponse { status: status.to_owned(), changed, asks, keeps, leftovers })
}

fn wire_leftover(Leftover { name, detail, accepted }: Leftover) -> wire::Leftover {
    wire::Leftover { name, detail, accepted }
}

pub(super) async fn replay(
    sagas: &Sagas,
    request: wire::ReplaySagaRequest,
) -> Result<wire::ReplaySagaResponse, AdminError> {
    let wire::ReplaySagaRequest { saga, tenant_id, from_seq, to_seq, may_repeat, dry_run, reason } = request;
    let saga = fields::name("saga", &saga)?;
    let tenant = tenant(tenant_id)?;
    let reason = fields::reason(&reason)?;
    let request = ReplayRequest { saga, tenant, from_seq, to_seq, may_repeat, dry_run, reason };

    let ReplayReport { messages, events, next_seq } = sagas.replay(request).await?;
    let ReplayCounts { begun, reacted, known, ended, held_back, forgotten, nobody, unreadable } = events;
    Ok(wire::ReplaySagaResponse {
        messages,
        unreadable,
        begun,
        reacted,
        known,
        ended,
        held_back,
        forgotten,
        nobody,
        next_seq,
    })
}

pub(super) async fn resume(
    sagas: &Sagas,
    request: wire::ResumeSagaRequest,
) -> Result<wire::ChangeSagaResponse, AdminError> {
    let verb = if request.keep_hold { Verb::EndPause } else { Verb::Resume };
    apply_verb(sagas, key(request.key)?, verb).await
}

async fn apply_verb(sagas: &Sagas, key: Key, verb: Verb) -> Result<wire::ChangeSagaResponse, AdminError> {
    let InstanceAfterCommand { status, paused, changed, released, .. } =
        sagas.change_instance(key, verb).await?;
    Ok(wire::ChangeSagaResponse { status: status.to_owned(), paused, changed, released: released as u64 })
}

pub(super) fn export(
    sagas: &Sagas,
    request: wire::ShowSagaRequest,
) -> Result<wire::ExportSagaResponse, AdminError> {
    Ok(wire::ExportSagaResponse { history: json!(sagas.history(&key(request.key)?)?).to_string() })
}

pub(super) async fn preview_migration(
    sagas: &Sagas,
    request: wire::ShowSagaRequest,
) -> Result<wire::PreviewSagaMigrationResponse, AdminError> {
    let MigrationPreview { changes, obstacle, complete, comparison, different_state } =
        sagas.preview_migration(&key(request.key)?).await?;
    let differences = comparison.differences.iter().map(|difference| json!(difference).to_string()).collect();
    Ok(wire::PreviewSagaMigrationResponse { changes, obstacle, complete, differences, different_state })
}

pub(super) fn timeline(
    sagas: &Sagas,
    request: wire::ShowSagaRequest,
) -> Result<wire::ShowSagaTimelineResponse, AdminError> {
    let Timeline { truncated, steps } = sagas.timeline(&key(request.key)?)?;
    let work = |RequestedWork { id, requested, .. }| wire::timeline_step::Request {
        name: requested.work.name.to_string(),
        work_id: id.map(|id| id.to_string()),
        undoes: requested.undoes.map(|name| name.to_string()),
        target: json!(requested.work.target).to_string().into_bytes(),
    };
    let step = |Step { at, kind, name, detail, failed, work_id, event, requests, timers, status, .. }| {
        wire::TimelineStep {
            at_ms: at.as_ms(),
            kind: kind.into_owned(),
            name,
            detail,
            failed,
            work_id: work_id.map(|id| id.to_string()),
            event: event.map(|event| event.to_string().into_bytes()),
            requests: requests.into_iter().map(work).collect(),
            timers_due_ms: timers.into_iter().map(|(name, due)| (name.to_string(), due.as_ms())).collect(),
            status: status.map(Into::into),
        }
    };

    Ok(wire::ShowSagaTimelineResponse { truncated, steps: steps.into_iter().map(step).collect() })
}
