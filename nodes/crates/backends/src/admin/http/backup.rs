//! The HTTP route that sends a copy of the node's store. A gateway does not offer it, because it contains all tenants.
//!
//! The copy is first written to a file without a name in the data directory, so that a slow client does not hold a snapshot.
//! Limits: one copy at a time, and it needs as much free space as the rows.

use super::Handlers;
use super::request::Request;
use axum::Router;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use cloudlysis_io_nats::store::{CopyError, Snapshots};
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use futures_util::stream;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

const CHUNK_BYTES: u64 = 1 << 20;

#[derive(Clone)]
pub(super) struct Source {
    snapshots: Snapshots,
    directory: PathBuf,
    copies: Arc<Semaphore>,
}

pub fn router(snapshots: Snapshots, directory: PathBuf) -> Router {
    let source = Source { snapshots, directory, copies: Arc::new(Semaphore::new(1)) };
    Handlers { backup: Some(source), ..Handlers::default() }.router()
}

impl Source {
    fn copy(&self) -> Result<(File, u64), CopyError> {
        let mut file = tempfile::tempfile_in(&self.directory)?;
        self.snapshots.copy_to(&mut file)?;
        let bytes = file.stream_position()?;
        file.rewind()?;
        Ok((file, bytes))
    }

    /// Whether a copy fits on the disk, with a quarter to spare. A copy that fills it would stop the commits of the node.
    fn has_space(&self, store_bytes: u64) -> bool {
        cloudlysis_process::host::Disk::of(&self.directory)
            .is_none_or(|disk| disk.free_bytes > store_bytes + store_bytes / 4)
    }
}

/// Copies the store to a temporary file, and streams that file as the response.
pub(super) async fn send(source: Source, _: Request) -> Result<Response, AdminError> {
    let failed = |error: String| {
        AdminError::new(Kind::Failed, "copy_failed", format!("the store cannot be copied: {error}"))
    };

    let permit = Arc::clone(&source.copies).try_acquire_owned().map_err(|_| {
        AdminError::new(Kind::Refused, "backup_in_progress", "another backup is copying this store")
    })?;
    let store_bytes = source.snapshots.used_bytes();
    if !source.has_space(store_bytes) {
        return Err(failed(format!("its disk needs more than {} MiB of free space", store_bytes >> 20)));
    }

    // The permit moves with the file. So it is held until the file is gone, even if the client disconnects.
    let (copied, permit) =
        task::blocking(move || (source.copy(), permit)).await.map_err(|error| failed(error.to_string()))?;
    let (file, bytes) = copied.map_err(|error| failed(error.to_string()))?;

    let chunks = stream::try_unfold((file, permit), async |(file, permit)| {
        let read = task::blocking(move || {
            let mut chunk = Vec::new();
            let bytes = (&file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            io::Result::Ok((bytes > 0).then_some((chunk, (file, permit))))
        });
        read.await.map_err(io::Error::other)?
    });
    Ok(([(header::CONTENT_LENGTH, bytes)], Body::from_stream(chunks)).into_response())
}
