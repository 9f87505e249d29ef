//! Repairs JSON from other programs, so that one damaged field does not make a whole document unreadable.
//!
//! Text that is no JSON for another reason stays invalid.

use super::exact::{end_of_text, quote_inexact_numbers};
use cloudlysis_machine::json::PAYLOAD_DEPTH_MAX;

/// What Python and JavaScript libraries write for doubles that JSON does not have.
const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// The text, with `unreadable` for bytes that are not UTF-8.
#[must_use]
pub fn text(bytes: &[u8], unreadable: &str) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend((!chunk.invalid().is_empty()).then_some(unreadable));
    }
    text
}

/// Makes all repairs:
///
/// | in the document | becomes |
/// |---|---|
/// | a number that would be changed, `NaN` or `Infinity` | a string |
/// | a control character in a string | its escape |
/// | half of a surrogate pair | U+FFFD |
/// | a list or an object below [`PAYLOAD_DEPTH_MAX`] levels | the string `unreadable` |
#[must_use]
pub fn document(json: &str, unreadable: &str) -> String {
    let mut repaired = String::with_capacity(json.len());
    let mut level = 0_usize;
    let mut rest = json;

    while !rest.is_empty() {
        let token = first_token(rest);
        rest = &rest[token.len()..];

        let opens = matches!(token, "[" | "{");
        level += usize::from(opens);
        if level <= PAYLOAD_DEPTH_MAX {
            push_token(token, &mut repaired);
        } else if opens && level == PAYLOAD_DEPTH_MAX + 1 {
            repaired.extend(["\"", unreadable, "\""]);
        }
        level = level.saturating_sub(usize::from(matches!(token, "]" | "}")));
    }

    replace_incomplete_pairs(&quote_inexact_numbers(&repaired))
}

/// A whole string, a word of [`NOT_FINITE`], or else one character.
fn first_token(json: &str) -> &str {
    if json.starts_with('"') {
        return json.get(..=end_of_text(json.as_bytes(), 1)).unwrap_or(json);
    }

    let word = NOT_FINITE.into_iter().find(|word| json.starts_with(word));
    word.unwrap_or_else(|| &json[..json.ceil_char_boundary(1)])
}

fn push_token(token: &str, out: &mut String) {
    if NOT_FINITE.contains(&token) {
        out.extend(["\"", token, "\""]);
        return;
    }

    for character in token.chars() {
        if character < ' ' && token.starts_with('"') {
            out.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            out.push(character);
        }
    }
}

/// Replaces incomplete surrogate pairs in escapes by U+FFFD.
#[must_use]
pub fn replace_incomplete_pairs(json: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let is_low_surrogate = |text: &str| matches!(unit(text), Some(0xDC00..=0xDFFF));

    let mut whole = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(at) = rest.find('\\') {
        whole.push_str(&rest[..at]);
        rest = &rest[at..];

        // An escape `\uXXXX` has 6 bytes, and a complete pair 12.
        let length = match unit(rest) {
            Some(0xD800..=0xDBFF) if rest.get(6..).is_some_and(is_low_surrogate) => 12,
            Some(0xD800..=0xDFFF) => {
                whole.push('\u{fffd}');
                rest = &rest[6..];
                continue;
            }
            Some(_) => 6,
            // Any other escape is copied whole, so that the second half of `\\` does not begin a new one.
            None => 1 + rest[1..].chars().next().map_or(0, char::len_utf8),
        };
        whole.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    whole + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_machine::json::is_deeper_than;
    use serde_json::{Value, json};

    fn read(json: &str) -> Value {
        serde_json::from_str(&document(json, "?")).expect("it is repaired")
    }

    #[test]
    fn a_damaged_field_leaves_the_others_as_they_are() {
        let sound = r#""b": ["NaN \" [", -1.5, {"c": "\\ud83d \ud83d\ude00 ä"}]"#;
        for (damaged, expected) in [
            (r#""thanks \ud83d""#, json!("thanks \u{fffd}")),
            ("\"two\n\tlines\"", json!("two\n\tlines")),
            ("[NaN, -Infinity, 1e999]", json!(["NaN", "-Infinity", "1e999"])),
        ] {
            let expected = json!({ "a": expected, "b": ["NaN \" [", -1.5, { "c": "\\ud83d 😀 ä" }] });
            assert_eq!(read(&format!("{{\n\"a\": {damaged}, {sound}}}")), expected);
        }
    }

    #[test]
    fn levels_beyond_the_limit_become_unreadable() {
        let body = read(&format!(r#"{{"a": {}1{}, "b": 2}}"#, "[".repeat(5_000), "]".repeat(5_000)));

        assert_eq!(body["b"], 2);
        assert!(!is_deeper_than(&body, PAYLOAD_DEPTH_MAX));
        assert!(body["a"].to_string().contains('?'));
    }
}
