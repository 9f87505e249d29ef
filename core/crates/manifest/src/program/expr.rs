//! One expression of a manifest: its syntax tree, its place in its file, and what its result is used as.
//!
//! Every finding of the type checker and every failure at run time names that place.

mod callers;
mod outline;
mod pieces;

pub(crate) use pieces::Piece;

use super::ProgramError;
use super::expected::Expected;
use super::gas::Gas;
use super::opaque::Opaque;
use super::reader::{OptionalRead, Reader, part_of};
use crate::cel::{
    self, Checker, Definitions, Evaluator, Fault, Kind, Message, Parsed, Shapes, Type, Value, Variables,
};
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::calendar::Zones;
use serde_json::Value as Json;
use std::fmt;

/// The most bytes of an expression that an error shows.
const SHOWN_BYTES_MAX: usize = 160;

#[derive(Clone)]
pub(super) struct Expr {
    compiled: Opaque<Compiled>,
    pub(super) expected: Expected,
}

struct Compiled {
    parsed: Parsed,
    definitions: Definitions,
    source: String,
    /// From the first byte of the source to the end of its value in the file.
    span: Span,
    /// `sagas/checkout.yaml:12`
    line: String,
}

/// Its place in the file is no part of what it does.
impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        let own = &self.compiled;
        let other = &other.compiled;
        own.source == other.source
            && own.parsed.uses.iter().all(|name| own.definitions.agree_on(&other.definitions, name))
    }
}

/// Omits the syntax tree: it is much longer than the source, and the debug output of every machine contains its programs.
impl fmt::Debug for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Expr").field(&self.compiled.source).finish()
    }
}

/// Why a run has ended, and in which expression.
pub(super) struct Failure<'a> {
    cause: Cause,
    expr: Option<&'a Expr>,
}

enum Cause {
    Fault(Fault),
    /// The result does not fit its use.
    Unexpected(Message),
}

impl From<Fault> for Failure<'_> {
    fn from(fault: Fault) -> Self {
        Self { cause: Cause::Fault(fault), expr: None }
    }
}

impl<'a> Failure<'a> {
    /// Names this expression, unless another one is named.
    pub(super) fn or_in(self, expr: &'a Expr) -> Self {
        Self { expr: self.expr.or(Some(expr)), ..self }
    }
}

pub(super) type Run<'a, T> = Result<T, Failure<'a>>;

/// Runs `steps` with an evaluator for these inputs, which takes its gas from the budget.
pub(super) fn evaluate<'a, T>(
    inputs: &'a [(&'a str, &'a Json)],
    (shapes, zones): (&'a Shapes, &'a Zones),
    gas: &mut Gas,
    steps: impl FnOnce(&mut Evaluator<'a>) -> Run<'a, T>,
) -> Result<T, ProgramError> {
    let mut evaluator = Evaluator::new(inputs, shapes, zones, gas.meter);
    let result = steps(&mut evaluator);
    gas.meter = evaluator.meter;

    result.map_err(|Failure { cause, expr }| {
        let error = match cause {
            Cause::Fault(Fault::OutOfGas) => gas.exhausted(),
            Cause::Fault(Fault::Type(detail) | Fault::Value(detail)) => ProgramError::evaluation(detail),
            Cause::Unexpected(detail) => ProgramError::output(detail),
        };
        error.at(expr.map(Expr::location))
    })
}

/// The expression in a string that begins with `=`, and its byte offset within the string.
pub(super) fn expression_in(text: &str) -> Option<(&str, usize)> {
    let rest = text.strip_prefix('=')?;
    let trimmed = rest.trim_start();
    Some((trimmed, text.len() - trimmed.len()))
}

impl Expr {
    /// Compiles a value that is an expression, with or without `=`. Errors are added to the reader.
    pub(super) fn compile(
        node: &Node,
        known: &[&str],
        expected: Expected,
        reader: &mut Reader<'_>,
    ) -> Option<Self> {
        let text = match &node.value {
            Yaml::Text(text) => text.clone(),
            Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => node.to_json().to_string(),
            Yaml::Null | Yaml::List(_) | Yaml::Map(_) => {
                reader.error(node.span, format!("expected an expression, found {}", node.kind()), None);
                return None;
            }
        };
        let (source, skipped) = expression_in(&text).unwrap_or((&text, 0));

        let definitions = reader.definitions().clone();
        let parsed = cel::parse(source, known, &definitions);
        let parsed = parsed.map_err(|error| reader.expression_error(node, skipped, &error)).ok()?;
        reader.add_used_definitions(&parsed.uses);

        let span = node.span_after(skipped);
        let compiled =
            Compiled { parsed, definitions, source: source.to_owned(), span, line: reader.line_of(span) };
        Some(Self { compiled: Opaque::new(compiled), expected })
    }

