//! The error responses of the HTTP API, as RFC 9457 problem details.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tonic::{Code, Status};

/// The metadata key of a gRPC status that contains the code.
pub const CODE_METADATA: &str = "problem-code";

/// An error response. `code` is stable, so that programs can compare it. `detail` is text for people.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Problem(Box<Details>);

#[derive(Clone, PartialEq, Debug, Serialize)]
struct Details {
    #[serde(rename = "type")]
    kind: String,
    title: String,
    status: u16,
    detail: String,
    code: String,
    retryable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    command_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signal_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    errors: Vec<FieldError>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_nodes: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
struct FieldError {
    field: String,
    message: String,
}

impl Problem {
    /// Creates an error that a retry cannot solve.
    #[must_use]
    pub fn new(status: StatusCode, code: &str, detail: impl Into<String>) -> Self {
        Self(Box::new(Details {
            kind: format!("urn:cloudlysis:problem:{code}"),
            title: status.canonical_reason().unwrap_or("Problem").to_owned(),
            status: status.as_u16(),
            detail: detail.into(),
            code: code.to_owned(),
            retryable: false,
            retry_after_ms: None,
            command_id: None,
            signal_id: None,
            correlation_id: None,
            version: None,
            errors: Vec::new(),
            nodes: Vec::new(),
            missing_nodes: Vec::new(),
        }))
    }

    pub fn code(&self) -> &str {
        &self.0.code
    }

    pub fn is_retryable(&self) -> bool {
        self.0.retryable
    }

    pub fn is_server_error(&self) -> bool {
        self.0.status >= 500
    }

    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// Marks the error as retryable after this time.
    #[must_use]
    pub fn retryable(mut self, after_ms: u64) -> Self {
        self.0.retryable = true;
        self.0.retry_after_ms = Some(after_ms);
        self
    }

    /// Adds the wrong fields, with a message for each.
    #[must_use]
    pub fn with_errors(mut self, errors: impl Iterator<Item = (String, String)>) -> Self {
        self.0.errors = errors.map(|(field, message)| FieldError { field, message }).collect();
        self
    }

    /// Adds the names of the nodes among which the caller must choose, and of those that did not answer.
    #[must_use]
    pub fn with_nodes(mut self, nodes: Vec<String>, missing: Vec<String>) -> Self {
        self.0.nodes = nodes;
        self.0.missing_nodes = missing;
        self
    }

    /// Adds the version of the aggregate; zero if it has no events.
    #[must_use]
    pub fn at_version(mut self, version: u64) -> Self {
        self.0.version = Some(version);
        self
    }

    /// Adds the ids of the command and its correlation.
    #[must_use]
    pub fn of(mut self, command_id: &str, correlation_id: &str) -> Self {
        self.0.command_id = Some(command_id.to_owned());
        self.0.correlation_id = Some(correlation_id.to_owned());
        self
    }

    /// Adds the ids of the signal and its correlation.
    #[must_use]
    pub fn of_signal(mut self, signal_id: &str, correlation_id: &str) -> Self {
        self.0.signal_id = Some(signal_id.to_owned());
        self.0.correlation_id = Some(correlation_id.to_owned());
        self
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self.0).expect("a problem serialises");
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));

        // RFC 6750, 3.1: the error tells a client whether a new token can help.
        let challenge = match (status, self.0.code.as_str()) {
            (StatusCode::UNAUTHORIZED, "invalid_token") => Some("Bearer error=\"invalid_token\""),
            (StatusCode::UNAUTHORIZED, _) => Some("Bearer"),
            (StatusCode::FORBIDDEN, "forbidden") => Some("Bearer error=\"insufficient_scope\""),
            _ => None,
        };
        headers.extend(challenge.map(|text| (header::WWW_AUTHENTICATE, HeaderValue::from_static(text))));
        if let Some(after_ms) = self.0.retry_after_ms {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(after_ms.div_ceil(1_000)));
        }
        response
    }
}

