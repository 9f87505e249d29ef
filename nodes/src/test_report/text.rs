//! Test results as text: one line for each file, then the failed tests.
//!
//! ```text
//! tests/booking.yaml: 5 passed, 1 failed
//!
//! failed: a booking that nobody confirms in time is refunded (- expected, + came)
//!   tests/booking.yaml:17: command booking.book b-1
//!     tests/booking.yaml:22: events[0].payload.cents
//!       - 9000
//!       + 8000
//! ```

use cloudlysis_simulator::{Coverage, Difference, Failure, TestResult, yaml_line};

/// What a line says; a terminal shows it in a colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Tone {
    Plain,
    /// A failed test, or what came instead of what was expected.
    Failed,
    Expected,
}

/// One line of output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Line {
    pub(crate) tone: Tone,
    pub(crate) text: String,
}

impl Line {
    fn new(tone: Tone, text: String) -> Self {
        Self { tone, text }
    }
}

/// The results of a run.
pub(crate) fn report(results: &[TestResult]) -> Vec<Line> {
    let mut lines = Vec::new();
    for of_file in results.chunk_by(|one, next| one.file == next.file) {
        let failed = of_file.iter().filter(|result| result.failure.is_some()).count();
        let passed = of_file.len() - failed;
        let file = &of_file[0].file;
        lines.push(match failed {
            0 => Line::new(Tone::Plain, format!("{file}: {passed} passed")),
            _ => Line::new(Tone::Failed, format!("{file}: {passed} passed, {failed} failed")),
        });
    }

    for result in results {
        if let Some(failure) = &result.failure {
            lines.push(Line::new(Tone::Plain, String::new()));
            lines.push(Line::new(Tone::Failed, format!("failed: {}{}", result.name, legend(failure))));
            lines.extend(describe(&result.file, failure));
        }
    }
    lines
}

const fn legend(failure: &Failure) -> &'static str {
    if failure.differences.is_empty() { "" } else { " (- expected, + actual)" }
}

/// The failed step, and what was not as expected.
pub(crate) fn describe(file: &str, failure: &Failure) -> Vec<Line> {
    let mut lines = vec![Line::new(Tone::Plain, format!("  {file}:{}: {}", failure.at.line, failure.step))];
    lines.extend(failure.notes.iter().map(|note| Line::new(Tone::Failed, format!("    {note}"))));

    let mut previous_place = None;
    for Difference { at, path, expected, actual } in &failure.differences {
        // Several items can be missing from one list. Their place is printed once.
        let place = Some((at.line, path));
        if place != previous_place {
            lines.push(Line::new(Tone::Plain, format!("    {file}:{}: {path}", at.line)));
            previous_place = place;
        }

        let side = |tone, sign, value| Line::new(tone, format!("      {sign} {}", yaml_line(value)));
        lines.extend(expected.iter().map(|value| side(Tone::Expected, '-', value)));
        lines.extend(actual.iter().map(|value| side(Tone::Failed, '+', value)));
    }
    lines
}

/// How many cases of the programs were reached, and with `all` also which were not.
pub(crate) fn coverage(coverage: &Coverage, all: bool) -> Vec<Line> {
    let Coverage { cases, missed } = coverage;
    let hint = if all || missed.is_empty() { "" } else { "; --coverage lists the others" };
    let summary = format!("coverage: {} of {cases} cases of programs{hint}", cases - missed.len());

    let mut lines = vec![Line::new(Tone::Plain, summary)];
    if all {
        lines.extend(missed.iter().map(|case| Line::new(Tone::Plain, format!("  {case}"))));
    }
    lines
}
