//! The HTTP routes for operations on aggregates.

use super::{Sorted, parse_body, path, tenant_or_default};
use crate::admin::aggregates::Aggregates;
use crate::admin::fault::Fault;
use crate::admin::fields;
use crate::admin::messages::aggregates::{AcceptGapBody, GapAccepted, ShownAggregate};
use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::wire::id::EntityId;

/// The routes of an aggregate node.
pub fn router(aggregates: Aggregates) -> Router {
    Router::new()
        .route("/admin/aggregate/{kind}/{id}", get(show))
        .route("/admin/aggregate/{kind}/{id}/accept-gap", post(accept_gap))
        .with_state(aggregates)
}

type Params = Result<Path<(String, String)>, PathRejection>;

fn key(params: Params, headers: &HeaderMap) -> Result<AggregateKey, Fault> {
    let (kind, id) = path(params)?;
    Ok(AggregateKey {
        tenant: tenant_or_default(headers)?,
        kind: fields::name("aggregate_type", &kind)?,
        id: fields::parsed("aggregate_id", EntityId::parse(&id))?,
    })
}

async fn show(
    State(aggregates): State<Aggregates>,
    params: Params,
    headers: HeaderMap,
) -> Result<Sorted<ShownAggregate>, Fault> {
    Ok(Sorted(aggregates.show(key(params, &headers)?).await?))
}

async fn accept_gap(
    State(aggregates): State<Aggregates>,
    params: Params,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Sorted<GapAccepted>, Fault> {
    let key = key(params, &headers)?;
    let AcceptGapBody { reason } = parse_body(&body)?;
    let changed = aggregates.accept_gap(key, fields::reason(&reason)?).await?;
    Ok(Sorted(GapAccepted { changed }))
}
