//! The HTTP routes for operations on schedules. Times are in RFC 3339 format.

use super::request::Request;
use super::{Sorted, unknown_verb};
use crate::admin::fields;
use crate::admin::messages::Rfc3339;
use crate::admin::messages::schedules::{
    Backfill, ChangedSchedule, Fired, OperationBody, OperatorRequest, Paused, SchedulesPage, ShownSchedule,
};
use crate::admin::schedules::{ScheduleDetails, Schedules};
use crate::admin::verbs::{Object, Operation};
use cloudlysis_core::schedules::{self, Row, ScheduleAfterCommand, Verb};
use cloudlysis_process::admin_error::AdminError;

fn shown_schedule(ScheduleDetails { key, row, definition }: ScheduleDetails) -> ShownSchedule {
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
    ShownSchedule {
        schedule: key.schedule,
        tenant_id: key.tenant,
        overlap: definition.as_ref().map(|definition| definition.overlap.as_str().into()),
        when: definition.map(|definition| definition.when),
        next_at: next.map(Rfc3339),
        fired: fired.map(|fired| Fired { due_at: Rfc3339(fired.due), at: Rfc3339(fired.at) }),
        running,
        queued_at: queued.map(Rfc3339),
        paused: paused.map(|paused| Paused { since: Rfc3339(paused.since), reason: paused.reason }),
        backfill: backfill.map(|backfill| Backfill {
            key: backfill.key,
            from: Rfc3339(backfill.from),
            next_at: Rfc3339(backfill.next),
            to: Rfc3339(backfill.to),
        }),
        asked: asked.into_iter().map(operator_request).collect(),
        counts,
        error,
    }
}

fn operator_request(
    schedules::OperatorRequest { key, at, reason, what }: schedules::OperatorRequest,
) -> OperatorRequest {
    OperatorRequest { key, at: Rfc3339(at), reason, what: what.as_str().into() }
}

pub(super) async fn list(
    schedules: Schedules,
    request: Request,
) -> Result<Sorted<SchedulesPage>, AdminError> {
    let page = schedules.list(request.tenant()?.as_ref(), &request.query()?)?;
    Ok(Sorted(SchedulesPage {
        schedules: page.items.into_iter().map(shown_schedule).collect(),
        next: page.next,
    }))
}

pub(super) async fn show(
    schedules: Schedules,
    request: Request,
) -> Result<Sorted<ShownSchedule>, AdminError> {
    let key = crate::admin::schedules::key(request.tenant_or_default()?, request.id()?)?;
    Ok(Sorted(shown_schedule(schedules.show(key)?)))
}

/// The requested operation. All operations except `resume` need a reason.
fn verb(name: &str, request: &Request) -> Result<Verb, AdminError> {
    let OperationBody { reason, from, to } = request.body()?;
    let required_reason = || fields::reason(reason.as_deref().unwrap_or_default());
    let key = || fields::required_idempotency_key(request.idempotency_key()?.as_deref());

    match Object::Schedule.operation(name) {
        Some(Operation::SchedulePause) => Ok(Verb::Pause { reason: required_reason()? }),
        Some(Operation::ScheduleResume) => Ok(Verb::Resume),
        Some(Operation::ScheduleTrigger) => Ok(Verb::Trigger { key: key()?, reason: required_reason()? }),
        Some(Operation::ScheduleBackfill) => {
            let from = fields::time("from", from.as_deref().unwrap_or_default())?;
            let to = fields::time("to", to.as_deref().unwrap_or_default())?;
            Ok(Verb::Backfill { key: key()?, from, to, reason: required_reason()? })
        }
        Some(Operation::ScheduleStopBackfill) => Ok(Verb::StopBackfill { reason: required_reason()? }),
        Some(_) | None => {
            let known = "an operator can pause, resume, trigger, backfill and stop-backfill";
            Err(unknown_verb(name, known))
        }
    }
}

pub(super) async fn post_verb(
    schedules: Schedules,
    request: Request,
) -> Result<Sorted<ChangedSchedule>, AdminError> {
    let [schedule, name] = request.path()?;
    let key = crate::admin::schedules::key(request.tenant_or_default()?, schedule)?;

    let ScheduleAfterCommand { paused, changed, occurrence: occurrence_id, fell_due, missed, left, dropped } =
        schedules.change_schedule(key, verb(name, &request)?).await?;
    Ok(Sorted(ChangedSchedule { paused, changed, occurrence_id, fell_due, missed, left, dropped }))
}
