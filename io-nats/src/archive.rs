//! Saves a stream as an archive and restores it, with the snapshot API of JetStream.
//!
//! ```text
//! save:     SNAPSHOT ─► description;  chunk ─► ack;  …;  empty message with a status
//! restore:  RESTORE ─► subject;       chunk ─► ack;  …;  empty message ─► result
//! ```
//!
//! An archive has no consumers: nodes create them again from their checkpoints.

use crate::client::{ApiResponse, JetStreamClient};
use async_nats::{Request, RequestError, RequestErrorKind, StatusCode};
use bytes::Bytes;
use cloudlysis_core::wire::jetstream::{ApiError, err_code};
use cloudlysis_core::wire::restores::{self, RESTORES_METADATA};
use cloudlysis_core::wire::stream::PlatformStream;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::time::Duration;
use thiserror::Error;

const CHUNK_BYTES: u64 = 128 << 10;
const CHUNK_WITHIN: Duration = Duration::from_secs(60);
/// The server may unpack the whole archive before it answers.
const RESULT_WITHIN: Duration = Duration::from_secs(6 * 3_600);
/// How often a chunk is sent again if nobody subscribes to its subject, and the pause before that.
const RESENDS_MAX: u32 = 100;
const RESEND_PAUSE: Duration = Duration::from_millis(50);

/// What the server says about an archive. It needs the same to restore it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    pub config: Value,
    pub state: Value,
    /// When an existing stream was created or restored, by the clock of the broker. An archive has no such time.
    #[serde(default, skip_serializing)]
    pub created: String,
}

impl Description {
    #[must_use]
    pub fn last_seq(&self) -> u64 {
        self.state["last_seq"].as_u64().unwrap_or_default()
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state["bytes"].as_u64().unwrap_or_default()
    }

    #[must_use]
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.config["metadata"][key].as_str()
    }

    /// Whether it is this stream of the platform, under any name.
    #[must_use]
    pub fn is(&self, stream: PlatformStream) -> bool {
        let subjects = Vec::<String>::deserialize(&self.config["subjects"]).unwrap_or_default();
        stream.is_stored_by(&subjects)
    }

    /// Sets an entry of the metadata, or removes it.
    pub fn set_metadata(&mut self, key: &str, value: Option<String>) {
        let mut metadata = self.config["metadata"].as_object().cloned().unwrap_or_default();
        match value {
            Some(value) => metadata.insert(key.to_owned(), value.into()),
            None => metadata.remove(key),
        };
        if let Some(config) = self.config.as_object_mut() {
            config.insert("metadata".to_owned(), metadata.into());
        }
    }

    /// Adds a restore to the history of the stream, so that nodes recognise the sequences that are used a second time.
    pub fn record_restore(&mut self) {
        let id = uuid::Uuid::now_v7().simple().to_string();
        let earlier = self.metadata(RESTORES_METADATA).unwrap_or_default();
        let history = restores::record(earlier, self.last_seq(), &id);
        self.set_metadata(RESTORES_METADATA, Some(history));
    }
}

#[derive(Debug, Error)]
pub enum ArchiveError {
    #[error("the broker has refused: {0}")]
    Refused(String),
    #[error(
        "the broker does not respond: it may have no leader at the moment; if that lasts, check that it runs, and that this \
         user has the permissions of `operator`"
    )]
    NoResponse,
    #[error(
        "after {waited_s} s, not all of its replicas have copied it; check that all NATS servers run and stay connected, \
         and repeat the command"
    )]
    NotReplicated { waited_s: u64 },
    #[error("{0}")]
    File(#[from] io::Error),
}

fn respond<T>(response: ApiResponse<T>) -> Result<T, ArchiveError> {
    match response {
        ApiResponse::Ok(response) => Ok(response),
        ApiResponse::Error(error) => Err(ArchiveError::Refused(error.description)),
        ApiResponse::NoResponse => Err(ArchiveError::NoResponse),
    }
}

/// The configuration and the state of a stream; `None` if it does not exist.
///
/// # Errors
/// If the broker refuses or does not answer.
pub async fn describe(broker: &JetStreamClient, stream: &str) -> Result<Option<Description>, ArchiveError> {
    match broker.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await {
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Ok(None),
        other @ (ApiResponse::Ok(_) | ApiResponse::Error(_) | ApiResponse::NoResponse) => {
            respond(other).map(Some)
        }
    }
}

/// Creates an empty stream with the configuration in `description`.
pub(crate) async fn create(
    broker: &JetStreamClient,
    stream: &str,
    description: &Description,
) -> Result<(), ArchiveError> {
    respond(broker.api::<Value>(&format!("STREAM.CREATE.{stream}"), &description.config).await).map(drop)
}

/// Gives a stream the configuration in `description`.
///
/// # Errors
/// If the broker refuses or does not answer.
pub async fn update(
    broker: &JetStreamClient,
    stream: &str,
    description: &Description,
) -> Result<(), ArchiveError> {
    respond(broker.api::<Value>(&format!("STREAM.UPDATE.{stream}"), &description.config).await).map(drop)
}

