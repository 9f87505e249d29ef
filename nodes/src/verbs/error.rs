//! The errors of the verbs, and their exit codes.

use super::new::NewError;
use super::request::RequestError;
use super::simulate::SimulateError;
use super::{backup, deploy, import};
use cloudlysis_bench::broker::BenchError;
use cloudlysis_bench::saga::SagaBenchError;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::operator::ReasonError;
use cloudlysis_core::partitions::SplitError;
use cloudlysis_core::wire::id::{IdError, TenantId};
use cloudlysis_io_nats::connect::ConnectError;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::http::SetupError;
use cloudlysis_io_nats::journal::JournalError;
use cloudlysis_io_nats::mirrors::MirrorError;
use cloudlysis_io_nats::placement::BucketError;
use cloudlysis_io_nats::store::OpenError;
use cloudlysis_io_nats::streams::StreamsError;
use cloudlysis_nats_server::server::StartError;
use cloudlysis_process::application::ApplicationError;
use cloudlysis_process::server::ListenError;
use cloudlysis_process::settings::SettingsError;
use cloudlysis_process::token::TokenError;
use cloudlysis_serve::ServeError;
use std::path::PathBuf;
use thiserror::Error;

/// The exit codes of failures. `cli::reference` describes them for users.
pub(super) mod exit {
    pub(in crate::verbs) const FAILED: u8 = 1;
    /// An invalid argument, setting or file.
    pub(in crate::verbs) const INVALID: u8 = 2;
    pub(in crate::verbs) const NOT_FOUND: u8 = 3;
    pub(in crate::verbs) const CONFLICT: u8 = 4;
    pub(in crate::verbs) const DENIED: u8 = 5;
    /// Also if the outcome is unknown. The verb can be tried again.
    pub(in crate::verbs) const UNAVAILABLE: u8 = 6;
}

