//! The messages of a log by sequence, packed: about two bytes for each message.
//!
//! ```text
//!  sequence / 512 ─► packed: slot, subject, sizes, time          open: the last messages, up to 128, not packed yet
//! ```
//!
//! Messages arrive in order and are removed in any order. Open messages are packed into their chunk in groups. A chunk
//! is packed again when half of its messages were removed.
//!
//! Limits: a chunk takes about 150 bytes in addition to its messages. An open message takes 32 bytes.

use crate::packed::{Packed, ROWS_MAX};
use cloudlysis_machine::time::Wall;
use std::collections::BTreeMap;

const CHUNK: u64 = ROWS_MAX as u64;
const OPEN_MAX: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    /// The number of its subject in [`Subjects`](super::subjects::Subjects). In a run, the length of its subject.
    pub(super) subject: u32,
    pub(super) header_bytes: u32,
    pub(super) payload_bytes: u32,
    pub(super) stored_at: Wall,
}

/// The slot of a message in its chunk, and the fields of its [`Entry`].
type Row = [u64; 5];
type Chunk = Packed<5>;
/// The column of the slot; its values ascend.
const SLOT: usize = 0;

fn row(seq: u64, entry: Entry) -> Row {
    let Entry { subject, header_bytes, payload_bytes, stored_at } = entry;
    [seq % CHUNK, subject.into(), header_bytes.into(), payload_bytes.into(), stored_at.as_ms()]
}

const fn parsed(chunk_index: u64, row: Row) -> (u64, Entry) {
    let [slot, subject, header_bytes, payload_bytes, stored_at_ms] = row;
    let entry = Entry {
        subject: subject as u32,
        header_bytes: header_bytes as u32,
        payload_bytes: payload_bytes as u32,
        stored_at: Wall::from_ms(stored_at_ms),
    };
    (chunk_index * CHUNK + slot, entry)
}

#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    chunks: BTreeMap<u64, Chunk>,
    /// The newest messages, not packed yet. They belong to one chunk.
    open: Vec<(u64, Entry)>,
    len: usize,
}

/// The entries of a chunk that were not removed, from this row on.
fn entries(chunk_index: u64, chunk: &Chunk, from: usize) -> impl DoubleEndedIterator<Item = (u64, Entry)> {
    chunk.remaining_in(from..chunk.len()).map(move |row| parsed(chunk_index, chunk.row(row)))
}

/// The row of a sequence in its chunk.
fn find(chunk: &Chunk, seq: u64) -> Option<usize> {
    let row = chunk.first_from(SLOT, seq % CHUNK);
    (chunk.has(row) && chunk.number(row, SLOT) == seq % CHUNK).then_some(row)
}

impl Entries {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    fn find_open(&self, seq: u64) -> Option<usize> {
        self.open.binary_search_by_key(&seq, |(open_seq, _)| *open_seq).ok()
    }

    pub(super) fn get(&self, seq: u64) -> Option<Entry> {
        if self.open.first().is_some_and(|(first, _)| *first <= seq) {
            return self.find_open(seq).map(|index| self.open[index].1);
        }
        let chunk = self.chunks.get(&(seq / CHUNK))?;
        find(chunk, seq).map(|row| parsed(0, chunk.row(row)).1)
    }

    pub(super) fn range(&self, from: u64) -> impl DoubleEndedIterator<Item = (u64, Entry)> {
        let chunk_index = from / CHUNK;
        let in_first_chunk = self
            .chunks
            .get(&chunk_index)
            .into_iter()
            .flat_map(move |chunk| entries(chunk_index, chunk, chunk.first_from(SLOT, from % CHUNK)));
        let later_chunks = self.chunks.range(chunk_index + 1..);
        let in_later_chunks = later_chunks.flat_map(|(chunk_index, chunk)| entries(*chunk_index, chunk, 0));
        let first_open = self.open.partition_point(|(seq, _)| *seq < from);

        in_first_chunk.chain(in_later_chunks).chain(self.open[first_open..].iter().copied())
    }

    /// Appends an entry.
    pub(super) fn push(&mut self, seq: u64, entry: Entry) {
        debug_assert!(self.range(0).next_back().is_none_or(|(last, _)| last < seq));
        let is_next_chunk = self.open.first().is_some_and(|(first, _)| first / CHUNK != seq / CHUNK);
        if is_next_chunk || self.open.len() == OPEN_MAX {
            self.pack();
        }
        self.open.push((seq, entry));
        self.len += 1;
    }

    /// Adds entries in ascending order, and packs them at once. There must be no open ones.
    pub(super) fn insert(&mut self, entries: &[(u64, Entry)]) {
        debug_assert!(self.open.is_empty());
        for group in entries.chunk_by(|(one, _), (other, _)| one / CHUNK == other / CHUNK) {
            self.open.extend_from_slice(group);
            self.pack();
        }

        // The memory of the open entries is released, because a run gets no further ones.
        self.open = Vec::new();
        self.len += entries.len();
    }

    /// Moves the open entries into their chunk.
    fn pack(&mut self) {
        let Some((first, _)) = self.open.first() else { return };
        let chunk_index = first / CHUNK;
        let mut rows = self.chunks.get(&chunk_index).map_or_else(Vec::new, Chunk::unpacked);
        rows.extend(self.open.drain(..).map(|(seq, entry)| row(seq, entry)));
        rows.sort_by_key(|row| row[SLOT]);
        self.chunks.insert(chunk_index, Chunk::new(&rows));
    }

    pub(super) fn remove(&mut self, seq: u64) -> Option<Entry> {
        let removed = match self.find_open(seq) {
            Some(index) => self.open.remove(index).1,
            None => self.remove_packed(seq)?,
        };
        self.len -= 1;

        // An empty list releases its memory.
        if self.open.is_empty() {
            self.open = Vec::new();
        }
        Some(removed)
    }

    fn remove_packed(&mut self, seq: u64) -> Option<Entry> {
        let chunk = self.chunks.get_mut(&(seq / CHUNK))?;
        let row = find(chunk, seq)?;
        let removed = parsed(0, chunk.row(row)).1;
        chunk.remove(row);
        if chunk.remaining() == 0 {
            self.chunks.remove(&(seq / CHUNK));
        } else if chunk.should_repack() {
            *chunk = Chunk::new(&chunk.unpacked());
        }
        Some(removed)
    }

    /// Heap memory in bytes, without the overhead of the tree.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let chunk = |chunk: &Chunk| size_of::<(u64, Chunk)>() + chunk.heap_bytes();
        let packed: usize = self.chunks.values().map(chunk).sum();
        packed + self.open.capacity() * size_of::<(u64, Entry)>()
    }
}
