//! A single CEL expression. It is checked when it is loaded: it must parse, and all its variables and functions must exist.
//!
//! [`syntax`](super::syntax) then prepares it for JSON values, [`operations`] and [`functions`] evaluate it.

mod pieces;

pub(crate) use pieces::Piece;

use super::definitions::Definitions;
use super::fields::FieldRead;
use super::functions::time::use_zones;
use super::functions::{self, FUNCTIONS, Source, macros, text};
use super::gas::Gas;
use super::value::from_cel;
use super::{GAS_MAX_DEFAULT, ProgramError, operations, syntax};
use cel::common::ast::{CallExpr, EntryExpr, Expr as Node, IdedExpr, LiteralValue, operators};
use cel::common::types::CelBool;
use cel::common::value::CowVal;
use cel::{Context, Env, ExecutionError, Value as CelValue};
use cloudlysis_machine::calendar::Zones;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, LazyLock};

/// Longest expression, in bytes.
pub const SOURCE_BYTES_MAX: usize = 4096;

const OPERATORS: [&str; 21] = [
    operators::CONDITIONAL,
    operators::LOGICAL_AND,
    operators::LOGICAL_OR,
    operators::LOGICAL_NOT,
    operators::SUBSTRACT,
    operators::ADD,
    operators::MULTIPLY,
    operators::DIVIDE,
    operators::MODULO,
    operators::EQUALS,
    operators::NOT_EQUALS,
    operators::GREATER_EQUALS,
    operators::LESS_EQUALS,
    operators::GREATER,
    operators::LESS,
    operators::NEGATE,
    operators::INDEX,
    operators::NOT_STRICTLY_FALSE,
    operators::IN,
    operators::OPT_INDEX,
    operators::OPT_SELECT,
];

/// Type names that may be used as values, as in `type(x) == int`.
const TYPES: [&str; 9] = ["bool", "double", "int", "list", "map", "null_type", "string", "type", "uint"];

static ENV: LazyLock<Arc<Env>> =
    LazyLock::new(|| Arc::new(functions::register(operations::register(Env::default().with_stdlib()))));
static PARSING_ENV: LazyLock<Env> = LazyLock::new(|| {
    let mut env = Env::stdlib();
    let added = "each macro is added once";
    // `math.greatest` and `math.least` are macros.
    env.add_extension(cel::extensions::math).expect(added);
    macros::register(&mut env).expect(added);
    env
});

/// Functions for the present time in other languages.
const CLOCKS: [&str; 5] = ["currentTime", "now", "time", "timeNow", "today"];

/// A name in the list of known variables that says that other parts of the program calculate with exact decimals. It
/// cannot be written in an expression.
pub(super) const DECIMALS: &str = "@decimals";

/// Whether a name is a function, a type, a macro or a literal of the language.
pub(super) fn is_known_name(name: &str) -> bool {
    const WORDS: [&str; 12] =
        ["all", "exists", "exists_one", "false", "filter", "for", "has", "if", "in", "map", "null", "true"];
    TYPES.contains(&name) || WORDS.contains(&name) || FUNCTIONS.iter().any(|function| function.name == name)
}

/// An empty evaluation context.
pub(super) fn context<'v>() -> Context<'v, 'v> {
    Context::with_env(Arc::clone(&ENV))
}

/// An error in an expression, with its position in the text of the expression.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExprError {
    pub message: String,
    pub at: usize,
    /// The length of the wrong part, in bytes; at least one.
    pub len: usize,
    /// A proposal for a correction.
    pub help: Option<String>,
}

#[derive(Clone, PartialEq)]
pub(super) struct Expr {
    ast: IdedExpr,
    /// The gas for each evaluation, without loops and texts.
    cost: u64,
    has_decimals: bool,
    /// The free variables, sorted, without duplicates.
    variables: Vec<String>,
    simple: Option<Box<syntax::Simple>>,
}

/// Omits the syntax tree: it is much longer than the text of the expression, and the debug output of every machine contains
/// its programs.
impl fmt::Debug for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expr").field("variables", &self.variables).finish_non_exhaustive()
    }
}

