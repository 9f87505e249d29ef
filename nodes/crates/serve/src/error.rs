//! Why a node cannot start, or did not stop in order.

use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::http::SetupError;
use cloudlysis_io_nats::secrets::CredentialError;
use cloudlysis_io_nats::store::OpenError;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ServeError {
    #[error("{0}")]
    Store(#[from] OpenError),
    #[error("{0}")]
    Http(#[from] SetupError),
    #[error("{0}")]
    Sink(#[from] cloudlysis_sink::OptionsError),
    /// The data directory belongs to another application.
    #[error(
        "the data directory belongs to the application `{owner}`, not to `{app}`: choose another one with --data; if `{owner}` \
         was renamed, add `renamed_from: {owner}` to app.yaml"
    )]
    AnotherApplication { owner: String, app: Name },
    #[error(
        "the clock of this data directory was moved forward, so only `dev` with its built-in server can use it; choose another \
         one with --data"
    )]
    MovedClock,
    /// A secret that an effect needs cannot be used.
    #[error("effect `{effect}`, {source}")]
    Secret { effect: Name, source: CredentialError },
    /// The process ended with requests in flight.
    #[error("stopped with {in_flight} request(s) in flight; stored work continues at the next start")]
    Unclean { in_flight: usize },
    /// A partition has stopped.
    #[error("{0}")]
    Halted(String),
    /// The operating system returned an error.
    #[error("{what}: {source}")]
    System { what: &'static str, source: std::io::Error },
}
