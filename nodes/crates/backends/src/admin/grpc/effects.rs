//! Effects: conversion between the admin API and gRPC messages.

use super::{page, tenant, wire};
use crate::admin::effects::{AuditPage, Effects, Key, ListItem, UnknownCommands};
use crate::admin::fields;
use cloudlysis_core::effect::audit::{Counts, Doubtful, Verdict};
use cloudlysis_core::effect::operate::{EffectAfterCommand, Verb};
use cloudlysis_core::effect::queries::{EffectFilter, ListedEffect, Stage};
use cloudlysis_core::effect::{Intervention, LedgerRow, OperatorAction, Phase};
use cloudlysis_core::wire::envelope::{EffectOutcome, SagaRef};
use cloudlysis_process::admin_error::AdminError;

fn key(key: Option<wire::EffectKey>) -> Result<Key, AdminError> {
    let wire::EffectKey { tenant_id, command_id } = key.unwrap_or_default();
    Key::parse(fields::tenant(&tenant_id)?, &command_id)
}

/// Parses the number of an enum value.
fn parse_enum<T: TryFrom<i32>>(field: &str, value: i32) -> Result<T, AdminError> {
    T::try_from(value).map_err(|_| AdminError::invalid(field, format!("{value} is not a valid value")))
}

pub(super) const fn wire_stage(stage: Stage) -> wire::EffectStage {
    match stage {
        Stage::Open => wire::EffectStage::Open,
        Stage::NeedsAttention => wire::EffectStage::Parked,
        Stage::Settled => wire::EffectStage::Settled,
    }
}

const fn wire_outcome(outcome: EffectOutcome) -> wire::EffectOutcome {
    match outcome {
        EffectOutcome::Succeeded => wire::EffectOutcome::Succeeded,
        EffectOutcome::Failed => wire::EffectOutcome::Failed,
    }
}

pub(super) fn list(
    effects: &Effects,
    request: wire::ListEffectsRequest,
) -> Result<wire::ListEffectsResponse, AdminError> {
    let wire::ListEffectsRequest { tenant_id, effect, stage, after, limit } = request;
    let effect = Some(effect).filter(|name| !name.is_empty());
    let effect = effect.map(|name| fields::name("effect", &name)).transpose()?;
    let stage = match parse_enum("stage", stage)? {
        wire::EffectStage::Unspecified => None,
        wire::EffectStage::Open => Some(Stage::Open),
        wire::EffectStage::Parked => Some(Stage::NeedsAttention),
        wire::EffectStage::Settled => Some(Stage::Settled),
    };
    let filter = EffectFilter { tenant: tenant(tenant_id)?, effect, stage };
    let newest_first = false;
    let found = effects.list(&filter, newest_first, &page(after, limit))?;
    // A list omits the payloads. Unlike the response for one effect, it says whether an effect is abandoned.
    let listed = |ListItem { listed, abandoned, .. }| {
        let abandoned = abandoned.map(str::to_owned);
        wire::Effect { payload: None, abandoned, ..wire_effect(listed) }
    };
    let effects = found.items.into_iter().map(listed).collect();
    Ok(wire::ListEffectsResponse { effects, next: found.next.unwrap_or_default() })
}

pub(super) fn show(
    effects: &Effects,
    request: wire::ShowEffectRequest,
) -> Result<wire::ShowEffectResponse, AdminError> {
    Ok(wire::ShowEffectResponse { effect: Some(wire_effect(effects.show(key(request.key)?)?)) })
}

fn wire_effect(ListedEffect { tenant, command_id, row }: ListedEffect) -> wire::Effect {
    let job = row.job_status().map(|job| job.to_string());
    let LedgerRow {
        effect,
        phase,
        attempts,
        ambiguous,
        since,
        called_at: _,
        in_doubt,
        body_lost: _,
        last,
        intervention,
        failures: _,
        response: _,
        call,
        job: _,
        lease: _,
    } = row;

    let stage = wire_stage(phase.stage()).into();
    let (outcome, reason) = match phase {
        Phase::Open | Phase::Started { .. } => (None, None),
        Phase::Settled { outcome } => (Some(wire_outcome(outcome).into()), None),
        Phase::NeedsAttention { reason } => (None, Some(reason)),
    };
    let payload = call.as_ref().map(|call| serde_json::to_vec(&call.payload).expect("JSON values serialise"));
    let waiter =
        call.and_then(|call| call.saga).map(|SagaRef { saga, correlation, work }| wire::EffectWaiter {
            saga: saga.to_string(),
            correlation: correlation.to_string(),
            work: work.to_string(),
        });

    wire::Effect {
        key: Some(wire::EffectKey { tenant_id: tenant.to_string(), command_id: command_id.to_string() }),
        effect: effect.to_string(),
        stage,
        outcome,
        reason,
        attempts,
        ambiguous,
        since_ms: since.as_ms(),
        waiter,
        intervention: intervention.map(wire_intervention),
        payload,
        last,
        in_doubt,
        abandoned: None,
        job,
    }
}

