//! The condition of a query.
//!
//! A comparison with a missing field, or with a value of another type, is unknown. `!` of unknown is unknown, and a row
//! matches only if the whole condition is true. `&&` and `||` treat unknown as CEL treats an error.
//!
//! A path through a list, such as `lines.sku`, has a value for each item. A test holds if it holds for any of them.

use super::ambiguity;
use super::dates;
use super::field::{Field, Function, RowRef, with_time};
use super::key::{self, COLLECTION, MISSING, NULL};
use super::words::WordMatch;
use crate::cel::Shape;
use crate::cel::timestamp::is_start_of_timestamp;
use cloudlysis_machine::time::Wall;
use serde_json::Value;
use std::cmp::Ordering;

/// `<`, `<=`, `>`, `>=` or `==`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Comparison {
    pub order: Ordering,
    pub or_equal: bool,
}

impl Comparison {
    pub const EQUAL: Self = Self { order: Ordering::Equal, or_equal: true };

    /// Compares two keys; `None` for unknown. The first byte of a key is its type.
    pub(super) fn holds(self, left: &[u8], right: &[u8]) -> Option<bool> {
        // Every value can be compared with null. The key of a list or an object does not have its content.
        let left_type = left[0];
        let right_type = right[0];
        let is_comparable = left_type != MISSING
            && (right_type == left_type || right_type == NULL)
            && right_type != COLLECTION;
        is_comparable.then(|| self.accepts(left.cmp(right)))
    }

    fn accepts(self, order: Ordering) -> bool {
        order == self.order || (self.or_equal && order.is_eq())
    }

    /// Compares a value of a field with a constant. A date is compared with a time by value.
    fn holds_in(self, field: &Field, value: &[u8], bound: &[u8]) -> Option<bool> {
        let of_date = if field.is_plain() { dates::order(value, bound) } else { None };
        of_date.map(|order| self.accepts(order)).or_else(|| self.holds(value, bound))
    }

