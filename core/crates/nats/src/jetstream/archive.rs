//! Archives of streams, in the format of the original server since version 2.15. So an archive can be restored by this
//! server and by the original one.
//!
//! ```text
//!  archive   NATSARC1, entries                        in S2 frames: see [`frames`]
//!  entry     name length │ time │ sequence │ header bytes │ payload bytes │ name │ headers, payload     numbers are varints
//!
//!  state.json        the state of the stream when the snapshot started
//!  consumers/<name>  configuration and state: see [`consumers`]; `state.json` says how many there are
//!  <subject>         a message; sequences ascend
//!  (empty name)      the end; an archive without it is incomplete
//! ```
//!
//! An archive is written and read once, from start to end, in pieces. The writer buffers what was not taken yet. The
//! reader buffers incomplete frames and entries. Both check everything that they receive. The format is documented in
//! the ADR "Stream Backup and Restore V2" of the original server.

use bytes::{Buf, Bytes, BytesMut};
use frames::{FrameReader, FrameWriter};

mod block;
mod checksum;
pub(super) mod consumers;
mod frames;
#[cfg(test)]
mod tests;
pub mod whole;

pub(super) use frames::ArchiveError;

const MAGIC: &[u8] = b"NATSARC1";
/// The name of the first entry.
pub(super) const STATE: &str = "state.json";
/// The prefix of the names of consumer entries.
pub(super) const CONSUMER: &str = "consumers/";
/// Maximum length of an entry's name, in bytes.
const NAME_BYTES_MAX: usize = 64 << 10;

/// An entry without its body.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Head {
    /// The subject of a message, or the name of another entry.
    pub(super) name: String,
    pub(super) timestamp_ns: i64,
    /// The sequence of a message; 0 for other entries.
    pub(super) seq: u64,
    pub(super) header_bytes: usize,
    pub(super) payload_bytes: usize,
}

impl Head {
    pub(super) const fn body_bytes(&self) -> usize {
        self.header_bytes + self.payload_bytes
    }

    /// Whether this entry marks the end of the archive.
    pub(super) fn is_end(&self) -> bool {
        *self == Self::default()
    }
}

/// Writes an archive.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Writer {
    frames: FrameWriter,
}

impl Writer {
    pub(super) fn new() -> Self {
        let mut frames = FrameWriter::default();
        frames.push(MAGIC);
        Self { frames }
    }

    /// Appends an entry.
    pub(super) fn add(&mut self, name: &str, timestamp_ns: i64, seq: u64, headers: &[u8], payload: &[u8]) {
        // Zigzag encoding: the sign is in the lowest bit.
        let timestamp = (timestamp_ns << 1 ^ timestamp_ns >> 63).cast_unsigned();
        for number in [name.len() as u64, timestamp, seq, headers.len() as u64, payload.len() as u64] {
            self.varint(number);
        }
        for part in [name.as_bytes(), headers, payload] {
            self.frames.push(part);
        }
    }

    /// Writes the end of the archive.
    pub(super) fn end(&mut self) {
        self.add("", 0, 0, &[], &[]);
        self.frames.finish();
    }

    /// The number of bytes that can be taken.
    pub(super) fn ready(&self) -> usize {
        self.frames.ready()
    }

    /// Takes the next bytes, at most [`ready`](Self::ready).
    pub(super) fn take(&mut self, bytes: usize) -> Bytes {
        self.frames.take(bytes)
    }

    /// Writes a number in groups of seven bits, the lowest first. The high bit of a byte says that another one follows.
    fn varint(&mut self, mut number: u64) {
        let mut bytes = [0; 10];
        let mut len = 1;
        while number > 0x7f {
            bytes[len - 1] = (number & 0x7f) as u8 | 0x80;
            number >>= 7;
            len += 1;
        }
        bytes[len - 1] = (number & 0x7f) as u8;
        self.frames.push(&bytes[..len]);
    }
}

/// Reads an archive.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Reader {
    frames: FrameReader,
    /// Data that was decompressed and not parsed yet.
    unpacked: BytesMut,
    has_magic: bool,
    /// The head of the entry whose body comes next.
    head: Option<Head>,
}