/// An expression that was parsed and checked, but not prepared for the evaluator.
pub(super) struct Parsed {
    pub(super) ast: IdedExpr,
    pub(super) has_decimals: bool,
    variables: Vec<String>,
    /// The fields that it reads without asking for them before.
    pub(super) reads: Vec<FieldRead>,
    /// The names of the definitions that it uses, directly or through others.
    pub(super) uses: BTreeSet<String>,
}

impl Parsed {
    /// Parses an expression that may use the variables in `known`, and inserts the definitions that it uses.
    pub(super) fn read(source: &str, known: &[&str], definitions: &Definitions) -> Result<Self, ExprError> {
        let whole = |message: String| ExprError { message, at: 0, len: source.len().max(1), help: None };
        if source.trim().is_empty() {
            return Err(whole("the expression is empty".into()));
        }
        if source.len() > SOURCE_BYTES_MAX {
            return Err(whole(format!(
                "the expression has {} bytes; at most {SOURCE_BYTES_MAX} are allowed",
                source.len()
            )));
        }

        let (mut ast, info) = PARSING_ENV.parser().parse_with_source_info(source).map_err(|errors| {
            let Some(first) = errors.errors.first() else {
                return whole("the expression cannot be parsed".into());
            };
            let at = offset(source, first.pos);
            let (message, help) = syntax_error(&first.msg);
            ExprError { message, at, len: 1, help }
        })?;

        // The start and the length of a node in the source: at least one byte, and never beyond the end.
        let position = |node: u64| {
            let (start, stop) = info.offset_for(node).unwrap_or((0, 0));
            let at = (start as usize).min(source.len().saturating_sub(1));
            let len = (stop as usize + 1).saturating_sub(start as usize).clamp(1, source.len() - at);
            (at, len)
        };

        let mut walk = Walk::new(known, definitions);
        walk.node(&ast).map_err(|error| {
            let (at, len) = position(error.node);
            ExprError { message: error.message, at, len, help: error.help }
        })?;

        let Walk { mut has_decimals, mut variables, mut constants, calls, reads, tested, .. } = walk;
        for names in [&mut variables, &mut constants] {
            names.sort_unstable();
            names.dedup();
        }
        has_decimals |= definitions.insert(&mut ast, &constants).map_err(whole)?;
        let uses = definitions.with_dependencies(constants.iter().chain(&calls));

        // A field for which the expression asks with `has` may be missing, so it gets no warning.
        let untested = reads.into_iter().filter(|(path, _)| !tested.contains(path));
        let reads = untested.map(|(path, node)| {
            let (at, len) = position(node);
            FieldRead { path, at, len }
        });
        Ok(Self { ast, has_decimals, variables, reads: reads.collect(), uses })
    }
}

impl Expr {
    /// Compiles an expression that may use the variables in `known`. Also returns the fields that it reads.
    pub(super) fn compile(
        source: &str,
        known: &[&str],
        definitions: &Definitions,
    ) -> Result<(Self, Vec<FieldRead>), ExprError> {
        let mut parsed = Parsed::read(source, known, definitions)?;
        let reads = std::mem::take(&mut parsed.reads);
        Ok((Self::prepare(parsed, known.contains(&DECIMALS)), reads))
    }

    /// Prepares an expression for the evaluator. `gets_decimals`: its variables may be exact decimals.
    pub(super) fn prepare(parsed: Parsed, gets_decimals: bool) -> Self {
        let Parsed { mut ast, has_decimals, variables, reads: _, uses: _ } = parsed;
        let has_decimals = has_decimals || gets_decimals;
        let cost = syntax::prepare(&mut ast, has_decimals);
        Self { simple: syntax::Simple::of(&ast).map(Box::new), ast, cost, has_decimals, variables }
    }

    /// Evaluates an expression without variables, to find out whether it can succeed.
    pub(super) fn check_constant(
        ast: IdedExpr,
        has_decimals: bool,
        zones: &Zones,
    ) -> Result<(), ProgramError> {
        let parsed =
            Parsed { ast, has_decimals, variables: Vec::new(), reads: Vec::new(), uses: BTreeSet::new() };
        // `false`: there are no variables that could be exact decimals.
        let constant = Self::prepare(parsed, false);
        let scope = context();
        use_zones(zones);
        constant.eval_json(&scope, &mut Gas::new(GAS_MAX_DEFAULT)).map(drop)
    }

