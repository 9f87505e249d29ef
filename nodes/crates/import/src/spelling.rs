//! Short hashes of cells, which show whether a spreadsheet has changed one, such as `007` to `7`.
//!
//! A cell is suspect if it is new, and a spreadsheet may have made it from a cell that is gone:
//!
//! | kind | suspect | a correction |
//! |---|---|---|
//! | string | the same value, `1,5` for `1.50`; another shape, `2-Jan` for `1-2` | the same shape, `1-3` for `1-2` |
//! | date or number | the same digits with another meaning, `2/1/2024` for `2024-02-01` if days come first | other digits |
//!
//! Columns do not count, because a correction can move the cells of a row.

use crate::cells::unprotected;
use crate::hash::hash;
use crate::options::Options;
use crate::values::{self, read_either};
use crate::{numbers, plain};
use std::fmt;

/// The number of hexadecimal digits of a spelling.
const DIGITS: usize = 12;
/// A spreadsheet shows a number with more digits in a shorter form.
const SHOWN_DIGITS_MAX: usize = 11;
/// It shows at least this many significant digits of a usual number.
const SIGNIFICANT_DIGITS: usize = 8;
/// It loses the digits after these.
const KEPT_DIGITS_MAX: usize = 15;

/// The forms of strings whose value no spreadsheet changes: short plain numbers, and others that may get another notation,
/// such as `007`.
const PLAIN: u16 = 0;
const PADDED: u16 = 1;

/// How the words in numbers, dates and times begin: in English, German and French.
const WORDS: &str = "jan feb fév mar mär mrz apr avr may mai jun jul jui aug aoû sep oct okt nov dec dez déc";
const LETTERS: [&str; 5] = ["e", "t", "z", "am", "pm"];

/// Short hashes of one cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Spelling {
    /// It is the same in all known notations.
    value: u16,
    /// Of a string: [`PLAIN`], [`PADDED`], or its shape, which is the same for all digits. Of a date or a number: its meaning.
    form: u16,
    /// It is [`PLAIN`] for a short integer among the dates and numbers, because that has only one meaning.
    written: u16,
}

fn short(text: &str) -> u16 {
    hash([text]) as u16
}

impl Spelling {
    /// `None` if a spreadsheet leaves the cell as it is.
    pub(crate) fn of_string(cell: &str) -> Option<Self> {
        let text = &*unprotected(cell);
        let value =
            plain::in_any_spreadsheet(text).or_else(|| looks_like_value(text).then(|| text.to_owned()))?;

        let form = if is_short_number(text) {
            PLAIN
        } else if text.len() <= SHOWN_DIGITS_MAX && text.bytes().all(|byte| byte.is_ascii_digit()) {
            PADDED
        } else {
            short(&shape(text)).max(PADDED + 1)
        };
        Some(Self { value: short(&value), form, written: short(text) })
    }

    /// `None` unless the cell is a date or a number, and has only one meaning with these options.
    pub(crate) fn of_value(cell: &str, options: &Options) -> Option<Self> {
        let (value, meaning) = date(cell, options).or_else(|| number(cell, options))?;
        let is_short_integer = is_short_number(cell) && !cell.contains('.');
        let written = if is_short_integer { PLAIN } else { short(cell).max(PLAIN + 1) };
        Some(Self { value: short(&value), form: short(&meaning), written })
    }

    /// `None` unless it has lost digits, as `4.00638E+12` has. A spreadsheet writes zeros for them.
    pub(crate) fn of_shortened(cell: &str) -> Option<Self> {
        let spelling = Self::of_string(cell).filter(|_| numbers::looks_shortened(cell))?;
        Some(Self { form: PADDED, ..spelling })
    }

    /// Such a string keeps its value in any spreadsheet.
    pub(crate) const fn is_short_number(self) -> bool {
        self.form == PLAIN
    }

    /// Whether a spreadsheet can give the string another value.
    const fn has_shape(self) -> bool {
        self.form > PADDED
    }

    fn parse(text: &str) -> Option<Self> {
        let number = u64::from_str_radix(text, 16).ok()?;
        Some(Self { value: (number >> 32) as u16, form: (number >> 16) as u16, written: number as u16 })
    }
}

/// A date without what a spreadsheet can change, and as it is read. The first has no seconds, and no order of day and month.
fn date(cell: &str, options: &Options) -> Option<(String, String)> {
    let time =
        read_either(options.date_order, values::ORDERS, |order| plain::date_in(cell, order)).ok()??;
    let lower = time.day().min(time.month());
    let higher = time.day().max(time.month());
    Some((format!("{} {lower} {higher}", time.strftime("%Y %H:%M")), time.to_string()))
}

