//! The context that accompanies every message and request: correlation id, trace and causation id.
//!
//! Reading is tolerant. A missing or malformed correlation id is replaced by one that is derived from the message's
//! position, so reading the message twice gives the same id. A malformed `traceparent` is dropped. Writing is complete: it
//! sets both correlation headers, `traceparent`, and the `trace-id` taken from it.

use super::headers::{self, Headers};
use super::id::{Parsed, derive_hex};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// Longest correlation or causation id, in bytes.
pub const CORRELATION_BYTES_MAX: usize = 128;
/// Longest `tracestate`, in bytes. The W3C recommendation asks every hop to forward at least this much.
pub const TRACESTATE_BYTES_MAX: usize = 512;

/// The reason why a `traceparent` or trace id is invalid.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0:?} is not a W3C traceparent (`00-<32 hex>-<16 hex>-<2 hex>`, ids not all zero)")]
pub struct TraceError(String);

/// The length of the four parts of a `traceparent`, with their separators.
const TRACEPARENT_BYTES: usize = 55;

/// A valid W3C `traceparent`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceParent(Arc<str>);

/// Without an early exit, so that the compiler checks many bytes at once.
fn is_lower_hex(text: &str, len: usize) -> bool {
    text.len() == len && text.bytes().fold(true, |all, byte| all & matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

impl TraceParent {
    /// Parses a `traceparent`.
    ///
    /// # Errors
    /// [`TraceError`] when the format or the version is wrong, or when an id is all zero.
    pub fn parse(raw: &str) -> Result<Self, TraceError> {
        let error = || TraceError(raw.chars().take(80).collect());
        let mut parts = raw.split('-');
        let (Some(version), Some(trace), Some(span), Some(flags)) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(error());
        };

        // The W3C recommendation forbids version `ff`, and ids that are all zero.
        let well_formed = is_lower_hex(version, 2)
            && version != "ff"
            && is_lower_hex(trace, 32)
            && is_lower_hex(span, 16)
            && is_lower_hex(flags, 2)
            && trace.bytes().any(|b| b != b'0')
            && span.bytes().any(|b| b != b'0');
        // Version 00 has exactly four parts. Later versions may append more; these are dropped.
        let has_more_parts = parts.next().is_some();
        if !well_formed || (version == "00" && has_more_parts) {
            return Err(error());
        }
        Ok(Self(raw[..TRACEPARENT_BYTES].into()))
    }

    /// Makes a `traceparent` from a trace id; the span id is derived from it.
    ///
    /// # Errors
    /// [`TraceError`] when the trace id is not 32 lower-case hex digits, or is all zero.
    pub fn from_trace_id(trace_id: &str) -> Result<Self, TraceError> {
        let span = &derive_hex(&["span", trace_id])[..16];
        Self::parse(&format!("00-{trace_id}-{span}-01"))
    }

    /// The 32 hex digits after the version.
    #[must_use]
    pub fn trace_id(&self) -> &str {
        &self.0[3..35]
    }

    /// The value of the header.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl Serialize for TraceParent {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}
impl<'de> Deserialize<'de> for TraceParent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Parsed(Self::parse))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Context {
    /// The same for all messages of one business process; never empty.
    pub correlation_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<TraceParent>,
    /// Vendor data of the trace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracestate: Option<String>,
    /// The id of the command, event or message that directly caused this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub causation_id: Option<String>,
}

/// The text, if it has 1 to `bytes_max` printable ASCII characters.
fn printable(raw: &str, bytes_max: usize) -> Option<String> {
    let legal = !raw.is_empty() && raw.len() <= bytes_max && raw.bytes().all(|b| (b' '..=b'~').contains(&b));
    legal.then(|| raw.to_owned())
}

/// The context as other producers write it into a body. A value that is no string is ignored.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct BodyContext {
    #[serde(default, skip_serializing)]
    correlation_id: Value,
    #[serde(default, skip_serializing)]
    traceparent: Value,
    #[serde(default, skip_serializing)]
    trace_id: Value,
}

impl BodyContext {
    pub(super) fn texts(&self) -> [Option<&str>; 3] {
        [&self.correlation_id, &self.traceparent, &self.trace_id].map(Value::as_str)
    }
}

impl Context {
    /// Reads the context of a message. Where its headers have no correlation id or no trace, those of the body count.
    pub(super) fn of_message(
        headers: &Headers,
        [correlation_id, traceparent, trace_id]: [Option<&str>; 3],
        position: &str,
    ) -> Self {
        let has_trace =
            headers.get(headers::TRACEPARENT).or_else(|| headers.get(headers::TRACE_ID)).is_some();
        let in_body = |name: &str| match name {
            headers::CORRELATION_ID => correlation_id,
            headers::TRACEPARENT if !has_trace => traceparent,
            headers::TRACE_ID if !has_trace => trace_id,
            _ => None,
        };
        Self::extract(|name| headers.get(name).or_else(|| in_body(name)), position)
    }

    /// A new context, for a message that came without one. The same `position` gives the same context.
    #[must_use]
    pub fn generate(position: &str) -> Self {
        Self {
            correlation_id: format!("c-{}", derive_hex(&["correlation", position])),
            traceparent: None,
            tracestate: None,
            causation_id: None,
        }
    }

