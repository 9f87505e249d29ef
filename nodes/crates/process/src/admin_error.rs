//! The errors of the admin API, and how HTTP and gRPC report them.
//!
//! | kind | HTTP | gRPC | result of a retry |
//! |---|---|---|---|
//! | [`Kind::Invalid`] | 400 | `INVALID_ARGUMENT` | the same response |
//! | [`Kind::TooLarge`] | 413 | `INVALID_ARGUMENT` | the same response |
//! | [`Kind::Unauthenticated`] | 401 | `UNAUTHENTICATED` | the same response |
//! | [`Kind::Forbidden`] | 403 | `PERMISSION_DENIED` | the same response |
//! | [`Kind::NotFound`] | 404 | `NOT_FOUND` | the same response |
//! | [`Kind::NotServed`] | 404 | `UNIMPLEMENTED` | the same response |
//! | [`Kind::Refused`] | 409 | `FAILED_PRECONDITION` | may succeed when the state has changed |
//! | [`Kind::Unusable`] | 422 | `FAILED_PRECONDITION` | may succeed when the cause is fixed |
//! | [`Kind::BrokerRefused`] | 502 | `INTERNAL` | may succeed when the broker is configured correctly |
//! | [`Kind::Failed`] | 503 | `INTERNAL` | see the log first |
//! | [`Kind::Unavailable`] | 503 | `UNAVAILABLE` | may succeed after a second; nothing was done |
//! | [`Kind::Unknown`] | 504 | `DEADLINE_EXCEEDED` | retry after a second with the same key; it may have been done |
//!
//! An error has a code and a detail. The code is stable, for programs. The detail is for people, and names the invalid field.
//! Over HTTP, an error is an RFC 9457 problem. Over gRPC, the detail is the message of the status, and the code is in the
//! metadata, under [`CODE_METADATA`].

use super::operator::RequestError;
use crate::problem::{CODE_METADATA, Problem};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cloudlysis_core::operator::Refusal;
use cloudlysis_core::wire::id::TenantId;
use std::fmt::Display;
use thiserror::Error;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The delay after which a retry may succeed.
const RETRY_AFTER_MS: u64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The request is invalid.
    Invalid,
    /// The request is too large.
    TooLarge,
    /// The request does not contain the token of the node.
    Unauthenticated,
    /// Requests from this origin are not accepted.
    Forbidden,
    /// The object does not exist.
    NotFound,
    /// This node does not support the operation.
    NotServed,
    /// The state of the object or of the node does not allow the operation.
    Refused,
    /// The configuration cannot be used: the manifests are invalid, or a secret is missing.
    Unusable,
    /// The broker refused the request; a retry does not help.
    BrokerRefused,
    /// An internal error.
    Failed,
    /// The operation is not possible at the moment; nothing was done.
    Unavailable,
    /// It is unknown whether the operation was done.
    Unknown,
}

