//! `cloudlysis stream`: lists the streams of the platform, and changes the settings that cannot lose a message.

use super::output::{Table, days, size};
use super::{VerbError, installation, print};
use crate::cli::Stream;
use cloudlysis_core::wire::jetstream::{Compression, StreamInfo, err_code};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiAnswer, JetStreamClient};
use cloudlysis_io_nats::streams::StreamsError;
use cloudlysis_process::growth::days_until_stream_is_full;
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) async fn run(verb: Stream) -> Result<(), VerbError> {
    let (Stream::Ls { at } | Stream::Update { at, .. }) = &verb;
    let broker = installation::connect(&at.broker, &at.access).await?;

    let mut descriptions = Vec::new();
    match verb {
        Stream::Ls { .. } => {
            for stream in PlatformStream::ALL {
                descriptions.push(call(&broker, "INFO", stream, &Value::Null).await?);
            }
        }
        Stream::Update { stream, max_gib, compress, .. } => {
            descriptions.push(update(&broker, stream, max_gib, compress).await?);
        }
    }

    let mut table = Table::new(row(["STREAM", "MESSAGES", "SIZE", "LIMIT", "COMPRESSED", "FULL IN"]));
    for description in descriptions {
        let info = StreamInfo::deserialize(description).map_err(VerbError::Answer)?;
        if at.json { print(&json_of(&info).to_string()) } else { table.row(&text_of(&info)) }
    }
    Ok(())
}

async fn call(
    broker: &JetStreamClient,
    verb: &str,
    stream: PlatformStream,
    body: &Value,
) -> Result<Value, StreamsError> {
    match broker.api(&format!("STREAM.{verb}.{stream}"), body).await {
        ApiAnswer::Ok(description) => Ok(description),
        ApiAnswer::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => {
            Err(StreamsError::Missing(stream))
        }
        ApiAnswer::Error(error) => Err(StreamsError::Refused { stream, error }),
        ApiAnswer::NoAnswer => Err(StreamsError::NoAnswer(stream)),
    }
}

/// Returns the new description of the stream.
async fn update(
    broker: &JetStreamClient,
    stream: PlatformStream,
    max_gib: Option<u64>,
    compress: bool,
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
                "--max-gib: {stream} has {current}, and a lower one could delete messages"
            )));
        }
        config["max_bytes"] = max_bytes.into();
    }
    if compress {
        config["compression"] = json!(Compression::S2);
    }
    Ok(call(broker, "UPDATE", stream, &config).await?)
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
        "days_until_full": days_until_stream_is_full(info),
    })
}

fn text_of(info: &StreamInfo) -> String {
    row([
        &info.config.name,
        &info.state.messages.to_string(),
        &size(info.state.bytes),
        &limit_of(info).map_or_else(|| "-".to_owned(), size),
        if info.config.compression == Compression::S2 { "yes" } else { "no" },
        &days(days_until_stream_is_full(info)),
    ])
}

fn row([stream, messages, size, limit, compressed, full_in]: [&str; 6]) -> String {
    format!("{stream:<17}  {messages:>10}  {size:>10}  {limit:>10}  {compressed:<10}  {full_in}")
}
