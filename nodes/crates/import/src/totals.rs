//! Recognises rows of totals. A label such as `Total` only raises a likeness, because it can be an id. So do sums alone, because
//! 10, 20 and 30 can be three bookings. Both together are the proof.

use crate::columns::Columns;
use crate::labels::has_label;
use crate::numbers::{self, MARKS};
use crate::options::Kind;
use crate::records::Record;
use std::collections::BTreeSet;

/// Sums are exact to this many digits of the fraction. A column with a longer fraction has no sum.
const SCALE: usize = 18;

/// What it means that a row without a label has the sums of the rows above it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Likeness {
    /// One value is the sum of two.
    Slight,
    /// The numbers are small, or there are texts too. So only the last row is suspect.
    IfLast,
    Strong,
}

/// Finds the rows of totals while a file is read. A subtotal has the sums since the one before it.
pub(crate) struct Totals {
    all: Sums,
    of_section: Sums,
    /// The lines of rows that have no label, and are probably totals.
    pub(crate) suspect_lines: BTreeSet<u64>,
    /// The last row that has cells in its columns, if it has sums but no label.
    pub(crate) last_likeness: Option<(u64, Likeness)>,
}

impl Totals {
    pub(crate) fn new(columns: &Columns) -> Self {
        Self {
            all: Sums::new(columns),
            of_section: Sums::new(columns),
            suspect_lines: BTreeSet::new(),
            last_likeness: None,
        }
    }

    /// Whether a row has a label, and the sums of all rows above it.
    pub(crate) fn are_in(&self, columns: &Columns, cells: &[String]) -> bool {
        self.all.are_in(columns, cells)
    }

    /// Adds a row that has a valid id.
    pub(crate) fn add(&mut self, columns: &Columns, Record { line, cells, .. }: &Record) {
        let likeness = [&self.all, &self.of_section]
            .map(|sums| sums.likeness(columns, cells))
            .into_iter()
            .max()
            .flatten();
        self.last_likeness = likeness.map(|likeness| (*line, likeness));

        if likeness == Some(Likeness::Strong) {
            self.suspect_lines.insert(*line);
            self.end_section(columns);
        } else {
            self.all.add(columns, cells);
            self.of_section.add(columns, cells);
        }
    }

    pub(crate) fn end_section(&mut self, columns: &Columns) {
        self.of_section = Sums::new(columns);
    }
}

/// The sum of the column of each field.
struct Sums(Vec<Sum>);

#[derive(Clone)]
struct Sum {
    is_numeric: bool,
    /// With each decimal mark, which is not known yet. `None` if a value is no number with it.
    values: [Option<i128>; 2],
    /// The number of values that are not zero. Without a label, a row that equals only one other row proves nothing.
    terms: u64,
}

impl Sums {
    fn new(columns: &Columns) -> Self {
        let sum = |kind| {
            let is_numeric = matches!(kind, Some(Kind::Integer | Kind::Number | Kind::Decimal));
            Sum { is_numeric, values: [is_numeric.then_some(0); 2], terms: 0 }
        };
        Self(columns.fields.iter().map(|field| sum(field.kind)).collect())
    }

    /// The row must have a cell for each field.
    fn add(&mut self, columns: &Columns, cells: &[String]) {
        for (field, sum) in columns.fields.iter().zip(&mut self.0) {
            let cell = &cells[field.position];
            if cell.is_empty() || sum.values == [None; 2] {
                continue;
            }

            // A cell such as `#N/A` is rejected, and the total may lack it.
            let terms = scaled(cell);
            if terms == [None; 2] {
                continue;
            }
            sum.terms += u64::from(!terms.contains(&Some(0)));
            sum.values = [0, 1].map(|mark| sum.values[mark]?.checked_add(terms[mark]?));
        }
    }

    /// Whether a row has a label, and its other values are the sums. The label is in place of the id, or there is no id.
    fn are_in(&self, columns: &Columns, cells: &[String]) -> bool {
        let label = match cells.get(columns.id) {
            Some(id) if id.is_empty() => cells.iter().position(|cell| has_label(cell)),
            Some(id) => has_label(id).then_some(columns.id),
            None => None,
        };
        let Some(label) = label.filter(|_| cells.len() <= columns.names.len()) else { return false };

        let values = self.values(columns, cells, label);
        values.iter().any(|(_, sum)| sum.terms >= 2) && values.iter().all(|(cell, sum)| sum.is(cell))
    }

    /// The cells of a row that are not empty, with the sums of their columns. The `label` is left out.
    fn values<'c>(&self, columns: &Columns, cells: &'c [String], label: usize) -> Vec<(&'c String, &Sum)> {
        let others = columns.fields.iter().zip(&self.0).filter(|(field, _)| field.position != label);
        let values = others.filter_map(|(field, sum)| Some((cells.get(field.position)?, sum)));
        values.filter(|(cell, _)| !cell.is_empty()).collect()
    }

    /// How unlikely it is that a row has the sums by chance; `None` unless all its numbers are sums.
    fn likeness(&self, columns: &Columns, cells: &[String]) -> Option<Likeness> {
        let values = self.values(columns, cells, columns.id);
        let (numbers, texts): (Vec<_>, Vec<_>) = values.into_iter().partition(|(_, sum)| sum.is_numeric);

        // `Total SE` is a company, and `Lump sum` a payment.
        let is_label =
            |cell: &String| cell.to_lowercase() == "grand total" || (has_label(cell) && !cell.contains(' '));
        let is_labelled = cells.iter().any(is_label);
        let terms_min = if is_labelled { 1 } else { 2 };
        let sums = Vec::from_iter(
            numbers.iter().filter(|(_, sum)| sum.terms >= terms_min && !sum.values.contains(&Some(0))),
        );
        if sums.is_empty() || !numbers.iter().all(|(cell, sum)| sum.is(cell)) {
            return None;
        }

        let is_simple = sums.len() == 1 && sums[0].1.terms == 2;
        let has_many_digits = sums.iter().any(|(cell, _)| cell.matches(char::is_numeric).count() >= 3);

        Some(if is_labelled {
            Likeness::Strong
        } else if is_simple {
            Likeness::Slight
        } else if has_many_digits && texts.is_empty() {
            Likeness::Strong
        } else {
            Likeness::IfLast
        })
    }
}

impl Sum {
    fn is(&self, cell: &str) -> bool {
        self.values.into_iter().zip(scaled(cell)).any(|(sum, value)| sum.is_some() && sum == value)
    }
}

/// The number with each decimal mark, in units of its last possible digit.
fn scaled(cell: &str) -> [Option<i128>; 2] {
    MARKS.map(|mark| {
        let number = numbers::parse(cell, mark)?;
        let (whole, fraction) = number.plain.split_once('.').unwrap_or((&number.plain, ""));
        format!("{whole}{fraction:0<SCALE$}").parse().ok().filter(|_| fraction.len() <= SCALE)
    })
}
