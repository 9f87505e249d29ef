//! The HTTP routes for operations on aggregates.

use super::{Sorted, parse_body, path, query, tenant_or_default};
use crate::admin::aggregates::Aggregates;
use crate::admin::fields;
use crate::admin::messages::aggregates::{
    Claimed, ErasureProgress, ErasureRemains, GapAccepted, ReasonBody, ShowQuery, ShownAggregate,
};
use crate::admin::sagas::Sagas;
use axum::body::Bytes;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use cloudlysis_core::Wall;
use cloudlysis_core::aggregate::{AggregateKey, Until};
use cloudlysis_core::wire::id::EntityId;
use cloudlysis_process::admin_error::AdminError;

type Params = Result<Path<(String, String)>, PathRejection>;

fn key(params: Params, headers: &HeaderMap) -> Result<AggregateKey, AdminError> {
    let (kind, id) = path(params)?;
    Ok(AggregateKey {
        tenant: tenant_or_default(headers)?,
        kind: fields::name("aggregate_type", &kind)?,
        id: fields::parsed("aggregate_id", EntityId::parse(&id))?,
    })
}

pub(super) async fn show(
    State(aggregates): State<Aggregates>,
    params: Params,
    arguments: Result<Query<ShowQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Sorted<ShownAggregate>, AdminError> {
    let until = query(arguments)?.at.as_deref().map(parse_until).transpose()?;
    Ok(Sorted(aggregates.show(key(params, &headers)?, until).await?))
}

fn parse_until(text: &str) -> Result<Until, AdminError> {
    let version = text.parse().ok().filter(|version| *version > 0).map(Until::Version);
    version.or_else(|| Wall::of_rfc3339(text).map(Until::Time)).ok_or_else(|| {
        AdminError::invalid(
            "at",
            "expected a version from 1 on, or an RFC 3339 time such as 2026-11-21T05:00:00Z",
        )
    })
}

pub(super) async fn claim(
    State(aggregates): State<Aggregates>,
    params: Params,
    headers: HeaderMap,
) -> Result<Sorted<Claimed>, AdminError> {
    Ok(Sorted(aggregates.claim(key(params, &headers)?).await?))
}

pub(super) async fn accept_gap(
    State(aggregates): State<Aggregates>,
    params: Params,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Sorted<GapAccepted>, AdminError> {
    let key = key(params, &headers)?;
    let ReasonBody { reason } = parse_body(&body)?;
    let changed = aggregates.accept_gap(key, fields::reason(&reason)?).await?;
    Ok(Sorted(GapAccepted { changed }))
}

pub(super) async fn erase(
    State(aggregates): State<Aggregates>,
    params: Params,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Sorted<ErasureProgress>, AdminError> {
    let key = key(params, &headers)?;
    let ReasonBody { reason } = parse_body(&body)?;
    Ok(Sorted(aggregates.erase(key, fields::reason(&reason)?).await?))
}

pub(super) async fn remains(
    State(sagas): State<Sagas>,
    params: Params,
    headers: HeaderMap,
) -> Result<Sorted<ErasureRemains>, AdminError> {
    Ok(Sorted(sagas.remains_of(key(params, &headers)?)?))
}
