//! Creates and validates the platform's streams. They are created only on bootstrap, always validated, and never silently
//! changed.
//!
//! A stream belongs to one application, whose name is in the stream's metadata, because the events of two applications must
//! not mix. A stream without a name was created by release 0.1.0 or by hand. It gets the name of the first application
//! that starts with it. It also records the prefix of our consumers: nodes find each other by the names of their consumers.

use crate::client::{ApiResponse, JetStreamClient};
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::jetstream::{ApiError, Compression, StreamConfig, StreamInfo, err_code};
use cloudlysis_core::wire::stream::{
    APPLICATION_METADATA, CONSUMER_PREFIX_METADATA, CREATED_BY_METADATA, INCARNATION_METADATA, Mismatch,
    PlatformStream, RESTORING_METADATA, StreamCapacity, validate, validate_mirror,
};
use serde_json::Value;
use std::fmt::Write;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum StreamsError {
    /// With the configuration of an existing stream, messages could be lost or a guarantee could break.
    #[error("existing streams have invalid settings:{}", list(.0))]
    Mismatch(Vec<Mismatch>),
    /// The stream belongs to another application.
    #[error(
        "stream {stream} belongs to application `{owner}`, not to `{application}`: use a separate NATS \
         account or broker for each application; if `{owner}` was renamed, add `renamed_from: {owner}` to \
         app.yaml"
    )]
    AnotherApplication { stream: String, owner: String, application: Name },
    #[error(
        "the consumers of stream {stream} have the prefix {recorded:?}, but `consumer.prefix` is {setting:?}; all nodes \
         need the prefix with which the streams were created"
    )]
    AnotherPrefix { stream: String, recorded: String, setting: String },
    /// The stream of another installation receives our messages too.
    #[error(
        "two streams named {0} receive the messages of this node, so two installations would carry out each other's \
         work; use separate NATS accounts, or add `tenant.>` to `deny_imports` and `deny_exports` of the leaf link"
    )]
    Joined(String),
    /// A stream is missing, but the store has state that came from it.
    #[error(
        "stream {0} is gone, but this data directory was built from it; restore the stream, or follow \
         docs/operations/recovery.md: the data directory of a runner must be kept"
    )]
    Gone(String),
    /// The stream may lack messages of its backup.
    #[error("the restore of stream {0} has not finished; wait for `cloudlysis restore`, or repeat it")]
    Restoring(String),
    /// A runner with an empty store would carry out the effects of restored messages again.
    #[error(
        "stream {0} was restored from a backup, but the data directory of this runner is empty, so it would call the \
         services for all old sagas again; check --data, or delete the empty folder of the runner and restore it with \
         `cloudlysis restore --data`; if no backup has it, start once with --adopt: see docs/special/lost-data.md"
    )]
    RunnerNotRestored(PlatformStream),
    /// A runner with an empty store would do the work of an earlier runner again.
    #[error(
        "stream {0} has messages of an earlier runner, but the data directory of this runner is empty, so it would call \
         the services for all old sagas again; check --data, or delete the empty folder of the runner and restore it with \
         `cloudlysis restore --data`; if no backup has it, start once with --adopt: see docs/special/lost-data.md"
    )]
    RunnerLost(PlatformStream),
    /// A stream is missing, and bootstrap was not requested.
    #[error(
        "stream {0} does not exist; create it with --bootstrap, or set `streams.…` if it has another name"
    )]
    Missing(String),
    /// The broker refuses to create or describe the stream.
    #[error("the broker refused stream {stream}: {} ({}); {}", error.description, error.err_code, advice(error))]
    Refused { stream: String, error: ApiError },
    #[error(
        "the broker gives no response for stream {0}: it may have no leader at the moment; if that lasts, check that JetStream is \
         enabled (`nats-server -js`), and whether it needs a domain (--broker-domain)"
    )]
    NoResponse(String),
}

const fn advice(error: &ApiError) -> &'static str {
    match error.err_code {
        err_code::NOT_ENABLED | err_code::NOT_ENABLED_FOR_ACCOUNT => {
            "enable JetStream for the account of this user"
        }
        err_code::STREAM_SUBJECT_OVERLAP => {
            "another stream has its subjects: name that one in the settings `streams.…`, or use another account"
        }
        err_code::NO_SUITABLE_PEERS => {
            "each replica needs a running server with room for the whole stream: start all servers, or lower --replicas, \
             `events_gib` or `workflow_gib`"
        }
        err_code::MAX_STREAM_BYTES_EXCEEDED => {
            "lower `events_gib` or `workflow_gib`, or raise the limit of the account"
        }
        _ => {
            "streams reserve their maximum size, so the broker may need more disk space, or the stream a smaller limit"
        }
    }
}

