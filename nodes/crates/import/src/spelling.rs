//! Notices that a spreadsheet has changed a cell in a file of rejected rows, such as `007` to `7`. That is no correction.
//!
//! The key of a row has a [`Spelling`] for each string that a spreadsheet can take for a number, a date or a boolean. A changed
//! cell is suspect in two cases:
//!
//! - It has the value of a cell that is gone: `1,5` for `1.50`.
//! - It has another shape than a cell that is gone, and spreadsheets rewrite such cells: `2-Jan` for `1-2`. A person who corrects
//!   a value usually keeps its shape.
//!
//! Columns do not count, because a correction can move the cells of a row.

use crate::cells::unprotected;
use crate::hash::hash;
use crate::plain;
use std::fmt;

/// The number of hexadecimal digits of a spelling.
const DIGITS: usize = 12;
/// A spreadsheet shows a number with more digits in a shorter form.
const SHOWN_DIGITS_MAX: usize = 11;
/// It loses the digits after these.
const KEPT_DIGITS_MAX: usize = 15;

/// How the words in numbers, dates and times begin: in English, German and French.
const WORDS: &str = "jan feb fév mar mär mrz apr avr may mai jun jul jui aug aoû sep oct okt nov dec dez déc";
const LETTERS: [&str; 5] = ["e", "t", "z", "am", "pm"];

/// Short hashes of one cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Spelling {
    /// It is the same in all known notations.
    value: u16,
    /// It is the same for all digits. 0 for a short plain number, which keeps its value in any spreadsheet.
    shape: u16,
    written: u16,
}

impl Spelling {
    /// `None` if a spreadsheet leaves the cell as it is.
    fn of(cell: &str) -> Option<Self> {
        let text = &*unprotected(cell);
        let value =
            plain::in_any_spreadsheet(text).or_else(|| looks_like_value(text).then(|| text.to_owned()))?;

        let short = |text: &str| hash([text]) as u16;
        let shape = if is_short_number(text) { 0 } else { short(&shape(text)).max(1) };
        Some(Self { value: short(&value), shape, written: short(text) })
    }

    fn parse(text: &str) -> Option<Self> {
        let number = u64::from_str_radix(text, 16).ok()?;
        Some(Self { value: (number >> 32) as u16, shape: (number >> 16) as u16, written: number as u16 })
    }

    fn is_corrected_by(self, other: Self) -> bool {
        self.value != other.value && self.shape != 0 && self.shape == other.shape
    }

    fn may_become(self, other: Self) -> bool {
        self.value == other.value || (self.shape != 0 && self.shape != other.shape)
    }
}

/// Whether a text has digits, and no words but those of numbers, dates and times.
fn looks_like_value(text: &str) -> bool {
    let text = text.to_lowercase();
    let is_known = |word: &str| {
        word.is_empty() || LETTERS.contains(&word) || WORDS.split(' ').any(|start| word.starts_with(start))
    };
    text.contains(|c: char| c.is_ascii_digit()) && text.split(|c: char| !c.is_alphabetic()).all(is_known)
}

/// Whether it is an integer without a sign or a zero at its start, or a number such as `0.25`.
fn is_short_number(text: &str) -> bool {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "25"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    // `1.2` and `1.12` are dates in some countries.
    let may_be_month = whole != "0" && fraction.parse().is_ok_and(|month: u8| month <= 12);

    let is_plain = is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0'));
    is_plain && !may_be_month && text.len() <= SHOWN_DIGITS_MAX
}

/// The text with `9` for each digit and `a` for each letter. Zeros that stand for lost digits stay.
fn shape(text: &str) -> String {
    let lost_digits = text.get(KEPT_DIGITS_MAX..).filter(|rest| rest.bytes().all(|byte| byte == b'0'));
    let kept = &text[..text.len() - lost_digits.map_or(0, str::len)];

    let class = |c: char| match c {
        '0'..='9' => '9',
        _ if c.is_alphabetic() => 'a',
        _ => c,
    };
    kept.chars().map(class).chain(lost_digits.unwrap_or_default().chars()).collect()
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

    /// Where the columns are unknown, a number in one must not pass for the unchanged string of another.
    pub(crate) fn remove_short_numbers(&mut self) {
        self.0.retain(|spelling| spelling.shape != 0);
    }

    /// Takes over the spellings of these cells, except those of suspect ones. Returns the position of the first of those.
    pub(crate) fn update(&mut self, cells: &[(usize, &str)]) -> Option<usize> {
        let mut earlier = std::mem::take(&mut self.0);
        let mut current =
            Vec::from_iter(cells.iter().filter_map(|(at, cell)| Some((*at, Spelling::of(cell)?))));

        // Of two equal cells, the one that is still in its place is the unchanged one.
        let mut changed = Vec::from_iter(0..current.len());
        changed.sort_by_key(|nth| earlier.get(*nth) != Some(&current[*nth].1));
        let mut take = |is_wanted: &dyn Fn(&Spelling) -> bool| {
            earlier.iter().position(is_wanted).map(|at| earlier.remove(at))
        };
        changed.retain(|nth| take(&|other| *other == current[*nth].1).is_none());
        changed.retain(|nth| take(&|other| other.is_corrected_by(current[*nth].1)).is_none());

        let mut suspect = None;
        for nth in changed {
            let (position, spelling) = current[nth];
            if let Some(original) = take(&|other| other.may_become(spelling)) {
                current[nth].1 = original;
                suspect = suspect.or(Some(position));
            }
        }

        self.0 = current.into_iter().map(|(_, spelling)| spelling).collect();
        suspect
    }
}

impl fmt::Display for Spellings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write = |Spelling { value, shape, written }: &_| write!(f, "{value:04x}{shape:04x}{written:04x}");
        self.0.iter().try_for_each(write)
    }
}