    /// Whether the expression calculates with exact decimals.
    pub(super) const fn has_decimals(&self) -> bool {
        self.has_decimals
    }

    pub(super) fn compared_paths(&self) -> Option<(&[String], &[String])> {
        match self.simple.as_deref()? {
            syntax::Simple::Equal(left, right) => Some((left, right)),
            syntax::Simple::Path(_) => None,
        }
    }

    pub(super) fn path(&self) -> Option<&[String]> {
        match self.simple.as_deref()? {
            syntax::Simple::Path(path) => Some(path),
            syntax::Simple::Equal(..) => None,
        }
    }

    pub(super) fn variables(&self) -> &[String] {
        &self.variables
    }

    pub(super) fn eval<'e, 'v>(
        &'e self,
        scope: &'e Context<'_, 'v>,
        gas: &mut Gas,
    ) -> Result<CowVal<'e, 'v>, ProgramError> {
        gas.charge(self.cost)?;
        gas.evaluate(|| CelValue::resolve_val(&self.ast, scope))?
            .map_err(|error| ProgramError::Evaluation { detail: describe(&error) })
    }

    /// Evaluates the expression and converts the result to JSON.
    pub(super) fn eval_json(&self, scope: &Context<'_, '_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        from_cel(self.eval(scope, gas)?.as_ref())
    }

    /// The result, if the expression only reads a text, a number or a bool from an input, or compares two such texts. Most
    /// expressions do, and this is several times faster than the evaluator. It uses the same gas.
    /// `None` in all other cases, also if a field is missing. Then no gas was taken, and the evaluator must be used.
    pub(super) fn eval_directly(
        &self,
        inputs: &[(&str, &Value)],
        gas: &mut Gas,
    ) -> Option<Result<Value, ProgramError>> {
        let value_at = |path: &[String]| {
            let (variable, fields) = path.split_first()?;
            let (_, input) = inputs.iter().find(|(name, _)| name == variable)?;
            fields.iter().try_fold(*input, |value, field| value.get(field))
        };
        let value = match self.simple.as_deref()? {
            syntax::Simple::Path(path) => {
                value_at(path).filter(|value| !value.is_object() && !value.is_array())?.clone()
            }
            syntax::Simple::Equal(left, right) => {
                Value::Bool(value_at(left)?.as_str()? == value_at(right)?.as_str()?)
            }
        };
        if let Err(out_of_gas) = gas.charge(self.cost) {
            return Some(Err(out_of_gas));
        }
        Some(Ok(value))
    }

    pub(super) fn eval_bool(&self, scope: &Context<'_, '_>, gas: &mut Gas) -> Result<bool, ProgramError> {
        let value = self.eval(scope, gas)?;
        value.downcast_ref::<CelBool>().map(|b| *b.inner()).ok_or_else(|| ProgramError::Evaluation {
            detail: format!("a condition must return a bool, not {}", value.get_type().name()),
        })
    }
}

/// The message for a call with a wrong number of values. The value before the dot counts.
fn wrong_count(name: &str, expected: &str, actual: usize) -> String {
    let values = if expected == "1" { "value" } else { "values" };
    format!("`{name}` takes {expected} {values}, but got {actual}")
}

/// Says in the terms of this language why an expression cannot be parsed.
fn syntax_error(message: &str) -> (String, Option<String>) {
    let is_assignment = message.starts_with("token recognition error at: '=");
    let message = if is_assignment { "`=` is no operator" } else { message };
    let help = is_assignment.then(|| "write `==` to compare".to_owned());
    (format!("the expression cannot be parsed: {message}"), help)
}

/// The byte offset of a line and column, both counted from one.
fn offset(source: &str, (line, column): (isize, isize)) -> usize {
    let line = usize::try_from(line).unwrap_or(1).max(1);
    let start: usize = source.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let column = usize::try_from(column).unwrap_or(1).max(1) - 1;
    (start + column).min(source.len().saturating_sub(1))
}

