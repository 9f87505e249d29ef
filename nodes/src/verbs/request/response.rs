//! One request to a node, and its response.

use super::{DEADLINE, RequestError, client, token, url};
use crate::cli::NodeArguments;
use cloudlysis_core::json;
use cloudlysis_process::context::{ACT_AS_HEADER, ROLE_HEADER, WITH_SINKS_HEADER};
use cloudlysis_process::loopback::is_loopback_host;
use futures_util::future::BoxFuture;
use reqwest::header::{CONTENT_TYPE, ETAG};
use reqwest::{Method, RequestBuilder, StatusCode, Version};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

/// A node copies up to 64 GiB before it begins to answer.
const PREPARED_WITHIN: Duration = Duration::from_secs(1_800);

/// The response of a node, also if it refused the request.
#[derive(Debug)]
pub(in crate::verbs) struct Response {
    pub(in crate::verbs) status: StatusCode,
    /// The version of the aggregate, from the header `ETag`.
    pub(in crate::verbs) version: Option<u64>,
    pub(in crate::verbs) body: Value,
}

/// The printed fields of a refusal. A proxy may have sent it, without these fields.
#[derive(Default, Deserialize)]
struct Refusal {
    code: Option<String>,
    detail: Option<String>,
    #[serde(default)]
    nodes: Vec<String>,
    #[serde(default)]
    missing_nodes: Vec<String>,
}

impl Response {
    /// The error that the node has returned.
    pub(in crate::verbs) fn refusal(&self) -> RequestError {
        let Refusal { code, detail, nodes, missing_nodes } =
            Refusal::deserialize(&self.body).unwrap_or_default();
        let code = code.unwrap_or_else(|| self.status.to_string());
        let detail = detail.unwrap_or_else(|| "the node gave no reason".to_owned());

        if code == "node_required" {
            return RequestError::SeveralNodes { detail, names: nodes, missing: missing_nodes };
        }
        RequestError::Refused { status: self.status.as_u16(), code, detail }
    }
}

/// Prepares a request with the tenant, the target and the token of the options.
fn request(node: &NodeArguments, method: Method, path: &[&str]) -> Result<RequestBuilder, RequestError> {
    let url =
        url(node.node.as_str(), path).ok_or_else(|| RequestError::Address { url: node.node.clone() })?;
    // A request to this machine, with its token, must not go through a proxy.
    let client = client(node, url.host_str().is_some_and(is_loopback_host))?;

    let mut request = client.request(method, url);
    if let Some(tenant) = &node.tenant {
        // A node of an earlier release would take `_` for another tenant.
        request = request.header("x-tenant-id", if tenant == "_" { &[] } else { tenant.as_bytes() });
    }
    if let Some(target) = &node.target {
        request = request.header("x-node", target.as_bytes());
    }
    if node.includes_sinks {
        request = request.header(WITH_SINKS_HEADER, "true");
    }
    if let Some(role) = node.credentials.role {
        request = request.header(ROLE_HEADER, role.name());
    }
    if let Some(caller) = node.act_as.impersonation() {
        request = request.header(ACT_AS_HEADER, json::encode(&caller));
    }
    if let Some(token) = token(node)? {
        request = request.bearer_auth(token.as_str());
    }
    Ok(request)
}

/// Returns a function that converts an error of reqwest. It removes the URL, which that error would print in full.
fn no_response(node: &NodeArguments) -> impl Fn(reqwest::Error) -> RequestError {
    |source| RequestError::NoResponse { url: node.node.clone(), source: source.without_url() }
}

fn content_type(response: &reqwest::Response) -> &str {
    response.headers().get(CONTENT_TYPE).and_then(|found| found.to_str().ok()).unwrap_or_default()
}

/// Reads a whole response. A body of another type than JSON becomes `null`. A body can contain rows, and so be as deep as they are.
async fn read(node: &NodeArguments, response: reqwest::Response) -> Result<Response, RequestError> {
    let tag = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
    let version = tag.and_then(|tag| tag.trim_matches('"').parse().ok());
    let status = response.status();
    let must_be_json = status.is_success() && content_type(&response).starts_with("application/json");

    // A proxy can end a body early, and make that look like its end.
    let body = json::decode(&response.bytes().await.map_err(no_response(node))?);
    if must_be_json && body.is_err() {
        return Err(RequestError::Cut);
    }
    Ok(Response { status, version, body: body.unwrap_or(Value::Null) })
}

