//! The HTTP routes that show events.

use super::request::Request;
use crate::admin::events::{EventFilter, Events, EventsPage, RecordDetails, Start, WAIT_MAX};
use crate::admin::fields;
use axum::Json;
use cloudlysis_core::wire::id::EntityId;
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::Deserialize;
use std::time::Duration;

/// The query parameters of a page of events.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct EventsQuery {
    aggregate: Option<String>,
    id: Option<String>,
    /// Then `after` continues with earlier events.
    newest_first: bool,
    after: Option<u64>,
    since_ms: Option<u64>,
    limit: Option<usize>,
    wait_ms: Option<u64>,
}

pub(super) async fn list(events: Events, request: Request) -> Result<Json<EventsPage>, AdminError> {
    let EventsQuery { aggregate, id, newest_first, after, since_ms, limit, wait_ms } = request.query()?;
    let id = id.map(|id| fields::parsed("id", EntityId::parse(&id))).transpose()?;
    let aggregate = match (aggregate, id) {
        (None, None) => None,
        (None, Some(_)) => {
            return Err(AdminError::invalid("id", "it needs `aggregate`, the type of the aggregate"));
        }
        (Some(kind), id) => Some((fields::name("aggregate", &kind)?, id)),
    };

    let filter = EventFilter { tenant: request.tenant()?, aggregate };

    if newest_first {
        if since_ms.is_some() || wait_ms.is_some() {
            let problem = "it cannot be used together with `since_ms` or `wait_ms`";
            return Err(AdminError::invalid("newest_first", problem));
        }
        return Ok(Json(events.list_newest(&filter, after, limit).await?));
    }

    let start = match (after, since_ms) {
        (Some(_), Some(_)) => {
            return Err(AdminError::invalid("since_ms", "it cannot be used together with `after`"));
        }
        (after, None) => Start::After(after.unwrap_or_default()),
        (None, Some(since_ms)) => Start::Since(Duration::from_millis(since_ms)),
    };

    let wait_max = WAIT_MAX.as_millis();
    let wait_ms = wait_ms.unwrap_or_default();
    if u128::from(wait_ms) > wait_max {
        return Err(AdminError::invalid("wait_ms", format!("{wait_ms} is more than {wait_max}")));
    }

    Ok(Json(events.list(&filter, start, limit, Duration::from_millis(wait_ms)).await?))
}

pub(super) async fn show(events: Events, request: Request) -> Result<Json<RecordDetails>, AdminError> {
    let sequence = request.id()?;
    let sequence = sequence.parse().map_err(|_| {
        AdminError::new(
            Kind::Invalid,
            "invalid_path",
            format!("`{sequence}` is not a sequence of the stream"),
        )
    })?;
    Ok(Json(events.show(request.tenant()?.as_ref(), sequence).await?))
}
