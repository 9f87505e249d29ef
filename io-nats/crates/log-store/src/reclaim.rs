//! Limits the disk space: the live rows of the oldest segment are appended to the log again, until the segment can be
//! removed.
//!
//! ```text
//!  oldest ─► live rows appended again, in steps ─► dead ─► retired ──────────────► announced ─────────────► removed
//!                                                           all records written     a header on disk says that
//!                                                           by then are on disk     `first` is a later segment
//! ```
//!
//! - Only the oldest segment is ever removed. So a delete stays in the log longer than every older put of its key: a
//!   removed segment is older than all remaining ones, and no deleted row can come back. A segment in the middle
//!   without live rows stays until it is the oldest. This costs only disk space.
//! - A segment is removed only after two conditions are on disk: first all records that made it dead, both moved rows
//!   and deletes, and then a header that says that the segment is no longer needed. So after a power cut, either the
//!   rows are at their old positions, or their replacements exist.
//! - Moved rows are read from disk and verified, so damaged bytes never get a new valid checksum.
//!
//! Work: each transaction scans at most four times the bytes that were appended before it, or one record.
//! [`LogStore::maintain`] does another bounded step. With this factor of four, one pass over the log removes more than
//! is appended in the meantime. So the log needs at most twice the space of its live rows, plus [`SLACK_SEGMENTS`] and
//! the segments that wait for a sync.

use super::LogStore;
use super::bulk::LogPosition;
use super::format::{self, Position, RECORD_HEADER_BYTES};
use super::opened::SyncPolicy;
use super::reader::{RecordReader, Step};
use cloudlysis_machine::{StoreError, Table};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

/// The number of segments that may exist beyond twice the live rows.
pub(super) const SLACK_SEGMENTS: u64 = 4;
/// The number of bytes that are scanned for each appended byte.
const SCANNED_PER_APPENDED: u64 = 4;
/// The minimum size of a step, in bytes.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// The number of bytes that [`LogStore::maintain`] scans.
const MAINTENANCE_BYTES: u64 = 1 << 20;

/// A dead segment that will be removed.
#[derive(Clone, Copy, Debug)]
struct RetiredSegment {
    segment: u32,
    is_announced: bool,
    /// Everything before this position must be on disk before the next stage.
    required_sync: Position,
}

/// The progress of reclaiming.
#[derive(Debug)]
pub(super) struct Reclaim {
    /// The oldest segment that is still needed, according to the last header.
    first: u32,
    /// The oldest segments, in order, which will be removed.
    retired: VecDeque<RetiredSegment>,
    scan: Option<SegmentScan>,
    /// The number of bytes that were appended since the last step.
    appended: u64,
}

/// The progress of moving the rows of one segment.
#[derive(Debug)]
struct SegmentScan {
    segment: u32,
    reader: RecordReader,
    tables: Vec<Table>,
}

/// A row that is copied to the end of the log.
struct MovedRow {
    table: Table,
    /// The range in the new record.
    key: Range<usize>,
    value: Range<usize>,
    from: LogPosition,
}

impl Reclaim {
    pub(super) const fn new(first: u32) -> Self {
        Self { first, retired: VecDeque::new(), scan: None, appended: 0 }
    }

    pub(super) const fn first(&self) -> u32 {
        self.first
    }

    /// The oldest segment that is still needed, for the next header. Everything before `synced` is on disk.
    pub(super) fn announce(&mut self, synced: Position) -> u32 {
        let ready = |segment: &&RetiredSegment| segment.is_announced || segment.required_sync <= synced;
        if let Some(last) = self.retired.iter().take_while(ready).last() {
            self.first = self.first.max(last.segment + 1);
        }
        self.first
    }

    /// Whether the next header would announce that a segment is no longer needed.
    fn has_unannounced(&self, synced: Position) -> bool {
        self.retired.iter().any(|segment| !segment.is_announced && segment.required_sync <= synced)
    }

    /// A record was appended, and its header contains `first`. So the segments before `first` are announced, and can be
    /// removed when this record is on disk.
    pub(super) fn appended(&mut self, bytes: usize, end: Position) {
        self.appended += bytes as u64;
        for segment in &mut self.retired {
            if !segment.is_announced && segment.segment < self.first {
                *segment = RetiredSegment { is_announced: true, required_sync: end, ..*segment };
            }
        }
    }
}

