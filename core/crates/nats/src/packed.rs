//! A compact table of integers: each number is stored as its deviation from a straight line, in as few bits as
//! possible.
//!
//! ```text
//!  words   widths of all columns │ base and step of each │ row 0: deviation in each column │ row 1 …
//!  number  base + row × step + deviation
//! ```
//!
//! Sequences, times and file offsets grow by nearly the same amount from row to row, and sizes are nearly equal. Each
//! column therefore uses either the line between its first and its last number or a horizontal line, whichever needs
//! fewer bits. All rows have the same width, so any row can be read directly. Any numbers are allowed: a column far
//! from both lines needs up to 64 bits per number.
//!
//! Removing a row only marks it. The owner must pack the remaining rows again when [`should_repack`](Packed::should_repack) returns
//! true. So a removal is cheap, and removed rows never take more memory than the remaining ones.
//!
//! Limits: [`ROWS_MAX`] rows, six columns. A packed row cannot be changed.

use std::ops::Range;

/// Maximum number of rows.
pub const ROWS_MAX: usize = 512;

const WORD: usize = u64::BITS as usize;
/// The first word contains the width of each column in one byte, and the sum of the widths in two bytes.
const COLUMNS_MAX: usize = 6;
const SUM_SHIFT: usize = 8 * COLUMNS_MAX;

/// A packed table with `C` columns.
#[derive(Clone, Debug)]
pub struct Packed<const C: usize> {
    words: Box<[u64]>,
    /// One bit for each row, set if the row was removed.
    removed: Option<Box<[u64; ROWS_MAX / WORD]>>,
    len: u16,
    remaining: u16,
}

/// The line that approximates the numbers of a column.
#[derive(Clone, Copy)]
struct Line {
    base: u64,
    step: u64,
    /// The number of bits of the largest deviation.
    width: u32,
}

impl Line {
    const fn at(self, row: usize) -> u64 {
        self.base.wrapping_add(self.step.wrapping_mul(row as u64))
    }

    /// A line with the given step. Its base is chosen so that no deviation is negative.
    fn with_step(numbers: impl Iterator<Item = u64>, first: u64, step: u64) -> Self {
        let from_first = Self { base: first, step, width: 0 };
        let mut lowest = 0;
        let mut highest = 0;
        for (row, number) in numbers.enumerate() {
            // The subtraction may wrap around: reading adds the deviation in the same way.
            let deviation = number.wrapping_sub(from_first.at(row)).cast_signed();
            lowest = lowest.min(deviation);
            highest = highest.max(deviation);
        }

        let spread = highest.wrapping_sub(lowest).cast_unsigned();
        Self { base: first.wrapping_add_signed(lowest), step, width: u64::BITS - spread.leading_zeros() }
    }

    /// The line that needs fewer bits: the horizontal one, or the one from the first number to the last.
    fn of(numbers: impl DoubleEndedIterator<Item = u64> + ExactSizeIterator + Clone) -> Self {
        let first = numbers.clone().next().unwrap_or_default();
        let last = numbers.clone().next_back().unwrap_or_default();
        let steps = numbers.len().saturating_sub(1).max(1) as i64;
        let step = (last.wrapping_sub(first).cast_signed() / steps).cast_unsigned();

        let level = Self::with_step(numbers.clone(), first, 0);
        if step == 0 || level.width == 0 {
            return level;
        }
        let rising = Self::with_step(numbers, first, step);
        if rising.width < level.width { rising } else { level }
    }
}

impl<const C: usize> Packed<C> {
    /// Words before the first row.
    const HEADER: usize = 1 + 2 * C;

    /// Packs rows.
    ///
    /// # Panics
    /// If there are more than [`ROWS_MAX`] rows.
    #[must_use]
    pub fn new(rows: &[[u64; C]]) -> Self {
        assert!(C <= COLUMNS_MAX && rows.len() <= ROWS_MAX, "{C} columns, {} rows", rows.len());
        let lines: [Line; C] = std::array::from_fn(|column| Line::of(rows.iter().map(|row| row[column])));
        let sum: usize = lines.iter().map(|line| line.width as usize).sum();
        let mut words = vec![0; Self::HEADER + (rows.len() * sum).div_ceil(WORD)].into_boxed_slice();

        words[0] = (sum as u64) << SUM_SHIFT;
        for (column, line) in lines.iter().enumerate() {
            words[0] |= u64::from(line.width) << (8 * column);
            words[1 + 2 * column] = line.base;
            words[2 + 2 * column] = line.step;
        }

        let mut bit = Self::HEADER * WORD;
        for (row, numbers) in rows.iter().enumerate() {
            for (number, line) in numbers.iter().zip(&lines) {
                let deviation = number.wrapping_sub(line.at(row));
                let word = bit / WORD;
                let shift = bit % WORD;
                if line.width > 0 {
                    words[word] |= deviation << shift;

                    // A deviation can continue in the next word.
                    if shift + line.width as usize > WORD {
                        words[word + 1] |= deviation >> (WORD - shift);
                    }
                }
                bit += line.width as usize;
            }
        }

        let len = rows.len() as u16;
        Self { words, removed: None, len, remaining: len }
    }

