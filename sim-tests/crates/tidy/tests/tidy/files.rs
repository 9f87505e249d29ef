//! The size, header and name of each file, and what no file may contain.

use crate::assert_none;
use crate::tree::{self, File};

/// Blank lines and comments do not count.
const CODE_LINES_MAX: usize = 500;

#[test]
fn source_files_are_short_and_have_a_header() {
    let mut problems = Vec::new();
    for File { path, text, .. } in tree::sources().filter(|file| !file.is_generated_or_released()) {
        let lines =
            text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count();
        if lines > CODE_LINES_MAX {
            problems.push(format!("{path} has {lines} lines of code"));
        }
        if !text.starts_with("//!") {
            problems.push(format!("{path} has no header"));
        }
    }
    assert_none(&problems);
}

#[test]
fn no_file_or_folder_has_a_meaningless_name() {
    let is_meaningless =
        |part: &str| matches!(part.trim_end_matches(".rs"), "util" | "utils" | "common" | "helpers" | "misc");
    for File { path, .. } in tree::files() {
        assert!(!path.split('/').any(is_meaningless), "{path}");
    }
}

#[test]
fn no_open_tasks_or_absolute_paths() {
    // In halves, so that this file does not contain them.
    let unwanted =
        [["TO", "DO"], ["FIX", "ME"], ["/ho", "me/"], ["/ro", "ot/"], ["/wo", "rk/"], ["/tmp/", "bash_jobs"]];

    let mut problems = Vec::new();
    for word in unwanted.map(|halves| halves.concat()) {
        for File { path, text, .. } in tree::files() {
            if let Some(at) = text.find(&word) {
                problems.push(format!("{path}:{}: {word}", text[..at].split('\n').count()));
            }
        }
    }
    assert_none(&problems);
}

/// What is wrong with the code that begins with these tokens.
fn objection(code: &[&str]) -> Option<&'static str> {
    let is_reason = |literal: &str| literal.starts_with("\"needs") || literal.starts_with("\"slow");
    match code {
        ["#", "[", "ignore", "=", reason, ..] if is_reason(reason) => None,
        ["#", "[", "ignore", ..] => Some("an ignored test needs a reason that begins with `needs` or `slow`"),
        ["#", "[", "path", ..] => Some("share code through a crate, not through the path of a module"),
        ["new" | "env" | "var" | "var_os", "(", "\"cargo\"" | "\"CARGO\"", ..]
        | ["env" | "option_env", "!", "(", "\"CARGO\"", ..] => Some("no test may call Cargo"),
        _ => None,
    }
}

#[test]
fn tests_are_ignored_with_a_reason_share_no_files_and_call_no_cargo() {
    let mut problems = Vec::new();
    for file in tree::sources() {
        for objection in file.tokens().windows(5).filter_map(objection) {
            problems.push(format!("{}: {objection}", file.path));
        }
    }
    assert_none(&problems);
}
