//! Access control for nodes without authentication: they accept requests from local programs, but not from other
//! websites.
//!
//! ```text
//! request ─► is `host` localhost or a loopback address? ─► is `origin` missing or local? ─► node
//!                          └ no: 403                                    └ no: 403
//! ```
//!
//! A node without authentication listens only on loopback addresses. But a website that a user opens in a browser on the
//! same machine can also send requests to it, even through a domain name that resolves to a loopback address. Browsers
//! send the name to which a request was made (`host`) and the website that made it (`origin`). Websites cannot change
//! these headers.
//!
//! Not here: nodes that require a token ([`token`](crate::token)). Nodes with `--allow-unauthenticated` are not checked
//! either, because behind a proxy the name in `host` is another one.

use crate::admin_error::{AdminError, Kind};
use crate::problem::is_grpc;
use crate::server::ListenerAccess;
use crate::token::Guard;
use axum::Router;
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use axum::response::{IntoResponse, Response};
use std::net::{IpAddr, SocketAddr};
use tower_http::validate_request::ValidateRequestHeaderLayer;

impl ListenerAccess {
    /// Adds the check to these routes, if a listener at this address needs it.
    pub fn check_origin(&self, address: SocketAddr, router: Router) -> Router {
        if self.trusts_local_requests(address) {
            router.layer(ValidateRequestHeaderLayer::custom(check_headers))
        } else {
            router
        }
    }

    /// Returns `true` if requests to this address are accepted without authentication because they are local.
    fn trusts_local_requests(&self, address: SocketAddr) -> bool {
        let requires_credentials = self.admin.as_ref().is_none_or(Guard::requires_credentials);
        let is_open = match self.unauthenticated {
            // With `--allow-unauthenticated`, requests need not be local.
            Some(allows_unauthenticated) => !allows_unauthenticated,
            None => !requires_credentials,
        };
        is_open && address.ip().is_loopback()
    }
}

/// Refuses a request that is not local, in the format of its protocol.
fn check_headers(request: &mut Request) -> Result<(), Response> {
    let uri_host = request.uri().authority().map(Authority::host);
    let Some(detail) = refusal(uri_host, request.headers()) else { return Ok(()) };

    let error = AdminError::new(Kind::Forbidden, "not_from_here", detail);
    Err(if is_grpc(request.headers()) { error.into_grpc() } else { error.into_response() })
}

/// Returns the reason to refuse a request, or `None`.
fn refusal(uri_host: Option<&str>, headers: &HeaderMap) -> Option<String> {
    let text = |name: HeaderName| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));

    let host = text(header::HOST);
    let authority = host.as_ref().and_then(|host| host.parse::<Authority>().ok());

    // HTTP/2 has the host in the URI, and HTTP/1.1 in a header.
    if let Some(name) = uri_host.or(authority.as_ref().map(Authority::host)).or(host.as_deref())
        && !is_loopback_host(name)
    {
        return Some(format!(
            "no authentication is configured, so only requests to localhost are accepted; this request was sent to {name:?}"
        ));
    }

    // Local programs send no such header, so a request without it is accepted.
    let origin = text(header::ORIGIN)?;
    let origin_host = origin.parse::<Uri>().ok().and_then(|uri| uri.host().map(str::to_owned));
    let is_local = origin_host.is_some_and(|origin_host| is_loopback_host(&origin_host));
    if is_local {
        return None;
    }
    Some(format!("no authentication is configured, so requests from the website {origin:?} are refused"))
}

/// Returns `true` for loopback addresses, and for names that always resolve to one.
pub fn is_loopback_host(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match host.parse::<IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => {
            let host = host.to_ascii_lowercase();
            host == "localhost" || host.ends_with(".localhost")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server;
    use crate::token::Token;
    use axum::routing::post;
    use reqwest::StatusCode;
    use tokio::sync::watch;

    fn openness(unauthenticated: Option<bool>, token: Option<&str>) -> ListenerAccess {
        let token = token.map(|text| Token::parse(text).expect("a token"));
        ListenerAccess { unauthenticated, admin: Some(Guard::new(token.as_ref())) }
    }

    #[tokio::test]
    async fn local_programs_are_accepted_and_other_websites_are_refused() {
        cloudlysis_io_nats::install_tls_provider();
        let openness = openness(Some(false), None);
        let listener = server::bind("127.0.0.1:0", &openness).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let router = openness.check_origin(address, Router::new().route("/kill", post(|| async {})));
        let (_stop, stopping) = watch::channel(false);
        let server = server::serve(listener, None, router, stopping);
        let status = async |headers: &[(&str, &str)]| {
            let mut request = reqwest::Client::new().post(format!("http://{address}/kill"));
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            request.send().await.expect("a response").status()
        };
        assert_eq!(status(&[]).await, StatusCode::OK);
        for host in ["localhost", "localhost:8080", "127.0.0.1:8080", "[::1]:8080", "Shop.LocalHost"] {
            assert_eq!(status(&[("host", host)]).await, StatusCode::OK, "{host}");
            let origin = format!("http://{host}");
            assert_eq!(status(&[("origin", &origin)]).await, StatusCode::OK, "{origin}");
        }
        for host in ["evil.com", "evil.com:8080", "localhost.evil.com", "10.0.0.1", "127.0.0.1.evil.com"] {
            assert_eq!(status(&[("host", host)]).await, StatusCode::FORBIDDEN, "{host}");
        }
        for origin in ["http://evil.com", "https://localhost.evil.com", "null", "file://", ""] {
            let headers = [("host", "localhost"), ("origin", origin)];
            assert_eq!(status(&headers).await, StatusCode::FORBIDDEN, "{origin}");
        }
        server.abort();
    }

    #[test]
    fn headers_are_checked_only_on_loopback_addresses_without_authentication() {
        let (loopback, other) =
            (SocketAddr::from(([127, 0, 0, 1], 80)), SocketAddr::from(([10, 0, 0, 1], 80)));
        let token = Some("a-token-of-some-length");
        for checked in [openness(Some(false), None), openness(Some(false), token), openness(None, None)] {
            assert!(checked.trusts_local_requests(loopback) && !checked.trusts_local_requests(other));
        }
        for unchecked in [openness(Some(true), None), openness(Some(true), token), openness(None, token)] {
            assert!(!unchecked.trusts_local_requests(loopback));
        }
    }
}
