//! Reads the content of an encrypted file at any offset. [`pieces`](super::pieces) has the layout.
//!
//! Content without a valid piece is reported as damaged, and is never returned. Zeros after the last valid piece are
//! preallocated space. Any other bytes there are an incomplete write, and count as damaged content.
//!
//! Cost: there is no table of pages. A sequential read decrypts each page once. Any other read first searches for its
//! page: it reads a few pages if the appends had similar sizes, and at most three times as many as a binary search.

use super::encryption::FileKey;
use super::pieces::{self, Boundary, PAGE_BYTES, Piece};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, PoisonError};

/// Each of this many steps of a search halves the range, in case the estimates are bad.
const STEPS_PER_BISECTION: u32 = 3;

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Filled {
    /// This many bytes were read; 0 at the end of the content.
    Valid(usize),
    /// This many of the wanted bytes are lost. Nothing was read.
    Damaged(usize),
}

#[derive(Debug)]
pub(super) struct Decryptor {
    file: Arc<File>,
    key: FileKey,
    /// The end of the last valid piece.
    end: Boundary,
    /// The length of the incomplete write after `end`.
    damaged_bytes: u64,
    /// The page that was read last.
    last: Mutex<Option<Page>>,
}

/// A page with at least one valid piece.
#[derive(Debug)]
struct Page {
    number: u64,
    /// The offsets for which this page has the content, or the next valid piece.
    content: Range<u64>,
    pieces: Vec<Piece>,
}

impl Decryptor {
    /// Reads a file whose end is known.
    pub(super) fn new(file: Arc<File>, key: FileKey, end: Boundary) -> Self {
        Self { file, key, end, damaged_bytes: 0, last: Mutex::default() }
    }

    /// Finds the end of a file, from its last page backwards.
    pub(super) fn open(file: Arc<File>, key: FileKey) -> io::Result<Self> {
        let page_count = file.metadata()?.len().div_ceil(PAGE_BYTES as u64);
        let mut end = Boundary::START;
        let mut used_end = 0;

        for number in (0..page_count).rev() {
            let page_offset = number * PAGE_BYTES as u64;
            let page = read_page(&file, number)?;
            let used_bytes = pieces::used_bytes(&page);
            if used_bytes > 0 {
                used_end = used_end.max(page_offset + used_bytes as u64);
            }

            if let Some(last) = pieces::decrypt_page(&key, &page, page_offset).last() {
                end = last.end;
                break;
            }
        }

        let damaged_bytes = used_end.saturating_sub(end.stored);
        Ok(Self { damaged_bytes, ..Self::new(file, key, end) })
    }

    pub(super) const fn key(&self) -> &FileKey {
        &self.key
    }

    /// The length of the content.
    pub(super) const fn bytes(&self) -> u64 {
        self.end.content + self.damaged_bytes
    }

    /// Reads at most to the end of a piece, or of the damage.
    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<Filled> {
        if offset >= self.bytes() {
            return Ok(Filled::Valid(0));
        }

        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if !last.as_ref().is_some_and(|page| page.content.contains(&offset)) {
            *last = self.search(offset, last.as_ref())?;
        }

        let piece = last.iter().flat_map(|page| &page.pieces).find(|piece| piece.end.content > offset);
        let Some(piece) = piece.filter(|piece| piece.offset <= offset) else {
            let damage_end = piece.map_or(self.bytes(), |next| next.offset);
            return Ok(Filled::Damaged(bytes.len().min((damage_end - offset) as usize)));
        };

        let content = &piece.content[(offset - piece.offset) as usize..];
        let count = bytes.len().min(content.len());
        bytes[..count].copy_from_slice(&content[..count]);
        Ok(Filled::Valid(count))
    }

    /// The end of the valid piece that ends exactly at this offset of the content, if there is one.
    pub(super) fn boundary(&self, offset: u64) -> io::Result<Option<Boundary>> {
        let Some(last_byte) = offset.checked_sub(1) else { return Ok(Some(Boundary::START)) };
        let page = self.search(last_byte, None)?;
        let mut ends = page.iter().flat_map(|page| &page.pieces).map(|piece| piece.end);
        Ok(ends.find(|end| end.content == offset))
    }

    /// The first page with valid content at or after an offset. The search begins after `previous`, if it can.
    fn search(&self, offset: u64, previous: Option<&Page>) -> io::Result<Option<Page>> {
        if offset >= self.end.content {
            return Ok(None);
        }

        // The pages that remain, and their content.
        let mut pages = 0..self.end.stored.div_ceil(PAGE_BYTES as u64);
        let mut content = 0..self.end.content;
        if let Some(previous) = previous.filter(|page| page.content.end <= offset) {
            pages.start = previous.number + 1;
            content.start = previous.content.end;
        }

        let mut after_damage = None;
        let mut step = 0;
        while !pages.is_empty() {
            step += 1;
            let page_count = pages.end - pages.start;
            let skipped = if step % STEPS_PER_BISECTION == 0 {
                page_count / 2
            } else {
                page_count * (offset - content.start) / (content.end - content.start)
            };
            let guess = pages.start + skipped;

            match self.first_valid_page(guess..pages.end)? {
                None => pages.end = guess,
                Some(page) if page.content.contains(&offset) => return Ok(Some(page)),
                Some(page) if page.content.end <= offset => {
                    pages.start = page.number + 1;
                    content.start = page.content.end;
                }
                Some(page) => {
                    pages.end = guess;
                    content.end = page.content.start;
                    after_damage = Some(Page { content: offset..page.content.end, ..page });
                }
            }
        }
        Ok(after_damage)
    }

    fn first_valid_page(&self, numbers: Range<u64>) -> io::Result<Option<Page>> {
        for number in numbers {
            let page = read_page(&self.file, number)?;
            let pieces = pieces::decrypt_page(&self.key, &page, number * PAGE_BYTES as u64);
            if let (Some(first), Some(last)) = (pieces.first(), pieces.last()) {
                return Ok(Some(Page { number, content: first.offset..last.end.content, pieces }));
            }
        }
        Ok(None)
    }
}

/// Reads a page. The last one of a file can be shorter.
fn read_page(file: &File, number: u64) -> io::Result<Vec<u8>> {
    let mut page = vec![0; PAGE_BYTES];
    let mut filled = 0;
    while filled < PAGE_BYTES {
        match file.read_at(&mut page[filled..], number * PAGE_BYTES as u64 + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    page.truncate(filled);
    Ok(page)
}
