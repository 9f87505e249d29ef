//! Values as one line of YAML, in the form in which a test can contain them.

use serde_json::Value;

/// The longest text, in characters. The rest is cut.
const CHARS_MAX: usize = 2_000;

/// The fields that say what an object is. They come first.
const FIRST: [&str; 11] =
    ["event", "effect", "command", "name", "id", "status", "method", "url", "subject", "headers", "body"];

/// `{ event: booking.booked, id: b-1, payload: { cents: 9000 } }`
#[must_use]
pub fn line(value: &Value) -> String {
    let mut out = whole_line(value);
    if let Some((at, _)) = out.char_indices().nth(CHARS_MAX) {
        out.truncate(at);
        out.push('…');
    }
    out
}

/// Like [`line()`], but never cut.
pub(crate) fn whole_line(value: &Value) -> String {
    let mut out = String::new();
    write(value, &mut out);
    out
}

fn write(value: &Value, out: &mut String) {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => out.push_str(&value.to_string()),
        Value::String(text) => write_text(text, out),
        Value::Array(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.push_str(", ");
                }
                write(item, out);
            }
            out.push(']');
        }
        Value::Object(fields) if fields.is_empty() => out.push_str("{}"),
        Value::Object(fields) => write_object(fields, out),
    }
}

fn write_object(fields: &serde_json::Map<String, Value>, out: &mut String) {
    let mut fields: Vec<_> = fields.iter().collect();
    // A stable sort: the others stay in alphabetical order.
    fields.sort_by_key(|(name, _)| FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()));

    out.push_str("{ ");
    for (at, (name, value)) in fields.into_iter().enumerate() {
        if at > 0 {
            out.push_str(", ");
        }
        write_text(name, out);
        out.push_str(": ");
        write(value, out);
    }
    out.push_str(" }");
}

/// A text needs no quotes if every YAML parser reads it as this text.
fn write_text(text: &str, out: &mut String) {
    const KEYWORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];

    let is_word = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '/' | ' ');
    let is_plain = text.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && text.chars().all(is_word)
        && !text.ends_with(' ')
        && !KEYWORDS.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_plain {
        out.push_str(text);
    } else {
        out.push_str(&Value::from(text).to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::source::yaml;
    use serde_json::json;

    #[test]
    fn a_value_written_as_one_line_of_yaml_is_read_back_unchanged() {
        for (value, text) in [
            (
                json!({ "event": "a.b", "payload": { "cents": 9000 } }),
                "{ event: a.b, payload: { cents: 9000 } }",
            ),
            (json!([]), "[]"),
            (json!([{}, null, true, 2.5, "two words", "über"]), "[{}, null, true, 2.5, two words, über]"),
            (
                json!({ "no": "No", "a: b": "12", "": "x, y", "d": "= 1 + 1" }),
                r#"{ "": "x, y", "a: b": "12", d: "= 1 + 1", "no": "No" }"#,
            ),
            (
                json!(["line\nbreak", "'", "\"", "#", " a", "a ", "\u{1b}[1m"]),
                r##"["line\nbreak", "'", "\"", "#", " a", "a ", "\u001b[1m"]"##,
            ),
        ] {
            assert_eq!(line(&value), text);
            assert_eq!(yaml::parse("f", text).expect(text).to_json(), value);
        }
    }

    #[test]
    fn a_long_line_is_cut() {
        let text = line(&json!("ü".repeat(3_000)));
        assert_eq!(text.chars().count(), CHARS_MAX + 1);
    }
}
