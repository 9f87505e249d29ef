//! Reads the body of a delivery: JSON or a form.
//!
//! A damaged field does not make the body invalid, because no case may need it. [`repair`] says what it becomes.

use axum::http::{HeaderMap, header};
use cloudlysis_core::source::repair;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

/// What stands for a part that cannot be read. A result needs such a part if it differs for the two.
pub(super) const UNREADABLE: [&str; 2] = ["\u{fffd}", "\u{fdd0}\u{fdd0}"];

/// Whether a value may have a part that could not be read.
pub(super) fn may_be_damaged(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(UNREADABLE[0]),
        Value::Array(items) => items.iter().any(may_be_damaged),
        Value::Object(fields) => {
            fields.iter().any(|(name, field)| name.contains(UNREADABLE[0]) || may_be_damaged(field))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

pub(super) fn parse(headers: &HeaderMap, body: &[u8], unreadable: &str) -> Result<Value, String> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let content_type = content_type.unwrap_or_default().to_ascii_lowercase();

    let text = repair::text(body, unreadable);
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() && !content_type.contains("form") {
        return Ok(Value::Null);
    }

    // Programs such as curl call everything a form.
    let is_form = content_type.starts_with("application/x-www-form-urlencoded");
    if is_form && !text.trim_start().starts_with(['{', '[']) {
        parse_form(text, unreadable)
    } else {
        parse_json(text, unreadable)
    }
}

fn parse_json(text: &str, unreadable: &str) -> Result<Value, String> {
    serde_json::from_str(&repair::document(text, unreadable))
        .map_err(|error| format!("the body is neither JSON nor a form: {error}"))
}

/// An object of strings. A name that is repeated has a list. GitHub and Slack send JSON as the only field, `payload`.
fn parse_form(text: &str, unreadable: &str) -> Result<Value, String> {
    let decode =
        |text: &str| repair::text(&Vec::from_iter(percent_decode_str(&text.replace('+', " "))), unreadable);

    let mut fields = Map::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name);
        let value = decode(value);
        match fields.get_mut(&name) {
            None => drop(fields.insert(name, value.into())),
            Some(Value::Array(values)) => values.push(value.into()),
            Some(first) => *first = json!([first.take(), value]),
        }
    }

    match fields.get("payload").and_then(Value::as_str) {
        Some(json) if fields.len() == 1 && json.trim_start().starts_with('{') => parse_json(json, unreadable),
        Some(_) | None => Ok(fields.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_json_or_a_form_and_no_number_changes() {
        let form = "application/x-www-form-urlencoded; charset=utf-8";
        let parse = |content_type: &str, body: &str| {
            let headers =
                HeaderMap::from_iter([(header::CONTENT_TYPE, content_type.parse().expect("valid"))]);
            super::parse(&headers, body.as_bytes(), "?")
        };

        assert_eq!(
            parse(form, "a=x+y%26&b=1&b=2&b=3&c=#ä"),
            Ok(json!({ "a": "x y&", "b": ["1", "2", "3"], "c": "#ä" }))
        );
        assert_eq!(parse(form, "a=%EF%BF%BD"), Ok(json!({ "a": "\u{fffd}" })));
        assert_eq!(parse(form, "a=1&b=caf%E9"), Ok(json!({ "a": "1", "b": "caf?" })));
        assert_eq!(parse(form, r#"{"a": 1}"#), Ok(json!({ "a": 1 })));
        assert_eq!(
            parse("application/json", "\u{feff}{\"id\": 123456789012345678901234567890}"),
            Ok(json!({ "id": "123456789012345678901234567890" }))
        );
        assert_eq!(parse(form, "payload=%7B%22a%22%3A+1%7D"), Ok(json!({ "a": 1 })));

        assert!(parse("text/xml", "<a/>").expect_err("refused").contains("neither JSON nor a form"));
        assert!(parse("application/json", &"[".repeat(100_000)).is_err());
    }
}