/// Why a verb failed. The kind of error determines the exit code.
#[derive(Debug, Error)]
pub enum VerbError {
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
    #[error("--filter: no file and no name of a test contains this string")]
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
    #[error(transparent)]
    Mirror(#[from] MirrorError),
    #[error("{0}")]
    Journal(#[from] JournalError),
    #[error(transparent)]
    Split(#[from] SplitError),
    #[error(
        "the runners have not finished {0} yet, and go on: `cloudlysis partition ls` shows how far they are"
    )]
    StillSplitting(JournalName),
    #[error(
        "the projection nodes of partition {partition} have not built the views yet: check that they run, and repeat the command"
    )]
    StillBuilding { partition: u32 },
    #[error(
        "the consumer of the member {0} is missing: start its node, and repeat the command. For a node that is gone, see \
         docs/operations/failover.md#absent-members"
    )]
    ConsumerMissing(String),
    /// A data directory or a journal is not in the state that the verb needs.
    #[error("{0}")]
    Conflict(String),
    /// The built-in server cannot start.
    #[error("{0}")]
    Broker(#[from] StartError),
    #[error("{0}")]
    Store(#[from] OpenError),
    /// The errors of a process that no verb has.
    #[error("{0}")]
    Serve(ServeError),
    #[error("{0}")]
    Listen(#[from] ListenError),
    #[error("{0}")]
    Http(#[from] SetupError),
    #[error("{0}")]
    Settings(#[from] SettingsError),
    #[error("{0}")]
    Token(#[from] TokenError),
    /// An argument names something that cannot be used.
    #[error("{0}")]
    Argument(String),
    #[error("{0}")]
    Backup(#[from] backup::BackupError),
    #[error("{0}")]
    Unhealthy(String),
    #[error("the state does not contain all events: {problem}")]
    IncompleteState { problem: String },
    #[error(
        "no member or store is named `{0}`: see `cloudlysis member ls`; for a consumer that is no member, use `nats consumer rm`"
    )]
    UnknownMember(String),
    /// `doctor` has printed the problems.
    #[error("problems were found")]
    Reported,
    /// `access check` has printed why.
    #[error("denied")]
    Denied,
    /// A service for development cannot start.
    #[error("service `{name}`: {detail}")]
    Service { name: String, detail: String },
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
    /// A partition or the built-in server has stopped, or a store has failed.
    #[error("{0}")]
    Halted(String),
    /// Some dead letters were replayed and failed again.
    #[error(
        "{keys} key(s) are still blocked, because a message failed again: `dlq ls` shows the cause{hint}"
    )]
    FailedAgain { keys: u64, hint: &'static str },
    /// A batch has ended, and was not applied to all its items.
    #[error("{refused} item(s) refused, {left} not processed: `batch items` lists them")]
    BatchIncomplete { refused: u64, left: u64 },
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
    #[error(
        "{aggregates} stored aggregate(s) cannot be read with these manifests: correct the program, or add an `upcast`"
    )]
    UnreadableEvents { aggregates: usize },
    #[error(transparent)]
    Deploy(#[from] deploy::DeployError),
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
    #[error("the erasure has not finished: it continues by itself; repeat the command to see its progress")]
    StillErasing,
    #[error(
        "the command is accepted, but saga `{saga}` has not finished; to wait again, add --id {command_id}"
    )]
    StillRunning { saga: String, command_id: String },
    #[error("the command is accepted, but the status of saga `{saga}` is `{status}`")]
    NotCompleted { saga: String, status: String },
    #[error(
        "a view still has rows of the aggregate: `dlq ls` shows the cause; correct it, and replay the dead letter"
    )]
    ErasureBlocked,
    #[error("{0}")]
    Request(#[from] RequestError),
    /// The application refused a command, or the aggregate has another version than expected.
    #[error("refused: {code}: {detail}")]
    Refused { code: String, detail: String },
    #[error("{0}")]
    Import(#[from] import::ImportError),
    #[error("the export is incomplete, and the log of the gateway may say why: {0}")]
    IncompleteExport(RequestError),
    /// The file in `--payload` cannot be read.
    #[error("--payload {name}: {source}")]
    PayloadFile { name: String, source: std::io::Error },
    #[error("the response cannot be read: {0}; the node and the command line may have different versions")]
    Response(serde_json::Error),
}

impl From<ServeError> for VerbError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Application(error) => error.into(),
            ServeError::Settings(error) => error.into(),
            ServeError::Argument(problem) => Self::Argument(problem),
            ServeError::Listen(error) => error.into(),
            ServeError::Token(error) => error.into(),
            ServeError::Broker(error) => error.into(),
            ServeError::Connect(error) => error.into(),
            ServeError::Streams(error) => error.into(),
            ServeError::Journal(error) => error.into(),
            ServeError::Erasure(error) => error.into(),
            ServeError::Placement(error) => error.into(),
            ServeError::Store(error) => error.into(),
            ServeError::Conflict(problem) => Self::Conflict(problem),
            ServeError::Tls(_)
            | ServeError::Upstream(_)
            | ServeError::Metrics(_)
            | ServeError::Http(_)
            | ServeError::Sink(_)
            | ServeError::AnotherApplication { .. }
            | ServeError::MovedClock
            | ServeError::Secret { .. }
            | ServeError::Unclean { .. }
            | ServeError::Halted(_)
            | ServeError::System { .. } => Self::Serve(error),
        }
    }
}

