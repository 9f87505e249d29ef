//! A checkpoint: the index at one position of the log, so that recovery replays only the records after it.
//!
//! ```text
//! crc │ segment header │ crc of the last bytes of the log │ first │ sync mark │ end of content │ segments │ index
//! ```
//!
//! The segment header is the one that the first segment of this store would get. It has the format version, the id of the
//! store and the names of the tables.
//!
//! A checkpoint is only a cache. If it is missing or damaged, or does not fit the log, this version or the current key,
//! recovery reads the whole log. See [`checkpointer`](super::checkpointer) for when it is written.

use super::LogStore;
use super::directory::Directory;
use super::fields::{Fields, put_u32s};
use super::format::{self, Position, StoreId};
use super::index::Index;
use super::segments::Segments;
use std::fs::File;
use std::io;
use std::path::Path;

pub(super) const FILE: &str = "checkpoint";
const PARTIAL_FILE: &str = "checkpoint.partial";
/// Changes with the layout of the file.
const LAYOUT: u32 = 1;
/// This many bytes before the end show whether the log is the one that the checkpoint was made of.
const END_BYTES: u32 = 4 << 10;

/// The state of a replay of the log. A checkpoint stores it, and recovery continues from it.
pub(super) struct Replay {
    pub(super) index: Index,
    pub(super) segments: Segments,
    pub(super) first: u32,
    pub(super) synced: Position,
    pub(super) content_end: Position,
}

/// The beginning of a checkpoint, by which one of another store or version is recognised. The field for the end of the
/// previous segment holds [`LAYOUT`].
fn identity(store_id: StoreId) -> Vec<u8> {
    format::segment_header(store_id, 1, 1, LAYOUT)
}

/// The crc of the last [`END_BYTES`] before a position, within its segment.
fn crc_before(directory: &Directory, end: Position) -> io::Result<u32> {
    let len = end.offset.min(END_BYTES);
    let mut bytes = vec![0; len as usize];
    directory.open_segment(end.segment)?.read_exact_at(&mut bytes, u64::from(end.offset - len))?;
    Ok(crc32fast::hash(&bytes))
}

impl LogStore {
    /// The content of a checkpoint at the end of the log, without its crc. No transaction may be open.
    pub(super) fn checkpoint(&self) -> io::Result<Vec<u8>> {
        let mut out = identity(self.store_id);
        let end = self.segments.end();
        put_u32s(&mut out, [crc_before(self.segments.directory(), end)?, self.reclaim.first()]);
        for Position { segment, offset } in [self.last_mark, self.content_end] {
            put_u32s(&mut out, [segment, offset]);
        }
        self.segments.write(&mut out);
        self.index.write(&mut out);
        Ok(out)
    }
}

/// Replaces the checkpoint. The log must be on disk up to its end.
pub(super) fn write(directory: &Directory, content: &[u8]) -> io::Result<()> {
    let partial = directory.path().join(PARTIAL_FILE);
    let written = directory.create(&partial).and_then(|mut writer| {
        writer.append(&crc32fast::hash(content).to_le_bytes())?;
        writer.append(content)?;
        writer.file.sync_data()?;
        std::fs::rename(&partial, directory.path().join(FILE))
    });
    // A full disk gets its space back.
    written.inspect_err(|_| drop(std::fs::remove_file(&partial)))
}

/// The state of a replay that has reached the checkpoint, and the size of the file.
/// `None` if the checkpoint is missing or damaged, or does not fit this log or this version.
pub(super) fn read(directory: &Directory, store_id: StoreId) -> Option<(Replay, u64)> {
    let file = read_file(directory)?;
    let mut fields = Fields(&file);
    let crc = fields.u32()?;
    let Fields(content) = fields;
    if crc != crc32fast::hash(content) {
        return None;
    }

    let mut fields = Fields(content.strip_prefix(identity(store_id).as_slice())?);
    let end_crc = fields.u32()?;
    let first = fields.u32()?;
    let synced = fields.position()?;
    let content_end = fields.position()?;
    let segments = Segments::read(directory.clone(), &mut fields)?;

    // The log must be the one that the checkpoint was made of.
    if crc_before(directory, segments.end()).ok()? != end_crc {
        return None;
    }

    let replay = Replay { index: Index::read(&mut fields)?, segments, first, synced, content_end };
    Some((replay, file.len() as u64))
}

/// A checkpoint from before a change of the key is ignored. So every record is verified before it is encrypted again.
fn read_file(directory: &Directory) -> Option<Vec<u8>> {
    let path = directory.path().join(FILE);
    if !directory.is_current(&path).ok()? {
        return None;
    }

    let file = directory.open(&path).ok()?;
    let mut content = vec![0; file.bytes().ok()? as usize];
    file.read_exact_at(&mut content, 0).ok()?;
    Some(content)
}

/// Removes a checkpoint, also an incomplete one, unless it has the current key and cipher.
pub(super) fn remove_outdated(directory: &Directory) -> io::Result<()> {
    for name in [FILE, PARTIAL_FILE] {
        let path = directory.path().join(name);
        if path.try_exists()? && !directory.is_current(&path)? {
            std::fs::remove_file(path)?;
            directory.sync()?;
        }
    }
    Ok(())
}

/// Removes the checkpoint durably, so that it does not reappear after a power cut.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match std::fs::remove_file(directory.join(FILE)) {
        Ok(()) => File::open(directory)?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
