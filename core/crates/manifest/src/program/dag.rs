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
mod copies;
mod in_place;
mod infer;
mod migration;
mod outputs;
mod run;
mod single;

pub use condition::{Condition, NamedValues};
pub(crate) use copies::{Certain, Copied};
pub use in_place::SizeBound;
pub use infer::Written;
pub use migration::MigrationPart;
pub(crate) use outputs::Target;
pub use single::{Expression, ValueTemplate};

use super::contract::items_max;
use super::coverage::Coverage;
use super::expr::Expr;
use super::opaque::Opaque;
use super::payload::{FieldError, PayloadSchema};
use super::reader::{Fields, Reader};
use super::template::{Template, is_identifier};
use super::{Expected, Reads, sections};
use crate::source::yaml::{Node, Span, Yaml, first_of};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;

/// The maximum number of steps in one program.
pub const STEPS_MAX: usize = 64;
/// The maximum number of cases in one program.
pub const CASES_MAX: usize = 64;

/// The fields of sections that need a certain type: the section, the path in it or in its items, and the type.
const TYPED_FIELDS: [(&str, &[&str], Expected); 9] = [
    ("events", &["type"], Expected::Message),
    ("refusal", &["code"], Expected::Message),
    ("refusal", &["message"], Expected::Message),
    ("timers", &["after"], Expected::Duration),
    ("timers", &["at"], Expected::Time),
    ("timers", &["grace"], Expected::Duration),
    ("work", &["command", "id"], Expected::Id),
    ("work", &["read", "id"], Expected::Id),
    ("work", &["saga", "id"], Expected::Id),
];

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
    /// A condition with this name.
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
struct Case {
    when: Option<Expr>,
    when_needs: Vec<usize>,
    sections: Vec<(&'static str, Template)>,
    needs: Vec<usize>,
    place: Place,
}

/// Where a case is written.
#[derive(Clone, Debug)]
struct Place {
    /// `sagas/checkout.yaml:12`
    line: String,
    sections: Vec<Span>,
}

/// Always equal: it is no part of what a case does.
impl PartialEq for Place {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The schemas that a run checks.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Schemas {
    /// For `event.payload`: a signal, or the response to an effect.
    pub(crate) payload: Option<PayloadSchema>,
    /// For the state or the row that it makes.
    pub(crate) value: Option<PayloadSchema>,
}

impl Case {
    fn has_section(&self, section: &str) -> bool {
        self.sections.iter().any(|(name, _)| *name == section)
    }
}

#[derive(Clone, PartialEq)]
pub struct DagProgram {
    steps: Vec<Step>,
    cases: Opaque<Vec<Case>>,
    zones: Zones,
    coverage: Coverage,
    pub(crate) reads: Reads,
    pub(crate) schemas: Schemas,
}

/// Prints only the size: the debug output of every machine contains its programs, and they can be read in the manifests.
impl fmt::Debug for DagProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { steps, cases, zones: _, coverage: _, reads: _, schemas: _ } = self;
        write!(f, "DagProgram({} steps, {} cases)", steps.len(), cases.len())
    }
}

impl DagProgram {
    /// Compiles a program. Errors are added to the reader.
    pub fn compile(node: &Node, contract: Contract, reader: &mut Reader<'_>) -> Self {
        let (steps, cases) = Self::steps_and_cases(node, contract, reader);
        if cases.len() > CASES_MAX {
            reader.error(node.span, format!("{} cases; at most {CASES_MAX} are allowed", cases.len()), None);
        }

        // In the shortest form, the program is its only case. Only such a case may contain `steps`.
        let is_whole_program = cases.len() == 1 && std::ptr::eq(cases[0], node);
        let nodes = cases;
        let cases: Vec<Case> =
            nodes.iter().map(|case| compile_case(case, is_whole_program, contract, &steps, reader)).collect();

        warn_of_unreachable(&nodes, &cases, reader);

        let reads = reads_of(&steps, &cases);
        Self {
            steps,
            cases: Opaque::new(cases),
            zones: reader.zones().clone(),
            coverage: Coverage::default(),
            reads,
            schemas: Schemas::default(),
        }
    }

