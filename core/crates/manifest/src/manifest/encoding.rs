//! How a value becomes the body or the query of an HTTP request.
//!
//! | value | form |
//! |---|---|
//! | `{ amount: 900, metadata: { id: "a b" } }` | `amount=900&metadata%5Bid%5D=a%20b` |
//! | `{ tags: [x, y] }`, [`Lists::Indexed`] | `tags%5B0%5D=x&tags%5B1%5D=y` |
//! | `{ tags: [x, y] }`, [`Lists::Repeated`] | `tags=x&tags=y` |
//! | `null`, an empty list or object | left out |
//!
//! Invariant: a value cannot add or change another parameter, because all separators in it are encoded.

use crate::cel::url_encode;
use crate::program::{Message, ProgramError};
use serde_json::{Map, Value};

/// How the items of a list are named in a form or a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lists {
    Indexed,
    Repeated,
}

/// The format of a body.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum BodyFormat {
    #[default]
    Json,
    /// An object is encoded as a form. A string is a form already.
    Form(Lists),
    /// A string is sent as it is. Other values are sent as JSON.
    Text,
}

impl BodyFormat {
    /// The `Content-Type`, unless the manifest sets another one.
    #[must_use]
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Form(_) => "application/x-www-form-urlencoded",
            Self::Text => "text/plain; charset=utf-8",
        }
    }

    /// The format of a `body` for which the manifest sets this `Content-Type`.
    pub(super) fn of_content_type(content_type: &str, lists: Lists) -> Self {
        let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        if media_type == Self::Form(lists).content_type() {
            Self::Form(lists)
        } else if media_type.contains("json") {
            Self::Json
        } else {
            Self::Text
        }
    }

    #[must_use]
    pub fn encode(self, body: &Value) -> String {
        match (self, body) {
            (Self::Form(lists), Value::Object(fields)) => parameters(fields, lists),
            (Self::Form(_) | Self::Text, Value::String(text)) => text.clone(),
            (Self::Json | Self::Form(_) | Self::Text, _) => body.to_string(),
        }
    }
}

/// Encodes fields as a form or a query.
fn parameters(fields: &Map<String, Value>, lists: Lists) -> String {
    let mut pairs = Vec::new();
    for (name, value) in fields {
        add_pairs(name, value, lists, &mut pairs);
    }
    pairs.join("&")
}

fn add_pairs(name: &str, value: &Value, lists: Lists, pairs: &mut Vec<String>) {
    let pair = |text: &str| format!("{}={}", url_encode(name), url_encode(text));
    match value {
        Value::Null => {}
        Value::String(text) => pairs.push(pair(text)),
        Value::Bool(_) | Value::Number(_) => pairs.push(pair(&value.to_string())),
        Value::Object(fields) => {
            for (field, value) in fields {
                add_pairs(&format!("{name}[{field}]"), value, lists, pairs);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                // Without an index, the fields of two objects could not be told apart.
                let is_indexed = lists == Lists::Indexed || item.is_object() || item.is_array();
                let name = if is_indexed { format!("{name}[{index}]") } else { name.to_owned() };
                add_pairs(&name, item, lists, pairs);
            }
        }
    }
}

/// Checks the value of `form` or `query`, which `field` names.
pub(super) fn fields_of<'v>(value: &'v Value, field: &str) -> Result<&'v Map<String, Value>, ProgramError> {
    let invalid = |detail: String| Err(ProgramError::output(Message::plain(detail)));
    let Value::Object(fields) = value else { return invalid(format!("`{field}` must be an object")) };
    if fields.values().any(has_bracket_in_a_key) {
        return invalid(format!("the name of a nested field in `{field}` contains `[` or `]`"));
    }
    Ok(fields)
}

/// Services decode a name before they split it, so an encoded bracket would still name another parameter.
fn has_bracket_in_a_key(value: &Value) -> bool {
    match value {
        Value::Object(fields) => {
            fields.iter().any(|(name, value)| name.contains(['[', ']']) || has_bracket_in_a_key(value))
        }
        Value::Array(items) => items.iter().any(has_bracket_in_a_key),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Adds parameters after those that a URL has already.
pub(super) fn with_query(url: String, fields: &Map<String, Value>, lists: Lists) -> String {
    let query = parameters(fields, lists);
    if query.is_empty() {
        return url;
    }

    // A fragment is never sent.
    let url = url.split('#').next().unwrap_or_default();
    let separator = match url.split_once('?') {
        None => "?",
        Some((_, existing)) if existing.is_empty() || existing.ends_with('&') => "",
        Some(_) => "&",
    };
    format!("{url}{separator}{query}")
}
