//! The HTTP routes for operations on effects. Times are in RFC 3339 format.

use super::{Sorted, parse_body, path, query, tenant, tenant_or_default, unknown_verb};
use crate::admin::effects::{Effects, Key, ListItem};
use crate::admin::fault::Fault;
use crate::admin::fields;
use crate::admin::messages::effects::{
    AuditPage, AuditQuery, Call, ChangedEffect, EffectState, EffectsPage, EffectsQuery, Intervention,
    ListedEffect, OperationBody, ShownEffect, UnknownCommands, outcome_name,
};
use crate::admin::messages::{PageRequest, Rfc3339};
use axum::body::Bytes;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use axum::{Json, Router};
use cloudlysis_core::effect::operate::{EffectAfterCommand, Verb};
use cloudlysis_core::effect::queries::{self, EffectFilter, Stage};
use cloudlysis_core::effect::{self, Phase};
use cloudlysis_core::wire::envelope::EffectOutcome;
use serde_json::json;
use std::borrow::Cow;

pub(super) fn router(effects: Effects) -> Router {
    Router::new()
        .route("/admin/runner/effects", get(audit))
        .route("/admin/runner/effects/unknown", get(unknown))
        .route("/admin/runner/effects/ledger", get(list))
        .route("/admin/runner/effects/ledger/{id}", get(show))
        .route("/admin/runner/effects/ledger/{id}/{verb}", post(operate))
        .with_state(effects)
}

async fn audit(
    State(effects): State<Effects>,
    page: Result<Query<AuditQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Json<AuditPage>, Fault> {
    let AuditQuery { after } = query(page)?;
    Ok(Json(effects.ledger(tenant(&headers)?.as_ref(), &after)?))
}

async fn unknown(State(effects): State<Effects>, headers: HeaderMap) -> Result<Json<UnknownCommands>, Fault> {
    Ok(Json(effects.unknown(tenant(&headers)?.as_ref()).await?))
}

async fn list(
    State(effects): State<Effects>,
    page: Result<Query<EffectsQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Sorted<EffectsPage>, Fault> {
    let EffectsQuery { effect, stage, newest_first, after, limit } = query(page)?;
    let effect = effect.map(|name| fields::name("effect", &name)).transpose()?;
    let filter = EffectFilter { tenant: tenant(&headers)?, effect, stage };
    let page = effects.list(&filter, newest_first, &PageRequest { after, limit })?;
    let listed = |ListItem { listed, abandoned }| {
        let abandoned = abandoned.map(Cow::Borrowed);
        ListedEffect { effect: EffectState { failures: Vec::new(), ..answer(listed).effect }, abandoned }
    };
    Ok(Sorted(EffectsPage { effects: page.items.into_iter().map(listed).collect(), next: page.next }))
}

fn answer(queries::ListedEffect { tenant, command_id, row }: queries::ListedEffect) -> ShownEffect {
    let stage = row.phase.stage();
    let (outcome, reason) = match row.phase {
        Phase::Open | Phase::Started { .. } => (None, None),
        Phase::Settled { outcome } => (Some(outcome), None),
        Phase::NeedsAttention { reason } => (None, Some(reason)),
    };
    let (saga, call) = match row.call {
        Some(effect::Call { saga, payload, context, .. }) => {
            (saga, Some(Call { payload, correlation_id: context.correlation_id }))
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
    };
    ShownEffect { effect, call }
}

async fn show(
    State(effects): State<Effects>,
    id: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
) -> Result<Sorted<ShownEffect>, Fault> {
    Ok(Sorted(answer(effects.show(Key::parse(tenant_or_default(&headers)?, &path(id)?)?)?)))
}

fn verb(name: &str, body: &Bytes) -> Result<Verb, Fault> {
    let OperationBody { reason, may_repeat, outcome, payload } = parse_body(body)?;
    let reason = || fields::reason(&reason);
    match name {
        "retry" => Ok(Verb::Retry { may_repeat, reason: reason()? }),
        "settle" => {
            let outcome = [EffectOutcome::Succeeded, EffectOutcome::Failed]
                .into_iter()
                .find(|known| outcome.as_deref() == Some(outcome_name(*known)))
                .ok_or_else(|| Fault::invalid("outcome", "expected `succeeded` or `failed`"))?;
            Ok(Verb::Settle { outcome, payload: payload.unwrap_or_else(|| json!({})), reason: reason()? })
        }
        _ => Err(unknown_verb(name, "an operator can retry and settle")),
    }
}

async fn operate(
    State(effects): State<Effects>,
    params: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Sorted<ChangedEffect>, Fault> {
    let (id, name) = path(params)?;
    let key = Key::parse(tenant_or_default(&headers)?, &id)?;
    let EffectAfterCommand { effect, outcome, changed, warning } =
        effects.operate(key, verb(&name, &body)?).await?;
    let stage = if outcome.is_some() { Stage::Settled } else { Stage::Open };
    Ok(Sorted(ChangedEffect { effect, stage, outcome, changed, warning }))
}
