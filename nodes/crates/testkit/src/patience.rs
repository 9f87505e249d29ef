//! Waits until a condition is true, instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// The limit for every wait. Only a test that fails waits this long, so it is far above what a slow machine needs.
pub const PATIENCE: Duration = Duration::from_secs(120);

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Repeats `attempt` until it returns a value. After [`PATIENCE`] it panics with the last error.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let started = Instant::now();
    loop {
        let error = match attempt().await {
            Ok(value) => return value,
            Err(error) => error,
        };

        let waited = started.elapsed();
        assert!(waited <= PATIENCE, "{what}: not within {PATIENCE:?}; {error}");
        // The pauses grow, because polling takes CPU time from the work that the test waits for.
        tokio::time::sleep((waited / 4).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}