impl VerbError {
    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::Application(_)
            | Self::Http(_)
            | Self::System { .. }
            | Self::Metrics(_)
            | Self::Bench(_)
            | Self::SagaBench(_)
            | Self::Service { .. }
            | Self::FailedAgain { .. }
            | Self::BatchIncomplete { .. }
            | Self::UnknownEvents { .. }
            | Self::UnreadableEvents { .. }
            | Self::TestsFailed { .. }
            | Self::Report { .. }
            | Self::Broker(StartError::Recovery(_) | StartError::System(_))
            | Self::Response(_)
            | Self::Unhealthy(_)
            | Self::IncompleteState { .. }
            | Self::Reported
            | Self::Halted(_) => exit::FAILED,
            Self::Denied => exit::DENIED,
            Self::Argument(_)
            | Self::Tests(_)
            | Self::NoTestSelected
            | Self::NotConfirmed
            | Self::Settings(_)
            | Self::Token(_)
            | Self::Listen(
                ListenError::Unauthenticated(_) | ListenError::OpenBroker(_) | ListenError::NoToken(_),
            )
            | Self::Broker(StartError::Tls(_)) => exit::INVALID,
            Self::Store(_)
            | Self::Conflict(_)
            | Self::Listen(ListenError::Bind { .. })
            | Self::Broker(StartError::Bind { .. } | StartError::Store(_)) => exit::CONFLICT,
            Self::Connect(error) => match error {
                ConnectError::Address { .. }
                | ConnectError::Credentials { .. }
                | ConnectError::Tls { .. }
                | ConnectError::ConflictingCredentials { .. } => exit::INVALID,
                ConnectError::Unauthorised { .. } => exit::DENIED,
                ConnectError::Unreachable { .. } => exit::UNAVAILABLE,
            },
            Self::Serve(ServeError::AnotherApplication { .. } | ServeError::MovedClock) => exit::CONFLICT,
            Self::Serve(ServeError::Sink(_) | ServeError::Upstream(_) | ServeError::Tls(_)) => exit::INVALID,
            Self::Serve(_) => exit::FAILED,
            Self::Deploy(error) => error.exit_code(),
            Self::Backup(error) => error.exit_code(),
            Self::Simulate(error) => error.exit_code(),
            Self::New(error) => error.exit_code(),
            Self::Import(error) => error.exit_code(),
            Self::Request(error) | Self::IncompleteExport(error) => error.exit_code(),
            Self::UnknownTenant { .. } | Self::UnknownMember(_) => exit::NOT_FOUND,
            Self::InvalidTenant { .. } | Self::Reason(_) | Self::PayloadFile { .. } => exit::INVALID,
            Self::TenantErased { .. }
            | Self::Refused { .. }
            | Self::ErasureBlocked
            | Self::NotCompleted { .. } => exit::CONFLICT,
            Self::Unfinished { .. }
            | Self::StillErasing
            | Self::StillRunning { .. }
            | Self::StillSplitting(_)
            | Self::ConsumerMissing(_)
            | Self::StillBuilding { .. } => exit::UNAVAILABLE,
            Self::Erasure(error) => match error {
                ErasureError::NoResponse => exit::UNAVAILABLE,
                ErasureError::Denied => exit::DENIED,
                ErasureError::StillPublished(_) | ErasureError::TooMany => exit::CONFLICT,
                ErasureError::Refused { .. } | ErasureError::Full | ErasureError::Unreadable { .. } => {
                    exit::FAILED
                }
            },
            Self::Placement(error) => match error {
                BucketError::Missing => exit::NOT_FOUND,
                BucketError::Elsewhere { .. } | BucketError::Changed { .. } | BucketError::Placement(_) => {
                    exit::CONFLICT
                }
                BucketError::NoResponse => exit::UNAVAILABLE,
                BucketError::Refused(_) | BucketError::Full => exit::FAILED,
            },
            Self::Split(SplitError::Unknown(_)) => exit::NOT_FOUND,
            Self::Split(
                SplitError::OneTenant(_)
                | SplitError::TooManyRanges
                | SplitError::TooMany
                | SplitError::Unfinished(_),
            ) => exit::CONFLICT,
            Self::Journal(error) => match error {
                JournalError::NoResponse => exit::UNAVAILABLE,
                JournalError::Missing(_) => exit::NOT_FOUND,
                JournalError::Refused(_) | JournalError::Mismatch(_) => exit::CONFLICT,
            },
            Self::Mirror(error) => match error {
                MirrorError::Stream { .. } | MirrorError::List(_) | MirrorError::Tenants(_) => exit::FAILED,
                MirrorError::NoOrigin { .. }
                | MirrorError::NotCompared { .. }
                | MirrorError::BehindErasure(_) => exit::UNAVAILABLE,
                MirrorError::NoMirror(_) => exit::NOT_FOUND,
                MirrorError::Exists(_)
                | MirrorError::OtherOrigin { .. }
                | MirrorError::OriginResponds(_)
                | MirrorError::SharedConsumer(_)
                | MirrorError::Differs { .. } => exit::CONFLICT,
            },
            Self::Streams(error) => match error {
                StreamsError::NoResponse(_) => exit::UNAVAILABLE,
                StreamsError::Missing(_) => exit::NOT_FOUND,
                StreamsError::Mismatch(_)
                | StreamsError::Gone(_)
                | StreamsError::Joined(_)
                | StreamsError::Restoring(_)
                | StreamsError::RunnerNotRestored(_)
                | StreamsError::RunnerLost(_)
                | StreamsError::AnotherApplication { .. }
                | StreamsError::AnotherPrefix { .. }
                | StreamsError::Refused { .. } => exit::CONFLICT,
            },
        }
    }
}
