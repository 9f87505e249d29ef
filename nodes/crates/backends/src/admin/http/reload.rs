//! The HTTP route that reloads the manifests of a runner.

use super::parse_body;
use crate::admin::messages::process::{DeadlineBody, ReloadReport};
use crate::admin::reload::Reloader;
use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn reload(
    State(reloader): State<Reloader>,
    body: Bytes,
) -> Result<Json<ReloadReport>, AdminError> {
    let DeadlineBody { deadline_ms } = parse_body(&body)?;
    Ok(Json(reloader.reload(deadline_ms).await?))
}
