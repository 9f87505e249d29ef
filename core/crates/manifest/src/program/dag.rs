//! DAG programs: named steps that may use each other, and a list of cases. The first case that applies gives the output.
//!
//! ```yaml
//! steps:                                   # expressions; evaluated at most once, and only when needed
//!   total: command.payload.qty * price
//!   price: "command.payload.sku == 'tea' ? 450 : 900"
//! cases:                                   # the first whose `when` holds
//!   - when: total > 100000
//!     refusal: { code: too_expensive, message: "= 'total is ' + string(total)" }
//!   - events:
//!       - type: order_placed
//!         payload: { total_cents: = total }
//! ```
//!
//! There are shorter forms: a list is a list of cases, and an object without `cases` is a single case. When a program is
//! loaded, these checks are made: steps form no cycle, every variable exists, and cases contain only the sections of the
//! contract. If no case applies, the output is empty.

mod condition;
mod run;

pub use condition::{Condition, NamedValues};

use super::contract::items_max;
use super::coverage::Coverage;
use super::expr::{DECIMALS, Expr, Parsed, Piece, context};
use super::functions::time::use_zones;
use super::gas::Gas;
use super::payload::FieldError;
use super::payload_reads::PayloadReads;
use super::reader::{Fields, Reader};
use super::template::{Template, compile_expression, is_identifier, parse_expression};
use super::value::to_cel;
use super::{ProgramError, shape};
use crate::source::yaml::{Node, Span, Yaml, first_of};
use cel::Context;
use cloudlysis_machine::calendar::Zones;
use serde_json::Value;
use std::fmt;

/// The maximum number of steps in one program.
pub const STEPS_MAX: usize = 64;
/// The maximum number of cases in one program.
pub const CASES_MAX: usize = 64;

/// The inputs and the output sections of a kind of program.
#[derive(Clone, Copy, Debug)]
pub struct Contract {
    /// The variables that the program can read.
    pub inputs: &'static [&'static str],
    /// The sections that the output may contain.
    pub sections: &'static [Section],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    /// A template with this name.
    Template(&'static str),
    /// An expression with this name.
    Expression(&'static str),
}

impl Section {
    const fn name(self) -> &'static str {
        match self {
            Self::Template(name) | Self::Expression(name) => name,
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
struct Step {
    name: String,
    expr: Expr,
    /// The steps that must be evaluated before this one, in order.
    needs: Vec<usize>,
}

#[derive(Clone, PartialEq, Debug)]
enum Output {
    Template(Template),
    Expr(Expr),
}

#[derive(Clone, PartialEq, Debug)]
struct Case {
    when: Option<Expr>,
    when_needs: Vec<usize>,
    sections: Vec<(&'static str, Output)>,
    needs: Vec<usize>,
}

impl Case {
    fn has_section(&self, section: &str) -> bool {
        self.sections.iter().any(|(name, _)| *name == section)
    }
}

#[derive(Clone, PartialEq)]
pub struct DagProgram {
    steps: Vec<Step>,
    cases: Vec<Case>,
    zones: Zones,
    coverage: Coverage,
    payload_reads: PayloadReads,
}

/// Prints only the size: the debug output of every machine contains its programs, and they can be read in the manifests.
impl fmt::Debug for DagProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { steps, cases, zones: _, coverage: _, payload_reads: _ } = self;
        write!(f, "DagProgram({} steps, {} cases)", steps.len(), cases.len())
    }
}

impl DagProgram {
    /// Compiles a program. Errors are added to the reader.
    pub fn compile(node: &Node, contract: Contract, reader: &mut Reader<'_>) -> Self {
        reader.payload_reads = PayloadReads::default();
        let (steps, cases) = Self::steps_and_cases(node, contract, reader);
        if cases.len() > CASES_MAX {
            reader.error(node.span, format!("{} cases; at most {CASES_MAX} are allowed", cases.len()), None);
        }

        // In the shortest form, the program is its only case. Only such a case may contain `steps`.
        let is_whole_program = cases.len() == 1 && std::ptr::eq(cases[0], node);
        let cases = cases
            .into_iter()
            .map(|case| compile_case(case, is_whole_program, contract, &steps, reader))
            .collect();
        let payload_reads = std::mem::take(&mut reader.payload_reads);
        Self { steps, cases, zones: reader.zones().clone(), coverage: Coverage::default(), payload_reads }
    }

    /// The fields of a payload that may have made the program fail.
    #[must_use]
    pub fn payload_errors(&self, payload: &Value) -> Vec<FieldError> {
        self.payload_reads.errors(payload)
    }

    /// Compiles the steps and finds the cases, in each of the three forms of a program.
    fn steps_and_cases<'n>(
        node: &'n Node,
        contract: Contract,
        reader: &mut Reader<'_>,
    ) -> (Vec<Step>, Vec<&'n Node>) {
        let mut steps = Vec::new();
        let cases: Vec<&Node> = match &node.value {
            Yaml::List(cases) => cases.iter().collect(),
            Yaml::Map(entries) if entries.iter().any(|(key, _)| key.text == "cases") => {
                let mut fields = Fields::of(node, "program", reader);
                let declared = fields.optional("steps");
                let cases = fields.optional("cases");
                fields.finish(reader);

                if let Some(declared) = declared {
                    steps = compile_steps(declared, contract.inputs, reader);
                }
                match cases.map(|cases| &cases.value) {
                    Some(Yaml::List(cases)) => cases.iter().collect(),
                    Some(_) | None => {
                        reader.error(node.span, "`cases` must be a list".into(), None);
                        Vec::new()
                    }
                }
            }
            Yaml::Map(entries) => {
                if let Some((_, declared)) = entries.iter().find(|(key, _)| key.text == "steps") {
                    steps = compile_steps(declared, contract.inputs, reader);
                }
                vec![node]
            }
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {
                reader.error(node.span, format!("expected a program, found {}", node.kind()), None);
                Vec::new()
            }
        };
        (steps, cases)
    }

    /// Which cases have applied since the program was compiled.
    #[must_use]
    pub const fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Whether at least one case has this output section.
    #[must_use]
    pub fn has_section(&self, section: &str) -> bool {
        self.cases.iter().any(|case| case.has_section(section))
    }

    /// Whether a case does nothing on purpose.
    #[must_use]
    pub fn has_empty_case(&self) -> bool {
        self.cases.iter().any(|case| case.sections.is_empty())
    }

    /// The values that the cases give to a field of these sections. `None` stands for a value that is computed.
    pub fn written<'p>(&'p self, sections: &[&str], field: &str) -> Vec<Option<&'p Value>> {
        let mut values = Vec::new();
        let outputs = self.cases.iter().flat_map(|case| &case.sections);
        for (_, output) in outputs.filter(|(section, _)| sections.contains(section)) {
            match output {
                Output::Template(Template::Object(fields)) => {
                    let written = fields.iter().filter(|(name, _)| name == field);
                    values.extend(written.map(|(_, value)| match value {
                        Template::Literal(value) => Some(value),
                        Template::Expr(_) | Template::List(_) | Template::Object(_) => None,
                    }));
                }
                Output::Template(Template::Literal(_) | Template::Expr(_) | Template::List(_))
                | Output::Expr(_) => values.push(None),
            }
        }
        values
    }

    /// Whether at least one case applies to every input, and all cases have this output section.
    #[must_use]
    pub fn always_has_section(&self, section: &str) -> bool {
        self.cases.iter().any(|case| case.when.is_none())
            && self.cases.iter().all(|case| case.has_section(section))
    }
}

