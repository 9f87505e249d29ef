//! Which rows of a view a caller may read, and which of their fields.
//!
//! A row is visible if the rule of any role admits it. A field is visible if one of *those* rules does not hide it. So two
//! roles together never show a field of a row that neither shows alone.

use super::{GAS_MAX, holds};
use crate::manifest::definitions;
use crate::manifest::reader::{Fields, Reader};
use crate::manifest::yaml::Node;
use crate::program::Gas;
use crate::program::dag::Expression;
use crate::program::fields::KnownFields;
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;

/// The rule of one role for one view.
#[derive(Clone, PartialEq, Debug)]
pub struct RowRule {
    /// The condition, and its text.
    rows: Option<(Expression, String)>,
    /// Paths such as `customer.email`.
    hide: Vec<String>,
    source: String,
}

impl RowRule {
    /// `define` contains the definitions that the role uses.
    pub(super) fn read(
        node: &Node,
        define: Option<&Node>,
        row: &KnownFields,
        reader: &mut Reader<'_>,
    ) -> Option<Self> {
        let mut fields = Fields::of(node, "rule for a view", reader);
        let (rows, hidden) = (fields.optional("rows"), fields.optional("hide"));
        fields.finish(reader);
        let mut hide = Vec::new();
        for item in hidden.map(|node| reader.items(node)).unwrap_or_default() {
            let Some(path) = reader.text(item) else { continue };
            let parts: Vec<String> = ["row"].into_iter().chain(path.split('.')).map(str::to_owned).collect();
            // An error, because a misspelt name would leave the field visible.
            if let Some((message, help)) =
                row.missing(&["row".to_owned(), path.clone()]).and(row.missing(&parts))
            {
                reader.error(item.span, message, Some(help));
            }
            hide.push(path);
        }
        reader.set_fields("row", row.clone());
        let rows = match rows {
            None => None,
            Some(node) => {
                let condition =
                    Expression::compile(node, &["caller", "claims", "tenant", "id", "row"], reader)?;
                let text = node.to_json();
                Some((condition, text.as_str().map_or_else(|| text.to_string(), str::to_owned)))
            }
        };
        let source =
            json!({ "rule": node.to_json(), "define": define.map_or_else(|| json!({}), Node::to_json) });
        Some(Self { rows, hide, source: source.to_string() })
    }

    /// The rule with its definitions, for a projection node. That node may have other manifests than the gateway.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Compiles the text of [`source`](Self::source).
    #[must_use]
    pub fn parse(source: &str) -> Option<Self> {
        let (node, mut errors) = (Node::of_json(&serde_json::from_str(source).ok()?), Vec::new());
        let mut reader = Reader::new("", &mut errors);
        definitions::use_stored(&node, &mut reader);
        let rule = Self::read(node.field("rule")?, node.field("define"), &KnownFields::Any, &mut reader);
        rule.filter(|_| errors.iter().all(|error| error.is_warning))
    }

    pub(super) const fn shows_everything(&self) -> bool {
        self.rows.is_none() && self.hide.is_empty()
    }

    /// Whether it hides this field, or an object that contains the field.
    fn hides(&self, path: &str) -> bool {
        let mut rests = self.hide.iter().filter_map(|hidden| path.strip_prefix(hidden.as_str()));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

impl fmt::Display for RowRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.rows {
            None => f.write_str("all rows")?,
            Some((_, text)) => write!(f, "the rows where `{text}`")?,
        }
        if self.hide.is_empty() { Ok(()) } else { write!(f, ", without {}", self.hide.join(", ")) }
    }
}

/// The rules of one query, with the values that their conditions read. Without rules, no row is visible.
#[derive(Clone, Debug)]
pub struct RowRules<'a> {
    pub rules: &'a [Arc<RowRule>],
    pub caller: &'a Value,
    pub claims: &'a Value,
    pub tenant: Value,
}

impl RowRules<'_> {
    /// Returns the row without its hidden fields, or `None` if it is not visible. Adds the cost to `gas_used`.
    pub fn apply(&self, id: &str, mut row: Value, gas_used: &mut u64) -> Option<Value> {
        let id = Value::from(id);
        let inputs = [
            ("caller", self.caller),
            ("claims", self.claims),
            ("tenant", &self.tenant),
            ("id", &id),
            ("row", &row),
        ];
        let admits = |rule: &&Arc<RowRule>| {
            let mut gas = Gas::new(GAS_MAX);
            let is_true =
                rule.rows.as_ref().is_none_or(|(rows, _)| holds(rows, &inputs, &mut gas) == Ok(true));
            *gas_used += gas.used();
            is_true
        };
        let admitting: Vec<&Arc<RowRule>> = self.rules.iter().filter(admits).collect();
        for path in admitting.iter().flat_map(|rule| &rule.hide) {
            if admitting.iter().all(|rule| rule.hides(path)) {
                remove(&mut row, path);
            }
        }
        (!admitting.is_empty()).then_some(row)
    }
}

fn remove(value: &mut Value, path: &str) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| remove(item, path)),
        Value::Object(fields) => {
            fields.remove(path);
            // The name of a field can contain dots too.
            for (at, _) in path.match_indices('.') {
                if let Some(inner) = fields.get_mut(&path[..at]) {
                    remove(inner, &path[at + 1..]);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