impl Kind {
    const fn http(self) -> StatusCode {
        match self {
            Self::Invalid => StatusCode::BAD_REQUEST,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound | Self::NotServed => StatusCode::NOT_FOUND,
            Self::Refused => StatusCode::CONFLICT,
            Self::Unusable => StatusCode::UNPROCESSABLE_ENTITY,
            Self::BrokerRefused => StatusCode::BAD_GATEWAY,
            Self::Failed | Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    const fn grpc(self) -> Code {
        match self {
            Self::Invalid | Self::TooLarge => Code::InvalidArgument,
            Self::Unauthenticated => Code::Unauthenticated,
            Self::Forbidden => Code::PermissionDenied,
            Self::NotFound => Code::NotFound,
            Self::NotServed => Code::Unimplemented,
            Self::Refused | Self::Unusable => Code::FailedPrecondition,
            Self::BrokerRefused | Self::Failed => Code::Internal,
            Self::Unavailable => Code::Unavailable,
            Self::Unknown => Code::DeadlineExceeded,
        }
    }

    const fn is_retryable(self) -> bool {
        match self {
            Self::Unavailable | Self::Unknown => true,
            Self::Invalid
            | Self::TooLarge
            | Self::Unauthenticated
            | Self::Forbidden
            | Self::NotFound
            | Self::NotServed
            | Self::Refused
            | Self::Unusable
            | Self::BrokerRefused
            | Self::Failed => false,
        }
    }
}

/// An operation failed, or its outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{detail}")]
pub struct AdminError {
    kind: Kind,
    code: String,
    detail: String,
}

impl AdminError {
    pub fn new(kind: Kind, code: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { kind, code: code.into(), detail: detail.into() }
    }

    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        matches!(self.kind, Kind::NotFound)
    }

    /// Whether the same request may succeed later.
    #[must_use]
    pub const fn can_be_retried(&self) -> bool {
        matches!(self.kind, Kind::Unavailable | Kind::Unknown)
    }

    /// A field of the request is invalid.
    pub fn invalid(field: &str, detail: impl Display) -> Self {
        Self::new(Kind::Invalid, format!("invalid_{field}"), format!("`{field}`: {detail}"))
    }

    /// A field of the request is too large.
    pub fn too_large(field: &str, bytes: usize, bytes_max: usize) -> Self {
        let detail = format!("`{field}` has {bytes} bytes; at most {bytes_max} are allowed");
        Self::new(Kind::TooLarge, format!("{field}_too_large"), detail)
    }

    /// Committed rows cannot be read at the moment.
    pub fn unreadable(detail: impl Display) -> Self {
        Self::new(Kind::Unavailable, "store_unreadable", detail.to_string())
    }

    /// It is unknown whether the operation was done.
    pub fn unknown(detail: impl Into<String>) -> Self {
        Self::new(Kind::Unknown, "outcome_unknown", detail)
    }

    /// Converts the error to a gRPC response, for layers in front of the services.
    pub fn into_grpc(self) -> Response {
        Status::from(self).into_http()
    }
}

/// The tenant of an object that does not exist, and a hint for callers who meant another tenant.
pub fn tenant_hint(tenant: &TenantId) -> String {
    format!("of tenant `{}` (select another tenant with `--tenant` or `x-tenant-id`)", tenant.token())
}

impl From<RequestError> for AdminError {
    fn from(error: RequestError) -> Self {
        let refusal = match error {
            RequestError::Refused(refusal) => refusal,
            RequestError::Busy => {
                let detail = "the node accepts no requests at the moment";
                return Self::new(Kind::Unavailable, "node_busy", detail);
            }
            RequestError::Unknown => {
                return Self::unknown("the outcome is unknown; the request can be repeated safely");
            }
        };
        let (kind, code) = match &refusal {
            Refusal::Invalid { field, .. } => (Kind::Invalid, format!("invalid_{field}")),
            Refusal::NotFound { .. } => (Kind::NotFound, "not_found".to_owned()),
            Refusal::Finished { .. } | Refusal::EffectFinished { .. } => {
                (Kind::Refused, "already_finished".to_owned())
            }
            Refusal::Conflict { .. } | Refusal::CannotStart { .. } => (Kind::Refused, "conflict".to_owned()),
            Refusal::Draining => (Kind::Unavailable, "node_draining".to_owned()),
        };
        Self::new(kind, code, refusal.to_string())
    }
}

impl From<AdminError> for Problem {
    fn from(AdminError { kind, code, detail }: AdminError) -> Self {
        let problem = Self::new(kind.http(), &code, detail);
        if kind.is_retryable() { problem.retryable(RETRY_AFTER_MS) } else { problem }
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        Problem::from(self).into_response()
    }
}

impl From<AdminError> for Status {
    fn from(AdminError { kind, code, detail }: AdminError) -> Self {
        let mut status = Self::new(kind.grpc(), detail);
        // Codes contain only characters that are valid in metadata.
        if let Ok(code) = MetadataValue::try_from(code) {
            status.metadata_mut().insert(CODE_METADATA, code);
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both(error: AdminError) -> (u16, Code, String) {
        let status = Status::from(error.clone());
        let code =
            status.metadata().get(CODE_METADATA).and_then(|code| code.to_str().ok()).map(str::to_owned);
        (error.into_response().status().as_u16(), status.code(), code.expect("a code"))
    }

    #[test]
    fn both_protocols_report_refusals_of_the_machine() {
        let detail = || "no".to_owned();
        let cases = [
            (
                Refusal::Invalid { field: "from", detail: detail() },
                400,
                Code::InvalidArgument,
                "invalid_from",
            ),
            (Refusal::NotFound { what: detail() }, 404, Code::NotFound, "not_found"),
            (Refusal::Finished { what: detail() }, 409, Code::FailedPrecondition, "already_finished"),
            (Refusal::Conflict { detail: detail() }, 409, Code::FailedPrecondition, "conflict"),
            (Refusal::Draining, 503, Code::Unavailable, "node_draining"),
        ];
        for (refusal, http, grpc, code) in cases {
            assert_eq!(both(RequestError::Refused(refusal).into()), (http, grpc, code.to_owned()));
        }
        assert_eq!(both(RequestError::Busy.into()), (503, Code::Unavailable, "node_busy".to_owned()));
        assert_eq!(
            both(RequestError::Unknown.into()),
            (504, Code::DeadlineExceeded, "outcome_unknown".to_owned())
        );
    }

    #[test]
    fn the_detail_names_the_invalid_field() {
        let error = AdminError::invalid("reason", "it is empty");
        assert_eq!(Status::from(error.clone()).message(), "`reason`: it is empty");
        assert_eq!(both(error), (400, Code::InvalidArgument, "invalid_reason".to_owned()));
    }
}
