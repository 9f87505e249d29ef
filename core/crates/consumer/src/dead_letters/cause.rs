//! The cause of a dead letter, and which causes belong to one group.
//!
//! Causes belong to one group if kind, detail and definition are equal. Before the comparison, everything that names
//! one message is removed from the detail: words that contain a digit, and text between double quotes. Names between
//! backticks come from the manifest, and stay.

use cloudlysis_machine::wire::id::derive_hex;
use serde::{Deserialize, Serialize};

/// Longest detail that is stored, in bytes: a detail may quote a payload.
const DETAIL_BYTES_MAX: usize = 2_048;
const PATTERN_BYTES_MAX: usize = 512;

/// Why a message could not be applied.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cause {
    /// The kind of failure: a short, stable name for grouping.
    pub kind: String,
    /// What exactly failed.
    pub detail: String,
}

impl Cause {
    /// Shortens the detail to the longest that is stored.
    pub(super) fn shortened(mut self) -> Self {
        cut(&mut self.detail, DETAIL_BYTES_MAX);
        self
    }

    /// The detail without everything that names one message.
    #[must_use]
    pub fn pattern(&self) -> String {
        let mut out = String::with_capacity(self.detail.len().min(PATTERN_BYTES_MAX));
        for (nth, piece) in self.detail.split('"').enumerate() {
            let is_quoted = nth % 2 == 1;
            if is_quoted { out.push_str("\"#\"") } else { push_without_ids(piece, &mut out) }
        }
        cut(&mut out, PATTERN_BYTES_MAX);
        out
    }

    /// The id of the group of equal causes under one definition.
    #[must_use]
    pub fn group(&self, definition: Option<&str>) -> String {
        let hex = derive_hex(&["cause", &self.kind, &self.pattern(), definition.unwrap_or_default()]);
        format!("g-{}", &hex[..12])
    }
}

/// Appends `text` to `out`, with `#` in place of every word that contains a digit.
fn push_without_ids(text: &str, out: &mut String) {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    let mut rest = text;
    while let Some(begin) = rest.find(is_word) {
        out.push_str(&rest[..begin]);
        rest = &rest[begin..];
        let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
        let word = &rest[..end];
        out.push_str(if word.contains(|c: char| c.is_ascii_digit()) { "#" } else { word });
        rest = &rest[end..];
    }
    out.push_str(rest);
}

/// Shortens a text to at most `bytes_max`, without splitting a character.
fn cut(text: &mut String, bytes_max: usize) {
    let mut end = bytes_max.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(kind: &str, detail: &str) -> Cause {
        Cause { kind: kind.into(), detail: detail.into() }
    }

    #[test]
    fn a_pattern_contains_nothing_that_names_one_message() {
        for (detail, pattern) in [
            ("version 7 after 5", "version # after #"),
            (
                "event of o-17 at AGGREGATE_EVENTS:33 is no JSON",
                "event of # at AGGREGATE_EVENTS:# is no JSON",
            ),
            ("missing field `price` in \"tea, 2 of it\"", "missing field `price` in \"#\""),
            ("an odd \"quote", "an odd \"#\""),
            ("", ""),
        ] {
            assert_eq!(cause("k", detail).pattern(), pattern);
        }
    }

    #[test]
    fn a_group_is_determined_by_kind_pattern_and_definition() {
        let group = cause("decode", "line 3 column 4").group(Some("d1"));
        assert_eq!(group, cause("decode", "line 12 column 1").group(Some("d1")));
        assert!(group.starts_with("g-") && group.len() == 14, "{group}");
        for other in [
            cause("program", "line 3 column 4").group(Some("d1")),
            cause("decode", "line 3").group(Some("d1")),
            cause("decode", "line 3 column 4").group(Some("d2")),
            cause("decode", "line 3 column 4").group(None),
        ] {
            assert_ne!(group, other);
        }
    }

    #[test]
    fn a_long_detail_is_cut_between_two_characters() {
        let long = cause("k", &"ü".repeat(4_000));
        assert_eq!((long.pattern().len(), long.shortened().detail.len()), (512, 2_048));
        assert_eq!(cause("k", &format!("a{}", "ü".repeat(4_000))).shortened().detail.len(), 2_047);
    }
}
