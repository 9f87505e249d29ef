//! Templates: YAML values that may contain expressions.
//!
//! A string that begins with `=` is an expression; every other value is a literal. In a list, an object with the key `if`
//! is included only if its condition is true, and one with the key `for` once for each value of a list:
//!
//! ```yaml
//! - { for: { room: = state.rooms }, if: room.open, name: reserve, … }
//! ```

use super::expected::Expected;
use super::expr::{Expr, Run, expression_in};
use super::missing_equals;
use super::reader::Reader;
use super::reads::Reads;
use crate::cel::{Evaluator, Fault, OBJECT_GAS, Type, Value, Variables};
use crate::source::yaml::{Node, Span, Yaml};
use serde_json::{Map, Value as Json};

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Template {
    Literal(Json),
    Expr(Expr),
    List(Vec<Item>),
    Object(Vec<(String, Template)>),
}

impl Template {
    /// The strings that are written in one field of the items of a list.
    pub(super) fn strings_of_items(&self, field: &str) -> Vec<&str> {
        match self {
            Self::List(items) => {
                items.iter().flat_map(|item| item.template.strings_of_items(field)).collect()
            }
            Self::Object(fields) => {
                let written = fields.iter().filter(|(name, _)| name == field);
                written
                    .filter_map(
                        |(_, value)| if let Self::Literal(value) = value { value.as_str() } else { None },
                    )
                    .collect()
            }
            Self::Literal(_) | Self::Expr(_) => Vec::new(),
        }
    }
}

/// A list item, with an optional condition.
#[derive(Clone, Debug)]
pub(super) struct Item {
    /// The item is repeated: the variable, and the list of its values.
    pub(super) each: Option<(String, Expr)>,
    pub(super) when: Option<Expr>,
    pub(super) template: Template,
    /// The gas for each repetition, besides that of its expressions.
    literal_gas: usize,
    pub(super) span: Span,
}

/// Its place in the file is no part of what it does.
impl PartialEq for Item {
    fn eq(&self, other: &Self) -> bool {
        (&self.each, &self.when, &self.template) == (&other.each, &other.when, &other.template)
    }
}

