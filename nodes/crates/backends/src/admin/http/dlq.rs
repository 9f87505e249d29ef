//! The HTTP routes that show dead letters.

use super::Sorted;
use super::request::Request;
use crate::admin::dlq::DeadLetterReader;
use crate::admin::messages::PageRequest;
use crate::admin::messages::dead_letters::{GroupsPage, KeysPage, KeysQuery, Messages, MessagesQuery};
use axum::Json;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn list(
    dead_letters: DeadLetterReader,
    request: Request,
) -> Result<Sorted<KeysPage>, AdminError> {
    let KeysQuery { group, after, limit } = request.query()?;
    let page = dead_letters.list(request.tenant()?, group, &PageRequest { after, limit })?;
    Ok(Sorted(KeysPage { keys: page.items, next: page.next }))
}

pub(super) async fn groups(
    dead_letters: DeadLetterReader,
    request: Request,
) -> Result<Sorted<GroupsPage>, AdminError> {
    let page = dead_letters.groups(&request.query()?)?;
    Ok(Sorted(GroupsPage { groups: page.items, next: page.next }))
}

pub(super) async fn messages(
    dead_letters: DeadLetterReader,
    request: Request,
) -> Result<Json<Messages>, AdminError> {
    let MessagesQuery { key, from, limit } = request.query()?;
    Ok(Json(dead_letters.messages(request.tenant()?.as_ref(), &key, from, limit)?))
}
