//! The HTTP routes for operations on dead letters.

use super::request::Request;
use super::{Sorted, unknown_verb};
use crate::admin::messages::dead_letters::{
    ChangedKey, ChangedSelection, EditBody, NamedSelection, RunBody, SelectBody, Selections, SkipBody,
};
use crate::admin::redrive::{self, Redrive};
use crate::admin::verbs::{Object, Operation};
use axum::Json;
use axum::response::{IntoResponse, Response};
use cloudlysis_core::dead_letters::operate::{DeadLetterResult, Verb};
use cloudlysis_process::admin_error::AdminError;

/// The response is a [`ChangedSelection`] or a [`ChangedKey`], depending on the operation.
async fn change_and_respond(
    redrive: &Redrive,
    request: &Request,
    verb: Verb,
) -> Result<Response, AdminError> {
    Ok(match redrive.change_dead_letters(request.tenant()?, verb).await? {
        DeadLetterResult::Selection { id, selection, changed, next } => {
            let selection = NamedSelection { id, selection };
            Sorted(ChangedSelection { selection, changed, next }).into_response()
        }
        DeadLetterResult::Key { key, messages, changed } => {
            Sorted(ChangedKey { key: key.display(), messages, changed }).into_response()
        }
    })
}

pub(super) async fn list(redrive: Redrive, request: Request) -> Result<Sorted<Selections>, AdminError> {
    let selections = redrive.list(request.tenant()?.as_ref())?;
    Ok(Sorted(Selections { selections }))
}

pub(super) async fn show(redrive: Redrive, request: Request) -> Result<Json<NamedSelection>, AdminError> {
    let id = redrive::selection(request.id()?)?;
    Ok(Json(redrive.show(request.tenant()?.as_ref(), id)?))
}

pub(super) async fn select(redrive: Redrive, request: Request) -> Result<Response, AdminError> {
    let SelectBody { group, key, after, reason } = request.body()?;
    change_and_respond(&redrive, &request, redrive::select(group, key.as_deref(), after, &reason)?).await
}

pub(super) async fn post_verb(redrive: Redrive, request: Request) -> Result<Response, AdminError> {
    let [id, verb] = request.path()?;
    let RunBody { per_second, migrate } = request.body()?;

    let verb = match Object::Selection.operation(verb) {
        Some(Operation::DlqReplay) => redrive::replay(id, per_second, migrate)?,
        Some(Operation::DlqDiscard) => Verb::Discard { selection: redrive::selection(id)? },
        Some(Operation::DlqUnselect) => Verb::Unselect { selection: redrive::selection(id)? },
        Some(_) | None => {
            return Err(unknown_verb(verb, "a selection can be replayed, discarded and unselected"));
        }
    };
    change_and_respond(&redrive, &request, verb).await
}

pub(super) async fn skip(redrive: Redrive, request: Request) -> Result<Response, AdminError> {
    let SkipBody { key, position, reason } = request.body()?;
    change_and_respond(&redrive, &request, redrive::skip(&key, position, &reason)?).await
}

pub(super) async fn edit(redrive: Redrive, request: Request) -> Result<Response, AdminError> {
    let EditBody { key, position, reason, payload } = request.body()?;
    change_and_respond(&redrive, &request, redrive::edit(&key, position, payload.into_bytes(), &reason)?)
        .await
}
