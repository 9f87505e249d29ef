//! `cloudlysis stream`: lists and mirrors the streams of the platform, and changes the settings that cannot lose a message.

use super::output::{Table, days, size};
use super::{VerbError, installation, print};
use crate::cli::Stream;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::wire::jetstream::{Compression, StreamInfo, err_code};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_io_nats::journal::{self, Journal};
use cloudlysis_io_nats::mirrors::{self, IfExists};
use cloudlysis_io_nats::names::api_prefix_of_domain;
use cloudlysis_io_nats::streams::{COMPRESSION_RISK, StreamsError, may_compress};
use cloudlysis_process::growth::{DAYS_MAX, days_until_stream_is_full};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug)]
enum StreamName {
    Platform(PlatformStream),
    Journal(JournalName),
}

impl StreamName {
    /// A stream of the platform is found by its default name too.
    fn parse(broker: &JetStreamClient, name: &str) -> Result<Self, VerbError> {
        let is_named = |stream: &PlatformStream| broker.stream(*stream) == name || stream.name() == name;
        let platform = PlatformStream::ALL.into_iter().find(is_named).map(Self::Platform);

        platform.or_else(|| JournalName::parse(name).map(Self::Journal)).ok_or_else(|| {
            let names = PlatformStream::ALL.map(|stream| broker.stream(stream)).join(", ");
            VerbError::Argument(format!(
                "stream `{name}`: use one of {names}, or a journal such as PARTITION_0"
            ))
        })
    }
}

pub(super) async fn run(verb: Stream) -> Result<(), VerbError> {
    let (Stream::Ls { at } | Stream::Update { at, .. } | Stream::Mirror { at, .. } | Stream::Promote { at }) =
        &verb;
    let broker = installation::connect(&at.broker, &at.access).await?;

    let mut descriptions = Vec::new();
    match &verb {
        Stream::Ls { .. } => {
            let journals = journal::names(&broker).await?.into_iter().map(StreamName::Journal);
            for stream in PlatformStream::ALL.map(StreamName::Platform).into_iter().chain(journals) {
                descriptions.push(call(&broker, "INFO", stream, &Value::Null).await?);
            }
        }
        Stream::Mirror { origin_domain, replicas, replace, .. } => {
            let if_exists = if *replace { IfExists::Replace } else { IfExists::Keep };
            let names =
                mirrors::create(&broker, &api_prefix_of_domain(origin_domain), *replicas, if_exists).await?;
            descriptions = describe(&broker, names).await?;
        }
        Stream::Promote { .. } => descriptions = describe(&broker, mirrors::promote(&broker).await?).await?,
        Stream::Update { stream, max_gib, compress, no_compress, .. } => {
            let compression =
                compress.then_some(Compression::S2).or(no_compress.then_some(Compression::None));
            let stream = StreamName::parse(&broker, stream)?;
            descriptions.push(update(&broker, stream, *max_gib, compression).await?);
        }
    }

    let mut table = Table::new(row(["STREAM", "MESSAGES", "SIZE", "LIMIT", "COMPRESSED", "FULL IN"]));
    for description in descriptions {
        let info = StreamInfo::deserialize(description).map_err(VerbError::Response)?;
        if at.json { print(&json_of(&info).to_string()) } else { table.row(&text_of(&info)) }
    }
    Ok(())
}

async fn describe(broker: &JetStreamClient, names: Vec<String>) -> Result<Vec<Value>, StreamsError> {
    let mut descriptions = Vec::new();
    for name in names {
        descriptions.push(call_named(broker, "INFO", name, &Value::Null).await?);
    }
    Ok(descriptions)
}

async fn call(
    broker: &JetStreamClient,
    verb: &str,
    stream: StreamName,
    body: &Value,
) -> Result<Value, VerbError> {
    Ok(match stream {
        StreamName::Platform(stream) => {
            call_named(broker, verb, broker.stream(stream).to_owned(), body).await?
        }
        StreamName::Journal(name) => Journal::new(broker.clone(), name).call(verb, body).await?,
    })
}

async fn call_named(
    broker: &JetStreamClient,
    verb: &str,
    stream: String,
    body: &Value,
) -> Result<Value, StreamsError> {
    match broker.api(&format!("STREAM.{verb}.{stream}"), body).await {
        ApiResponse::Ok(description) => Ok(description),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => {
            Err(StreamsError::Missing(stream))
        }
        ApiResponse::Error(error) => Err(StreamsError::Refused { stream, error }),
        ApiResponse::NoResponse => Err(StreamsError::NoResponse(stream)),
    }
}

/// Returns the new description of the stream.
async fn update(
    broker: &JetStreamClient,
    stream: StreamName,
    max_gib: Option<u64>,
    compression: Option<Compression>,
) -> Result<Value, VerbError> {
    // The configuration stays untyped JSON, so that fields which this release does not know are preserved.
    let mut config = call(broker, "INFO", stream, &Value::Null).await?["config"].take();

    if let Some(max_bytes) = max_gib.map(|gib| gib << 30) {
        // The server deletes the oldest messages of a stream that is above its new limit.
        let current = config["max_bytes"].as_u64().filter(|bytes| *bytes > 0);
        if current.is_none_or(|current| max_bytes < current) {
            let current =
                current.map_or_else(|| "no limit".to_owned(), |bytes| format!("a limit of {}", size(bytes)));
            return Err(VerbError::Argument(format!(
                "--max-gib: {} has {current}, and a lower one could delete messages",
                config["name"].as_str().unwrap_or_default()
            )));
        }
        config["max_bytes"] = max_bytes.into();
    }

    if let Some(compression) = compression {
        let replicas = config["num_replicas"].as_u64().unwrap_or(1);
        if compression == Compression::S2 && !may_compress(replicas) {
            return Err(VerbError::Argument(format!(
                "--compress: {COMPRESSION_RISK}, and this one has {replicas}"
            )));
        }
        config["compression"] = json!(compression);
    }
    call(broker, "UPDATE", stream, &config).await
}

/// A journal shrinks after each copy, so its growth says nothing.
fn days_until_full(info: &StreamInfo) -> f64 {
    if JournalName::parse(&info.config.name).is_some() { DAYS_MAX } else { days_until_stream_is_full(info) }
}

fn limit_of(info: &StreamInfo) -> Option<u64> {
    u64::try_from(info.config.max_bytes).ok().filter(|bytes| *bytes > 0)
}

fn json_of(info: &StreamInfo) -> Value {
    json!({
        "stream": info.config.name,
        "messages": info.state.messages,
        "bytes": info.state.bytes,
        "max_bytes": limit_of(info),
        "compressed": info.config.compression == Compression::S2,
        "days_until_full": days_until_full(info),
    })
}

fn text_of(info: &StreamInfo) -> String {
    row([
        &info.config.name,
        &info.state.messages.to_string(),
        &size(info.state.bytes),
        &limit_of(info).map_or_else(|| "-".to_owned(), size),
        if info.config.compression == Compression::S2 { "yes" } else { "no" },
        &days(days_until_full(info)),
    ])
}

fn row([stream, messages, size, limit, compressed, full_in]: [&str; 6]) -> String {
    format!("{stream:<17}  {messages:>10}  {size:>10}  {limit:>10}  {compressed:<10}  {full_in}")
}
