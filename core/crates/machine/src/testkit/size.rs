//! The two sizes of a long test: a quick one for `cargo test`, and the full one for CI.

use std::sync::LazyLock;

#[expect(clippy::disallowed_methods, reason = "only tests read it")]
static IS_FULL: LazyLock<bool> = LazyLock::new(|| std::env::var("CLOUDLYSIS_TEST_FULL").is_ok());

/// Returns `full` if the variable `CLOUDLYSIS_TEST_FULL` is set, and otherwise `quick`.
pub fn quick_or_full<T>(quick: T, full: T) -> T {
    if *IS_FULL { full } else { quick }
}
