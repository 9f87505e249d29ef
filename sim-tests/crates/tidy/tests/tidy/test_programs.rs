//! Many targets have `test = false` or `doctest = false`, to save build time. These tests check that this hides no test.

use crate::assert_none;
use crate::packages::{self, Package};
use crate::tokens::test_names;
use crate::tree::{self, File};

/// The files of a package, without its test programs and benchmarks.
fn library_files(package: &Package) -> Vec<&'static File> {
    let others = ["tests/", "benches/"].map(|folder| format!("{}{folder}", package.folder));
    let mut files = package.sources();
    files.retain(|file| !others.iter().any(|folder| file.path.starts_with(folder)));
    files
}

#[test]
fn every_unit_test_is_compiled() {
    let mut problems = Vec::new();
    for package in &packages::members() {
        let is_tested = !package.library_has("test = false");

        for file in library_files(package) {
            let is_program = file.path.ends_with("/main.rs") || file.path.contains("/bin/");
            if (is_program || !is_tested) && !test_names(file.tokens()).is_empty() {
                problems.push(format!("{} has tests, but its target has `test = false`", file.path));
            }
        }
    }
    assert_none(&problems);
}

/// Whether a documentation comment has a block of Rust code.
fn has_doctest(text: &str) -> bool {
    let comments =
        text.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));

    // Every second fence closes a block.
    fences.step_by(2).any(|language| language.is_empty() || language.starts_with("rust"))
}

#[test]
fn every_doctest_is_compiled() {
    let mut problems = Vec::new();
    for package in packages::members().iter().filter(|package| package.library_has("doctest = false")) {
        for file in library_files(package).into_iter().filter(|file| has_doctest(&file.text)) {
            problems.push(format!("{} has a doctest, but its package has `doctest = false`", file.path));
        }
    }
    assert_none(&problems);
}

#[test]
fn ci_runs_every_test_program_that_cargo_leaves_out() {
    let script = tree::text_of(".ci/step");
    let programs: Vec<&str> = packages::members().iter().flat_map(Package::tests_on_request).collect();
    assert!(programs.contains(&"processes"), "{programs:?}");

    let missing = programs.into_iter().filter(|name| !script.contains(&format!("--test {name}")));
    assert_none(&Vec::from_iter(missing.map(|name| format!(".ci/step has no `--test {name}`"))));
}
