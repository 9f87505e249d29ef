//! Reads the records of a segment in sequence, and verifies each of them completely.

use super::format::{ALIGN, Position, RECORD_HEADER_BYTES, RecordHeader, Seal};
use super::segment_file::{SegmentFile, SegmentReader};
use std::io::{self, BufRead, BufReader, Read};

/// The size of the read buffer, in bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// A valid record at this position.
    Record(RecordHeader, Position),
    End,
    /// The rest of the segment contains only zeros. This is unused preallocated space, or data was lost there.
    Blank,
    /// Anything else.
    Damaged,
}

/// Reads the records of one segment.
#[derive(Debug)]
pub(super) struct RecordReader {
    file: BufReader<SegmentReader>,
    seal: Seal,
    at: Position,
    end: u32,
    body: Vec<u8>,
}

impl RecordReader {
    /// A reader from the beginning of a record to an end offset.
    pub(super) fn new(file: SegmentFile, seal: Seal, at: Position, end: u32) -> Self {
        let file = BufReader::with_capacity(BUFFER_BYTES, file.reader(at.offset.into()));
        Self { file, seal, at, end, body: Vec::new() }
    }

    /// The end of the last valid record.
    pub(super) const fn at(&self) -> Position {
        self.at
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.body
    }

    /// Reads the next record. Its body is then in [`body`](Self::body).
    pub(super) fn step(&mut self) -> io::Result<Step> {
        let available = self.end.saturating_sub(self.at.offset) as usize;
        if available == 0 {
            return Ok(Step::End);
        }

        let mut bytes = [0; RECORD_HEADER_BYTES];
        let header_bytes = &mut bytes[..available.min(RECORD_HEADER_BYTES)];
        self.file.read_exact(header_bytes)?;
        let header = self.seal.parse(header_bytes, self.at);
        let Some(header) = header.filter(|header| header.record_bytes() <= available) else {
            let is_blank = bytes == [0; RECORD_HEADER_BYTES] && self.is_blank()?;
            return Ok(if is_blank { Step::Blank } else { Step::Damaged });
        };

        self.body.resize(header.record_bytes() - RECORD_HEADER_BYTES, 0);
        self.file.read_exact(&mut self.body)?;
        let padding = self.body.split_off(header.body_bytes as usize);
        debug_assert!(padding.len() < ALIGN);
        if padding.iter().any(|byte| *byte != 0) || crc32fast::hash(&self.body) != header.body_crc {
            return Ok(Step::Damaged);
        }

        let start = self.at;
        self.at.offset += header.record_bytes() as u32;
        Ok(Step::Record(header, start))
    }

    /// Returns whether the rest of the segment, after the header that was just read, contains only zeros.
    fn is_blank(&mut self) -> io::Result<bool> {
        let mut remaining =
            self.end.saturating_sub(self.at.offset).saturating_sub(RECORD_HEADER_BYTES as u32) as usize;
        while remaining > 0 {
            let bytes = self.file.fill_buf()?;
            let bytes = &bytes[..bytes.len().min(remaining)];
            // The file ends earlier than expected.
            if bytes.is_empty() {
                break;
            }
            if bytes.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            let len = bytes.len();
            self.file.consume(len);
            remaining -= len;
        }
        Ok(true)
    }
}
