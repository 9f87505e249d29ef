//! Which rows of a view a caller may read, and which of their fields.
//!
//! A row is visible if the rule of any role admits it. A field is visible if one of *those* rules does not hide it. So two
//! roles together never show a field of a row that neither shows alone.
//!
//! A rule that hides fields also hides those that the manifests of the gateway do not have. During a deployment, a projection
//! node can have a hidden field under another name. After a hidden field was removed, all rules of its view do that.

use super::branches::{self, Rule, RuleBranch};
use super::{GAS_MAX, holds, variables};
use crate::cel::Type;
use crate::program::dag::Expression;
use crate::program::fields::KnownFields;
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, shared_definitions};
use crate::source::yaml::Node;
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
    /// Otherwise a caller must know the id of a row. The gateway checks that.
    pub(crate) allows_lists: bool,
    /// The fields of a row. `Any` if it shows unknown ones.
    known: KnownFields,
    source: Value,
    /// The same as a string.
    text: String,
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
        let rows = fields.optional("rows");
        let hidden = fields.optional("hide");
        let allows_lists = fields.optional("list").is_none_or(|node| reader.flag(node));
        fields.finish(reader);

        let mut hide = Vec::new();
        for item in hidden.map(|node| reader.items(node)).unwrap_or_default() {
            let Some(path) = reader.text(item) else { continue };
            // An error, because a misspelt name would leave the field visible.
            if let Some((message, help)) = check_path(row, &path) {
                reader.error(item.span, message, Some(help));
            }
            hide.push(path);
        }

        let rows = match rows {
            None => None,
            Some(node) => {
                let condition = Expression::compile(
                    node,
                    &["caller", "claims", "tenant", "id", "row"],
                    Expected::Condition,
                    reader,
                )?;
                let text = node.to_json();
                Some((condition, text.as_str().map_or_else(|| text.to_string(), str::to_owned)))
            }
        };

        let known = if hide.is_empty() { KnownFields::Any } else { row.clone() };
        let define = define.map_or_else(|| json!({}), Node::to_json);
        let mut source = json!({ "known": known, "rule": node.to_json(), "define": define });

        // A node of an earlier release would refuse this field.
        if let Some(rule) = source["rule"].as_object_mut() {
            rule.remove("list");
        }
        Some(Self { rows, hide, allows_lists, known, text: source.to_string(), source })
    }

    /// Checks the condition with the type of the rows, and makes what it needs of that a part of the source.
    pub(super) fn with_type(mut self, row: &Type, reader: &mut Reader<'_>) -> Self {
        if let Some((condition, _)) = &mut self.rows {
            condition.infer(&variables([("row", row.clone())]), reader);
            self.source["shapes"] = json!(condition.reads.shapes());
            self.text = self.source.to_string();
        }
        self
    }

    /// The same rule, which hides the fields that `row` lacks.
    pub(crate) fn showing_only(mut self, row: &KnownFields) -> Self {
        self.source["known"] = json!(row);
        Self { known: row.clone(), text: self.source.to_string(), ..self }
    }

    /// Whether it hides a field that these rows do not have.
    pub(crate) fn hides_beyond(&self, row: &KnownFields) -> bool {
        self.hide.iter().any(|path| check_path(row, path).is_some())
    }

    /// The rule with its definitions, for a projection node. That node may have other manifests than the gateway.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.text
    }

    /// Compiles the text of [`source`](Self::source).
    #[must_use]
    pub fn parse(source: &str) -> Option<Self> {
        let json: Value = serde_json::from_str(source).ok()?;
        let node = Node::of_json(&json);
        let mut errors = Vec::new();
        let mut reader = Reader::new("", &mut errors);
        shared_definitions::use_stored(&node, &mut reader);

        let known = node.field("known").map_or(Value::Null, Node::to_json);
        let known = serde_json::from_value(known).ok()?;
        let mut rule = Self::read(node.field("rule")?, node.field("define"), &known, &mut reader)?;

        // A gateway of an earlier release sends no shapes.
        if let Some((condition, _)) = &mut rule.rows {
            let shapes: Option<_> = serde_json::from_value(json["shapes"].clone()).ok()?;
            condition.reads.set_shapes(shapes.unwrap_or_default());
        }

        let has_errors = errors.iter().any(|error| !error.is_warning);
        (!has_errors).then(|| Self { known, source: json, text: source.to_owned(), ..rule })
    }

    pub(super) const fn shows_everything(&self) -> bool {
        self.rows.is_none() && self.hide.is_empty() && matches!(self.known, KnownFields::Any)
    }

    /// Without `inputs`, for any caller.
    pub(crate) fn branches(&self, inputs: Option<&[(&str, &Value)]>) -> Vec<RuleBranch> {
        match &self.rows {
            Some((condition, _)) => Rule { condition, inputs }.branches(),
            None => vec![RuleBranch::EVERYTHING],
        }
    }

    /// Whether it hides this field, or an object that contains the field.
    pub(crate) fn hides(&self, path: &str) -> bool {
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
    /// Whether a rule hides this field, a part of it, or an object that contains it.
    pub fn may_hide(&self, path: &[String]) -> bool {
        let text = path.join(".");
        let in_row = [&["row".to_owned()], path].concat();
        let is_inside =
            |hidden: &String| hidden.strip_prefix(&text).is_some_and(|rest| rest.starts_with('.'));
        self.rules.iter().any(|rule| {
            // A rule that hides fields also hides those that it does not know.
            let is_unknown = || rule.known.missing(&in_row).is_some();
            rule.hides(&text) || rule.hide.iter().any(is_inside) || is_unknown()
        })
    }

    /// The ways in which a row can be visible.
    #[must_use]
    pub fn branches(&self) -> Vec<RuleBranch> {
        let inputs = [("caller", self.caller), ("claims", self.claims), ("tenant", &self.tenant)];
        branches::any(self.rules.iter().flat_map(|rule| rule.branches(Some(&inputs))))
    }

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
        let first = admitting.first()?;

        // A field stays if one of the admitting rules shows it.
        for path in admitting.iter().flat_map(|rule| &rule.hide) {
            if admitting.iter().all(|rule| rule.hides(path)) {
                remove(&mut row, path);
            }
        }

        // An unknown field may be a hidden one under another name.
        if admitting.iter().all(|rule| rule.known != KnownFields::Any) {
            remove_unknown(&mut row, &first.known);
        }
        Some(row)
    }
}