fn list(mismatches: &[Mismatch]) -> String {
    mismatches.iter().fold(String::new(), |mut out, mismatch| {
        write!(out, "\n  {mismatch}").expect("writing to a string");
        out
    })
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfMissing {
    /// Create it, unless the store already has state from it.
    Create,
    /// Return an error.
    Fail,
}

/// The application that owns the streams.
#[derive(Clone, Copy, Debug)]
pub struct Application<'a> {
    pub name: &'a Name,
    /// Its previous name.
    pub renamed_from: Option<&'a Name>,
}

impl<'a> Application<'a> {
    #[must_use]
    pub const fn of(app: &'a App) -> Self {
        Self { name: &app.name, renamed_from: app.renamed_from.as_ref() }
    }
}

/// Why a stream with several replicas is not compressed. After a crash, that server compresses the last block of such a
/// stream, and then appends uncompressed messages to it. No replica can read the block again.
pub const COMPRESSION_RISK: &str = "nats-server 2.15 with `sync_interval: always` can lose messages of a compressed stream with several replicas";

/// Whether a stream with this many replicas may be compressed: see [`COMPRESSION_RISK`].
#[must_use]
pub const fn may_compress(replicas: u64) -> bool {
    replicas <= 1
}

/// The numbers of replicas with which a new stream is requested. The second one is for a server that refuses the first with
/// [`NOT_CLUSTERED`](err_code::NOT_CLUSTERED).
#[must_use]
pub fn replicas_to_try(broker: &JetStreamClient, given: Option<u8>) -> (u8, Option<u8>) {
    match given {
        Some(given) => (given, None),
        None if broker.is_cluster() => (3, Some(1)),
        None => (1, None),
    }
}

/// Checks that every platform stream exists with a valid configuration, and creates missing ones on request. `known` says
/// whether the store has state from a stream.
/// `room` is the size and the number of replicas of the streams that are created.
///
/// # Errors
/// [`StreamsError`] for the first stream that is missing or refused, or with all mismatches of the existing streams.
pub async fn ensure(
    broker: &JetStreamClient,
    application: Application<'_>,
    room: StreamCapacity,
    if_missing: IfMissing,
    known: impl Fn(PlatformStream) -> bool,
) -> Result<(), StreamsError> {
    let mut mismatches = Vec::new();
    let mut unnamed = Vec::new();
    for stream in PlatformStream::ALL {
        // If another node creates the stream at the same time, the next round validates it like any other.
        loop {
            let name = broker.stream(stream);
            let policy = StreamConfig { name: name.to_owned(), ..stream.policy(room) };
            if let Some(info) = describe(broker, stream).await? {
                if info.config.metadata.contains_key(RESTORING_METADATA) {
                    return Err(StreamsError::Restoring(name.to_owned()));
                }
                if !has_name(broker, &info, application)? {
                    unnamed.push(stream);
                }
                if let Err(found) = validate(&policy, &info.config) {
                    mismatches.extend(found);
                }
                if info.config.compression == Compression::S2
                    && !may_compress(info.config.num_replicas.into())
                {
                    tracing::warn!("{COMPRESSION_RISK}: run `cloudlysis stream update {name} --no-compress`");
                }
                break;
            }

            if known(stream) {
                return Err(StreamsError::Gone(name.to_owned()));
            }
            if if_missing == IfMissing::Fail {
                return Err(StreamsError::Missing(name.to_owned()));
            }
            let is_created = create(broker, policy, application.name).await?;
            if is_created {
                break;
            }
        }
    }
    if !mismatches.is_empty() {
        return Err(StreamsError::Mismatch(mismatches));
    }

    // Streams are only changed after all of them were validated.
    for stream in unnamed {
        write_name(broker, stream, application.name).await?;
    }
    Ok(())
}

/// Whether the stream of events is a mirror from which views can be built. Then a projection node needs no other stream.
///
/// # Errors
/// If the mirror lacks events or belongs to another application, or if the broker refuses or does not respond.
pub async fn check_mirror(
    broker: &JetStreamClient,
    application: Application<'_>,
) -> Result<bool, StreamsError> {
    let stream = PlatformStream::AggregateEvents;
    let Some(info) = describe(broker, stream).await?.filter(|info| info.config.mirror.is_some()) else {
        return Ok(false);
    };

    validate_mirror(&stream.policy(StreamCapacity::DEVELOPMENT), &info.config)
        .map_err(StreamsError::Mismatch)?;
    if !has_name(broker, &info, application)? {
        write_name(broker, stream, application.name).await?;
    }
    Ok(true)
}

