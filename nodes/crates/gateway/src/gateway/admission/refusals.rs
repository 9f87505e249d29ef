//! What a refused caller is told, and what only the audit log says.

use crate::authentication::AuthenticationError;
use axum::http::StatusCode;
use cloudlysis_core::access::{Action, Denied, Rights};
use cloudlysis_process::problem::Problem;

/// An audit record says for this number of grants why they do not apply.
const EXPLAINED_GRANTS_MAX: usize = 8;

pub(super) fn unauthenticated(error: AuthenticationError) -> Problem {
    let problem = |status, code| Problem::new(status, code, error.to_string());
    match error {
        AuthenticationError::Missing => problem(StatusCode::UNAUTHORIZED, "unauthenticated"),
        AuthenticationError::Invalid(_) => problem(StatusCode::UNAUTHORIZED, "invalid_token"),
        AuthenticationError::KeysUnavailable => {
            problem(StatusCode::SERVICE_UNAVAILABLE, "keys_unavailable").retryable(5_000)
        }
    }
}

/// Why an action is denied, for the audit log. The caller is not told about the grants.
pub(super) fn explain(denied: Denied, rights: &Rights) -> String {
    let mut text = denied.to_string();
    if denied == Denied::NoGrant {
        text.extend(rights.not_granted.iter().take(EXPLAINED_GRANTS_MAX).map(|why| format!("; {why:.300}")));
    }
    text
}

pub(super) fn forbidden(denied: Denied, caller: &str, action: &Action<'_>) -> Problem {
    if denied == Denied::TenantRequired {
        return Problem::new(
            StatusCode::BAD_REQUEST,
            denied.reason(),
            format!("{denied}: use `x-tenant-id` or --tenant"),
        );
    }
    Problem::new(
        StatusCode::FORBIDDEN,
        "forbidden",
        format!("`{:.200}` is denied for {caller}: {denied}", action.to_string()),
    )
}
