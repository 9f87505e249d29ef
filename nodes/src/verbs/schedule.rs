//! `cloudlysis schedule`: inspects and controls schedules through `/admin` of a running node.

use super::output::{Table, tenant};
use super::request::{call, call_with, for_each, with_idempotency_key};
use super::response::NodeResponse;
use super::{VerbError, print};
use crate::cli::{NodeArguments, ReasonArgument, Schedule};
use cloudlysis_backends::admin::messages::PageRequest;
use cloudlysis_backends::admin::messages::schedules::{
    Backfill, ChangedSchedule, OperationBody, Paused, SchedulesPage, ShownSchedule,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::schedules::Counts;

pub(super) async fn run(command: Schedule) -> Result<(), VerbError> {
    match command {
        Schedule::Ls { node } => list(&node).await,
        Schedule::Show { node, schedule } => {
            let schedule: NodeResponse<ShownSchedule> =
                call(&node, Operation::ScheduleShow, &[&schedule], &()).await?;
            print(&if node.json { schedule.to_string() } else { format!("{schedule:#}") });
            Ok(())
        }
        Schedule::Pause { node, schedule, because } => {
            operate(&node, &schedule, Operation::SchedulePause, with_reason(because), None).await
        }
        Schedule::Resume { node, schedule } => {
            operate(&node, &schedule, Operation::ScheduleResume, OperationBody::default(), None).await
        }
        Schedule::Trigger { node, schedule, id, because } => {
            let body = with_reason(because);
            operate(&node, &schedule, Operation::ScheduleTrigger, body, Some(&id_or_new(id))).await
        }
        Schedule::Backfill { node, schedule, from, to, id, because } => {
            let body = OperationBody { from: Some(from), to: Some(to), ..with_reason(because) };
            operate(&node, &schedule, Operation::ScheduleBackfill, body, Some(&id_or_new(id))).await
        }
        Schedule::StopBackfill { node, schedule, because } => {
            operate(&node, &schedule, Operation::ScheduleStopBackfill, with_reason(because), None).await
        }
    }
}

fn with_reason(ReasonArgument { reason }: ReasonArgument) -> OperationBody {
    OperationBody { reason: Some(reason), ..OperationBody::default() }
}

/// The given id, or a new one.
fn id_or_new(id: Option<String>) -> String {
    id.unwrap_or_else(|| uuid::Uuid::now_v7().to_string())
}

/// Sends an operator's verb for a schedule, and prints the result. `id` is the idempotency key, for verbs that fire
/// occurrences.
async fn operate(
    node: &NodeArguments,
    schedule: &str,
    operation: Operation,
    body: OperationBody,
    id: Option<&str>,
) -> Result<(), VerbError> {
    let with_id = |request| with_idempotency_key(request, id);
    let response = call_with(node, operation, &[schedule], &body, with_id).await;
    let response: NodeResponse<ChangedSchedule> = response.map_err(|error| match id {
        Some(id) => error.with_id(id),
        None => error,
    })?;

    response.print(node, |changed| format!("{schedule} {}", result(operation, &changed)))?;
    Ok(())
}

/// The result of an operator's verb, on one line.
fn result(operation: Operation, schedule: &ChangedSchedule) -> String {
    let ChangedSchedule { paused, changed, occurrence_id, fell_due, missed, left, dropped } = schedule;
    let unchanged = if *changed { "" } else { " (unchanged)" };

    if operation == Operation::ScheduleTrigger {
        let id = occurrence_id.as_ref().map(|id| id.as_str()).unwrap_or_default();
        return if *changed { format!("fired {id}") } else { format!("had already fired {id}") };
    }
    if operation == Operation::ScheduleBackfill {
        let when = if *paused { " after `schedule resume`" } else { "" };
        return format!("fires {left} past occurrence(s){when}{unchanged}");
    }
    if operation == Operation::ScheduleStopBackfill {
        return format!("drops {dropped} past occurrence(s){unchanged}");
    }

    // The other verbs are `pause` and `resume`.
    if *paused {
        return format!("is paused{unchanged}");
    }
    match (fell_due, missed) {
        (0, _) => format!("is resumed{unchanged}"),
        (due, 0) => format!("is resumed; {due} occurrence(s) were due during the pause"),
        (due, missed) => {
            format!("is resumed; {due} occurrence(s) were due during the pause, {missed} of them are missed")
        }
    }
}

async fn list(node: &NodeArguments) -> Result<(), VerbError> {
    let mut table = Table::new(columns("TENANT", "SCHEDULE", "WHEN", "NEXT", "OCCURRENCES"));
    let query = |after| PageRequest { after, limit: None };
    for_each::<SchedulesPage<NodeResponse<ShownSchedule>>, _>(
        node,
        Operation::ScheduleList,
        &[],
        query,
        |schedule| schedule.print_row(node, &mut table, row),
    )
    .await?;
    Ok(())
}

/// A schedule on one line.
fn row(schedule: ShownSchedule) -> String {
    let Counts { fired, missed, skipped, failed, triggered, backfilled, dropped: _ } = schedule.counts;
    let mut details = format!(
        "fired {fired} · missed {missed} · skipped {skipped} · failed {failed} · triggered {triggered} · \
         backfilled {backfilled}"
    );
    if let Some(Paused { since, reason }) = schedule.paused {
        details.push_str(&format!(" · paused since {since}: {reason}"));
    }
    if let Some(Backfill { next_at, to, .. }) = schedule.backfill {
        details.push_str(&format!(" · backfill: next {next_at}, last {to}"));
    }

    let when = schedule.when.unwrap_or_default();
    let next = schedule.next_at.map_or_else(|| "never".to_owned(), |at| at.to_string());
    columns(tenant(&schedule.tenant_id), schedule.schedule.as_str(), &when, &next, &details)
}

fn columns(tenant: &str, schedule: &str, when: &str, next: &str, details: &str) -> String {
    format!("{tenant:<16} {schedule:<24} {when:<32} {next:<26} {details}")
}
