//! Collects an export in a temporary file, for a client that speaks HTTP/1.0.
//!
//! Without chunks, a body ends when its connection does, so a part would look like the whole. nginx before 1.29.7 speaks
//! HTTP/1.0 to its upstreams by default. The file has no name, and disappears with the response.
//!
//! Limits: [`BYTES_MAX`] for one export, and a budget for all together.

use super::{Chunk, incomplete};
use axum::body::Body;
use cloudlysis_io_nats::task;
use cloudlysis_process::memory::Reservation;
use cloudlysis_process::problem::Problem;
use futures_util::stream;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use tokio::sync::mpsc;

const BYTES_MAX: u64 = 1 << 30;

const READ_BYTES: u64 = 256 << 10;

const ADVICE: &str = "with HTTP/1.1 it needs no file: for nginx, set `proxy_http_version 1.1`";

/// Returns the length of the whole export, and its body.
pub(super) async fn collect(
    mut space: Reservation<'static>,
    first: Chunk,
    mut chunks: mpsc::Receiver<Result<Chunk, Problem>>,
) -> Result<(u64, Body), Problem> {
    let failed =
        |error: io::Error| incomplete(format!("the temporary file of the export: {error}; {ADVICE}"));
    let mut file = tempfile::tempfile().map_err(failed)?;
    let mut length = 0;
    let mut chunk = first;

    loop {
        let Chunk { bytes, is_last, .. } = chunk;
        length += bytes.len() as u64;
        if length > BYTES_MAX {
            return Err(incomplete(format!("the export has more than {BYTES_MAX} bytes; {ADVICE}")));
        }
        space.grow_to(length as usize)?;

        file = blocking(move || file.write_all(&bytes).map(|()| file)).await.map_err(failed)?;
        if is_last {
            break;
        }
        chunk = chunks.recv().await.unwrap_or_else(|| Err(incomplete("the gateway is stopping")))?;
    }

    file.rewind().map_err(failed)?;
    let parts =
        stream::try_unfold(Spool { file, _space: space }, |spool| blocking(move || spool.next_part()));
    Ok((length, Body::from_stream(parts)))
}

struct Spool {
    file: File,
    _space: Reservation<'static>,
}

impl Spool {
    /// `None` at the end.
    fn next_part(self) -> io::Result<Option<(Vec<u8>, Self)>> {
        let mut part = Vec::new();
        (&self.file).take(READ_BYTES).read_to_end(&mut part)?;
        Ok((!part.is_empty()).then_some((part, self)))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    task::blocking(work).await.map_err(io::Error::other)?
}
