//! The HTTP routes for operations on aggregates.

use super::Sorted;
use super::request::Request;
use crate::admin::aggregates::Aggregates;
use crate::admin::fields;
use crate::admin::messages::aggregates::{Claimed, GapAccepted, ReasonBody, ShowQuery, ShownAggregate};
use crate::admin::messages::erasures::{
    EraseBody, ErasureProgress, ErasureRemains, ErasuresPage, UnerasedPage, ViewRemains,
};
use crate::admin::sagas::Sagas;
use crate::projection::ViewsHandle;
use cloudlysis_core::Wall;
use cloudlysis_core::aggregate::{AggregateKey, Until};
use cloudlysis_core::wire::id::EntityId;
use cloudlysis_process::admin_error::AdminError;

fn key(request: &Request) -> Result<AggregateKey, AdminError> {
    let [kind, id] = request.path()?;
    Ok(AggregateKey {
        tenant: request.tenant_or_default()?,
        kind: fields::name("aggregate_type", kind)?,
        id: fields::parsed("aggregate_id", EntityId::parse(id))?,
    })
}

pub(super) async fn show(
    aggregates: Aggregates,
    request: Request,
) -> Result<Sorted<ShownAggregate>, AdminError> {
    let until = request.query::<ShowQuery>()?.at.as_deref().map(parse_until).transpose()?;
    Ok(Sorted(aggregates.show(key(&request)?, until).await?))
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

pub(super) async fn claim(aggregates: Aggregates, request: Request) -> Result<Sorted<Claimed>, AdminError> {
    Ok(Sorted(aggregates.claim(key(&request)?).await?))
}

pub(super) async fn accept_gap(
    aggregates: Aggregates,
    request: Request,
) -> Result<Sorted<GapAccepted>, AdminError> {
    let key = key(&request)?;
    let ReasonBody { reason } = request.body()?;
    let changed = aggregates.accept_gap(key, fields::reason(&reason)?).await?;
    Ok(Sorted(GapAccepted { changed }))
}

pub(super) async fn erase(
    aggregates: Aggregates,
    request: Request,
) -> Result<Sorted<ErasureProgress>, AdminError> {
    let key = key(&request)?;
    let EraseBody { reason, may_be_new } = request.body()?;
    Ok(Sorted(aggregates.erase(key, fields::reason(&reason)?, may_be_new).await?))
}

pub(super) async fn remains(sagas: Sagas, request: Request) -> Result<Sorted<ErasureRemains>, AdminError> {
    Ok(Sorted(sagas.remains_of(key(&request)?).await?))
}

pub(super) async fn remains_in_views(
    views: ViewsHandle,
    request: Request,
) -> Result<Sorted<ViewRemains>, AdminError> {
    Ok(Sorted(views.remains_of(&key(&request)?)?))
}

pub(super) async fn erasures(
    aggregates: Aggregates,
    request: Request,
) -> Result<Sorted<ErasuresPage>, AdminError> {
    Ok(Sorted(aggregates.erasures(request.tenant()?.as_ref(), &request.query()?).await?))
}

pub(super) async fn unerased(sagas: Sagas, request: Request) -> Result<Sorted<UnerasedPage>, AdminError> {
    Ok(Sorted(sagas.unerased(request.tenant()?.as_ref(), &request.query()?)?))
}