/// Describes why an evaluation failed.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors of the evaluator are clear")]
fn describe(error: &ExecutionError) -> String {
    match error {
        ExecutionError::NoSuchKey(field) => {
            format!("there is no field `{field}`; `has(x.{field})` asks for it")
        }
        ExecutionError::NoSuchOverload(overload) => {
            let types = overload.argument_types().iter().map(|name| name.trim_end_matches("_type"));
            let types: Vec<&str> = types.collect();

            // The evaluator names operators like `_+_`, and internal functions begin with `@`.
            let function = overload.function().trim_matches(['_', '@']);
            if let (".", [value, ..]) = (function, &types[..]) {
                return format!("a value of the type {value} has no fields");
            }
            let null = if types.contains(&"null") { "; a value is null" } else { "" };
            format!("`{function}` cannot be used with {}{null}", types.join(" and "))
        }
        ExecutionError::FunctionError { function, message } => format!("`{function}`: {message}"),
        error => error.to_string(),
    }
}

struct NodeError {
    node: u64,
    message: String,
    help: Option<String>,
}

/// A walk over a syntax tree. It checks all names, and collects what the expression uses.
struct Walk<'k> {
    known: &'k [&'k str],
    definitions: &'k Definitions,
    has_decimals: bool,
    variables: Vec<String>,
    /// The constants of the application that the expression uses.
    constants: Vec<String>,
    /// The functions of the application that it calls.
    calls: Vec<String>,
    /// The variables of the loops around the current node.
    bound: Vec<String>,
    /// The paths that it reads, with their nodes.
    reads: Vec<(Vec<String>, u64)>,
    /// The paths for which it asks with `has`.
    tested: Vec<Vec<String>>,
}

