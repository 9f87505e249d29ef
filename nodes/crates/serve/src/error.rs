//! Why a process cannot start, or did not stop in order.

use cloudlysis_backends::upstream::UpstreamError;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::connect::ConnectError;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::http::SetupError;
use cloudlysis_io_nats::journal::JournalError;
use cloudlysis_io_nats::placement::BucketError;
use cloudlysis_io_nats::secrets::CredentialError;
use cloudlysis_io_nats::store::OpenError;
use cloudlysis_io_nats::streams::StreamsError;
use cloudlysis_nats_server::server::StartError;
use cloudlysis_process::application::ApplicationError;
use cloudlysis_process::server::ListenError;
use cloudlysis_process::settings::SettingsError;
use cloudlysis_process::tls::TlsFileError;
use cloudlysis_process::token::TokenError;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ServeError {
    #[error("{0}")]
    Application(#[from] ApplicationError),
    #[error("{0}")]
    Settings(#[from] SettingsError),
    /// A setting names something that cannot be used.
    #[error("{0}")]
    Argument(String),
    #[error("{0}")]
    Listen(#[from] ListenError),
    #[error("{0}")]
    Token(#[from] TokenError),
    #[error("{0}")]
    Tls(#[from] TlsFileError),
    #[error("{0}")]
    Upstream(#[from] UpstreamError),
    #[error("metrics: {0}")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    /// The built-in server cannot start.
    #[error("{0}")]
    Broker(#[from] StartError),
    #[error("{0}")]
    Connect(#[from] ConnectError),
    #[error("{0}")]
    Streams(#[from] StreamsError),
    #[error("{0}")]
    Journal(#[from] JournalError),
    #[error("{0}")]
    Erasure(#[from] ErasureError),
    #[error("{0}")]
    Placement(#[from] BucketError),
    /// A data directory, a journal or a version is not in the state that the process needs.
    #[error("{0}")]
    Conflict(String),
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
