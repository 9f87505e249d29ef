//! What the key of a rejected row records about its cells, so that a change by a spreadsheet does not pass for a correction.
//!
//! It covers all cells, also ignored ones, because the file of rejected rows can be read with other options.
//!
//! ```text
//! STRINGS.VALUES.WIDTH
//! ```

use crate::options::Options;
use crate::spelling::{Cell, Spelling, Spellings};
use std::fmt;

/// What a cell is in the command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// Another notation would change its value.
    String,
    Value,
    /// It needs a correction anyway.
    Unreadable,
    Ignored,
    /// Its row has a wrong length.
    Unknown,
}

/// Why a row does not count as corrected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Suspicion {
    /// The string at this position has another notation.
    Respelled(usize),
    /// The date or number at this position has another meaning.
    Reread(usize),
    /// The row had a wrong length, and has only gained or lost empty cells at its end.
    Padded,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Fingerprint {
    strings: Spellings,
    values: Spellings,
    /// In a row of a wrong length, the number of cells up to the last one that is not empty.
    width: Option<usize>,
}

impl Fingerprint {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (strings, rest) = text.split_once('.')?;
        let (values, width) = rest.split_once('.')?;
        Some(Self {
            strings: Spellings::parse(strings),
            values: Spellings::parse(values),
            width: width.parse().ok(),
        })
    }

    /// Compares a row with the one that was rejected, and records it for its next rejection. What is suspect stays as it was.
    ///
    /// `cells` have their positions in the file, and include neither the reason nor the key.
    pub(crate) fn update(&mut self, cells: &[(usize, &str, Role)], options: &Options) -> Option<Suspicion> {
        let respelled = self.strings.update_strings(&strings(cells));
        let reread = self.values.update_values(&values(cells, options));

        let width = cells.iter().rposition(|(_, text, _)| !text.is_empty()).map_or(0, |last| last + 1);
        let is_padded = self.width == Some(width);
        let has_wrong_length = cells.iter().any(|(.., role)| *role == Role::Unknown);
        self.width = (has_wrong_length || is_padded).then_some(width);

        respelled
            .map(Suspicion::Respelled)
            .or(reread.map(Suspicion::Reread))
            .or(is_padded.then_some(Suspicion::Padded))
    }
}

fn strings(cells: &[(usize, &str, Role)]) -> Vec<Cell> {
    let cell = |&(position, text, role): &(usize, &str, Role)| {
        let spelling = Spelling::of_string(text)?;
        match role {
            Role::String | Role::Unknown => Some(Cell { position, spelling, counts: true }),
            // A number here must not pass for the unchanged string of another column.
            Role::Value | Role::Ignored if spelling.is_short_number() => None,
            Role::Value | Role::Ignored => Some(Cell { position, spelling, counts: false }),
            Role::Unreadable => {
                Some(Cell { position, spelling: Spelling::of_shortened(text)?, counts: false })
            }
        }
    };
    cells.iter().filter_map(cell).collect()
}

fn values(cells: &[(usize, &str, Role)], options: &Options) -> Vec<Cell> {
    let cell = |&(position, text, role): &(usize, &str, Role)| {
        Some(Cell { position, spelling: Spelling::of_value(text, options)?, counts: role == Role::Value })
    };
    cells.iter().filter_map(cell).collect()
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.", self.strings, self.values)?;
        self.width.map_or(Ok(()), |width| write!(f, "{width}"))
    }
}
