//! Schedules: conversion between the admin API and gRPC messages.

use super::{page, tenant, wire};
use crate::admin::fields;
use crate::admin::schedules::{self, ScheduleDetails, Schedules};
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::Overlap;
use cloudlysis_core::schedules::{
    Backfill, Counts, Fired, OperatorRequest, Paused, Request, Row, RowKey, Running, ScheduleAfterCommand,
    Verb,
};
use cloudlysis_process::admin_error::AdminError;
use wire::schedule::{self, running};

fn key(key: Option<wire::ScheduleKey>) -> Result<RowKey, AdminError> {
    let wire::ScheduleKey { tenant_id, schedule } = key.unwrap_or_default();
    schedules::key(fields::tenant(&tenant_id)?, &schedule)
}

pub(super) fn list(
    schedules: &Schedules,
    request: wire::ListSchedulesRequest,
) -> Result<wire::ListSchedulesResponse, AdminError> {
    let wire::ListSchedulesRequest { tenant_id, after, limit } = request;
    let found = schedules.list(tenant(tenant_id)?.as_ref(), &page(after, limit))?;
    let schedules = found.items.into_iter().map(wire_schedule).collect();
    Ok(wire::ListSchedulesResponse { schedules, next: found.next.unwrap_or_default() })
}

pub(super) fn show(
    schedules: &Schedules,
    request: wire::ShowScheduleRequest,
) -> Result<wire::ShowScheduleResponse, AdminError> {
    let schedule = Some(wire_schedule(schedules.show(key(request.key)?)?));
    Ok(wire::ShowScheduleResponse { schedule })
}

fn wire_schedule(ScheduleDetails { key, row, definition }: ScheduleDetails) -> wire::Schedule {
    let Row {
        times: _,
        next,
        fired,
        running,
        queued,
        late_until: _,
        is_deferred: _,
        paused,
        asked,
        backfill,
        counts,
        error,
    } = row;
    let overlap = definition.as_ref().map(|definition| match definition.overlap {
        Overlap::Skip => schedule::Overlap::Skip,
        Overlap::Allow => schedule::Overlap::Allow,
        Overlap::QueueOne => schedule::Overlap::QueueOne,
    });

    wire::Schedule {
        key: Some(wire::ScheduleKey {
            tenant_id: key.tenant.to_string(),
            schedule: key.schedule.to_string(),
        }),
        when: definition.map(|definition| definition.when),
        overlap: overlap.map(Into::into),
        next_ms: next.map(Wall::as_ms),
        fired: fired.map(|Fired { due, at }| schedule::Fired { due_ms: due.as_ms(), at_ms: at.as_ms() }),
        running: running.map(wire_running),
        queued_ms: queued.map(Wall::as_ms),
        paused: paused.map(|Paused { since, reason }| schedule::Paused { since_ms: since.as_ms(), reason }),
        backfill: backfill.map(|Backfill { key, from, next, to }| schedule::Backfill {
            idempotency_key: key.to_string(),
            from_ms: from.as_ms(),
            next_ms: next.as_ms(),
            to_ms: to.as_ms(),
        }),
        asked: asked.into_iter().map(wire_request).collect(),
        counts: Some(wire_counts(counts)),
        error,
    }
}

fn wire_running(running: Running) -> schedule::Running {
    let what = match running {
        Running::Instance { saga, correlation } => running::What::Instance(running::Instance {
            saga: saga.to_string(),
            correlation: correlation.to_string(),
        }),
        Running::Work { id } => running::What::Work(running::Work { id: id.to_string() }),
    };
    schedule::Running { what: Some(what) }
}

fn wire_request(OperatorRequest { key, at, reason, what }: OperatorRequest) -> schedule::Asked {
    let what = match what {
        Request::Trigger => schedule::asked::What::Trigger,
        Request::Backfill { .. } => schedule::asked::What::Backfill,
    };
    schedule::Asked { idempotency_key: key.to_string(), at_ms: at.as_ms(), reason, what: what.into() }
}

fn wire_counts(counts: Counts) -> schedule::Counts {
    let Counts { fired, missed, skipped, failed, triggered, backfilled, dropped } = counts;
    schedule::Counts { fired, missed, skipped, failed, triggered, backfilled, dropped }
}

pub(super) async fn trigger(
    schedules: &Schedules,
    request: wire::TriggerScheduleRequest,
) -> Result<wire::ChangeScheduleResponse, AdminError> {
    let wire::TriggerScheduleRequest { key, reason, idempotency_key } = request;
    let reason = fields::reason(&reason)?;
    let idempotency_key = fields::required_idempotency_key(idempotency_key.as_deref())?;
    change(schedules, key, Verb::Trigger { key: idempotency_key, reason }).await
}

pub(super) async fn backfill(
    schedules: &Schedules,
    request: wire::BackfillScheduleRequest,
) -> Result<wire::ChangeScheduleResponse, AdminError> {
    let wire::BackfillScheduleRequest { key, reason, idempotency_key, from_ms, to_ms } = request;
    let from = fields::time_ms("from_ms", from_ms)?;
    let to = fields::time_ms("to_ms", to_ms)?;
    let reason = fields::reason(&reason)?;
    let idempotency_key = fields::required_idempotency_key(idempotency_key.as_deref())?;
    change(schedules, key, Verb::Backfill { key: idempotency_key, from, to, reason }).await
}

pub(super) async fn pause(
    schedules: &Schedules,
    request: wire::PauseScheduleRequest,
) -> Result<wire::ChangeScheduleResponse, AdminError> {
    let reason = fields::reason(&request.reason)?;
    change(schedules, request.key, Verb::Pause { reason }).await
}

pub(super) async fn resume(
    schedules: &Schedules,
    request: wire::ResumeScheduleRequest,
) -> Result<wire::ChangeScheduleResponse, AdminError> {
    change(schedules, request.key, Verb::Resume).await
}

pub(super) async fn stop_backfill(
    schedules: &Schedules,
    request: wire::StopBackfillRequest,
) -> Result<wire::ChangeScheduleResponse, AdminError> {
    let reason = fields::reason(&request.reason)?;
    change(schedules, request.key, Verb::StopBackfill { reason }).await
}

async fn change(
    schedules: &Schedules,
    schedule_key: Option<wire::ScheduleKey>,
    verb: Verb,
) -> Result<wire::ChangeScheduleResponse, AdminError> {
    let ScheduleAfterCommand { paused, changed, occurrence, fell_due, missed, left, dropped } =
        schedules.change_schedule(key(schedule_key)?, verb).await?;
    let occurrence_id = occurrence.map(|id| id.to_string());
    Ok(wire::ChangeScheduleResponse { paused, changed, occurrence_id, fell_due, missed, left, dropped })
}