    /// Compares the values of two fields. They must have the same type: `holds` would accept null on the right with any.
    fn holds_between(self, fields: [&Field; 2], left: &[u8], right: &[u8]) -> Option<bool> {
        if fields.into_iter().all(Field::is_plain)
            && let Some(order) =
                dates::order(left, right).or_else(|| Some(dates::order(right, left)?.reverse()))
        {
            return Some(self.accepts(order));
        }
        if left[0] == right[0] { self.holds(left, right) } else { None }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TextTest {
    StartsWith,
    EndsWith,
    Contains,
}

/// Constants are encoded as [`key`]s.
#[derive(Clone, PartialEq, Debug)]
pub enum Condition {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Compare(Field, Comparison, Vec<u8>),
    CompareFields(Field, Comparison, Field),
    /// The keys are sorted, and differ.
    OneOf(Field, Vec<Vec<u8>>),
    /// An item of a list, or the name of a field of an object.
    HasItem(Field, Vec<u8>),
    Has(Field),
    Text(Field, TextTest, String),
    Words(WordMatch),
}

impl Field {
    /// The key of the only date that an index of this field can have on the wrong side of a time.
    #[must_use]
    pub fn date_nearest_to(&self, time: &[u8]) -> Option<Vec<u8>> {
        if self.is_plain() { dates::nearest(time) } else { None }
    }
}

impl TextTest {
    fn holds(self, text: &str, part: &str) -> bool {
        match self {
            Self::StartsWith => text.starts_with(part),
            Self::EndsWith => text.ends_with(part),
            Self::Contains => text.contains(part),
        }
    }
}

impl Condition {
    /// `None` for unknown.
    pub fn test(&self, row: RowRef<'_>) -> Option<bool> {
        match self {
            Self::All(parts) => until(false, parts.iter().map(|part| part.test(row))),
            Self::Any(parts) => until(true, parts.iter().map(|part| part.test(row))),
            Self::Not(inner) => inner.test(row).map(|value| !value),
            Self::Compare(field, comparison, key) => {
                test_values(field, row, |value| comparison.holds_in(field, &field.key_of(value), key))
            }
            Self::CompareFields(left, comparison, right) => test_values(left, row, |value| {
                let key = left.key_of(value);
                test_values(right, row, |value| {
                    comparison.holds_between([left, right], &key, &right.key_of(value))
                })
            }),
            Self::OneOf(field, keys) => {
                test_values(field, row, |value| is_one_of(&field.key_of(value), keys))
            }
            Self::HasItem(field, wanted) => test_values(field, row, |value| has_item(field, value?, wanted)),
            Self::Has(field) => test_values(field, row, |value| Some(field.key_of(value)[0] != MISSING)),
            Self::Words(search) => Some(search.test(row)),
            Self::Text(field, test, part) => {
                test_values(field, row, |value| Some(test.holds(&key::as_text(&field.key_of(value))?, part)))
            }
        }
    }

    /// Lets it compare decimals, timestamps and durations by their values. `row` is the shape of the rows.
    pub fn apply_shape(&mut self, row: &Shape) {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter_mut().for_each(|part| part.apply_shape(row)),
            Self::Not(inner) => inner.apply_shape(row),
            Self::Compare(field, comparison, key) => {
                // Clients write their own offsets, so a bound with a part of a time of day must be compared by value.
                let has_offsets = field.shape_in(row) == Some(&Shape::DateTime) && field.function.is_none();
                if has_offsets && let Some(complete) = dates::completed_time(key) {
                    *key = complete;
                }

                if field.function.is_none()
                    && field.shape_in(row) == Some(&Shape::PlatformTime)
                    && let Some(written) = as_platform_time(key)
                {
                    *key = written;
                }

                // A bound such as "2026-06" is no timestamp, and can only be meant as a string.
                let typed = typed_key(key);
                let is_year = typed[0] == key::NUMBER && key[0] == key::TEXT && field.is_time_in(row);
                let is_no_decimal = field.shape_in(row) == Some(&Shape::Decimal)
                    && key::as_text(key).is_some_and(|text| key::number(&text, &mut Vec::new()).is_none());
                let is_string = typed[0] == key::TEXT || is_year || is_no_decimal;
                if (!is_string || *comparison == Comparison::EQUAL)
                    && field.apply_shape(row)
                    && !is_no_decimal
                {
                    *key = typed;
                }

                if ambiguity::needs_all_rows(field, *comparison, key, row) {
                    // The planner does not look into an `||` of one part.
                    *self = Self::Any(vec![self.clone()]);
                } else if *comparison == Comparison::EQUAL
                    && let Some(date) = equal_date(field, key, row)
                {
                    let mut keys = vec![date, key.clone()];
                    keys.sort_unstable();
                    *self = Self::OneOf(field.clone(), keys);
                }
            }
            Self::CompareFields(left, _, right) => {
                // `|` converts both. If one is typed, the other must be read in the same way.
                if left.apply_shape(row) | right.apply_shape(row) {
                    left.function.get_or_insert(Function::Typed);
                    right.function.get_or_insert(Function::Typed);
                }
            }
            Self::OneOf(field, keys) => {
                if field.apply_shape(row) {
                    *keys = keys.iter().map(|key| typed_key(key)).collect();
                } else if field.is_plain() && field.shape_in(row) == Some(&Shape::PlatformTime) {
                    *keys =
                        keys.iter().map(|key| as_platform_time(key).unwrap_or_else(|| key.clone())).collect();
                }

                let dates = Vec::from_iter(keys.iter().filter_map(|key| equal_date(field, key, row)));
                keys.extend(dates);
                keys.sort_unstable();
                keys.dedup();
            }
            Self::HasItem(field, key) => {
                if field.shape_in(row).is_some_and(|list| list.item().is_typed_string()) {
                    field.function = Some(Function::Typed);
                    *key = typed_key(key);
                } else if let Some(date) = equal_date(field, key, row) {
                    *self = Self::Any(vec![Self::HasItem(field.clone(), date), self.clone()]);
                }
            }
            Self::Has(_) | Self::Text(..) | Self::Words(_) => {}
        }
    }

    /// A decimal, a timestamp or a duration that `<` or `>` compares with a constant of another type, and what it is. The
    /// condition must have [its shape](Self::apply_shape).
    pub fn mistyped_bound(&self, row: &Shape) -> Option<(&Field, &'static str)> {
        let (field, bound) = match self {
            Self::All(parts) | Self::Any(parts) => {
                return parts.iter().find_map(|part| part.mistyped_bound(row));
            }
            Self::Not(inner) => return inner.mistyped_bound(row),
            Self::Words(search) => {
                let number = search.fields.iter().find(|field| field.shape_in(row) == Some(&Shape::Integer));
                return number.map(|field| (field, "an integer"));
            }
            Self::Compare(field, comparison, bound) if *comparison != Comparison::EQUAL => (field, bound),
            Self::Compare(..)
            | Self::CompareFields(..)
            | Self::OneOf(..)
            | Self::HasItem(..)
            | Self::Has(_)
            | Self::Text(..) => {
                return None;
            }
        };

        let shape = field.shape_in(row).filter(|_| field.as_written().function.is_none())?;
        let is_time = || {
            let is_start = key::as_text(bound).is_some_and(|text| is_start_of_timestamp(&text));
            is_start || typed_key(bound)[0] == key::TIME
        };
        if field.is_time_in(row) {
            return (!is_time()).then_some((field, "a timestamp"));
        }
        if *shape == Shape::String && field.is_plain() && bound[0] == key::NUMBER {
            return Some((field, "a string"));
        }
        if *shape == Shape::Integer && bound[0] == key::TEXT {
            return Some((field, "an integer"));
        }

        let expected = if *shape == Shape::Decimal { "a decimal" } else { "a duration" };
        (shape.is_typed_string() && bound[0] != key::NUMBER).then_some((field, expected))
    }

    /// A field that `<` or `>` compares with a date such as `31.12.2020`. That is wrong for every notation in the rows.
    pub fn unsortable_date(&self) -> Option<&Field> {
        self.leaves().into_iter().find_map(|leaf| {
            let Self::Compare(field, comparison, bound) = leaf else { return None };
            let is_ordered = *comparison != Comparison::EQUAL && field.is_plain();
            (is_ordered && dates::is_unsortable_date(bound)).then_some(field)
        })
    }

    /// The date that an index can have on the wrong side of the time in this comparison, and whether that date matches.
    pub fn nearest_date(&self) -> Option<(Vec<u8>, bool)> {
        let Self::Compare(field, comparison, bound) = self else { return None };
        let date = field.date_nearest_to(bound)?;
        let matches = comparison.holds_in(field, &date, bound)?;
        Some((date, matches))
    }

    /// Its conditions without `&&`, `||` and `!`, in the order of its text.
    pub fn leaves(&self) -> Vec<&Self> {
        if let Self::All(parts) | Self::Any(parts) = self {
            return parts.iter().flat_map(Self::leaves).collect();
        }
        if let Self::Not(inner) = self { inner.leaves() } else { vec![self] }
    }

    /// The conditions that `&&` joins.
    pub fn parts(&self) -> Vec<&Self> {
        if let Self::All(parts) = self { parts.iter().flat_map(Self::parts).collect() } else { vec![self] }
    }

    /// The field and its key, if the condition allows only one value.
    pub fn equality(&self) -> Option<(&Field, &[u8])> {
        if let Self::OneOf(field, keys) = self
            && let [key] = &keys[..]
        {
            return Some((field, key));
        }
        if let Self::Compare(field, Comparison::EQUAL, key) = self { Some((field, key)) } else { None }
    }

    /// The field and its keys, if the condition allows only these values. See [`keys_in`].
    pub fn allowed_keys(&self) -> Option<(&Field, &[Vec<u8>])> {
        if let Self::OneOf(field, keys) = self {
            return Some((field, keys));
        }
        let Self::Compare(field, Comparison::EQUAL, key) = self else { return None };
        Some((field, std::slice::from_ref(key)))
    }

    /// Its first search for words that is not negated.
    pub fn words(&self) -> Option<&WordMatch> {
        if let Self::All(parts) | Self::Any(parts) = self {
            return parts.iter().find_map(Self::words);
        }
        if let Self::Words(search) = self { Some(search) } else { None }
    }

    pub fn fields(&self) -> Vec<&Field> {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::fields).collect(),
            Self::Not(inner) => inner.fields(),
            Self::Words(search) => search.fields.iter().collect(),
            Self::CompareFields(left, _, right) => vec![left, right],
            Self::Compare(field, ..)
            | Self::OneOf(field, _)
            | Self::HasItem(field, _)
            | Self::Has(field)
            | Self::Text(field, ..) => vec![field],
        }
    }
}

