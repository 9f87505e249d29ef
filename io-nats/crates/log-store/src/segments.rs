//! The segment files: their open handles, and the number of live rows in each.
//!
//! Segments are numbered without gaps, and only the oldest is ever removed (see [`reclaim`](super::reclaim)). The last
//! one is the tail, and all records are appended to it.

use super::bulk::LogPosition;
use super::directory::Directory;
use super::fields::{Fields, put_list, put_u32s};
use super::format::{self, Position, StoreId, WRITE_BYTES};
use super::segment_file::SegmentFile;
use super::stored_file::FileWriter;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Maximum number of files that stay open for reading, besides the tail.
const HANDLES_MAX: usize = 64;
/// The bytes that preallocation writes.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// The state of one segment file.
#[derive(Clone, Copy, Debug)]
struct Segment {
    /// The end of its records.
    end: u32,
    live_rows: u64,
    live_bytes: u64,
}

/// The state of all segment files.
#[derive(Debug)]
pub(super) struct Segments {
    directory: Directory,
    /// The number of the oldest segment.
    first: u32,
    list: VecDeque<Segment>,
    tail: Option<FileWriter>,
    /// The length of the tail's file. After the end of the records, it contains preallocated space.
    tail_bytes: u64,
    /// Preallocation failed in this segment, and is not retried.
    is_preallocation_refused: bool,
    handles: RefCell<VecDeque<(u32, Arc<SegmentFile>)>>,
    bytes: u64,
    live_bytes: u64,
}

/// The number of bytes of a row in the log.
const fn row_bytes(key_bytes: usize, value_bytes: u32) -> u64 {
    (WRITE_BYTES + key_bytes) as u64 + value_bytes as u64
}

impl Segments {
    pub(super) fn new(directory: Directory, first: u32) -> Self {
        Self {
            directory,
            first,
            list: VecDeque::new(),
            tail: None,
            tail_bytes: 0,
            is_preallocation_refused: false,
            handles: RefCell::default(),
            bytes: 0,
            live_bytes: 0,
        }
    }

