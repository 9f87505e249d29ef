//! The cache of the log: the last written records and the last read chunks, each with a size limit.
//!
//! - The record of a commit is cached without a copy, because consumers mostly read messages that were just stored.
//! - A cache miss reads the requested value. If the read continues an earlier one, it reads more, for sequential
//!   readers.
//! - [`Pins`] keep the bytes in memory that a transaction returned.

use super::bulk::LogPosition;
use super::format::Position;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum distance to an earlier read for a read that counts as sequential. Messages of other streams lie in
/// between.
const GAP_BYTES: u32 = 64 << 10;
/// The size of a sequential read.
const READ_AHEAD_BYTES: u32 = 128 << 10;
/// The minimum size of any other read.
const READ_BYTES: u32 = 4 << 10;

/// Bytes of the log, shared without copies.
pub(super) type Bytes = Arc<Vec<u8>>;

#[derive(Debug)]
struct Chunk {
    bytes: Bytes,
    /// Whether the chunk was used since the last pass of the clock algorithm.
    used: Cell<bool>,
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Cache {
    /// Records of commits, oldest first, in ascending order of position.
    written: VecDeque<(Position, Bytes)>,
    written_bytes: usize,
    written_bytes_max: usize,
    /// The chunks that were read, by their position.
    chunks: BTreeMap<Position, Chunk>,
    /// The same chunks, in the order in which they can be removed.
    clock: VecDeque<Position>,
    chunk_bytes: usize,
    chunk_bytes_max: usize,
}

impl Cache {
    pub(super) fn new(written_bytes_max: usize, chunk_bytes_max: usize) -> Self {
        Self {
            written: VecDeque::new(),
            written_bytes: 0,
            written_bytes_max,
            chunks: BTreeMap::new(),
            clock: VecDeque::new(),
            chunk_bytes: 0,
            chunk_bytes_max,
        }
    }

    /// Adds the record of a commit.
    pub(super) fn insert_written(&mut self, at: Position, record: Vec<u8>) {
        self.written_bytes += record.capacity();
        self.written.push_back((at, Arc::new(record)));
        while self.written_bytes > self.written_bytes_max
            && let Some((_, removed)) = self.written.pop_front()
        {
            self.written_bytes -= removed.capacity();
        }
    }

    /// The cached bytes that contain a value, and the offset of the value in them.
    pub(super) fn get(&self, place: LogPosition) -> Option<(Bytes, usize)> {
        let at = Position { segment: place.segment, offset: place.offset };
        let within = |begin: Position, bytes: &Bytes| {
            let start = (place.offset - begin.offset) as usize;
            (start + place.bytes as usize <= bytes.len()).then(|| (Arc::clone(bytes), start))
        };

        // First the written records: only the last one that begins at or before the value can contain it.
        if self.written.front().is_some_and(|(begin, _)| *begin <= at) {
            let next = self.written.partition_point(|(begin, _)| *begin <= at);
            let (begin, bytes) = &self.written[next - 1];
            if begin.segment == place.segment
                && let Some(found) = within(*begin, bytes)
            {
                return Some(found);
            }
        }

        // Then the chunks that were read, likewise.
        let (begin, chunk) = self.chunks.range(..=at).next_back()?;
        if begin.segment != place.segment {
            return None;
        }
        chunk.used.set(true);
        within(*begin, &chunk.bytes)
    }

    /// The number of bytes to read for a value that is not cached.
    pub(super) fn read_bytes(&self, place: LogPosition) -> u32 {
        let at = Position { segment: place.segment, offset: place.offset };
        let before = self.chunks.range(..=at).next_back();
        let is_sequential = before.is_some_and(|(begin, chunk)| {
            begin.segment == place.segment
                && place.offset.saturating_sub(begin.offset + chunk.bytes.len() as u32) <= GAP_BYTES
        });
        place.bytes.max(if is_sequential { READ_AHEAD_BYTES } else { READ_BYTES })
    }

    /// Adds bytes that were read from the log.
    pub(super) fn insert_read(&mut self, at: Position, bytes: &Bytes) {
        let end = Position { offset: at.offset + bytes.len() as u32, ..at };

        // The new chunk replaces one at the same position, and those that lie completely inside it.
        let covered: Vec<Position> = (self.chunks.range(at..end))
            .filter(|(begin, chunk)| **begin == at || begin.offset + chunk.bytes.len() as u32 <= end.offset)
            .map(|(begin, _)| *begin)
            .collect();
        for begin in covered {
            self.remove_chunk(begin);
        }

        self.chunk_bytes += bytes.capacity();
        self.chunks.insert(at, Chunk { bytes: Arc::clone(bytes), used: Cell::new(false) });
        self.clock.push_back(at);

        // The clock algorithm: a chunk that was used since its last turn gets a second chance.
        while self.chunk_bytes > self.chunk_bytes_max
            && let Some(begin) = self.clock.pop_front()
        {
            let Some(chunk) = self.chunks.get(&begin) else { continue };
            if chunk.used.take() {
                self.clock.push_back(begin);
            } else {
                self.remove_chunk(begin);
            }
        }
    }

    fn remove_chunk(&mut self, begin: Position) {
        if let Some(chunk) = self.chunks.remove(&begin) {
            self.chunk_bytes -= chunk.bytes.capacity();
        }

        // The clock still has the positions of removed chunks. They are dropped when they are the majority.
        if self.clock.len() > 2 * self.chunks.len() + 16 {
            self.clock.retain(|begin| self.chunks.contains_key(begin));
        }
    }

