//! `cloudlysis saga show --history`, `saga export` and `saga migrate --dry-run`: the verbs that read the history of an instance.

use super::request::{self, Kind, PAGE, RequestError, call};
use super::response::NodeResponse;
use super::saga::arguments;
use super::{VerbError, print, progress};
use crate::cli::{NodeArguments, SagaInstance};
use cloudlysis_backends::admin::messages::sagas::{
    InstancesPage, InstancesQuery, MigrationPreview, Timeline,
};
use cloudlysis_backends::admin::timeline::Step;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::saga::history::SagaHistory;
use cloudlysis_simulator::simulation::describe_difference;

pub(super) async fn timeline(node: &NodeArguments, instance: &SagaInstance) -> Result<(), VerbError> {
    let timeline: NodeResponse<Timeline> =
        call(node, Operation::SagaTimeline, &arguments(instance), &()).await?;
    Ok(timeline.print(node, timeline_text)?)
}

fn timeline_text(timeline: Timeline) -> String {
    let mut lines: Vec<String> = timeline.steps.into_iter().map(step_line).collect();
    if timeline.truncated {
        lines.push("steps may be missing: a full history keeps its first and its newest steps, and a recovery can skip the last ones".to_owned());
    }
    lines.join("\n")
}

fn step_line(step: Step) -> String {
    let Step { at, kind, name, detail, requests, timers, status, .. } = step;
    let cause = match detail {
        Some(detail) => format!("{name}: {detail:?}"),
        None => name,
    };

    let mut parts = vec![cause];
    parts.extend(requests.iter().map(|request| format!("requests {}", request.requested.work.name)));
    parts.extend(timers.iter().map(|(name, due)| format!("sets timer {name} for {}", due.rfc3339())));
    parts.extend(status.map(|status| format!("is {status}")));
    format!("{}  {kind:<12}  {}", at.rfc3339(), parts.join("; "))
}

/// Prints the history of one instance, or of all instances of the saga, as lines of JSON.
pub(super) async fn export(
    node: &NodeArguments,
    saga: String,
    correlation: Option<String>,
) -> Result<(), VerbError> {
    if let Some(correlation) = correlation {
        return Ok(export_one(node, &SagaInstance { saga, correlation }).await?);
    }

    let mut next = Some(String::new());
    let mut count = 0_u64;
    while let Some(after) = next {
        let query = InstancesQuery {
            saga: Some(saga.clone()),
            after,
            limit: Some(PAGE),
            ..InstancesQuery::default()
        };
        let page: NodeResponse<InstancesPage> = call(node, Operation::SagaList, &[], &query).await?;
        let page = page.read()?;

        for listed in page.instances.into_iter().map(|item| item.listed) {
            let instance = SagaInstance { saga: saga.clone(), correlation: listed.correlation.to_string() };
            match export_one(&node.of_tenant(listed.tenant_id.in_requests()), &instance).await {
                Ok(()) => count += 1,
                // Retention has removed it since it was listed.
                Err(RequestError::Refused { code, .. }) if code == "instance_not_found" => {}
                Err(error) => return Err(error.into()),
            }
        }
        next = page.next;
    }

    // There may be no instances because the name is mistyped.
    if count == 0 {
        request::check_exists(node, Kind::Saga, &saga).await?;
    }
    progress(&format!("{count} instance(s) exported"));
    Ok(())
}

async fn export_one(node: &NodeArguments, instance: &SagaInstance) -> Result<(), RequestError> {
    let history: NodeResponse<SagaHistory> =
        call(node, Operation::SagaHistory, &arguments(instance), &()).await?;
    print(&history.to_string());
    Ok(())
}

/// `saga migrate --dry-run`: prints what a migration would change. It is an error if the migration would be refused.
pub(super) async fn preview_migration(
    node: &NodeArguments,
    instance: &SagaInstance,
) -> Result<(), VerbError> {
    let preview: NodeResponse<MigrationPreview> =
        call(node, Operation::SagaPreviewMigration, &arguments(instance), &()).await?;
    preview.print(node, |preview| preview_text(instance, preview))?;

    match preview.read()?.obstacle {
        Some(detail) => Err(VerbError::Refused { code: "conflict".to_owned(), detail }),
        None => Ok(()),
    }
}

fn preview_text(instance: &SagaInstance, preview: MigrationPreview) -> String {
    let MigrationPreview { changes, obstacle, complete, comparison, different_state } = preview;
    let verdict = if obstacle.is_some() {
        "cannot be migrated"
    } else if changes {
        "can be migrated"
    } else {
        "already uses the current manifest"
    };
    let mut lines = vec![format!("{} {} {verdict}", instance.saga, instance.correlation)];

    if !comparison.differences.is_empty() {
        lines.push(
            "the current manifest would have decided differently (- was decided, + would be):".to_owned(),
        );
        for line in comparison.differences.iter().flat_map(describe_difference) {
            lines.push(format!("  {line}"));
        }
        lines.push("A migration does not repeat these decisions.".to_owned());
    } else if complete {
        lines.push("the current manifest would have decided the same so far".to_owned());
    } else {
        let compared = comparison.compared;
        lines.push(format!("only {compared} entries of its history could be compared; they do not differ"));
    }

    if !different_state.is_empty() {
        let fields = different_state.join(", ");
        lines.push(format!("warning: the current manifest expects other values in {fields}"));
        lines.push("  Unless `migrate` sets them, a program that reads them may fail.".to_owned());
    }
    lines.join("\n")
}
