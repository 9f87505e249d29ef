//! The HTTP routes that show dead letters.

use super::{Sorted, query, tenant};
use crate::admin::dlq::DeadLetterReader;
use crate::admin::messages::PageRequest;
use crate::admin::messages::dead_letters::{GroupsPage, KeysPage, KeysQuery, Messages, MessagesQuery};
use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn list(
    State(dead_letters): State<DeadLetterReader>,
    page: Result<Query<KeysQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Sorted<KeysPage>, AdminError> {
    let KeysQuery { group, after, limit } = query(page)?;
    let page = dead_letters.list(tenant(&headers)?, group, &PageRequest { after, limit })?;
    Ok(Sorted(KeysPage { keys: page.items, next: page.next }))
}

pub(super) async fn groups(
    State(dead_letters): State<DeadLetterReader>,
    page: Result<Query<PageRequest>, QueryRejection>,
) -> Result<Sorted<GroupsPage>, AdminError> {
    let page = dead_letters.groups(&query(page)?)?;
    Ok(Sorted(GroupsPage { groups: page.items, next: page.next }))
}

pub(super) async fn messages(
    State(dead_letters): State<DeadLetterReader>,
    page: Result<Query<MessagesQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Json<Messages>, AdminError> {
    let MessagesQuery { key, from, limit } = query(page)?;
    Ok(Json(dead_letters.messages(tenant(&headers)?.as_ref(), &key, from, limit)?))
}
