//! `cloudlysis batch`: starts, shows and stops batches through `/admin` of a running node.
//!
//! The node carries out a batch by itself. The verb only waits for the end, and can be interrupted.

mod report;

use super::output::tenant;
use super::request::{
    self, Kind, PAGE, RequestError, call, call_with, check_exists, for_each, with_idempotency_key,
};
use super::response::NodeResponse;
use super::{VerbError, exit, progress};
use crate::cli::{
    self, BatchOptions, EffectBatch, InstanceBatch, NamedBatch, NodeArguments, RestartStep, UnsettledStage,
};
use cloudlysis_backends::admin::messages::PageRequest;
use cloudlysis_backends::admin::messages::batches::{
    Batch, BatchesPage, EffectsFilter, InstanceId, StartBody, StopBody,
};
use cloudlysis_backends::admin::messages::effects::{EffectsPage, EffectsQuery, outcome_name};
use cloudlysis_backends::admin::messages::sagas::{InstancesPage, InstancesQuery};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::batch::{BatchId, BatchState, ItemKind};
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::wire::id::{CommandId, TenantId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often the verb requests the state of a batch.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The progress is printed after so many requests.
const PROGRESS_EVERY: u32 = 10;

/// The operations for the batches of one kind.
struct Routes {
    list: Operation,
    show: Operation,
    items: Operation,
    stop: Operation,
}

const fn routes(kind: ItemKind) -> Routes {
    match kind {
        ItemKind::Saga => Routes {
            list: Operation::SagaBatchList,
            show: Operation::SagaBatchShow,
            items: Operation::SagaBatchItems,
            stop: Operation::SagaBatchStop,
        },
        ItemKind::Effect => Routes {
            list: Operation::EffectBatchList,
            show: Operation::EffectBatchShow,
            items: Operation::EffectBatchItems,
            stop: Operation::EffectBatchStop,
        },
    }
}

/// An action, and the arguments that only some actions have.
struct Action {
    operation: Operation,
    signal: Option<String>,
    payload: Option<Value>,
    outcome: Option<String>,
    may_repeat: bool,
    step: RestartStep,
}

impl Action {
    fn of(operation: Operation) -> Self {
        Self {
            operation,
            signal: None,
            payload: None,
            outcome: None,
            may_repeat: false,
            step: RestartStep::default(),
        }
    }
}

/// The part of a listed instance or effect that names its tenant.
#[derive(Deserialize)]
struct OfTenant {
    tenant_id: TenantId,
}

pub(super) async fn run(command: cli::Batch) -> Result<(), VerbError> {
    let parse = |payload: Option<String>| payload.as_deref().map(request::payload).transpose();

    match command {
        cli::Batch::Migrate(batch) => for_instances(Action::of(Operation::BatchMigrate), batch).await,
        cli::Batch::RetryStuck(batch) => for_instances(Action::of(Operation::BatchRetryStuck), batch).await,
        cli::Batch::Cancel(batch) => for_instances(Action::of(Operation::BatchCancel), batch).await,
        cli::Batch::Kill(batch) => for_instances(Action::of(Operation::BatchKill), batch).await,
        cli::Batch::Restart { step, batch } => {
            for_instances(Action { step, ..Action::of(Operation::BatchRestart) }, batch).await
        }
        cli::Batch::Pause(batch) => for_instances(Action::of(Operation::BatchPause), batch).await,
        cli::Batch::Resume(batch) => for_instances(Action::of(Operation::BatchResume), batch).await,
        cli::Batch::Signal { signal, payload, batch } => {
            let action = Action {
                signal: Some(signal),
                payload: parse(payload)?,
                ..Action::of(Operation::BatchSignal)
            };
            for_instances(action, batch).await
        }
        cli::Batch::Retry { may_repeat, batch } => {
            for_effects(Action { may_repeat, ..Action::of(Operation::BatchRetry) }, batch).await
        }
        cli::Batch::Settle { outcome, payload, batch } => {
            let outcome = Some(outcome_name(outcome.into()).to_owned());
            let action = Action { outcome, payload: parse(payload)?, ..Action::of(Operation::BatchSettle) };
            for_effects(action, batch).await
        }

        cli::Batch::Ls { node } => Ok(report::list(&node).await?),
        cli::Batch::Show { batch: NamedBatch { node, id }, wait: true } => finish(&[(node, id)]).await,
        cli::Batch::Show { batch: NamedBatch { node, id }, wait: false } => {
            Ok(report::summary(&node, &show(&node, &id).await?).await?)
        }
        cli::Batch::Items { batch: NamedBatch { node, id }, outcome } => {
            Ok(report::items(&node, &id, outcome).await?)
        }
        cli::Batch::Stop { batch: NamedBatch { node, id }, reason } => {
            let stopped = call(&node, routes(id.kind()).stop, &[id.as_str()], &StopBody { reason }).await?;
            Ok(stopped.print(&node, |batch: Batch| report::line(&batch))?)
        }
    }
}

async fn for_instances(action: Action, batch: InstanceBatch) -> Result<(), VerbError> {
    let node = batch.options.node.clone();
    let saga = batch.filter.saga.clone();
    let result = start_for_instances(action, batch).await;

    // The selection may be empty because the name is mistyped.
    if let (Err(VerbError::Request(RequestError::Refused { status: 404, .. })), Some(saga)) = (&result, saga)
    {
        check_exists(&node, Kind::Saga, &saga).await?;
    }
    result
}

async fn start_for_instances(action: Action, batch: InstanceBatch) -> Result<(), VerbError> {
    let InstanceBatch { ids, filter, options } = batch;
    let query = super::clock::query_at(&options.node, filter).await?;

    let mut tenants = tenants_of_earlier_batches(&options, ItemKind::Saga).await?;
    if options.all_tenants && options.from_batch.is_none() {
        let page = |after| InstancesQuery { after, limit: Some(PAGE), ..query.clone() };
        for_each::<InstancesPage<OfTenant>, _>(&options.node, Operation::SagaList, &[], page, |listed| {
            tenants.insert(listed.tenant_id);
            Ok(())
        })
        .await?;
    }

    if ids.is_empty() {
        let filter = (query != InstancesQuery::default()).then_some(query);
        return start(action, filter, None::<Vec<InstanceId>>, options, tenants).await;
    }

    let saga = query.saga.clone().unwrap_or_default();
    if (InstancesQuery { saga: None, ..query }) != InstancesQuery::default() {
        return Err(VerbError::Argument("ids of instances cannot be combined with a filter".to_owned()));
    }
    let ids = ids.into_iter().map(|correlation| InstanceId { saga: saga.clone(), correlation });
    start(action, None::<InstancesQuery>, Some(ids.collect()), options, tenants).await
}

async fn for_effects(action: Action, batch: EffectBatch) -> Result<(), VerbError> {
    let EffectBatch { ids, effect, stage, options } = batch;
    let stage = stage.map(|stage| match stage {
        UnsettledStage::Open => Stage::Open,
        UnsettledStage::Parked => Stage::NeedsAttention,
    });
    let filter = EffectsFilter { effect, stage };

    let mut tenants = tenants_of_earlier_batches(&options, ItemKind::Effect).await?;
    if options.all_tenants && options.from_batch.is_none() {
        tenants.extend(tenants_of_effects(&options.node, &filter).await?);
    }

    let filter = (filter != EffectsFilter::default()).then_some(filter);
    let ids = (!ids.is_empty()).then_some(ids);
    start(action, filter, ids, options, tenants).await
}

/// With `--all-tenants`, the tenants that have the batch in `--from-batch`, or one with the same `--key`. A repeated command
/// must find its batches, although their items no longer match.
async fn tenants_of_earlier_batches(
    options: &BatchOptions,
    kind: ItemKind,
) -> Result<BTreeSet<TenantId>, RequestError> {
    let key = options.key.as_deref().and_then(|key| CommandId::of_idempotency_key(key).ok());
    let of_key = key.map(|key| BatchId::derive(kind, &key).to_string());
    let ids = Vec::from_iter(of_key.iter().chain(&options.from_batch).map(String::as_str));

    let mut tenants = BTreeSet::new();
    if options.all_tenants && !ids.is_empty() {
        let page = |after| PageRequest { after, limit: None };
        for_each::<BatchesPage<Batch>, _>(&options.node, routes(kind).list, &[], page, |batch| {
            if ids.contains(&batch.id.as_str()) {
                tenants.insert(batch.tenant_id);
            }
            Ok(())
        })
        .await?;
    }
    Ok(tenants)
}

async fn tenants_of_effects(
    node: &NodeArguments,
    filter: &EffectsFilter,
) -> Result<BTreeSet<TenantId>, RequestError> {
    let mut tenants = BTreeSet::new();
    for stage in filter.stage.map_or_else(|| vec![Stage::Open, Stage::NeedsAttention], |stage| vec![stage]) {
        let page = |after| {
            let effect = filter.effect.clone();
            EffectsQuery { effect, stage: Some(stage), newest_first: false, after, limit: Some(PAGE) }
        };
        for_each::<EffectsPage<OfTenant>, _>(node, Operation::EffectList, &[], page, |listed| {
            tenants.insert(listed.tenant_id);
            Ok(())
        })
        .await?;
    }
    Ok(tenants)
}

/// The times of a filter, as options. A repeated request must be equal, and a duration would give other times.
fn times_of(filter: Option<&impl Serialize>) -> String {
    let filter = serde_json::to_value(filter).unwrap_or_default();
    let option = |name| Some(format!(" --{name} {}", filter.get(name)?.as_str()?));
    ["since", "until"].into_iter().filter_map(option).collect()
}

/// Starts one batch, or with `--all-tenants` one for each of `tenants`. Then waits for their end.
async fn start<F: Serialize, I: Serialize>(
    action: Action,
    filter: Option<F>,
    ids: Option<Vec<I>>,
    options: BatchOptions,
    tenants: BTreeSet<TenantId>,
) -> Result<(), VerbError> {
    let Action { operation, signal, payload, outcome, may_repeat, step } = action;
    let BatchOptions { node, all, from_batch, all_tenants, reason, dry_run, per_second, detach, key } =
        options;

    let selections = [filter.is_some(), ids.is_some(), all, from_batch.is_some()];
    if selections.into_iter().filter(|is_given| *is_given).count() != 1 {
        let detail = "select the items in one way: with a filter, with ids, with --all or with --from-batch";
        return Err(VerbError::Argument(detail.to_owned()));
    }

    let body = StartBody {
        filter,
        ids,
        all,
        batch: from_batch,
        reason,
        dry_run,
        per_second,
        signal,
        payload,
        outcome,
        may_repeat,
        from: step.from,
        despite: step.despite,
    };
    let key = key.unwrap_or_else(|| uuid::Uuid::now_v7().to_string());
    let nodes =
        if all_tenants { tenants.iter().map(|id| node.of_tenant(tenant(id))).collect() } else { vec![node] };

    let mut started = Vec::new();
    for node in nodes {
        let response =
            call_with(&node, operation, &[], &body, |request| with_idempotency_key(request, Some(&key)))
                .await;
        let response: NodeResponse<Batch> = match response {
            // The items of this tenant have stopped matching since they were listed.
            Err(RequestError::Refused { code, .. }) if all_tenants && code == "nothing_selected" => continue,
            Err(error) if error.exit_code() == exit::UNAVAILABLE || !started.is_empty() => {
                progress(&format!(
                    "a batch may have started; to repeat the command safely, use --key {key}{}",
                    times_of(body.filter.as_ref())
                ));
                return Err(error.into());
            }
            response => response?,
        };

        let batch = response.read()?;
        if detach {
            response.print(&node, |batch| report::line(&batch))?;
        } else if !node.json {
            progress(&report::line(&batch));
        }
        started.push((node, batch.id));
    }

    if started.is_empty() {
        let detail = "no tenant has a matching item".to_owned();
        return Err(RequestError::Refused { status: 404, code: "nothing_selected".to_owned(), detail }.into());
    }
    if detach { Ok(()) } else { finish(&started).await }
}

/// Waits for the end of these batches, and prints their results. Fails if one was stopped, or has refused items.
async fn finish(batches: &[(NodeArguments, BatchId)]) -> Result<(), VerbError> {
    let mut refused = 0;
    let mut left = 0;
    for (node, id) in batches {
        let response = wait_for_end(node, id).await?;
        report::summary(node, &response).await?;

        let batch = response.read()?;
        refused += batch.counts.refused;
        if batch.state == BatchState::Stopped {
            left += batch.items - batch.counts.total();
        }
    }
    if refused + left == 0 { Ok(()) } else { Err(VerbError::BatchIncomplete { refused, left }) }
}

async fn wait_for_end(node: &NodeArguments, id: &BatchId) -> Result<NodeResponse<Batch>, RequestError> {
    let mut polls: u32 = 0;
    loop {
        let response = show(node, id).await.inspect_err(|error| {
            if error.exit_code() == exit::UNAVAILABLE {
                let tenant =
                    node.tenant.as_ref().map(|tenant| format!(" --tenant={tenant}")).unwrap_or_default();
                progress(&format!("the batch goes on; to wait again, run `batch show {id} --wait{tenant}`"));
            }
        })?;
        let batch = response.read()?;
        if batch.state.has_ended() {
            return Ok(response);
        }

        polls += 1;
        if polls.is_multiple_of(PROGRESS_EVERY) && !node.json {
            progress(&report::line(&batch));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

async fn show(node: &NodeArguments, id: &BatchId) -> Result<NodeResponse<Batch>, RequestError> {
    call(node, routes(id.kind()).show, &[id.as_str()], &()).await
}
