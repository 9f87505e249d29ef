//! `cloudlysis view`: shows and changes the versions of views through `/admin` of a running node.

use super::output::{Table, cell, tenant};
use super::request::{RequestError, call, on_each_node, wherever_found};
use super::response::NodeResponse;
use super::{VerbError, print};
use crate::cli::reference::is_on_command_line;
use crate::cli::{NodeArguments, View, ViewChange, ViewSwitch};
use cloudlysis_backends::admin::messages::views::{
    ChangedVersion, DiffQuery, OperationBody, ShownVersion, Versions,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::projection::diff::Diff;
use serde_json::json;

pub(super) async fn run(command: View) -> Result<(), VerbError> {
    match command {
        View::Ls { node } => list(&node).await,
        View::Diff { node, view, sample } => {
            let compare = async |at: &NodeArguments| {
                let diff: NodeResponse<Diff> =
                    call(at, Operation::ViewDiff, &[&view], &DiffQuery { sample }).await?;
                Ok(diff.print(at, |diff| of_node(&node, at, describe(&diff)))?)
            };
            wherever_found(&node.with_sinks(), compare).await
        }
        // `CLOUDLYSIS_TENANT` is a default for all commands, so it must not turn a new version into the rebuild of one tenant.
        View::Rebuild { change, from_seq, no_promote } if is_on_command_line("tenant") => {
            if from_seq.is_some() || no_promote {
                let problem = "--from-seq and --no-promote build a version for all tenants: leave out --tenant, and choose the node with --target";
                return Err(VerbError::Argument(problem.to_owned()));
            }

            let tenant_id = change.node.tenant.as_ref().map(ToString::to_string);
            let body = OperationBody { tenant_id, ..OperationBody::default() };
            operate(
                change,
                Operation::ViewRebuild,
                body,
                "is rebuilding the rows of this tenant; `view ls` shows the progress",
            )
            .await
        }
        View::Rebuild { change, from_seq, no_promote } => {
            let body = OperationBody { from_seq, no_promote, ..OperationBody::default() };
            operate(change, Operation::ViewRebuild, body, "is being built; `view ls` shows the progress")
                .await
        }
        View::Promote(ViewSwitch { change, force }) => {
            let body = OperationBody { force, ..OperationBody::default() };
            operate(change, Operation::ViewPromote, body, "serves queries").await
        }
        View::Rollback(ViewSwitch { change, force }) => {
            let body = OperationBody { force, ..OperationBody::default() };
            operate(change, Operation::ViewRollback, body, "serves queries again").await
        }
        View::Drop { change, number } => {
            let body = OperationBody { version: Some(number), ..OperationBody::default() };
            operate(change, Operation::ViewDrop, body, "is dropped").await
        }
    }
}

/// Changes a view. `result` says what has then happened to the version.
async fn operate(
    change: ViewChange,
    operation: Operation,
    body: OperationBody,
    result: &str,
) -> Result<(), VerbError> {
    let ViewChange { node, view, reason } = change;
    let body = OperationBody { reason, ..body };
    let change = async |at: &NodeArguments| {
        let changed: NodeResponse<ChangedVersion> = call(at, operation, &[&view], &body).await?;
        Ok(changed.print(at, |ChangedVersion { version }| {
            of_node(&node, at, format!("version {version} of {view} {result}"))
        })?)
    };

    // Each replica numbers its versions itself, so the operator must choose one.
    if body.version.is_some() {
        return change(&node).await;
    }
    wherever_found(&node.with_sinks(), change).await
}

/// Adds the name of the node that has responded, unless the operator has chosen it.
fn of_node(asked: &NodeArguments, responding: &NodeArguments, text: String) -> String {
    match &responding.target {
        Some(name) if asked.target.is_none() => format!("{name}: {text}"),
        Some(_) | None => text,
    }
}

async fn list(node: &NodeArguments) -> Result<(), VerbError> {
    Ok(on_each_node(node, async |at| list_at(node, at).await).await.map(drop)?)
}

async fn list_at(asked: &NodeArguments, node: &NodeArguments) -> Result<(), RequestError> {
    let Versions { versions } = call(node, Operation::ViewList, &[], &()).await?.read()?;
    let name = node.target.as_ref().filter(|_| asked.target.is_none());
    if let (Some(name), false) = (name, node.json) {
        print(&format!("{name}:"));
    }

    let width = versions.iter().map(|version| version.view.as_str().len()).fold("VIEW".len(), usize::max);
    let mut table = Table::new(format!(
        "{:width$}  VERSION  STATE     DEFINITION  LAG EVENTS  LAG SECONDS  BLOCKED  NOTE",
        "VIEW"
    ));
    for version in &versions {
        if !node.json {
            table.row(row(version, width).trim_end());
            continue;
        }

        let mut line = json!(version);
        if let Some(name) = name {
            line["node"] = json!(name);
        }
        print(&line.to_string());
    }
    Ok(())
}

/// `width` is that of the first column.
fn row(shown: &ShownVersion, width: usize) -> String {
    let ShownVersion { view, version, state, definition, blocked, .. } = shown;
    let lag_text = |lag: Option<u64>| lag.map_or_else(|| "?".to_owned(), |lag| lag.to_string());
    let view = view.as_str();
    let events = lag_text(shown.lag_messages);
    let seconds = lag_text(shown.lag_ms.map(|ms| ms / 1_000));
    let note = notes(shown).join("; ");
    format!(
        "{view:width$}  {version:<7}  {state:8}  {definition:10.8}  {events:10}  {seconds:11}  {blocked:<7}  {note}"
    )
}

/// The parts of the column `NOTE`. While a version is being built, its progress replaces the note of the node.
fn notes(version: &ShownVersion) -> Vec<String> {
    let mut notes = Vec::new();
    match version.percent {
        Some(percent) if version.state == "building" => notes.push(format!("{percent} %")),
        Some(_) | None => notes.extend(version.note.clone()),
    }
    if let Some(ms) = version.remaining_ms {
        notes.push(format!("about {} s left", ms.div_ceil(1_000)));
    }
    if !version.bound {
        notes.push("no consumer is bound".to_owned());
    }
    if version.from_seq > 1 {
        notes.push(format!("from sequence {}", version.from_seq));
    }
    notes
}

fn describe(diff: &Diff) -> String {
    let Diff { from, to, same, changed, added, removed, skipped, complete, fields, examples } = diff;
    let mut lines = vec![format!(
        "version {from} to {to}: {changed} changed, {added} added, {removed} removed, {same} the same"
    )];
    if *skipped > 0 {
        lines.push(format!("{skipped} not compared, because one version lacks their last events"));
    }
    if !complete {
        lines.push("only the first rows were compared: use --sample for more".to_owned());
    }
    lines.extend(fields.iter().map(|(field, rows)| format!("field {}: {rows} changed", cell(field))));

    for example in examples {
        lines.push(format!("\n{} {}", tenant(&example.tenant_id), cell(example.id.as_str())));
        for (sign, row) in [('-', &example.from), ('+', &example.to)] {
            if let Some(row) = row {
                // At most 1,000 characters of a row are shown.
                lines.push(format!("{sign} {:.1000}", row.to_string()));
            }
        }
    }
    lines.join("\n")
}
