//! The HTTP route that drains the process.

use super::request::Request;
use crate::admin::drain::Process;
use crate::admin::messages::process::{DeadlineBody, DrainReport};
use axum::Json;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn drain(process: Process, request: Request) -> Result<Json<DrainReport>, AdminError> {
    let DeadlineBody { deadline_ms } = request.body()?;
    Ok(Json(process.drain(deadline_ms).await?))
}