/// Sends a request to a node. `with` can add a query, a body and headers. Only a missing response is an error.
pub(in crate::verbs) async fn exchange(
    node: &NodeArguments,
    method: Method,
    path: &[&str],
    with: impl FnOnce(RequestBuilder) -> RequestBuilder,
) -> Result<Response, RequestError> {
    send(node, with(prepare(node, method, path)?)).await
}

/// Prepares a request whose whole response must arrive within the deadline.
pub(super) fn prepare(
    node: &NodeArguments,
    method: Method,
    path: &[&str],
) -> Result<RequestBuilder, RequestError> {
    Ok(request(node, method, path)?.timeout(DEADLINE))
}

async fn send(node: &NodeArguments, request: RequestBuilder) -> Result<Response, RequestError> {
    read(node, request.send().await.map_err(no_response(node))?).await
}

/// Sends a request, and returns the JSON of its response. A refusal is an error.
///
/// The future is boxed, because nearly every verb contains it several times.
pub(super) fn fetch(
    node: &NodeArguments,
    request: RequestBuilder,
) -> BoxFuture<'_, Result<Value, RequestError>> {
    Box::pin(async move {
        let response = send(node, request).await?;
        if response.status.is_success() { Ok(response.body) } else { Err(response.refusal()) }
    })
}

/// A body that is not JSON, and can be large.
pub(in crate::verbs) struct Download<'n> {
    node: &'n NodeArguments,
    response: reqwest::Response,
    /// How long the next chunk may take.
    within: Duration,
}

impl Download<'_> {
    pub(in crate::verbs) fn has_type(&self, media_type: &str) -> bool {
        content_type(&self.response).starts_with(media_type)
    }

    pub(in crate::verbs) fn has_type_parameter(&self, parameter: &str) -> bool {
        content_type(&self.response).split(';').any(|part| part.trim() == parameter)
    }

    /// Whether only the end of the connection ends the body, so that HTTP cannot tell a part from the whole.
    pub(in crate::verbs) fn ends_with_connection(&self) -> bool {
        self.response.version() < Version::HTTP_2
            && !self.has_header("content-length")
            && !self.has_header("transfer-encoding")
    }

    pub(in crate::verbs) fn has_header(&self, name: &str) -> bool {
        self.response.headers().contains_key(name)
    }

    /// The node prepares the body after it has sent the headers.
    pub(in crate::verbs) fn expect_delay(&mut self) {
        self.within = PREPARED_WITHIN;
    }

    /// `None` at the end. It is an error if the body is incomplete.
    pub(in crate::verbs) async fn chunk(&mut self) -> Result<Option<bytes::Bytes>, RequestError> {
        let within = std::mem::replace(&mut self.within, DEADLINE);
        let chunk = timeout(within, self.response.chunk()).await.map_err(|_| RequestError::Stalled)?;
        chunk.map_err(no_response(self.node))
    }
}

/// Begins a `GET` whose body the caller reads in chunks. A response that is no success is an error.
pub(in crate::verbs) async fn download<'n>(
    node: &'n NodeArguments,
    path: &[&str],
) -> Result<Download<'n>, RequestError> {
    download_with(node, Method::GET, path, |request| request).await
}

/// Like [`download`]. `with` can add a body and headers.
pub(in crate::verbs) async fn download_with<'n>(
    node: &'n NodeArguments,
    method: Method,
    path: &[&str],
    with: impl FnOnce(RequestBuilder) -> RequestBuilder,
) -> Result<Download<'n>, RequestError> {
    let sent = timeout(PREPARED_WITHIN, with(request(node, method, path)?).send())
        .await
        .map_err(|_| RequestError::Stalled)?;
    let response = sent.map_err(no_response(node))?;
    if response.status().is_success() {
        Ok(Download { node, response, within: DEADLINE })
    } else {
        Err(read(node, response).await?.refusal())
    }
}
