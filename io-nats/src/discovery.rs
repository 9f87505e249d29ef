//! Finds the [names](crate::names) of an installation on its NATS server. Verbs do this instead of taking them from flags, so that
//! an operator cannot name the wrong streams.

use crate::client::{ApiResponse, JetStreamClient};
use crate::erasure::all_streams;
use cloudlysis_core::wire::jetstream::{StreamInfo, err_code};
use cloudlysis_core::wire::stream::{CONSUMER_PREFIX_METADATA, MIRROR_METADATA, PlatformStream};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};

/// Returns a client that uses the names which these streams have on the server, and the prefix that they record.
///
/// A stream keeps its default name if it cannot be found. The caller's own request then reports why.
pub async fn discover(broker: &JetStreamClient, streams: &[PlatformStream]) -> JetStreamClient {
    let found = join_all(streams.iter().map(|stream| find_stream(broker, *stream))).await;

    let mut names = broker.names().clone();
    for (stream, info) in streams.iter().zip(found) {
        let Some(StreamInfo { config, .. }) = info else { continue };
        if let Some(prefix) = config.metadata.get(CONSUMER_PREFIX_METADATA) {
            names.consumer_prefix.clone_from(prefix);
        }
        names.streams.insert(*stream, config.name);
    }
    JetStreamClient::new(broker.connection().with_names(names))
}

/// The stream with the default name, or else the one that stores its subjects, or else its mirror.
async fn find_stream(broker: &JetStreamClient, stream: PlatformStream) -> Option<StreamInfo> {
    #[derive(Deserialize)]
    struct Page {
        streams: Option<Vec<String>>,
    }

    match broker.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await {
        ApiResponse::Ok(info) => return Some(info),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => {}
        ApiResponse::Error(_) | ApiResponse::NoResponse => return None,
    }

    let page: Page = broker.api("STREAM.NAMES", &json!({ "subject": stream.subjects()[0] })).await.ok()?;
    let Some(name) = page.streams.into_iter().flatten().next() else {
        let is_mirror = |info: &StreamInfo| {
            info.config.metadata.get(MIRROR_METADATA).is_some_and(|of| of == stream.name())
        };
        return all_streams(broker).await.ok()?.into_iter().find(is_mirror);
    };
    let info: StreamInfo = broker.api(&format!("STREAM.INFO.{name}"), &Value::Null).await.ok()?;

    // A stream of another program may have only some of the subjects.
    stream.is_stored_by(&info.config.subjects).then_some(info)
}
