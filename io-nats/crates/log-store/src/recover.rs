//! Recovery: reads the log from its checkpoint, or from its oldest segment, to the first damaged position.
//!
//! ```text
//!  segment ─► record ─► … ─► end ─► next segment ─► … ─► end of the log
//!                │ damaged
//!                ▼
//!            evidence after it ─┬─ not needed (before `first`) ──► replay from `first`
//!                               ├─ it was already on disk ──► refuse, unless the operator allows dropping from here
//!                               └─ no proof of that ──► incomplete write: cut here, keep the rest in other files,
//!                                                       continue in a new segment
//! ```
//!
//! If the last segment ends with zeros, the log ends where they begin: this is preallocated space.
//!
//! After a power cut, every page that was not synced can be missing, old or zero. So everything after the first damage
//! is ignored, even if it looks valid. The cut is on disk before anything is appended, and the log continues in a new
//! segment. The header of that segment contains the end of the previous one, in case the cut bytes reappear.
//!
//! Recovery reads each record at most twice, in sequence. It needs memory for the index and the largest record.

use super::bulk::LogPosition;
use super::checkpoint::{self, Replay};
use super::checkpointer::Skipped;
use super::directory::{self, Directory};
use super::evidence::{self, Evidence};
use super::format::{
    self, ENCRYPTION_HEADER_BYTES, HeaderError, Position, RECORD_HEADER_BYTES, Seal, SegmentHeader, StoreId,
};
use super::index::Index;
use super::opened::{Dropped, OpenError, Repair};
use super::pieces;
use super::reader::{RecordReader, Step};
use super::segments::Segments;
use super::set_aside;
use cloudlysis_machine::{CollectTree, Table};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The result of recovery.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) store_id: StoreId,
    pub(super) index: Index,
    pub(super) segments: Segments,
    /// The oldest segment that is still needed.
    pub(super) first: u32,
    /// Everything before this position is known to be on disk.
    pub(super) synced: Position,
    /// The end of the last record that contains more than a sync mark.
    pub(super) content_end: Position,
    /// Whether new records can be appended to the last segment.
    pub(super) is_continued: bool,
    pub(super) skipped: Skipped,
}

/// The log, if there is one, and what was dropped from its end.
type Outcome = (Option<Recovered>, Option<Dropped>);

/// The header of each segment; `None` if it is damaged or belongs to another segment.
type Headers = BTreeMap<u32, Option<SegmentHeader>>;

fn io_error(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> OpenError {
    move |source| OpenError::Io { path: path.into(), source }
}

/// Recovers the log in a directory. Returns no log if there is none, or only one whose creation was interrupted.
pub(super) fn recover(directory: &Directory, repair: Repair) -> Result<Outcome, OpenError> {
    let present = list(directory.path()).map_err(io_error(directory.path()))?;
    check_keys(directory, &present)?;

    let headers = read_headers(directory, &present)?;
    let Some(store_id) = headers.values().flatten().map(|header| header.store_id).next() else {
        return recover_without_headers(directory, &present, repair).map(|dropped| (None, dropped));
    };

    let log = Log { directory, present, headers, store_id, seal: Seal::new(&store_id), repair };
    if let Some(recovered) = log.recover_from_checkpoint()? {
        return Ok(recovered);
    }

    let recovered = log.recover()?;
    // The log may continue differently from what the checkpoint knows.
    checkpoint::remove(directory.path()).map_err(io_error(directory.path()))?;
    Ok(recovered)
}

/// The numbers of the existing segments, in ascending order.
fn list(directory: &Path) -> io::Result<Vec<u32>> {
    let mut present = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        present.extend(entry?.file_name().to_str().and_then(directory::parse_segment_name));
    }
    present.sort_unstable();
    Ok(present)
}

/// Fails if the key of a segment is not given.
fn check_keys(directory: &Directory, present: &[u32]) -> Result<(), OpenError> {
    for segment in present {
        let file = directory.segment_path(*segment);
        if !directory.has_key_for(&file).map_err(io_error(&file))? {
            return Err(match directory.encryption() {
                Some(_) => OpenError::WrongKey { file },
                None => OpenError::MissingKey { file },
            });
        }
    }
    Ok(())
}