/// Takes results until one is `decisive`. If none is, one unknown result makes the whole unknown.
fn until(decisive: bool, results: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut whole = Some(!decisive);
    for result in results {
        match result {
            Some(value) if value == decisive => return Some(decisive),
            Some(_) => {}
            None => whole = None,
        }
    }
    whole
}

/// The keys of all values that a condition tests for this field.
pub fn keys_in(field: &Field, row: RowRef<'_>) -> Vec<Vec<u8>> {
    if let Some(value) = field.find(row) {
        return vec![field.key_of(Some(&value))];
    }
    match field.find_in_lists(row) {
        Some(values) => values.into_iter().map(|value| field.key_of(value)).collect(),
        None => vec![field.key_of(None)],
    }
}

/// Tests the value of a field, or its values in the items of lists. A missing value is `None`.
fn test_values(
    field: &Field,
    row: RowRef<'_>,
    test: impl Fn(Option<&Value>) -> Option<bool>,
) -> Option<bool> {
    if let Some(value) = field.find(row) {
        return test(Some(&value));
    }
    match field.find_in_lists(row) {
        Some(values) => until(true, values.into_iter().map(test)),
        None => test(None),
    }
}

/// As for `==`, the list needs an item of the same type, or null. An empty list gives false.
fn is_one_of(key: &Vec<u8>, keys: &[Vec<u8>]) -> Option<bool> {
    let is_comparable = keys.is_empty() || keys.iter().any(|other| [key[0], NULL].contains(&other[0]));
    (key[0] != MISSING && is_comparable).then(|| keys.binary_search(key).is_ok())
}

