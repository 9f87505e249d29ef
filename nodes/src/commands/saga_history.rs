//! `cloudlysis saga show --history`, `saga export` and `saga migrate --dry-run`: the commands that read the history of an instance.

use super::answer::Answer;
use super::request::{self, Kind, PAGE, RequestError, get};
use super::saga::path;
use super::{CommandError, print, progress};
use crate::admin::messages::sagas::{InstancesPage, InstancesQuery, MigrationPreview, Timeline};
use crate::admin::timeline::Step;
use crate::cli::{NodeArguments, SagaInstance};
use cloudlysis_core::saga::history::SagaHistory;
use cloudlysis_testing::simulation::describe_difference;

pub(super) async fn timeline(node: &NodeArguments, instance: &SagaInstance) -> Result<(), CommandError> {
    let timeline: Answer<Timeline> = get(node, &[path(instance), vec!["timeline"]].concat(), &()).await?;
    let line = |Step { at, kind, name, detail, requests, timers, status, .. }| {
        let mut parts = vec![detail.map_or_else(|| name.clone(), |detail| format!("{name}: {detail:?}"))];
        parts.extend(requests.iter().map(|request| format!("requests {}", request.requested.work.name)));
        parts.extend(timers.iter().map(|(name, due)| format!("sets timer {name} for {}", due.rfc3339())));
        parts.extend(status.map(|status| format!("is {status}")));
        format!("{}  {kind:<12}  {}", at.rfc3339(), parts.join("; "))
    };
    Ok(timeline.print(node, |Timeline { truncated, steps }| {
        let note = truncated.then(|| "further steps were not recorded".to_owned());
        steps.into_iter().map(line).chain(note).collect::<Vec<_>>().join("\n")
    })?)
}

pub(super) async fn export(
    node: &NodeArguments,
    saga: String,
    correlation: Option<String>,
) -> Result<(), CommandError> {
    if let Some(correlation) = correlation {
        return Ok(export_one(node, &SagaInstance { saga, correlation }).await?);
    }
    let (mut next, mut count) = (Some(String::new()), 0_u64);
    while let Some(after) = next {
        let query = InstancesQuery {
            saga: Some(saga.clone()),
            after,
            limit: Some(PAGE),
            ..InstancesQuery::default()
        };
        let page: Answer<InstancesPage> = get(node, &["admin", "runner", "sagas"], &query).await?;
        let page = page.read()?;
        for listed in page.instances.into_iter().map(|item| item.listed) {
            let instance = SagaInstance { saga: saga.clone(), correlation: listed.correlation.to_string() };
            match export_one(&node.of_tenant(listed.tenant_id.as_str()), &instance).await {
                Ok(()) => count += 1,
                // Retention has removed it since it was listed.
                Err(RequestError::Refused { code, .. }) if code == "instance_not_found" => {}
                Err(error) => return Err(error.into()),
            }
        }
        next = page.next;
    }
    if count == 0 {
        request::check_exists(node, Kind::Saga, &saga).await?;
    }
    progress(&format!("{count} instance(s) exported"));
    Ok(())
}

async fn export_one(node: &NodeArguments, instance: &SagaInstance) -> Result<(), RequestError> {
    let history: Answer<SagaHistory> = get(node, &[path(instance), vec!["history"]].concat(), &()).await?;
    print(&history.to_string());
    Ok(())
}

pub(super) async fn preview_migration(
    node: &NodeArguments,
    instance: &SagaInstance,
) -> Result<(), CommandError> {
    let preview: Answer<MigrationPreview> =
        get(node, &[path(instance), vec!["migration"]].concat(), &()).await?;
    preview.print(
        node,
        |MigrationPreview { changes, obstacle, complete, comparison, different_state }| {
            let verdict = match (obstacle, changes) {
                (Some(_), _) => "cannot be migrated",
                (None, true) => "can be migrated",
                (None, false) => "already uses the current manifest",
            };
            let mut lines = vec![format!("{} {} {verdict}", instance.saga, instance.correlation)];
            lines.push(match (comparison.differences.is_empty(), complete) {
                (true, true) => "the current manifest would have decided the same so far".to_owned(),
                (true, false) => format!(
                    "only {} entries of its history could be compared; they do not differ",
                    comparison.compared
                ),
                (false, _) => {
                    "the current manifest would have decided differently (- was decided, + would be):"
                        .to_owned()
                }
            });
            lines.extend(
                comparison.differences.iter().flat_map(describe_difference).map(|line| format!("  {line}")),
            );
            if !comparison.differences.is_empty() {
                lines.push("A migration does not repeat these decisions.".to_owned());
            }
            if !different_state.is_empty() {
                lines.push(format!(
                    "warning: the current manifest expects other values in {}",
                    different_state.join(", ")
                ));
                lines.push(
                    "  A migration keeps the stored state, so a program that reads them may fail.".to_owned(),
                );
            }
            lines.join("\n")
        },
    )?;
    preview
        .read()?
        .obstacle
        .map_or(Ok(()), |detail| Err(CommandError::Refused { code: "conflict".to_owned(), detail }))
}
