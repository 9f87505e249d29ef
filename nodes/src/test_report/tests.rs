//! Tests of the output, with the examples of the documentation and of the shop.

use super::{json, junit, text};
use crate::test_suite::load_tests;
use cloudlysis_core::Wall;
use cloudlysis_simulator::{Suite, TestResult};
use serde_json::json;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

const MANIFESTS: &str = include_str!("../../../docs/reference/manifests.md");
const TESTING: &str = include_str!("../../../docs/guides/testing.md");

/// The application of the manifest reference with the tests of the page about tests, changed by `edit`.
fn box_office(edit: impl Fn(&str) -> String) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for page in [MANIFESTS, TESTING] {
        let blocks = page.split("```yaml\n# ").skip(1).filter_map(|rest| rest.split("\n```").next());
        for (name, text) in blocks.filter_map(|block| block.split_once('\n')) {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("created");
            fs::write(path, edit(text)).expect("written");
        }
    }
    dir
}

fn load(folder: &Path) -> Suite {
    load_tests(folder, &Default::default()).unwrap_or_else(|error| panic!("{error}"))
}

fn printed(lines: Vec<text::Line>) -> String {
    lines.into_iter().map(|line| line.text).collect::<Vec<_>>().join("\n")
}

fn run(folder: &Path) -> Vec<TestResult> {
    load(folder).run("")
}

#[test]
fn the_examples_of_the_documentation_pass() {
    let results = run(box_office(str::to_owned).path());
    assert_eq!(printed(text::report(&results)), "tests/tickets.yaml: 2 passed");
}

#[test]
fn a_broken_expectation_is_printed_as_documented() {
    let results = run(box_office(|text| text.replace("cents: 2400", "cents: 2500")).path());
    let documented = TESTING.split("```text\n").nth(1).and_then(|rest| rest.split("\n```").next());
    assert_eq!(Some(printed(text::report(&results)).as_str()), documented);
}

#[test]
fn the_tests_of_the_shop_pass_and_reach_all_cases() {
    let suite = load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/shop"));
    let failed: Vec<TestResult> =
        suite.run("").into_iter().filter(|result| result.failure.is_some()).collect();
    assert_eq!(printed(text::report(&failed)), "");
    let coverage = printed(text::coverage(&suite.coverage(), true));
    assert_eq!(coverage, format!("coverage: {0} of {0} cases of programs", suite.coverage().cases));
}

#[test]
fn an_invalid_test_points_at_the_line() {
    let dir = box_office(|text| text.replace("command: booking.book", "command: booking.bok"));
    let error = load_tests(dir.path(), &Default::default()).expect_err("invalid");
    let faults = error.to_json();
    assert_eq!(
        (faults[0]["file"].as_str(), faults[0]["line"].as_u64(), faults[0]["help"].as_str()),
        (Some("tests/tickets.yaml"), Some(6), Some("did you mean `book`?"))
    );
    assert!(error.to_string().contains("`booking` has no command `bok`"), "{error}");
}

#[test]
fn results_are_valid_xml() {
    let dir = box_office(|text| {
        let renamed = text.replace("a booking is charged and confirmed", "\"<a> & \\\"b\\\" \\u001b[1m\"");
        renamed.replace("cents: 2400", "cents: \"]]>\"")
    });
    let xml = junit::report(&run(dir.path()), Wall::from_ms(1_767_268_800_123));
    assert!(xml.contains("timestamp=\"2026-01-01T12:00:00\""), "{xml}");
    assert!(xml.contains("<testcase name=\"&lt;a&gt; &amp; &quot;b&quot; \\u001b[1m\" classname"), "{xml}");
    assert!(xml.contains("      - &quot;]]&gt;&quot;\n      + 2400</failure>"), "{xml}");
    assert!(xml.contains("tests=\"2\" failures=\"1\" errors=\"0\""), "{xml}");
}

#[test]
fn results_are_printed_as_json() {
    let dir = box_office(|text| text.replace("cents: 2400", "cents: 2500"));
    let suite = load(dir.path());
    let report = json::report(&suite.run("is charged and"), &suite.coverage());
    assert_eq!((report["ok"].as_bool(), report["tests"].as_array().map(Vec::len)), (Some(false), Some(1)));
    let difference = &report["tests"][0]["failure"]["differences"][0];
    let expected = json!({ "line": 10, "column": 61, "path": "requests[0].body.cents", "expected": 2500, "actual": 2400 });
    assert_eq!(*difference, expected);
}