impl From<Problem> for Status {
    fn from(Problem(problem): Problem) -> Self {
        let code = match problem.status {
            400 | 413 => Code::InvalidArgument,
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            404 | 410 => Code::NotFound,
            409 | 412 | 422 => Code::FailedPrecondition,
            429 => Code::ResourceExhausted,
            503 => Code::Unavailable,
            504 => Code::DeadlineExceeded,
            _ => Code::Internal,
        };

        let mut status = Self::new(code, problem.detail);
        if let Ok(code) = problem.code.parse() {
            status.metadata_mut().insert(CODE_METADATA, code);
        }
        if let Some(after_ms) = problem.retry_after_ms {
            status.metadata_mut().insert("grpc-retry-pushback-ms", after_ms.into());
        }
        status
    }
}

fn has_type(headers: &HeaderMap, kind: &str) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(kind.as_bytes()))
}

/// Whether a request comes from a gRPC client. These need an error as a gRPC status, not as problem details.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    has_type(headers, "application/grpc")
}

/// Turns the error responses of the HTTP library, which are empty or plain text, into problem details.
pub fn or_problem(mut response: Response) -> Response {
    let (code, detail) = match response.status() {
        StatusCode::NOT_FOUND => (
            "unknown_route",
            "this node has no such path; another node, or a runner in another mode, may have it",
        ),
        StatusCode::METHOD_NOT_ALLOWED => {
            ("method_not_allowed", "this path requires another method; see the header `allow`")
        }
        StatusCode::PAYLOAD_TOO_LARGE => ("payload_too_large", "the body is too large for this path"),
        _ => return response,
    };

    // This error is already a problem document, or other JSON.
    if has_type(response.headers(), "application/") {
        return response;
    }

    // Headers such as `allow` are kept, but not those that describe the old body.
    let mut problem = Problem::new(response.status(), code, detail).into_response();
    let mut kept_headers = std::mem::take(response.headers_mut());
    kept_headers.remove(header::CONTENT_TYPE);
    kept_headers.remove(header::CONTENT_LENGTH);
    problem.headers_mut().extend(kept_headers);
    problem
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{self, ListenerAccess};
    use axum::Router;
    use axum::extract::DefaultBodyLimit;
    use axum::routing::post;
    use tokio::sync::watch;

    #[tokio::test]
    async fn every_error_response_is_a_problem() {
        let problem_response = async || Problem::new(StatusCode::NOT_FOUND, "no_such_saga", "none");
        let router = Router::new()
            .route("/own", post(problem_response))
            .route("/body", post(async |text: String| text))
            .layer(DefaultBodyLimit::max(4));
        let openness = ListenerAccess { unauthenticated: Some(true), admin: None };
        let listener = server::bind("127.0.0.1:0", &openness).await.expect("a listener");
        let address = listener.local_addr().expect("an address");
        let (_stop, stopping) = watch::channel(false);
        let _server = server::serve(listener, None, router, stopping);
        cloudlysis_io_nats::install_tls_provider();
        let client = reqwest::Client::builder().no_proxy().build().expect("a client");
        let send = async |method: &str, path: &str, kind: &str, body: &'static str| {
            let method = method.parse::<reqwest::Method>().expect("a method");
            let request = client.request(method, format!("http://{address}{path}")).body(body);
            request.header("content-type", kind).send().await.expect("a response")
        };
        for (method, path, body, status, code) in [
            ("POST", "/nowhere", "", 404, "unknown_route"),
            ("GET", "/body", "", 405, "method_not_allowed"),
            ("POST", "/body", "too long", 413, "payload_too_large"),
            ("POST", "/own", "", 404, "no_such_saga"),
        ] {
            let response = send(method, path, "text/plain", body).await;
            assert_eq!(response.status().as_u16(), status, "{path}");
            assert_eq!(response.headers()["content-type"], "application/problem+json");
            assert_eq!(response.headers().contains_key("allow"), status == 405);
            let text = response.text().await.expect("a body");
            assert!(text.contains(&format!("\"code\":\"{code}\"")), "{path}: {text}");
        }
        let response = send("POST", "/body", "text/plain", "some").await;
        assert_eq!(response.text().await.ok().as_deref(), Some("some"));
        let response = send("POST", "/nowhere", "application/grpc", "").await;
        assert_eq!(response.status().as_u16(), 404);
        assert_eq!(response.text().await.ok().as_deref(), Some(""), "gRPC clients get no problem");
    }
}
