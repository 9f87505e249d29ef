//! The HTTP routes of the clock of `dev`.

use super::request::Request;
use crate::admin::clock::DevClock;
use crate::admin::messages::clock::ClockReport;
use axum::Json;
use cloudlysis_process::admin_error::AdminError;

pub(super) async fn show(clock: DevClock, _: Request) -> Result<Json<ClockReport>, AdminError> {
    Ok(Json(clock.show().await?))
}

pub(super) async fn advance(clock: DevClock, request: Request) -> Result<Json<ClockReport>, AdminError> {
    let invalid = |_| {
        AdminError::invalid("body", r#"expected one field with a string: {"by": "7d"} or {"to": "next"}"#)
    };
    Ok(Json(clock.advance(&request.body().map_err(invalid)?).await?))
}
