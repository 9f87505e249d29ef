//! Manifests as they are written, for the checks that compare their texts. These only look for signs, so they need no grammar.

use super::places::manifest_of;
use crate::CollectTree;
use crate::manifest::{App, SagaDef};
use crate::source::shorthand;
use crate::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Expressions and other values, without white space.
pub(super) type Texts = BTreeSet<String>;
/// By field, the texts that give its value.
pub(super) type Writers = BTreeMap<String, Texts>;

pub(super) struct Manifest {
    pub(super) value: Value,
    /// The constants and functions that it can use, by name.
    definitions: BTreeMap<String, Value>,
}

impl Manifest {
    /// Its value is null if the application has no such manifest.
    pub(super) fn of(app: &App, kind: &str, name: &Name) -> Self {
        Self::new(manifest_of(app, kind, name), &files_in(app, "definitions.").next().unwrap_or_default())
    }

    pub(super) fn of_definition(saga: &SagaDef) -> Self {
        Self::new(saga.manifest(), &Value::Null)
    }

    fn new(value: Value, shared: &Value) -> Self {
        let all = [shared, &value["define"]].into_iter().filter_map(Value::as_object).flatten();
        let definitions = all
            .filter_map(|(head, body)| Some((names_in(head).next()?.to_owned(), body.clone())))
            .collect_tree();
        Self { value, definitions }
    }

    /// The writers of the fields of objects. An object is a mapping, or an expression with a map in it.
    pub(super) fn writers_in<'v>(&self, objects: impl Iterator<Item = &'v Value>) -> Writers {
        let mut writers = Writers::new();
        let mut add = |field: &str, text: &str| {
            writers.entry(field.to_owned()).or_default().extend(self.with_definitions(text))
        };
        for object in objects {
            for (field, value) in object.as_object().into_iter().flatten() {
                add(field, &text_of(value));
            }
            for expression in object.as_str().into_iter().flat_map(|text| self.with_definitions(text)) {
                entries_in(&expression).for_each(|(field, value)| add(field, value));
            }
        }
        writers
    }

    /// A text, and the definitions that it uses.
    pub(super) fn with_definitions(&self, text: &str) -> Texts {
        let mut all = Texts::new();
        let mut pending = vec![text.to_owned()];
        while let Some(text) = pending.pop() {
            if all.insert(text.split_whitespace().collect()) {
                pending.extend(names_in(&text).filter_map(|name| self.definitions.get(name)).map(text_of));
            }
        }
        all
    }
}

/// The files whose paths begin with this prefix.
pub(super) fn files_in<'a>(app: &'a App, prefix: &'a str) -> impl Iterator<Item = Value> + 'a {
    let files = app.sources.texts().iter().filter(move |(path, _)| path.starts_with(prefix));
    files.filter_map(|(path, text)| Some(shorthand::parse(path, text)?.to_json()))
}

/// A value, and all values inside it.
pub(super) fn parts_of(value: &Value) -> impl Iterator<Item = &Value> {
    let mut pending = vec![value];
    std::iter::from_fn(move || {
        let part = pending.pop()?;
        pending.extend(part.as_array().into_iter().flatten());
        pending.extend(part.as_object().into_iter().flat_map(|fields| fields.values()));
        Some(part)
    })
}

pub(super) fn strings_in(value: &Value) -> impl Iterator<Item = &str> {
    parts_of(value).filter_map(Value::as_str)
}

pub(super) fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The names of variables and functions, without those of fields.
pub(super) fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let paths = text.split(|c| !is_in_name(c) && !".?".contains(c));
    paths
        .filter_map(|path| path.trim_start_matches('?').split(['.', '?']).next())
        .filter(|name| !name.is_empty())
}

/// The fields that an expression selects from `parent`, or from anything if that is empty.
pub(super) fn selections<'t>(expression: &'t str, parent: &'t str) -> impl Iterator<Item = &'t str> {
    let dots = expression.match_indices('.').filter(move |(at, _)| expression[..*at].ends_with(parent));
    dots.filter_map(|(at, _)| expression[at + 1..].trim_start_matches('?').split(|c| !is_in_name(c)).next())
}

/// The parts of an expression outside and inside of quotes, in turns.
pub(super) fn split_at_quotes(expression: &str) -> impl Iterator<Item = &str> {
    expression.split(['\'', '"'])
}

/// The keys and values of the maps in an expression without white space.
fn entries_in(expression: &str) -> impl Iterator<Item = (&str, &str)> {
    expression.match_indices(['{', ',']).filter_map(|(at, _)| {
        let (key, rest) = expression[at + 1..].strip_prefix(['\'', '"'])?.split_once(['\'', '"'])?;

        let mut depth = 0;
        let ends_value = |c| {
            depth += i32::from("([{".contains(c)) - i32::from(")]}".contains(c));
            depth < 0 || (depth == 0 && c == ',')
        };
        Some((key, rest.strip_prefix(':')?.split(ends_value).next()?))
    })
}