/// A single expression that is not part of a program.
#[derive(Clone, PartialEq, Debug)]
pub struct Expression {
    expr: Expr,
    zones: Zones,
}

impl Expression {
    /// Compiles the expression. Errors are added to the reader.
    pub fn compile(node: &Node, inputs: &[&str], reader: &mut Reader<'_>) -> Option<Self> {
        let expr = compile_expression(node, inputs, reader)?;
        Some(Self { expr, zones: reader.zones().clone() })
    }

    /// Evaluates the expression and converts the result to JSON.
    ///
    /// # Errors
    /// [`ProgramError`] when the evaluation fails.
    pub fn run(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<Value, ProgramError> {
        match self.expr.eval_directly(inputs, gas) {
            Some(result) => result,
            None => self.expr.eval_json(&bind(inputs, &self.zones), gas),
        }
    }

    /// The parts of `a.b`, if the expression is nothing else.
    pub fn path(&self) -> Option<&[String]> {
        self.expr.path()
    }

    /// The two sides of `a.b == c.d`, if the expression is nothing else.
    pub fn compared_paths(&self) -> Option<(&[String], &[String])> {
        self.expr.compared_paths()
    }
}

/// A single template that is not part of a program.
#[derive(Clone, PartialEq, Debug)]
pub struct ValueTemplate {
    template: Template,
    zones: Zones,
}

impl ValueTemplate {
    /// Compiles the template. Errors are added to the reader.
    pub fn compile(node: &Node, inputs: &[&str], reader: &mut Reader<'_>) -> Self {
        Self { template: Template::compile(node, inputs, reader), zones: reader.zones().clone() }
    }

    /// The text of the template, if it contains no expressions.
    #[must_use]
    pub fn literal(&self) -> Option<&str> {
        match &self.template {
            Template::Literal(value) => value.as_str(),
            Template::Expr(_) | Template::List(_) | Template::Object(_) => None,
        }
    }