/// Reads the header of each segment in `present`. Accepts a damaged header. Fails on a newer format.
fn read_headers(directory: &Directory, present: &[u32]) -> Result<Headers, OpenError> {
    let read = |segment: u32| {
        let file = directory.segment_path(segment);
        let bytes = directory.read_segment(segment, format::SEGMENT_HEADER_BYTES_MAX as u64);
        let bytes = bytes.map_err(io_error(file.clone()))?;

        let newer = |found: String, known: String| OpenError::Newer { file, found, known };
        match format::parse_segment_header(&bytes) {
            Ok(header) => Ok((segment, Some(header).filter(|header| header.segment == segment))),
            Err(HeaderError::Damaged) => Ok((segment, None)),
            Err(HeaderError::Newer(version)) => {
                Err(newer(format!("format {version}"), format!("format {}", format::VERSION)))
            }
            Err(HeaderError::UnknownTable(name)) => {
                Err(newer(format!("table {name}"), "the tables of this version".to_owned()))
            }
        }
    };
    present.iter().map(|segment| read(*segment)).try_collect_tree()
}

/// Handles a log without any valid segment header. The first header of a store is on disk before anything else is
/// written. So only a file that contains at most a header can be the result of an interrupted creation.
fn recover_without_headers(
    directory: &Directory,
    present: &[u32],
    repair: Repair,
) -> Result<Option<Dropped>, OpenError> {
    let Some(segment) = present.first().copied() else { return Ok(None) };
    let file = directory.segment_path(segment);
    let bytes = std::fs::metadata(&file).map_err(io_error(file.clone()))?.len();
    // Only the length of this header matters, and it does not depend on the arguments.
    let header_bytes = format::segment_header([0; 16], 1, 1, 0).len() as u64;
    let is_encrypted = directory::encryption_header(&file).map_err(io_error(&file))?.is_some();
    let overhead_bytes = if is_encrypted { ENCRYPTION_HEADER_BYTES + pieces::OVERHEAD_BYTES } else { 0 };

    let was_creation_interrupted = present.len() == 1 && bytes <= header_bytes + overhead_bytes as u64;
    if was_creation_interrupted {
        std::fs::remove_file(&file).map_err(io_error(file.clone()))?;
        return Ok(None);
    }

    let from = Position { segment, offset: 0 };
    if repair == Repair::DropFrom(from) {
        // Offset 0 is inside the header, whatever its length, so all segments are moved whole.
        let files = set_aside::from(directory, present, from, 1).map_err(io_error(directory.path()))?;
        return Ok(Some(Dropped { from, bytes, records: 0, files }));
    }
    Err(OpenError::Corrupt { file, at: from, proof: "the first header of a log is always synced".to_owned() })
}

/// A directory with at least one valid segment header.
struct Log<'d> {
    directory: &'d Directory,
    present: Vec<u32>,
    headers: Headers,
    store_id: StoreId,
    seal: Seal,
    repair: Repair,
}