/// `None` if the stream does not exist.
///
/// # Errors
/// If the broker refuses or does not respond.
pub async fn describe(
    broker: &JetStreamClient,
    stream: PlatformStream,
) -> Result<Option<StreamInfo>, StreamsError> {
    let stream = broker.stream(stream).to_owned();
    match broker.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await {
        ApiResponse::Ok(info) => Ok(Some(info)),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Ok(None),
        ApiResponse::Error(error) => Err(StreamsError::Refused { stream, error }),
        ApiResponse::NoResponse => Err(StreamsError::NoResponse(stream)),
    }
}

/// Creates a stream; `false` if it exists already.
async fn create(
    broker: &JetStreamClient,
    mut config: StreamConfig,
    application: &Name,
) -> Result<bool, StreamsError> {
    let stream = config.name.clone();
    config.metadata.insert(INCARNATION_METADATA.into(), uuid::Uuid::now_v7().to_string());
    config.metadata.insert(CREATED_BY_METADATA.into(), env!("CARGO_PKG_VERSION").into());
    config.metadata.extend(ownership(broker, application));
    if !may_compress(config.num_replicas.into()) {
        config.compression = Compression::None;
    }

    match broker.api::<StreamInfo>(&format!("STREAM.CREATE.{stream}"), &config).await {
        ApiResponse::Ok(_) => {
            tracing::info!(%stream, "stream created");
            Ok(true)
        }
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NAME_EXISTS => Ok(false),
        ApiResponse::Error(error) => Err(StreamsError::Refused { stream, error }),
        ApiResponse::NoResponse => Err(StreamsError::NoResponse(stream)),
    }
}

/// Whether a stream has the name of this application; `false` if it has no name yet, or the application's previous name.
fn has_name(
    broker: &JetStreamClient,
    info: &StreamInfo,
    Application { name, renamed_from }: Application<'_>,
) -> Result<bool, StreamsError> {
    let stream = info.config.name.clone();
    let Some(owner) = info.config.metadata.get(APPLICATION_METADATA) else { return Ok(false) };
    let is_renamed = renamed_from.is_some_and(|previous| owner == previous.as_str());
    if owner != name.as_str() && !is_renamed {
        return Err(StreamsError::AnotherApplication {
            stream,
            owner: owner.clone(),
            application: name.clone(),
        });
    }

    let recorded = info.config.metadata.get(CONSUMER_PREFIX_METADATA).cloned().unwrap_or_default();
    let setting = broker.names().consumer_prefix.clone();
    if recorded != setting {
        return Err(StreamsError::AnotherPrefix { stream, recorded, setting });
    }
    Ok(owner == name.as_str())
}

/// The metadata that says whose stream it is.
fn ownership(broker: &JetStreamClient, application: &Name) -> Vec<(String, String)> {
    let mut metadata = vec![(APPLICATION_METADATA.to_owned(), application.to_string())];
    let prefix = &broker.names().consumer_prefix;
    if !prefix.is_empty() {
        metadata.push((CONSUMER_PREFIX_METADATA.to_owned(), prefix.clone()));
    }
    metadata
}

/// Writes the application's name into a stream's metadata.
async fn write_name(
    broker: &JetStreamClient,
    stream: PlatformStream,
    name: &Name,
) -> Result<(), StreamsError> {
    let stream = broker.stream(stream).to_owned();

    // The configuration is read as untyped JSON, so that fields which this release does not know are preserved.
    let response = broker.api::<Value>(&format!("STREAM.INFO.{stream}"), &Value::Null).await;
    let ApiResponse::Ok(mut found) = response else { return Err(StreamsError::NoResponse(stream)) };

    let mut config = found["config"].take();
    if !config["metadata"].is_object() {
        config["metadata"] = Value::Object(serde_json::Map::new());
    }
    for (key, value) in ownership(broker, name) {
        config["metadata"][key] = value.into();
    }

    match broker.api::<Value>(&format!("STREAM.UPDATE.{stream}"), &config).await {
        ApiResponse::Ok(_) => {
            tracing::info!(%stream, application = %name, "the name of the application was written to the stream")
        }
        ApiResponse::Error(error) => {
            tracing::warn!(%stream, %error.description, "the name of the application cannot be written to the stream: another application could use it too");
        }
        ApiResponse::NoResponse => return Err(StreamsError::NoResponse(stream)),
    }
    Ok(())
}
