//! Restores the streams of a backup, so that an interrupted restore can be repeated.
//!
//! ```text
//! create, marked as unfinished ─► send the archive ─► wait for the replicas ─► remove the mark
//! ```
//!
//! No node starts with a marked stream. So it has only messages of the backup, and the next restore may delete it.
//! A finished stream keeps its last restored sequence, for [`cloudlysis_io_nats::restored`].

use super::folder::{STREAMS, SavedStream};
use super::{BackupError, report, stream_error};
use crate::verbs::progress;
use cloudlysis_core::ns_of_rfc3339;
use cloudlysis_core::wire::jetstream::Compression;
use cloudlysis_core::wire::stream::{
    INCARNATION_METADATA, PlatformStream, RESTORED_METADATA, RESTORING_METADATA,
};
use cloudlysis_io_nats::archive::{self, ArchiveError, Description};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::replicas;
use cloudlysis_io_nats::streams::may_compress;
use serde_json::json;
use std::fs::File;
use std::time::{Duration, Instant};

/// After an interrupted restore, a cluster does not answer about the stream for several seconds.
const RESPOND_WITHIN: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_secs(1);

/// What the broker has under the name of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    Missing,
    /// What an interrupted restore has left.
    Unfinished,
    /// It has all messages of the backup.
    Complete,
    /// Another stream, or one with messages that may exist nowhere else.
    Other,
}

impl Target {
    /// Classifies the stream that was `found` on the broker, by comparing it with the one that was `saved` in the backup.
    fn of(found: &Description, saved: &Description) -> Self {
        if found.metadata(INCARNATION_METADATA) != saved.metadata(INCARNATION_METADATA) {
            return Self::Other;
        }

        if found.metadata(RESTORING_METADATA).is_some() {
            // Nodes of earlier releases do not know the mark, and may have added messages. Such a message is later than the
            // restore, and later than the end of the backup. All these times are from brokers.
            let last_stored = |stream: &Description| stream.state["last_ts"].as_str().and_then(ns_of_rfc3339);
            let backup_until = last_stored(saved).max(ns_of_rfc3339(&found.created));
            let has_new_messages = found.last_seq() > 0 && last_stored(found) > backup_until;
            return if has_new_messages { Self::Other } else { Self::Unfinished };
        }

        match found.last_seq() {
            end if end >= saved.last_seq() => Self::Complete,
            // A cluster empties the stream of an interrupted restore. Other programs set no mark.
            0 => Self::Unfinished,
            _ => Self::Other,
        }
    }
}

async fn examine(broker: &JetStreamClient, saved: &SavedStream) -> Result<Target, ArchiveError> {
    let began = Instant::now();
    loop {
        match archive::describe(broker, &saved.file.name).await {
            Ok(Some(found)) => return Ok(Target::of(&found, &saved.description)),
            Ok(None) => return Ok(Target::Missing),
            Err(ArchiveError::NoResponse) if began.elapsed() < RESPOND_WITHIN => {
                tokio::time::sleep(ASK_EVERY).await
            }
            Err(error) => return Err(error),
        }
    }
}

/// Restores the streams that are missing or unfinished. `archives` are their opened files, in the same order.
pub(super) async fn restore(
    broker: &JetStreamClient,
    streams: &[SavedStream],
    archives: Vec<File>,
    replicas: Option<u8>,
    json: bool,
) -> Result<(), BackupError> {
    let is_single = |saved: &SavedStream| saved.description.config["num_replicas"].as_u64() < Some(3);
    if replicas.is_none() && broker.is_cluster() && streams.iter().any(is_single) {
        progress(
            "warning: streams of the backup have fewer than 3 replicas, and do not survive the loss of a server: use --replicas 3",
        );
    }

    // All streams are checked before the first one is restored.
    let mut targets = Vec::new();
    for stream in streams {
        let name = &stream.file.name;
        let target = examine(broker, stream).await.map_err(stream_error(name))?;
        if target == Target::Other {
            return Err(BackupError::StreamExists(name.clone()));
        }
        targets.push(target);
    }

    for ((stream, file), target) in streams.iter().zip(archives).zip(targets) {
        let name = &stream.file.name;
        if target == Target::Complete {
            if replicas.is_some() {
                progress(&format!("warning: --replicas does not change the existing stream {name}"));
            }
            report(json, "kept", STREAMS, &stream.file);
            continue;
        }

        if target == Target::Unfinished {
            progress(&format!("the last restore of {name} was interrupted; it begins again"));
            archive::delete(broker, name).await.map_err(stream_error(name))?;
        }
        create(broker, stream, file, replicas).await.map_err(stream_error(name))?;
        report(json, "restored", STREAMS, &stream.file);
    }
    Ok(())
}