    pub(super) fn root(&self) -> &cel::Node {
        &self.compiled.parsed.root
    }

    pub(super) fn source(&self) -> &str {
        &self.compiled.source
    }

    /// Whether it is the constant `true`.
    pub(super) fn is_true(&self) -> bool {
        self.compiled.source.trim() == "true"
    }

    /// The variables that it reads.
    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        self.compiled.parsed.variables.iter().map(String::as_str)
    }

    /// The names in `variable.field.field`, if it is nothing else.
    pub(super) fn path(&self) -> Option<Vec<&str>> {
        plain_path(self.root())
    }

    /// The file, the line and the source, for an error.
    pub(super) fn location(&self) -> String {
        let source = self.compiled.source.split_whitespace().collect::<Vec<_>>().join(" ");
        let (start, rest) = source.split_at(source.floor_char_boundary(SHOWN_BYTES_MAX));
        let more = if rest.is_empty() { "" } else { "…" };
        format!("{}: `{start}{more}`", self.compiled.line)
    }

    /// The type of its result. Findings are added to the reader.
    pub(super) fn check(&self, variables: &Variables, reader: &mut Reader<'_>) -> Type {
        let zones = reader.zones().clone();
        let mut checker = Checker::new(variables, &zones);
        checker.asked.clone_from(&reader.asked);
        let found = checker.check(self.root());
        reader.optional_reads.extend(checker.optional_reads.drain(..).map(|(path, is_found)| OptionalRead {
            path,
            is_found,
            line: self.compiled.line.clone(),
            expression: self.compiled.source.clone(),
        }));
        if !reader.reports_findings() {
            return found;
        }

        checker.check_constants(self.root());
        if checker.findings.is_empty()
            && let Some((message, help)) = self.expected.check_type(&found)
        {
            reader.type_warning(self.compiled.span, message, help);
        }
        if self.expected.is_id()
            && let Some((message, help)) = found.stored().spellings().or(checker.joined.pop())
        {
            reader.type_warning(self.compiled.span, message, Some(help));
        }
        for span in checker.untyped {
            reader.untyped(part_of(self.compiled.span, span.start, span.len()), "this operand");
        }

        callers::check(self.root(), self.compiled.span, reader);
        for finding in checker.findings {
            reader.finding(self.compiled.span, finding);
        }
        found
    }

    /// Warns if a field whose name says cents gets a decimal amount without a calculation.
    pub(super) fn check_unit(&self, field: &str, variables: &Variables, reader: &mut Reader<'_>) {
        let says_cents = |name: &str| name.split('_').any(|word| word == "cents") || name.ends_with("Cents");
        if !reader.reports_findings() || !says_cents(field) {
            return;
        }

        let amount = self.root().arguments_of("int").and_then(<[_]>::first).unwrap_or(self.root());
        let Some(path) = amount.path().filter(|path| !path.iter().copied().any(says_cents)) else { return };
        let Some(of_variable) = variables.get(path[0]) else { return };

        let of_amount = path[1..].iter().fold(of_variable.clone(), |object, name| object.field(name));
        if of_amount.has(Kind::StoredDecimal) {
            let amount = path.join(".");
            let message = format!("`{field}` gets the decimal `{amount}`, which is probably not in cents");
            reader.type_warning(self.compiled.span, message, Some(format!("write `int({amount} * 100)`")));
        }
    }

    /// Names this expression as the place of a fault.
    pub(super) fn locate<'a, T>(&'a self, outcome: cel::Outcome<T>) -> Run<'a, T> {
        outcome.map_err(|fault| Failure { cause: Cause::Fault(fault), expr: Some(self) })
    }

    pub(super) fn eval<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, Value<'a>> {
        self.locate(evaluator.eval(self.root()))
    }

    pub(super) fn holds<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, bool> {
        self.locate(evaluator.condition(self.root()))
    }

    /// Evaluates it, and converts the result to JSON.
    pub(super) fn eval_json<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, Json> {
        let value = self.eval(evaluator)?;
        self.to_json(&value, evaluator)
    }

    /// Converts its result to JSON, and checks that this fits its use.
    pub(super) fn to_json<'a>(&'a self, value: &Value<'_>, evaluator: &mut Evaluator<'_>) -> Run<'a, Json> {
        let meter = &mut evaluator.meter;
        let json =
            self.locate(if self.expected.is_name() { value.to_id(meter) } else { value.to_json(meter) })?;
        match self.expected.check_value(&json) {
            Ok(()) => Ok(json),
            Err(detail) => Err(Failure { cause: Cause::Unexpected(detail), expr: Some(self) }),
        }
    }
}

/// A path without `.?`.
fn plain_path(node: &cel::Node) -> Option<Vec<&str>> {
    node.path().filter(|_| !node.is_optional_path())
}
