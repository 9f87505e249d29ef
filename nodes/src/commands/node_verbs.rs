//! `cloudlysis node`: lists, drains or reloads running nodes through `/admin`.

use super::CommandError;
use super::answer::Answer;
use super::output::Table;
use super::request::{RequestError, get, post_with};
use crate::admin::messages::process::{
    Change, DeadlineBody, Difference, DrainReport, ReloadReport, Remaining,
};
use crate::admin::nodes::{NodeStatus, Nodes};
use crate::cli::{NodeArguments, NodeVerb};
use std::time::Duration;

/// How much later than its deadline a node may answer.
const SLACK: Duration = Duration::from_secs(30);

pub(super) async fn run(command: NodeVerb) -> Result<(), CommandError> {
    match command {
        NodeVerb::Ls { node } => list(&node).await,
        NodeVerb::Drain { node, deadline_ms } => drain(&node, deadline_ms).await,
        NodeVerb::Reload { node, deadline_ms } => reload(&node, deadline_ms).await,
    }
}

async fn list(node: &NodeArguments) -> Result<(), CommandError> {
    let answer: Answer<Nodes<Answer<NodeStatus>>> = get(node, &["admin", "nodes"], &()).await?;
    let columns = |name: &str, version: &str, state: &str| format!("{name:<24} {version:<10} {state}");
    let mut table = Table::new(columns("NAME", "VERSION", "STATE"));
    for status in answer.read()?.nodes {
        status.print_row(
            node,
            &mut table,
            |NodeStatus { name, ready, reasons, warnings, catching_up, info, .. }| {
                let state = vec![if ready { "ready" } else { "not ready" }.to_owned()];
                let state = [state, reasons, warnings, catching_up].concat().join("; ");
                columns(&name, info["version"].as_str().unwrap_or("-"), &state)
            },
        )?;
    }
    Ok(())
}

async fn post<T>(
    node: &NodeArguments,
    verb: &str,
    deadline_ms: Option<u64>,
) -> Result<Answer<T>, RequestError> {
    let timeout = Duration::from_millis(deadline_ms.unwrap_or_default()) + SLACK;
    let body = DeadlineBody { deadline_ms };
    post_with(node, &["admin", verb], &body, |request| request.timeout(timeout)).await
}

async fn drain(node: &NodeArguments, deadline_ms: Option<u64>) -> Result<(), CommandError> {
    let answer: Answer<DrainReport> = post(node, "drain", deadline_ms).await?;
    answer.print(node, |report| {
        let Remaining { clean, in_flight, waiting } = report.all;
        let result = if clean { "drained" } else { "not drained in time" };
        format!("{result}: {in_flight} in flight, {waiting} stored for later delivery")
    })?;
    let Remaining { clean, in_flight, .. } = answer.read()?.all;
    if clean { Ok(()) } else { Err(CommandError::Unclean { in_flight }) }
}

async fn reload(node: &NodeArguments, deadline_ms: Option<u64>) -> Result<(), CommandError> {
    let mut answer = post(node, "reload", deadline_ms).await;
    if let Err(RequestError::Refused { status: 404, detail, .. }) = &mut answer {
        "only `cloudlysis dev` and `cloudlysis serve runner` can reload; restart this process"
            .clone_into(detail);
    }
    let answer: Answer<ReloadReport> = answer?;
    answer.print(node, |ReloadReport { changed, elsewhere, drained }| {
        let mut lines: Vec<String> = changed.iter().map(line).collect();
        let elsewhere = elsewhere.iter().map(line);
        lines.extend(elsewhere.map(|line| format!("{line}: active after the next start of its node")));
        let in_flight = drained.map_or(0, |drained| drained.in_flight);
        lines.push(match (changed.is_empty(), in_flight) {
            (true, _) => "nothing has changed for this node".to_owned(),
            (false, 0) => "the new manifests are active".to_owned(),
            (false, count) => format!(
                "the new manifests are active; {count} call(s) in flight had no answer and are checked again"
            ),
        });
        lines.join("\n")
    })?;
    Ok(())
}

fn line(Change { kind, name, change }: &Change) -> String {
    let change = match change {
        Difference::Added => "added",
        Difference::Changed => "changed",
        Difference::Removed => "removed",
    };
    format!("{kind} {name} {change}")
}