/// Deletes a stream with all its messages.
///
/// # Errors
/// If the broker refuses or does not answer.
pub async fn delete(broker: &JetStreamClient, stream: &str) -> Result<(), ArchiveError> {
    respond(broker.api::<Value>(&format!("STREAM.DELETE.{stream}"), &Value::Null).await).map(drop)
}

/// Writes the archive of a stream. It has at least the messages that were stored before this call, and none that is stored after
/// it has called `begun`.
///
/// # Errors
/// If the archive is incomplete.
pub async fn save(
    broker: &JetStreamClient,
    stream: &str,
    begun: impl FnOnce(),
    out: &mut impl Write,
) -> Result<Description, ArchiveError> {
    let client = broker.connection().client();
    let inbox = client.new_inbox();
    let mut chunks = client.subscribe(inbox.clone()).await.map_err(|_| ArchiveError::NoResponse)?;

    let request = json!({ "deliver_subject": inbox, "no_consumers": true, "chunk_size": CHUNK_BYTES });
    let reconnects = broker.connection().reconnects();
    let description = respond(broker.api(&format!("STREAM.SNAPSHOT.{stream}"), &request).await)?;
    begun();

    loop {
        let chunk = tokio::time::timeout(CHUNK_WITHIN, chunks.next()).await;
        let chunk = chunk.ok().flatten().ok_or(ArchiveError::NoResponse)?;
        // Chunks that were sent while the connection was lost are missing.
        if broker.connection().reconnects() != reconnects {
            return Err(ArchiveError::NoResponse);
        }

        // An empty message ends the archive. Its status says whether the archive is complete.
        if chunk.payload.is_empty() {
            return match chunk.status.filter(|status: &StatusCode| !status.is_success()) {
                Some(status) => {
                    Err(ArchiveError::Refused(format!("{status} {}", chunk.description.unwrap_or_default())))
                }
                None => Ok(description),
            };
        }

        out.write_all(&chunk.payload)?;
        if let Some(reply) = chunk.reply {
            broker.send(reply.to_string(), Bytes::new()).await;
        }
    }
}

/// Creates a stream from its archive.
///
/// # Errors
/// If the stream exists, or the broker does not accept the archive.
pub async fn restore(
    broker: &JetStreamClient,
    stream: &str,
    description: &Description,
    mut archive: impl Read,
) -> Result<(), ArchiveError> {
    #[derive(Deserialize)]
    struct RestoreResponse {
        deliver_subject: String,
    }
    #[derive(Deserialize)]
    struct ChunkResponse {
        error: Option<ApiError>,
    }

    let RestoreResponse { deliver_subject } =
        respond(broker.api(&format!("STREAM.RESTORE.{stream}"), description).await)?;

    loop {
        let mut chunk = Vec::new();
        let is_last = archive.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? == 0;
        let chunk = Bytes::from(chunk);
        let send = || {
            let timeout = if is_last { RESULT_WITHIN } else { CHUNK_WITHIN };
            let request = Request::new().payload(chunk.clone()).timeout(Some(timeout));
            broker.connection().client().send_request(deliver_subject.clone(), request)
        };

        // The reply is lost with the connection. Without watching it, the last request would wait for hours.
        let mut changes = broker.connection().changes();
        changes.mark_unchanged();
        let reply = tokio::select! {
            reply = send_until_received(send) => reply.ok(),
            _ = changes.changed() => None,
        };
        let reply = reply.ok_or(ArchiveError::NoResponse)?.payload;

        match serde_json::from_slice(&reply) {
            Ok(ChunkResponse { error: Some(error) }) => return Err(ArchiveError::Refused(error.description)),
            Ok(ChunkResponse { error: None }) if is_last => return Ok(()),
            // Every chunk but the last is acknowledged with an empty reply.
            Err(_) if reply.is_empty() && !is_last => {}
            Ok(_) | Err(_) => {
                return Err(ArchiveError::Refused(String::from_utf8_lossy(&reply).into_owned()));
            }
        }
    }
}

/// Repeats a request that nobody has received. In a cluster, the subject for the chunks can reach the client before its own
/// server knows of the subscription.
async fn send_until_received<T, F>(send: impl Fn() -> F) -> Result<T, RequestError>
where
    F: Future<Output = Result<T, RequestError>>,
{
    for _ in 0..RESENDS_MAX {
        match send().await {
            Err(error) if error.kind() == RequestErrorKind::NoResponders => {
                tokio::time::sleep(RESEND_PAUSE).await
            }
            result => return result,
        }
    }
    send().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn only_a_chunk_that_nobody_has_received_is_sent_again() {
        for (failure, expected) in
            [(RequestErrorKind::NoResponders, Some(3)), (RequestErrorKind::TimedOut, None)]
        {
            let attempts = Cell::new(0);
            let send = || {
                attempts.update(|attempts| attempts + 1);
                std::future::ready(if attempts.get() < 3 { Err(failure.into()) } else { Ok(attempts.get()) })
            };
            assert_eq!(send_until_received(send).await.ok(), expected);
        }
    }
}
