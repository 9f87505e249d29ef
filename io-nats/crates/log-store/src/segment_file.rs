//! Reads a segment, whether its file is plain or compressed, and writes the compressed form.
//!
//! ```text
//! compressed   header 48 │ the end of each frame 4 │ frame │ frame │ …
//! ```
//!
//! Each frame is [`FRAME_BYTES`] of the segment, compressed with zstd and with a checksum. So positions in the log stay the
//! same, and a read needs only the frames that it touches. [`format`](super::format) has the header.
//! Encryption is a layer below, so a segment is compressed before it is encrypted.

use super::decryptor::Filled;
use super::format::{self, COMPRESSED_HEADER_BYTES};
use super::pieces::Boundary;
use super::stored_file::{self, FileWriter, StoredFile};
use std::fs::File;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

const FRAME_BYTES: usize = 64 << 10;
const LEVEL: i32 = 1;
/// What a sequential reader gets in place of a damaged frame or piece. It is neither a record nor preallocated space.
const DAMAGED: u8 = 0xff;

#[derive(Debug)]
pub(super) struct SegmentFile {
    stored: StoredFile,
    frames: Option<Frames>,
}

#[derive(Debug)]
struct Frames {
    /// The length of the segment.
    content_bytes: u32,
    /// The number and the content of the frame that was read last.
    last: Mutex<Option<(usize, Vec<u8>)>>,
}

/// The position of the end of a frame in the table. After the last entry, the frames begin.
const fn table_offset(frame: usize) -> u64 {
    (COMPRESSED_HEADER_BYTES + 4 * frame) as u64
}

const fn frame_count(content_bytes: u32) -> usize {
    (content_bytes as usize).div_ceil(FRAME_BYTES)
}

impl SegmentFile {
    pub(super) fn new(stored: StoredFile) -> io::Result<Self> {
        let mut header = [0; COMPRESSED_HEADER_BYTES];
        let content_bytes = match stored.read_exact_at(&mut header, 0) {
            Ok(()) => format::parse_compressed_header(&header),
            Err(error) if is_damage(&error) => None,
            Err(error) => return Err(error),
        };

        let frames = content_bytes.map(|content_bytes| Frames { content_bytes, last: Mutex::default() });
        Ok(Self { stored, frames })
    }

    /// Reads the content of a file as it is, without decompressing it.
    pub(super) const fn verbatim(stored: StoredFile) -> Self {
        Self { stored, frames: None }
    }

    pub(super) const fn file(&self) -> &Arc<File> {
        &self.stored.file
    }

    pub(super) const fn is_compressed(&self) -> bool {
        self.frames.is_some()
    }

    /// The length of the segment, before compression.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        match &self.frames {
            Some(frames) => Ok(frames.content_bytes.into()),
            None => self.stored.bytes(),
        }
    }

    /// Where the file can be truncated so that the segment ends at this offset, if that is possible.
    pub(super) fn boundary(&self, offset: u64) -> io::Result<Option<Boundary>> {
        if self.is_compressed() { Ok(None) } else { self.stored.boundary(offset) }
    }

    pub(super) fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        stored_file::fill(bytes, offset, |bytes, offset| self.read_at(bytes, offset))
    }

    /// A reader from an offset on. It gets invalid bytes for a damaged frame or piece, as from a damaged plain file.
    pub(super) const fn reader(self, offset: u64) -> SegmentReader {
        SegmentReader { segment: self, offset }
    }

    /// Reads at most to the end of a frame.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<Filled> {
        let Some(frames) = &self.frames else { return self.stored.read_at(bytes, offset) };
        let count = frames.readable(bytes.len(), offset);
        if count == 0 {
            return Ok(Filled::Valid(0));
        }

        let number = offset as usize / FRAME_BYTES;
        let mut last = frames.last.lock().unwrap_or_else(PoisonError::into_inner);
        let content = match last.take() {
            Some((last_number, content)) if last_number == number => content,
            Some(_) | None => match frames.decompress(&self.stored, number) {
                Err(error) if is_damage(&error) => return Ok(Filled::Damaged(count)),
                result => result?,
            },
        };
        bytes[..count].copy_from_slice(&content[offset as usize % FRAME_BYTES..][..count]);
        *last = Some((number, content));
        Ok(Filled::Valid(count))
    }

    /// Writes the first `content_bytes` of a plain segment to a compressed file, and syncs it.
    pub(super) fn compress_to(
        &self,
        mut out: FileWriter,
        content_bytes: u32,
        stop: &AtomicBool,
    ) -> io::Result<()> {
        let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
        compressor.include_checksum(true)?;

        let mut start = format::compressed_header(content_bytes);
        let mut end = table_offset(frame_count(content_bytes));

        // The header and the table are written when the sizes of the frames are known.
        out.append(&vec![0; end as usize])?;

        let mut content = vec![0; FRAME_BYTES];
        for offset in (0..content_bytes as usize).step_by(FRAME_BYTES) {
            if stop.load(Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            content.truncate(content_bytes as usize - offset);
            self.read_exact_at(&mut content, offset as u64)?;

            let frame = compressor.compress(&content)?;
            out.append(&frame)?;
            end += frame.len() as u64;
            start.extend(format::to_u32(end as usize).to_le_bytes());
        }

        out.replace_first_append(&start)?;
        out.file.sync_all()
    }
}

/// Whether a read failed because the content is invalid or too short.
fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

impl Frames {
    /// How many of the wanted bytes the frame at this offset has.
    fn readable(&self, wanted: usize, offset: u64) -> usize {
        let in_segment = u64::from(self.content_bytes).saturating_sub(offset) as usize;
        wanted.min(in_segment).min(FRAME_BYTES - offset as usize % FRAME_BYTES)
    }

    /// The error [is damage](is_damage) if the frame or its entry in the table is invalid.
    fn decompress(&self, file: &StoredFile, number: usize) -> io::Result<Vec<u8>> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a compressed frame is damaged");
        let end_of = |frame| {
            let mut end = [0; 4];
            file.read_exact_at(&mut end, table_offset(frame)).map(|()| u64::from(u32::from_le_bytes(end)))
        };

        let start =
            if number == 0 { table_offset(frame_count(self.content_bytes)) } else { end_of(number - 1)? };
        let frame_bytes = end_of(number)?.checked_sub(start).filter(|bytes| *bytes <= 2 * FRAME_BYTES as u64);
        let mut frame = vec![0; frame_bytes.ok_or_else(damaged)? as usize];
        file.read_exact_at(&mut frame, start)?;

        let expected = self.readable(FRAME_BYTES, (number * FRAME_BYTES) as u64);
        let content = zstd::bulk::decompress(&frame, FRAME_BYTES).ok();
        content.filter(|content| content.len() == expected).ok_or_else(damaged)
    }
}

#[derive(Debug)]
pub(super) struct SegmentReader {
    segment: SegmentFile,
    offset: u64,
}

impl Read for SegmentReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = match self.segment.read_at(bytes, self.offset)? {
            Filled::Valid(count) => count,
            Filled::Damaged(count) => {
                bytes[..count].fill(DAMAGED);
                count
            }
        };
        self.offset += count as u64;
        Ok(count)
    }
}
