//! Mirrors of the three streams and the two buckets in a second region, and the failover to them.
//!
//! ```text
//! create:   origin ─ leaf link or gateway ─► mirror with the same name and metadata, and no size limit
//! promote:  the origin is gone ─► the mirror gets its subjects and a limit, and counts as restored from a backup
//! ```
//!
//! A mirror can lag, so the promoted stream gives the sequences of lost messages to other messages, as a restored one does. Nodes
//! then treat it in the same way: see [`restored`](crate::restored).
//!
//! `nats-server` 2.15 drops a message that a mirror cannot store, and gives its sequence to the next one. So a mirror must never
//! be full. The bucket of erasures explains the gaps that a mirror has if messages were deleted before it copied them.
//!
//! Both steps can be repeated. No deletion reaches a mirror by itself, so `create` repeats those of erased aggregates and tenants.
//!
//! Limits: journals are not mirrored.

use crate::archive::{self, ArchiveError, Description};
use crate::client::{ApiResponse, JetStreamClient, MessageSelector};
use crate::clock::Clock;
use crate::discovery::discover;
use crate::erasure::aggregates::AggregateErasures;
use crate::erasure::members::Members;
use crate::erasure::records::{Copy, CopyKind};
use crate::erasure::{self, ErasureError};
use crate::names::Names;
use crate::placement;
use crate::streams::may_compress;
use crate::versions;
use cloudlysis_core::wire::jetstream::{Compression, StreamInfo};
use cloudlysis_core::wire::stream::{MIRROR_METADATA, PlatformStream, RESTORED_METADATA, StreamCapacity};
use serde_json::{Value, json};
use thiserror::Error;

/// Metadata key of the size limit that the origin had.
const LIMIT_METADATA: &str = "cloudlysis.max_bytes_of_origin";
/// What operators are told about a mirror that [`differs`].
pub const DIFFERS: &str =
    "this mirror has lost messages of its origin, probably when its server or account was full";
const BUCKETS: [&str; 3] = [erasure::BUCKET, placement::BUCKET, versions::BUCKET];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfExists {
    Keep,
    /// Delete the mirror, and copy its origin again.
    Replace,
}

#[derive(Debug, Error)]
pub enum MirrorError {
    #[error("stream {stream}: {source}")]
    Stream { stream: String, source: ArchiveError },
    #[error(transparent)]
    List(#[from] ErasureError),
    #[error(transparent)]
    Tenants(#[from] placement::BucketError),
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
    #[error(
        "message {seq} of mirror {stream} is not that of its origin, so the mirror has lost messages, probably when its server \
         or account was full: make space, and repeat this with --replace"
    )]
    Differs { stream: String, seq: u64 },
    #[error(
        "message {seq} of mirror {stream} cannot be compared with its origin, because one of them does not respond"
    )]
    NotCompared { stream: String, seq: u64 },
    #[error(
        "stream {stream} is a mirror of the origin at {api_prefix}, and not of this one: check --origin-domain"
    )]
    OtherOrigin { stream: String, api_prefix: String },
    #[error(
        "mirror {0} keeps erased events until it and its views have got the erasure: check its projection nodes, and repeat this command"
    )]
    BehindErasure(String),
    #[error(
        "both regions have the consumer {0}, so its acknowledgements count in both: give its node in this region another \
         --replica, and delete the consumer here"
    )]
    SharedConsumer(String),
}

fn of_stream(stream: &str) -> impl FnOnce(ArchiveError) -> MirrorError + use<> {
    let stream = stream.to_owned();
    |source| MirrorError::Stream { stream, source }
}

fn client_for(broker: &JetStreamClient, api_prefix: &str) -> JetStreamClient {
    let names = Names { api_prefix: Some(api_prefix.to_owned()), ..Names::default() };
    JetStreamClient::new(broker.connection().with_names(names))
}

