//! `cloudlysis node`: lists, drains or reloads running nodes through `/admin`.

use super::VerbError;
use super::output::Table;
use super::request::{RequestError, call, call_with};
use super::response::NodeResponse;
use crate::cli::{NodeArguments, NodeVerb};
use cloudlysis_backends::admin::messages::process::{
    Change, DeadlineBody, Difference, DrainReport, ReloadReport, Remaining,
};
use cloudlysis_backends::admin::nodes::{NodeStatus, Nodes};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_serve::ServeError;
use std::time::Duration;

/// How much later than its deadline a node may answer.
const SLACK: Duration = Duration::from_secs(30);

pub(super) async fn run(command: NodeVerb) -> Result<(), VerbError> {
    match command {
        NodeVerb::Ls { node } => list(&node).await,
        NodeVerb::Drain { node, deadline_ms } => drain(&node, deadline_ms).await,
        NodeVerb::Reload { node, deadline_ms } => reload(&node, deadline_ms).await,
    }
}

async fn list(node: &NodeArguments) -> Result<(), VerbError> {
    let response: NodeResponse<Nodes<NodeResponse<NodeStatus>>> =
        call(node, Operation::NodeList, &[], &()).await?;
    let mut table = Table::new(columns("NAME", "VERSION", "DEPLOYED", "STATE"));
    for status in response.read()?.nodes {
        status.print_row(node, &mut table, row)?;
    }
    Ok(())
}

fn columns(name: &str, version: &str, deployed: &str, state: &str) -> String {
    format!("{name:<24} {version:<10} {deployed:<8} {state}")
}

fn row(status: NodeStatus) -> String {
    let NodeStatus { name, ready, reasons, warnings, catching_up, info, .. } = status;
    let readiness = if ready { "ready" } else { "not ready" };
    let state = [vec![readiness.to_owned()], reasons, warnings, catching_up].concat().join("; ");
    let deployed = info["application_version"].as_u64().filter(|version| *version > 0);
    let deployed = deployed.map_or_else(|| "-".to_owned(), |version| version.to_string());
    columns(&name, info["version"].as_str().unwrap_or("-"), &deployed, &state)
}

async fn call_with_deadline<T>(
    node: &NodeArguments,
    operation: Operation,
    deadline_ms: Option<u64>,
) -> Result<NodeResponse<T>, RequestError> {
    let timeout = Duration::from_millis(deadline_ms.unwrap_or_default()) + SLACK;
    let body = DeadlineBody { deadline_ms };
    call_with(node, operation, &[], &body, |request| request.timeout(timeout)).await
}

async fn drain(node: &NodeArguments, deadline_ms: Option<u64>) -> Result<(), VerbError> {
    let response: NodeResponse<DrainReport> =
        call_with_deadline(node, Operation::NodeDrain, deadline_ms).await?;
    response.print(node, |report| {
        let Remaining { clean, in_flight, waiting } = report.all;
        let result = if clean { "drained" } else { "not drained in time" };
        format!("{result}: {in_flight} in flight, {waiting} stored for later delivery")
    })?;

    let Remaining { clean, in_flight, .. } = response.read()?.all;
    if clean { Ok(()) } else { Err(ServeError::Unclean { in_flight }.into()) }
}

async fn reload(node: &NodeArguments, deadline_ms: Option<u64>) -> Result<(), VerbError> {
    let mut response = call_with_deadline(node, Operation::NodeReload, deadline_ms).await;

    // Only a process that can reload has this route. The general message would not say so.
    if let Err(RequestError::Refused { status: 404, detail, .. }) = &mut response {
        "only `dev`, `serve runner` and `serve all` can reload; use `cloudlysis deploy`, or restart the node"
            .clone_into(detail);
    }
    Ok(response?.print(node, reload_text)?)
}

fn reload_text(report: ReloadReport) -> String {
    let ReloadReport { changed, elsewhere, drained, findings } = report;
    let mut lines = super::deploy::report::lines_of(&findings);
    lines.extend(changed.iter().map(line));
    for change in &elsewhere {
        lines.push(format!("{}: active after the next start of its node", line(change)));
    }

    let in_flight = drained.map_or(0, |drained| drained.in_flight);
    lines.push(if changed.is_empty() {
        "nothing has changed for this node".to_owned()
    } else if in_flight == 0 {
        "the new manifests are active".to_owned()
    } else {
        format!(
            "the new manifests are active; {in_flight} call(s) in flight had no response and are checked again"
        )
    });
    lines.join("\n")
}

fn line(Change { kind, name, change }: &Change) -> String {
    let change = match change {
        Difference::Added => "added",
        Difference::Changed => "changed",
        Difference::Removed => "removed",
    };
    format!("{kind} {name} {change}")
}