/// The message and the help for a path that cannot name a field.
fn check_path(row: &KnownFields, path: &str) -> Option<(String, String)> {
    fn exists(known: &KnownFields, path: &str) -> bool {
        let KnownFields::Only(fields) = known else { return true };
        let is_inside =
            |at: usize| fields.get(&path[..at]).is_some_and(|inner| exists(inner, &path[at + 1..]));
        fields.contains_key(path) || path.match_indices('.').any(|(at, _)| is_inside(at))
    }
    if path.contains(['*', '[']) || path.split('.').any(str::is_empty) {
        let help = "write `lines.price` for the field `price` of every item in the list `lines`";
        return Some((format!("`{path}` is not the path of a field"), help.to_owned()));
    }
    let parts: Vec<String> = ["row"].into_iter().chain(path.split('.')).map(str::to_owned).collect();

    // `missing` splits the path at every dot, but the name of a field can contain dots too.
    if exists(row, path) { None } else { row.missing(&parts) }
}

/// Removes the fields that `known` does not list, at every depth.
fn remove_unknown(value: &mut Value, known: &KnownFields) {
    let KnownFields::Only(names) = known else { return };
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| remove_unknown(item, known)),
        Value::Object(fields) => fields.retain(|name, inner| {
            let Some(known_inside) = names.get(name) else { return false };
            remove_unknown(inner, known_inside);
            true
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Removes the field at a path such as `lines.price`. In a list, it is removed from every item.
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
