//! The index of a bulk table: the position of each row in the log, in about two bytes per row and in key order.
//!
//! A key of a bulk table ends with a big-endian number of eight bytes. The bytes before it are the prefix. The rows of
//! one prefix are stored in chunks of 512 numbers. All chunks are packed, except the one that was last written to.
//!
//! ```text
//!  prefix ─► number / 512 ─► packed: slot, place, length        loose: ┌ 0110…1 ┐ ─► place, place, …
//! ```
//!
//! Other keys are possible, too. A key is irregular if it is too short, or if its prefix begins with another prefix or
//! another prefix begins with it: then the order by prefix and number would not be the order of the keys. Irregular
//! keys are stored whole, in a separate map.
//!
//! Limits: rows that were written in sequence need one or two bytes, others up to 12. Each chunk needs about 150 bytes
//! more, and the loose one up to 6 KiB.

mod chunk;

use super::fields::{Fields, put_bytes, put_list, put_u32s};
use chunk::{CHUNK, Chunk, Loose};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// The position of a value in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogPosition {
    pub(super) segment: u32,
    /// The offset of the value in its segment.
    pub(super) offset: u32,
    /// The length of the value.
    pub(super) bytes: u32,
}

impl LogPosition {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        put_u32s(out, [self.segment, self.offset, self.bytes]);
    }

    pub(super) fn read(fields: &mut Fields<'_>) -> Option<Self> {
        Some(Self { segment: fields.u32()?, offset: fields.u32()?, bytes: fields.u32()? })
    }
}

const NUMBER_BYTES: usize = size_of::<u64>();

/// The rows of one prefix.
#[derive(Debug, Default)]
struct Run {
    chunks: BTreeMap<u64, Chunk>,
    /// The number of the chunk that is not packed.
    loose: Option<u64>,
}

impl Run {
    /// Returns the position that it replaces.
    fn put(&mut self, number: u64, place: LogPosition) -> Option<LogPosition> {
        let chunk_number = number / CHUNK;
        if self.loose != Some(chunk_number) {
            // Only one chunk is loose at a time, because consecutive writes mostly go to the same chunk.
            if let Some(previous) = self.loose
                && let Some(Chunk::Loose(loose)) = self.chunks.get_mut(&previous)
            {
                let packed = Chunk::Packed(loose.pack());
                self.chunks.insert(previous, packed);
            }
            self.loose = Some(chunk_number);
        }

        let chunk = self.chunks.entry(chunk_number).or_insert_with(|| Chunk::Loose(Loose::default()));
        chunk.make_loose().set(slot(number), place)
    }

    fn remove(&mut self, number: u64) -> Option<LogPosition> {
        let chunk_number = number / CHUNK;
        let chunk = self.chunks.get_mut(&chunk_number)?;
        let removed = chunk.remove(slot(number));
        if chunk.is_empty() {
            self.chunks.remove(&chunk_number);
        }
        removed
    }
}

/// The index of a bulk table. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Bulk {
    /// No prefix in this map begins with another one.
    runs: BTreeMap<Vec<u8>, Run>,
    irregular: BTreeMap<Vec<u8>, LogPosition>,
}

/// The prefix and the number of a key; `None` if it is too short.
fn split(key: &[u8]) -> Option<(&[u8], u64)> {
    let (prefix, number) = key.split_last_chunk::<NUMBER_BYTES>()?;
    Some((prefix, u64::from_be_bytes(*number)))
}

/// The position of a number inside its chunk.
const fn slot(number: u64) -> usize {
    (number % CHUNK) as usize
}