    /// The number of packed rows, including removed ones.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns whether the table was packed without rows.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of rows without the removed ones.
    #[must_use]
    pub const fn remaining(&self) -> usize {
        self.remaining as usize
    }

    /// Returns whether the owner should pack the remaining rows again, because at least half of the rows were removed.
    #[must_use]
    pub const fn should_repack(&self) -> bool {
        self.remaining * 2 <= self.len
    }

    /// Returns whether a row exists and was not removed.
    #[must_use]
    pub fn has(&self, row: usize) -> bool {
        row < self.len()
            && self.removed.as_ref().is_none_or(|removed| removed[row / WORD] >> (row % WORD) & 1 == 0)
    }

    /// Removes a row. Returns `false` if it does not exist.
    pub fn remove(&mut self, row: usize) -> bool {
        let exists = self.has(row);
        if exists {
            self.removed.get_or_insert_default()[row / WORD] |= 1 << (row % WORD);
            self.remaining -= 1;
        }
        exists
    }

    /// The rows in a range that were not removed.
    pub fn remaining_in(&self, range: Range<usize>) -> impl DoubleEndedIterator<Item = usize> + Clone {
        // Most removed rows are at the front, so whole words of them are skipped at once.
        let removed_from = |row: usize| {
            self.removed.as_ref().map_or(0, |removed_from| removed_from[row / WORD] >> (row % WORD))
        };
        let mut start = range.start;
        while start < range.end
            && let skipped = removed_from(start).trailing_ones() as usize
            && skipped > 0
        {
            start += skipped;
        }
        (start..range.end).filter(|row| self.has(*row))
    }

    const fn width(&self, column: usize) -> usize {
        (self.words[0] >> (8 * column) & 0xff) as usize
    }

    const fn row_start(&self, row: usize) -> usize {
        Self::HEADER * WORD + row * (self.words[0] >> SUM_SHIFT) as usize
    }

    fn line(&self, column: usize, row: usize) -> u64 {
        Line { base: self.words[1 + 2 * column], step: self.words[2 + 2 * column], width: 0 }.at(row)
    }

    /// The `width` bits that start at bit `at`. They can span two words.
    fn deviation(&self, at: usize, width: usize) -> u64 {
        if width == 0 {
            return 0;
        }
        let word = at / WORD;
        let shift = at % WORD;
        let low = self.words[word] >> shift;
        let bits = if shift + width > WORD { low | self.words[word + 1] << (WORD - shift) } else { low };
        bits & (u64::MAX >> (WORD - width))
    }

    /// A number of a row. The row may have been removed.
    #[must_use]
    pub fn number(&self, row: usize, column: usize) -> u64 {
        let start: usize = (0..column).map(|column| self.width(column)).sum();
        let deviation = self.deviation(self.row_start(row) + start, self.width(column));
        self.line(column, row).wrapping_add(deviation)
    }

    /// A row. It may have been removed.
    #[must_use]
    pub fn row(&self, row: usize) -> [u64; C] {
        let mut bit = self.row_start(row);
        std::array::from_fn(|column| {
            let width = self.width(column);
            let deviation = self.deviation(bit, width);
            bit += width;
            self.line(column, row).wrapping_add(deviation)
        })
    }

    /// The remaining rows.
    #[must_use]
    pub fn unpacked(&self) -> Vec<[u64; C]> {
        let mut rows = Vec::with_capacity(ROWS_MAX);
        rows.extend(self.remaining_in(0..self.len()).map(|row| self.row(row)));
        rows
    }

    /// The first row, removed or not, whose number in an ascending column is at least `bound`.
    #[must_use]
    pub fn first_from(&self, column: usize, bound: u64) -> usize {
        let mut start = 0;
        let mut end = self.len();
        // In most cases the row is at the position that it would have without gaps.
        if end > 0 {
            let guess = bound.wrapping_sub(self.number(0, column));
            if guess < end as u64 && self.number(guess as usize, column) == bound {
                return guess as usize;
            }
        }

        while start < end {
            let middle = usize::midpoint(start, end);
            if self.number(middle, column) < bound {
                start = middle + 1;
            } else {
                end = middle;
            }
        }
        start
    }

