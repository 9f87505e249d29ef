//! One request to a node, and its response.

use super::{DEADLINE, RequestError, client, token, url};
use crate::cli::NodeArguments;
use crate::loopback::is_loopback_host;
use reqwest::header::ETAG;
use reqwest::{Method, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde_json::Value;

/// The response of a node, also if it refused the request.
#[derive(Debug)]
pub(in crate::commands) struct Response {
    pub(in crate::commands) status: StatusCode,
    /// The version of the aggregate, from the header `ETag`.
    pub(in crate::commands) version: Option<u64>,
    pub(in crate::commands) body: Value,
}

/// The printed fields of a refusal. A proxy may have sent it, without these fields.
#[derive(Default, Deserialize)]
struct Refusal {
    code: Option<String>,
    detail: Option<String>,
}

impl Response {
    /// The error that the node has returned.
    pub(in crate::commands) fn refusal(&self) -> RequestError {
        let Refusal { code, detail } = Refusal::deserialize(&self.body).unwrap_or_default();
        RequestError::Refused {
            status: self.status.as_u16(),
            code: code.unwrap_or_else(|| self.status.to_string()),
            detail: detail.unwrap_or_else(|| "the node gave no reason".to_owned()),
        }
    }
}

/// Sends a request to a node. `with` can add a query, a body and headers. Only a missing response is an error.
pub(in crate::commands) async fn exchange(
    node: &NodeArguments,
    method: Method,
    path: &[&str],
    with: impl FnOnce(RequestBuilder) -> RequestBuilder,
) -> Result<Response, RequestError> {
    let url =
        url(node.node.as_str(), path).ok_or_else(|| RequestError::Address { url: node.node.clone() })?;
    // A request to this machine, with its token, must not go through a proxy.
    let client = client(node, url.host_str().is_some_and(is_loopback_host))?;
    let mut request = client.request(method, url).timeout(DEADLINE);
    if let Some(tenant) = &node.tenant {
        // Tables print the default tenant as `_`.
        request = request.header("x-tenant-id", if tenant == "_" { "" } else { tenant });
    }
    if let Some(target) = &node.target {
        request = request.header("x-node", target);
    }
    if let Some(token) = token(node)? {
        request = request.bearer_auth(token.as_str());
    }
    // The text of reqwest's error would contain the whole URL.
    let no_answer = |source: reqwest::Error| {
        let source = source.without_url();
        RequestError::NoAnswer { url: node.node.clone(), source }
    };
    let response = with(request).send().await.map_err(no_answer)?;
    let tag = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
    let version = tag.and_then(|tag| tag.trim_matches('"').parse().ok());
    let (status, body) = (response.status(), response.bytes().await.map_err(no_answer)?);
    Ok(Response { status, version, body: serde_json::from_slice(&body).unwrap_or(Value::Null) })
}
