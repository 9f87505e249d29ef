//! The errors of queries: as the gRPC status of a node, and as the problem that a gateway makes of it.

use axum::http::StatusCode;
use cloudlysis_core::erasure::TENANT_ERASED;
use cloudlysis_core::query::QueryError;
use cloudlysis_process::problem::{CODE_METADATA, Problem};
use std::fmt::Display;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Earlier releases mark [`INCOMPLETE`] only with this metadata.
const INCOMPLETE_METADATA: &str = "cloudlysis-view-incomplete";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Kind {
    http_status: StatusCode,
    code: &'static str,
}

pub(super) const HIDDEN: Kind = Kind::new(StatusCode::BAD_REQUEST, "field_hidden");
pub(super) const BLOCKED: Kind = Kind::new(StatusCode::CONFLICT, "view_blocked");
const CHANGED: Kind = Kind::new(StatusCode::GONE, "view_changed");
pub(super) const OTHER_STREAM: Kind = Kind::new(StatusCode::PRECONDITION_FAILED, "other_stream");
const NOT_INDEXED: Kind = Kind::new(StatusCode::UNPROCESSABLE_ENTITY, "not_indexed");
const TOO_LARGE: Kind = Kind::new(StatusCode::UNPROCESSABLE_ENTITY, "query_too_large");
const UNFIT_VALUE: Kind = Kind::new(StatusCode::UNPROCESSABLE_ENTITY, "unfit_value");
pub const INCOMPLETE: Kind = Kind::new(StatusCode::SERVICE_UNAVAILABLE, "view_incomplete");
pub(super) const OVERLOADED: Kind = Kind::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded");
/// Another replica may give a better answer.
pub const DECLINED: Kind = Kind::new(StatusCode::SERVICE_UNAVAILABLE, "projection_unavailable");
pub const BEHIND: Kind = Kind::new(StatusCode::GATEWAY_TIMEOUT, "view_behind");

impl Kind {
    const fn new(http_status: StatusCode, code: &'static str) -> Self {
        Self { http_status, code }
    }

    /// The kind that a node has given to its error. `None` for other errors, such as those of the connection.
    pub fn of(status: &Status) -> Option<Self> {
        let code = status.metadata().get(CODE_METADATA);
        // `INCOMPLETE` is recognised below by its own metadata, which earlier releases send too.
        let all = [
            HIDDEN,
            BLOCKED,
            CHANGED,
            OTHER_STREAM,
            NOT_INDEXED,
            TOO_LARGE,
            UNFIT_VALUE,
            OVERLOADED,
            DECLINED,
            BEHIND,
        ];
        let found = all.into_iter().find(|kind| code.is_some_and(|code| code == kind.code));
        found.or_else(|| status.metadata().contains_key(INCOMPLETE_METADATA).then_some(INCOMPLETE))
    }

    #[must_use]
    pub fn is_kind_of(self, problem: &Problem) -> bool {
        problem.code() == self.code
    }

    fn problem(self, detail: impl Display) -> Problem {
        let problem = Problem::new(self.http_status, self.code, detail.to_string());
        if self.http_status.is_server_error() { problem.retryable(1_000) } else { problem }
    }

    pub fn status(self, detail: impl Display) -> Status {
        // The message of a status is sent as a header, so it is cut to 1,000 characters.
        let mut status = Status::from(self.problem(format!("{:.1000}", detail.to_string())));
        if self == INCOMPLETE {
            status.metadata_mut().insert(INCOMPLETE_METADATA, MetadataValue::from_static("1"));
        }
        status
    }
}

pub(super) fn invalid(field: &str, error: impl Display) -> Status {
    Status::invalid_argument(format!("{field}: {:.1000}", error.to_string()))
}

pub(super) fn unreadable(error: impl Display) -> Status {
    tracing::error!(%error, "a query failed: cannot read the store");
    Status::unavailable("the store cannot be read")
}

pub(super) fn of_query(error: QueryError) -> Status {
    match &error {
        QueryError::Invalid { argument, detail } => invalid(argument, detail),
        QueryError::Hidden { .. } => HIDDEN.status(error),
        QueryError::NotIndexed { .. } | QueryError::IndexHidden { .. } => NOT_INDEXED.status(error),
        QueryError::IndexIncomplete { .. } | QueryError::BeingBuilt { .. } => INCOMPLETE.status(error),
        QueryError::IndexRemoved => CHANGED.status(error),
        QueryError::TooLarge(_) => TOO_LARGE.status(error),
        QueryError::UnfitValue { .. } => UNFIT_VALUE.status(error),
        QueryError::Blocked(_) => BLOCKED.status(error),
        QueryError::Store(halt) => unreadable(halt),
    }
}

/// The HTTP problem for the error of a projection node, or of the call to it.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other gRPC codes mean that the node is not available"
)]
pub fn problem(status: &Status) -> Problem {
    let detail = status.message();
    if let Some(kind) = Kind::of(status) {
        return kind.problem(detail);
    }

    match status.code() {
        Code::InvalidArgument => Kind::new(StatusCode::BAD_REQUEST, "invalid_query").problem(detail),
        Code::NotFound if detail == TENANT_ERASED => {
            Kind::new(StatusCode::GONE, "tenant_erased").problem(detail)
        }
        Code::NotFound => Kind::new(StatusCode::NOT_FOUND, "unknown_view").problem(detail),
        Code::DeadlineExceeded | Code::Cancelled => {
            Kind::new(StatusCode::GATEWAY_TIMEOUT, "query_timeout").problem("the query took too long")
        }
        Code::Unimplemented => {
            DECLINED.problem("the projection node is of an earlier release, and cannot serve this query")
        }
        _ => DECLINED.problem("the projection node is not available"),
    }
}