impl LogStore {
    /// The work between two transactions: begins a new segment if needed, removes old ones and moves rows.
    pub(super) fn do_pending_work(&mut self) -> Result<(), StoreError> {
        if self.is_poisoned {
            return Err(StoreError::Io);
        }
        let synced = self.synced()?;

        if self.segments.end().offset >= self.options.limits.segment_bytes.min(super::BYTES_MAX) {
            self.rotate()?;
        }
        self.retire_dead_segments();
        self.remove_retired_segments(synced)?;
        self.maintain_checkpoint(synced)?;

        // Rows are moved in proportion to what was appended, but not in tiny steps.
        let step_bytes = self.reclaim.appended * SCANNED_PER_APPENDED;
        if step_bytes >= STEP_BYTES_MIN.min(u64::from(self.options.limits.segment_bytes)) {
            self.reclaim.appended = 0;
            self.move_rows(step_bytes)?;
        }
        Ok(())
    }

    /// Does a bounded step of maintenance: moves rows, removes segments, and writes a sync mark if no other record
    /// contains it. Returns `true` if there are more rows to move.
    ///
    /// # Errors
    /// If the disk fails. The store is unusable afterwards.
    pub fn maintain(&mut self) -> Result<bool, StoreError> {
        self.do_pending_work()?;
        let previous_end = self.segments.end();
        self.move_rows(MAINTENANCE_BYTES)?;

        let synced = self.synced()?;
        // A mark is worth writing if more is on disk than the last mark says, and that mark does not cover all content.
        let has_new_mark = self.last_mark < synced && self.last_mark < self.content_end;
        if has_new_mark || self.reclaim.has_unannounced(synced) {
            self.write_mark()?;
        }

        // With this policy, no thread would sync what was just appended.
        if self.options.sync == SyncPolicy::Always && self.segments.end() != previous_end {
            self.sync()?;
        }

        // The step may have left segments dead, or ready for removal.
        self.do_pending_work()?;
        Ok(self.should_move_rows())
    }

    /// Begins a new segment.
    pub(super) fn rotate(&mut self) -> Result<(), StoreError> {
        match self.segments.create(self.store_id, self.reclaim.first) {
            Ok(()) => {
                self.syncer.names_changed();
                let end = self.segments.end();
                self.syncer.written(end.segment, self.segments.tail(), end);
                Ok(())
            }
            Err(error) => {
                tracing::error!(%error, "cannot create a new segment of the broker's log");
                Err(if super::is_full(&error) { StoreError::Full } else { self.poison() })
            }
        }
    }

    /// The oldest segment that is not retired.
    fn oldest(&self) -> u32 {
        self.reclaim.retired.back().map_or(self.segments.first(), |last| last.segment + 1)
    }

    /// Retires the oldest segments if they have no live rows.
    fn retire_dead_segments(&mut self) {
        let required_sync = self.segments.end();
        while self.oldest() < required_sync.segment && self.segments.is_dead(self.oldest()) {
            let segment = self.oldest();
            self.reclaim.retired.push_back(RetiredSegment { segment, is_announced: false, required_sync });
        }
    }

    /// Removes the retired segments whose announcement is on disk.
    fn remove_retired_segments(&mut self, synced: Position) -> Result<(), StoreError> {
        while let Some(retired) = self.reclaim.retired.front().copied()
            && retired.is_announced
            && retired.required_sync <= synced
        {
            if let Err(error) = self.segments.remove_first() {
                tracing::error!(%error, segment = retired.segment, "cannot remove a segment");
                return Err(self.poison());
            }
            self.cache.get_mut().remove_segment(retired.segment);
            self.reclaim.retired.pop_front();
        }

        // The regular sync may be minutes away. If it holds up two segments of disk space, an earlier one is requested.
        let is_waiting = self.reclaim.retired.front().is_some_and(|segment| segment.required_sync > synced);
        if is_waiting && self.retired_bytes() >= 2 * u64::from(self.options.limits.segment_bytes) {
            self.syncer.sync_soon();
        }
        Ok(())
    }

    fn retired_bytes(&self) -> u64 {
        let bytes = |segment: &RetiredSegment| u64::from(self.segments.end_of(segment.segment).unwrap_or(0));
        self.reclaim.retired.iter().map(bytes).sum()
    }

