//! Reads the context of an HTTP request: tenant, request id, correlation id, trace and timeout.

use crate::problem::Problem;
use axum::http::{HeaderMap, StatusCode};
use cloudlysis_core::wire::context::{Context, TraceParent};
use cloudlysis_core::wire::headers::{CORRELATION_ID, TRACESTATE};
use cloudlysis_core::wire::id::TenantId;
use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Reads the key in an `Idempotency-Key` header. In the IETF draft, the value is a structured field string, with double
/// quotes. The key is the same with and without quotes. Parameters after the string (`;a=1`) are not part of the key.
pub fn idempotency_key(raw: &str) -> Cow<'_, str> {
    let Some(quoted) = raw.strip_prefix('"') else { return Cow::Borrowed(raw) };

    let mut key = String::with_capacity(quoted.len());
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some(escaped @ ('"' | '\\')) => key.push(escaped),
                Some(_) | None => break,
            },
            '"' => match characters.as_str().trim_start() {
                rest if rest.is_empty() || rest.starts_with(';') => return Cow::Owned(key),
                _ => break,
            },
            other => key.push(other),
        }
    }
    // The value is not a valid structured field string, so all of it is the key.
    Cow::Borrowed(raw)
}

pub const REQUEST_ID_HEADER: &str = "x-request-id";
/// The name of the authenticated caller. A gateway sets it, and never copies it from a request.
pub const CALLER_HEADER: &str = "cloudlysis-caller";
/// The caller that a developer acts as, in JSON. Only `dev` accepts it.
pub const ACT_AS_HEADER: &str = "cloudlysis-act-as";
/// The header with the tenant.
pub const TENANT_HEADER: &str = "x-tenant-id";
/// The header with the name of a node, or of the store of one of its partitions.
pub const NODE_HEADER: &str = "x-node";
/// With this header, a gateway counts the sink of a single `serve all` process as a second replica of the views.
pub const WITH_SINKS_HEADER: &str = "cloudlysis-with-sinks";
/// The header with the role that a request is for, in a process that has all. A request without it is for the gateway.
pub const ROLE_HEADER: &str = "cloudlysis-role";

/// The longest request id that a caller can choose.
const REQUEST_ID_BYTES_MAX: usize = 120;

/// 32 hexadecimal digits, without a system call. They are unique, but no secret.
pub fn new_id() -> String {
    static STATE: LazyLock<(RandomState, AtomicU64)> = LazyLock::new(Default::default);
    let (key, counter) = &*STATE;

    // An id is two hashes of a counter, with a random key for each process. So it uses two numbers of the counter.
    let count = counter.fetch_add(2, Ordering::Relaxed);
    let id = uuid::Uuid::from_u64_pair(key.hash_one(count), key.hash_one(count + 1));
    id.simple().encode_lower(&mut [0; 32]).to_owned()
}

/// Reads the context. If the caller sent no correlation id or no trace, new ones are generated.
pub fn read(headers: &HeaderMap) -> Context {
    RequestContext::read(headers).context
}

/// The tenant that a request names.
pub fn tenant(headers: &HeaderMap) -> Result<Option<TenantId>, Problem> {
    let mut values = headers.get_all(TENANT_HEADER).iter();
    let Some(first) = values.next() else { return Ok(None) };

    let tenant = if values.any(|other| other != first) {
        Err("it has several values".to_owned())
    } else if let Ok(text) = first.to_str() {
        TenantId::of_name(text).map_err(|error| error.to_string())
    } else {
        Err("not ASCII text".to_owned())
    };
    let invalid = |error| {
        Problem::new(StatusCode::BAD_REQUEST, "invalid_tenant_id", format!("header {TENANT_HEADER}: {error}"))
    };
    tenant.map(Some).map_err(invalid)
}

/// Parses `grpc-timeout`: a number and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let units = [
        ("n", 1),
        ("u", 1_000),
        ("m", 1_000_000),
        ("S", 1_000_000_000),
        ("M", 60_000_000_000),
        ("H", 3_600_000_000_000),
    ];
    let (_, ns) = units.into_iter().find(|(name, _)| *name == unit)?;
    Duration::from_nanos(ns).checked_mul(number.parse().ok()?)
}

#[derive(Clone, Debug)]
pub struct RequestContext {
    /// `x-request-id`. If the caller sent no correlation id, that is made from it.
    pub id: String,
    pub context: Context,
    /// The caller sent no trace.
    pub begins_trace: bool,
    /// How long the caller waits.
    pub timeout: Option<Duration>,
}

