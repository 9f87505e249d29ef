//! Saves the stores of the runners and the streams at one moment, so that a restore is like a crash at that moment.
//!
//! ```text
//! runners   hold the outbox, take a snapshot ──────────────────────► release ─► …
//! streams                                     snapshots begin ─┘
//! files                                       all are written at once ─────────────────► synced
//! ```
//!
//! The runners are held only until the snapshots have begun. A NATS server ends a snapshot that is not read for some seconds, so
//! nothing blocks while the files are written.

use super::folder::{self, Folder, NewFile, STORES, STREAMS, SavedStore, SavedStream};
use super::{BackupError, Source, node_error, stream_error};
use crate::verbs::request::{self, Download};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::archive::{self, Description};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_process::random::random_hex;
use futures_util::future::{join_all, try_join_all};
use reqwest::Method;
use std::io::Write;
use tokio::sync::oneshot;

const ROUTE: [&str; 2] = ["admin", "backup"];

pub(super) struct Moment {
    pub(super) stores: Vec<SavedStore>,
    pub(super) streams: Vec<SavedStream>,
    /// All runners were held.
    pub(super) is_exact: bool,
}

pub(super) async fn save(
    broker: &JetStreamClient,
    runners: &[Source],
    folder: &Folder,
) -> Result<Moment, BackupError> {
    let id = random_hex();
    let downloads = match hold_all(runners, &id).await {
        Ok(downloads) => downloads,
        Err(error) => {
            release(runners, &id).await;
            return Err(error);
        }
    };

    let mut archives = Vec::new();
    let mut beginnings = Vec::new();
    for stream in PlatformStream::ALL.into_iter().rev() {
        let (begun, has_begun) = oneshot::channel();
        archives.push(write_stream(broker, broker.stream(stream), folder, move || {
            begun.send(()).unwrap_or_default()
        }));
        beginnings.push(has_begun);
    }
    let copies =
        runners.iter().zip(downloads).map(|(runner, download)| write_store(folder, runner, download));

    // A snapshot that fails drops its sender, so the runners are released in any case.
    let (files, is_exact) =
        tokio::join!(async { tokio::try_join!(try_join_all(copies), try_join_all(archives)) }, async {
            join_all(beginnings).await;
            release(runners, &id).await
        });
    let (copies, archives) = files?;

    let stores = runners.iter().zip(copies).map(|(runner, copy)| finish_store(runner, copy));
    let streams = archives.into_iter().map(finish_stream);
    Ok(Moment { stores: Result::from_iter(stores)?, streams: Result::from_iter(streams)?, is_exact })
}

/// Saves a store that need not be of the same moment as the streams.
pub(super) async fn save_store(folder: &Folder, source: &Source) -> Result<SavedStore, BackupError> {
    let download = request::download(&source.node, &ROUTE).await.map_err(node_error(&source.node))?;
    finish_store(source, write_store(folder, source, download).await?)
}

/// The same for a stream.
pub(super) async fn save_stream(
    broker: &JetStreamClient,
    name: &str,
    folder: &Folder,
) -> Result<SavedStream, BackupError> {
    finish_stream(write_stream(broker, name, folder, || {}).await?)
}

/// Holds one runner after the other. So of two backups that begin together, one gets all.
async fn hold_all<'s>(runners: &'s [Source], id: &str) -> Result<Vec<Download<'s>>, BackupError> {
    let mut downloads = Vec::new();
    for runner in runners {
        downloads.push(hold(runner, id).await?);
    }
    Ok(downloads)
}

/// Returns when the runner has its snapshot.
async fn hold<'s>(Source { node, .. }: &'s Source, id: &str) -> Result<Download<'s>, BackupError> {
    let download =
        request::download_with(node, Method::GET, &ROUTE, |request| request.query(&[("hold", id)]));
    let mut download = download.await.map_err(node_error(node))?;
    download.expect_delay();
    Ok(download)
}

/// Returns whether all runners were held until now. A hold that cannot be released ends by itself.
async fn release(runners: &[Source], id: &str) -> bool {
    let route = [&ROUTE[..], &["holds", id, "release"]].concat();
    let requests =
        runners.iter().map(|runner| request::exchange(&runner.node, Method::POST, &route, |request| request));
    join_all(requests)
        .await
        .iter()
        .all(|response| response.as_ref().is_ok_and(|response| response.body["held"] == true))
}

async fn write_store(
    folder: &Folder,
    source: &Source,
    mut download: Download<'_>,
) -> Result<NewFile, BackupError> {
    let mut copy = folder.add(STORES, &source.folder)?;
    while let Some(chunk) = download.chunk().await.map_err(node_error(&source.node))? {
        copy.file.write_all(&chunk).map_err(folder::file_error(&copy.path))?;
    }
    Ok(copy)
}

async fn write_stream(
    broker: &JetStreamClient,
    name: &str,
    folder: &Folder,
    begun: impl FnOnce(),
) -> Result<(NewFile, Description), BackupError> {
    let mut copy = folder.add(STREAMS, name)?;
    let description = archive::save(broker, name, begun, &mut copy.file).await.map_err(stream_error(name))?;
    Ok((copy, description))
}

fn finish_store(source: &Source, copy: NewFile) -> Result<SavedStore, BackupError> {
    Ok(SavedStore { file: copy.finish()?, node: source.kind.clone(), version: source.version.clone() })
}

fn finish_stream((copy, description): (NewFile, Description)) -> Result<SavedStream, BackupError> {
    Ok(SavedStream { file: copy.finish()?, description })
}
