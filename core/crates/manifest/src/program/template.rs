//! Templates: YAML values that may contain expressions.
//!
//! A text that begins with `=` is an expression; every other value is a literal. In a list, an object with the key `if`
//! is included only if its condition is true, and one with the key `for` once for each value of a list:
//!
//! ```yaml
//! - { for: { room: = state.rooms }, if: room.open, name: reserve, … }
//! ```

use super::expr::{DECIMALS, Expr, Parsed};
use super::gas::Gas;
use super::reader::Reader;
use super::value::to_cel;
use super::{ProgramError, missing_equals};
use crate::source::yaml::{Node, Yaml};
use cel::Context;
use serde_json::{Map, Value};

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Template {
    Literal(Value),
    Expr(Expr),
    List(Vec<Item>),
    Object(Vec<(String, Template)>),
}

/// A list item, with an optional condition.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Item {
    /// The item is repeated: the variable, and the list of its values.
    each: Option<(String, Expr)>,
    when: Option<Expr>,
    template: Template,
}

/// The expression in a text that begins with `=`, and its byte offset within the text.
pub(super) fn expression_in(text: &str) -> Option<(&str, usize)> {
    let rest = text.strip_prefix('=')?;
    let trimmed = rest.trim_start();
    Some((trimmed, text.len() - trimmed.len()))
}

impl Template {
    /// Compiles a template. Errors are added to the reader; a placeholder then replaces the value.
    pub(super) fn compile(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Self {
        match &node.value {
            Yaml::Text(text) => match expression_in(text) {
                Some((source, skipped)) => parse(node, source, skipped, known, reader)
                    .map(|parsed| Expr::prepare(parsed, known.contains(&DECIMALS)))
                    .map_or(Self::Literal(Value::Null), Self::Expr),
                None => {
                    missing_equals::check(node, text, known, reader);
                    Self::Literal(Value::String(text.clone()))
                }
            },
            Yaml::List(items) => {
                Self::List(items.iter().map(|item| Item::compile(item, known, reader)).collect())
            }
            Yaml::Map(entries) => Self::Object(
                entries
                    .iter()
                    .map(|(key, value)| (key.text.clone(), Self::compile(value, known, reader)))
                    .collect(),
            ),
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => Self::Literal(node.to_json()),
        }
    }

    /// The number of items that are always there, and the number of all items; `None` if the template is not a list.
    pub(super) fn items(&self) -> Option<(usize, usize)> {
        let is_fixed = |item: &&Item| item.when.is_none() && item.each.is_none();
        match self {
            Self::List(items) => Some((items.iter().filter(is_fixed).count(), items.len())),
            Self::Literal(_) | Self::Expr(_) | Self::Object(_) => None,
        }
    }

    /// Adds all variables that the template reads to `out`.
    pub(super) fn variables<'t>(&'t self, out: &mut Vec<&'t str>) {
        match self {
            Self::Literal(_) => {}
            Self::Expr(expr) => out.extend(expr.variables().iter().map(String::as_str)),
            Self::List(items) => {
                for item in items {
                    let expressions = item.when.iter().chain(item.each.iter().map(|(_, list)| list));
                    out.extend(expressions.flat_map(|expr| expr.variables()).map(String::as_str));
                    item.template.variables(out);
                }
            }
            Self::Object(entries) => entries.iter().for_each(|(_, value)| value.variables(out)),
        }
    }