    /// Evaluates the expressions in the template.
    ///
    /// # Errors
    /// [`ProgramError`] when an evaluation fails.
    pub fn run(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<Value, ProgramError> {
        let scope = bind(inputs, &self.zones);
        self.template.fill(inputs, &scope, gas)
    }

    /// As [`run`](Self::run), with the pieces from which an expression builds its text; none for other templates.
    pub(crate) fn run_in_pieces(
        &self,
        inputs: &[(&str, &Value)],
        gas: &mut Gas,
    ) -> Result<(Value, Vec<Piece>), ProgramError> {
        let Template::Expr(expr) = &self.template else { return Ok((self.run(inputs, gas)?, Vec::new())) };
        let scope = bind(inputs, &self.zones);
        expr.eval_in_pieces(&scope, gas)
    }

    /// The texts and the names of the fields that an expression joins; none for other templates.
    pub(crate) fn outline(&self) -> Vec<Piece> {
        let Template::Expr(expr) = &self.template else { return Vec::new() };
        expr.outline()
    }
}

/// Compiles the section `steps`. Returns no steps at all if the expression of one is invalid.
fn compile_steps(node: &Node, inputs: &[&str], reader: &mut Reader<'_>) -> Vec<Step> {
    let Yaml::Map(entries) = &node.value else {
        reader.error(node.span, "`steps` must be an object of expressions".into(), None);
        return Vec::new();
    };
    if entries.len() > STEPS_MAX {
        reader.error(node.span, format!("{} steps; at most {STEPS_MAX} are allowed", entries.len()), None);
        return Vec::new();
    }

    let mut known: Vec<&str> = inputs.to_vec();
    for (key, _) in entries {
        if inputs.contains(&key.text.as_str()) {
            reader.error(key.span, format!("step `{}` has the name of an input", key.text), None);
        } else if !is_identifier(&key.text) {
            let help = Some("use letters, digits and `_`; do not begin with a digit".to_owned());
            reader.error(key.span, format!("`{}` is not a valid name for a step", key.text), help);
        } else {
            known.push(&key.text);
        }
    }

    let parsed: Vec<Option<Parsed>> =
        entries.iter().map(|(_, value)| parse_expression(value, &known, reader)).collect();
    // A step may use another one that gives an exact decimal.
    let has_decimals = parsed.iter().flatten().any(|step| step.has_decimals);
    let steps = parsed.into_iter().map(|step| step.map(|step| Expr::prepare(step, has_decimals)));
    let compiled: Vec<(&str, Span, Option<Expr>)> =
        entries.iter().zip(steps).map(|((key, _), step)| (key.text.as_str(), key.span, step)).collect();

    link_steps(&compiled, reader)
}

/// Finds the steps that each step needs, and reports cycles. A step without an expression had an error.
fn link_steps(compiled: &[(&str, Span, Option<Expr>)], reader: &mut Reader<'_>) -> Vec<Step> {
    let index = |name: &str| compiled.iter().position(|(step_name, _, _)| *step_name == name);
    let mut steps = Vec::with_capacity(compiled.len());
    for (at, (name, span, expr)) in compiled.iter().enumerate() {
        let mut order = Vec::new();
        let mut path = Vec::new();
        let mut visit = Visit { index: &index, compiled, order: &mut order, path: &mut path };
        if let Err(cycle) = visit.step(at) {
            let names: Vec<&str> = cycle.iter().map(|step| compiled[*step].0).collect();
            // Every step of a cycle finds the cycle. It is reported only once, for its first step.
            if cycle.iter().min() == Some(&at) {
                let help = Some("a step cannot depend on itself, directly or through other steps".to_owned());
                reader.error(*span, format!("steps form a cycle: {}", names.join(" → ")), help);
            }
            order.clear();
        }

        // The order ends with the step itself.
        order.pop();
        if let Some(expr) = expr {
            steps.push(Step { name: (*name).to_owned(), expr: expr.clone(), needs: order });
        }
    }

    // `needs` has positions, which are wrong if a step is missing.
    if steps.len() < compiled.len() {
        return Vec::new();
    }
    steps
}

/// A search for the steps that one step needs.
struct Visit<'a, F> {
    /// Finds the position of a step by its name.
    index: &'a F,
    compiled: &'a [(&'a str, Span, Option<Expr>)],
    /// The steps that are finished, in an order in which they can be evaluated.
    order: &'a mut Vec<usize>,
    /// The steps that are being visited, from the first one to the current one.
    path: &'a mut Vec<usize>,
}