/// Runs the steps in the header for one stream. `replica_count` replaces the number of replicas in the backup.
async fn create(
    broker: &JetStreamClient,
    saved: &SavedStream,
    file: File,
    replica_count: Option<u8>,
) -> Result<(), ArchiveError> {
    let name = &saved.file.name;
    let mut description = saved.description.clone();
    if let (Some(count), Some(config)) = (replica_count, description.config.as_object_mut()) {
        config.insert("num_replicas".to_owned(), count.into());
    }
    if !may_compress(description.config["num_replicas"].as_u64().unwrap_or(1)) {
        description.config["compression"] = json!(Compression::None);
    }

    // Clients keep positions only in this stream.
    if description.is(PlatformStream::AggregateEvents) {
        description.record_restore();
    }
    let began = Clock::default().now().wall.rfc3339();
    description.set_metadata(RESTORING_METADATA, Some(began));

    archive::restore(broker, name, &description, file).await?;
    replicas::wait(broker, name, description.bytes()).await?;

    let mut restored = archive::describe(broker, name).await?.ok_or(ArchiveError::NoResponse)?;
    let last_seq = restored.last_seq();
    restored.set_metadata(RESTORED_METADATA, Some(last_seq.to_string()));
    restored.set_metadata(RESTORING_METADATA, None);
    archive::update(broker, name, &restored).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const BEFORE: &str = "2027-01-01T00:00:00Z";
    const BEGAN: &str = "2027-01-02T00:00:00.000Z";
    const AFTER: &str = "2027-01-03T00:00:00Z";

    fn stream(id: &str, last_seq: u64, last_ts: &str, mark: Option<&str>) -> Description {
        let state = json!({ "last_seq": last_seq, "last_ts": last_ts });
        let mut description = Description { config: json!({}), state, created: BEGAN.to_owned() };
        description.set_metadata(INCARNATION_METADATA, Some(id.to_owned()));
        description.set_metadata(RESTORING_METADATA, mark.map(str::to_owned));
        description
    }

    #[test]
    fn only_a_stream_without_messages_of_its_own_is_replaced() {
        let saved = stream("a", 10, BEFORE, None);
        for (found, target) in [
            (stream("a", 0, "0001-01-01T00:00:00Z", Some(BEGAN)), Target::Unfinished),
            (stream("a", 4, BEFORE, Some(BEGAN)), Target::Unfinished),
            (stream("a", 10, BEFORE, Some(BEGAN)), Target::Unfinished),
            (stream("a", 0, "0001-01-01T00:00:00Z", None), Target::Unfinished),
            (stream("a", 10, BEFORE, None), Target::Complete),
            (stream("a", 12, AFTER, None), Target::Complete),
            (stream("a", 4, BEFORE, None), Target::Other),
            (stream("a", 12, AFTER, Some(BEGAN)), Target::Other),
            (stream("b", 0, BEFORE, Some(BEGAN)), Target::Other),
        ] {
            assert_eq!(Target::of(&found, &saved), target, "{found:?}");
        }
    }

    #[test]
    fn a_wrong_clock_does_not_change_what_is_replaced() {
        let saved = stream("a", 10, BEFORE, None);
        for local_time in ["2020-01-01T00:00:00.000Z", "2040-01-01T00:00:00.000Z"] {
            assert_eq!(Target::of(&stream("a", 10, BEFORE, Some(local_time)), &saved), Target::Unfinished);
            assert_eq!(Target::of(&stream("a", 12, AFTER, Some(local_time)), &saved), Target::Other);
        }

        // The clock of the lost broker was ahead.
        let saved = stream("a", 10, AFTER, None);
        assert_eq!(Target::of(&stream("a", 10, AFTER, Some(BEGAN)), &saved), Target::Unfinished);
    }
}