    /// As [`fill`](Self::fill) without an evaluator; `None` if one is needed, or the gas is used up.
    pub(super) fn fill_directly(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Option<Value> {
        gas.charge(1).ok()?;
        match self {
            Self::Literal(value) => Some(value.clone()),
            Self::Expr(expr) => expr.eval_directly(inputs, gas)?.ok(),
            Self::List(_) => None,
            Self::Object(entries) => {
                let mut out = Map::new();
                for (key, template) in entries {
                    let value = template.fill_directly(inputs, gas)?;
                    out.insert(key.clone(), value);
                }
                Some(out.into())
            }
        }
    }

    /// Evaluates all expressions in the template.
    pub(super) fn fill(
        &self,
        inputs: &[(&str, &Value)],
        scope: &Context<'_, '_>,
        gas: &mut Gas,
    ) -> Result<Value, ProgramError> {
        gas.charge(1)?;

        match self {
            Self::Literal(value) => Ok(value.clone()),
            Self::Expr(expr) => expr.eval_directly(inputs, gas).unwrap_or_else(|| expr.eval_json(scope, gas)),
            Self::List(items) => {
                let mut out = Vec::with_capacity(items.len());
                for item in items {
                    let Some((variable, list)) = &item.each else {
                        item.fill(inputs, scope, gas, &mut out)?;
                        continue;
                    };

                    let Value::Array(values) = list.eval_json(scope, gas)? else {
                        let detail = format!("`for: {{ {variable}: … }}` needs a list");
                        return Err(ProgramError::Evaluation { detail });
                    };
                    for value in &values {
                        let mut scope = scope.new_inner_scope();
                        scope.add_variable_as_val(variable.as_str(), to_cel(value));
                        item.fill(inputs, &scope, gas, &mut out)?;
                    }
                }
                Ok(Value::Array(out))
            }
            Self::Object(entries) => {
                let mut out = Map::new();
                for (key, template) in entries {
                    out.insert(key.clone(), template.fill(inputs, scope, gas)?);
                }
                Ok(Value::Object(out))
            }
        }
    }
}

impl Item {
    fn compile(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Self {
        let Yaml::Map(entries) = &node.value else {
            return Self { each: None, when: None, template: Template::compile(node, known, reader) };
        };

        let field = |name: &str| entries.iter().find(|(key, _)| key.text == name).map(|(_, value)| value);
        let each = field("for").and_then(|each| compile_each(each, known, reader));
        let mut known = known.to_vec();
        known.extend(each.iter().map(|(variable, _)| variable.as_str()));
        let when = field("if").and_then(|when| compile_expression(when, &known, reader));

        let rest = entries.iter().filter(|(key, _)| !matches!(key.text.as_str(), "for" | "if"));
        let rest = rest.map(|(key, value)| (key.text.clone(), Template::compile(value, &known, reader)));
        let template = Template::Object(rest.collect());
        Self { each, when, template }
    }

    fn fill(
        &self,
        inputs: &[(&str, &Value)],
        scope: &Context<'_, '_>,
        gas: &mut Gas,
        out: &mut Vec<Value>,
    ) -> Result<(), ProgramError> {
        let is_included = self.when.as_ref().map_or(Ok(true), |when| when.eval_bool(scope, gas))?;
        if is_included {
            out.push(self.template.fill(inputs, scope, gas)?);
        }
        Ok(())
    }
}

/// Reads `{ variable: list }`.
fn compile_each(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Option<(String, Expr)> {
    let [(key, list)] = reader.entries(node) else {
        let help = "write `for: { room: = state.rooms }`".to_owned();
        reader.error(node.span, "`for` needs one variable and its list".into(), Some(help));
        return None;
    };
    if !is_identifier(&key.text) || known.contains(&key.text.as_str()) {
        let message = format!("`{}` cannot be the name of a variable, or it is already used", key.text);
        reader.error(key.span, message, None);
        return None;
    }
    Some((key.text.clone(), compile_expression(list, known, reader)?))
}

/// Whether a name can be used in expressions.
pub(super) fn is_identifier(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    name.starts_with(is_letter) && name.chars().all(|c| is_letter(c) || c.is_ascii_digit())
}

/// Compiles a value that is always an expression.
pub(super) fn compile_expression(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Option<Expr> {
    let parsed = parse_expression(node, known, reader)?;
    Some(Expr::prepare(parsed, known.contains(&DECIMALS)))
}

/// Parses and checks a value that is always an expression.
pub(super) fn parse_expression(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Option<Parsed> {
    let source = match &node.value {
        Yaml::Text(text) => text.clone(),
        Yaml::Bool(value) => value.to_string(),
        Yaml::Int(value) => value.to_string(),
        Yaml::Float(value) => format!("{value:?}"),
        Yaml::Null | Yaml::List(_) | Yaml::Map(_) => {
            reader.error(node.span, format!("expected an expression, found {}", node.kind()), None);
            return None;
        }
    };
    // Here the `=` is optional, because the value can only be an expression.
    let (source, skipped) = expression_in(&source).unwrap_or((&source, 0));
    parse(node, source, skipped, known, reader)
}

/// Parses the expression in a node. Its text starts `skipped` bytes after the beginning of the node's text.
fn parse(
    node: &Node,
    source: &str,
    skipped: usize,
    known: &[&str],
    reader: &mut Reader<'_>,
) -> Option<Parsed> {
    match Parsed::read(source, known, reader.definitions()) {
        Ok(parsed) => {
            reader.check_reads(node, skipped, &parsed.reads);
            reader.add_used_definitions(&parsed.uses);
            Some(parsed)
        }
        Err(error) => {
            reader.expression_error(node, skipped, &error);
            None
        }
    }
}
