//! Checks that each JetStream feature in the manual has a state, and tests that exist.

use crate::assert_none;
use crate::tree::{self, text_of};

const PAGE: &str = "docs/reference/jetstream-parity.md";
const STATES: [&str; 3] = ["built in", "`nats-server`", "refused"];

/// The scripts in this list become tests.
const SCRIPTS: &str = "nodes/crates/conformance/tests/conformance/scripted/mod.rs";

/// Whether `<end of a path>::<name>` is a test.
fn is_test(reference: &str) -> bool {
    let Some((path, name)) = reference.split_once("::") else { return false };
    if path
        .strip_prefix("scripted/")
        .is_some_and(|module| text_of(SCRIPTS).contains(&format!(" {module}::{name},")))
    {
        return true;
    }

    let mut files = tree::files().iter().filter(|file| file.path.ends_with(&format!("/{path}.rs")));
    files.any(|file| {
        let Some((before, _)) = file.text.split_once(&format!("fn {name}(")) else { return false };
        let attributes = before.rsplit("\n\n").next().unwrap_or_default();
        attributes.contains("#[test]") || attributes.contains("#[tokio::test")
    })
}

#[test]
fn each_jetstream_feature_has_a_state_and_tests_that_exist() {
    let (_, tables) = text_of(PAGE).split_once("\n## ").expect("sections");
    let rows = tables.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| feature |"));

    let mut problems = Vec::new();
    for row in rows {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [feature, state, tests] = cells[..] else { panic!("{row} must have three cells") };
        if !STATES.contains(&state) {
            problems.push(format!("{feature}: {state:?} is not a state"));
        }
        for test in tests.split(", ").filter(|test| !is_test(test.trim_matches('`'))) {
            problems.push(format!("{feature}: {test:?} is not a test"));
        }
    }
    assert_none(&problems);
}
