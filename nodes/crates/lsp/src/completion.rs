//! Completion. The editor filters the items by what is typed already.

use crate::cursor::{Cursor, is_in_name, left_open};
use crate::expression::{Context, Expression, fields_of, is_in_identifier, summary};
use crate::positions::Lines;
use crate::project::Project;
use crate::references;
use crate::schema::Schema;
use crate::symbols::Symbol;
use cloudlysis_core::cel::{self, Type};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `CompletionItemKind` of the protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemKind {
    Function = 3,
    Field = 5,
    Variable = 6,
    Key = 10,
    Value = 12,
    Name = 18,
}

struct Item {
    label: String,
    kind: ItemKind,
    detail: String,
}

impl Item {
    fn value(label: &str) -> Self {
        Self { label: label.to_owned(), kind: ItemKind::Value, detail: String::new() }
    }

    fn function(name: &str) -> Self {
        Self {
            label: name.to_owned(),
            kind: ItemKind::Function,
            detail: cel::describe_function(name).unwrap_or_default(),
        }
    }

    fn field((label, of): (String, Type)) -> Self {
        Self { label, kind: ItemKind::Field, detail: summary(&of) }
    }

    fn name((label, symbol): (String, Symbol)) -> Self {
        Self { label, kind: ItemKind::Name, detail: symbol.describe() }
    }
}

/// What must be written around a label, because the file does not have it yet.
struct Around {
    opening: &'static str,
    closing: &'static str,
    colon: &'static str,
}

impl Around {
    fn of(cursor: &Cursor, before: &str, after: &str) -> Self {
        let line = before.rsplit('\n').next().unwrap_or_default();
        let is_quoted = left_open(line).last().is_some_and(|(_, opener)| *opener == '"');
        let needs_quotes = cursor.file.ends_with(".json") && !is_quoted;
        let is_finished = after.trim_start_matches(' ').starts_with([':', '"', '\'', '/']);

        Self {
            opening: if needs_quotes { "\"" } else { "" },
            closing: if needs_quotes || (is_quoted && cursor.is_key && !is_finished) { "\"" } else { "" },
            colon: if is_finished { "" } else { ": " },
        }
    }

    fn spell(&self, label: &str, kind: ItemKind) -> String {
        let Self { opening, closing, colon } = self;
        match (kind, label) {
            (ItemKind::Value, "true" | "false") => label.to_owned(),
            (ItemKind::Key, _) => format!("{opening}{label}{closing}{colon}"),
            _ => format!("{opening}{label}{closing}"),
        }
    }
}

pub(crate) fn complete(project: &mut Project, cursor: &Cursor) -> Option<Value> {
    let (mut items, (word, span)) = match Expression::at(project, cursor) {
        Some(expression) => (in_expression(project, cursor, expression)?, cursor.word(is_in_identifier)),
        None => (in_yaml(project, cursor), cursor.word(is_in_name)),
    };
    let mut labels = BTreeSet::new();
    items.retain(|item| labels.insert(item.label.clone()));

    // A word with an escape is longer in the file. A colon without a space makes no key.
    let text = project.text(&cursor.file);
    if text.get(span.start..span.end) != Some(&word) || (cursor.is_key && cursor.before.contains(':')) {
        return None;
    }

    let range = Lines::of(text).range(span);
    let around = Around::of(cursor, &text[..span.start], &text[span.end..]);
    let to_json = |(position, Item { label, kind, detail }): (usize, Item)| {
        json!({
            "label": label,
            "kind": kind as u8,
            "detail": detail,
            "sortText": format!("{position:05}"),
            "textEdit": { "range": range, "newText": around.spell(&label, kind) },
        })
    };
    Some(items.into_iter().enumerate().map(to_json).collect())
}

fn in_expression(
    project: &Project,
    cursor: &Cursor,
    Expression { scope, context }: Expression<'_>,
) -> Option<Vec<Item>> {
    let functions = |receiver| cel::function_names(receiver).into_iter().map(Item::function);
    match context {
        Context::Start => {
            let variables = scope
                .variables
                .into_iter()
                .map(|variable| Item { kind: ItemKind::Variable, ..Item::field(variable) });
            let definitions =
                references::definitions(cursor, project.manifests()).into_iter().map(Item::name);
            Some(
                variables
                    .chain(definitions)
                    .chain(["true", "false"].map(Item::value))
                    .chain(functions(None))
                    .collect(),
            )
        }
        Context::Selection(operand) => {
            let Some(of) = scope.type_of(operand) else { return Some(in_namespace(operand)) };
            let mut items = Vec::from_iter(fields_of(&of).into_iter().map(Item::field));
            items.retain(|item| item.label.chars().all(is_in_identifier));

            if items.is_empty() && !of.is_dynamic() && !of.is_never() {
                items.extend(functions(Some(&of)));
            }
            Some(items)
        }
        Context::String(compared) => Some(
            scope.type_of(compared?)?.content().strings()?.iter().map(|text| Item::value(text)).collect(),
        ),
    }
}

/// The functions after `math.` and the like.
fn in_namespace(namespace: &str) -> Vec<Item> {
    let item = |name: &str| {
        Some(Item {
            label: name.strip_prefix(namespace)?.strip_prefix('.')?.to_owned(),
            ..Item::function(name)
        })
    };
    cel::function_names(None).into_iter().filter_map(item).collect()
}

fn in_yaml(project: &mut Project, cursor: &Cursor) -> Vec<Item> {
    let schema = Schema::at(cursor.kind, &cursor.keys());
    let mut items = Vec::from_iter(references::at(cursor, project.manifests()).into_iter().map(Item::name));

    if cursor.is_key || cursor.is_alone {
        let key = |(name, help): (&str, &str)| Item {
            label: name.to_owned(),
            kind: ItemKind::Key,
            detail: help.to_owned(),
        };
        items.extend(schema.fields().into_iter().map(key));
    }
    if !cursor.is_key {
        items.extend(schema.choices().into_iter().map(Item::value));
    }

    if let Some(container) = references::container(cursor, project.manifests())
        && let Some((_, of)) = project.app().and_then(|app| container.value(&app))
    {
        let kind = if cursor.is_key { ItemKind::Key } else { ItemKind::Field };
        items.extend(fields_of(&of).into_iter().map(|field| Item { kind, ..Item::field(field) }));
    }
    if let Some((object, own)) = cursor.path().last().filter(|_| cursor.is_key) {
        items.retain(|item| item.label == *own || object.field(&item.label).is_none());
    }
    items
}
