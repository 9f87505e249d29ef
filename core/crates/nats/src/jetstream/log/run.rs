//! One run: the index of consecutive messages, as rows of `js_index`. Its rows are written once and never changed.
//!
//! ```text
//! part 0     blocks │ Bloom filter │ ( gap to the previous sequence │ subject, header and payload bytes │ change of time )*
//! part 1 …   ( bytes shared with the previous subject │ rest of the subject │ its last sequence and the gaps before it )*
//! ```
//!
//! Numbers are [varints](super::varint), and byte strings begin with their length. The hash of a subject selects its
//! block. A run still lists messages that were removed later.

use super::bloom::{Bloom, Hash};
use super::entries::Entry;
use super::varint::{put, put_bytes, take, take_bytes};
use cloudlysis_machine::time::Wall;
use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::Arc;

const SUBJECTS_PER_BLOCK: usize = 64;
/// Maximum number of rows of a run.
pub(super) const PARTS_MAX: u64 = 1 << 16;

/// Subjects, each with its sequences in ascending order.
pub(super) type BySubject = Vec<(Arc<str>, Vec<u64>)>;

/// What stays in memory of a run.
#[derive(Clone, Debug)]
pub(super) struct Run {
    /// Unique in its stream until the next recovery.
    pub(super) id: u64,
    pub(super) first: u64,
    pub(super) last: u64,
    /// The number of messages that it lists.
    pub(super) listed: usize,
    /// The number of those that are still stored.
    pub(super) remaining: usize,
    /// Whether it must be written again without the removed messages.
    pub(super) is_stale: Cell<bool>,
    /// How often a lookup has skipped one of its removed messages.
    pub(super) skipped: Cell<usize>,
    pub(super) blocks: usize,
    bloom: Bloom,
}

impl Run {
    /// A run and its rows. The entries must not be empty.
    pub(super) fn write(
        id: u64,
        seed: u64,
        entries: &[(u64, Entry)],
        mut subjects: BySubject,
    ) -> (Self, Vec<Vec<u8>>) {
        let blocks = subjects.len().div_ceil(SUBJECTS_PER_BLOCK).min(PARTS_MAX as usize - 1);
        let mut bloom = Bloom::for_subjects(subjects.len());
        let mut rows = vec![Vec::new(); 1 + blocks];

        let mut previous = vec![&[][..]; blocks];
        let mut list = Vec::new();
        subjects.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        for (subject, seqs) in &subjects {
            let hash = Hash::of(seed, subject);
            bloom.insert(hash);
            let block = hash.among(blocks);

            // A subject is stored without the prefix that it shares with the previous one in its block.
            let name = subject.as_bytes();
            let shared = previous[block].iter().zip(name).take_while(|(one, other)| one == other).count();
            previous[block] = name;

            // The last sequence, and then the distance to each earlier one.
            list.clear();
            if let Some(last) = seqs.last() {
                put(&mut list, *last);
            }
            for pair in seqs.windows(2).rev() {
                put(&mut list, pair[1] - pair[0]);
            }

            let row = &mut rows[1 + block];
            put(row, shared as u64);
            put_bytes(row, &name[shared..]);
            put_bytes(row, &list);
        }

        put(&mut rows[0], blocks as u64);
        put_bytes(&mut rows[0], bloom.as_bytes());
        Self::put_entries(&mut rows[0], entries);
        (Self::new(id, entries, blocks, bloom).expect("a run has messages"), rows)
    }

    /// Appends the entries to a row. Each sequence and time is stored as its difference from the previous one.
    fn put_entries(row: &mut Vec<u8>, entries: &[(u64, Entry)]) {
        let mut previous_seq = 0;
        let mut previous_ms = 0_u64;
        for (seq, Entry { subject, header_bytes, payload_bytes, stored_at }) in entries {
            put(row, seq - previous_seq);
            for number in [subject, header_bytes, payload_bytes] {
                put(row, u64::from(*number));
            }
            // The clock can step back, so the lowest bit is the sign.
            let change = stored_at.as_ms().wrapping_sub(previous_ms).cast_signed();
            put(row, (change << 1 ^ change >> 63).cast_unsigned());

            previous_seq = *seq;
            previous_ms = stored_at.as_ms();
        }
    }

