//! The condition of a query.
//!
//! A comparison with a missing field, or with a value of another type, is unknown. `!` of unknown is unknown, and a row
//! matches only if the whole condition is true. `&&` and `||` treat unknown as CEL treats an error.

use super::field::{Field, RowRef};
use super::key::{self, COLLECTION, MISSING, NULL};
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
    fn holds(self, left: &[u8], right: &[u8]) -> Option<bool> {
        let order = left.cmp(right);
        // Every value can be compared with null. The key of a list or an object does not have its content.
        let left_type = left[0];
        let right_type = right[0];
        let is_comparable = left_type != MISSING
            && (right_type == left_type || right_type == NULL)
            && right_type != COLLECTION;
        is_comparable.then_some(order == self.order || (self.or_equal && order.is_eq()))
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
}

impl Condition {
    /// `None` for unknown.
    pub fn test(&self, row: RowRef<'_>) -> Option<bool> {
        match self {
            Self::All(parts) => Self::test_until(false, parts, row),
            Self::Any(parts) => Self::test_until(true, parts, row),
            Self::Not(inner) => inner.test(row).map(|value| !value),
            Self::Compare(field, comparison, key) => comparison.holds(&field.key(row), key),
            Self::CompareFields(left, comparison, right) => {
                let left = left.key(row);
                let right = right.key(row);
                // `holds` would accept null on the right with any type. Between two fields, the types must be the same.
                let is_same_type = left[0] == right[0];
                if is_same_type { comparison.holds(&left, &right) } else { None }
            }
            Self::OneOf(field, keys) => {
                let key = field.key(row);

                // As for `==`, the list needs an item of the same type, or null. An empty list gives false.
                let is_comparable =
                    keys.is_empty() || keys.iter().any(|other| [key[0], NULL].contains(&other[0]));
                (key[0] != MISSING && is_comparable).then(|| keys.binary_search(&key).is_ok())
            }
            Self::HasItem(field, wanted) => {
                let value = field.find(row)?;
                let mut key = Vec::new();
                let Some(items) = value.as_array() else {
                    return Some(value.as_object()?.contains_key(&key::as_text(wanted)?));
                };
                Some(items.iter().any(|item| {
                    key.clear();
                    key::value(item, &mut key);
                    key == *wanted
                }))
            }
            Self::Has(field) => Some(field.key(row)[0] != MISSING),
            Self::Text(field, test, part) => key::as_text(&field.key(row)).map(|text| match test {
                TextTest::StartsWith => text.starts_with(part),
                TextTest::EndsWith => text.ends_with(part),
                TextTest::Contains => text.contains(part),
            }),
        }
    }

    /// Tests the parts until one gives `decisive`. If none does, one unknown part makes the result unknown.
    fn test_until(decisive: bool, parts: &[Self], row: RowRef<'_>) -> Option<bool> {
        let mut result = Some(!decisive);
        for part in parts {
            match part.test(row) {
                Some(value) if value == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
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

    pub fn fields(&self) -> Vec<&Field> {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::fields).collect(),
            Self::Not(inner) => inner.fields(),
            Self::CompareFields(left, _, right) => vec![left, right],
            Self::Compare(field, ..)
            | Self::OneOf(field, _)
            | Self::HasItem(field, _)
            | Self::Has(field)
            | Self::Text(field, ..) => vec![field],
        }
    }
}
