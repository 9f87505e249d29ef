//! The commands of the program `cloudlysis`, their errors and exit codes.

mod access;
mod aggregate;
mod answer;
mod audit;
mod backup;
mod bench;
mod bench_saga;
mod command;
mod completions;
mod dev;
mod dlq;
mod doctor;
mod effect;
mod embedded;
mod erase;
mod event;
mod gateway;
mod graph;
mod health;
mod info;
mod installation;
mod new;
mod node;
mod node_store;
mod node_verbs;
mod openapi;
mod output;
mod query;
mod redrive;
mod request;
mod saga;
mod saga_history;
mod schedule;
mod schema;
mod serve;
mod services;
mod simulate;
mod starting;
mod stopped;
mod tenant;
mod test;
mod validate;
mod view;

use crate::application::ApplicationError;
use crate::bench::broker::BenchError;
use crate::bench::saga::SagaBenchError;
use crate::cli::{AccessVerb, Cli, Command, Serve};
use crate::server::ListenError;
use crate::settings::SettingsError;
use crate::token::TokenError;
use crate::upstream::UpstreamError;
use cloudlysis_core::operator::ReasonError;
use cloudlysis_core::wire::id::{IdError, Name, TenantId};
use cloudlysis_io_nats::connect::ConnectError;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::http::SetupError;
use cloudlysis_io_nats::placement::BucketError;
use cloudlysis_io_nats::secrets::HeaderError;
use cloudlysis_io_nats::store::OpenError;
use cloudlysis_io_nats::streams::StreamsError;
use cloudlysis_nats_server::server::StartError;
use new::NewError;
use output::{print, print_error, progress};
use request::RequestError;
use simulate::SimulateError;
use std::path::PathBuf;
use std::process::ExitCode;
use thiserror::Error;

