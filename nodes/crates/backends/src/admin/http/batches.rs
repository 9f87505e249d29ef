//! The HTTP routes for operations on batches.

use super::request::Request;
use crate::admin::batches::Batches;
use crate::admin::effects::Effects;
use crate::admin::fields;
use crate::admin::messages::batches::{Batch, BatchesPage, ItemsPage, StopBody};
use crate::admin::sagas::Sagas;
use axum::Json;
use axum::http::StatusCode;
use cloudlysis_core::batch::{ActionName, BatchKey, ItemKind};
use cloudlysis_process::admin_error::AdminError;

pub(super) fn of_sagas(sagas: &Sagas) -> Batches {
    Batches { kind: ItemKind::Saga, snapshots: sagas.snapshots.clone(), operator: sagas.operator.clone() }
}

pub(super) fn of_effects(effects: &Effects) -> Batches {
    Batches {
        kind: ItemKind::Effect,
        snapshots: effects.snapshots.clone(),
        operator: effects.operator.clone(),
    }
}

fn new_key(batches: &Batches, request: &Request) -> Result<BatchKey, AdminError> {
    batches.new_key(request.tenant_or_default()?, request.idempotency_key()?.as_deref())
}

fn key(batches: &Batches, request: &Request) -> Result<BatchKey, AdminError> {
    batches.key(request.tenant_or_default()?, "id", request.id()?)
}

pub(super) async fn start_for_sagas(
    (sagas, action): (Sagas, ActionName),
    request: Request,
) -> Result<(StatusCode, Json<Batch>), AdminError> {
    let batches = of_sagas(&sagas);
    let batch = batches.request_for_sagas(new_key(&batches, &request)?, action, &request.body()?, &sagas)?;
    Ok((StatusCode::ACCEPTED, Json(batches.start(batch).await?)))
}

pub(super) async fn start_for_effects(
    (batches, action): (Batches, ActionName),
    request: Request,
) -> Result<(StatusCode, Json<Batch>), AdminError> {
    let batch = batches.request_for_effects(new_key(&batches, &request)?, action, &request.body()?)?;
    Ok((StatusCode::ACCEPTED, Json(batches.start(batch).await?)))
}

pub(super) async fn list(batches: Batches, request: Request) -> Result<Json<BatchesPage>, AdminError> {
    let page = batches.list(request.tenant()?.as_ref(), &request.query()?)?;
    Ok(Json(BatchesPage { batches: page.items, next: page.next }))
}

pub(super) async fn show(batches: Batches, request: Request) -> Result<Json<Batch>, AdminError> {
    Ok(Json(batches.show(&key(&batches, &request)?)?))
}

pub(super) async fn items(batches: Batches, request: Request) -> Result<Json<ItemsPage>, AdminError> {
    let page = batches.items(&key(&batches, &request)?, &request.query()?)?;
    Ok(Json(ItemsPage { items: page.items, next: page.next }))
}

pub(super) async fn stop(batches: Batches, request: Request) -> Result<Json<Batch>, AdminError> {
    let StopBody { reason } = request.body()?;
    let reason = fields::reason(reason.as_deref().unwrap_or("an operator stopped it"))?;
    Ok(Json(batches.stop(&key(&batches, &request)?, reason).await?))
}
