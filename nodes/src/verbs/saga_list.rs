//! `cloudlysis saga ls|totals|causes`: many saga instances at once.

use super::output::{Table, cell, tenant};
use super::request::{self, Kind, PAGE, RequestError, call};
use super::response::NodeResponse;
use super::saga_why::{details, run_text, state};
use super::{VerbError, print, progress};
use crate::cli::NodeArguments;
use cloudlysis_backends::admin::messages::sagas::{
    Causes, CountedCause, InstancesPage, InstancesQuery, ListItem, Totals,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::CollectTree;
use cloudlysis_core::saga::queries::{ListedInstance, Total, WaitCause, WaitingGroup};
use cloudlysis_core::wire::id::Name;
use std::collections::BTreeSet;

const NONE: &str = "-";

fn columns([tenant, saga, id, state, step, cause, started]: [&str; 7]) -> String {
    format!("{tenant:<16} {saga:<20} {id:<32} {state:<16} {step:<16} {cause:<19} {started}")
}

fn row(item: ListItem) -> String {
    let ListedInstance {
        tenant_id,
        saga,
        correlation,
        status,
        paused,
        stuck,
        step,
        cause,
        started_at,
        run,
        ..
    } = item.listed;
    let state = state(&status, paused, item.quarantined) + if stuck { ", stuck" } else { "" };
    let state = state + &run_text(run.unwrap_or(1));
    let started = started_at.map(|at| at.rfc3339());

    columns([
        tenant(&tenant_id),
        saga.as_str(),
        &cell(correlation.as_str()),
        &state,
        step.as_ref().map_or(NONE, Name::as_str),
        cause.map_or(NONE, WaitCause::as_str),
        started.as_deref().unwrap_or(NONE),
    ])
}

/// Prints the first `limit` instances.
pub(super) async fn list(
    node: &NodeArguments,
    mut query: InstancesQuery,
    limit: usize,
) -> Result<(), VerbError> {
    let mut table = Table::new(columns(["TENANT", "SAGA", "INSTANCE", "STATUS", "STEP", "CAUSE", "STARTED"]));
    let mut printed = 0;

    while printed < limit {
        query.limit = Some(PAGE.min(limit - printed));
        let page: NodeResponse<InstancesPage<NodeResponse<ListItem>>> =
            call(node, Operation::SagaList, &[], &query).await?;
        let InstancesPage { instances, next } = page.read()?;

        printed += instances.len();
        for instance in instances {
            instance.print_row(node, &mut table, row)?;
        }
        let Some(next) = next else { break };
        query.after = next;
    }

    // The list may be empty because the name is mistyped.
    if printed == 0
        && let Some(saga) = &query.saga
    {
        request::check_exists(node, Kind::Saga, saga).await?;
    }
    if printed == 0
        && let Some(step) = &query.step
    {
        hint_at_steps(node, step).await?;
    }
    Ok(())
}

/// Names the steps that have instances, if this one has none. It is only a hint, because the step can be valid.
async fn hint_at_steps(node: &NodeArguments, step: &str) -> Result<(), RequestError> {
    let response: NodeResponse<Totals> = call(node, Operation::SagaTotals, &[], &()).await?;
    let Totals { totals, .. } = response.read()?;

    let steps: BTreeSet<&str> =
        totals.iter().filter_map(|total| total.group.step.as_ref()).map(Name::as_str).collect_tree();
    if !steps.is_empty() && !steps.contains(step) {
        progress(&format!(
            "no instance is at `{step}`; open instances are at: {}",
            Vec::from_iter(steps).join(", ")
        ));
    }
    Ok(())
}

pub(super) async fn totals(node: &NodeArguments) -> Result<(), VerbError> {
    let response: NodeResponse<Totals> = call(node, Operation::SagaTotals, &[], &()).await?;
    if node.json {
        print(&response.to_string());
        return Ok(());
    }

    let Totals { totals, complete, .. } = response.read()?;
    if !complete {
        progress("the runner is still building its index of instances: try again later");
        return Err(VerbError::Reported);
    }

    let columns = |saga: &str, state: &str, step: &str, count: &str| {
        format!("{saga:<20} {state:<22} {step:<20} {count:>9}")
    };
    print(&columns("SAGA", "STATUS", "STEP", "INSTANCES"));
    for Total { saga, group, instances } in totals {
        let state =
            state(group.status.as_str(), group.paused, false) + if group.stuck { ", stuck" } else { "" };
        let step = group.step.as_ref().map_or(NONE, Name::as_str);
        print(&columns(saga.as_str(), &state, step, &instances.to_string()));
    }
    Ok(())
}

pub(super) async fn causes(node: &NodeArguments) -> Result<(), VerbError> {
    let response: NodeResponse<Causes> = call(node, Operation::SagaCauses, &[], &()).await?;
    if node.json {
        print(&response.to_string());
        return Ok(());
    }

    let Causes { causes, complete } = response.read()?;
    causes.iter().for_each(print_cause);
    if !complete {
        print("more instances may wait: not all could be counted");
    } else if causes.is_empty() {
        print("no instance waits for an unusual cause");
    }
    Ok(())
}

fn print_cause(CountedCause { group, text }: &CountedCause) {
    let WaitingGroup { cause, saga, step, instances, upstream, error, since, next_attempt_at, .. } = group;
    let step = step.as_ref().map(|step| format!(" at `{step}`")).unwrap_or_default();
    print(&format!("{instances} instance(s) of {saga}{step}: {cause}: {}", text.description));

    let service = upstream.as_ref().map(|upstream| format!("service: {}", cell(upstream)));
    let advice = text.advice.as_deref().map(str::to_owned);
    let command =
        repair_command(group).map(|command| format!("`{command}{} --reason WHY`", tenant_option(group)));
    let details = details(error.as_deref(), *since, *next_attempt_at);
    for line in service.into_iter().chain(details).chain(advice).chain(command) {
        print(&format!("  {line}"));
    }
}

/// The option with which a repair reaches all tenants of a group, and no others if there is only one.
fn tenant_option(group: &WaitingGroup) -> String {
    match Vec::from_iter(&group.tenants.tenants)[..] {
        [only] => format!(" --tenant={}", tenant(only)),
        // `dlq` includes all tenants by default.
        _ if group.cause == WaitCause::DeadLetter => String::new(),
        _ => " --all-tenants".to_owned(),
    }
}

/// The command that repairs all instances of a group, once the cause is removed.
fn repair_command(group: &WaitingGroup) -> Option<String> {
    let WaitingGroup { cause, saga, step, effect, dead_letter_group, .. } = group;
    Some(match cause {
        WaitCause::DeadLetter => format!("dlq replay --group {} --migrate", dead_letter_group.as_ref()?),
        WaitCause::Stuck => {
            format!("batch retry-stuck --saga {saga} --status stuck --step {}", step.as_ref()?)
        }
        WaitCause::Paused => format!("batch resume --saga {saga} --status paused"),
        WaitCause::Recovery => format!("batch resume --saga {saga} --cause recovery"),
        WaitCause::NotRebuilt => format!("batch kill --saga {saga} --cause not_rebuilt"),
        WaitCause::ParkedEffect => format!("batch retry --effect {} --stage parked", effect.as_ref()?),
        WaitCause::EffectUnauthorized | WaitCause::CircuitOpen | WaitCause::EffectFailing => {
            format!("batch retry --effect {} --stage open", effect.as_ref()?)
        }
        WaitCause::CommandDenied
        | WaitCause::BrokerUnavailable
        | WaitCause::CommandFailing
        | WaitCause::TimerOverdue
        | WaitCause::Throttled
        | WaitCause::NoWorker
        | WaitCause::InProgress
        | WaitCause::ChildSaga
        | WaitCause::Timer
        | WaitCause::Message => return None,
    })
}
