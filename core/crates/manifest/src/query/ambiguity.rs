//! Comparisons that an expression refuses, because they have two readings. Filters and sort orders refuse them too.
//!
//! | row | filter | as written | by value |
//! |---|---|---|---|
//! | `"9.00"` | `total > "50.00"` | true | false |
//! | `"100.00"` | `total > 50` | unknown | true |
//! | `"9.50"` | `total == "9.5"` | false | true |
//! | `"2026-06-01T20:00:00-05:00"` | `at >= "2026-06-02"` | false | true |
//!
//! Only a row shows that, so a query fails when it meets one. A field with a type or a function has one reading.

use super::dates::{self, is_date};
use super::field::{Field, RowRef, SortField};
use super::filter::{Comparison, Condition, keys_in, typed_key};
use super::key;
use crate::cel::Shape;
use std::cmp::Ordering;

impl Condition {
    /// The field that makes the result ambiguous for this row. `shape` is that of the rows.
    #[must_use]
    pub fn ambiguous_field(&self, row: RowRef<'_>, shape: &Shape) -> Option<&Field> {
        match self {
            Self::All(parts) => ambiguous_part(parts, false, row, shape),
            Self::Any(parts) => ambiguous_part(parts, true, row, shape),
            Self::Not(inner) => inner.ambiguous_field(row, shape),
            Self::Compare(field, comparison, bound) => {
                is_ambiguous(field, *comparison, bound, row, shape).then_some(field)
            }
            Self::OneOf(field, keys) => keys
                .iter()
                .any(|key| is_ambiguous(field, Comparison::EQUAL, key, row, shape))
                .then_some(field)
                .filter(|_| self.test(row) != Some(true)),
            Self::CompareFields(left, comparison, right) => {
                let bounds = if right.function.is_none() { keys_in(right, row) } else { Vec::new() };

                // A date is compared with a time of another field by value.
                let mut bounds = bounds.iter().filter(|bound| !is_date(bound));
                bounds.any(|bound| is_ambiguous(left, *comparison, bound, row, shape)).then_some(left)
            }
            Self::HasItem(field, wanted) => {
                let list =
                    field.find(row).filter(|_| field.function.is_none() && self.test(row) != Some(true))?;
                let differs =
                    |item| has_two_readings(&field.key_of(Some(item)), Comparison::EQUAL, wanted, false);
                list.as_array()?.iter().any(differs).then_some(field)
            }
            Self::Has(_) | Self::Text(..) | Self::Words(_) => None,
        }
    }
}

/// What a value without a type may stand for in a sort order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reading {
    Number,
    /// A string that is a number or a code.
    Digits,
    /// A string that has a place by its value too.
    Amount,
    /// The same for a time or a date.
    Time,
    /// Any other string that is not empty.
    Text,
    Nothing,
}

impl SortField {
    /// Whether it has neither a type nor a function in rows of this shape.
    #[must_use]
    pub fn is_untyped(&self, shape: &Shape) -> bool {
        self.field.function.is_none() && self.field.shape_in(shape) == Some(&Shape::Unknown)
    }

    /// What a key of an untyped field may stand for.
    #[must_use]
    pub fn reading_of(key: &[u8]) -> Reading {
        let Some(text) = key::as_text(key).filter(|text| !text.is_empty()) else {
            return if key[0] == key::NUMBER { Reading::Number } else { Reading::Nothing };
        };

        // A hash such as `12345e67` is no amount.
        let is_hexadecimal = text.contains(['e', 'E']) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if typed_key(key) == key || is_hexadecimal {
            Reading::Text
        } else if text.bytes().all(|byte| byte.is_ascii_digit()) {
            Reading::Digits
        } else if typed_key(key)[0] == key::TIME {
            Reading::Time
        } else {
            Reading::Amount
        }
    }

    /// Whether two keys of an untyped field have the opposite order by their values. With `breaks_ties`, a later field orders
    /// equal values, so two spellings of one value count too.
    #[must_use]
    pub fn misplaces(one: &[u8], other: &[u8], breaks_ties: bool) -> bool {
        let greater = Comparison { order: Ordering::Greater, or_equal: breaks_ties };
        one != other && greater.holds(&typed_key(one.min(other)), &typed_key(one.max(other))) == Some(true)
    }
}

/// A part that is `decisive` in both readings settles the whole.
fn ambiguous_part<'c>(
    parts: &'c [Condition],
    decisive: bool,
    row: RowRef<'_>,
    shape: &Shape,
) -> Option<&'c Field> {
    let field = parts.iter().find_map(|part| part.ambiguous_field(row, shape))?;
    let settles =
        |part: &Condition| part.test(row) == Some(decisive) && part.ambiguous_field(row, shape).is_none();
    (!parts.iter().any(settles)).then_some(field)
}

fn is_ambiguous(field: &Field, comparison: Comparison, bound: &[u8], row: RowRef<'_>, shape: &Shape) -> bool {
    if !field.is_plain() || !may_be_number_or_time(bound) {
        return false;
    }

    let is_untyped = field.shape_in(shape) == Some(&Shape::Unknown);
    keys_in(field, row).iter().any(|value| has_two_readings(value, comparison, bound, is_untyped))
}

fn has_two_readings(value: &[u8], comparison: Comparison, bound: &[u8], is_untyped: bool) -> bool {
    let has_same_type = value[0] == bound[0];
    if has_same_type && value[0] != key::TEXT {
        return false;
    }

    // A date is compared with a time by value. A declared string is compared with a date as it is written.
    if dates::order(value, bound).is_some() || (is_date(bound) && !is_untyped) {
        return false;
    }

    let [typed_value, typed_bound] = [value, bound].map(typed_key);

    // Strings of digits are codes, unless nothing is known of them and they are ordered.
    let is_ordered_or_time = comparison != Comparison::EQUAL || typed_value[0] == key::TIME;
    let may_be_meant_by_value = !has_same_type
        || (is_untyped && is_ordered_or_time)
        || has_point(value)
        || has_point(bound)
        || is_date(value);

    let Some(by_value) = comparison.holds(&typed_value, &typed_bound) else { return false };
    let as_written = comparison.holds(value, bound).or((comparison == Comparison::EQUAL).then_some(false));
    may_be_meant_by_value && typed_value[0] != key::TEXT && as_written != Some(by_value)
}

fn may_be_number_or_time(key: &[u8]) -> bool {
    key[0] == key::NUMBER || key::starts_like_number(key)
}

fn has_point(key: &[u8]) -> bool {
    key::as_text(key).is_some_and(|text| text.contains('.'))
}

/// Whether an index would hide rows that are ambiguous for this bound. They can be anywhere among the strings.
pub(super) fn needs_all_rows(field: &Field, comparison: Comparison, bound: &[u8], shape: &Shape) -> bool {
    let is_untyped = field.function.is_none()
        && field.shape_in(shape).is_some_and(|shape| *shape == Shape::Unknown || has_point(bound));
    is_untyped
        && comparison != Comparison::EQUAL
        && bound[0] == key::TEXT
        && typed_key(bound)[0] == key::NUMBER
}