    /// The file and the line of a case, such as `sagas/checkout.yaml:12`.
    #[must_use]
    pub fn line_of_case(&self, position: usize) -> Option<&str> {
        self.cases.get(position).map(|case| case.place.line.as_str())
    }

    /// The fields of a payload that may have made the program fail.
    #[must_use]
    pub fn payload_errors(&self, payload: &Value) -> Vec<FieldError> {
        self.reads.payload_errors(payload)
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

    /// Whether every run gives this output section: the first case has it, and has no condition.
    #[must_use]
    pub fn always_gives(&self, section: &str) -> bool {
        self.cases.first().is_some_and(|case| case.when.is_none() && case.has_section(section))
    }

    /// The values that the cases give to a field of these sections. `None` stands for a value that is computed.
    pub fn written<'p>(&'p self, sections: &[&str], field: &str) -> Vec<Option<&'p Value>> {
        let mut values = Vec::new();
        let outputs = self.cases.iter().flat_map(|case| &case.sections);
        for (_, output) in outputs.filter(|(section, _)| sections.contains(section)) {
            match output {
                Template::Object(fields) => {
                    let written = fields.iter().filter(|(name, _)| name == field);
                    values.extend(written.map(|(_, value)| match value {
                        Template::Literal(value) => Some(value),
                        Template::Expr(_) | Template::List(_) | Template::Object(_) => None,
                    }));
                }
                Template::Literal(_) | Template::Expr(_) | Template::List(_) => values.push(None),
            }
        }
        values
    }

    /// The types of the events that a command can write.
    #[must_use]
    pub fn event_types(&self) -> BTreeSet<&str> {
        let outputs = self.cases.iter().flat_map(|case| &case.sections);
        let events = outputs.filter(|(section, _)| *section == "events");
        events.flat_map(|(_, output)| output.strings_of_items("type")).collect_tree()
    }

    /// The fields that any case writes with `state` or `set`.
    pub(crate) fn fields_set(&self) -> BTreeSet<&str> {
        self.fields_by_case().flatten().collect_tree()
    }

    fn fields_by_case(&self) -> impl Iterator<Item = BTreeSet<&str>> {
        let outputs = self.cases.iter().flat_map(|case| &case.sections);
        let states = outputs.filter(|(section, _)| ["state", "set"].contains(section));
        states.map(|(_, output)| match output {
            Template::Object(fields) => fields.iter().map(|(name, _)| name.as_str()).collect_tree(),
            Template::Literal(_) | Template::Expr(_) | Template::List(_) => BTreeSet::new(),
        })
    }

    /// The number of cases that have this output section.
    pub(crate) fn cases_with(&self, section: &str) -> usize {
        self.cases.iter().filter(|case| case.has_section(section)).count()
    }

    /// Whether at least one case applies to every input, and each case has one of these output sections.
    #[must_use]
    pub fn always_has_one_of(&self, sections: &[&str]) -> bool {
        self.cases.iter().any(|case| case.when.is_none())
            && self.cases.iter().all(|case| sections.iter().any(|section| case.has_section(section)))
    }
}

/// Warns of each case that an earlier one always precedes.
fn warn_of_unreachable(nodes: &[&Node], cases: &[Case], reader: &mut Reader<'_>) {
    for (position, case) in cases.iter().enumerate() {
        // A `when` with an error is missing in its case, but not in its node.
        let reason = nodes.iter().zip(&cases[..position]).find_map(|(node, earlier)| match &earlier.when {
            None if node.field("when").is_none() => Some("has no `when`"),
            Some(when) if when.is_true() => Some("always applies"),
            Some(when) if Some(when) == case.when.as_ref() => Some("has the same `when`"),
            Some(_) | None => None,
        });

        if let Some(reason) = reason {
            let help = "only the first case that applies is used: move this one up".to_owned();
            reader.warning(
                first_of(nodes[position]),
                format!("this case is never reached: a case before it {reason}"),
                Some(help),
            );
        }
    }
}

