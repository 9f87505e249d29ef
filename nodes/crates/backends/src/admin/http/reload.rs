//! The HTTP route that reloads the manifests of a runner.

use super::request::Request;
use crate::admin::messages::process::{DeadlineBody, ReloadReport};
use crate::admin::reload::Reloader;
use axum::Json;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn reload(reloader: Reloader, request: Request) -> Result<Json<ReloadReport>, AdminError> {
    let DeadlineBody { deadline_ms } = request.body()?;
    Ok(Json(reloader.reload(deadline_ms).await?))
}