/// Creates the mirrors that are missing, checks the others, and deletes erased events there. Returns the names of the three streams.
///
/// # Errors
/// If an origin does not respond, if a mirror differs from it, or if the broker refuses a mirror.
pub async fn create(
    broker: &JetStreamClient,
    origin_api_prefix: &str,
    replicas: u8,
    if_exists: IfExists,
) -> Result<Vec<String>, MirrorError> {
    let origin = discover(&client_for(broker, origin_api_prefix), &PlatformStream::ALL).await;
    let names = PlatformStream::ALL.map(|stream| origin.stream(stream).to_owned());
    let no_origin = |name: &str| MirrorError::NoOrigin {
        stream: name.to_owned(),
        api_prefix: origin_api_prefix.to_owned(),
    };

    let mut origins = Vec::new();
    for (stream, name) in PlatformStream::ALL.iter().zip(&names) {
        let Ok(Some(mut description)) = archive::describe(&origin, name).await else {
            return Err(no_origin(name));
        };
        description.set_metadata(MIRROR_METADATA, Some(stream.name().to_owned()));
        origins.push((name.clone(), description));
    }

    // An erasure can come at any time, so its bucket must be mirrored before the first one.
    erasure::Bucket::new(origin.clone()).create_if_missing(erasure::replicas(&origin).await?).await?;
    // So can a deployment.
    versions::Bucket(origin.clone()).create_if_missing().await.map_err(|_| no_origin(versions::STREAM))?;
    for name in BUCKETS.map(stream_of_bucket) {
        let description = archive::describe(&origin, &name).await.map_err(|_| no_origin(&name))?;
        origins.extend(description.map(|description| (name, description)));
    }

    // The buckets come first, so that they explain the gaps in the streams as early as possible.
    for (name, description) in origins.into_iter().rev() {
        match archive::describe(broker, &name).await.map_err(of_stream(&name))? {
            Some(existing) if !existing.config["mirror"].is_object() => {
                return Err(MirrorError::Exists(name));
            }
            Some(existing) if existing.config["mirror"]["external"]["api"] != origin_api_prefix => {
                let api_prefix =
                    existing.config["mirror"]["external"]["api"].as_str().unwrap_or("$JS.API").to_owned();
                return Err(MirrorError::OtherOrigin { stream: name, api_prefix });
            }
            Some(existing) if if_exists == IfExists::Keep => {
                check_last_message(broker, &origin, &name, existing.last_seq()).await?;
                continue;
            }
            Some(_) => archive::delete(broker, &name).await.map_err(of_stream(&name))?,
            None => {}
        }

        let mirror = mirror_of(description, origin_api_prefix, replicas);
        archive::create(broker, &name, &mirror).await.map_err(of_stream(&name))?;
    }

    let mirror = discover(broker, &[PlatformStream::AggregateEvents]).await;
    check_consumer_names(&mirror, &origin).await?;
    repeat_deletions(&mirror, &AggregateErasures::new(origin.clone())).await?;
    repeat_purges(&mirror, origin).await?;
    Ok(names.into())
}

/// Removes the messages of erased tenants from the mirrors.
async fn repeat_purges(mirror: &JetStreamClient, origin: JetStreamClient) -> Result<(), MirrorError> {
    let mut bucket = erasure::Bucket::new(origin.clone());
    let erased = bucket.read().await?.erased;
    if erased.is_empty() {
        return Ok(());
    }

    for stream in PlatformStream::ALL {
        // The bucket has only hashes of their names.
        let name = origin.stream(stream);
        let present = placement::messages_by_tenant_in(mirror, name).await?;
        for tenant in present.keys().filter(|tenant| erased.has(tenant)) {
            if !bucket.purge_in_mirror(mirror, stream, tenant).await? {
                return Err(MirrorError::BehindErasure(name.to_owned()));
            }
        }
    }
    Ok(())
}

/// Deletes the events of erased aggregates in the mirror, and tells the origin how far that is.
async fn repeat_deletions(mirror: &JetStreamClient, origin: &AggregateErasures) -> Result<(), MirrorError> {
    let stream = mirror.stream(PlatformStream::AggregateEvents);
    let revision = origin.last_record().await?;
    if !origin.delete_in_mirror(mirror).await? {
        return Err(MirrorError::BehindErasure(stream.to_owned()));
    }

    let ApiResponse::Ok(account) = mirror.api::<Value>("INFO", &Value::Null).await else {
        return Err(ErasureError::NoResponse.into());
    };
    let name = format!("the mirror in domain `{}`", account["domain"].as_str().unwrap_or_default());
    let at = Clock::default().now().wall;
    Ok(origin.report_copy(&Copy { kind: CopyKind::Mirror, name, revision, at, node: None }).await?)
}

/// Acknowledgements cross the link. So a consumer whose name exists in both regions does not show how far its node is.
async fn check_consumer_names(mirror: &JetStreamClient, origin: &JetStreamClient) -> Result<(), MirrorError> {
    let events = PlatformStream::AggregateEvents;
    let here = erasure::consumers(mirror, events).await?;
    let there = erasure::consumers(origin, events).await?;

    let is_shared = |name: &String| there.iter().any(|other| other.name == *name);
    here.into_iter()
        .map(|consumer| consumer.name)
        .find(is_shared)
        .map_or(Ok(()), |name| Err(MirrorError::SharedConsumer(name)))
}

