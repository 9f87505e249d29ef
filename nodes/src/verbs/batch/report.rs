//! Prints batches and their items.

use super::routes;
use crate::cli::NodeArguments;
use crate::verbs::output::{Table, cell, print, tenant};
use crate::verbs::request::{PAGE, RequestError, call, for_each};
use crate::verbs::response::NodeResponse;
use cloudlysis_backends::admin::messages::PageRequest;
use cloudlysis_backends::admin::messages::batches::{
    Batch, BatchesPage, ItemId, ItemsPage, ItemsQuery, ListedItem,
};
use cloudlysis_backends::admin::messages::sagas::MigrationPreview;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::batch::{ActionName, BatchId, BatchState, Counts, ItemKind, ItemOutcome};

/// The number of examples for each outcome in a summary.
const EXAMPLES_MAX: usize = 5;

const fn outcome_name(outcome: ItemOutcome) -> &'static str {
    match outcome {
        ItemOutcome::Done => "done",
        ItemOutcome::Unchanged => "unchanged",
        ItemOutcome::Skipped => "skipped",
        ItemOutcome::Refused => "refused",
    }
}

const fn by_outcome(Counts { done, unchanged, skipped, refused }: Counts) -> [(ItemOutcome, u64); 4] {
    [
        (ItemOutcome::Done, done),
        (ItemOutcome::Unchanged, unchanged),
        (ItemOutcome::Skipped, skipped),
        (ItemOutcome::Refused, refused),
    ]
}

/// A batch on one line, with those of its counts that are not zero.
pub(super) fn line(batch: &Batch) -> String {
    let state = match batch.state {
        BatchState::Selecting => "selecting",
        BatchState::Running => "running",
        BatchState::Finished => "finished",
        BatchState::Stopped => "stopped",
    };

    let would_be = if batch.dry_run { "would be " } else { "" };
    let mut details = format!("{} of {}", batch.counts.total(), batch.items);
    for (outcome, count) in by_outcome(batch.counts).into_iter().filter(|(_, count)| *count > 0) {
        details.push_str(&format!(", {count} {would_be}{}", outcome_name(outcome)));
    }
    details.push_str(&format!(" · since {} · {}", batch.created_at.rfc3339(), batch.reason));
    if let Some(why) = &batch.stopped_because {
        details.push_str(&format!(" · {why}"));
    }

    let action = format!("{}{}", batch.action.as_str(), if batch.dry_run { " (dry run)" } else { "" });
    columns(tenant(&batch.tenant_id), batch.id.as_str(), &action, state, &details)
}

fn columns(tenant: &str, batch: &str, action: &str, state: &str, details: &str) -> String {
    format!("{tenant:<12} {batch:<23} {action:<17} {state:<9} {details}")
}

fn item_line(ListedItem { id, outcome, detail }: ListedItem) -> String {
    let name = match id {
        ItemId::Instance { saga, correlation } => format!("{saga} {}", cell(correlation.as_str())),
        ItemId::Effect { command_id } => cell(command_id.as_str()).into_owned(),
    };
    let detail = detail.map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("{:<10} {name}{detail}", outcome.map_or("-", outcome_name))
}

/// Lists the batches of both kinds. One kind may be in another process, or not allowed for the caller.
pub(super) async fn list(node: &NodeArguments) -> Result<(), RequestError> {
    let mut table = Table::new(columns("TENANT", "BATCH", "ACTION", "STATE", "ITEMS"));
    let mut refusals = Vec::new();
    for kind in [ItemKind::Saga, ItemKind::Effect] {
        let page = |after| PageRequest { after, limit: None };
        let print_row = |batch: NodeResponse<Batch>| batch.print_row(node, &mut table, |batch| line(&batch));
        match for_each::<BatchesPage<NodeResponse<Batch>>, _>(node, routes(kind).list, &[], page, print_row)
            .await
        {
            Err(refusal @ RequestError::Refused { status: 403 | 404, .. }) => refusals.push(refusal),
            listed => listed?,
        }
    }
    <[RequestError; 2]>::try_from(refusals).map_or(Ok(()), |[first, _]| Err(first))
}

pub(super) async fn items(
    node: &NodeArguments,
    id: &BatchId,
    outcome: Option<ItemOutcome>,
) -> Result<(), RequestError> {
    let mut table = Table::new("OUTCOME    ITEM".to_owned());
    let page = |after| ItemsQuery { outcome, after, limit: Some(PAGE) };
    let print_row = |item: NodeResponse<ListedItem>| item.print_row(node, &mut table, item_line);
    for_each::<ItemsPage<NodeResponse<ListedItem>>, _>(
        node,
        routes(id.kind()).items,
        &[id.as_str()],
        page,
        print_row,
    )
    .await
}

/// Prints a batch. Without `--json`, examples of the skipped and the refused items follow.
pub(super) async fn summary(
    node: &NodeArguments,
    response: &NodeResponse<Batch>,
) -> Result<(), RequestError> {
    response.print(node, |batch| line(&batch))?;
    if node.json {
        return Ok(());
    }

    let Batch { id, tenant_id, action, counts, dry_run, .. } = response.read()?;
    let of_tenant = format!("--tenant={}", tenant(&tenant_id));
    for (outcome, count) in [(ItemOutcome::Skipped, counts.skipped), (ItemOutcome::Refused, counts.refused)] {
        if count == 0 {
            continue;
        }

        for example in examples(node, &id, outcome).await? {
            print(&format!("  {}", item_line(example)));
        }
        if count > EXAMPLES_MAX as u64 {
            print(&format!(
                "  `batch items {id} --outcome {} {of_tenant}` lists all {count}",
                outcome_name(outcome)
            ));
        }
    }

    if dry_run && action == ActionName::Migrate {
        warn_of_different_states(node, &id).await?;
    }
    if dry_run {
        print(&format!("Nothing was changed. `--from-batch {id} {of_tenant}` selects the same items."));
    }
    Ok(())
}

/// Compares the histories of the first instances with the current manifest. For all instances that would take too long.
async fn warn_of_different_states(node: &NodeArguments, id: &BatchId) -> Result<(), RequestError> {
    for ListedItem { id, .. } in examples(node, id, ItemOutcome::Done).await? {
        let ItemId::Instance { saga, correlation } = id else { continue };
        let path = [saga.as_str(), correlation.as_str()];
        let preview: NodeResponse<MigrationPreview> =
            match call(node, Operation::SagaPreviewMigration, &path, &()).await {
                // The caller may not see the instance, or it has changed.
                Err(RequestError::Refused { .. }) => continue,
                preview => preview?,
            };

        let fields = preview.read()?.different_state.join(", ");
        if !fields.is_empty() {
            let name = format!("{saga} {}", cell(correlation.as_str()));
            print(&format!(
                "  warning: for {name}, the current manifest expects other values in {}",
                cell(&fields)
            ));
            print("  Unless `migrate` sets them, a program that reads them may fail.");
            break;
        }
    }
    Ok(())
}

/// The first items with an outcome. A page can be empty although more follow.
async fn examples(
    node: &NodeArguments,
    id: &BatchId,
    outcome: ItemOutcome,
) -> Result<Vec<ListedItem>, RequestError> {
    let mut examples = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next.filter(|_| examples.len() < EXAMPLES_MAX) {
        let query = ItemsQuery { outcome: Some(outcome), after, limit: Some(EXAMPLES_MAX - examples.len()) };
        let page: NodeResponse<ItemsPage> =
            call(node, routes(id.kind()).items, &[id.as_str()], &query).await?;

        let page = page.read()?;
        examples.extend(page.items);
        next = page.next;
    }
    Ok(examples)
}