fn has_item(field: &Field, value: &Value, wanted: &[u8]) -> Option<bool> {
    match value.as_array() {
        Some(items) => Some(items.iter().any(|item| field.key_of(Some(item)) == wanted)),
        None => Some(value.as_object()?.contains_key(&key::as_name(wanted)?)),
    }
}

/// The date that equals a time, if the field or its list can have dates and is compared as it is written.
fn equal_date(field: &Field, time: &[u8], row: &Shape) -> Option<Vec<u8>> {
    let is_typed = field.shape_in(row)?.contains(Shape::is_typed_string);
    if field.is_plain() && !is_typed { dates::beginning_at(time) } else { None }
}

/// The key of a time as the platform writes it. `None` if that would round it.
fn as_platform_time(bound: &[u8]) -> Option<Vec<u8>> {
    let text = with_time(&key::as_text(bound)?).into_owned();
    let time = Wall::of_rfc3339(&text).filter(|time| Wall::not_before(&text) == Some(*time))?;

    let mut written = Vec::new();
    key::text(&time.rfc3339(), &mut written);
    Some(written)
}

/// The key of a constant beside a typed field. It is the same for all spellings of a decimal or a time.
#[must_use]
pub fn typed_key(key: &[u8]) -> Vec<u8> {
    let mut typed = Vec::new();
    let encoded = key::as_text(key).and_then(|text| Function::Typed.encode(&text.into(), &mut typed));
    if encoded.is_some() { typed } else { key.to_vec() }
}

#[cfg(test)]
mod tests {
    use super::{RowRef, Shape};
    use crate::query::parse;
    use serde_json::json;

    #[test]
    fn a_timestamp_of_the_platform_is_compared_with_any_form_of_a_time() {
        let shape = Shape::Object([("at".to_owned(), Shape::PlatformTime)].into(), Box::default());
        let value = json!({ "at": "2026-01-01T10:00:00.262Z" });
        let row = RowRef { id: "a", seq: 1, value: &value };

        for filter in ["at >= '2026-01-01T10:00:00Z'", "at < '2026-01-01T06:00:00-05:00'"] {
            let mut condition = parse::filter(filter).expect("a filter");
            condition.apply_shape(&shape);
            assert_eq!(
                (condition.test(row), condition.ambiguous_field(row, &shape)),
                (Some(true), None),
                "{filter}"
            );
        }
    }

    #[test]
    fn a_date_that_cannot_be_sorted_is_no_bound() {
        let is_refused = |filter: &str| parse::filter(filter).expect("a filter").unsortable_date().is_some();

        for date in ["31.12.2020", "12/31/2020", "1-2-2020", "2027-1-1", "2027/1/15"] {
            assert!(
                is_refused(&format!("!(day < '{date}')")) && !is_refused(&format!("day == '{date}'")),
                "{date}"
            );
        }
        for text in ["2027-01-02", "2027-01-1", "2027/01/02", "2027-01", "1.2.3", "123-45-6789"] {
            assert!(!is_refused(&format!("day < '{text}'")), "{text}");
        }
    }

    #[test]
    fn a_time_with_an_offset_is_compared_with_an_incomplete_bound_by_value() {
        let shape = Shape::Object([("at".to_owned(), Shape::DateTime)].into(), Box::default());
        let value = json!({ "at": "2026-01-01T01:00:00+02:00" });

        for filter in ["at < '2026-01-01T00:30:00'", "at < '2026-01-01T00'", "at > '2025-12-31T22:5'"] {
            let mut condition = parse::filter(filter).expect("a filter");
            condition.apply_shape(&shape);
            assert!(condition.mistyped_bound(&shape).is_none(), "{filter}");
            assert_eq!(condition.test(RowRef { id: "a", seq: 1, value: &value }), Some(true), "{filter}");
        }
    }
}