impl Bulk {
    /// Appends the index to a checkpoint.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        put_list(out, &self.runs, |out, (prefix, run)| {
            put_bytes(out, prefix);
            put_list(out, &run.chunks, |out, (number, chunk)| {
                out.extend(number.to_le_bytes());
                put_bytes(out, &chunk.to_bytes());
            });
        });
        put_list(out, &self.irregular, |out, (key, place)| {
            put_bytes(out, key);
            place.write(out);
        });
    }

    /// Reads what `write` appended to a checkpoint; `None` if it is malformed.
    pub(super) fn read(fields: &mut Fields<'_>) -> Option<Self> {
        let chunk = |fields: &mut Fields<'_>| Some((fields.u64()?, Chunk::from_bytes(fields.bytes()?)?));
        let runs = fields.list(|fields| {
            Some((fields.bytes()?.to_vec(), Run { chunks: fields.list(chunk)?, loose: None }))
        })?;
        let irregular = fields.list(|fields| Some((fields.bytes()?.to_vec(), LogPosition::read(fields)?)))?;
        Some(Self { runs, irregular })
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<LogPosition> {
        let regular = split(key).and_then(|(prefix, number)| {
            self.runs.get(prefix)?.chunks.get(&(number / CHUNK))?.get(slot(number))
        });
        regular.or_else(|| self.irregular.get(key).copied())
    }

    /// Returns the position that it replaces.
    pub(super) fn put(&mut self, key: &[u8], place: LogPosition) -> Option<LogPosition> {
        // An irregular key stays irregular, even if the prefix that it overlapped with is gone.
        if let Some(irregular) = self.irregular.get_mut(key) {
            return Some(std::mem::replace(irregular, place));
        }
        let Some((prefix, number)) = split(key) else {
            return self.irregular.insert(key.to_vec(), place);
        };
        if !self.runs.contains_key(prefix) {
            if self.overlaps(prefix) {
                return self.irregular.insert(key.to_vec(), place);
            }
            self.runs.insert(prefix.to_vec(), Run::default());
        }
        self.runs.get_mut(prefix)?.put(number, place)
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<LogPosition> {
        self.remove_regular(key).or_else(|| self.irregular.remove(key))
    }

    fn remove_regular(&mut self, key: &[u8]) -> Option<LogPosition> {
        let (prefix, number) = split(key)?;
        let run = self.runs.get_mut(prefix)?;
        let removed = run.remove(number);
        if run.chunks.is_empty() {
            self.runs.remove(prefix);
        }
        removed
    }

    /// Returns whether a new prefix begins with an existing one, or an existing one begins with it. Checking the two
    /// neighbours is enough, because no existing prefix begins with another.
    fn overlaps(&self, prefix: &[u8]) -> bool {
        let before = self.runs.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(prefix))).next_back();
        let after = self.runs.range::<[u8], _>((Bound::Excluded(prefix), Bound::Unbounded)).next();
        before.is_some_and(|(before, _)| prefix.starts_with(before))
            || after.is_some_and(|(after, _)| after.starts_with(prefix))
    }

    /// Visits the rows in key order, beginning at `from`, until `visit` breaks.
    pub(super) fn visit(
        &self,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], LogPosition) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut irregular =
            self.irregular.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)).peekable();
        let mut key = Vec::new();

        // Of the prefixes before `from`, only the last one can have rows after `from`, and only if `from` begins with
        // it.
        let previous = self.runs.range::<[u8], _>((Bound::Unbounded, Bound::Included(from))).next_back();
        let start = previous.map_or(from, |(prefix, _)| prefix.as_slice());

        for (prefix, run) in self.runs.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)) {
            let Some(first) = first_number(prefix, from) else { continue };
            for (chunk_number, chunk) in run.chunks.range(first / CHUNK..) {
                let from_slot = if *chunk_number == first / CHUNK { slot(first) } else { 0 };
                for (slot, place) in chunk.from(from_slot) {
                    key.clear();
                    key.extend_from_slice(prefix);
                    key.extend_from_slice(&(chunk_number * CHUNK + slot as u64).to_be_bytes());

                    // Both kinds of rows are merged in key order.
                    while let Some((irregular_key, irregular_place)) =
                        irregular.next_if(|(irregular_key, _)| **irregular_key < key)
                    {
                        visit(irregular_key, *irregular_place)?;
                    }
                    visit(&key, place)?;
                }
            }
        }
        irregular.try_for_each(|(key, place)| visit(key, *place))
    }

    /// The allocated memory in bytes, without the overhead of the trees.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        let chunk = |chunk: &Chunk| size_of::<(u64, Chunk)>() + chunk.heap_bytes();
        let run = |(prefix, run): (&Vec<u8>, &Run)| {
            prefix.capacity() + run.chunks.values().map(chunk).sum::<usize>()
        };
        let irregular =
            |(key, _): (&Vec<u8>, &LogPosition)| key.capacity() + size_of::<(Vec<u8>, LogPosition)>();
        self.runs.iter().map(run).sum::<usize>() + self.irregular.iter().map(irregular).sum::<usize>()
    }
}