impl<F: Fn(&str) -> Option<usize>> Visit<'_, F> {
    /// Visits the steps depth-first, so that a step comes after those that it uses. If there is a cycle, returns its path.
    fn step(&mut self, at: usize) -> Result<(), Vec<usize>> {
        if self.order.contains(&at) {
            return Ok(());
        }
        if let Some(start) = self.path.iter().position(|step| *step == at) {
            let mut cycle = self.path[start..].to_vec();
            cycle.push(at);
            return Err(cycle);
        }
        self.path.push(at);
        if let Some(expr) = &self.compiled[at].2 {
            for name in expr.variables() {
                if let Some(needed) = (self.index)(name) {
                    self.step(needed)?;
                }
            }
        }
        self.path.pop();
        self.order.push(at);
        Ok(())
    }
}

/// Compiles one case. `is_whole_program`: the case is the program itself, so it may contain `steps`.
fn compile_case(
    node: &Node,
    is_whole_program: bool,
    contract: Contract,
    steps: &[Step],
    reader: &mut Reader<'_>,
) -> Case {
    let known = known_variables(contract.inputs, steps);

    let mut fields = Fields::of(node, "case", reader);
    let when = fields.optional("when").and_then(|when| compile_expression(when, &known, reader));
    if is_whole_program {
        fields.allow("steps");
    }

    let mut sections = Vec::new();
    for section in contract.sections {
        let Some(value) = fields.optional(section.name()) else { continue };
        match section {
            Section::Template(name) => {
                // A work item that is repeated with `for` gets its loop variable as `item`, unless it has that field.
                let with_items = if *name == "work" { Some(shape::with_items(value)) } else { None };
                let value = with_items.as_ref().unwrap_or(value);
                let template = Template::compile(value, &known, reader);
                shape::check(name, value, reader);
                check_items(name, &template, value, reader);
                sections.push((*name, Output::Template(template)));
            }
            Section::Expression(name) => {
                if let Some(expr) = compile_expression(value, &known, reader) {
                    sections.push((*name, Output::Expr(expr)));
                }
            }
        }
    }
    fields.finish(reader);

    let has = |section: &str| sections.iter().any(|(name, _)| *name == section);
    if has("events") && has("refusal") {
        let help = "write two cases, the first one with `when`".to_owned();
        let message = "`events` and `refusal` cannot be used together: a command has one result".to_owned();
        reader.error_if_new(first_of(node), message, Some(help));
    }

    let when_variables: Vec<&str> =
        when.iter().flat_map(|when| when.variables()).map(String::as_str).collect();
    let when_needs = steps_needed_for(steps, &when_variables);
    let needs = steps_needed_for(steps, &variables_of(&sections));
    Case { when, when_needs, sections, needs }
}

/// The names that an expression can read: inputs and steps. [`DECIMALS`] is among them if a step may give a decimal.
fn known_variables<'k>(inputs: &[&'k str], steps: &'k [Step]) -> Vec<&'k str> {
    let mut known = inputs.to_vec();
    known.extend(steps.iter().map(|step| step.name.as_str()));
    if steps.iter().any(|step| step.expr.has_decimals()) {
        known.push(DECIMALS);
    }
    known
}

/// The variables that the sections of a case read.
fn variables_of<'s>(sections: &'s [(&'static str, Output)]) -> Vec<&'s str> {
    let mut variables = Vec::new();
    for (_, output) in sections {
        match output {
            Output::Template(template) => template.variables(&mut variables),
            Output::Expr(expr) => variables.extend(expr.variables().iter().map(String::as_str)),
        }
    }
    variables
}

/// Reports sections that can never be valid: those with too many items, and `events` without an event.
fn check_items(section: &str, template: &Template, node: &Node, reader: &mut Reader<'_>) {
    // `always` counts the items without `if` or `for`, and `most` counts all items that are written in the list.
    let (Some(max), Some((always, most))) = (items_max(section), template.items()) else { return };
    if always > max {
        let items = if section == "work" { "work items" } else { section };
        let message = format!("{always} {items}; at most {max} are allowed");
        let help = "split the list: a later event or outcome can add the rest".to_owned();
        reader.error_if_new(node.span, message, Some(help));
    } else if most == 0 && section == "events" {
        let help = "a command needs at least one event, or a `refusal`".to_owned();
        reader.error_if_new(node.span, "`events` is empty".into(), Some(help));
    }
}

/// The steps that are needed for these variables, in an order in which they can be evaluated.
fn steps_needed_for(steps: &[Step], variables: &[&str]) -> Vec<usize> {
    let mut out: Vec<usize> = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        if variables.contains(&step.name.as_str()) {
            for needed in step.needs.iter().chain([&at]) {
                if !out.contains(needed) {
                    out.push(*needed);
                }
            }
        }
    }
    out
}

/// A scope for the evaluator, with the inputs as variables. Also sets the time zones that this thread uses.
fn bind<'v>(inputs: &[(&str, &'v Value)], zones: &Zones) -> Context<'v, 'v> {
    use_zones(zones);
    let mut scope = context();
    for (name, value) in inputs {
        scope.add_variable_as_val(*name, to_cel(value));
    }
    scope
}
