//! The layout of an encrypted file: its content is stored in pieces, each encrypted and authenticated on its own.
//!
//! ```text
//! file   header │ piece │ piece ┃ piece ┃ piece │ piece │ piece ┃ …            ┃ = a page begins
//! piece  offset in the content 4 │ content bytes 2 │ nonce 12 │ encrypted content │ tag 16
//! ```
//!
//! - INV: an append only adds pieces, and never changes a stored byte. So a power cut cannot damage synced content.
//! - INV: no piece crosses the end of a page. So a page can be read without any other, and damage stays local.
//! - INV: no nonce is used twice with a key. Each file has its own key. Each [`Encryptor`] counts up from 96 random bits,
//!   also over failed writes. Nonces do not depend on positions, which are used again after a file was truncated.
//! - The tag covers the offset, so a piece is valid only for its own place in its own file.
//!
//! Limits: the content is below 4 GiB. Each append and each page costs [`OVERHEAD_BYTES`]. The sizes of appends are visible.

use super::encryption::{self, FileKey};
use super::format::{self, ENCRYPTION_HEADER_BYTES};
use ring::aead::{Aad, NONCE_LEN, Nonce};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub(super) const PAGE_BYTES: usize = 4 << 10;
/// The length of the offset and the size of a piece.
const PLACE_BYTES: usize = 6;
const HEADER_BYTES: usize = PLACE_BYTES + NONCE_LEN;
const TAG_BYTES: usize = 16;
/// The length of a piece without its content.
pub(super) const OVERHEAD_BYTES: usize = HEADER_BYTES + TAG_BYTES;
/// A large append is written in steps of about this size.
const WRITE_BYTES: usize = 1 << 20;

/// A place between two pieces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Boundary {
    /// The offset in the content.
    pub(super) content: u64,
    /// The offset in the file.
    pub(super) stored: u64,
}

impl Boundary {
    /// The place before the first piece.
    pub(super) const START: Self = Self { content: 0, stored: ENCRYPTION_HEADER_BYTES as u64 };
}

/// Writes the pieces of one file.
#[derive(Debug)]
pub(super) struct Encryptor {
    key: FileKey,
    /// The low 96 bits are the last nonce.
    counter: u128,
}

impl Encryptor {
    pub(super) fn new(key: FileKey) -> io::Result<Self> {
        Ok(Self { key, counter: u128::from_le_bytes(encryption::random()?) })
    }

    pub(super) const fn key(&self) -> &FileKey {
        &self.key
    }

    /// Writes content at a boundary, and returns its end. The layout depends only on the boundary and the length.
    pub(super) fn write(
        &mut self,
        file: &File,
        mut at: Boundary,
        mut content: &[u8],
    ) -> io::Result<Boundary> {
        let mut stored = Vec::with_capacity(content.len().min(WRITE_BYTES) + PAGE_BYTES);
        while !content.is_empty() {
            let page_rest = PAGE_BYTES - (at.stored as usize + stored.len()) % PAGE_BYTES;
            if page_rest <= OVERHEAD_BYTES {
                stored.resize(stored.len() + page_rest, 0);
                continue;
            }

            let (piece, rest) = content.split_at(content.len().min(page_rest - OVERHEAD_BYTES));
            self.add_piece(&mut stored, at.content, piece)?;
            at.content += piece.len() as u64;
            content = rest;

            if content.is_empty() || stored.len() >= WRITE_BYTES {
                file.write_all_at(&stored, at.stored)?;
                at.stored += stored.len() as u64;
                stored.clear();
            }
        }
        Ok(at)
    }

    fn add_piece(&mut self, stored: &mut Vec<u8>, offset: u64, content: &[u8]) -> io::Result<()> {
        let offset = u32::try_from(offset).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let mut place = [0; PLACE_BYTES];
        place[..4].copy_from_slice(&offset.to_le_bytes());
        place[4..].copy_from_slice(&(content.len() as u16).to_le_bytes());

        let nonce = self.next_nonce();
        stored.extend_from_slice(&place);
        stored.extend_from_slice(nonce.as_ref());

        let start = stored.len();
        stored.extend_from_slice(content);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(place), &mut stored[start..]);
        let tag = tag.unwrap_or_else(|_| unreachable!("a piece is far below the limit of the cipher"));
        stored.extend_from_slice(tag.as_ref());
        Ok(())
    }

    fn next_nonce(&mut self) -> Nonce {
        self.counter = self.counter.wrapping_add(1);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&self.counter.to_le_bytes()[..NONCE_LEN]);
        Nonce::assume_unique_for_key(nonce)
    }
}

/// A piece whose tag is valid.
#[derive(Debug)]
pub(super) struct Piece {
    /// The offset in the content of the file.
    pub(super) offset: u64,
    pub(super) content: Vec<u8>,
    pub(super) end: Boundary,
    #[cfg(test)]
    pub(super) nonce: [u8; NONCE_LEN],
}

/// The valid pieces of a page that begins at `page_offset` in its file.
pub(super) fn decrypt_page(key: &FileKey, page: &[u8], page_offset: u64) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut start = if page_offset == 0 { ENCRYPTION_HEADER_BYTES } else { 0 };

    // No piece begins in the zeros at the end.
    let used_bytes = used_bytes(page);
    while start < used_bytes {
        match decrypt_piece(key, &page[start..], page_offset + start as u64) {
            Some(piece) => {
                start += OVERHEAD_BYTES + piece.content.len();
                pieces.push(piece);
            }
            // The pieces after damage are needed too: they can prove that the damaged one was synced.
            None => start += 1,
        }
    }
    pieces
}

/// The length of a page without the zeros at its end.
pub(super) fn used_bytes(page: &[u8]) -> usize {
    page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// The piece at the beginning of `bytes`, which are at `stored_offset` in their file.
fn decrypt_piece(key: &FileKey, bytes: &[u8], stored_offset: u64) -> Option<Piece> {
    let (place, rest) = bytes.split_first_chunk::<PLACE_BYTES>()?;
    let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>()?;
    let offset = u64::from(format::number(place, 0));
    let content_bytes = usize::from(u16::from_le_bytes([place[4], place[5]]));

    // This spares the cipher almost all places that are not the beginning of a piece.
    if content_bytes == 0 || offset > stored_offset {
        return None;
    }

    let mut content = rest.get(..content_bytes + TAG_BYTES)?.to_vec();
    key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(place), &mut content).ok()?;
    content.truncate(content_bytes);

    let end = Boundary {
        content: offset + content_bytes as u64,
        stored: stored_offset + (OVERHEAD_BYTES + content_bytes) as u64,
    };
    Some(Piece {
        offset,
        content,
        end,
        #[cfg(test)]
        nonce: *nonce,
    })
}
