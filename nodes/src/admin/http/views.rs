//! The HTTP routes for the versions of views.

use super::{parse_body, path, query, tenant, unknown_verb};
use crate::admin::fault::{Fault, Kind};
use crate::admin::fields;
use crate::admin::messages::views::{ChangedVersion, DiffQuery, OperationBody, Versions};
use crate::admin::views::Views;
use axum::body::Bytes;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use axum::{Json, Router};
use cloudlysis_core::projection::diff::Diff;
use cloudlysis_core::projection::operate::ViewVerb;
use std::mem::take;

const SAMPLE_DEFAULT: usize = 10_000;

pub fn router(views: Views) -> Router {
    Router::new()
        .route("/admin/projection/views", get(list))
        .route("/admin/projection/views/{view}/diff", get(diff))
        .route("/admin/projection/views/{view}/{verb}", post(operate))
        .with_state(views)
}

async fn list(State(views): State<Views>) -> Result<Json<Versions>, Fault> {
    Ok(Json(Versions { versions: views.list()? }))
}

async fn diff(
    State(views): State<Views>,
    view: Result<Path<String>, PathRejection>,
    arguments: Result<Query<DiffQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Json<Diff>, Fault> {
    let sample = query(arguments)?.sample.unwrap_or(SAMPLE_DEFAULT);
    views.diff(fields::name("view", &path(view)?)?, tenant(&headers)?, sample).await.map(Json)
}

async fn operate(
    State(views): State<Views>,
    params: Result<Path<(String, String)>, PathRejection>,
    body: Bytes,
) -> Result<Json<ChangedVersion>, Fault> {
    let ((view, name), mut body) = (path(params)?, parse_body::<OperationBody>(&body)?);
    let reason = body.reason.take().as_deref().map(fields::reason).transpose()?;
    if body.force && reason.is_none() {
        return Err(Fault::invalid("reason", "`force` needs a reason"));
    }
    let (verb, accepted) = match name.as_str() {
        "rebuild" => (
            ViewVerb::Rebuild {
                from_seq: body.from_seq.take().unwrap_or(1),
                is_manual: take(&mut body.no_promote),
            },
            "`from_seq`, `no_promote`",
        ),
        "promote" => (ViewVerb::Promote { force: take(&mut body.force) }, "`force`"),
        "rollback" => (ViewVerb::Rollback { force: take(&mut body.force) }, "`force`"),
        "drop" => (
            ViewVerb::Drop {
                version: fields::parsed("version", body.version.take().ok_or("it is missing"))?,
            },
            "`version`",
        ),
        _ => return Err(unknown_verb(&name, "rebuild, promote, rollback or drop")),
    };
    if body != OperationBody::default() {
        return Err(Fault::new(
            Kind::Invalid,
            "invalid_body",
            format!("{name} accepts only {accepted} and `reason`"),
        ));
    }
    Ok(Json(ChangedVersion { version: views.operate(fields::name("view", &view)?, verb, reason).await? }))
}
