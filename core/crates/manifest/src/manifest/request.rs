//! The request that an effect makes for one command. Its [provider](super::provider) builds it.

use super::egress::{self, Egress, NATS, TargetError};
use super::http_options::HttpOptions;
use super::secret::SecretHeader;
use serde_json::Value;
use std::sync::Arc;

/// The input of the expressions: `command`, with `payload`, `command_id` and `tenant_id`.
pub(super) const INPUTS: [&str; 1] = ["command"];

/// A request that is ready to be sent.
#[derive(Clone, PartialEq, Debug)]
pub enum EffectRequest {
    Http(HttpRequest),
    Nats(NatsRequest),
    /// No service is called.
    Builtin(BuiltinRequest),
    /// The payload that a worker gets. The runner does not send it; simulated workers treat it as a call.
    Job(Value),
}

#[derive(Clone, PartialEq, Debug)]
pub struct HttpRequest {
    pub method: &'static str,
    pub url: String,
    /// The headers, except for those that the provider sets.
    pub headers: Vec<(String, String)>,
    /// Headers that contain secrets. Only the provider knows the values of the secrets.
    pub secret_headers: Arc<[SecretHeader]>,
    /// The body, before it is encoded in the format of `options`.
    pub body: Option<Value>,
    pub options: Arc<HttpOptions>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct NatsRequest {
    /// The subject of the service.
    pub subject: String,
    /// The headers, except for those that the provider sets.
    pub headers: Vec<(String, String)>,
    /// Headers that contain secrets. Only the provider knows the values of the secrets.
    pub secret_headers: Arc<[SecretHeader]>,
    /// The body, sent as JSON.
    pub body: Option<Value>,
}

/// A response that is given without calling a service.
#[derive(Clone, PartialEq, Debug)]
pub struct BuiltinRequest {
    /// The status, 100 to 599.
    pub status: u16,
    pub body: Value,
    /// The delay of the response, in milliseconds.
    pub delay_ms: u64,
}

impl EffectRequest {
    /// The URL or the subject, for messages.
    #[must_use]
    pub fn target(&self) -> &str {
        match self {
            Self::Http(request) => &request.url,
            Self::Nats(request) => &request.subject,
            Self::Builtin(_) => "builtin",
            Self::Job(_) => "worker",
        }
    }

    /// The body of the request, or of the built-in answer.
    #[must_use]
    pub const fn body(&self) -> Option<&Value> {
        match self {
            Self::Http(request) => request.body.as_ref(),
            Self::Nats(request) => request.body.as_ref(),
            Self::Builtin(request) => Some(&request.body),
            Self::Job(payload) => Some(payload),
        }
    }

    /// Why `egress` forbids the request; `None` if it allows it.
    #[must_use]
    pub fn forbidden_by(&self, egress: &Egress) -> Option<String> {
        match self {
            Self::Http(request) => why_forbidden(&request.url, egress),
            Self::Nats(NatsRequest { subject, .. }) => (!egress.allows_subject(subject))
                .then(|| format!("{NATS}{subject} is not in the application's egress list")),
            Self::Builtin(_) | Self::Job(_) => None,
        }
    }

    /// The headers, except for those that the provider sets.
    #[must_use]
    pub fn headers(&self) -> &[(String, String)] {
        match self {
            Self::Http(request) => &request.headers,
            Self::Nats(request) => &request.headers,
            Self::Builtin(_) | Self::Job(_) => &[],
        }
    }
}

/// The `host:port` of a URL, in lower case.
pub(super) fn authority(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let port = match scheme.to_ascii_lowercase().as_str() {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };

    // Cut off the path, the user, and a colon without a port. Colons inside `[…]` belong to an IPv6 address.
    let host = rest.split(['/', '\\', '?', '#']).next()?;
    let host = host.rsplit('@').next()?.to_ascii_lowercase();
    let host = host.strip_suffix(':').unwrap_or(&host);
    let has_port = host.rsplit(']').next()?.contains(':');
    if host.is_empty() {
        return None;
    }
    Some(if has_port { host.to_owned() } else { format!("{host}:{port}") })
}

/// Why `egress` forbids a URL; `None` if it allows it.
pub(super) fn why_forbidden(url: &str, egress: &Egress) -> Option<String> {
    let target = authority(url).and_then(|target| egress::target(&target).ok());
    let Some(((scheme, _), target)) = url.split_once("://").zip(target) else {
        // The text is logged, and a computed address can be personal.
        return Some("its address is not a URL".to_owned());
    };
    egress.allows(scheme, &target).err()
}

pub(super) fn check_url(url: &str) -> Result<(), TargetError> {
    let invalid = |message: String, help: &str| Err(TargetError { message, help: help.to_owned() });
    if url.contains(char::is_control) {
        return invalid(
            "a URL must be a string of one line".into(),
            "remove line breaks and control characters",
        );
    }
    let Some((scheme, _)) = url.split_once("://") else {
        return invalid(format!("`{url}` is not a URL"), "it must begin with `http://` or `https://`");
    };
    if !["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
        return invalid(format!("scheme `{scheme}` is not supported"), "use `http` or `https`");
    }
    let Some(authority) = authority(url) else {
        return invalid(format!("`{url}` has no host"), "for example `https://example.com/path`");
    };

    // The client converts names in other scripts when it makes the call, so their final form is not known here.
    if authority.is_ascii() && !authority.contains('%') {
        egress::target(&authority).map(drop)
    } else {
        Ok(())
    }
}

pub(super) fn is_valid_header_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}
