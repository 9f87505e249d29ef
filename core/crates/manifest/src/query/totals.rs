//! The arguments `group` and `totals` of a query, as `GROUP BY` and the aggregate functions of SQL.

use super::field::Field;

/// A calendar period. A week begins on Monday.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    Day,
    Week,
    Month,
    Quarter,
    Year,
}

impl Period {
    pub(super) const ALL: [(&str, Self); 5] = [
        ("day", Self::Day),
        ("week", Self::Week),
        ("month", Self::Month),
        ("quarter", Self::Quarter),
        ("year", Self::Year),
    ];
}

/// `status`, or `month(paid_at)`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupKey {
    pub field: Field,
    pub period: Option<Period>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Summary {
    Count,
    Sum,
    Min,
    Max,
    /// With this number of digits after the point.
    Average(u32),
}

/// `sum(cents)`. `count()` counts the ids.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Total {
    pub summary: Summary,
    pub field: Field,
}

/// A value that each group has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Column {
    Key(GroupKey),
    Total(Total),
}

/// An item of `group`, `totals` or their `sort`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WrittenColumn {
    /// Its text, which names it in the response.
    pub label: String,
    pub column: Column,
    pub is_descending: bool,
}
