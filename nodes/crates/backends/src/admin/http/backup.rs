//! The HTTP route that sends a copy of the node's store. A gateway does not offer it, because it contains all tenants.
//!
//! The copy is first written to a file without a name in the data directory, so that a slow client does not hold a snapshot.
//!
//! With `hold`, the response begins as soon as the snapshot is taken, and the outbox of a runner waits until that hold is released.
//!
//! Limits: one copy at a time, and it needs as much free space as the rows.

use super::Handlers;
use super::request::Request;
use crate::runner::OutboxHold;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use cloudlysis_io_nats::store::{CopyError, Snapshots};
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use futures_util::{Stream, TryStreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

const CHUNK_BYTES: u64 = 1 << 20;

#[derive(Clone)]
pub(super) struct Source {
    snapshots: Snapshots,
    directory: PathBuf,
    copies: Arc<Semaphore>,
    hold: OutboxHold,
}

#[derive(Deserialize)]
struct Query {
    hold: Option<String>,
}

/// A complete copy. It has the permit, so that is held until the file is gone, even if the client disconnects.
struct Copy {
    file: File,
    bytes: u64,
    _permit: OwnedSemaphorePermit,
}

pub fn router(snapshots: Snapshots, directory: PathBuf, hold: OutboxHold) -> Router {
    let source = Source { snapshots, directory, copies: Arc::new(Semaphore::new(1)), hold };
    Handlers { backup: Some(source), ..Handlers::default() }.router()
}

impl Source {
    fn copy(&self, permit: OwnedSemaphorePermit, opened: impl FnOnce()) -> Result<Copy, CopyError> {
        let mut file = tempfile::tempfile_in(&self.directory)?;
        self.snapshots.copy_after(opened, &mut file)?;
        let bytes = file.stream_position()?;
        file.rewind()?;
        Ok(Copy { file, bytes, _permit: permit })
    }

    /// Whether a copy fits on the disk, with a quarter to spare. A copy that fills it would stop the commits of the node.
    fn has_space(&self, store_bytes: u64) -> bool {
        cloudlysis_process::host::Disk::of(&self.directory)
            .is_none_or(|disk| disk.free_bytes > store_bytes + store_bytes / 4)
    }
}

fn failed(error: impl ToString) -> AdminError {
    AdminError::new(Kind::Failed, "copy_failed", format!("the store cannot be copied: {}", error.to_string()))
}

/// Copies the store to a temporary file, and streams that file as the response.
pub(super) async fn send(mut source: Source, request: Request) -> Result<Response, AdminError> {
    let Query { hold } = request.query()?;
    let in_progress =
        || AdminError::new(Kind::Refused, "backup_in_progress", "another backup is copying this store");
    let permit = Arc::clone(&source.copies).try_acquire_owned().map_err(|_| in_progress())?;
    let store_bytes = source.snapshots.used_bytes();
    if !source.has_space(store_bytes) {
        return Err(failed(format!("its disk needs more than {} MiB of free space", store_bytes >> 20)));
    }

    if hold.clone().is_some_and(|id| !source.hold.begin(id)) {
        return Err(in_progress());
    }

    source.snapshots = source.snapshots.up_to_date().await;
    let (opened, is_open) = oneshot::channel();
    let copying = task::blocking(move || source.copy(permit, || opened.send(()).unwrap_or_default()));
    let copied = async { copying.await.map_err(failed)?.map_err(failed) };

    if hold.is_some() && is_open.await.is_ok() {
        // A later error can only cut the response off.
        let copied = async {
            copied.await.map(chunks).inspect_err(|error| tracing::warn!(%error, "a backup has failed"))
        };
        let body = stream::once(copied).map_err(io::Error::other).try_flatten();
        return Ok(Body::from_stream(body).into_response());
    }

    let copy = copied.await?;
    Ok(([(header::CONTENT_LENGTH, copy.bytes)], Body::from_stream(chunks(copy))).into_response())
}

fn chunks(copy: Copy) -> impl Stream<Item = io::Result<Vec<u8>>> {
    stream::try_unfold(copy, async |copy| {
        let read = task::blocking(move || {
            let mut chunk = Vec::new();
            let bytes = (&copy.file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            io::Result::Ok((bytes > 0).then_some((chunk, copy)))
        });
        read.await.map_err(io::Error::other)?
    })
}

/// Ends a hold, and says whether it has lasted until now.
pub(super) async fn release(source: Source, request: Request) -> Result<Json<Value>, AdminError> {
    Ok(Json(json!({ "held": source.hold.end(request.id()?) })))
}