/// The headers that can belong to the context, as names and values.
///
/// They are collected in one pass: a request has few of them, and each lookup would parse and hash a name.
fn context_headers(headers: &HeaderMap) -> Vec<(&str, &str)> {
    let is_context =
        |name: &str| ["x-", "trace", "correlation", "grpc-"].iter().any(|prefix| name.starts_with(prefix));
    headers
        .iter()
        .filter(|(name, _)| is_context(name.as_str()))
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
        .collect()
}

fn is_valid_request_id(id: &str) -> bool {
    (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A trace that is not sampled. `trace_id` has 32 digits; the last 16 serve as the id of the parent span.
fn new_trace(trace_id: &str) -> Option<TraceParent> {
    let version = "00";
    let flags = "00";
    TraceParent::parse(&[version, trace_id, &trace_id[16..], flags].join("-")).ok()
}

impl RequestContext {
    /// Reads the headers. A request id, a correlation id and a trace are generated if the caller sent none.
    pub fn read(headers: &HeaderMap) -> Self {
        let present = context_headers(headers);
        let text = |wanted: &str| present.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);

        let generated = new_id();
        let id =
            text(REQUEST_ID_HEADER).filter(|id| is_valid_request_id(id)).unwrap_or(&generated).to_owned();

        // Several headers with this name form one list.
        let states = present.iter().filter(|(name, state)| *name == TRACESTATE && !state.trim().is_empty());
        let state = states.map(|(_, state)| *state).collect::<Vec<_>>().join(",");
        // This one is used only if the caller sent no correlation id.
        let correlation_id = ["c-", &id].concat();
        let get = |name: &str| match name {
            TRACESTATE => Some(state.as_str()),
            CORRELATION_ID => text(name).or(Some(&correlation_id)),
            _ => text(name),
        };
        let mut context = Context::extract(get, &generated);

        let begins_trace = context.traceparent.is_none();
        if begins_trace {
            context.traceparent = new_trace(&generated);
        }
        Self { id, context, begins_trace, timeout: text("grpc-timeout").and_then(timeout) }
    }

    /// The trace id, for logs.
    pub fn trace_id(&self) -> &str {
        self.context.traceparent.as_ref().map(TraceParent::trace_id).unwrap_or_default()
    }
}

/// The value of a header, if it is UTF-8.
#[must_use]
pub fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Logs the context of a call from another node.
pub fn log_call(method: &str, headers: &HeaderMap) {
    tracing::debug!(
        method,
        caller = header_text(headers, CALLER_HEADER),
        request_id = header_text(headers, REQUEST_ID_HEADER),
        correlation_id = header_text(headers, "x-correlation-id"),
        traceparent = header_text(headers, "traceparent"),
        "call"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    proptest::proptest! {
        #[test]
        fn a_timeout_is_a_number_and_a_unit(number in 0..100_000_000_u64, other in "\\PC{0,3}[^numSMH]") {
            proptest::prop_assert_eq!(timeout(&format!("{number}M")), Some(Duration::from_secs(number * 60)));
            proptest::prop_assert_eq!(timeout(&other), None);
        }
    }

    #[test]
    fn several_tracestates_are_joined_and_a_new_trace_is_not_sampled() {
        let mut headers = HeaderMap::new();
        assert!(read(&headers).traceparent.is_some_and(|parent| parent.as_str().ends_with("-00")));
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        headers.insert("traceparent", HeaderValue::from_static(parent));
        assert_eq!(read(&headers).tracestate, None);
        for state in ["a=1,b=2", "", "c=3"] {
            headers.append(TRACESTATE, HeaderValue::from_static(state));
        }
        assert_eq!(read(&headers).tracestate.as_deref(), Some("a=1,b=2,c=3"));
    }

    #[test]
    fn a_key_is_the_same_with_and_without_quotes() {
        for (raw, key) in [
            ("abc", "abc"),
            ("\"abc\"", "abc"),
            (r#""a\"b\\c""#, r#"a"b\c"#),
            ("\"\"", ""),
            ("\"abc\";a=1", "abc"),
            (r#""a\";b""#, r#"a";b"#),
            ("\"", "\""),
            ("\"a\"b\"", "\"a\"b\""),
            (r#""a\b""#, r#""a\b""#),
            (r#""a\""#, r#""a\""#),
        ] {
            assert_eq!(idempotency_key(raw), key, "{raw}");
        }
    }
}