    /// Removes everything of a deleted segment.
    pub(super) fn remove_segment(&mut self, segment: u32) {
        let next_segment = Position { segment: segment + 1, offset: 0 };
        let chunks: Vec<Position> = self
            .chunks
            .range(Position { segment, offset: 0 }..next_segment)
            .map(|(begin, _)| *begin)
            .collect();
        for begin in chunks {
            self.remove_chunk(begin);
        }

        // Only the oldest segment is ever deleted, so its records are at the front.
        while self.written.front().is_some_and(|(begin, _)| *begin < next_segment)
            && let Some((_, removed)) = self.written.pop_front()
        {
            self.written_bytes -= removed.capacity();
        }
    }

    /// The size of the cached bytes.
    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.written_bytes + self.chunk_bytes
    }
}

const BUCKETS: usize = 28;
/// The size of the first bucket.
const BUCKET: usize = 8;

/// An append-only list that never moves its elements: an element can be borrowed while others are added.
#[derive(Debug, Default)]
pub(super) struct Pins {
    /// Each bucket is twice as large as the previous one.
    buckets: [OnceCell<Box<[OnceCell<Bytes>]>>; BUCKETS],
    len: Cell<usize>,
}

impl Pins {
    /// Keeps the bytes as long as this list exists, and borrows them.
    pub(super) fn pin(&self, bytes: Bytes) -> &[u8] {
        let index = self.len.get();
        self.len.set(index + 1);

        // Bucket `n` has `BUCKET × 2^n` slots, and the buckets before it have `BUCKET × (2^n − 1)` together.
        let bucket = (index / BUCKET + 1).ilog2();
        let slot = index - BUCKET * ((1 << bucket) - 1);
        let empty_bucket = || (0..BUCKET << bucket).map(|_| OnceCell::new()).collect();
        self.buckets[bucket as usize].get_or_init(empty_bucket)[slot].get_or_init(|| bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn place(segment: u32, offset: u32, bytes: u32) -> LogPosition {
        LogPosition { segment, offset, bytes }
    }

    const fn at(segment: u32, offset: u32) -> Position {
        Position { segment, offset }
    }

    #[test]
    fn pinned_bytes_do_not_move() {
        let pins = Pins::default();
        let pinned: Vec<&[u8]> =
            (0..1000_u32).map(|n| pins.pin(Arc::new(n.to_be_bytes().to_vec()))).collect();
        for (n, bytes) in pinned.iter().enumerate() {
            assert_eq!(*bytes, (n as u32).to_be_bytes());
        }
    }

    #[test]
    fn written_records_are_cached_until_newer_ones_replace_them() {
        let mut cache = Cache::new(250, 0);
        cache.insert_written(at(1, 100), vec![1; 100]);
        cache.insert_written(at(1, 200), vec![2; 100]);
        let (bytes, start) = cache.get(place(1, 210, 90)).expect("found");
        assert_eq!((bytes[start], start), (2, 10));
        assert!(cache.get(place(1, 99, 1)).is_none());
        assert!(cache.get(place(1, 250, 51)).is_none(), "only a part is cached");
        cache.insert_written(at(2, 100), vec![3; 100]);
        assert!(cache.get(place(1, 100, 1)).is_none());
        assert!(cache.get(place(1, 300, 1)).is_none(), "outside of all cached records");
        assert!(cache.get(place(1, 200, 1)).is_some() && cache.get(place(2, 100, 1)).is_some());
        cache.remove_segment(1);
        assert!(cache.get(place(1, 200, 1)).is_none() && cache.get(place(2, 100, 1)).is_some());
        assert_eq!(cache.bytes(), 100);
    }

    #[test]
    fn the_size_is_limited_and_used_chunks_stay_longer() {
        let mut cache = Cache::new(0, 300);
        for n in 0..3 {
            cache.insert_read(at(1, n * 1000), &Arc::new(vec![n as u8; 100]));
        }
        assert!(cache.get(place(1, 0, 100)).is_some());
        cache.insert_read(at(1, 5000), &Arc::new(vec![5; 100]));
        assert!(cache.get(place(1, 0, 100)).is_some(), "recently used");
        assert!(cache.get(place(1, 1000, 100)).is_none(), "not recently used");
        assert_eq!(cache.bytes(), 300);
        for n in 0..1000 {
            cache.insert_read(at(2, n * 10), &Arc::new(vec![0; 100]));
        }
        assert_eq!(cache.bytes(), 300);
        assert!(cache.clock.len() < 100, "{}", cache.clock.len());
        cache.remove_segment(2);
        assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn sequential_reads_are_larger() {
        let mut cache = Cache::new(0, 1 << 20);
        assert_eq!(cache.read_bytes(place(1, 0, 10)), READ_BYTES);
        cache.insert_read(at(1, 0), &Arc::new(vec![0; READ_BYTES as usize]));
        assert_eq!(cache.read_bytes(place(1, READ_BYTES + 10, 10)), READ_AHEAD_BYTES);
        assert_eq!(cache.read_bytes(place(1, 10 << 20, 10)), READ_BYTES);
        assert_eq!(cache.read_bytes(place(2, READ_BYTES, 10)), READ_BYTES);
        assert_eq!(cache.read_bytes(place(1, 0, 1 << 20)), 1 << 20);
    }
}
