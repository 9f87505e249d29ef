//! The error that all benchmarks share.

use thiserror::Error;

/// Why a benchmark failed.
#[derive(Debug, Error)]
pub enum BenchError {
    /// The operating system returned an error.
    #[error("{what}: {source}")]
    System {
        /// What the benchmark tried to use.
        what: &'static str,
        source: std::io::Error,
    },
    #[error("{0} did not print its address; start it manually to see why")]
    NotReady(String),
    /// The NATS client returned an error.
    #[error("{what}: {error}")]
    Client {
        /// The operation that failed.
        what: &'static str,
        error: String,
    },
}

impl BenchError {
    pub(super) fn system(what: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::System { what, source }
    }
}