impl Reader {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.frames.push(bytes);
    }

    /// The head of the next entry; `None` if more data is needed.
    pub(super) fn head(&mut self) -> Result<Option<&Head>, ArchiveError> {
        while self.head.is_none() {
            if !self.has_magic {
                if self.unpacked.len() >= MAGIC.len() {
                    if !self.unpacked.starts_with(MAGIC) {
                        return Err(ArchiveError::OtherKind);
                    }
                    self.unpacked.advance(MAGIC.len());
                    self.has_magic = true;
                    continue;
                }
            } else if let Some((head, bytes)) = parse(&self.unpacked)? {
                self.unpacked.advance(bytes);
                self.head = Some(head);
                continue;
            }

            if !self.unpack()? {
                return Ok(None);
            }
        }
        Ok(self.head.as_ref())
    }

    /// The entry whose head was read, with its body; `None` if more data is needed.
    pub(super) fn entry(&mut self) -> Result<Option<(Head, Bytes)>, ArchiveError> {
        let Some(bytes) = self.head.as_ref().map(Head::body_bytes) else { return Ok(None) };
        while self.unpacked.len() < bytes {
            if !self.unpack()? {
                return Ok(None);
            }
        }
        // The body is copied, so that a stored message does not keep the memory of its neighbours.
        let body = Bytes::copy_from_slice(&self.unpacked[..bytes]);
        self.unpacked.advance(bytes);
        Ok(self.head.take().map(|head| (head, body)))
    }

    /// The error for an archive that ends too early.
    pub(super) fn end_error(&self) -> ArchiveError {
        let between_entries =
            self.head.is_none() && self.unpacked.is_empty() && self.frames.is_between_frames();
        if between_entries { ArchiveError::TooShort } else { ArchiveError::Invalid }
    }

    /// Decompresses the next frame. Returns whether there was one.
    fn unpack(&mut self) -> Result<bool, ArchiveError> {
        let Some(frame) = self.frames.next()? else { return Ok(false) };
        self.unpacked.extend_from_slice(&frame);
        Ok(true)
    }
}

/// Parses the head of an entry. Returns it with its length, or `None` if it is incomplete.
fn parse(input: &[u8]) -> Result<Option<(Head, usize)>, ArchiveError> {
    let mut rest = input;
    let mut numbers = [0; 5];
    for number in &mut numbers {
        let Some((value, tail)) = varint(rest)? else { return Ok(None) };
        *number = value;
        rest = tail;
    }

    let [name_bytes, timestamp, seq, header_bytes, payload_bytes] = numbers;

    // The sizes are bounded so that their sum cannot overflow.
    let bytes = |number: u64| usize::try_from(number).ok().filter(|bytes| *bytes <= usize::MAX >> 2);
    let name_bytes =
        bytes(name_bytes).filter(|bytes| *bytes <= NAME_BYTES_MAX).ok_or(ArchiveError::Invalid)?;
    let header_bytes = bytes(header_bytes).ok_or(ArchiveError::Invalid)?;
    let payload_bytes = bytes(payload_bytes).ok_or(ArchiveError::Invalid)?;

    let Some((name, rest)) = rest.split_at_checked(name_bytes) else { return Ok(None) };
    let name = std::str::from_utf8(name).map_err(|_| ArchiveError::Invalid)?.to_owned();

    // The timestamp has a zigzag encoding: the lowest bit is the sign.
    let timestamp_ns = (timestamp >> 1).cast_signed() ^ -(timestamp & 1).cast_signed();
    Ok(Some((Head { name, timestamp_ns, seq, header_bytes, payload_bytes }, input.len() - rest.len())))
}

/// Parses a varint: seven bits in each byte, lowest first. Returns the number and the rest, or `None` if it is incomplete.
fn varint(bytes: &[u8]) -> Result<Option<(u64, &[u8])>, ArchiveError> {
    let mut number = 0;
    for (index, byte) in bytes.iter().enumerate() {
        let bits = u64::from(byte & 0x7f);

        // Nine bytes hold 63 bits, so the tenth may have only one.
        if index > 9 || (index == 9 && bits > 1) {
            return Err(ArchiveError::Invalid);
        }
        number |= bits << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((number, &bytes[index + 1..])));
        }
    }
    Ok(None)
}
