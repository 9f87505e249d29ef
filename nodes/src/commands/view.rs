//! `cloudlysis view`: shows and changes the versions of views through `/admin` of a running node.

use super::answer::Answer;
use super::output::{Table, cell, tenant};
use super::request::{get, post};
use super::{CommandError, print};
use crate::admin::messages::views::{ChangedVersion, DiffQuery, OperationBody, ShownVersion, Versions};
use crate::cli::{NodeArguments, View, ViewChange, ViewSwitch};
use cloudlysis_core::projection::diff::Diff;
use serde_json::json;

pub(super) async fn run(command: View) -> Result<(), CommandError> {
    let body = OperationBody::default();
    let (ViewChange { node, view, reason }, verb, body, result) = match command {
        View::Ls { node } => return list(&node).await,
        View::Diff { node, view, sample } => {
            let diff: Answer<Diff> =
                get(&node, &["admin", "projection", "views", &view, "diff"], &DiffQuery { sample }).await?;
            return Ok(diff.print(&node, |diff| describe(&diff))?);
        }
        View::Rebuild { change, from_seq, no_promote } => (
            change,
            "rebuild",
            OperationBody { from_seq, no_promote, ..body },
            "is being built; `view ls` shows the progress",
        ),
        View::Promote(ViewSwitch { change, force }) => {
            (change, "promote", OperationBody { force, ..body }, "answers queries")
        }
        View::Rollback(ViewSwitch { change, force }) => {
            (change, "rollback", OperationBody { force, ..body }, "answers queries again")
        }
        View::Drop { change, number } => {
            (change, "drop", OperationBody { version: Some(number), ..body }, "is dropped")
        }
    };
    let changed: Answer<ChangedVersion> =
        post(&node, &["admin", "projection", "views", &view, verb], &OperationBody { reason, ..body })
            .await?;
    Ok(changed.print(&node, |ChangedVersion { version }| format!("version {version} of {view} {result}"))?)
}

async fn list(node: &NodeArguments) -> Result<(), CommandError> {
    let Versions { versions } = get(node, &["admin", "projection", "views"], &()).await?.read()?;
    let width = versions.iter().map(|one| one.view.as_str().len()).fold(4, usize::max);
    let mut table = Table::new(format!(
        "{:width$}  VERSION  STATE     DEFINITION  LAG EVENTS  LAG SECONDS  BLOCKED  NOTE",
        "VIEW"
    ));
    for one in &versions {
        let ShownVersion { view, version, state, definition, blocked, .. } = one;
        let [events, seconds] = [one.lag_messages, one.lag_ms.map(|ms| ms / 1_000)]
            .map(|lag| lag.map_or_else(|| "?".to_owned(), |lag| lag.to_string()));
        let notes = [
            one.percent
                .filter(|_| state == "building")
                .map(|percent| format!("{percent} %"))
                .or_else(|| one.note.clone()),
            one.remaining_ms.map(|ms| format!("about {} s left", ms.div_ceil(1_000))),
            (!one.bound).then(|| "no consumer is bound".to_owned()),
            (one.from_seq > 1).then(|| format!("from sequence {}", one.from_seq)),
        ];
        let (view, note) = (view.as_str(), notes.into_iter().flatten().collect::<Vec<_>>().join("; "));
        let line = format!(
            "{view:width$}  {version:<7}  {state:8}  {definition:10.8}  {events:10}  {seconds:11}  {blocked:<7}  {note}"
        );
        if node.json { print(&json!(one).to_string()) } else { table.row(line.trim_end()) }
    }
    Ok(())
}

fn describe(
    Diff { from, to, same, changed, added, removed, skipped, complete, fields, examples }: &Diff,
) -> String {
    let mut lines = vec![format!(
        "version {from} to {to}: {changed} changed, {added} added, {removed} removed, {same} the same"
    )];
    lines.extend(
        (*skipped > 0)
            .then(|| format!("{skipped} not compared, because one version lacks their last events")),
    );
    lines.extend((!complete).then(|| "only the first rows were compared: use --sample for more".to_owned()));
    lines.extend(fields.iter().map(|(field, rows)| format!("field {}: {rows} changed", cell(field))));
    for example in examples {
        lines.push(format!("\n{} {}", tenant(&example.tenant_id), cell(example.id.as_str())));
        let rows = [('-', &example.from), ('+', &example.to)];
        lines.extend(
            rows.into_iter()
                .filter_map(|(sign, row)| Some(format!("{sign} {:.1000}", row.as_ref()?.to_string()))),
        );
    }
    lines.join("\n")
}
