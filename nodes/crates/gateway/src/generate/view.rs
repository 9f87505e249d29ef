//! What the queries of a view can name: its fields with their kinds, its references and its word indexes.

use super::schema::{Reader, Type, items};
use cloudlysis_core::cel;
use cloudlysis_core::manifest::ProjectionDef;
use cloudlysis_core::query::Field;
use serde_json::Value;
use std::collections::BTreeMap;

/// Decides which operators and totals a field has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Text,
    /// An enum or a boolean.
    Choice,
    Number,
    Decimal,
    Time,
    /// A list or an object.
    Collection,
    Unknown,
}

impl Kind {
    fn of(schema: &Value) -> Self {
        let names = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        let names: Vec<&str> = names.filter(|name| *name != "null").collect();

        match (&names[..], schema["format"].as_str()) {
            (["string"] | ["integer", "string"], Some("decimal")) => Self::Decimal,
            (["string"], Some("date-time")) => Self::Time,
            (["string"], _) if schema["enum"].is_null() => Self::Text,
            (["string" | "boolean"], _) => Self::Choice,
            (["integer" | "number"], _) => Self::Number,
            (["array" | "object"], _) => Self::Collection,
            _ => Self::Unknown,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Choice => "choice",
            Self::Number => "number",
            Self::Decimal => "decimal",
            Self::Time => "time",
            Self::Collection => "collection",
            Self::Unknown => "unknown",
        }
    }
}

#[derive(Debug)]
pub(super) struct ViewField {
    pub(super) kind: Kind,
    /// For a collection, the type of its items or keys.
    pub(super) value: Type,
    /// A field inside a list has many values, so it has no order and no totals.
    pub(super) is_in_list: bool,
}

#[derive(Debug)]
pub(super) struct View {
    pub(super) row: Type,
    /// By their paths as a query writes them, with `id` and `seq`.
    pub(super) fields: BTreeMap<String, ViewField>,
    /// The prefixes after which any name can follow, such as `labels.`. That of the row is empty.
    pub(super) open: Vec<String>,
    /// The view of each field that can be included.
    pub(super) references: BTreeMap<String, String>,
    /// Such as `words(title, description)`.
    pub(super) words: Vec<String>,
}

impl View {
    pub(super) fn read<'a>(reader: &mut Reader<'a>, row: &'a Value) -> Self {
        let mut view = Self {
            row: reader.read(row),
            fields: BTreeMap::new(),
            open: Vec::new(),
            references: BTreeMap::new(),
            words: Vec::new(),
        };
        for (name, kind, value) in [("id", Kind::Text, Type::String), ("seq", Kind::Number, Type::Integer)] {
            view.fields.insert(name.to_owned(), ViewField { kind, value, is_in_list: false });
        }

        let schema = reader.follow(row);
        view.add_fields(reader, schema, &[], false);
        view
    }

    pub(super) fn add_references_and_words(&mut self, projection: &ProjectionDef) {
        for (field, target) in &projection.references {
            self.references.insert(field.clone(), target.as_str().to_owned());
        }
        for index in projection.indexes.values().filter(|index| !index.words.is_empty()) {
            let fields: Vec<String> = index.words.iter().map(ToString::to_string).collect();
            self.words.push(format!("words({})", fields.join(", ")));
        }
        self.words.sort();
        self.words.dedup();
    }

    /// Adds the fields inside the value at `path`.
    fn add_fields<'a>(
        &mut self,
        reader: &mut Reader<'a>,
        schema: &'a Value,
        path: &[String],
        is_in_list: bool,
    ) {
        if let Some(item) = schema.get("items") {
            return self.add_fields(reader, item, path, true);
        }

        let is_anything = schema["type"].is_null() && schema["properties"].is_null();
        if is_anything || schema.get("additionalProperties").is_some() {
            self.open.push(if path.is_empty() { String::new() } else { format!("{}.", written(path)) });
        }

        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let mut path = path.to_vec();
            path.push(name.clone());

            let kind = Kind::of(property);
            let value = match (kind, property.get("items")) {
                (Kind::Collection, Some(item)) => scalar(reader, item),
                (Kind::Collection, None) => Type::String,
                _ => scalar(reader, property),
            };
            self.fields.insert(written(&path), ViewField { kind, value, is_in_list });
            self.add_fields(reader, property, &path, is_in_list);
        }
    }
}

/// A path as a query writes it: `customer.city`, `row["e-mail"]`.
pub(super) fn written(path: &[String]) -> String {
    Field::at(path.to_vec()).to_string()
}

/// The values of a schema that a filter can have as constants.
fn scalar<'a>(reader: &mut Reader<'a>, schema: &'a Value) -> Type {
    match Kind::of(schema) {
        Kind::Collection => Type::Union(Vec::new()),
        Kind::Unknown => Type::Any,
        Kind::Text | Kind::Choice | Kind::Number | Kind::Decimal | Kind::Time => reader.read(schema),
    }
}

/// Adds the known strings of a type to its schema. The served document has none: they would reveal hidden values.
pub(super) fn add_enums(schema: &mut Value, of: &cel::Type) {
    let is_plain = of.kinds().all(|kind| matches!(kind, cel::Kind::String | cel::Kind::Null));
    if let Some(strings) = of.strings().filter(|_| is_plain) {
        let null = of.has(cel::Kind::Null).then_some(Value::Null);
        schema["enum"] = strings.iter().map(|text| Value::from(text.as_str())).chain(null).collect();
    }

    if let Some(item) = schema.get_mut("items") {
        add_enums(item, &of.item());
    }
    for (name, property) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten()
    {
        add_enums(property, &of.field(name));
    }
}
