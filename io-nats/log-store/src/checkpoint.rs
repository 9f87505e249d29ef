//! A checkpoint: the index at one position of the log, so that recovery replays only the records after it.
//!
//! ```text
//! crc │ segment header │ crc of the last bytes of the log │ first │ sync mark │ end of content │ segments │ index
//! ```
//!
//! The segment header is the one that the first segment of this store would get. It has the format version, the id of the
//! store and the names of the tables.
//!
//! A checkpoint is only a cache. If it is missing or damaged, or does not fit the log or this version, recovery reads the
//! whole log. See [`checkpointer`](super::checkpointer) for when it is written.

use super::LogStore;
use super::format::{self, Position, StoreId};
use super::index::Index;
use super::recover::Replay;
use super::segments::{self, Segments};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(super) const FILE: &str = "checkpoint";
const PARTIAL_FILE: &str = "checkpoint.partial";
/// Changes with the layout of the file.
const LAYOUT: u32 = 1;
/// This many bytes before the end show whether the log is the one that the checkpoint was made of.
const END_BYTES: u32 = 4 << 10;

/// Reads little-endian numbers and byte strings from the front.
pub(super) struct Fields<'b>(pub(super) &'b [u8]);

impl<'b> Fields<'b> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn bytes(&mut self) -> Option<&'b [u8]> {
        let len = self.u32()?;
        self.0.split_off(..len as usize)
    }

    /// A count, and that many items.
    pub(super) fn list<T, C: FromIterator<T>>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<C> {
        (0..self.u32()?).map(|_| item(self)).collect()
    }

    fn position(&mut self) -> Option<Position> {
        Some(Position { segment: self.u32()?, offset: self.u32()? })
    }
}

pub(super) fn put_u32s<const N: usize>(out: &mut Vec<u8>, numbers: [u32; N]) {
    out.extend(numbers.into_iter().flat_map(u32::to_le_bytes));
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_u32s(out, [format::to_u32(bytes.len())]);
    out.extend_from_slice(bytes);
}

pub(super) fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    let items = items.into_iter();
    put_u32s(out, [format::to_u32(items.len())]);
    items.for_each(|item| put(out, item));
}

fn identity(store_id: StoreId) -> Vec<u8> {
    format::segment_header(store_id, 1, 1, LAYOUT)
}

fn crc_before(directory: &Path, end: Position) -> io::Result<u32> {
    let len = end.offset.min(END_BYTES);
    let mut bytes = vec![0; len as usize];
    File::open(segments::path(directory, end.segment))?
        .read_exact_at(&mut bytes, u64::from(end.offset - len))?;
    Ok(crc32fast::hash(&bytes))
}

impl LogStore {
    /// The content of a checkpoint at the end of the log, without its crc. No transaction may be open.
    pub(super) fn checkpoint(&self) -> io::Result<Vec<u8>> {
        let (mut out, end) = (identity(self.store_id), self.segments.end());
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
pub(super) fn write(directory: &Path, content: &[u8]) -> io::Result<()> {
    let partial = directory.join(PARTIAL_FILE);
    let written = File::create(&partial).and_then(|mut file| {
        file.write_all(&crc32fast::hash(content).to_le_bytes())?;
        file.write_all(content)?;
        file.sync_data()?;
        std::fs::rename(&partial, directory.join(FILE))
    });
    // A full disk gets its space back.
    written.inspect_err(|_| drop(std::fs::remove_file(&partial)))
}

/// The state of a replay that has reached the checkpoint, and the size of the file.
pub(super) fn read(directory: &Path, store_id: StoreId) -> Option<(Replay, u64)> {
    let file = std::fs::read(directory.join(FILE)).ok()?;
    let mut fields = Fields(&file);
    if fields.u32()? != crc32fast::hash(fields.0) {
        return None;
    }
    let mut fields = Fields(fields.0.strip_prefix(identity(store_id).as_slice())?);
    let (end_crc, first, synced, content_end) =
        (fields.u32()?, fields.u32()?, fields.position()?, fields.position()?);
    let segments = Segments::read(directory.to_owned(), &mut fields)?;
    if crc_before(directory, segments.end()).ok()? != end_crc {
        return None;
    }
    let replay = Replay { index: Index::read(&mut fields)?, segments, first, synced, content_end };
    Some((replay, file.len() as u64))
}

/// Removes the checkpoint, also for a recovery after a power cut.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match std::fs::remove_file(directory.join(FILE)) {
        Ok(()) => File::open(directory)?.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