/// The same for a number. The first is rounded, and the same for each power of 1,000, so the decimal mark does not matter.
fn number(cell: &str, options: &Options) -> Option<(String, String)> {
    let read = |mark| {
        let number = numbers::parse(cell, mark)?;
        Some((numbers::without_last_zeros(&number.plain).to_owned(), number.is_shortened))
    };
    let (plain, is_shortened) = read_either(options.decimal_mark, numbers::MARKS, read).ok()??;

    let rounded = format!("{:.*e}", SIGNIFICANT_DIGITS - 1, plain.parse::<f64>().ok()?);
    let (digits, exponent) = rounded.split_once('e')?;
    let value = format!("{digits} {}", exponent.parse::<i32>().ok()?.rem_euclid(3));

    // A spreadsheet writes zeros for the digits that `4.00638E+12` has lost.
    Some((value, if is_shortened { cell.to_owned() } else { plain }))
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

/// A cell of the row that is being read.
#[derive(Clone, Copy)]
pub(crate) struct Cell {
    pub(crate) position: usize,
    pub(crate) spelling: Spelling,
    /// Whether a change of this kind would change the command.
    pub(crate) counts: bool,
}

/// What the difference between an earlier cell and a current one means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Harmless,
    Suspect,
}

/// Pairs an earlier spelling with a current cell. The first rule that does so decides.
type Rule = (fn(Spelling, Cell) -> bool, Change);

const STRING_RULES: [Rule; 7] = [
    // A plain number comes later. Otherwise `7` for `007` could pass for the unchanged number of another column.
    (|earlier, cell| earlier == cell.spelling && earlier.form != PLAIN, Change::Harmless),
    (|earlier, cell| earlier.value == cell.spelling.value && earlier.form != PLAIN, Change::Suspect),
    (|earlier, cell| earlier == cell.spelling, Change::Harmless),
    // Only a person adds zeros.
    (|earlier, cell| earlier.value == cell.spelling.value && cell.spelling.form == PADDED, Change::Harmless),
    (|earlier, cell| earlier.value == cell.spelling.value, Change::Suspect),
    (
        |earlier, cell| cell.counts && earlier.has_shape() && earlier.form == cell.spelling.form,
        Change::Harmless,
    ),
    (|earlier, cell| cell.counts && earlier.has_shape(), Change::Suspect),
];

const VALUE_RULES: [Rule; 3] = [
    (|earlier, cell| earlier.written == cell.spelling.written && earlier.written != PLAIN, Change::Harmless),
    (
        |earlier, Cell { spelling, .. }| (earlier.value, earlier.form) == (spelling.value, spelling.form),
        Change::Harmless,
    ),
    (|earlier, cell| earlier.value == cell.spelling.value && earlier.written != PLAIN, Change::Suspect),
];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Spellings(Vec<Spelling>);

impl Spellings {
    pub(crate) fn parse(text: &str) -> Self {
        let parts = (0..text.len()).step_by(DIGITS).map_while(|at| text.get(at..at + DIGITS));
        Self(parts.filter_map(Spelling::parse).collect())
    }

    pub(crate) fn update_strings(&mut self, cells: &[Cell]) -> Option<usize> {
        self.update(cells, &STRING_RULES)
    }

    pub(crate) fn update_values(&mut self, cells: &[Cell]) -> Option<usize> {
        self.update(cells, &VALUE_RULES)
    }

    /// Takes over the spellings of these cells, except those of suspect ones. Returns the position of a suspect one that counts.
    fn update(&mut self, cells: &[Cell], rules: &[Rule]) -> Option<usize> {
        let mut earlier = std::mem::replace(&mut self.0, cells.iter().map(|cell| cell.spelling).collect());

        let is_in_place =
            Vec::from_iter((0..cells.len()).map(|nth| earlier.get(nth) == Some(&cells[nth].spelling)));
        let mut unpaired = Vec::from_iter(0..cells.len());
        let mut suspect = None;

        for (pairs, change) in rules {
            // Of two equal cells, the one that is still in its place is the unchanged one.
            unpaired.sort_by_key(|nth| (is_in_place[*nth] == (*change == Change::Suspect), *nth));
            unpaired.retain(|nth| {
                let cell = cells[*nth];
                let Some(at) = earlier.iter().position(|other| pairs(*other, cell)) else { return true };

                let original = earlier.remove(at);
                if *change == Change::Suspect {
                    self.0[*nth] = original;
                    suspect = suspect.or(cell.counts.then_some(cell.position));
                }
                false
            });
        }
        suspect
    }
}

impl fmt::Display for Spellings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let write = |Spelling { value, form, written }: &_| write!(f, "{value:04x}{form:04x}{written:04x}");
        self.0.iter().try_for_each(write)
    }
}
