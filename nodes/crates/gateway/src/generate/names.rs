//! Identifiers and string literals that are valid in TypeScript and in Python.

use serde_json::Value;
use std::collections::BTreeSet;

/// Names with a capital letter that a generated file or its language uses.
const RESERVED: [&str; 16] = [
    "Any",
    "App",
    "Callable",
    "Client",
    "False",
    "Generator",
    "Iterator",
    "Literal",
    "NoReturn",
    "None",
    "NotRequired",
    "Record",
    "True",
    "TypeAlias",
    "TypedDict",
    "Unpack",
];

/// The names of the types in one file.
#[derive(Clone, Debug, Default)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// An unused name such as `OrderLine`, made from the ASCII letters and digits of the text.
    pub(super) fn unique(&mut self, text: &str) -> String {
        let mut name = pascal_case(text);
        if !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            name.insert_str(0, "Type");
        }

        let mut candidate = name.clone();
        let mut number = 1_u32;
        while RESERVED.contains(&candidate.as_str()) || !self.0.insert(candidate.clone()) {
            number += 1;
            candidate = format!("{name}{number}");
        }
        candidate
    }
}

fn pascal_case(text: &str) -> String {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric());
    let parts = words.filter_map(|word| word.split_at_checked(1));
    parts.map(|(first, rest)| first.to_ascii_uppercase() + rest).collect()
}

pub(super) fn is_identifier(text: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || character == '_';
    text.starts_with(|first: char| !first.is_ascii_digit()) && text.chars().all(is_allowed)
}

/// Both languages understand the escapes of JSON.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// The lines of a description, without control characters.
pub(super) fn lines(description: &str) -> Vec<String> {
    let is_unwanted =
        |character: char| character.is_control() || matches!(character, '\u{2028}' | '\u{2029}');
    description.trim().lines().map(|line| line.trim_end().replace(is_unwanted, " ")).collect()
}