    /// Appends the state to a checkpoint.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        put_u32s(out, [self.first]);
        put_list(out, &self.list, |out, Segment { end, live_rows, live_bytes }| {
            put_u32s(out, [*end]);
            out.extend([*live_rows, *live_bytes].into_iter().flat_map(u64::to_le_bytes));
        });
    }

    /// Reads what `write` appended to a checkpoint; `None` if it is incomplete or has no segment.
    pub(super) fn read(directory: Directory, fields: &mut Fields<'_>) -> Option<Self> {
        let mut segments = Self::new(directory, fields.u32()?);
        segments.list = fields.list(|fields| {
            Some(Segment { end: fields.u32()?, live_rows: fields.u64()?, live_bytes: fields.u64()? })
        })?;
        segments.bytes = segments.list.iter().map(|segment| u64::from(segment.end)).sum();
        segments.live_bytes = segments.list.iter().map(|segment| segment.live_bytes).sum();
        (!segments.is_empty()).then_some(segments)
    }

    pub(super) const fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(super) const fn first(&self) -> u32 {
        self.first
    }

    /// The number of the tail. If there are no segments, one less than the number of the first.
    pub(super) fn last(&self) -> u32 {
        self.first + self.list.len() as u32 - 1
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The size of all segments in bytes, without preallocated space.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of the preallocated space in bytes.
    pub(super) fn preallocated_bytes(&self) -> u64 {
        self.tail_bytes.saturating_sub(self.writer().stored_end())
    }

    /// The size of the live rows in bytes.
    pub(super) const fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// The end of the log.
    pub(super) fn end(&self) -> Position {
        Position { segment: self.last(), offset: self.list.back().map_or(0, |tail| tail.end) }
    }

    pub(super) fn end_of(&self, segment: u32) -> Option<u32> {
        self.get(segment).map(|segment| segment.end)
    }

    /// Returns whether a segment has no live rows.
    pub(super) fn is_dead(&self, segment: u32) -> bool {
        self.get(segment).is_some_and(|segment| segment.live_rows == 0)
    }

    fn get(&self, segment: u32) -> Option<&Segment> {
        self.list.get(segment.checked_sub(self.first)? as usize)
    }

    fn get_mut(&mut self, segment: u32) -> &mut Segment {
        let index = (segment - self.first) as usize;
        &mut self.list[index]
    }

    /// Adds a segment whose file already exists.
    pub(super) fn push(&mut self, end: u32) {
        self.list.push_back(Segment { end, live_rows: 0, live_bytes: 0 });
        self.bytes += u64::from(end);
    }

    /// Opens the last segment for appending.
    pub(super) fn open_tail(&mut self) -> io::Result<()> {
        let Position { segment, offset } = self.end();
        let path = self.directory.segment_path(segment);
        self.tail = Some(FileWriter::resume(&path, self.directory.encryption(), offset.into())?);

        // A killed process may have left preallocated space.
        self.truncate_tail()
    }

    /// Truncates the tail's file at the end of the log.
    pub(super) fn truncate_tail(&mut self) -> io::Result<()> {
        let end = self.writer().stored_end();
        self.tail().set_len(end)?;
        self.tail_bytes = end;
        Ok(())
    }

    /// Checks whether the disk accepts this many more bytes. They are removed afterwards.
    pub(super) fn check_free_space(&mut self, bytes: u32) -> io::Result<()> {
        let zeros = vec![0; bytes as usize];
        let result = self.tail().write_all_at(&zeros, self.tail_bytes);
        // Some file systems report a full disk only at this point.
        let result = result.and_then(|()| self.tail().sync_data());
        self.truncate_tail()?;
        result
    }

    /// Releases the preallocated space.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        if self.preallocated_bytes() > 0 { self.truncate_tail() } else { Ok(()) }
    }

    /// Writes zeros after the end of the log if no preallocated space is left. Without preallocation, every write
    /// extends the file.
    pub(super) fn preallocate(&mut self, ahead_bytes: u32) {
        if ahead_bytes == 0 || self.is_preallocation_refused || self.preallocated_bytes() > 0 {
            return;
        }

        let ahead_end = self.writer().stored_end() + u64::from(ahead_bytes);
        while self.tail_bytes < ahead_end {
            let bytes = &ZEROS[..ZEROS.len().min((ahead_end - self.tail_bytes) as usize)];
            match self.tail().write_at(bytes, self.tail_bytes) {
                Ok(written) if written > 0 => self.tail_bytes += written as u64,
                refused => {
                    tracing::debug!(?refused, "cannot preallocate space in this segment");
                    self.is_preallocation_refused = true;
                    return;
                }
            }
        }
    }

    /// Creates the next segment, which becomes the tail. `first` is for its header: the oldest segment that is still needed.
    pub(super) fn create(&mut self, store_id: StoreId, first: u32) -> io::Result<()> {
        if self.tail.is_some() {
            self.trim()?;
        }

        let end = self.end();
        let header = format::segment_header(store_id, end.segment + 1, first, end.offset);
        let path = self.directory.segment_path(end.segment + 1);
        let file = File::options().read(true).write(true).create_new(true).open(&path)?;
        let writer = match self.write_header(file, &header) {
            Ok(writer) => writer,
            Err(error) => {
                // A file without a header must not stay: the next attempt could not create it.
                std::fs::remove_file(&path)?;
                return Err(error);
            }
        };

        self.tail_bytes = writer.stored_end();
        self.tail = Some(writer);
        self.is_preallocation_refused = false;
        self.push(format::to_u32(header.len()));
        Ok(())
    }

    fn write_header(&self, file: File, header: &[u8]) -> io::Result<FileWriter> {
        let encryption = self.directory.encryption();
        let mut writer = FileWriter::new(file, encryption)?;

        // Without its salt, no sync mark in the file can be read. So recovery must know that no power cut can lose it.
        if encryption.is_some() {
            writer.file.sync_data()?;
        }
        writer.append(header)?;
        Ok(writer)
    }

    fn writer(&self) -> &FileWriter {
        self.tail.as_ref().unwrap_or_else(|| unreachable!("an open store has a tail"))
    }

    fn writer_mut(&mut self) -> &mut FileWriter {
        self.tail.as_mut().unwrap_or_else(|| unreachable!("an open store has a tail"))
    }

    pub(super) fn tail(&self) -> &Arc<File> {
        &self.writer().file
    }

    /// Makes all later writes go to another file, for example to one that fails.
    #[cfg(test)]
    pub(super) fn replace_tail(&mut self, file: File) {
        self.writer_mut().file = Arc::new(file);
    }

    /// Disables preallocation for this segment, as on a full disk.
    #[cfg(test)]
    pub(super) fn refuse_preallocation(&mut self) {
        self.is_preallocation_refused = true;
    }

    /// Writes a record to the tail. After an error, a part of it may be in the file.
    pub(super) fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.writer_mut().append(record)?;
        self.tail_bytes = self.tail_bytes.max(self.writer().stored_end());
        self.extend_tail(format::to_u32(record.len()));
        Ok(())
    }

    /// The last segment has this many more bytes of records.
    pub(super) fn extend_tail(&mut self, bytes: u32) {
        if let Some(tail) = self.list.back_mut() {
            tail.end += bytes;
            self.bytes += u64::from(bytes);
        }
    }

    /// Returns a handle for reading a segment.
    pub(super) fn file(&self, segment: u32) -> io::Result<Arc<SegmentFile>> {
        if segment == self.last() {
            return Ok(Arc::new(SegmentFile::verbatim(self.writer().reader())));
        }

        let mut handles = self.handles.borrow_mut();
        if let Some((_, file)) = handles.iter().rev().find(|(number, _)| *number == segment) {
            return Ok(Arc::clone(file));
        }

        let file = Arc::new(self.directory.open_segment(segment)?);
        handles.push_back((segment, Arc::clone(&file)));
        if handles.len() > HANDLES_MAX {
            handles.pop_front();
        }
        Ok(file)
    }

    /// Closes the handle of a segment whose file was replaced or removed.
    pub(super) fn close(&self, segment: u32) {
        self.handles.borrow_mut().retain(|(number, _)| *number != segment);
    }

    /// Removes the oldest segment.
    pub(super) fn remove_first(&mut self) -> io::Result<()> {
        std::fs::remove_file(self.directory.segment_path(self.first))?;
        self.forget_first();
        Ok(())
    }

    /// The file of the oldest segment does not exist any more.
    pub(super) fn forget_first(&mut self) {
        self.close(self.first);
        if let Some(removed) = self.list.pop_front() {
            self.bytes -= u64::from(removed.end);
            self.first += 1;
        }
    }

    /// A live row was added to a segment.
    pub(super) fn row_added(&mut self, key_bytes: usize, place: LogPosition) {
        let bytes = row_bytes(key_bytes, place.bytes);
        let segment = self.get_mut(place.segment);
        segment.live_rows += 1;
        segment.live_bytes += bytes;
        self.live_bytes += bytes;
    }

    /// A row in a segment is no longer live.
    pub(super) fn row_removed(&mut self, key_bytes: usize, place: LogPosition) {
        let bytes = row_bytes(key_bytes, place.bytes);
        let segment = self.get_mut(place.segment);
        segment.live_rows -= 1;
        segment.live_bytes -= bytes;
        self.live_bytes -= bytes;
    }
}
