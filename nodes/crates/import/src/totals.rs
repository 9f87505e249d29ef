//! Recognises rows of totals. A label such as `Total` only raises a doubt, because it can be an id. The sums are the proof.

use crate::columns::Columns;
use crate::numbers::{self, MARKS};
use crate::options::Kind;

const LABELS: [&str; 17] = [
    "total",
    "totals",
    "subtotal",
    "subtotals",
    "sub-total",
    "sous-total",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "zwischensumme",
    "totaal",
    "subtotaal",
    "totale",
    "итого",
    "合计",
];
/// Sums are exact to this many digits of the fraction. A column with a longer fraction has no sum.
const SCALE: usize = 18;

/// Whether a word of the text is a label. `total-1` and `sum_insured` are one word each.
pub(crate) fn has_label(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_' | '.' | '/' | '@'));
    words.map(|word| word.trim_end_matches('.').to_lowercase()).any(|word| LABELS.contains(&word.as_str()))
}

/// The sum of the column of each field.
pub(crate) struct Sums(Vec<Sum>);

#[derive(Clone)]
struct Sum {
    /// With each decimal mark, which is not known yet. `None` if a value is no number with it.
    values: [Option<i128>; 2],
    /// The number of values that are not zero. A row that equals only one other row proves nothing.
    terms: u64,
}

impl Sums {
    pub(crate) fn new(columns: &Columns) -> Self {
        let sum = |kind| {
            let is_numeric = matches!(kind, Some(Kind::Integer | Kind::Number | Kind::Decimal));
            Sum { values: [is_numeric.then_some(0); 2], terms: 0 }
        };
        Self(columns.fields.iter().map(|field| sum(field.kind)).collect())
    }

    /// The row must have a cell for each field.
    pub(crate) fn add(&mut self, columns: &Columns, cells: &[String]) {
        for (field, sum) in columns.fields.iter().zip(&mut self.0) {
            let cell = &cells[field.position];
            if cell.is_empty() || sum.values == [None; 2] {
                continue;
            }
            let terms = scaled(cell);
            sum.terms += u64::from(!terms.contains(&Some(0)));
            sum.values = [0, 1].map(|mark| sum.values[mark]?.checked_add(terms[mark]?));
        }
    }

    /// Whether a row has a label, and its other values are the sums. The label is in place of the id, or there is no id.
    pub(crate) fn are_in(&self, columns: &Columns, cells: &[String]) -> bool {
        let label = match cells.get(columns.id) {
            Some(id) if id.is_empty() => cells.iter().position(|cell| has_label(cell)),
            Some(id) => has_label(id).then_some(columns.id),
            None => None,
        };
        let Some(label) = label.filter(|_| cells.len() <= columns.names.len()) else { return false };

        let others = columns.fields.iter().zip(&self.0).filter(|(field, _)| field.position != label);
        let values = others.filter_map(|(field, sum)| Some((cells.get(field.position)?, sum)));
        let values = Vec::from_iter(values.filter(|(cell, _)| !cell.is_empty()));
        values.iter().any(|(_, sum)| sum.terms >= 2) && values.iter().all(|(cell, sum)| sum.is(cell))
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