fn stream_of_bucket(bucket: &str) -> String {
    format!("KV_{bucket}")
}

/// Whether a mirror has lost messages. `None` if the stream is no mirror, or cannot be compared with its origin now.
pub async fn differs(broker: &JetStreamClient, info: &StreamInfo) -> Option<bool> {
    let origin = client_for(broker, &info.config.mirror.as_ref()?.external.as_ref()?.api);
    let compared = check_last_message(broker, &origin, &info.config.name, info.state.last_seq).await;
    if matches!(compared, Err(MirrorError::Differs { .. })) {
        Some(true)
    } else {
        compared.ok().map(|()| false)
    }
}

/// A message that one of the two lacks says nothing: it may have been erased or replaced.
async fn check_last_message(
    broker: &JetStreamClient,
    origin: &JetStreamClient,
    name: &str,
    seq: u64,
) -> Result<(), MirrorError> {
    if seq == 0 {
        return Ok(());
    }

    let read = async |client: &JetStreamClient| match client.message(name, MessageSelector::At(seq)).await {
        ApiResponse::Ok(message) => Ok(message),
        ApiResponse::Error(_) | ApiResponse::NoResponse => {
            Err(MirrorError::NotCompared { stream: name.to_owned(), seq })
        }
    };
    if let (Some(copy), Some(original)) = (read(broker).await?, read(origin).await?)
        && (copy.subject, copy.payload) != (original.subject, original.payload)
    {
        return Err(MirrorError::Differs { stream: name.to_owned(), seq });
    }
    Ok(())
}

fn mirror_of(mut origin: Description, api_prefix: &str, replicas: u8) -> Description {
    let limit = origin.config["max_bytes"].as_u64().map(|bytes| bytes.to_string());
    origin.set_metadata(LIMIT_METADATA, limit);

    let config = &mut origin.config;
    config["mirror"] = json!({ "name": config["name"], "external": { "api": api_prefix } });
    config["subjects"] = json!([]);
    config["max_bytes"] = json!(-1);
    config["max_msgs"] = json!(-1);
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
    let mut has_mirror_of_events = false;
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
        has_mirror_of_events |= stream == PlatformStream::AggregateEvents && config.mirror.is_some();
        mirrors.push((stream, config.name.clone()));
    }

    for bucket in BUCKETS {
        promote_bucket(broker, bucket).await.map_err(of_stream(&stream_of_bucket(bucket)))?;
    }
    if has_mirror_of_events {
        Members::new(broker.clone()).remove_all().await?;
    }
    for (stream, name) in &mirrors {
        promote_one(broker, *stream, name).await.map_err(of_stream(name))?;
    }
    Ok(mirrors.into_iter().map(|(_, name)| name).collect())
}

async fn promote_bucket(broker: &JetStreamClient, bucket: &str) -> Result<(), ArchiveError> {
    let name = stream_of_bucket(bucket);
    let found = archive::describe(broker, &name).await?;
    let Some(mut description) = found.filter(|found| found.config["mirror"].is_object()) else {
        return Ok(());
    };

    description.config["mirror"] = Value::Null;
    description.config["subjects"] = json!([format!("$KV.{bucket}.>")]);
    archive::update(broker, &name, &description).await
}

async fn promote_one(
    broker: &JetStreamClient,
    stream: PlatformStream,
    name: &str,
) -> Result<(), ArchiveError> {
    let mut description = archive::describe(broker, name).await?.ok_or(ArchiveError::NoResponse)?;
    if !description.config["mirror"].is_object() {
        return Ok(());
    }

    let policy = stream.policy(StreamCapacity::DEVELOPMENT);
    description.config["mirror"] = Value::Null;
    description.config["subjects"] = json!(policy.subjects);
    description.config["duplicate_window"] = policy.duplicate_window_ns.into();

    // The limit of the origin may have been raised since. A limit below the size would delete messages.
    if let Some(limit) = description.metadata(LIMIT_METADATA).and_then(|bytes| bytes.parse::<u64>().ok()) {
        let bytes = description.bytes();
        description.config["max_bytes"] = limit.max(bytes + bytes / 4).into();
    }

    // Clients keep positions only in this stream.
    if stream == PlatformStream::AggregateEvents {
        description.record_restore();
    }
    description.set_metadata(RESTORED_METADATA, Some(description.last_seq().to_string()));
    archive::update(broker, name, &description).await
}
