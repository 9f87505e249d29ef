//! Frames: they contain the blocks of an archive, each with a checksum.
//!
//! ```text
//!  kind │ length, three bytes │ content
//!    ff     start of a stream: S2sTwO or sNaPpY
//!    00     checksum, a compressed block
//!    01     checksum, an uncompressed block
//!    80…fe  skipped
//! ```
//!
//! Limits: an incomplete frame is buffered. A frame has at most [`FRAME_BYTES_MAX`] bytes.

use super::block;
use super::checksum::masked;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;

const S2: &[u8] = b"S2sTwO";
const SNAPPY: &[u8] = b"sNaPpY";
const BEGIN: u8 = 0xff;
const COMPRESSED: u8 = 0;
const PLAIN: u8 = 1;
const PREFIX_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 4;
/// Maximum size of a frame's content. A block that cannot be compressed grows by less than a sixth.
const FRAME_BYTES_MAX: usize = block::BYTES_MAX / 6 * 7;

/// Why an archive cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(in crate::jetstream) enum ArchiveError {
    /// The frames are invalid, or a checksum is wrong.
    #[error("s2: corrupt input")]
    Corrupt,
    /// The content is not a stream archive in this format. Older servers write tar files.
    #[error("not an archive of a stream: it does not begin with NATSARC1")]
    OtherKind,
    /// The archive has no entries, or its last entry is incomplete.
    #[error("archive: invalid archive stream")]
    Invalid,
    /// The archive ends between two entries, without its end mark.
    #[error("EOF")]
    TooShort,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct FrameReader {
    input: BytesMut,
    has_start: bool,
}

impl FrameReader {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// The next block, decompressed; `None` if more data is needed.
    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, ArchiveError> {
        while let Some(&[kind, low, middle, high]) = self.input.first_chunk::<PREFIX_BYTES>() {
            let len = u32::from_le_bytes([low, middle, high, 0]) as usize;
            let lacks_start = !self.has_start && (kind, len) != (BEGIN, S2.len());
            if len > FRAME_BYTES_MAX || lacks_start {
                return Err(ArchiveError::Corrupt);
            }
            let Some(content) = self.input.get(PREFIX_BYTES..PREFIX_BYTES + len) else { return Ok(None) };

            let block = match kind {
                BEGIN if content == S2 || content == SNAPPY => {
                    self.has_start = true;
                    None
                }
                COMPRESSED | PLAIN => Some(read_block(kind, content).ok_or(ArchiveError::Corrupt)?),
                // Padding, and other frames that a reader may skip.
                0x80..BEGIN => None,
                _ => return Err(ArchiveError::Corrupt),
            };

            self.input.advance(PREFIX_BYTES + len);
            if block.is_some() {
                return Ok(block);
            }
        }
        Ok(None)
    }

    /// Whether no part of a frame is buffered.
    pub(super) fn is_between_frames(&self) -> bool {
        self.input.is_empty()
    }
}

/// The uncompressed block of a frame; `None` if it is invalid or its checksum is wrong.
fn read_block(kind: u8, content: &[u8]) -> Option<Vec<u8>> {
    let (checksum, content) = content.split_first_chunk::<CHECKSUM_BYTES>()?;
    let block = if kind == COMPRESSED { block::decompress(content)? } else { content.to_vec() };
    (block.len() <= block::BYTES_MAX && masked(&block) == u32::from_le_bytes(*checksum)).then_some(block)
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct FrameWriter {
    /// Data that does not fill a block yet.
    pending: Vec<u8>,
    out: BytesMut,
}

impl Default for FrameWriter {
    fn default() -> Self {
        let mut writer = Self { pending: Vec::new(), out: BytesMut::new() };
        writer.frame(BEGIN, &[S2]);
        writer
    }
}

impl FrameWriter {
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while self.pending.len() + bytes.len() >= block::BYTES {
            let (fitting, rest) = bytes.split_at(block::BYTES - self.pending.len());
            self.pending.extend_from_slice(fitting);
            self.finish();
            bytes = rest;
        }
        self.pending.extend_from_slice(bytes);
    }

    /// Writes a frame with the buffered data.
    pub(super) fn finish(&mut self) {
        let block = std::mem::take(&mut self.pending);
        if block.is_empty() {
            return;
        }

        let checksum = masked(&block).to_le_bytes();
        let compressed = block::compress(&block);
        if compressed.len() < block.len() {
            self.frame(COMPRESSED, &[&checksum, &compressed]);
        } else {
            self.frame(PLAIN, &[&checksum, &block]);
        }
    }

    pub(super) fn ready(&self) -> usize {
        self.out.len()
    }

    pub(super) fn take(&mut self, bytes: usize) -> Bytes {
        self.out.split_to(bytes).freeze()
    }

    fn frame(&mut self, kind: u8, parts: &[&[u8]]) {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let len = u32::try_from(len).expect("a block is small");
        self.out.put_u32_le(len << 8 | u32::from(kind));
        parts.iter().for_each(|part| self.out.extend_from_slice(part));
    }
}
