//! `searchable` of a saga: the fields of its state by which operators can find instances.
//!
//! ```yaml
//! searchable: [customer, address.country]
//! ```
//!
//! The section decides nothing, so it is no part of the definition that an instance keeps. The current manifest applies to all
//! instances, also to finished ones.
//!
//! Limits: [`SEARCHABLE_MAX`] fields. Only strings, numbers and booleans can be found, also among the first
//! [`LIST_ITEMS_MAX`] items of the lists on a path.

use super::known_fields;
use crate::cel::{Kind, Type};
use crate::program::reader::Reader;
use crate::source::yaml::Node;
use cloudlysis_machine::time::Wall;
use serde_json::Value;
use std::borrow::Cow;

pub(super) const FIELD: &str = "searchable";

/// The most searchable fields of one saga. Each one is a row for each instance.
pub const SEARCHABLE_MAX: usize = 8;
/// The most items of a list by which an instance can be found. Each one is a row too.
pub const LIST_ITEMS_MAX: usize = 100;

/// Reads the paths. `programs` are those that write the state, or `None` if one of them is native.
pub(super) fn read(
    section: Option<&Node>,
    programs: Option<&[&Node]>,
    reader: &mut Reader<'_>,
) -> Vec<String> {
    let Some(section) = section else { return Vec::new() };
    let items = reader.items(section);
    if items.len() > SEARCHABLE_MAX {
        let message = format!("`{FIELD}` has {} fields; the limit is {SEARCHABLE_MAX}", items.len());
        reader.error(section.span, message, None);
    }

    let known = programs.map(known_fields::nested_in_states).unwrap_or_default();
    let mut paths = Vec::new();
    for item in items {
        let Some(path) = reader.text(item) else { continue };
        let segments: Vec<String> = ["state"].into_iter().chain(path.split('.')).map(str::to_owned).collect();

        if !segments.iter().all(|segment| is_field_name(segment)) {
            let help = "write a field of the state, such as `customer` or `address.country`";
            reader.error(item.span, format!("`{path}` is not the path of a field"), Some(help.to_owned()));
        } else if let Some((message, help)) = known.missing(&segments) {
            reader.error(item.span, message, Some(help));
        } else if paths.contains(&path) {
            reader.error(item.span, format!("`{FIELD}` has `{path}` twice"), None);
        } else {
            paths.push(path);
        }
    }
    paths
}

fn is_field_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|character| character.is_alphanumeric() || "_-".contains(character))
}

/// The text by which a value is found. `None` for null, a list or an object.
#[must_use]
pub fn search_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The values of the field with this path in a state: one, or one for each item of the lists on the way to it.
#[must_use]
pub fn values_at<'s>(state: &'s Value, path: &str) -> Vec<&'s Value> {
    let items = |value: &'s Value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);

    let mut values = vec![state];
    for name in path.split('.') {
        let fields = values.into_iter().filter_map(|parent| parent.get(name));
        values = fields.flat_map(items).take(LIST_ITEMS_MAX).collect();
    }
    values
}

/// The texts of these values.
#[must_use]
pub fn search_texts_at(state: &Value, path: &str) -> Vec<String> {
    values_at(state, path).into_iter().filter_map(search_text).collect()
}

/// Whether a stored value is the one that an operator has named. A plain string must be the same text: `1.1` is not `1.10`.
#[must_use]
pub fn is_found_by(stored: &Value, text: &str, has_spellings: bool) -> bool {
    search_text(stored).is_some_and(|found| {
        if stored.is_number() || has_spellings {
            comparable(&found) == comparable(text)
        } else {
            found == text
        }
    })
}

/// Whether the strings in the field with this path are decimals or times, by the type of the state.
#[must_use]
pub fn has_spellings(state: &Type, path: &str) -> bool {
    let without_list = |field: Type| field.as_list().cloned().unwrap_or(field);
    let field = path.split('.').fold(state.clone(), |parent, name| without_list(parent.field(name)));

    let kinds = [
        Kind::Decimal,
        Kind::StoredDecimal,
        Kind::Timestamp,
        Kind::StoredTimestamp,
        Kind::DateTime,
        Kind::PlatformTime,
    ];
    kinds.into_iter().any(|kind| field.has(kind))
}

/// The form in which texts are compared. It is the same for all spellings of a decimal, and of a time.
#[must_use]
pub fn comparable(text: &str) -> Cow<'_, str> {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_decimal = |(whole, fraction): (&str, &str)| {
        is_digits(whole.strip_prefix('-').unwrap_or(whole)) && is_digits(fraction)
    };

    if text.split_once('.').is_some_and(is_decimal) {
        return text.trim_end_matches('0').trim_end_matches('.').into();
    }
    Wall::of_rfc3339(text).map_or(text.into(), |time| time.rfc3339().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_plain_string_has_one_spelling() {
        assert!(!is_found_by(&json!("1.10"), "1.1", false));
        assert!(is_found_by(&json!("1.10"), "1.10", false));
        assert!(is_found_by(&json!(100), "100.00", false));

        let line =
            Type::record([("price", Type::from(Kind::StoredDecimal)), ("sku", Type::from(Kind::String))]);
        let state = Type::record([("lines", Type::list(line))]);
        assert_eq!((has_spellings(&state, "lines.price"), has_spellings(&state, "lines.sku")), (true, false));
    }

    #[test]
    fn a_value_is_found_by_each_of_its_spellings() {
        for (stored, text, is_found) in [
            (json!("49.50"), "49.5", true),
            (json!(100.0), "100", true),
            (json!(100), "100.00", true),
            (json!(100), "1", false),
            (json!("007"), "7", false),
            (json!("v1.10"), "v1.1", false),
            (json!("2026-06-01T12:00:00.000Z"), "2026-06-01T14:00:00+02:00", true),
            (json!(["new", "vip"]), "vip", true),
        ] {
            let state = json!({ "a": [{}, { "b": stored }] });
            assert_eq!(
                values_at(&state, "a.b").iter().any(|found| is_found_by(found, text, true)),
                is_found,
                "{stored} {text}"
            );
        }
    }
}
