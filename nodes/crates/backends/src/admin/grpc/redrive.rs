//! Operations on dead letters: conversion between the admin API and gRPC messages.

use super::{tenant, wire};
use crate::admin::redrive::{self, NamedSelection, Redrive};
use cloudlysis_core::dead_letters::operate::{DeadLetterResult, Verb};
use cloudlysis_core::dead_letters::selection::{Selection, SelectionState, StepDoneByHand};
use cloudlysis_process::admin_error::{AdminError, Kind};
use wire::selection;

fn wire_selection(NamedSelection { id, selection }: NamedSelection) -> wire::Selection {
    let Selection { tenant_id, reason, selected_at, doing, .. } = selection;
    let doing = match doing {
        SelectionState::Waiting => selection::Doing::Waiting(selection::Waiting {}),
        SelectionState::Replaying { per_second, migrate } => {
            selection::Doing::Replaying(selection::Replaying { per_second, migrate })
        }
        SelectionState::Discarding => selection::Doing::Discarding(selection::Discarding {}),
        SelectionState::Ended { ended_at } => {
            selection::Doing::Ended(selection::Ended { ended_at_ms: ended_at.as_ms() })
        }
    };

    wire::Selection {
        selection: id.to_string(),
        tenant_id: tenant_id.map(|id| id.to_string()),
        reason,
        selected_at_ms: selected_at.as_ms(),
        doing: Some(doing),
        keys: selection.keys,
        left: selection.left,
        released: selection.released,
        failed: selection.failed,
        given_back: selection.given_back,
        applied: selection.applied,
        in_flight: selection.in_flight,
        returned: selection.returned,
        superseded: selection.superseded,
        discarded: selection.discarded,
        by_hand: selection.by_hand,
        by_hand_first: selection.by_hand_first.into_iter().map(wire_step).collect(),
    }
}

fn wire_step(StepDoneByHand { tenant_id, saga, correlation, work }: StepDoneByHand) -> wire::StepByHand {
    wire::StepByHand {
        tenant_id: tenant_id.to_string(),
        saga: saga.to_string(),
        correlation: correlation.to_string(),
        work: work.to_string(),
    }
}

pub(super) fn list(
    redrive: &Redrive,
    request: wire::ListSelectionsRequest,
) -> Result<wire::ListSelectionsResponse, AdminError> {
    let selections = redrive.list(tenant(request.tenant_id)?.as_ref())?;
    Ok(wire::ListSelectionsResponse { selections: selections.into_iter().map(wire_selection).collect() })
}

pub(super) fn show(
    redrive: &Redrive,
    request: wire::ShowSelectionRequest,
) -> Result<wire::ShowSelectionResponse, AdminError> {
    let id = redrive::selection(&request.selection)?;
    let selection = redrive.show(tenant(request.tenant_id)?.as_ref(), id)?;
    Ok(wire::ShowSelectionResponse { selection: Some(wire_selection(selection)) })
}

/// The machine returned the result of another kind of operation. This is a bug.
fn unexpected_result() -> AdminError {
    AdminError::new(
        Kind::Failed,
        "unexpected_answer",
        "the machine returned the result of another kind of operation",
    )
}

/// Performs an operation whose result is a selection. Without `tenant_id`, it is for all tenants.
async fn change_selection(
    redrive: &Redrive,
    tenant_id: Option<String>,
    verb: Verb,
) -> Result<wire::ChangeSelectionResponse, AdminError> {
    match redrive.change_dead_letters(tenant(tenant_id)?, verb).await? {
        DeadLetterResult::Selection { id, selection, changed, next } => Ok(wire::ChangeSelectionResponse {
            selection: Some(wire_selection(NamedSelection { id, selection })),
            changed,
            next: next.unwrap_or_default(),
        }),
        DeadLetterResult::Key { .. } => Err(unexpected_result()),
    }
}

/// Performs an operation on one message of a blocked key: a skip or an edit. Without `tenant_id`, it is for all tenants.
async fn change_key(
    redrive: &Redrive,
    tenant_id: Option<String>,
    verb: Verb,
) -> Result<wire::ChangeKeyResponse, AdminError> {
    match redrive.change_dead_letters(tenant(tenant_id)?, verb).await? {
        DeadLetterResult::Key { key, messages, changed } => {
            Ok(wire::ChangeKeyResponse { key: key.display(), messages, changed })
        }
        DeadLetterResult::Selection { .. } => Err(unexpected_result()),
    }
}

pub(super) async fn select(
    redrive: &Redrive,
    request: wire::SelectDeadLettersRequest,
) -> Result<wire::ChangeSelectionResponse, AdminError> {
    let wire::SelectDeadLettersRequest { tenant_id, group, key, after, reason } = request;
    change_selection(redrive, tenant_id, redrive::select(group, key.as_deref(), after, &reason)?).await
}

pub(super) async fn replay(
    redrive: &Redrive,
    request: wire::ReplaySelectionRequest,
) -> Result<wire::ChangeSelectionResponse, AdminError> {
    let wire::ReplaySelectionRequest { tenant_id, selection, per_second, migrate } = request;
    change_selection(redrive, tenant_id, redrive::replay(&selection, per_second, migrate)?).await
}

pub(super) async fn discard(
    redrive: &Redrive,
    request: wire::DiscardSelectionRequest,
) -> Result<wire::ChangeSelectionResponse, AdminError> {
    let selection = redrive::selection(&request.selection)?;
    change_selection(redrive, request.tenant_id, Verb::Discard { selection }).await
}

pub(super) async fn unselect(
    redrive: &Redrive,
    request: wire::UnselectRequest,
) -> Result<wire::ChangeSelectionResponse, AdminError> {
    let selection = redrive::selection(&request.selection)?;
    change_selection(redrive, request.tenant_id, Verb::Unselect { selection }).await
}

pub(super) async fn skip(
    redrive: &Redrive,
    request: wire::SkipDeadLetterRequest,
) -> Result<wire::ChangeKeyResponse, AdminError> {
    let wire::SkipDeadLetterRequest { tenant_id, key, position, reason } = request;
    change_key(redrive, tenant_id, redrive::skip(&key, position, &reason)?).await
}

pub(super) async fn edit(
    redrive: &Redrive,
    request: wire::EditDeadLetterRequest,
) -> Result<wire::ChangeKeyResponse, AdminError> {
    let wire::EditDeadLetterRequest { tenant_id, key, position, payload, reason } = request;
    change_key(redrive, tenant_id, redrive::edit(&key, position, payload, &reason)?).await
}
