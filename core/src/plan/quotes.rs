//! Keeps stored values out of findings. Plans end up in the logs of CI, and a version keeps the titles of its errors for ever.
//!
//! The errors of programs have a form without values. What remains are the keys of stored objects, and what earlier releases have
//! stored.

use crate::manifest::{App, StoredApp};
use crate::program::Quoting;

pub(super) const UPCAST_FAILS: &str = "the upcast fails";
/// What precedes a key of a stored object in a text. The key ends at the last backtick.
const BEFORE_KEYS: [&str; 2] = ["but they have `", "`state."];

/// A key of a stored object, if one of the applications has it as a name.
pub(super) fn key(key: &str, apps: [&App; 2]) -> String {
    let is_name = apps.iter().any(|app| app.has_name(key));
    Quoting::hidden_if(!is_name).value(format_args!("{key:.64}"))
}

/// A text without its key of a stored object, unless that consists of names.
pub(super) fn without_key(text: &str, is_name: impl Fn(&str) -> bool) -> String {
    let start = BEFORE_KEYS.iter().filter_map(|before| Some(text.find(before)? + before.len())).min();
    let Some((start, rest)) = start.map(|at| text.split_at(at)) else { return text.to_owned() };

    let (key, end) = rest.split_at(rest.rfind('`').unwrap_or(rest.len()));
    format!("{start}{}{end}", Quoting::hidden_if(!key.split('.').all(is_name)).value(key))
}

/// The title of an error that an earlier release has stored with this version, without the values that it can quote.
#[must_use]
pub fn title_without_values(title: &str, version: &StoredApp) -> String {
    match title.split_once(UPCAST_FAILS) {
        Some((start, _)) => format!("{start}{UPCAST_FAILS}"),
        None => without_key(title, |name| version.has_name(name)),
    }
}