fn wire_intervention(
    Intervention { verb, at, attempts: _, reason }: Intervention,
) -> wire::EffectIntervention {
    let verb = match verb {
        OperatorAction::Retried => wire::effect_intervention::Verb::Retried,
        OperatorAction::Settled => wire::effect_intervention::Verb::Settled,
    };
    wire::EffectIntervention { verb: verb.into(), at_ms: at.as_ms(), reason }
}

pub(super) async fn retry(
    effects: &Effects,
    request: wire::RetryEffectRequest,
) -> Result<wire::ChangeEffectResponse, AdminError> {
    let wire::RetryEffectRequest { key: effect_key, reason, may_repeat } = request;
    let reason = fields::reason(&reason)?;
    change(effects, key(effect_key)?, Verb::Retry { may_repeat, reason }).await
}

pub(super) async fn settle(
    effects: &Effects,
    request: wire::SettleEffectRequest,
) -> Result<wire::ChangeEffectResponse, AdminError> {
    let wire::SettleEffectRequest { key: effect_key, reason, outcome, payload } = request;
    let outcome = match parse_enum("outcome", outcome)? {
        wire::EffectOutcome::Succeeded => EffectOutcome::Succeeded,
        wire::EffectOutcome::Failed => EffectOutcome::Failed,
        wire::EffectOutcome::Unspecified => {
            return Err(AdminError::invalid("outcome", "it is required: succeeded or failed"));
        }
    };
    let json: &[u8] = if payload.is_empty() { b"{}" } else { &payload };
    let payload = fields::parsed("payload", serde_json::from_slice(json))?;
    change(effects, key(effect_key)?, Verb::Settle { outcome, payload, reason: fields::reason(&reason)? })
        .await
}

async fn change(effects: &Effects, key: Key, verb: Verb) -> Result<wire::ChangeEffectResponse, AdminError> {
    let EffectAfterCommand { effect, outcome, changed, warning } = effects.change_effect(key, verb).await?;
    let outcome = outcome.map(|outcome| wire_outcome(outcome).into());
    Ok(wire::ChangeEffectResponse { effect: effect.to_string(), outcome, changed, warning })
}

pub(super) fn audit(
    effects: &Effects,
    request: wire::AuditEffectsRequest,
) -> Result<wire::AuditEffectsResponse, AdminError> {
    let wire::AuditEffectsRequest { tenant_id, after } = request;
    let AuditPage { counts, doubtful, next } = effects.audit_ledger(tenant(tenant_id)?.as_ref(), &after)?;
    let counts =
        counts.into_iter().map(|(effect, counts)| (effect.to_string(), wire_counts(counts))).collect();
    let doubtful = doubtful.into_iter().map(wire_doubtful).collect();
    Ok(wire::AuditEffectsResponse { counts, doubtful, next: next.unwrap_or_default() })
}

fn wire_counts(counts: Counts) -> wire::EffectCounts {
    let Counts { once, maybe_twice, refused, maybe, never, by_hand, open } = counts;
    wire::EffectCounts { once, maybe_twice, refused, maybe, never, by_hand, open }
}

fn wire_doubtful(doubtful: Doubtful) -> wire::DoubtfulEffect {
    let Doubtful { tenant_id, effect, command_id, verdict, attempts, ambiguous, in_doubt, since, reason } =
        doubtful;
    let verdict = match verdict {
        Verdict::Once => wire::Verdict::Once,
        Verdict::MaybeTwice => wire::Verdict::MaybeTwice,
        Verdict::Refused => wire::Verdict::Refused,
        Verdict::Maybe => wire::Verdict::Maybe,
        Verdict::Never => wire::Verdict::Never,
        Verdict::ByHand => wire::Verdict::ByHand,
        Verdict::Open => wire::Verdict::Open,
    };
    wire::DoubtfulEffect {
        tenant_id: tenant_id.to_string(),
        effect: effect.to_string(),
        command_id: command_id.to_string(),
        verdict: verdict.into(),
        attempts,
        ambiguous,
        since_ms: since.as_ms(),
        reason,
        in_doubt,
    }
}

pub(super) async fn unknown(
    effects: &Effects,
    request: wire::FindUnknownEffectsRequest,
) -> Result<wire::FindUnknownEffectsResponse, AdminError> {
    let UnknownCommands { stored, unknown, subjects } =
        effects.find_unknown_commands(tenant(request.tenant_id)?.as_ref()).await?;
    Ok(wire::FindUnknownEffectsResponse { stored: stored as u64, unknown: unknown as u64, subjects })
}
