//! `cloudlysis saga ls|totals|causes`: many saga instances at once.

use super::output::{Table, cell, tenant};
use super::request::{self, Kind, PAGE, RequestError, call, on_each_node};
use super::response::NodeResponse;
use super::saga_why::{details, run_text, state};
use super::{VerbError, print, progress};
use crate::cli::NodeArguments;
use cloudlysis_backends::admin::messages::sagas::{
    Causes, CountedCause, InstancesPage, InstancesQuery, ListItem, Totals,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::CollectTree;
use cloudlysis_core::saga::queries::{ListedInstance, Order, Total, WaitCause, WaitingGroup};
use cloudlysis_core::wire::id::Name;
use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

const NONE: &str = "-";

fn columns([tenant, saga, id, state, step, cause, started, version]: [&str; 8]) -> String {
    format!("{tenant:<16} {saga:<20} {id:<32} {state:<16} {step:<16} {cause:<19} {started:<24} {version}")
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
        version,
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
        &version.map_or(NONE.to_owned(), |version| version.to_string()),
    ])
}

/// The instances of one partition that are not printed yet.
struct Pages {
    node: NodeArguments,
    query: InstancesQuery,
    read: VecDeque<(ListedInstance, NodeResponse<ListItem>)>,
    has_more: bool,
}

impl Pages {
    async fn open(node: &NodeArguments, query: &InstancesQuery) -> Result<Self, RequestError> {
        let mut pages =
            Self { node: node.clone(), query: query.clone(), read: VecDeque::new(), has_more: true };
        pages.fill().await?;
        Ok(pages)
    }

    /// Reads pages until it has an instance, or the list has ended.
    async fn fill(&mut self) -> Result<(), RequestError> {
        while self.read.is_empty() && self.has_more {
            let page: NodeResponse<InstancesPage<NodeResponse<ListItem>>> =
                call(&self.node, Operation::SagaList, &[], &self.query).await?;
            let InstancesPage { instances, next } = page.read()?;

            for instance in instances {
                self.read.push_back((instance.read()?.listed, instance));
            }
            self.has_more = next.is_some();
            self.query.after = next.unwrap_or_default();
        }
        Ok(())
    }
}

/// The order in which the lists of the partitions are merged. Without `sort`, each has the order that its filter allows.
fn compare(sort: Option<Order>, one: &ListedInstance, other: &ListedInstance) -> Ordering {
    match sort {
        None | Some(Order::Newest) => other.started_at.cmp(&one.started_at),
        Some(Order::Oldest) => one.started_at.cmp(&other.started_at),
        Some(Order::Id) => one.tenant_id.cmp(&other.tenant_id),
    }
}

/// Prints the first `limit` instances.
pub(super) async fn list(node: &NodeArguments, query: InstancesQuery, limit: usize) -> Result<(), VerbError> {
    let query = InstancesQuery { limit: Some(PAGE.min(limit)), ..query };
    let mut partitions = on_each_node(node, async |node| Pages::open(node, &query).await).await?;

    let mut table =
        Table::new(columns(["TENANT", "SAGA", "INSTANCE", "STATUS", "STEP", "CAUSE", "STARTED", "VERSION"]));
    let mut printed = 0;
    while printed < limit {
        for pages in &mut partitions {
            pages.fill().await?;
        }

        let lists = partitions.iter_mut().map(|pages| &mut pages.read).filter(|read| !read.is_empty());
        let first = lists.min_by(|one, other| compare(query.sort, &one[0].0, &other[0].0));
        let Some((_, instance)) = first.and_then(VecDeque::pop_front) else { break };
        instance.print_row(node, &mut table, row)?;
        printed += 1;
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
    let Totals { totals, .. } = all_totals(node).await?.read()?;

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

async fn all_totals(node: &NodeArguments) -> Result<NodeResponse<Totals>, RequestError> {
    let responses =
        on_each_node(node, async |node| call(node, Operation::SagaTotals, &[], &()).await).await?;
    NodeResponse::merged(responses, Totals::merge)
}

pub(super) async fn totals(node: &NodeArguments) -> Result<(), VerbError> {
    let response = all_totals(node).await?;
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
    let responses =
        on_each_node(node, async |node| call(node, Operation::SagaCauses, &[], &()).await).await?;
    let response = NodeResponse::merged(responses, Causes::merge)?;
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
    let details = details(*cause, error.as_deref(), *since, *next_attempt_at);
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
