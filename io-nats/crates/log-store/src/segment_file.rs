//! Reads a segment, whether its file is plain or compressed, and writes the compressed form.
//!
//! ```text
//! compressed   header 48 │ the end of each frame 4 │ frame │ frame │ …
//! ```
//!
//! Each frame is [`FRAME_BYTES`] of the segment, compressed with zstd and with a checksum. So positions in the log stay the
//! same, and a read needs only the frames that it touches. [`format`](super::format) has the header.

use super::format::{self, COMPRESSED_HEADER_BYTES};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

const FRAME_BYTES: usize = 64 << 10;
const LEVEL: i32 = 1;
/// What a sequential reader gets in place of a damaged frame. It is neither a record nor preallocated space.
const DAMAGED: u8 = 0xff;

#[derive(Debug)]
pub(super) struct SegmentFile {
    pub(super) file: Arc<File>,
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
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let mut header = Vec::new();
        (&file).take(COMPRESSED_HEADER_BYTES as u64).read_to_end(&mut header)?;

        let content_bytes = format::parse_compressed_header(&header);
        let frames = content_bytes.map(|content_bytes| Frames { content_bytes, last: Mutex::default() });
        Ok(Self { file: Arc::new(file), frames })
    }

    pub(super) const fn plain(file: Arc<File>) -> Self {
        Self { file, frames: None }
    }

    pub(super) const fn is_compressed(&self) -> bool {
        self.frames.is_some()
    }

    /// The length of the segment, before compression.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        match &self.frames {
            Some(frames) => Ok(frames.content_bytes.into()),
            None => Ok(self.file.metadata()?.len()),
        }
    }

    pub(super) fn read_exact_at(&self, mut bytes: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let read = self.read_at(bytes, offset)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            bytes = &mut bytes[read..];
            offset += read as u64;
        }
        Ok(())
    }

    /// A reader from an offset on. It gets invalid bytes for a damaged frame, as it would from a damaged plain file.
    pub(super) const fn reader(self, offset: u64) -> SegmentReader {
        SegmentReader { segment: self, offset }
    }

    /// Reads at most to the end of a frame.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let Some(frames) = &self.frames else { return self.file.read_at(bytes, offset) };
        let count = frames.readable(bytes.len(), offset);
        if count == 0 {
            return Ok(0);
        }

        let number = offset as usize / FRAME_BYTES;
        let mut last = frames.last.lock().unwrap_or_else(PoisonError::into_inner);
        let content = match last.take() {
            Some((last_number, content)) if last_number == number => content,
            Some(_) | None => frames.decompress(&self.file, number)?,
        };
        bytes[..count].copy_from_slice(&content[offset as usize % FRAME_BYTES..][..count]);
        *last = Some((number, content));
        Ok(count)
    }

    /// Writes the first `content_bytes` of a plain segment to a compressed file, and syncs it.
    pub(super) fn compress_to(&self, target: &Path, content_bytes: u32, stop: &AtomicBool) -> io::Result<()> {
        let out = File::create(target)?;
        let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
        compressor.include_checksum(true)?;

        let mut start = format::compressed_header(content_bytes);
        let mut end = table_offset(frame_count(content_bytes));
        let mut content = vec![0; FRAME_BYTES];
        for offset in (0..content_bytes as usize).step_by(FRAME_BYTES) {
            if stop.load(Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            content.truncate(content_bytes as usize - offset);
            self.read_exact_at(&mut content, offset as u64)?;

            let frame = compressor.compress(&content)?;
            out.write_all_at(&frame, end)?;
            end += frame.len() as u64;
            start.extend(format::to_u32(end as usize).to_le_bytes());
        }

        out.write_all_at(&start, 0)?;
        out.sync_all()
    }
}

impl Frames {
    /// How many of the wanted bytes the frame at this offset has.
    fn readable(&self, wanted: usize, offset: u64) -> usize {
        let in_segment = u64::from(self.content_bytes).saturating_sub(offset) as usize;
        wanted.min(in_segment).min(FRAME_BYTES - offset as usize % FRAME_BYTES)
    }

    /// The error is of the kind `InvalidData` if the frame or its entry in the table is damaged.
    fn decompress(&self, file: &File, number: usize) -> io::Result<Vec<u8>> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a compressed frame is damaged");
        let read = |bytes: &mut [u8], offset| {
            let is_cut = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
            file.read_exact_at(bytes, offset).map_err(|error| if is_cut(&error) { damaged() } else { error })
        };
        let end_of = |frame| {
            let mut end = [0; 4];
            read(&mut end, table_offset(frame)).map(|()| u64::from(u32::from_le_bytes(end)))
        };

        let start =
            if number == 0 { table_offset(frame_count(self.content_bytes)) } else { end_of(number - 1)? };
        let frame_bytes = end_of(number)?.checked_sub(start).filter(|bytes| *bytes <= 2 * FRAME_BYTES as u64);
        let mut frame = vec![0; frame_bytes.ok_or_else(damaged)? as usize];
        read(&mut frame, start)?;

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
        let count = match (self.segment.read_at(bytes, self.offset), &self.segment.frames) {
            (Err(error), Some(frames)) if error.kind() == io::ErrorKind::InvalidData => {
                let count = frames.readable(bytes.len(), self.offset);
                bytes[..count].fill(DAMAGED);
                count
            }
            (result, _) => result?,
        };
        self.offset += count as u64;
        Ok(count)
    }
}

/// Reads a segment from its beginning, at most `bytes_max`.
pub(super) fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    SegmentFile::open(path)?.reader(0).take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}