    /// Parses part 0, and replaces the content of `entries` with the messages that it lists.
    pub(super) fn read(id: u64, mut row: &[u8], entries: &mut Vec<(u64, Entry)>) -> Option<Self> {
        let blocks = take(&mut row).filter(|blocks| (1..PARTS_MAX).contains(blocks))? as usize;
        let bloom = Bloom::from_bytes(take_bytes(&mut row)?)?;

        let mut seq = 0_u64;
        let mut time = 0_u64;
        entries.clear();
        while !row.is_empty() {
            seq = seq.checked_add(take(&mut row).filter(|gap| *gap > 0)?)?;
            let mut len = || u32::try_from(take(&mut row)?).ok();
            let subject = len()?;
            let header_bytes = len()?;
            let payload_bytes = len()?;
            let change = take(&mut row)?;

            // The lowest bit of the change is its sign.
            time = time.wrapping_add(change >> 1 ^ (change & 1).wrapping_neg());

            let stored_at = Wall::from_ms(time);
            entries.push((seq, Entry { subject, header_bytes, payload_bytes, stored_at }));
        }
        Self::new(id, entries, blocks, bloom)
    }

    /// A run from which nothing was removed yet; `None` if there are no entries.
    fn new(id: u64, entries: &[(u64, Entry)], blocks: usize, bloom: Bloom) -> Option<Self> {
        let first = entries.first()?.0;
        let last = entries.last()?.0;
        let listed = entries.len();
        Some(Self {
            id,
            first,
            last,
            listed,
            remaining: listed,
            is_stale: Cell::new(false),
            skipped: Cell::new(0),
            blocks,
            bloom,
        })
    }

    /// The part that can have this subject.
    pub(super) fn part_with(&self, hash: Hash) -> Option<usize> {
        self.bloom.may_contain(hash).then(|| 1 + hash.among(self.blocks))
    }

    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>() + self.bloom.as_bytes().len()
    }
}

/// The sequences of one subject in a run, the last one first.
pub(super) struct DescendingSeqs<'b> {
    rest: &'b [u8],
    previous: Option<u64>,
}

impl Iterator for DescendingSeqs<'_> {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let number = take(&mut self.rest)?;

        // The first number is the last sequence. Each further one is a distance back from the previous sequence.
        self.previous = Some(self.previous.map_or(Some(number), |previous| previous.checked_sub(number))?);
        self.previous
    }
}

/// Visits the subjects of a block. Returns `None` if the block is invalid.
pub(super) fn read_block(
    mut row: &[u8],
    visit: &mut dyn FnMut(&[u8], DescendingSeqs<'_>) -> ControlFlow<()>,
) -> Option<()> {
    let mut name = Vec::new();
    while !row.is_empty() {
        name.truncate(take(&mut row).filter(|shared| *shared <= name.len() as u64)? as usize);
        name.extend_from_slice(take_bytes(&mut row)?);
        if visit(&name, DescendingSeqs { rest: take_bytes(&mut row)?, previous: None }).is_break() {
            break;
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn example() -> (Vec<(u64, Entry)>, Vec<Vec<u8>>) {
        let entry =
            |ms| Entry { subject: 3, header_bytes: 0, payload_bytes: 300, stored_at: Wall::from_ms(ms) };
        let entries = vec![(5, entry(1_000)), (6, entry(999)), (9, entry(1_001))];
        let (_, rows) = Run::write(1, 7, &entries, vec![("a.c".into(), vec![6]), ("a.b".into(), vec![5, 9])]);
        (entries, rows)
    }

    #[test]
    fn the_stored_form_does_not_change() {
        let (entries, rows) = example();
        let hex = |row: &Vec<u8>| row.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(
            rows.iter().map(hex).collect::<Vec<_>>(),
            [
                "01200002040000840000010800000401000008400000000800801008000001001000050300ac02d00f010300ac0201030300ac0204",
                "0003612e620209040201630106"
            ]
        );
        let mut read = Vec::new();
        Run::read(1, &rows[0], &mut read).expect("valid");
        assert_eq!(read, entries);
    }

    proptest! {
        #[test]
        fn damaged_rows_cause_no_panic(changes in prop::collection::vec((0..60_usize, any::<u8>()), 1..12)) {
            for mut row in example().1 {
                changes.iter().for_each(|(at, byte)| row.insert(at % row.len(), *byte));
                Run::read(1, &row, &mut Vec::new());
                read_block(&row, &mut |_, mut seqs| seqs.try_for_each(|_| ControlFlow::Continue(())));
            }
        }
    }
}
