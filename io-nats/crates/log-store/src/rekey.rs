//! Brings all files of a store to its current key and cipher, after recovery and before the first write.
//!
//! ```text
//!  checkpoint removed ─► files set aside ─► segments, oldest first      each: copy ─► sync ─► rename
//! ```
//!
//! A file that is clear, or has the previous key or the other cipher, is replaced by a copy with the same content. After a
//! crash, each file is complete in one of the two forms, and the next start with both keys does the rest. The segments
//! come last, so a start without the previous key is refused as long as any file needs it.
//!
//! Cost: the whole log is read twice and written once. The disk needs free space for one segment, and for the overhead
//! of encryption. The blocks of the replaced files are freed, but not overwritten.

use super::directory::Directory;
use super::opened::OpenError;
use super::segment_file::SegmentFile;
use super::segments::Segments;
use super::{checkpoint, set_aside};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    move |source| OpenError::Io { path: path.to_owned(), source }
}

/// Returns whether a segment was replaced. A store without a key is left as it is.
pub(super) fn replace_outdated_files(segments: &Segments) -> Result<bool, OpenError> {
    let directory = segments.directory();
    if directory.encryption().is_none() {
        return Ok(false);
    }

    checkpoint::remove_outdated(directory).map_err(io_error(directory.path()))?;
    for (_, path) in set_aside::list(directory.path()).map_err(io_error(directory.path()))? {
        replace_set_aside(directory, &path).map_err(io_error(&path))?;
    }

    let outdated = sync_outdated_segments(segments)?;
    if outdated.is_empty() {
        return Ok(false);
    }

    tracing::info!(segments = outdated.len(), "encrypting the broker's log with the current key and cipher");
    for segment in outdated {
        replace_segment(segments, segment).map_err(io_error(&directory.segment_path(segment)))?;
    }
    tracing::info!("the broker's log is encrypted, and needs no previous key");
    Ok(true)
}

fn replace_set_aside(directory: &Directory, path: &Path) -> io::Result<()> {
    // The log does not need this file, so an unknown key is no reason to refuse the start.
    if directory.is_current(path)? || !directory.has_key_for(path)? {
        return Ok(());
    }
    directory.replace(path, SegmentFile::verbatim(directory.open(path)?).reader(0))
}

/// Returns the segments that must be replaced. They are synced, because recovery takes a lost header in a log with
/// encrypted segments for damage, and not for a power cut.
fn sync_outdated_segments(segments: &Segments) -> Result<Vec<u32>, OpenError> {
    let directory = segments.directory();
    let mut outdated = Vec::new();
    for segment in segments.first()..=segments.last() {
        let path = directory.segment_path(segment);
        if !directory.is_current(&path).map_err(io_error(&path))? {
            File::open(&path).and_then(|file| file.sync_all()).map_err(io_error(&path))?;
            outdated.push(segment);
        }
    }
    Ok(outdated)
}

fn replace_segment(segments: &Segments, segment: u32) -> io::Result<()> {
    let directory = segments.directory();
    let path = directory.segment_path(segment);

    // A compressed segment stays compressed. Any other loses what follows its records, such as preallocated space.
    let is_compressed = directory.open_segment(segment)?.is_compressed();
    let records_end = segments.end_of(segment).filter(|_| !is_compressed);
    let content = SegmentFile::verbatim(directory.open(&path)?).reader(0);
    directory.replace(&path, content.take(records_end.map_or(u64::MAX, u64::from)))
}
