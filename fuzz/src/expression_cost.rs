//! Searches for an expression that takes too much time or memory for its gas. An input is an expression that reads a large `state`.
//!
//! An expression may take `SLOWER_MAX` times the CPU time of `REFERENCE` for the same gas, and 64 MiB with the default
//! budget. Tests replay the seeds without measuring, and `benches/gas.rs` prints their cost.

use super::expressions::compile;
use cloudlysis_core::program::dag::Expression;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

/// Plain arithmetic, which sets the time for one unit of gas.
const REFERENCE: &str = "i + 1 > 2 * i";
/// How many times slower than [`REFERENCE`] an expression may be.
const SLOWER_MAX: u32 = 4;
/// Time is measured with a part of the budget, so that the fuzzer tries more inputs.
const TIMED_GAS: u64 = GAS_MAX_DEFAULT / 20;
const MEMORY_KIB_MAX: u64 = 64 * 1024;

static STATE: LazyLock<Value> = LazyLock::new(|| {
    let line = |at: u32| json!({ "sku": format!("sku-{at}"), "qty": at, "price": "19.99" });
    json!({
        "ids": Vec::from_iter((0..30_000_u32).map(|at| at * 7_919 % 30_011)),
        "words": Vec::from_iter((0..3_000_u32).map(|at| format!("word {}", at * 7_919 % 3_001))),
        "lines": Vec::from_iter((0..3_000).map(line)),
        "table": serde_json::Map::from_iter((0..3_000).map(|at| (format!("key-{at}"), json!(at)))),
        "text": "Grüße, ab 12. ".repeat(15_000),
        "name": "Grüße, ab 12.",
        "time": "2026-10-25T00:30:00Z",
        "amount": "12345678901234567890.123456789",
    })
});

static REFERENCE_TIME: LazyLock<Duration> = LazyLock::new(|| {
    let reference = repeated(REFERENCE).expect("it compiles");
    (0..10).map(|_| time_of(&reference, TIMED_GAS)).min().expect("ten times")
});

pub fn run(data: &[u8]) {
    let Ok(source) = str::from_utf8(data) else { return };
    let Some(expression) = repeated(source) else { return };
    if !cfg!(feature = "libfuzzer") {
        return evaluate(&expression, TIMED_GAS);
    }

    // A slow run is repeated, because other processes slow this one down.
    let allowed = *REFERENCE_TIME * SLOWER_MAX;
    let is_fast = (0..5).any(|_| time_of(&expression, TIMED_GAS) <= allowed);
    assert!(is_fast, "{:?} instead of at most {allowed:?}", time_of(&expression, TIMED_GAS));

    if let Some(expression) = compile(source) {
        let memory = memory_kib_of(&expression);
        assert!(memory <= MEMORY_KIB_MAX, "{memory} KiB");
    }
}

/// What an expression needs with the default budget of gas.
pub struct Cost {
    /// The shortest CPU time of several runs that use the whole budget.
    pub time: Duration,
    pub memory_kib: u64,
}

/// Measures an expression. `None` if it is invalid.
#[must_use]
pub fn cost_of(source: &str) -> Option<Cost> {
    let memory_kib = memory_kib_of(&compile(source)?);
    let expression = repeated(source)?;
    let time = (0..10).map(|_| time_of(&expression, GAS_MAX_DEFAULT)).min()?;
    Some(Cost { time, memory_kib })
}

/// An expression that evaluates `source` until its gas is used up, also if it fails.
fn repeated(source: &str) -> Option<Expression> {
    compile(&format!("[1, 2, 3, 4, 5].all(round, state.ids.all(i, size([{source}\n]) == 1 || true))"))
}

fn evaluate(expression: &Expression, gas: u64) {
    let mut budget = Gas::new(gas);
    let _value_or_error = expression.run(&[("state", &STATE)], &mut budget);
    assert!(budget.used() <= gas);
}

fn time_of(expression: &Expression, gas: u64) -> Duration {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is not negative");
    let start = now();
    evaluate(expression, gas);
    now().saturating_sub(start)
}

/// By how much the peak of the resident memory grows. It needs Linux.
fn memory_kib_of(expression: &Expression) -> u64 {
    LazyLock::force(&STATE);
    fs::write("/proc/self/clear_refs", "5").expect("the peak can be reset");
    let before = peak_kib();
    evaluate(expression, GAS_MAX_DEFAULT);
    peak_kib().saturating_sub(before)
}

fn peak_kib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("the status can be read");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("it has the peak");
    peak.trim_end_matches("kB").trim().parse().expect("a number")
}
