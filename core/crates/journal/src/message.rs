//! A message of a journal.
//!
//! ```text
//! message   format 1 │ hash 16 │ kind 1 │ flags 1 │ term 8 │ writer 8 │ previous hash 16 │ zstd frame
//! ```
//!
//! The hash covers everything behind it. The frame has a piece of the [encoded writes](cloudlysis_machine::store::encoding) of
//! an entry, and is left out if there are none. The flags say whether the piece is the first and the last one of its entry.
//!
//! A new kind or table needs a new format, because a follower must not claim what it cannot read. For a new format of a row, see
//! [`ROW_FORMAT`](crate::members::ROW_FORMAT).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::cell::RefCell;
use thiserror::Error;
use zstd::bulk::Compressor;

/// The highest format that this release reads. A message has the lowest one that knows its kind.
pub const FORMAT: u8 = 2;
/// The most bytes of a piece, before compression. NATS servers allow messages of 1 MiB.
pub const PIECE_BYTES_MAX: usize = 256 << 10;

const HASH_BYTES: usize = 16;
const FIRST: u8 = 1;
const LAST: u8 = 2;
const LEVEL: i32 = 1;
const SKIPPABLE_FRAME: u32 = 0x184D_2A50;

// Creating a compressor takes longer than compressing a small turn. The results do not depend on earlier turns.
thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(LEVEL).expect("a valid level"));
}

/// A random number that identifies one run of a program.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ProcessId(pub u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hash([u8; HASH_BYTES]);

