//! The rows of 512 consecutive numbers of one prefix: packed, or loose while they are written to.

use super::LogPosition;
use cloudlysis_nats_core::packed::{Packed, ROWS_MAX};

/// The number of rows in a chunk.
pub(super) const CHUNK: u64 = ROWS_MAX as u64;
const WORD: usize = u64::BITS as usize;

/// The column with the slot; its values ascend.
const SLOT: usize = 0;

/// Slot, segment and offset in one number, length.
type Row = [u64; 3];

const fn row(slot: usize, place: LogPosition) -> Row {
    [slot as u64, (place.segment as u64) << 32 | place.offset as u64, place.bytes as u64]
}

const fn parsed([slot, position, bytes]: Row) -> (usize, LogPosition) {
    let segment = (position >> 32) as u32;
    let offset = position as u32;
    (slot as usize, LogPosition { segment, offset, bytes: bytes as u32 })
}

/// The rows of 512 consecutive numbers.
#[derive(Debug)]
pub(super) enum Chunk {
    Packed(Packed<3>),
    Loose(Loose),
}

impl Chunk {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Packed(packed) => packed.to_bytes(),
            Self::Loose(loose) => loose.pack().to_bytes(),
        }
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Packed::from_bytes(bytes).map(Self::Packed)
    }

    pub(super) fn get(&self, slot: usize) -> Option<LogPosition> {
        match self {
            Self::Packed(packed) => find(packed, slot).map(|row| parsed(packed.row(row)).1),
            Self::Loose(loose) => loose.get(slot),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Packed(packed) => packed.remaining() == 0,
            Self::Loose(loose) => loose.places.is_empty(),
        }
    }

    /// Unpacks the chunk if necessary, so that rows can be inserted.
    pub(super) fn make_loose(&mut self) -> &mut Loose {
        if let Self::Packed(packed) = self {
            let mut loose = Loose::default();
            for (slot, place) in packed.unpacked().into_iter().map(parsed) {
                loose.set(slot, place);
            }
            *self = Self::Loose(loose);
        }
        match self {
            Self::Loose(loose) => loose,
            Self::Packed(_) => unreachable!("the chunk is unpacked"),
        }
    }

    /// Removes the row in a slot and returns its position; `None` if the slot is empty. A packed chunk stays packed.
    pub(super) fn remove(&mut self, slot: usize) -> Option<LogPosition> {
        let packed = match self {
            Self::Packed(packed) => packed,
            Self::Loose(loose) => return loose.remove(slot),
        };
        let row = find(packed, slot)?;
        let removed = parsed(packed.row(row)).1;
        packed.remove(row);
        if packed.should_repack() {
            *packed = Packed::new(&packed.unpacked());
        }
        Some(removed)
    }

    /// The rows from a slot on.
    pub(super) fn from(&self, slot: usize) -> impl Iterator<Item = (usize, LogPosition)> + '_ {
        let (packed, loose) = match self {
            Self::Packed(packed) => (Some(packed), None),
            Self::Loose(loose) => (None, Some(loose)),
        };

        // The two forms have different iterator types. So both are chained, and one of them is empty.
        let packed = packed.into_iter().flat_map(move |packed| {
            let rows = packed.remaining_in(packed.first_from(SLOT, slot as u64)..packed.len());
            rows.map(|row| parsed(packed.row(row)))
        });
        packed.chain(loose.into_iter().flat_map(move |loose| loose.from(slot)))
    }

    /// The allocated memory in bytes, without the size of the struct itself.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.heap_bytes(),
            Self::Loose(loose) => {
                size_of_val(&*loose.present) + loose.places.capacity() * size_of::<LogPosition>()
            }
        }
    }
}

/// The row number of a slot.
fn find(packed: &Packed<3>, slot: usize) -> Option<usize> {
    let row = packed.first_from(SLOT, slot as u64);
    (packed.has(row) && packed.number(row, SLOT) == slot as u64).then_some(row)
}

/// A bitmap of the existing slots, and their places in order.
#[derive(Debug, Default)]
pub(super) struct Loose {
    present: Box<[u64; ROWS_MAX / WORD]>,
    places: Vec<LogPosition>,
}

impl Loose {
    fn has(&self, slot: usize) -> bool {
        self.present[slot / WORD] >> (slot % WORD) & 1 == 1
    }

    /// The number of existing slots before this one.
    fn rank(&self, slot: usize) -> usize {
        let word = slot / WORD;
        let bit = slot % WORD;
        let in_earlier_words: u32 = self.present[..word].iter().map(|word| word.count_ones()).sum();
        let in_this_word = (self.present[word] & ((1 << bit) - 1)).count_ones();
        (in_earlier_words + in_this_word) as usize
    }

    fn get(&self, slot: usize) -> Option<LogPosition> {
        self.has(slot).then(|| self.places[self.rank(slot)])
    }

    pub(super) fn set(&mut self, slot: usize, place: LogPosition) -> Option<LogPosition> {
        let rank = self.rank(slot);
        if self.has(slot) {
            return Some(std::mem::replace(&mut self.places[rank], place));
        }
        self.present[slot / WORD] |= 1 << (slot % WORD);
        self.places.insert(rank, place);
        None
    }

    fn remove(&mut self, slot: usize) -> Option<LogPosition> {
        if !self.has(slot) {
            return None;
        }
        let removed = self.places.remove(self.rank(slot));
        self.present[slot / WORD] &= !(1 << (slot % WORD));

        // A half-empty list releases memory. It keeps a quarter in reserve, so that the next insert does not allocate.
        if self.places.len() * 2 <= self.places.capacity() {
            self.places.shrink_to(self.places.len() * 5 / 4);
        }
        Some(removed)
    }

    fn from(&self, slot: usize) -> impl Iterator<Item = (usize, LogPosition)> + '_ {
        let rank = self.rank(slot);
        let slots = (slot..ROWS_MAX).filter(|slot| self.has(*slot));
        slots.zip(self.places[rank..].iter().copied())
    }

    pub(super) fn pack(&self) -> Packed<3> {
        Packed::new(&self.from(0).map(|(slot, place)| row(slot, place)).collect::<Vec<_>>())
    }
}
