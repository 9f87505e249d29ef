//! The HTTP route that drains the process.

use super::parse_body;
use crate::admin::drain::Process;
use crate::admin::messages::process::{DeadlineBody, DrainReport};
use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn drain(
    State(process): State<Process>,
    body: Bytes,
) -> Result<Json<DrainReport>, AdminError> {
    let DeadlineBody { deadline_ms } = parse_body(&body)?;
    Ok(Json(process.drain(deadline_ms).await?))
}
