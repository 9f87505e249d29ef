//! Reads the body of a service's response into the value that the saga gets.
//!
//! | body | value |
//! |---|---|
//! | empty | `null` |
//! | JSON in UTF-8, with or without a byte order mark | the JSON; numbers that cannot be represented exactly become text |
//! | declared as text, and neither a JSON object nor a JSON array | the text, unchanged |
//! | declared as text in ISO 8859-1 | the text |
//! | JSON with more than 120 levels | the text |
//! | any other UTF-8 without a zero byte | the text |
//! | other bytes, or longer than an event can carry | none: the body is [`Lost`], because a retry would get the same |

use cloudlysis_core::effect::Responded;
use cloudlysis_core::json::check_payload_depth;
use cloudlysis_core::source::{exact, repair};
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use serde_json::Value;
use thiserror::Error;

/// Space for the other fields in the payload of the event that carries the body.
const ENVELOPE_BYTES: usize = 1 << 10;

/// The longest body that can be passed to a saga, in bytes of JSON.
pub(crate) const BODY_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - ENVELOPE_BYTES;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why a body cannot be passed to a saga.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum Lost {
    #[error("it has more than {BODY_BYTES_MAX} bytes")]
    TooLong,
    #[error("it is not text in UTF-8")]
    NotText,
    #[error("it has the encoding {0:?}, and not gzip or deflate")]
    UnsupportedEncoding(String),
}

/// The response with this status and this body.
pub(crate) fn responded(status: u16, body: Result<Value, Lost>) -> Responded {
    match body {
        Ok(body) => Responded::new(status, body),
        Err(why) => {
            tracing::warn!(status, "the body of a response is lost: {why}");
            Responded { body_lost: true, ..Responded::new(status, Value::Null) }
        }
    }
}

/// Reads a body; `content_type` is the header of the response.
pub(crate) fn body_of(bytes: &[u8], content_type: Option<&str>) -> Result<Value, Lost> {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    if bytes.trim_ascii().is_empty() {
        return Ok(Value::Null);
    }

    // UTF-16 and many binary formats are also valid UTF-8.
    if bytes.contains(&0) {
        return Err(Lost::NotText);
    }

    let declared = content_type.unwrap_or_default().trim_start().to_ascii_lowercase();
    // For example, a postal code that is sent as text must not become a number.
    let is_text = declared.starts_with("text/");
    let json = json_of(bytes).filter(|value| !is_text || value.is_object() || value.is_array());
    let is_latin = || is_text && ["iso-8859-1", "latin1"].iter().any(|charset| declared.contains(charset));
    let value = match json {
        Some(value) => value,
        None if is_latin() => Value::String(bytes.iter().copied().map(char::from).collect()),
        None => Value::from(str::from_utf8(bytes).map_err(|_| Lost::NotText)?),
    };

    // Escaping makes text longer, but at most six times.
    let fits = bytes.len() * 6 <= BODY_BYTES_MAX || value.to_string().len() <= BODY_BYTES_MAX;
    if fits { Ok(value) } else { Err(Lost::TooLong) }
}

/// Reads JSON without losing information: numbers that cannot be represented exactly become text. One incomplete surrogate
/// pair (`\ud83d`) does not make the whole document unreadable.
fn json_of(bytes: &[u8]) -> Option<Value> {
    let text = std::str::from_utf8(bytes).ok()?;

    if let Err(error) = check_payload_depth(bytes) {
        tracing::warn!(%error, "a response is nested too deeply: the saga gets it as a string");
        return None;
    }

    // Most bodies need no repair.
    if exact::check_json("", text).is_ok()
        && let Ok(value) = serde_json::from_str(text)
    {
        return Some(value);
    }
    serde_json::from_str(&repair::replace_incomplete_pairs(&exact::quote_inexact_numbers(text))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn bodies_are_read_according_to_content_and_declared_type() {
        for (bytes, declared, value) in [
            (&b""[..], None, Value::Null),
            (b" \r\n", Some("application/json"), Value::Null),
            (b"{\"id\":1}", None, json!({ "id": 1 })),
            (b"\xef\xbb\xbf{\"id\":1}", Some("application/json"), json!({ "id": 1 })),
            (b"\r\n {\"id\":1}\r\n", Some("application/json"), json!({ "id": 1 })),
            (b"12345", Some("application/json"), json!(12345)),
            (b"12345", Some("text/plain"), json!("12345")),
            (b"null", Some("Text/Plain; charset=utf-8"), json!("null")),
            (b"{\"id\":1}", Some("text/html"), json!({ "id": 1 })),
            (b"<html>", None, json!("<html>")),
            (b"Zo\xeb", Some("text/plain; charset=ISO-8859-1"), json!("Zo\u{eb}")),
            (b"{\"id\":18446744073709551617,\"n\":1}", None, json!({ "id": "18446744073709551617", "n": 1 })),
            (
                br#"{"a":"\ud83d","b":"\ud83d\ude00\\ud83d\n"}"#,
                None,
                json!({ "a": "\u{fffd}", "b": "\u{1f600}\\ud83d\n" }),
            ),
        ] {
            assert_eq!(body_of(bytes, declared), Ok(value), "{bytes:?} as {declared:?}");
        }
    }

    #[test]
    fn a_body_that_no_event_can_carry_is_too_long_at_every_size() {
        let text = |bytes: usize| vec![b'x'; bytes];
        assert!(body_of(&text(BODY_BYTES_MAX - 2), None).is_ok());
        for bytes in [text(BODY_BYTES_MAX - 1), text(4 * BODY_BYTES_MAX), vec![0x01; BODY_BYTES_MAX / 2]] {
            assert_eq!(body_of(&bytes, None), Err(Lost::TooLong), "{}", bytes.len());
        }
    }

    #[test]
    fn bytes_that_are_not_text_are_lost() {
        assert_eq!(body_of(b"{\0}\0", Some("application/json; charset=utf-16le")), Err(Lost::NotText));
        assert_eq!(body_of(b"%PDF-1.7\n\xe2\xe3", Some("application/pdf")), Err(Lost::NotText));
        assert_eq!(body_of(b"{\"name\":\"Zo\xeb\"}", Some("application/json")), Err(Lost::NotText));
    }

    #[test]
    fn json_with_too_many_levels_becomes_text() {
        let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
        assert!(body_of(nested(120).as_bytes(), None).is_ok_and(|body| body.is_array()));
        for levels in [121, 124, 1_000] {
            assert_eq!(body_of(nested(levels).as_bytes(), None), Ok(Value::String(nested(levels))));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_json_document_is_read_unchanged(value in any::<(i64, String, bool)>(), mark in any::<bool>()) {
            let value = json!({ "number": value.0, "text": value.1, "list": [value.2, null] });
            let mut bytes = if mark { BYTE_ORDER_MARK.to_vec() } else { Vec::new() };
            bytes.extend(value.to_string().into_bytes());
            prop_assert_eq!(body_of(&bytes, Some("application/json")), Ok(value));
        }

        #[test]
        fn no_escape_sequence_causes_a_panic(text in "(\\\\|u|d83d|de00|[{}:\"a1é]){0,20}") {
            drop(repair::replace_incomplete_pairs(&text));
        }

        #[test]
        fn no_body_is_longer_than_an_event_can_carry(byte in any::<u8>(), bytes in 0..2 * BODY_BYTES_MAX) {
            if let Ok(value) = body_of(&vec![byte; bytes], None) {
                prop_assert!(value.to_string().len() <= BODY_BYTES_MAX);
            }
        }
    }
}
