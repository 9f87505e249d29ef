//! A native program of the application may panic. Other tests and worlds go on.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// The result of `run`, or the description of its panic.
pub(crate) fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        format!("a program panicked: {text}")
    })
}
