//! Reads one delivery without a network, for the fuzz target. It runs the same code as a gateway.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use cloudlysis_core::manifest::Verify;
use serde_json::Value;
use std::time::SystemTime;

/// Headers that HTTP cannot carry are left out.
fn header_map(headers: &[(&str, &[u8])]) -> HeaderMap {
    let parse = |(name, value): &(&str, &[u8])| {
        Some((HeaderName::try_from(*name).ok()?, HeaderValue::from_bytes(value).ok()?))
    };
    headers.iter().filter_map(parse).collect()
}

#[must_use]
pub fn is_signed(verify: &Verify, key: &str, headers: &[(&str, &[u8])], body: &[u8]) -> bool {
    super::signature::verify(verify, &[key.into()], &header_map(headers), body, SystemTime::now()).is_ok()
}

/// The value of `body` in expressions.
///
/// # Errors
/// Why the body is refused.
pub fn body(content_type: &str, body: &[u8]) -> Result<Value, String> {
    super::body::parse(
        &header_map(&[("content-type", content_type.as_bytes())]),
        body,
        super::body::UNREADABLE[0],
    )
}
