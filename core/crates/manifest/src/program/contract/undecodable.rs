//! The error for a section of an output that has a wrong structure.
//!
//! `serde` gives only a text, which can quote a value. So the form without values takes from it only the parts that are known to
//! have none.

use crate::program::{HIDDEN, Message, ProgramError, Quoting};

/// How the texts of `serde` begin that name what was found, and end with what was expected. The longer ones come first.
const MISMATCHES: [&str; 10] = [
    "invalid type: string",
    "invalid type: integer",
    "invalid type: floating point",
    "invalid type: boolean",
    "invalid type: sequence",
    "invalid type: map",
    "invalid type: null",
    "invalid type",
    "invalid value",
    "invalid length",
];
const UNKNOWN_NAMES: [&str; 2] = ["unknown field", "unknown variant"];
/// How those begin that have only names of our types.
const WITHOUT_VALUES: [&str; 2] = ["missing field `", "no variant of enum "];

pub(super) fn undecodable(section: &str, error: &serde_json::Error) -> ProgramError {
    let text = error.to_string();
    ProgramError::output(Message::quoting(|quoting| match quoting {
        Quoting::Shown => format!("`{section}`: {text}"),
        Quoting::Hidden => format!("`{section}`: {}", without_values(&text)),
    }))
}

fn without_values(text: &str) -> String {
    let start = MISMATCHES.into_iter().chain(UNKNOWN_NAMES).find(|start| text.starts_with(start));
    if let Some((start, (_, expected))) = start.zip(text.rsplit_once(", expected ")) {
        return format!("{start}, expected {expected}");
    }

    // The error of an id has sizes, and at most the one character that is not allowed.
    let is_of_id =
        text.ends_with(" is empty") || text.ends_with(" are allowed") || text.contains("; allowed are ");
    let is_known = is_of_id || WITHOUT_VALUES.iter().any(|start| text.starts_with(start));
    if is_known && start.is_none() { text } else { HIDDEN }.to_owned()
}