impl Log<'_> {
    fn path(&self, segment: u32) -> PathBuf {
        self.directory.segment_path(segment)
    }

    /// The header of a segment, if it is valid and belongs to this store.
    fn header(&self, segment: u32) -> Option<&SegmentHeader> {
        self.headers.get(&segment)?.as_ref().filter(|header| header.store_id == self.store_id)
    }

    /// Replays the records after the checkpoint. Returns `None` if there is no checkpoint that fits the log. Then the whole
    /// log must be read, which also shows what is wrong.
    fn recover_from_checkpoint(&self) -> Result<Option<Outcome>, OpenError> {
        // The damage that an operator wants to drop may lie before the checkpoint.
        if self.repair != Repair::Nothing {
            return Ok(None);
        }
        let Some((mut replay, checkpoint_bytes)) = checkpoint::read(self.directory, self.store_id) else {
            return Ok(None);
        };

        let end = replay.segments.end();
        let known_bytes = replay.segments.bytes();
        let start = self.present[0].max(replay.segments.first());
        let Some(records) = self.skipped_records(&replay.segments, start) else { return Ok(None) };

        let damage = self.replay(&mut replay, self.present[self.present.len() - 1])?;
        let replayed_bytes = replay.segments.bytes() - known_bytes;

        // The segments before `start` were removed after the checkpoint. If a row is still in one of them, data is missing.
        while replay.segments.first() < start {
            if !replay.segments.is_dead(replay.segments.first()) {
                return Ok(None);
            }
            replay.segments.forget_first();
        }

        let (mut recovered, dropped) = match damage {
            None => (Some(self.finish(replay, None)?), None),
            Some(damage) => {
                let evidence = self.evidence(damage)?;

                // Only a replay of the whole log can handle damage before the checkpoint, or in a segment that is not needed.
                if damage < end || evidence.first > damage.segment {
                    return Ok(None);
                }
                self.check_damage(start, damage, evidence)?;
                self.cut(replay, damage, evidence)?
            }
        };

        if let Some(recovered) = &mut recovered {
            recovered.skipped = Skipped { records, checkpoint_bytes, replayed_bytes };
        }
        Ok(Some((recovered, dropped)))
    }

    /// For each segment of a checkpoint from `start` on: its first record, and the end of its records. `None` if a header
    /// is damaged, or a file is shorter than the checkpoint says.
    fn skipped_records(&self, known: &Segments, start: u32) -> Option<Vec<(Position, u32)>> {
        let records_of = |segment: u32| {
            let from = Position { segment, offset: self.header(segment)?.header_bytes };
            let known_end = known.end_of(segment)?;
            let file_bytes = self.directory.open_segment(segment).ok()?.bytes().ok()?;
            (file_bytes >= u64::from(known_end)).then_some((from, known_end))
        };
        (start..=known.last()).map(records_of).collect()
    }

    fn evidence(&self, damage: Position) -> Result<Evidence, OpenError> {
        evidence::collect(self.directory, &self.present, &self.seal, damage)
            .map_err(|(source, segment)| OpenError::Io { path: self.path(segment), source })
    }

    /// Replays the whole log, without a checkpoint.
    fn recover(&self) -> Result<Outcome, OpenError> {
        let mut start = self.present[0];
        let last = self.present[self.present.len() - 1];
        loop {
            let mut replay = Replay {
                index: Index::default(),
                segments: Segments::new(self.directory.clone(), start),
                first: 1,
                synced: Position::default(),
                content_end: Position::default(),
            };
            let Some(damage) = self.replay(&mut replay, last)? else {
                return Ok((Some(self.finish(replay, None)?), None));
            };

            let evidence = self.evidence(damage)?;
            if evidence.first > damage.segment {
                // The damaged segment was about to be removed, or reappeared after its removal.
                start = evidence.first;
                continue;
            }
            self.check_damage(start, damage, evidence)?;
            return self.cut(replay, damage, evidence);
        }
    }

    /// Returns `Ok` if the log may be cut at the damaged position: nothing proves that it was on disk, or the operator
    /// allows it. `start` is the oldest segment that is used.
    fn check_damage(&self, start: u32, damage: Position, evidence: Evidence) -> Result<(), OpenError> {
        // The header of the oldest segment is always on disk: it was synced before the previous segment was removed, or
        // before anything else was written.
        let is_oldest_header = damage.segment == start && self.header(start).is_none();
        let proof = if evidence.synced > damage {
            format!("a later record confirms that everything before {} was synced", evidence.synced)
        } else if is_oldest_header {
            "the header of the oldest segment is always synced".to_owned()
        } else if self.has_lost_encryption_header(damage.segment) {
            "the header of an encrypted segment is synced before its content".to_owned()
        } else {
            return Ok(());
        };
        if self.repair == Repair::DropFrom(damage) {
            tracing::warn!(at = %damage, proof, "dropping the damaged end of the broker's log, as requested");
            return Ok(());
        }
        Err(OpenError::Corrupt { file: self.path(damage.segment), at: damage, proof })
    }

    /// Whether a segment of an encrypted log has content, but no valid header to decrypt it.
    fn has_lost_encryption_header(&self, segment: u32) -> bool {
        let is_encrypted =
            |segment| directory::encryption_header(&self.path(segment)).is_ok_and(|header| header.is_some());
        let file_bytes = std::fs::metadata(self.path(segment)).map_or(0, |metadata| metadata.len());

        let has_content = file_bytes > ENCRYPTION_HEADER_BYTES as u64;
        let is_unreadable = self.header(segment).is_none() && !is_encrypted(segment);
        has_content && is_unreadable && self.present.iter().copied().any(is_encrypted)
    }

    /// Replays the log after what `replay` knows, and returns the first damaged position, if any.
    fn replay(&self, replay: &mut Replay, last: u32) -> Result<Option<Position>, OpenError> {
        // After a checkpoint, the replay continues in its last segment. Otherwise it begins with the first.
        for segment in replay.segments.first().max(replay.segments.last())..=last {
            let Some(header) = self.header(segment) else {
                return Ok(Some(Position { segment, offset: 0 }));
            };

            let path = self.path(segment);
            let file = self.directory.open_segment(segment).map_err(io_error(path.clone()))?;
            let file_bytes = file.bytes().map_err(io_error(path.clone()))?;
            let file_end = u32::try_from(file_bytes).unwrap_or(u32::MAX);

            // The header of the next segment says where this one ends. Bytes after that are not part of the log.
            let recorded_end = self.header(segment + 1).map(|next| next.previous_end);
            let end = recorded_end.map_or(file_end, |end| end.min(file_end));

            replay.first = replay.first.max(header.first);

            // A segment that the checkpoint knows is continued at its known end, any other after its header.
            if replay.segments.end_of(segment).is_none() {
                replay.segments.push(header.header_bytes);
            }
            let start = replay.segments.end();
            let mut reader = RecordReader::new(file, self.seal.clone(), start, end);

            loop {
                match reader.step().map_err(io_error(path.clone()))? {
                    Step::Record(record, position) => {
                        replay.first = replay.first.max(record.first);
                        replay.synced = replay.synced.max(record.synced);
                        if record.body_bytes > 0 {
                            replay.content_end = reader.at();
                        }
                        self.apply(replay, header, position, reader.body())?;
                        replay.segments.extend_tail(format::to_u32(record.record_bytes()));
                    }
                    Step::End => break,
                    // Without a next segment, the log ends here. A next segment would contain the recorded end, and so
                    // reveal lost data.
                    Step::Blank if recorded_end.is_none() => break,
                    Step::Blank | Step::Damaged => return Ok(Some(reader.at())),
                }
            }

            // The file is shorter than the next segment says: its end was lost.
            if recorded_end.is_some_and(|recorded| recorded > end) {
                return Ok(Some(Position { segment, offset: end }));
            }
        }
        Ok(None)
    }

    /// Applies the writes of the record at `at` to the index, and to the counts of live rows.
    fn apply(
        &self,
        replay: &mut Replay,
        header: &SegmentHeader,
        at: Position,
        body: &[u8],
    ) -> Result<(), OpenError> {
        let unreadable = || OpenError::Corrupt {
            file: self.path(at.segment),
            at,
            proof: "the checksum of the record is correct, but its content is invalid".to_owned(),
        };

        let body_offset = at.offset + RECORD_HEADER_BYTES as u32;
        for write in format::writes(body) {
            let write = write.ok_or_else(unreadable)?;
            let table = *header.tables.get(usize::from(write.table)).ok_or_else(unreadable)?;
            let key = &body[write.key];
            let replaced = match write.value {
                Some(value) => {
                    let place = LogPosition {
                        segment: at.segment,
                        offset: body_offset + value.start as u32,
                        bytes: value.len() as u32,
                    };
                    replay.segments.row_added(key.len(), place);
                    replay.index.put(table, key, place, &body[value])
                }
                None => replay.index.delete(table, key),
            };
            if let Some(replaced) = replaced {
                replay.segments.row_removed(key.len(), replaced.place);
            }
        }
        Ok(())
    }

    /// Ends the log at the damaged position, and sets the rest aside.
    fn cut(&self, replay: Replay, damage: Position, evidence: Evidence) -> Result<Outcome, OpenError> {
        // A segment without a valid header is set aside whole.
        let header_bytes = self.header(damage.segment).map_or(u32::MAX, |header| header.header_bytes);
        let files = set_aside::from(self.directory, &self.present, damage, header_bytes)
            .map_err(io_error(self.directory.path()))?;
        let Evidence { records, bytes, .. } = evidence;
        let dropped = Dropped { from: damage, bytes, records, files };

        if replay.segments.is_empty() {
            return Ok((None, Some(dropped)));
        }
        let recovered = self.finish(replay, Some(evidence))?;
        Ok((Some(recovered), Some(dropped)))
    }

    /// Checks that no needed segment is missing, and removes those before the replayed ones. `cut` is the evidence after
    /// the end, if the log was cut.
    fn finish(&self, replay: Replay, cut: Option<Evidence>) -> Result<Recovered, OpenError> {
        let Replay { index, segments, first, synced, content_end } = replay;
        let first = first.max(cut.map_or(0, |evidence| evidence.first));
        let oldest = segments.first();
        // The oldest segments are removed only after a header on disk says that they are not needed.
        if oldest > first {
            return Err(OpenError::Missing { file: self.path(oldest - 1) });
        }

        for leftover in self.present.iter().filter(|segment| **segment < oldest) {
            let path = self.path(*leftover);
            std::fs::remove_file(&path).map_err(io_error(path))?;
        }

        // Records contain table numbers. So a segment whose header lists other tables cannot be continued.
        let last = segments.last();
        let has_current_tables = self.header(last).is_some_and(|header| header.tables == Table::ALL);
        let is_plain = self.directory.open_segment(last).is_ok_and(|file| !file.is_compressed());
        let is_continued = cut.is_none() && has_current_tables && is_plain;
        let store_id = self.store_id;
        let skipped = Skipped { replayed_bytes: segments.bytes(), ..Skipped::default() };
        Ok(Recovered { store_id, index, segments, first, synced, content_end, is_continued, skipped })
    }
}
