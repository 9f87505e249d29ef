//! The filter of `for_rows`. Each `$name` outside quotes becomes one constant, so no value can add a condition.
//!
//! The values arrive as JSON, in which a decimal is a string. [`types`](super::types) says which of them need a conversion.
//!
//! Limit: [`VALUES_MAX`] values.

use crate::cel::{Shape, Shapes};
use crate::program::Reads;
use crate::program::reader::Reader;
use crate::query::field::Function;
use crate::query::filter::Condition;
use crate::query::parse;
use crate::source::yaml::{Node, Span};
use serde_json::{Map, Value, json};

const VALUES_MAX: usize = 8;

#[derive(Clone, Debug)]
pub struct RowFilter {
    text: String,
    /// The fields of a row that it tests.
    pub(in crate::manifest) paths: Vec<Vec<String>>,
    pub(in crate::manifest) span: Span,
    /// A value for each name, with which it is valid.
    pub(super) examples: Map<String, Value>,
    /// Has the shapes of the values that are written with a conversion, by name.
    pub(in crate::manifest) reads: Reads,
}

/// Its place in the file is no part of what it does.
impl PartialEq for RowFilter {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl RowFilter {
    pub(super) fn read(query: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let span = query.field("filter").unwrap_or(query).span;
        let text = query.field("filter").map_or(Some(String::new()), |node| reader.text(node))?;
        let with = query.field("with").map(|node| reader.entries(node)).unwrap_or_default();
        let values = Vec::from_iter(with.iter().map(|(key, value)| (key.text.as_str(), examples_of(value))));

        let names = Vec::from_iter(values.iter().map(|(name, _)| *name));
        let mut examples = Map::new();
        let paths = if let Some(name) = only_in_quotes(&text, &names).filter(|_| !reader.is_stored()) {
            Err(format!("`${name}` is not replaced inside quotes: write it without them"))
        } else if text.starts_with('=') {
            Err("it cannot be an expression: write `$name` in it, and give the value in `with`".to_owned())
        } else if values.len() > VALUES_MAX {
            Err(format!("`with` can have at most {VALUES_MAX} values"))
        } else {
            paths_in(&text, &values, &mut examples)
        };
        let paths = paths.map_err(|why| reader.error(span, format!("invalid filter: {why}"), None)).ok()?;
        Some(Self { text, paths, span, examples, reads: Reads::default() })
    }

    pub(in crate::manifest) fn text(&self) -> &str {
        &self.text
    }

    /// The filter of the query.
    ///
    /// # Errors
    /// Why these values give no valid filter.
    pub fn with(&self, values: &Map<String, Value>) -> Result<String, String> {
        let text = substitute(&self.text, values, self.reads.shapes().unwrap_or(&Shapes::new()))?;
        parse::filter(&text).map_err(|error| error.to_string())?;
        Ok(text)
    }

    /// Its condition with these values. Those that have a shape are written with a conversion.
    pub(super) fn condition(
        &self,
        values: &Map<String, Value>,
        shapes: &Shapes,
    ) -> Result<Condition, String> {
        parse::filter(&substitute(&self.text, values, shapes)?).map_err(|error| error.to_string())
    }
}

/// A name that the filter has, although it needs no value for it.
fn only_in_quotes<'n>(text: &str, names: &[&'n str]) -> Option<&'n str> {
    let is_written = |name: &&str| {
        let mut rests = text.split('$').skip(1).filter_map(|rest| rest.strip_prefix(*name));
        rests.any(|rest| !rest.starts_with(|c| is_in_name(&c)))
    };
    names.iter().copied().take(VALUES_MAX).filter(is_written).find(|name| {
        let others =
            names.iter().filter(|other| *other != name).map(|other| ((*other).to_owned(), Value::Null));
        substitute(text, &others.collect(), &Shapes::new()).is_ok()
    })
}

const fn is_in_name(c: &char) -> bool {
    c.is_ascii_alphanumeric() || *c == '_'
}

/// The value itself. If it is computed: one of each kind that a filter can require.
fn examples_of(value: &Node) -> Vec<Value> {
    let value = value.to_json();
    if value.as_str().is_some_and(|text| text.starts_with('=')) {
        return vec![json!(1), json!("2026-01-01T00:00:00Z"), json!([])];
    }
    vec![if value.is_array() { json!([]) } else { value }]
}

/// The fields that a filter tests, if it is valid with some choice among the examples. Otherwise the first error.
fn paths_in(
    text: &str,
    examples: &[(&str, Vec<Value>)],
    chosen: &mut Map<String, Value>,
) -> Result<Vec<Vec<String>>, String> {
    let Some(((name, values), others)) = examples.split_first() else {
        let filter =
            parse::filter(&substitute(text, chosen, &Shapes::new())?).map_err(|error| error.to_string())?;
        return Ok(filter.fields().iter().filter_map(|field| field.path()).map(<[_]>::to_vec).collect());
    };

    let mut first_error = None;
    for value in values {
        chosen.insert((*name).to_owned(), value.clone());
        match paths_in(text, others, chosen) {
            Ok(paths) => return Ok(paths),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_default())
}

/// A value as a constant of a filter. Filters read JSON, and a conversion gives a string its type.
fn constant(value: &Value, shape: &Shape) -> String {
    if let Some(items) = value.as_array() {
        return format!(
            "[{}]",
            Vec::from_iter(items.iter().map(|item| constant(item, shape.item()))).join(",")
        );
    }

    let function = match shape {
        Shape::Decimal => Function::Decimal,
        Shape::Timestamp | Shape::DateTime | Shape::PlatformTime => Function::Timestamp,
        Shape::Duration => Function::Typed,
        Shape::Unknown | Shape::String | Shape::Integer | Shape::List(_) | Shape::Object(..) => {
            return value.to_string();
        }
    };

    // It may be null, or a placeholder such as "never".
    let has_type = value.is_string() && function.encode(value, &mut Vec::new()).is_some();
    if has_type { format!("{}({value})", function.name()) } else { value.to_string() }
}

fn substitute(text: &str, values: &Map<String, Value>, shapes: &Shapes) -> Result<String, String> {
    let mut out = String::new();
    let mut quote = None;
    let mut characters = text.chars().peekable();

    while let Some(character) = characters.next() {
        if character == '$' && quote.is_none() {
            let name: String = std::iter::from_fn(|| characters.next_if(is_in_name)).collect();
            let value = values.get(&name).ok_or_else(|| format!("`with` has no value for `${name}`"))?;

            // The spaces keep a number from joining its neighbours.
            out.push_str(&format!(" {} ", constant(value, shapes.get(&name).unwrap_or(&Shape::Unknown))));
            continue;
        }

        out.push(character);
        match (quote, character) {
            (Some(_), '\\') => out.extend(characters.next()),
            (None, '"' | '\'') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => {}
        }
    }
    Ok(out)
}