impl Template {
    /// Compiles a template. Errors are added to the reader; a placeholder then replaces the value.
    pub(super) fn compile(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Self {
        match &node.value {
            Yaml::Text(text) if expression_in(text).is_some() => {
                Expr::compile(node, known, Expected::Value, reader)
                    .map_or(Self::Literal(Json::Null), Self::Expr)
            }
            Yaml::Text(text) => {
                missing_equals::check(node, text, known, reader);
                Self::Literal(Json::String(text.clone()))
            }
            Yaml::List(items) => {
                Self::List(items.iter().map(|item| Item::compile(item, known, reader)).collect())
            }
            Yaml::Map(entries) => {
                let fields = entries
                    .iter()
                    .map(|(key, value)| (key.text.clone(), Self::compile(value, known, reader)));
                Self::Object(fields.collect())
            }
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => Self::Literal(node.to_json()),
        }
    }

    /// Says what the expressions at a path are used as. The path leads through the items of lists.
    pub(super) fn expect(&mut self, path: &[&str], expected: Expected) {
        match (self, path) {
            (Self::Expr(expr), []) => expr.expected = expected,
            (Self::List(items), [_, ..]) => {
                items.iter_mut().for_each(|item| item.template.expect(path, expected))
            }
            (Self::Object(fields), [first, rest @ ..]) => {
                let named = fields.iter_mut().filter(|(name, _)| name == first);
                named.for_each(|(_, field)| field.expect(rest, expected));
            }
            (Self::Literal(_) | Self::Expr(_) | Self::List(_) | Self::Object(_), _) => {}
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

    /// Calls `visit` for each expression, and says whether its result is a part of the output.
    fn visit<'t>(&'t self, visit: &mut impl FnMut(&'t Expr, bool)) {
        match self {
            Self::Literal(_) => {}
            Self::Expr(expr) => visit(expr, true),
            Self::List(items) => {
                for item in items {
                    item.each
                        .iter()
                        .map(|(_, list)| list)
                        .chain(&item.when)
                        .for_each(|expr| visit(expr, false));
                    item.template.visit(visit);
                }
            }
            Self::Object(fields) => fields.iter().for_each(|(_, field)| field.visit(visit)),
        }
    }

    /// The expressions whose results can be in the output. Conditions are not among them.
    pub(super) fn sources(&self) -> Vec<&Expr> {
        match self {
            Self::Literal(_) => Vec::new(),
            Self::Expr(expr) => vec![expr],
            Self::List(items) => items.iter().flat_map(Item::sources).collect(),
            Self::Object(fields) => fields.iter().flat_map(|(_, field)| field.sources()).collect(),
        }
    }

    /// Adds all variables that the template reads to `out`.
    pub(super) fn variables<'t>(&'t self, out: &mut Vec<&'t str>) {
        self.visit(&mut |expr, _| out.extend(expr.variables()));
    }

    pub(super) fn add_reads(&self, reads: &mut Reads) {
        self.visit(&mut |expr, is_output| {
            if is_output { reads.add_output(expr) } else { reads.add_intermediate(expr) }
        });
    }

    /// The gas for the memory of all that is written in it.
    fn literal_gas(&self) -> usize {
        let of_string = |text: &str| 2 + text.len() / 32;
        match self {
            Self::Literal(value) => value.as_str().map_or(0, of_string),
            Self::Expr(_) => 0,
            Self::List(items) => 2 + items.iter().map(|item| 1 + item.literal_gas).sum::<usize>(),
            Self::Object(fields) => {
                OBJECT_GAS
                    + fields
                        .iter()
                        .map(|(name, field)| 1 + of_string(name) + field.literal_gas())
                        .sum::<usize>()
            }
        }
    }

    /// The type of its value in JSON. Findings are added to the reader.
    pub(super) fn check(&self, variables: &Variables, reader: &mut Reader<'_>) -> Type {
        match self {
            Self::Literal(value) => Type::of_json(value),
            Self::Expr(expr) => expr.check(variables, reader).stored(),
            Self::List(items) => {
                Type::list(Type::union(items.iter().map(|item| item.check(variables, reader))))
            }
            Self::Object(fields) => Type::record(fields.iter().map(|(name, field)| {
                if let Self::Expr(expr) = field {
                    expr.check_unit(name, variables, reader);
                }
                (name, field.check(variables, reader))
            })),
        }
    }

    /// Evaluates all expressions in the template.
    pub(super) fn fill<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, Json> {
        evaluator.meter.charge(1)?;

        match self {
            Self::Literal(value) => Ok(value.clone()),
            Self::Expr(expr) => expr.eval_json(evaluator),
            Self::List(items) => {
                let mut out = Vec::with_capacity(items.len());
                for item in items {
                    item.fill(evaluator, &mut out)?;
                }
                Ok(Json::Array(out))
            }
            Self::Object(fields) => {
                let mut out = Map::new();
                for (name, field) in fields {
                    out.insert(name.clone(), field.fill(evaluator)?);
                }
                Ok(Json::Object(out))
            }
        }
    }
}

impl Item {
    fn compile(node: &Node, known: &[&str], reader: &mut Reader<'_>) -> Self {
        let each = node.field("for").and_then(|each| compile_each(each, known, reader));
        let mut known = known.to_vec();
        known.extend(each.iter().map(|(variable, _)| variable.as_str()));
        let when = node.field("if").and_then(|when| Expr::compile(when, &known, Expected::Condition, reader));

        let template = if let Yaml::Map(entries) = &node.value {
            let rest = entries.iter().filter(|(key, _)| !matches!(key.text.as_str(), "for" | "if"));
            Template::Object(
                rest.map(|(key, value)| (key.text.clone(), Template::compile(value, &known, reader)))
                    .collect(),
            )
        } else {
            Template::compile(node, &known, reader)
        };
        Self { each, when, literal_gas: template.literal_gas(), template, span: node.span }
    }

    /// See [`Template::sources`].
    pub(super) fn sources(&self) -> Vec<&Expr> {
        self.each.iter().map(|(_, list)| list).chain(self.template.sources()).collect()
    }

    pub(super) fn field(&self, name: &str) -> Option<&Template> {
        let Template::Object(fields) = &self.template else { return None };
        fields.iter().find(|(field, _)| field == name).map(|(_, template)| template)
    }

    /// Its field `name`, if that is a literal.
    pub(super) fn name(&self) -> Option<&str> {
        let Template::Literal(name) = self.field("name")? else { return None };
        name.as_str()
    }

    /// The type of the values that it adds to its list.
    pub(super) fn check(&self, variables: &Variables, reader: &mut Reader<'_>) -> Type {
        let extended = self.each.as_ref().map(|(variable, list)| {
            let mut extended = variables.clone();
            extended.insert(variable.clone(), list.check(variables, reader).stored().item());
            extended
        });
        let variables = extended.as_ref().unwrap_or(variables);

        if let Some(when) = &self.when {
            when.check(variables, reader);
        }
        self.template.check(variables, reader)
    }

    fn fill<'a>(&'a self, evaluator: &mut Evaluator<'a>, out: &mut Vec<Json>) -> Run<'a, ()> {
        let Some((variable, source)) = &self.each else { return self.fill_once(evaluator, 0, out) };

        // The variable has each value as it would be stored, so that it is a string if it is a decimal or a time.
        let values = source.eval(evaluator)?;
        let values = source.locate(values.stored(&mut evaluator.meter))?;
        let Value::List(values) = values else {
            return source.locate(Err(Fault::expected("a list for `for`", &values)));
        };

        for value in values.iter() {
            evaluator.named.push((variable, value));
            self.fill_once(evaluator, self.literal_gas, out).map_err(|failure| failure.or_in(source))?;
            evaluator.named.pop();
        }
        Ok(())
    }

    fn fill_once<'a>(
        &'a self,
        evaluator: &mut Evaluator<'a>,
        gas: usize,
        out: &mut Vec<Json>,
    ) -> Run<'a, ()> {
        let is_included = self.when.as_ref().map_or(Ok(true), |when| when.holds(evaluator))?;
        if is_included {
            evaluator.meter.charge(gas)?;
            out.push(self.template.fill(evaluator)?);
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
    Some((key.text.clone(), Expr::compile(list, known, Expected::List, reader)?))
}

/// Whether a name can be used in expressions.
pub(crate) fn is_identifier(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    name.starts_with(is_letter) && name.chars().all(|c| is_letter(c) || c.is_ascii_digit())
}
