//! Finds the strings of stored events that a change leaves behind, although their names and types fit.
//!
//! A string is replaced in all expressions, such as `'gold'` by `'premium'`. Stored events keep it, so a comparison fails, or the
//! rows of a view split.

use super::texts::{Texts, files_in, parts_of, selections, split_at_quotes, strings_in};
use crate::CollectTree;
use crate::manifest::App;
use crate::wire::id::EntityId;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The strings that the next application does not have any more, and in whose places it has others.
#[derive(Debug, Default)]
pub(super) struct ReplacedStrings {
    compared: Texts,
    /// Fields, each with a string that is no longer compared with it. Other expressions can still have that string.
    of_fields: BTreeSet<(String, String)>,
    /// All of them. Some are the ids of rows, or their beginnings.
    all: Texts,
}

impl ReplacedStrings {
    pub(super) fn of(apps: [&App; 2]) -> Self {
        let [before, after] =
            apps.map(|app| -> Texts { files_in(app, "").flat_map(strings_outside_upcasts).collect_tree() });
        let kept: BTreeSet<&str> = after.iter().flat_map(|text| split_at_quotes(text)).collect_tree();
        let frames: BTreeSet<String> =
            after.difference(&before).map(|text| without_strings(text)).collect_tree();

        let mut replaced = Self::default();
        for text in before.difference(&after).filter(|text| frames.contains(&without_strings(text))) {
            let parts = Vec::from_iter(split_at_quotes(text));
            for [code, string] in parts.as_chunks().0.iter().filter(|[_, string]| !string.is_empty()) {
                let is_compared = code.trim_end().ends_with("==")
                    || code.trim_end().ends_with("!=")
                    || text.contains(" in [");

                if !kept.contains(string) {
                    replaced.compared.extend(is_compared.then(|| (*string).to_owned()));
                    replaced.all.insert((*string).to_owned());
                } else if let Some(field) = selections(code, "").last().filter(|_| is_compared)
                    && !after.iter().any(|text| has_both(text, field, string))
                {
                    replaced.of_fields.insert((field.to_owned(), (*string).to_owned()));
                }
            }
        }
        replaced
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.of_fields.is_empty()
    }

    pub(super) fn in_payload(&self, payload: &Value) -> Option<&String> {
        let in_field = self
            .of_fields
            .iter()
            .find(|(field, string)| parts_of(payload).any(|part| part[field] == *string));
        strings_in(payload).find_map(|value| self.compared.get(value)).or(in_field.map(|(_, string)| string))
    }

    pub(super) fn in_row_id(&self, id: &str) -> Option<&String> {
        self.all.iter().find(|string| id.starts_with(*string))
    }
}

fn has_both(expression: &str, field: &str, string: &str) -> bool {
    selections(expression, "").any(|own| own == field) && split_at_quotes(expression).any(|own| own == string)
}

/// Whether two values are equal, apart from fields that the items of a list have gained or renamed.
pub(super) fn means_the_same(before: &Value, after: &Value) -> bool {
    let is_same_item = |(before, after): (&Value, &Value)| {
        let Some((before, after)) = before.as_object().zip(after.as_object()) else { return before == after };
        before.iter().all(|(field, value)| match after.get(field) {
            Some(own) => means_the_same(value, own),
            None => after.iter().any(|(other, own)| own == value && !before.contains_key(other)),
        })
    };

    match before.as_array().zip(after.as_array()) {
        Some((before, after)) => before.len() == after.len() && before.iter().zip(after).all(is_same_item),
        None => before == after,
    }
}

/// The fields whose numbers or decimals in the first rows are not all in the second ones. The ids of the rows do not count.
pub(super) fn lost_amounts(rows: [&BTreeMap<EntityId, Value>; 2]) -> BTreeSet<&str> {
    let mut missing: BTreeMap<(&str, u64), i64> = BTreeMap::new();
    for (rows, sign) in rows.into_iter().zip([1, -1]) {
        for (field, value) in rows.values().filter_map(Value::as_object).flatten() {
            let amount = value.as_f64().or_else(|| value.as_str()?.parse().ok());
            let Some(amount) = amount.filter(|amount| amount.is_normal()) else { continue };
            *missing.entry((field, amount.to_bits())).or_default() += sign;
        }
    }
    missing.into_iter().filter(|(_, count)| *count > 0).map(|((field, _), _)| field).collect_tree()
}

/// An upcast names the earlier string. Other events may still lack such an upcast.
fn strings_outside_upcasts(mut file: Value) -> Vec<String> {
    let events = file
        .get_mut("events")
        .and_then(Value::as_object_mut)
        .into_iter()
        .flat_map(|events| events.values_mut());
    for event in events.filter_map(Value::as_object_mut) {
        event.remove("upcast");
    }
    strings_in(&file).map(str::to_owned).collect()
}

fn without_strings(expression: &str) -> String {
    Vec::from_iter(split_at_quotes(expression).step_by(2)).join("''")
}