    /// The table without its removed rows, for a file.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        if self.removed.is_some() {
            return Self::new(&self.unpacked()).to_bytes();
        }
        let mut bytes = Vec::with_capacity(2 + size_of_val(&*self.words));
        bytes.extend(self.len.to_le_bytes());
        self.words.iter().for_each(|word| bytes.extend(word.to_le_bytes()));
        bytes
    }

    /// Parses the result of [`to_bytes`](Self::to_bytes).
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (len, words) = bytes.split_first_chunk()?;
        let len = u16::from_le_bytes(*len);
        let words = words.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let packed = Self { words: words.collect(), removed: None, len, remaining: len };

        let is_valid = packed.len() <= ROWS_MAX
            && !packed.words.is_empty()
            && (0..C).all(|column| packed.width(column) <= WORD)
            && (0..C).map(|column| packed.width(column) as u64).sum::<u64>() == packed.words[0] >> SUM_SHIFT
            && packed.row_start(packed.len()).div_ceil(WORD) == packed.words.len();
        is_valid.then_some(packed)
    }

    /// The allocated memory in bytes, without the size of the struct itself.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.words) + self.removed.as_ref().map_or(0, |removed| size_of_val(&**removed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_number() -> impl Strategy<Value = u64> {
        prop_oneof![0..4_u64, 0..100_000_u64, any::<u64>(), Just(u64::MAX), Just(1 << 63)]
    }

    /// Rows whose numbers mostly grow by a constant step, with some exceptions.
    fn any_rows() -> impl Strategy<Value = Vec<[u64; 3]>> {
        let row = (any_number(), 0..3_u64, prop_oneof![9 => Just(0), 1 => any_number()]);
        (any_number(), any::<u64>(), prop::collection::vec(row, 0..ROWS_MAX)).prop_map(
            |(start, step, rows)| {
                let row = |(at, (any, near, stray)): (usize, &(u64, u64, u64))| {
                    let line = start.wrapping_add(step.wrapping_mul(at as u64));
                    [*any, line.wrapping_add(*near).wrapping_add(*stray), 7]
                };
                rows.iter().enumerate().map(row).collect()
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn packed_rows_are_unchanged(rows in any_rows(), removed in prop::collection::vec(0..ROWS_MAX, 0..40)) {
            let mut packed = Packed::new(&rows);
            prop_assert_eq!(packed.unpacked(), rows.clone());
            let mut remaining: std::collections::BTreeSet<usize> = (0..rows.len()).collect();
            for row in removed {
                prop_assert_eq!(packed.remove(row), remaining.remove(&row));
            }
            prop_assert!(packed.remaining_in(0..rows.len()).eq(remaining.iter().copied()));
            prop_assert!(packed.remaining_in(0..rows.len()).rev().eq(remaining.iter().rev().copied()));
            prop_assert_eq!((packed.remaining(), packed.should_repack()), (remaining.len(), remaining.len() * 2 <= rows.len()));
            let bytes = packed.to_bytes();
            prop_assert_eq!(Packed::from_bytes(&bytes).map(|read| read.unpacked()), Some(packed.unpacked()));
            prop_assert!(Packed::<3>::from_bytes(&bytes[..bytes.len() - 1]).is_none());
            for (at, row) in rows.iter().enumerate() {
                prop_assert_eq!(&packed.row(at), row);
                for (column, number) in row.iter().enumerate() {
                    prop_assert_eq!(packed.number(at, column), *number);
                }
            }
        }

        #[test]
        fn first_from_finds_the_bound(gaps in prop::collection::vec(0..5_u64, 1..ROWS_MAX), bound in 0..1200_u64) {
            let numbers: Vec<u64> =
                gaps.iter().scan(0, |last, gap| { *last += gap.saturating_sub(2) + 1; Some(*last) }).collect();
            let packed = Packed::new(&numbers.iter().map(|number| [*number]).collect::<Vec<_>>());
            prop_assert_eq!(packed.first_from(0, bound), numbers.partition_point(|number| *number < bound));
        }
    }

    #[test]
    fn numbers_near_a_line_need_few_bits() {
        let bytes = |number: &dyn Fn(u64) -> u64| {
            let rows: Vec<[u64; 1]> = (0..ROWS_MAX as u64).map(|at| [number(at)]).collect();
            Packed::new(&rows).heap_bytes()
        };
        let header = 3 * size_of::<u64>();
        assert_eq!(bytes(&|_| 1 << 60), header);
        assert_eq!(bytes(&|at| (1 << 60) + at * 281), header);
        assert_eq!(bytes(&|at| (1 << 60) - at * 281), header, "it may fall");
        assert_eq!(bytes(&|at| (1 << 60) + at * 281 + at % 2), header + ROWS_MAX / 8);
        assert_eq!(bytes(&|at| (at * at).wrapping_mul(0x9e37_79b9_7f4a_7c15)), header + ROWS_MAX * 8);
    }
}
