//! Reads and writes whole archives in memory, for the fuzz target. The server itself handles an archive piece by piece.
//!
//! Limits: all entries are kept in memory, so the caller limits their total size.

use super::frames::FrameWriter;
use super::{Head, Reader, Writer, block};
use bytes::Bytes;

/// An entry of an archive, with its body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry(Head, Bytes);

/// Reads an archive that arrives in these pieces.
///
/// # Errors
/// If the archive is invalid, or its entries have more than `bytes_max` bytes.
pub fn read<'p>(mut pieces: impl Iterator<Item = &'p [u8]>, bytes_max: usize) -> Result<Vec<Entry>, String> {
    let mut reader = Reader::default();
    let mut entries = Vec::new();
    let mut bytes_left = bytes_max;
    loop {
        if let Some(head) = reader.head().map_err(|error| error.to_string())? {
            if head.is_end() {
                return Ok(entries);
            }
            let bytes = size_of::<Entry>() + head.name.len() + head.body_bytes();
            let bytes_left_after = bytes_left.checked_sub(bytes).ok_or("the archive is too large")?;
            if let Some((head, body)) = reader.entry().map_err(|error| error.to_string())? {
                entries.push(Entry(head, body));
                bytes_left = bytes_left_after;
                continue;
            }
        }

        let piece = pieces.next().ok_or_else(|| reader.end_error().to_string())?;
        reader.push(piece);
    }
}

/// Writes an archive with these entries.
#[must_use]
pub fn write(entries: &[Entry]) -> Bytes {
    let mut writer = Writer::new();
    for Entry(head, body) in entries {
        let (headers, payload) = body.split_at(head.header_bytes);
        writer.add(&head.name, head.timestamp_ns, head.seq, headers, payload);
    }
    writer.end();
    writer.take(writer.ready())
}

/// Compresses any bytes into frames with correct checksums.
#[must_use]
pub fn frames(content: &[u8]) -> Bytes {
    let mut writer = FrameWriter::default();
    writer.push(content);
    writer.finish();
    writer.take(writer.ready())
}

/// Compresses one block of at most 64 KiB.
#[must_use]
pub fn compress(content: &[u8]) -> Vec<u8> {
    block::compress(content)
}

/// Decompresses one block; `None` if it is invalid.
#[must_use]
pub fn decompress(compressed: &[u8]) -> Option<Vec<u8>> {
    block::decompress(compressed)
}
