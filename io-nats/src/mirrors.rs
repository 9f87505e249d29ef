//! Mirrors of the three streams in a second region, and the failover to them.
//!
//! ```text
//! create:   origin ─ leaf link or gateway ─► mirror with the same name, limits and metadata
//! promote:  the origin is gone ─► the mirror gets the subjects, and counts as restored from a backup
//! ```
//!
//! A mirror can lag, so the promoted stream gives the sequences of lost messages to other messages, as a restored one does. Nodes
//! then treat it in the same way: see [`restored`](crate::restored).
//!
//! Both steps can be repeated. Limit: buckets and journals are not mirrored, and no deletion reaches a mirror.

use crate::archive::{self, ArchiveError, Description};
use crate::client::JetStreamClient;
use crate::discovery::discover;
use crate::erasure::{self, ErasureError};
use crate::names::Names;
use crate::streams::may_compress;
use cloudlysis_core::wire::jetstream::Compression;
use cloudlysis_core::wire::stream::{PlatformStream, RESTORED_METADATA, StreamCapacity};
use serde_json::{Value, json};
use thiserror::Error;

/// Metadata key of the default name of the stream that a mirror copies.
const MIRROR_METADATA: &str = "cloudlysis.mirror_of";

#[derive(Debug, Error)]
pub enum MirrorError {
    #[error("stream {stream}: {source}")]
    Stream { stream: String, source: ArchiveError },
    #[error(transparent)]
    List(#[from] ErasureError),
    #[error(
        "stream {stream} does not respond at {api_prefix}: check --origin-domain, and that the link is up"
    )]
    NoOrigin { stream: String, api_prefix: String },
    #[error("stream {0} exists here, and is no mirror: check --broker")]
    Exists(String),
    #[error("this domain has no mirror of {0} that `cloudlysis stream mirror` has created: check --broker")]
    NoMirror(PlatformStream),
    #[error(
        "the origin of stream {0} still responds, so both would store new messages: remove the link to it first"
    )]
    OriginResponds(String),
}

fn of_stream(stream: &str) -> impl FnOnce(ArchiveError) -> MirrorError + use<> {
    let stream = stream.to_owned();
    |source| MirrorError::Stream { stream, source }
}

fn client_for(broker: &JetStreamClient, api_prefix: &str) -> JetStreamClient {
    let names = Names { api_prefix: Some(api_prefix.to_owned()), ..Names::default() };
    JetStreamClient::new(broker.connection().with_names(names))
}

/// Creates the mirrors that are missing. Returns the names of all three.
///
/// # Errors
/// If an origin does not respond, or if the broker refuses a mirror.
pub async fn create(
    broker: &JetStreamClient,
    origin_api_prefix: &str,
    replicas: u8,
) -> Result<Vec<String>, MirrorError> {
    let origin = discover(&client_for(broker, origin_api_prefix), &PlatformStream::ALL).await;

    let mut created = Vec::new();
    for stream in PlatformStream::ALL {
        let name = origin.stream(stream).to_owned();
        let Ok(Some(description)) = archive::describe(&origin, &name).await else {
            return Err(MirrorError::NoOrigin { stream: name, api_prefix: origin_api_prefix.to_owned() });
        };

        match archive::describe(broker, &name).await.map_err(of_stream(&name))? {
            Some(existing) if existing.config["mirror"].is_object() => {}
            Some(_) => return Err(MirrorError::Exists(name)),
            None => {
                let mirror = mirror_of(description, stream, origin_api_prefix, replicas);
                archive::create(broker, &name, &mirror).await.map_err(of_stream(&name))?;
            }
        }
        created.push(name);
    }
    Ok(created)
}

fn mirror_of(mut origin: Description, stream: PlatformStream, api_prefix: &str, replicas: u8) -> Description {
    origin.set_metadata(MIRROR_METADATA, Some(stream.name().to_owned()));

    let config = &mut origin.config;
    config["mirror"] = json!({ "name": config["name"], "external": { "api": api_prefix } });
    config["subjects"] = json!([]);
    config["placement"] = Value::Null;
    config["num_replicas"] = replicas.into();
    if !may_compress(replicas.into()) {
        config["compression"] = json!(Compression::None);
    }
    origin
}

/// Turns the mirrors into streams. Returns the names of all three.
///
/// # Errors
/// If a mirror is missing, or an origin still responds; nothing is changed then. Also if the broker refuses.
pub async fn promote(broker: &JetStreamClient) -> Result<Vec<String>, MirrorError> {
    let all = erasure::all_streams(broker).await?;

    let mut mirrors = Vec::new();
    for stream in PlatformStream::ALL {
        let mut configs = all.iter().map(|info| &info.config);
        let found =
            configs.find(|config| config.metadata.get(MIRROR_METADATA).is_some_and(|of| of == stream.name()));
        let config = found.ok_or(MirrorError::NoMirror(stream))?;

        if let Some(external) = config.mirror.as_ref().and_then(|origin| origin.external.as_ref())
            && let Ok(Some(_)) = archive::describe(&client_for(broker, &external.api), &config.name).await
        {
            return Err(MirrorError::OriginResponds(config.name.clone()));
        }
        mirrors.push((stream, config.name.clone()));
    }

    for (stream, name) in &mirrors {
        promote_one(broker, *stream, name).await.map_err(of_stream(name))?;
    }
    Ok(mirrors.into_iter().map(|(_, name)| name).collect())
}

async fn promote_one(
    broker: &JetStreamClient,
    stream: PlatformStream,
    name: &str,
) -> Result<(), ArchiveError> {
    let mut description = archive::describe(broker, name).await?.ok_or(ArchiveError::NoAnswer)?;
    if !description.config["mirror"].is_object() {
        return Ok(());
    }

    let policy = stream.policy(StreamCapacity::DEVELOPMENT);
    description.config["mirror"] = Value::Null;
    description.config["subjects"] = json!(policy.subjects);
    description.config["duplicate_window"] = policy.duplicate_window_ns.into();

    // Clients keep positions only in this stream.
    if stream == PlatformStream::AggregateEvents {
        description.record_restore();
    }
    description.set_metadata(RESTORED_METADATA, Some(description.last_seq().to_string()));
    archive::update(broker, name, &description).await
}