fn reads_of(steps: &[Step], cases: &[Case]) -> Reads {
    let mut reads = Reads::default();
    let conditions = cases.iter().filter_map(|case| case.when.as_ref());
    for expr in steps.iter().map(|step| &step.expr).chain(conditions) {
        reads.add_intermediate(expr);
    }
    for (_, template) in cases.iter().flat_map(|case| &case.sections) {
        template.add_reads(&mut reads);
    }
    reads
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

    let compiled: Vec<(&str, Span, Option<Expr>)> = entries
        .iter()
        .map(|(key, value)| {
            (key.text.as_str(), key.span, Expr::compile(value, &known, Expected::Intermediate, reader))
        })
        .collect();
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
    let when =
        fields.optional("when").and_then(|when| Expr::compile(when, &known, Expected::Condition, reader));
    if is_whole_program {
        fields.allow("steps");
    }

    let mut sections = Vec::new();
    let mut place = Place { line: reader.line_of(node.span), sections: Vec::new() };
    for section in contract.sections {
        let Some(value) = fields.optional(section.name()) else { continue };
        if let Some(template) = compile_section(*section, value, &known, reader) {
            sections.push((section.name(), template));
            place.sections.push(value.span);
        }
    }
    fields.finish(reader);

    let has = |section: &str| sections.iter().any(|(name, _)| *name == section);
    if has("events") && has("refusal") {
        let help = "write two cases, the first one with `when`".to_owned();
        let message = "`events` and `refusal` cannot be used together: a command has one result".to_owned();
        reader.error_if_new(first_of(node), message, Some(help));
    }

    if has("erase") && (has("events") || has("refusal")) {
        let help = "write two cases, the first one with `when`".to_owned();
        reader.error(
            first_of(node),
            "`erase` cannot be used with `events` or `refusal`".to_owned(),
            Some(help),
        );
    }

    if has("reply") && !has("events") {
        let help = "a command that replies must be accepted; a query returns data without an event";
        reader.error(first_of(node), "`reply` needs `events`".to_owned(), Some(help.to_owned()));
    }
    if has("result") && !has("complete") && !has("compensate") {
        let help = "add `complete: true`, or keep the value in the state until the instance ends";
        let message = "`result` needs `complete` or `compensate`";
        reader.error(first_of(node), message.to_owned(), Some(help.to_owned()));
    }

    let when_variables: Vec<&str> = when.iter().flat_map(Expr::variables).collect();
    let when_needs = steps_needed_for(steps, &when_variables);
    let needs = steps_needed_for(steps, &variables_of(&sections));
    Case { when, when_needs, sections, needs, place }
}

fn compile_section(
    section: Section,
    node: &Node,
    known: &[&str],
    reader: &mut Reader<'_>,
) -> Option<Template> {
    let Section::Template(name) = section else {
        return Expr::compile(node, known, Expected::Flag, reader).map(Template::Expr);
    };

    // A work item that is repeated with `for` gets its loop variable as `item`, unless it has that field.
    let with_items = (name == "work").then(|| sections::with_items(node));
    let node = with_items.as_ref().unwrap_or(node);

    let mut template = Template::compile(node, known, reader);
    for (_, path, expected) in TYPED_FIELDS.into_iter().filter(|(section, ..)| *section == name) {
        template.expect(path, expected);
    }
    sections::check(name, node, reader);
    check_items(name, &template, node, reader);
    Some(template)
}

/// The names that an expression can read: inputs and steps.
fn known_variables<'k>(inputs: &[&'k str], steps: &'k [Step]) -> Vec<&'k str> {
    inputs.iter().copied().chain(steps.iter().map(|step| step.name.as_str())).collect()
}

/// The variables that the sections of a case read.
fn variables_of<'s>(sections: &'s [(&'static str, Template)]) -> Vec<&'s str> {
    let mut variables = Vec::new();
    for (_, template) in sections {
        template.variables(&mut variables);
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
