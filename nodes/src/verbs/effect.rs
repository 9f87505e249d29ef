//! `cloudlysis effect`: inspects, retries and settles effects through `/admin` of a running node.

use super::output::{Table, cell, tenant};
use super::request::{self, Kind, PAGE, RequestError, call, for_each};
use super::response::NodeResponse;
use super::{VerbError, print, progress};
use crate::cli::{Effect, EffectStage, NodeArguments, Outcome, ReasonArgument, RetriedEffects};
use cloudlysis_backends::admin::messages::effects::{
    ChangedEffect, EffectState, EffectsPage, EffectsQuery, Intervention, ListedEffect, OperationBody,
    ShownEffect, outcome_name,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::effect::OperatorAction;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::wire::envelope::{EffectOutcome, SagaRef};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use futures_util::StreamExt;
use serde_json::{Value, json};

pub(super) async fn run(command: Effect) -> Result<(), VerbError> {
    match command {
        Effect::Ls { node, effect, stage } => {
            let mut table = Table::new(columns("TENANT", "EFFECT", "COMMAND", "STATE", "DETAILS"));
            let stage = stage.map(|stage| match stage {
                EffectStage::Open => Stage::Open,
                EffectStage::Parked => Stage::NeedsAttention,
                EffectStage::Settled => Stage::Settled,
            });
            list(&node, effect.as_deref(), stage, |effect| effect.print_row(&node, &mut table, row)).await
        }
        Effect::Show { node, id } => {
            let effect: NodeResponse<ShownEffect> = call(&node, Operation::EffectShow, &[&id], &()).await?;
            print(&if node.json { effect.to_string() } else { format!("{effect:#}") });
            Ok(())
        }
        Effect::Retry { node, which, may_repeat, because: ReasonArgument { reason } } => {
            let body = OperationBody { reason, may_repeat, ..OperationBody::default() };
            let RetriedEffects { ids, parked, effect } = which;
            if parked {
                retry_parked(&node, effect.as_deref(), &body).await
            } else {
                retry(&node, &ids, &body).await
            }
        }
        Effect::Migrate { node, id, force, because: ReasonArgument { reason } } => {
            let body = OperationBody { reason, force, ..OperationBody::default() };
            let response = call(&node, Operation::EffectMigrate, &[&id], &body).await?;
            Ok(print_changed(&node, &id, &response, |changed| {
                format!("{id} has the current definition{}", if changed { "" } else { " (unchanged)" })
            })?)
        }
        Effect::Settle { node, id, outcome, payload, because: ReasonArgument { reason } } => {
            settle(&node, &id, outcome, payload.as_deref(), reason).await
        }
    }
}

async fn retry(node: &NodeArguments, ids: &[String], body: &OperationBody) -> Result<(), VerbError> {
    for id in ids {
        let response = call(node, Operation::EffectRetry, &[id], body).await?;
        print_changed(node, id, &response, |changed| {
            if changed { format!("{id} is retried") } else { format!("{id} is open (unchanged)") }
        })?;
    }
    Ok(())
}

async fn settle(
    node: &NodeArguments,
    id: &str,
    outcome: Outcome,
    payload: Option<&str>,
    reason: String,
) -> Result<(), VerbError> {
    let outcome = outcome_name(match outcome {
        Outcome::Succeeded => EffectOutcome::Succeeded,
        Outcome::Failed => EffectOutcome::Failed,
    });
    let payload = payload.map(request::payload).transpose()?;
    let body =
        OperationBody { reason, outcome: Some(outcome.to_owned()), payload, ..OperationBody::default() };

    let response = call(node, Operation::EffectSettle, &[id], &body).await?;
    print_changed(node, id, &response, |changed| {
        let unchanged = if changed { "" } else { " (unchanged)" };
        format!("{id} is settled as {outcome}{unchanged}")
    })?;
    Ok(())
}

/// Prints the response to an operation, and its warning. `text` describes whether the effect has changed.
fn print_changed(
    node: &NodeArguments,
    id: &str,
    response: &NodeResponse<ChangedEffect>,
    text: impl FnOnce(bool) -> String,
) -> Result<(), RequestError> {
    // With `--json` the closure is not called: the warning is a part of the printed answer.
    let mut warning = None;
    response.print(node, |effect| {
        warning = effect.warning;
        text(effect.changed)
    })?;
    if let Some(warning) = warning {
        warn(id, &warning);
    }
    Ok(())
}

fn warn(id: &str, warning: &str) {
    progress(&format!("warning: {id}: {warning}"));
}

/// Calls `visit` for each effect in the ledger that matches.
async fn list(
    node: &NodeArguments,
    effect: Option<&str>,
    stage: Option<Stage>,
    mut visit: impl FnMut(NodeResponse<ListedEffect>) -> Result<(), RequestError>,
) -> Result<(), VerbError> {
    let query = |after| {
        let effect = effect.map(str::to_owned);
        EffectsQuery { effect, stage, newest_first: false, after, limit: Some(PAGE) }
    };
    let mut is_empty = true;
    for_each::<EffectsPage<NodeResponse<ListedEffect>>, _>(
        node,
        Operation::EffectList,
        &[],
        query,
        |effect| {
            is_empty = false;
            visit(effect)
        },
    )
    .await?;

    // The list may be empty because the name is mistyped.
    if is_empty && let Some(effect) = effect {
        request::check_exists(node, Kind::Effect, effect).await?;
    }
    Ok(())
}

/// The maximum number of requests in flight. The node stores them together.
const IN_FLIGHT_MAX: usize = 32;
/// The progress is printed after so many effects.
const PROGRESS_EVERY: usize = 500;

/// Retries the effects that need manual action now. Some effects are not retried, but listed with the reason: those that
/// may already have been carried out, if their delivery is at most once, and those that no saga waits for any more.
async fn retry_parked(
    node: &NodeArguments,
    effect: Option<&str>,
    body: &OperationBody,
) -> Result<(), VerbError> {
    let mut report = RetryReport::default();
    let parked = find_parked(node, effect, &mut report).await?;

    let mut responses = futures_util::stream::iter(&parked)
        .map(|(tenant, id)| async move { (id, tenant, retry_of_tenant(node, tenant, id, body).await) })
        .buffered(IN_FLIGHT_MAX)
        .enumerate();
    while let Some((index, (id, tenant, response))) = responses.next().await {
        if let Err(error) = report.record(node, tenant, id, response) {
            progress(&format!("{index} of {} processed; repeat the command for the others", parked.len()));
            return Err(error.into());
        }
        if (index + 1) % PROGRESS_EVERY == 0 {
            progress(&format!("{} of {}", index + 1, parked.len()));
        }
    }

    report.print(node);
    Ok(())
}

/// The effects to retry. Those that no saga waits for are added to the report instead.
async fn find_parked(
    node: &NodeArguments,
    effect: Option<&str>,
    report: &mut RetryReport,
) -> Result<Vec<(TenantId, CommandId)>, VerbError> {
    let mut parked = Vec::new();
    list(node, effect, Some(Stage::NeedsAttention), |effect| {
        let ListedEffect { effect: EffectState { tenant_id, command_id, .. }, abandoned, .. } =
            effect.read()?;
        let Some(reason) = abandoned else {
            parked.push((tenant_id, command_id));
            return Ok(());
        };

        if !node.json {
            print(&format!("{command_id} is skipped: {reason}"));
        }
        report.skipped.push(json!({ "tenant_id": tenant_id, "command_id": command_id, "detail": reason }));
        Ok(())
    })
    .await?;
    Ok(parked)
}

async fn retry_of_tenant(
    node: &NodeArguments,
    tenant: &TenantId,
    id: &CommandId,
    body: &OperationBody,
) -> Result<ChangedEffect, RequestError> {
    call(&node.of_tenant(tenant.in_requests()), Operation::EffectRetry, &[id.as_str()], body).await?.read()
}

/// The results of `effect retry --parked`.
#[derive(Default)]
struct RetryReport {
    retried: usize,
    refused: Vec<Value>,
    warned: Vec<Value>,
    skipped: Vec<Value>,
}

impl RetryReport {
    /// Returns the error of the response, unless it concerns only this effect.
    fn record(
        &mut self,
        node: &NodeArguments,
        tenant: &TenantId,
        id: &CommandId,
        response: Result<ChangedEffect, RequestError>,
    ) -> Result<(), RequestError> {
        match response {
            Ok(ChangedEffect { warning, .. }) => {
                self.retried += 1;
                if let Some(warning) = warning {
                    if !node.json {
                        warn(id.as_str(), &warning);
                    }
                    self.warned.push(json!({ "tenant_id": tenant, "command_id": id, "warning": warning }));
                }
            }
            // The node does not find this effect, or refuses to retry it. The others can still be retried.
            Err(RequestError::Refused { status: 404 | 409, detail, .. }) => {
                if !node.json {
                    print(&format!("{id} is not retried: {detail}"));
                }
                self.refused.push(json!({ "tenant_id": tenant, "command_id": id, "detail": detail }));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn print(&self, node: &NodeArguments) {
        let Self { retried, refused, warned, skipped } = self;
        if node.json {
            let report =
                json!({ "retried": retried, "refused": refused, "warned": warned, "left_out": skipped });
            print(&report.to_string());
            return;
        }

        let skipped = match skipped.len() {
            0 => String::new(),
            count => format!(", {count} skipped: `effect retry ID` retries one of them"),
        };
        print(&format!("{retried} retried, {} not retried{skipped}", refused.len()));
    }
}

pub(super) fn attempts_text(attempts: u32, ambiguous: u32) -> String {
    let unit = if attempts == 1 { "attempt" } else { "attempts" };
    format!("{attempts} {unit}, {ambiguous} without a response")
}

/// An effect on one line.
fn row(ListedEffect { effect, .. }: ListedEffect) -> String {
    let state = match (effect.outcome, effect.stage) {
        (Some(outcome), _) => outcome_name(outcome),
        (None, Stage::Open) => "open",
        (None, Stage::NeedsAttention) => "parked",
        (None, Stage::Settled) => "settled",
    };

    let since = effect.since;
    let mut details = format!("since {since} · {}", attempts_text(effect.attempts, effect.ambiguous));
    if let Some(job) = effect.job {
        details.push_str(&format!(" · {job}"));
    }
    if effect.in_doubt {
        details.push_str(" · in doubt: may have been carried out");
    }
    if let Some(SagaRef { saga, correlation, .. }) = effect.saga {
        details.push_str(&format!(" · for {saga} {}", cell(correlation.as_str())));
    }
    if let Some(reason) = effect.reason {
        details.push_str(&format!(" · {reason}"));
    }
    if let Some(last) = effect.last {
        details.push_str(&format!(" · last: {last}"));
    }
    if let Some(Intervention { verb, reason, .. }) = effect.intervention {
        let verb = match verb {
            OperatorAction::Retried => "retried",
            OperatorAction::Settled => "settled",
        };
        details.push_str(&format!(" · {verb} by an operator: {reason}"));
    }

    let command_id = effect.command_id.as_str();
    columns(tenant(&effect.tenant_id), effect.effect.as_str(), command_id, state, &details)
}

fn columns(tenant: &str, effect: &str, command: &str, state: &str, details: &str) -> String {
    format!("{tenant:<16} {effect:<24} {command:<46} {state:<10} {details}")
}