    /// Returns whether the log is so large that rows should be moved, or its oldest segment has erased rows.
    fn should_move_rows(&self) -> bool {
        let slack = SLACK_SEGMENTS * u64::from(self.options.limits.segment_bytes);
        let remaining = self.segments.bytes() - self.retired_bytes();
        let is_large = remaining > 2 * self.segments.live_bytes() + slack;
        (is_large || self.erased.is_in(self.oldest())) && self.oldest() < self.segments.last()
    }

    /// Scans this many bytes of the oldest segment, and appends its live rows to the log again.
    pub(super) fn move_rows(&mut self, bytes: u64) -> Result<(), StoreError> {
        if !self.should_move_rows() {
            return Ok(());
        }

        let oldest = self.oldest();

        // The scan continues where the last step ended, unless its segment was retired in the meantime.
        let scan = match self.reclaim.scan.take().filter(|scan| scan.segment == oldest) {
            Some(scan) => Ok(scan),
            None => self.start_scan(oldest),
        };
        let mut record = Vec::new();
        let mut moves = Vec::new();
        format::begin_record(&mut record);
        let scan = scan.and_then(|scan| self.copy_live_rows(scan, bytes, &mut record, &mut moves));
        self.reclaim.scan = scan.map_err(|error| {
            tracing::error!(%error, segment = oldest, "cannot read a segment to move its rows");
            self.poison()
        })?;
        if moves.is_empty() {
            return Ok(());
        }

        let position = match self.append(&mut record) {
            Ok(position) => position,
            // The disk is too full to move rows. The same bytes are scanned again later.
            Err(StoreError::Full | StoreError::DiskFull) => {
                self.reclaim.scan = None;
                return Ok(());
            }
            Err(error @ (StoreError::Io | StoreError::CommitUnknown | StoreError::Busy)) => {
                return Err(error);
            }
        };

        // The copies are in the log now, and replace the originals.
        for MovedRow { table, key, value, from } in moves {
            let place = LogPosition {
                segment: position.segment,
                offset: position.offset + value.start as u32,
                bytes: from.bytes,
            };
            self.index.moved(table, &record[key.clone()], place);
            self.segments.row_added(key.len(), place);
            self.segments.row_removed(key.len(), from);
        }
        Ok(())
    }

    /// Opens a segment at its first record, to move its live rows. Its header says which table each number stands for.
    fn start_scan(&self, segment: u32) -> io::Result<SegmentScan> {
        let directory = self.segments.directory();
        let header_bytes = directory.read_segment(segment, format::SEGMENT_HEADER_BYTES_MAX as u64)?;
        let header = format::parse_segment_header(&header_bytes).map_err(|_| damaged())?;

        let position = Position { segment, offset: header.header_bytes };
        let end = self.segments.end_of(segment).unwrap_or(0);
        let reader = RecordReader::new(directory.open_segment(segment)?, self.seal.clone(), position, end);
        Ok(SegmentScan { segment, reader, tables: header.tables })
    }

    /// Scans about `bytes` bytes, and adds the live rows to `record` and `moves`. Returns the scan for the next step, or
    /// `None` at the end of the segment.
    fn copy_live_rows(
        &self,
        mut scan: SegmentScan,
        bytes: u64,
        record: &mut Vec<u8>,
        moves: &mut Vec<MovedRow>,
    ) -> io::Result<Option<SegmentScan>> {
        let start = scan.reader.at().offset;
        while u64::from(scan.reader.at().offset - start) < bytes {
            let position = match scan.reader.step()? {
                Step::Record(_, position) => position,
                Step::End => return Ok(None),
                Step::Blank | Step::Damaged => return Err(damaged()),
            };

            let body = scan.reader.body();
            for write in format::writes(body) {
                let write = write.ok_or_else(damaged)?;
                let Some(value) = write.value else { continue };
                let table = *scan.tables.get(usize::from(write.table)).ok_or_else(damaged)?;
                let from = LogPosition {
                    segment: position.segment,
                    offset: position.offset + (RECORD_HEADER_BYTES + value.start) as u32,
                    bytes: value.len() as u32,
                };
                let key = &body[write.key];

                // A row is live if the index still points to this copy.
                if self.index.place(table, key) != Some(from) {
                    continue;
                }

                let copy = format::add_write(record, table as u8, key, Some(&body[value]));
                if let Some(value) = copy.value {
                    moves.push(MovedRow { table, key: copy.key, value, from });
                }
            }
        }
        Ok(Some(scan))
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a record is damaged")
}
