//! The HTTP routes for operations on dead letters.

use super::{Sorted, parse_body, path, tenant, unknown_verb};
use crate::admin::messages::dead_letters::{
    ChangedKey, ChangedSelection, EditBody, NamedSelection, RunBody, SelectBody, Selections, SkipBody,
};
use crate::admin::redrive::{self, Redrive};
use crate::admin::verbs::{Object, Operation};
use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use cloudlysis_core::dead_letters::operate::{DeadLetterResult, Verb};
use cloudlysis_process::admin_error::AdminError;

/// The answer is a [`ChangedSelection`] or a [`ChangedKey`], depending on the operation.
async fn change_and_respond(
    redrive: &Redrive,
    headers: &HeaderMap,
    verb: Verb,
) -> Result<Response, AdminError> {
    Ok(match redrive.change_dead_letters(tenant(headers)?, verb).await? {
        DeadLetterResult::Selection { id, selection, changed, next } => {
            let selection = NamedSelection { id, selection };
            Sorted(ChangedSelection { selection, changed, next }).into_response()
        }
        DeadLetterResult::Key { key, messages, changed } => {
            Sorted(ChangedKey { key: key.display(), messages, changed }).into_response()
        }
    })
}

pub(super) async fn list(
    State(redrive): State<Redrive>,
    headers: HeaderMap,
) -> Result<Sorted<Selections>, AdminError> {
    let selections = redrive.list(tenant(&headers)?.as_ref())?;
    Ok(Sorted(Selections { selections }))
}

pub(super) async fn show(
    State(redrive): State<Redrive>,
    id: Result<Path<String>, PathRejection>,
    headers: HeaderMap,
) -> Result<Json<NamedSelection>, AdminError> {
    let id = redrive::selection(&path(id)?)?;
    Ok(Json(redrive.show(tenant(&headers)?.as_ref(), id)?))
}

pub(super) async fn select(
    State(redrive): State<Redrive>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, AdminError> {
    let SelectBody { group, key, after, reason } = parse_body(&body)?;
    change_and_respond(&redrive, &headers, redrive::select(group, key.as_deref(), after, &reason)?).await
}

pub(super) async fn post_verb(
    State(redrive): State<Redrive>,
    params: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, AdminError> {
    let (id, verb) = path(params)?;
    let RunBody { per_second, migrate } = parse_body(&body)?;

    let verb = match Object::Selection.operation(&verb) {
        Some(Operation::DlqReplay) => redrive::replay(&id, per_second, migrate)?,
        Some(Operation::DlqDiscard) => Verb::Discard { selection: redrive::selection(&id)? },
        Some(Operation::DlqUnselect) => Verb::Unselect { selection: redrive::selection(&id)? },
        Some(_) | None => {
            return Err(unknown_verb(&verb, "a selection can be replayed, discarded and unselected"));
        }
    };
    change_and_respond(&redrive, &headers, verb).await
}

pub(super) async fn skip(
    State(redrive): State<Redrive>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, AdminError> {
    let SkipBody { key, position, reason } = parse_body(&body)?;
    change_and_respond(&redrive, &headers, redrive::skip(&key, position, &reason)?).await
}

pub(super) async fn edit(
    State(redrive): State<Redrive>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, AdminError> {
    let EditBody { key, position, reason, payload } = parse_body(&body)?;
    change_and_respond(&redrive, &headers, redrive::edit(&key, position, payload.into_bytes(), &reason)?)
        .await
}
