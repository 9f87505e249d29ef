//! What the values of a column show about how its ambiguous values are read.

use crate::dates;
use crate::options::{DateOrder, DecimalMark, Kind};
use crate::values::Notation;

/// Values settle only those of their group. Dates have a group for each separator; other values have one group.
pub(crate) type Group = Option<char>;

pub(crate) fn group(cell: &str, kind: Option<Kind>) -> Group {
    matches!(kind, Some(Kind::Date | Kind::DateTime)).then(|| dates::separator(cell))
}

/// What is found in one group.
#[derive(Clone, Default)]
pub(crate) struct Findings {
    evidence: Evidence,
    /// The first cell that is ambiguous by itself, with its line.
    pub(crate) ambiguous: Option<(u64, String)>,
}

/// One value is not enough: a correction of it would change the meaning of other rows, and they would be sent again.
#[derive(Clone, Copy, Default)]
enum Evidence {
    #[default]
    None,
    Single(Notation, u64),
    Confirmed(Notation, [u64; 2]),
    Contradictory,
}

impl Findings {
    pub(crate) fn add(&mut self, shown: Notation, line: u64) {
        if shown == Notation::default() {
            return;
        }
        self.evidence = match self.evidence {
            Evidence::None => Evidence::Single(shown, line),
            Evidence::Single(notation, first) if notation == shown => {
                Evidence::Confirmed(shown, [first, line])
            }
            Evidence::Confirmed(notation, _) if notation == shown => self.evidence,
            Evidence::Single(..) | Evidence::Confirmed(..) | Evidence::Contradictory => {
                Evidence::Contradictory
            }
        };
    }

    /// The notation of the group, and a text that continues "the column has".
    pub(crate) fn conclusion(&self, group: Group) -> Option<(Notation, String)> {
        let Evidence::Confirmed(notation, [first, second]) = self.evidence else { return None };
        let what = match (notation.mark, notation.order, group) {
            (Some(DecimalMark::Point), ..) => "decimal points".to_owned(),
            (Some(DecimalMark::Comma), ..) => "decimal commas".to_owned(),
            (None, Some(DateOrder::MonthFirst), Some('.')) | (None, None, _) | (None, _, None) => {
                return None;
            }
            (None, Some(DateOrder::DayFirst), Some(with)) => format!("the day first in dates with `{with}`"),
            (None, Some(DateOrder::MonthFirst), Some(with)) => {
                format!("the month first in dates with `{with}`")
            }
        };
        Some((notation, format!("{what}, as lines {first} and {second} show")))
    }
}