/// Why a command failed. The kind of error determines the exit code.
#[derive(Debug, Error)]
pub enum CommandError {
    #[error("{0}")]
    Application(#[from] ApplicationError),
    /// The manifests or the tests of an application are invalid.
    #[error("{0}")]
    Tests(ApplicationError),
    #[error("{failed} of {of} test{} failed", if *.of == 1 { "" } else { "s" })]
    TestsFailed {
        failed: usize,
        /// Number of tests that ran.
        of: usize,
    },
    #[error("--filter: no file and no name of a test contains this text")]
    NoTestSelected,
    /// A file with results cannot be written.
    #[error("{}: {source}", file.display())]
    Report { file: PathBuf, source: std::io::Error },
    #[error("{0}")]
    New(#[from] NewError),
    #[error("{0}")]
    Simulate(#[from] SimulateError),
    #[error("{0}")]
    Connect(#[from] ConnectError),
    #[error("{0}")]
    Streams(#[from] StreamsError),
    /// The embedded broker cannot start.
    #[error("{0}")]
    Broker(#[from] StartError),
    #[error("{0}")]
    Store(#[from] OpenError),
    /// The data directory belongs to another application.
    #[error(
        "the data directory belongs to the application `{owner}`, not to `{app}`: choose another one with --data; if `{owner}` \
         was renamed, add `renamed_from: {owner}` to app.yaml"
    )]
    AnotherApplication { owner: String, app: Name },
    /// The data directory contains the store of a runner in another mode.
    #[error(
        "{} contains the data of a runner in another mode: start the runner in that mode, because its mode cannot be \
         changed", store.display()
    )]
    AnotherMode { store: PathBuf },
    #[error("{0}")]
    Listen(#[from] ListenError),
    #[error("{0}")]
    Http(#[from] SetupError),
    #[error("{0}")]
    Settings(#[from] SettingsError),
    #[error("{0}")]
    Token(#[from] TokenError),
    #[error("{0}")]
    Upstream(#[from] UpstreamError),
    #[error("{0}")]
    Tls(#[from] crate::tls::TlsFileError),
    /// An argument names something that cannot be used.
    #[error("{0}")]
    Argument(String),
    #[error("{0}")]
    Backup(#[from] backup::BackupError),
    #[error("{0}")]
    Unhealthy(String),
    #[error("the state does not contain all events: {problem}")]
    IncompleteState { problem: String },
    /// `doctor` has printed the problems.
    #[error("problems were found")]
    Reported,
    /// `access check` has printed why.
    #[error("denied")]
    Denied,
    /// A service for development cannot start.
    #[error("service `{name}`: {detail}")]
    Service { name: String, detail: String },
    /// A secret that an effect needs cannot be used.
    #[error("effect `{effect}`, {source}")]
    Secret { effect: Name, source: HeaderError },
    /// The operating system returned an error.
    #[error("{what}: {source}")]
    System {
        /// What the program tried to use.
        what: &'static str,
        source: std::io::Error,
    },
    #[error("{0}")]
    Bench(#[from] BenchError),
    #[error("{0}")]
    SagaBench(#[from] SagaBenchError),
    #[error("metrics: {0}")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    /// The process ended with requests in flight.
    #[error("stopped with {in_flight} request(s) in flight; stored work continues at the next start")]
    Unclean { in_flight: usize },
    /// A partition or the embedded broker has stopped.
    #[error("{0}")]
    Halted(String),
    /// Some dead letters were replayed and failed again.
    #[error("{keys} key(s) are still blocked, because a message failed again: `dlq ls` shows the cause")]
    FailedAgain { keys: u64 },
    /// `dlq purge` without `--yes` only lists the dead letters.
    #[error(
        "nothing was discarded: add --yes to discard; it cannot be undone. Refused steps of a compensation \
         (`compensation_refused`, `cannot be undone`) then count as done by hand"
    )]
    NotConfirmed,
    /// The stream contains events that are not in the manifests.
    #[error(
        "the stream contains {kinds} event type(s) that are not in the manifests: declare them, or add `renamed_from`"
    )]
    UnknownEvents {
        /// Number of event types.
        kinds: usize,
    },
    #[error("{0}")]
    Placement(#[from] BucketError),
    #[error("`{tenant}`: {error}")]
    InvalidTenant { tenant: String, error: IdError },
    #[error("{0}")]
    Erasure(#[from] ErasureError),
    #[error("tenant `{tenant}` was erased: its id cannot be used again")]
    TenantErased { tenant: String },
    /// No stream contains a message of the tenant.
    #[error(
        "nothing was erased, because no stream contains a message of `{tenant}`: check the id, or add --unknown to erase the \
         tenant anyway; its id cannot be used afterwards"
    )]
    UnknownTenant { tenant: TenantId },
    #[error("--reason: {0}")]
    Reason(#[from] ReasonError),
    /// Some nodes have not removed all data of a tenant yet.
    #[error(
        "{nodes} node(s) have not finished: they continue by themselves, or at their next start; repeat the command to see \
         their progress"
    )]
    Unfinished { nodes: usize },
    #[error("{0}")]
    Request(#[from] RequestError),
    /// The application refused a command, or the aggregate has another version than expected.
    #[error("refused: {code}: {detail}")]
    Refused { code: String, detail: String },
    /// The file in `--payload` cannot be read.
    #[error("--payload {name}: {source}")]
    PayloadFile { name: String, source: std::io::Error },
    #[error("the answer cannot be read: {0}; the node and the command line may have different versions")]
    Answer(serde_json::Error),
}

impl CommandError {
    const fn exit_code(&self) -> u8 {
        match self {
            Self::Application(_)
            | Self::Http(_)
            | Self::System { .. }
            | Self::Metrics(_)
            | Self::Bench(_)
            | Self::SagaBench(_)
            | Self::Service { .. }
            | Self::Secret { .. }
            | Self::FailedAgain { .. }
            | Self::UnknownEvents { .. }
            | Self::Unclean { .. }
            | Self::TestsFailed { .. }
            | Self::Report { .. }
            | Self::Broker(StartError::Recovery(_) | StartError::System(_))
            | Self::Answer(_)
            | Self::Unhealthy(_)
            | Self::IncompleteState { .. }
            | Self::Reported
            | Self::Halted(_) => 1,
            Self::Denied => 5,
            Self::Upstream(_)
            | Self::Tls(_)
            | Self::Argument(_)
            | Self::Tests(_)
            | Self::NoTestSelected
            | Self::NotConfirmed
            | Self::Settings(_)
            | Self::Token(_)
            | Self::Listen(
                ListenError::Unauthenticated(_) | ListenError::OpenBroker(_) | ListenError::NoToken(_),
            )
            | Self::Broker(StartError::Tls(_)) => 2,
            Self::Store(_)
            | Self::AnotherApplication { .. }
            | Self::AnotherMode { .. }
            | Self::Listen(ListenError::Bind { .. })
            | Self::Broker(StartError::Bind { .. } | StartError::Store(_)) => 4,
            Self::Connect(error) => match error {
                ConnectError::Address { .. }
                | ConnectError::Credentials { .. }
                | ConnectError::Tls { .. }
                | ConnectError::ConflictingCredentials { .. } => 2,
                ConnectError::Unauthorised { .. } => 5,
                ConnectError::Unreachable { .. } => 6,
            },
            Self::Backup(error) => error.exit_code(),
            Self::Simulate(error) => error.exit_code(),
            Self::New(error) => error.exit_code(),
            Self::Request(error) => error.exit_code(),
            Self::UnknownTenant { .. } => 3,
            Self::InvalidTenant { .. } | Self::Reason(_) | Self::PayloadFile { .. } => 2,
            Self::TenantErased { .. } | Self::Refused { .. } => 4,
            Self::Unfinished { .. } => 6,
            Self::Erasure(error) => match error {
                ErasureError::NoAnswer => 6,
                ErasureError::StillPublished(_) | ErasureError::TooMany => 4,
                ErasureError::Refused { .. } | ErasureError::Full | ErasureError::Unreadable { .. } => 1,
            },
            Self::Placement(error) => match error {
                BucketError::Missing => 3,
                BucketError::Elsewhere { .. } | BucketError::Placement(_) => 4,
                BucketError::NoAnswer => 6,
                BucketError::Refused(_) | BucketError::Full => 1,
            },
            Self::Streams(error) => match error {
                StreamsError::NoAnswer(_) => 6,
                StreamsError::Missing(_) => 3,
                StreamsError::Mismatch(_)
                | StreamsError::Gone(_)
                | StreamsError::AnotherApplication { .. }
                | StreamsError::Refused { .. } => 4,
            },
        }
    }
}

/// Runs a command. Exit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 conflict, 5 unauthorised, 6 unavailable.
pub async fn run(cli: Cli) -> ExitCode {
    let spans = crate::telemetry::start(cli.log_format, service_name(&cli.command).as_deref());
    let result = match cli.command {
        Command::New(arguments) => new::run(&arguments).map_err(CommandError::from),
        Command::Dev(arguments) => dev::run(arguments).await,
        Command::Validate(arguments) => validate::run(&arguments).await,
        Command::Test(arguments) => test::run(&arguments).await,
        Command::Simulate(arguments) => simulate::run(&arguments).map_err(CommandError::from),
        Command::Openapi(arguments) => openapi::run(&arguments),
        Command::Graph(arguments) => graph::run(&arguments),
        Command::Schema(arguments) => {
            schema::run(&arguments);
            Ok(())
        }
        Command::Access(AccessVerb::Check(arguments)) => access::check(&arguments),
        Command::Key(verb) => access::key(verb),
        Command::Serve(node) => serve::run(*node).await,
        Command::Command(arguments) => command::run(arguments).await,
        Command::Query(arguments) => query::run(arguments).await,
        Command::Event(command) => event::run(command).await,
        Command::Saga(command) => saga::run(command).await,
        Command::Schedule(command) => schedule::run(command).await,
        Command::Effect(command) => effect::run(command).await,
        Command::View(command) => view::run(command).await,
        Command::Aggregate(command) => aggregate::run(command).await,
        Command::Tenant(command) => tenant::run(command).await,
        Command::Dlq(command) => dlq::run(command).await,
        Command::Node(command) => node_verbs::run(command).await,
        Command::Audit(command) => audit::run(command).await,
        Command::Doctor(arguments) => doctor::run(arguments).await,
        Command::Health(arguments) => health::run(&arguments).await,
        Command::Backup(arguments) => backup::run(arguments).await,
        Command::Restore(arguments) => backup::restore::run(arguments).await,
        Command::Man { to } => completions::man_pages(&to),
        Command::Bench(command) => bench::run(command).await,
        Command::Completions(arguments) => completions::run(&arguments),
    };
    spans.end().await;
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if !matches!(error, CommandError::Denied | CommandError::Reported) {
                print_error(&error);
            }
            ExitCode::from(error.exit_code())
        }
    }
}

/// The service name in trace spans; `None` for commands without spans.
fn service_name(command: &Command) -> Option<String> {
    let node = match command {
        Command::Dev(_) => "dev",
        Command::Serve(serve) => match **serve {
            Serve::Aggregate(_) => "aggregate",
            Serve::Projection(_) => "projection",
            Serve::Runner(_) => "runner",
            Serve::Gateway(_) => "gateway",
            Serve::Broker(_) => return None,
        },
        Command::Validate(_)
        | Command::Access(_)
        | Command::Key(_)
        | Command::Command(_)
        | Command::Query(_)
        | Command::Event(_)
        | Command::Test(_)
        | Command::Simulate(_)
        | Command::Openapi(_)
        | Command::New(_)
        | Command::Graph(_)
        | Command::Schema(_)
        | Command::Saga(_)
        | Command::Schedule(_)
        | Command::Effect(_)
        | Command::Aggregate(_)
        | Command::View(_)
        | Command::Tenant(_)
        | Command::Dlq(_)
        | Command::Node(_)
        | Command::Audit(_)
        | Command::Doctor(_)
        | Command::Health(_)
        | Command::Backup(_)
        | Command::Restore(_)
        | Command::Man { .. }
        | Command::Bench(_)
        | Command::Completions(_) => return None,
    };
    Some(format!("cloudlysis-{node}"))
}
