//! The HTTP routes for operations on effects. Times are in RFC 3339 format.

use super::request::Request;
use super::{Sorted, unknown_verb};
use crate::admin::effects::{Effects, Key, ListItem};
use crate::admin::fields;
use crate::admin::messages::effects::{
    AuditPage, AuditQuery, Call, ChangedEffect, EffectDetails, EffectState, EffectsPage, EffectsQuery,
    Intervention, ListedEffect, OperationBody, ShownEffect, UnknownCommands,
};
use crate::admin::messages::{PageRequest, Rfc3339};
use crate::admin::verbs::{Object, Operation};
use axum::Json;
use cloudlysis_core::effect::operate::{EffectAfterCommand, Verb};
use cloudlysis_core::effect::queries::{self, EffectFilter, Stage};
use cloudlysis_core::effect::{self, Phase};
use cloudlysis_core::manifest::App;
use cloudlysis_process::admin_error::AdminError;
use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;

pub(super) async fn audit(effects: Effects, request: Request) -> Result<Json<AuditPage>, AdminError> {
    let AuditQuery { after } = request.query()?;
    Ok(Json(effects.audit_ledger(request.tenant()?.as_ref(), &after)?))
}

pub(super) async fn unknown(effects: Effects, request: Request) -> Result<Json<UnknownCommands>, AdminError> {
    Ok(Json(effects.find_unknown_commands(request.tenant()?.as_ref()).await?))
}

pub(super) async fn list(effects: Effects, request: Request) -> Result<Sorted<EffectsPage>, AdminError> {
    let EffectsQuery { effect, stage, newest_first, after, limit } = request.query()?;
    let effect = effect.map(|name| fields::name("effect", &name)).transpose()?;
    let filter = EffectFilter { tenant: request.tenant()?, effect, stage };
    let page = effects.list(&filter, newest_first, &PageRequest { after, limit })?;

    let app = Arc::clone(&effects.application.borrow().app);

    // A list shows neither the call nor the failed attempts.
    let listed = |ListItem { listed, abandoned }| {
        let abandoned = abandoned.map(Cow::Borrowed);
        let needs_may_repeat = needs_may_repeat(&app, &listed.row);
        ListedEffect {
            effect: EffectState { failures: Vec::new(), ..shown_effect(listed).effect },
            abandoned,
            needs_may_repeat,
        }
    };
    Ok(Sorted(EffectsPage { effects: page.items.into_iter().map(listed).collect(), next: page.next }))
}

fn needs_may_repeat(app: &App, row: &effect::LedgerRow) -> bool {
    app.effects.get(&row.effect).is_some_and(|definition| row.risk_of_retry(definition).is_some())
}

fn shown_effect(queries::ListedEffect { tenant, command_id, row }: queries::ListedEffect) -> ShownEffect {
    let stage = row.phase.stage();
    let job = row.job_status();
    let (outcome, reason) = match row.phase {
        Phase::Open | Phase::Started { .. } => (None, None),
        Phase::Settled { outcome } => (Some(outcome), None),
        Phase::NeedsAttention { reason } => (None, Some(reason)),
    };
    let (saga, call) = match row.call {
        Some(effect::Call { saga, payload, context, progress, .. }) => {
            (saga, Some(Call { payload, correlation_id: context.correlation_id, progress }))
        }
        None => (None, None),
    };
    let intervention = row.intervention.map(|action| Intervention {
        verb: action.verb,
        at: Rfc3339(action.at),
        reason: action.reason,
    });

    let effect = EffectState {
        tenant_id: tenant,
        command_id,
        effect: row.effect,
        stage,
        outcome,
        reason,
        attempts: row.attempts,
        ambiguous: row.ambiguous,
        in_doubt: row.in_doubt,
        since: Rfc3339(row.since),
        last: row.last,
        failures: row.failures,
        saga,
        intervention,
        job,
    };
    ShownEffect { effect, call }
}

pub(super) async fn show(effects: Effects, request: Request) -> Result<Sorted<EffectDetails>, AdminError> {
    let key = Key::parse(request.tenant_or_default()?, request.id()?)?;
    let effect = effects.show(key)?;
    let exchange = effects.exchange(effect.clone()).await?;
    Ok(Sorted(EffectDetails { shown: shown_effect(effect), exchange }))
}

/// The operation that `name`, the last segment of the path, asks for. Its arguments are in the body.
fn verb(name: &str, request: &Request) -> Result<Verb, AdminError> {
    let OperationBody { reason, may_repeat, force, outcome, payload } = request.body()?;
    let reason = || fields::reason(&reason);

    match Object::Effect.operation(name) {
        Some(Operation::EffectRetry) => Ok(Verb::Retry { may_repeat, reason: reason()? }),
        Some(Operation::EffectMigrate) => Ok(Verb::Migrate { force, reason: reason()? }),
        Some(Operation::EffectSettle) => {
            let outcome = fields::outcome(outcome.as_deref())?;
            Ok(Verb::Settle { outcome, payload: payload.unwrap_or_else(|| json!({})), reason: reason()? })
        }
        Some(_) | None => Err(unknown_verb(name, "an operator can retry, migrate and settle")),
    }
}

pub(super) async fn post_verb(
    effects: Effects,
    request: Request,
) -> Result<Sorted<ChangedEffect>, AdminError> {
    let [id, name] = request.path()?;
    let key = Key::parse(request.tenant_or_default()?, id)?;
    let EffectAfterCommand { effect, outcome, changed, warning } =
        effects.change_effect(key, verb(name, &request)?).await?;

    // Only a settled effect has an outcome. After a retry the effect is open again.
    let stage = if outcome.is_some() { Stage::Settled } else { Stage::Open };
    Ok(Sorted(ChangedEffect { effect, stage, outcome, changed, warning }))
}
