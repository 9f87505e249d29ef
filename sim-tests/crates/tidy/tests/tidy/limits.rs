//! Generates `docs/reference/limits.md` from `limits.txt` and the constants in the sources.
//!
//! The template has placeholders such as `{bytes inbox/held.rs HELD_BYTES_MAX}`: a unit, the end of a path, and the name of a
//! constant or a field. A word before the name says after which text the search begins.

use crate::tree::{self, root};
use std::{env, fs};

const PAGE: &str = "docs/reference/limits.md";
const TEMPLATE: &str = include_str!("../../limits.txt");

const BYTES: [(u64, &str); 4] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")];
const MILLISECONDS: [(u64, &str); 5] =
    [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms")];

fn source_ending_with(end: &str) -> &'static str {
    let found: Vec<_> = tree::files().iter().filter(|file| file.path.ends_with(end)).collect();
    assert_eq!(found.len(), 1, "{end} must be the end of exactly one path");
    &found[0].text
}

/// The value of the first constant or field with this name that is set to a number.
fn value_in(source: &str, name: &str) -> Option<u64> {
    let declaration = format!("const {name}");
    let field = format!(" {name}:");

    let mut constants = source.split(&declaration).skip(1).filter(|rest| rest.starts_with([':', ' ']));
    if let Some(rest) = constants.next() {
        let (_, expression) = rest.split_once(" = ")?;
        return evaluate(expression.split_once(';')?.0);
    }
    source.split(&field).skip(1).find_map(|rest| evaluate(rest.split([',', '}']).next()?))
}

/// Evaluates a difference of products of shifted numbers. A `Duration` is its number.
fn evaluate(expression: &str) -> Option<u64> {
    if let Some((left, right)) = expression.split_once(" - ") {
        return Some(evaluate(left)? - evaluate(right)?);
    }
    if let Some((left, right)) = expression.split_once(" << ") {
        return Some(evaluate(left)? << evaluate(right)?);
    }
    if let Some((left, right)) = expression.split_once(" * ") {
        return Some(evaluate(left)? * evaluate(right)?);
    }

    let number = expression.rsplit('(').next()?.trim().trim_end_matches(')');
    number.replace('_', "").parse().ok()
}

fn with_commas(number: u64) -> String {
    if number < 1_000 {
        return number.to_string();
    }
    format!("{},{:03}", with_commas(number / 1_000), number % 1_000)
}

/// The number in the largest unit that divides it.
fn with_unit(number: u64, units: &[(u64, &str)]) -> String {
    let (size, name) =
        units.iter().find(|(size, _)| number.is_multiple_of(*size)).expect("the last unit is 1");
    format!("{} {name}", with_commas(number / size))
}

fn fill(placeholder: &str) -> String {
    let words: Vec<&str> = placeholder.split(' ').collect();
    let [unit, path, markers @ .., name] = &words[..] else { panic!("{placeholder}: too few words") };

    let mut source = source_ending_with(path);
    for marker in markers {
        (_, source) = source.split_once(marker).unwrap_or_else(|| panic!("{placeholder}: no {marker}"));
    }

    let value = value_in(source, name).unwrap_or_else(|| panic!("{placeholder}: no such number"));
    match *unit {
        "n" => with_commas(value),
        "bytes" => with_unit(value, &BYTES),
        "ms" => with_unit(value, &MILLISECONDS),
        "seconds" => with_unit(value * 1_000, &MILLISECONDS),
        _ => panic!("{placeholder}: unknown unit"),
    }
}

fn page() -> String {
    let mut parts = TEMPLATE.split('{');
    let mut page = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (placeholder, text) = part.split_once('}').expect("a closing brace");
        page.push_str(&fill(placeholder));
        page.push_str(text);
    }
    page
}

#[test]
fn the_page_of_limits_is_up_to_date() {
    if env::var_os("CLOUDLYSIS_WRITE_DOCS").is_some() {
        return fs::write(root().join(PAGE), page()).expect("written");
    }
    assert_eq!(tree::text_of(PAGE), page(), "{PAGE} is outdated; run this test with CLOUDLYSIS_WRITE_DOCS=1");
}

#[test]
fn constants_are_evaluated() {
    let source = "const A_MAX: u8 = 1;\nconst A: usize = (1 << 20) - (64 << 10);\nconst B: u64 = 30 * 1_000;\n\
        struct S { c: u64 }\nS { c: 2 << 10 }\nconst D: Duration = Duration::from_secs(20);";
    let values = ["A", "B", "c", "D", "E"].map(|name| value_in(source, name));
    assert_eq!(values, [Some(983_040), Some(30_000), Some(2_048), Some(20), None]);
}