impl Hash {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(*Sha256::digest(bytes).first_chunk().expect("SHA-256 has 32 bytes"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The writer is the owner from now on.
    Claim = 1,
    /// The partition has no owner from now on.
    Release = 2,
    /// The writes of a turn. An idle owner appends empty ones.
    Turn = 3,
    /// The messages from here to the next `CopyEnd` give the whole store.
    CopyBegin = 4,
    /// The next rows of the store, in the order of tables and keys.
    CopyRows = 5,
    CopyEnd = 6,
    /// The writes of a [split](crate::split), and a release.
    Split = 7,
}

impl Kind {
    const ALL: [Self; 7] =
        [Self::Claim, Self::Release, Self::Turn, Self::CopyBegin, Self::CopyRows, Self::CopyEnd, Self::Split];

    #[must_use]
    pub const fn format(self) -> u8 {
        match self {
            Self::Claim | Self::Release | Self::Turn | Self::CopyBegin | Self::CopyRows | Self::CopyEnd => 1,
            Self::Split => 2,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub kind: Kind,
    pub is_first: bool,
    pub is_last: bool,
    /// The number of claims so far.
    pub term: u64,
    pub writer: ProcessId,
    /// The hash of the message before it.
    pub previous: Hash,
    pub piece: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    #[error("has format {0}, which only a later release can read")]
    LaterFormat(u8),
    #[error("is damaged")]
    Damaged,
}

impl Message {
    /// The stored bytes, and their hash.
    #[must_use]
    pub fn encode(&self) -> (Bytes, Hash) {
        self.encode_padded(0)
    }

    /// The same with this many zeros, in a skippable frame of zstd. Every release ignores them.
    pub(crate) fn encode_padded(&self, zeros: usize) -> (Bytes, Hash) {
        let flags = (u8::from(self.is_first) * FIRST) | (u8::from(self.is_last) * LAST);

        let mut bytes = vec![self.kind.format()];
        bytes.extend([0; HASH_BYTES]);
        bytes.extend([self.kind as u8, flags]);
        bytes.extend(self.term.to_be_bytes());
        bytes.extend(self.writer.0.to_be_bytes());
        bytes.extend(self.previous.0);
        if !self.piece.is_empty() {
            let frame = COMPRESSOR.with_borrow_mut(|compressor| compressor.compress(&self.piece));
            bytes.extend(frame.expect("the buffer is large enough"));
        }
        if zeros > 0 {
            bytes.extend(SKIPPABLE_FRAME.to_le_bytes());
            bytes.extend(u32::try_from(zeros).expect("not more than a piece").to_le_bytes());
            bytes.resize(bytes.len() + zeros, 0);
        }

        let hash = Hash::of(&bytes[1 + HASH_BYTES..]);
        bytes[1..=HASH_BYTES].copy_from_slice(&hash.0);
        (bytes.into(), hash)
    }

    /// Reads a stored message, and returns it with its hash.
    ///
    /// # Errors
    /// If it is damaged, or of a later release.
    pub fn decode(mut bytes: &[u8]) -> Result<(Self, Hash), DecodeError> {
        let [format] = take(&mut bytes)?;
        let hash = Hash(take(&mut bytes)?);
        if format == 0 || hash != Hash::of(bytes) {
            return Err(DecodeError::Damaged);
        }
        if format > FORMAT {
            return Err(DecodeError::LaterFormat(format));
        }

        let [kind, flags] = take(&mut bytes)?;
        let kind = Kind::ALL.into_iter().find(|known| *known as u8 == kind && known.format() == format);
        let message = Self {
            kind: kind.ok_or(DecodeError::Damaged)?,
            is_first: flags & FIRST != 0,
            is_last: flags & LAST != 0,
            term: u64::from_be_bytes(take(&mut bytes)?),
            writer: ProcessId(u64::from_be_bytes(take(&mut bytes)?)),
            previous: Hash(take(&mut bytes)?),
            piece: decompress(bytes).ok_or(DecodeError::Damaged)?,
        };
        Ok((message, hash))
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let (taken, rest) = bytes.split_first_chunk().ok_or(DecodeError::Damaged)?;
    *bytes = rest;
    Ok(*taken)
}

fn decompress(frame: &[u8]) -> Option<Vec<u8>> {
    if frame.is_empty() {
        return Some(Vec::new());
    }

    let bytes = zstd::zstd_safe::get_frame_content_size(frame).ok()??;
    let bytes = usize::try_from(bytes).ok().filter(|bytes| *bytes <= PIECE_BYTES_MAX)?;
    zstd::bulk::decompress(frame, bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn message(kind: Kind, piece: Vec<u8>) -> Message {
        Message {
            kind,
            is_first: true,
            is_last: false,
            term: 2,
            writer: ProcessId(7),
            previous: Hash([9; 16]),
            piece,
        }
    }

    #[test]
    fn padding_is_no_part_of_a_message() {
        let turn = message(Kind::Turn, Vec::new());
        let (bytes, hash) = turn.encode_padded(PIECE_BYTES_MAX);

        assert!(bytes.len() > PIECE_BYTES_MAX);
        assert_eq!(Message::decode(&bytes), Ok((turn, hash)));
    }

    #[test]
    fn the_format_never_changes() {
        let (bytes, _) = message(Kind::Release, Vec::new()).encode();
        let fields = [&[2, 1][..], &2_u64.to_be_bytes(), &7_u64.to_be_bytes(), &[9; 16]].concat();
        assert_eq!(bytes, [&[1], &Sha256::digest(&fields)[..16], &fields].concat());

        let later = [&[FORMAT + 1], &bytes[1..]].concat();
        assert_eq!(Message::decode(&later), Err(DecodeError::LaterFormat(FORMAT + 1)));
    }

    proptest! {
        #[test]
        fn a_message_is_read_back_and_no_changed_one_is_accepted(
            kind in proptest::sample::select(&Kind::ALL[..]),
            piece in vec(any::<u8>(), 0..300),
            at: prop::sample::Index,
            change in 1..=u8::MAX,
        ) {
            let message = message(kind, piece);
            let (bytes, hash) = message.encode();
            assert_eq!(Message::decode(&bytes), Ok((message, hash)));

            let mut changed = bytes.to_vec();
            *at.get_mut(&mut changed) ^= change;
            assert!(Message::decode(&changed).is_err());
            assert!(Message::decode(&bytes[..at.index(bytes.len())]).is_err());
        }

        #[test]
        fn no_bytes_with_a_correct_hash_cause_a_panic(format in 1..=FORMAT, fields in vec(0..8_u8, 0..80)) {
            drop(Message::decode(&[&[format][..], &Hash::of(&fields).0, &fields].concat()));
        }
    }
}