/// The first number of a prefix whose key is not before `from`; `None` if all its keys are before `from`.
fn first_number(prefix: &[u8], from: &[u8]) -> Option<u64> {
    if prefix >= from {
        return Some(0);
    }
    let rest = from.strip_prefix(prefix)?;

    // The rest of `from` as a number: cut to eight bytes, or filled up with zeros.
    let mut number = [0; NUMBER_BYTES];
    let len = rest.len().min(NUMBER_BYTES);
    number[..len].copy_from_slice(&rest[..len]);
    let number = u64::from_be_bytes(number);

    // If it was cut, the key with this number is only the beginning of `from`, and so before it.
    if rest.len() > NUMBER_BYTES { number.checked_add(1) } else { Some(number) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn place(offset: u32) -> LogPosition {
        LogPosition { segment: 1, offset, bytes: 1 }
    }

    fn key(prefix: &[u8], number: u64) -> Vec<u8> {
        [prefix, &number.to_be_bytes()].concat()
    }

    fn rows(bulk: &Bulk, from: &[u8]) -> Vec<(Vec<u8>, LogPosition)> {
        let mut out = Vec::new();
        let end = bulk.visit(from, &mut |key, place| {
            out.push((key.to_vec(), place));
            ControlFlow::Continue(())
        });
        assert_eq!(end, ControlFlow::Continue(()));
        out
    }

    #[test]
    fn a_million_rows_take_a_few_bytes_each() {
        let rows: usize = cloudlysis_machine::testkit::quick_or_full(100_000, 1_000_000);

        // Realistic positions: the offset also jumps at each new record and segment.
        let place = |number: u64, noise: u64| LogPosition {
            segment: (number / 200_000) as u32,
            offset: (number % 200_000 * 300 + number / 100 * 24 + noise) as u32,
            bytes: 280 + (noise % 8) as u32,
        };
        for (spread, bytes_per_row_max) in [(2, 2), (4000, 4)] {
            let mut bulk = Bulk::default();
            let noise = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32 & (spread - 1);
            for number in 1..=rows as u64 {
                assert_eq!(bulk.put(&key(b"orders:", number), place(number, noise(number))), None);
            }
            // The tree of chunks can be half empty.
            assert!(bulk.bytes() <= bytes_per_row_max * rows, "{}", bulk.bytes());
            for number in (1..=rows as u64).filter(|number| number % 10 != 0) {
                assert_eq!(bulk.remove(&key(b"orders:", number)), Some(place(number, noise(number))));
            }
            assert!(bulk.bytes() <= 4 * bytes_per_row_max * rows / 10, "{}", bulk.bytes());
            for number in (1..=rows as u64).filter(|number| number % 10 == 0) {
                bulk.remove(&key(b"orders:", number));
            }
            assert_eq!(bulk.bytes(), 0);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn it_behaves_like_a_sorted_map(
            steps in prop::collection::vec((any_key(), 0..4_u8), 1..400),
            froms in prop::collection::vec(any_key(), 1..20),
        ) {
            let mut bulk = Bulk::default();
            let mut model = BTreeMap::new();
            for (step, (key, operation)) in steps.into_iter().enumerate() {
                if operation == 0 {
                    prop_assert_eq!(bulk.remove(&key), model.remove(&key));
                } else {
                    let place = place(step as u32);
                    prop_assert_eq!(bulk.put(&key, place), model.insert(key.clone(), place));
                }
                prop_assert_eq!(bulk.get(&key), model.get(&key).copied());
            }
            for from in froms {
                let expected: Vec<_> =
                    model.range(from.clone()..).map(|(key, place)| (key.clone(), *place)).collect();
                prop_assert_eq!(rows(&bulk, &from), expected);
            }
        }
    }

    /// Prefixes that begin with each other, short keys, and numbers at the limits of chunks.
    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        let number = prop_oneof![0..1600_u64, Just(u64::MAX), Just(u64::MAX - 1), any::<u64>()];
        let prefix = prop_oneof![
            3 => Just(b"a:".to_vec()),
            3 => Just(b"b:".to_vec()),
            1 => Just(b"a:\0".to_vec()),
            1 => Just(b"".to_vec()),
            1 => prop::collection::vec(any::<u8>(), 0..3),
        ];
        let regular = (prefix, number).prop_map(|(prefix, number)| key(&prefix, number));
        prop_oneof![8 => regular, 1 => prop::collection::vec(97..99_u8, 0..12)]
    }
}
