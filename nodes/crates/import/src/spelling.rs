//! Notices that a spreadsheet has changed a string in a file of rejected rows, such as `007` to `7`. That is no correction.
//!
//! The key of a row has a [`Spelling`] for each string that a spreadsheet takes for a number, a date or a boolean. Columns do not
//! count, because a correction can move the cells of a row.

use crate::hash::hash;
use crate::plain;
use std::fmt;

/// The number of hexadecimal digits of a spelling.
const DIGITS: usize = 10;

/// Short hashes of one string.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Spelling {
    /// It is the same in all notations.
    value: u32,
    written: u16,
}

impl Spelling {
    fn of(text: &str) -> Option<Self> {
        let value = plain::in_any_spreadsheet(text)?;
        Some(Self { value: hash([value.as_str()]) as u32 >> 8, written: hash([text]) as u16 })
    }

    fn parse(text: &str) -> Option<Self> {
        let number = u64::from_str_radix(text, 16).ok()?;
        Some(Self { value: (number >> 16) as u32, written: number as u16 })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Spellings(Vec<Spelling>);

impl Spellings {
    pub(crate) fn of(cells: &[(usize, &str)]) -> Self {
        Self(cells.iter().filter_map(|(_, cell)| Spelling::of(cell)).collect())
    }

    pub(crate) fn parse(text: &str) -> Self {
        let parts = (0..text.len()).step_by(DIGITS).map_while(|at| text.get(at..at + DIGITS));
        Self(parts.filter_map(Spelling::parse).collect())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes over the spellings of these cells, except where only the notation has changed. Returns the position of such a cell.
    pub(crate) fn update(&mut self, cells: &[(usize, &str)]) -> Option<usize> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut current =
            Vec::from_iter(cells.iter().filter_map(|(at, cell)| Some((*at, Spelling::of(cell)?))));

        // Of two cells with one value, the one that is still in its place is the unchanged one.
        let mut order = Vec::from_iter(0..current.len());
        order.sort_by_key(|nth| earlier.get(*nth) != Some(&current[*nth].1));
        let mut take = |is_wanted: &dyn Fn(&Spelling) -> bool| {
            earlier.iter().position(is_wanted).map(|at| earlier.swap_remove(at))
        };
        order.retain(|nth| take(&|other| *other == current[*nth].1).is_none());

        let mut changed = None;
        for nth in order {
            let (position, spelling) = current[nth];
            if let Some(original) = take(&|other| other.value == spelling.value) {
                current[nth].1 = original;
                changed = changed.or(Some(position));
            }
        }

        self.0 = current.into_iter().map(|(_, spelling)| spelling).collect();
        changed
    }
}

impl fmt::Display for Spellings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|Spelling { value, written }| write!(f, "{value:06x}{written:04x}"))
    }
}
