//! Examines the log after a damaged position: whether that position was on disk, whether it is still needed, and how
//! much would be lost.
//!
//! The header of every record contains the position up to which everything was on disk when the record was written. So
//! a valid header after the damage is evidence, even if its body is damaged. The chain of lengths is broken by the
//! damage. Therefore every position where a record could begin is examined.

use super::directory::Directory;
use super::format::{self, ALIGN, Position, Seal};
use std::io;

/// The evidence after a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Evidence {
    /// Everything before this position was on disk.
    pub(super) synced: Position,
    /// Segments before this one are not needed.
    pub(super) first: u32,
    /// The number of records with a valid header.
    pub(super) records: u64,
    /// The number of bytes from the position to the end of the log.
    pub(super) bytes: u64,
}

/// Examines everything from a position on, in the existing segments. An error comes with the number of its segment.
pub(super) fn collect(
    directory: &Directory,
    present: &[u32],
    seal: &Seal,
    from: Position,
) -> Result<Evidence, (io::Error, u32)> {
    let mut evidence = Evidence::default();
    for segment in present.iter().copied().filter(|segment| *segment >= from.segment) {
        let bytes = directory.read_segment(segment, u64::MAX);
        let bytes = bytes.map_err(|error| (error, segment))?;
        let start = if segment == from.segment { from.offset as usize } else { 0 };
        evidence.bytes += bytes.len().saturating_sub(start) as u64;
        if start == 0
            && let Ok(header) = format::parse_segment_header(&bytes)
        {
            evidence.first = evidence.first.max(header.first);
        }
        evidence.search(&bytes, seal, segment, start);
    }
    Ok(evidence)
}

impl Evidence {
    /// Adds the evidence of every valid record header in a segment, from the offset `start` on.
    fn search(&mut self, bytes: &[u8], seal: &Seal, segment: u32, start: usize) {
        let mut offset = start.next_multiple_of(ALIGN);
        while offset < bytes.len() {
            match seal.parse(&bytes[offset..], Position { segment, offset: format::to_u32(offset) }) {
                Some(header) => {
                    self.synced = self.synced.max(header.synced);
                    self.first = self.first.max(header.first);
                    self.records += 1;
                    offset += header.record_bytes();
                }
                None => offset += ALIGN,
            }
        }
    }
}
