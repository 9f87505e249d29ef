//! Test results as JSON.

use cloudlysis_simulator::{Coverage, Difference, Failure, MissedCase, TestResult};
use serde_json::{Value, json};

/// One object for a run.
pub(crate) fn report(results: &[TestResult], coverage: &Coverage) -> Value {
    json!({
        "ok": results.iter().all(|result| result.failure.is_none()),
        "tests": results.iter().map(test).collect::<Value>(),
        "coverage": self::coverage(coverage),
    })
}

pub(crate) fn coverage(coverage: &Coverage) -> Value {
    let missed = coverage.missed.iter().map(|MissedCase { file, line, program, case }| {
        json!({ "file": file, "line": line, "program": program, "case": case })
    });
    json!({ "cases": coverage.cases, "missed": missed.collect::<Value>() })
}

fn test(TestResult { file, name, at, took, failure }: &TestResult) -> Value {
    json!({
        "file": file,
        "line": at.line,
        "test": name,
        "passed": failure.is_none(),
        "ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        "failure": failure.as_ref().map(describe),
    })
}

fn describe(Failure { step, at, notes, differences }: &Failure) -> Value {
    let differences = differences.iter().map(difference);
    json!({ "step": step, "line": at.line, "notes": notes, "differences": differences.collect::<Value>() })
}

/// `expected` is absent if the test does not expect the value, and `actual` if it did not come.
fn difference(Difference { at, path, expected, actual }: &Difference) -> Value {
    let mut out = json!({ "line": at.line, "column": at.column, "path": path });
    for (name, value) in [("expected", expected), ("actual", actual)] {
        if let Some(value) = value {
            out[name] = value.clone();
        }
    }
    out
}