    /// Reads the context; `get` looks up a header by name, so any transport can be used. It never fails: see the module
    /// documentation.
    pub fn extract<'h>(get: impl Fn(&str) -> Option<&'h str>, position: &str) -> Self {
        let id = |name| get(name).and_then(|raw| printable(raw.trim(), CORRELATION_BYTES_MAX));
        let correlation_id = id(headers::X_CORRELATION_ID)
            .or_else(|| id(headers::CORRELATION_ID))
            .unwrap_or_else(|| Self::generate(position).correlation_id);

        let traceparent = get(headers::TRACEPARENT)
            .and_then(|raw| TraceParent::parse(raw.trim()).ok())
            .or_else(|| get(headers::TRACE_ID).and_then(|raw| TraceParent::from_trace_id(raw.trim()).ok()));
        // Vendor data means nothing without its trace.
        let tracestate = if traceparent.is_some() {
            get(headers::TRACESTATE).and_then(|raw| printable(raw.trim(), TRACESTATE_BYTES_MAX))
        } else {
            None
        };
        Self { correlation_id, traceparent, tracestate, causation_id: id(headers::X_CAUSATION_ID) }
    }

    #[must_use]
    pub fn trace_id(&self) -> Option<&str> {
        self.traceparent.as_ref().map(TraceParent::trace_id)
    }

    /// Passes every header of this context to `add`.
    pub fn inject(&self, add: &mut impl FnMut(&'static str, &str)) {
        add(headers::X_CORRELATION_ID, &self.correlation_id);
        add(headers::CORRELATION_ID, &self.correlation_id);
        if let Some(parent) = &self.traceparent {
            add(headers::TRACEPARENT, parent.as_str());
            add(headers::TRACE_ID, parent.trace_id());
        }
        if let Some(state) = &self.tracestate {
            add(headers::TRACESTATE, state);
        }
        if let Some(cause) = &self.causation_id {
            add(headers::X_CAUSATION_ID, cause);
        }
    }

    /// The context for something that was caused by `cause`.
    #[must_use]
    pub fn caused_by(&self, cause: &str) -> Self {
        Self { causation_id: printable(cause, CORRELATION_BYTES_MAX), ..self.clone() }
    }

    /// The NATS headers for a message of this tenant.
    #[must_use]
    pub fn headers(&self, tenant: &super::id::TenantId) -> Headers {
        let mut out = Headers::default();
        out.append(headers::TENANT_ID, &tenant.token());
        self.inject(&mut |name, value| out.append(name, value));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::id::TenantId;
    use proptest::prelude::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn invalid_traceparents_are_rejected() {
        assert_eq!(TraceParent::parse(PARENT).expect("valid").trace_id(), "4bf92f3577b34da6a3ce929d0e0e4736");
        let upper = PARENT.to_uppercase();
        for bad in [
            "",
            "00",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4bf92f3577b34da6a3ce929d0e0e473-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-extra",
            &upper,
        ] {
            assert!(TraceParent::parse(bad).is_err(), "{bad}");
        }
        assert!(TraceParent::parse(&format!("01{}-future", &PARENT[2..])).is_ok());
    }

    #[test]
    fn a_traceparent_can_be_made_from_a_trace_id() {
        let parent = TraceParent::from_trace_id("4bf92f3577b34da6a3ce929d0e0e4736").expect("valid");
        assert_eq!(parent.trace_id(), "4bf92f3577b34da6a3ce929d0e0e4736");
        assert!(TraceParent::from_trace_id("short").is_err());
    }

    #[test]
    fn a_context_is_written_to_headers_and_read_back() {
        let context = Context {
            correlation_id: "order 7".into(),
            traceparent: Some(TraceParent::parse(PARENT).expect("valid")),
            tracestate: Some("vendor=1".into()),
            causation_id: Some("cmd-1".into()),
        };
        let headers = context.headers(&TenantId::parse("acme").expect("tenant"));
        assert_eq!(headers.get(headers::TENANT_ID), Some("acme"));
        assert_eq!(headers.get(headers::CORRELATION_ID), Some("order 7"));
        assert_eq!(headers.get(headers::TRACE_ID), Some("4bf92f3577b34da6a3ce929d0e0e4736"));
        assert_eq!(Context::extract(|name| headers.get(name), "s:1"), context);
        let tenantless = context.headers(&TenantId::default_tenant());
        assert_eq!(tenantless.get(headers::TENANT_ID), Some("_"));
    }

    #[test]
    fn a_missing_correlation_id_is_generated_from_the_position() {
        let first = Context::extract(|_| None, "AGGREGATE_EVENTS:7");
        assert_eq!(first, Context::extract(|_| None, "AGGREGATE_EVENTS:7"));
        assert_ne!(first, Context::extract(|_| None, "AGGREGATE_EVENTS:8"));
        let old = Context::extract(|name| (name == headers::CORRELATION_ID).then_some("c7"), "x");
        assert_eq!(old.correlation_id, "c7");
    }

    proptest! {
        #[test]
        fn extraction_never_fails_and_never_returns_line_breaks(raw in "\\PC{0,200}|[\r\n a-z]{0,20}") {
            let context = Context::extract(|_| Some(raw.as_str()), "p");
            prop_assert!(!context.correlation_id.is_empty());
            prop_assert!(!context.correlation_id.contains(['\r', '\n']));
            prop_assert!(context.correlation_id.len() <= CORRELATION_BYTES_MAX);
        }
    }
}