impl<'k> Walk<'k> {
    fn new(known: &'k [&'k str], definitions: &'k Definitions) -> Self {
        Self {
            known,
            definitions,
            has_decimals: false,
            variables: Vec::new(),
            constants: Vec::new(),
            calls: Vec::new(),
            bound: Vec::new(),
            reads: Vec::new(),
            tested: Vec::new(),
        }
    }

    /// The path `variable.field.field`, if the node is one.
    fn path(&self, node: &IdedExpr) -> Option<Vec<String>> {
        match &node.expr {
            Node::Ident(name) => {
                let is_input = self.known.contains(&name.as_str()) && !self.bound.contains(name);
                is_input.then(|| vec![name.clone()])
            }
            Node::Select(select) => {
                let mut path = self.path(&select.operand)?;
                path.push(select.field.clone());
                Some(path)
            }
            Node::Literal(_)
            | Node::Call(_)
            | Node::Comprehension(_)
            | Node::List(_)
            | Node::Map(_)
            | Node::Struct(_)
            | Node::Unspecified => None,
        }
    }

    /// Checks a node and all nodes below it.
    fn node(&mut self, node: &IdedExpr) -> Result<(), NodeError> {
        let error = |message: String, help| NodeError { node: node.id, message, help };
        match &node.expr {
            Node::Literal(_) => Ok(()),
            Node::Ident(name) => {
                self.ident(name).map_err(|help| error(format!("unknown variable `{name}`"), help))
            }
            Node::Select(select) => {
                let Some(path) = self.path(node) else { return self.node(&select.operand) };
                self.variables.extend(path.first().cloned());
                // The parser sets `test` for the path in `has(a.b)`.
                if select.test {
                    self.tested.push(path);
                } else {
                    self.reads.push((path, node.id));
                }
                Ok(())
            }
            Node::List(list) => list.elements.iter().try_for_each(|element| self.node(element)),
            Node::Map(map) => map.entries.iter().try_for_each(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => {
                    self.node(&entry.key)?;
                    self.node(&entry.value)
                }
                EntryExpr::StructField(_) => Err(error("message literals are not supported".into(), None)),
            }),
            Node::Call(call) => {
                self.call(call).map_err(|(message, help)| error(message, help))?;

                // In `math.ceil(x)`, the target `math` is no variable.
                if let Some(target) = &call.target
                    && functions::namespace(call).is_none()
                {
                    self.node(target)?;
                }
                call.args.iter().try_for_each(|arg| self.node(arg))
            }
            Node::Comprehension(loop_) => {
                self.node(&loop_.iter_range)?;
                self.node(&loop_.accu_init)?;

                let bound = self.bound.len();
                self.bound.extend([loop_.accu_var.clone(), loop_.iter_var.clone()]);
                self.node(&loop_.loop_cond)?;
                self.node(&loop_.loop_step)?;
                self.node(&loop_.result)?;
                self.bound.truncate(bound);
                Ok(())
            }
            Node::Struct(_) => Err(error("message literals are not supported".into(), None)),
            Node::Unspecified => Err(error("the expression is incomplete".into(), None)),
        }
    }

    /// Checks the name of a function, and what can be known of its operands. An error has a message and a help.
    fn call(&mut self, call: &CallExpr) -> Result<(), (String, Option<String>)> {
        let name = call.func_name.as_str();
        // The names that macros insert, such as `math.@max`, cannot be written.
        if OPERATORS.contains(&name) || name.contains('@') {
            return Ok(());
        }
        if call.target.is_none()
            && let Some(expected) = self.definitions.parameters(name)
        {
            self.calls.push(name.to_owned());

            let actual = call.args.len();
            let message = wrong_count(name, &expected.to_string(), actual);
            return if actual == expected { Ok(()) } else { Err((message, None)) };
        }

        let Some(function) = functions::find(call) else {
            let names = FUNCTIONS.iter().map(|function| function.name).chain(self.definitions.names());
            let help = match crate::source::suggest::closest(name, names) {
                _ if CLOCKS.contains(&name) => {
                    "there is no clock: use `timestamp(command.timestamp)` or `timestamp(event.timestamp)`"
                        .to_owned()
                }
                Some(close) => format!("did you mean `{close}`?"),
                None => "`docs/expressions.md` lists all functions".to_owned(),
            };
            return Err((format!("unknown function `{name}`"), Some(help)));
        };

        // These are the functions that make decimals from other values.
        self.has_decimals |= matches!(function.name, "decimal" | "round" | "divide");
        if let Source::Own { operands_min, operands_max, .. } = function.source {
            let target = usize::from(call.target.is_some() && functions::namespace(call).is_none());
            let count = call.args.len() + target;
            if !(operands_min..=operands_max).contains(&count) {
                let expected = match operands_max - operands_min {
                    0 => operands_min.to_string(),
                    _ => format!("{operands_min} to {operands_max}"),
                };
                return Err((wrong_count(name, &expected, count), None));
            }
        }

        // A literal pattern is compiled now, so that a mistake in it is found when the manifest is loaded.
        if name == "matches"
            && let Some(last) = call.args.last()
            && let Node::Literal(LiteralValue::String(pattern)) = &last.expr
        {
            text::compile_pattern(pattern.inner()).map_err(|message| (message, None))?;
        }
        Ok(())
    }

    /// Records the use of a variable or a constant. If the name is unknown, the error is the help for it.
    fn ident(&mut self, name: &str) -> Result<(), Option<String>> {
        if self.bound.iter().any(|bound| bound == name) || TYPES.contains(&name) {
            return Ok(());
        }
        if self.known.contains(&name) {
            self.variables.push(name.to_owned());
            return Ok(());
        }
        if self.definitions.has_constant(name) {
            self.constants.push(name.to_owned());
            return Ok(());
        }

        let known: Vec<&str> = self.known.iter().copied().filter(|name| *name != DECIMALS).collect();
        let help = match crate::source::suggest::closest(name, known.iter().copied()) {
            Some(close) => format!("did you mean `{close}`?"),
            None if known.is_empty() => {
                "a definition can use only its parameters and other definitions".to_owned()
            }
            None => format!("available here: {}", known.join(", ")),
        };
        Err(Some(help))
    }
}

#[cfg(test)]
mod tests;
