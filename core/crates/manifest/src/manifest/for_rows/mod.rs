//! `for_rows`: a work item that sends one command for each row of a query.
//!
//! ```yaml
//! - name: pay
//!   for_rows:
//!     wallet: { view: wallets, filter: due_cents >= $least, with: { least: = state.least } }
//!   at_once: 100
//!   command: { aggregate: wallet, id: = wallet.id, name: begin_payout, payload: { week: = state.week } }
//! ```
//!
//! The rows come after the reaction, so the command is compiled apart from its program. In its place, the program gives the
//! values of `with`, and the variables that the command reads.
//!
//! Limit: [`AT_ONCE_MAX`] commands at once.

mod filter;
pub(super) mod schedule;
mod types;

use crate::program::contract::{CommandTarget, ON_EVENT, row_command};
use crate::program::dag::ValueTemplate;
use crate::program::reader::{Fields, Reader};
use crate::program::{Expected, Gas, ProgramError, is_identifier};
use crate::source::yaml::{Key, Node, Yaml};
use cloudlysis_machine::wire::id::{EntityId, Name};
use filter::RowFilter;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(super) const FIELD: &str = "for_rows";
pub(super) const AT_ONCE_MAX: u64 = 256;
const AT_ONCE_DEFAULT: u64 = 100;

/// A work item with `for_rows`.
#[derive(Clone, PartialEq, Debug)]
pub struct RowsDef {
    pub view: Name,
    pub filter: RowFilter,
    pub at_once: usize,
    /// The name of the row in the command.
    pub(super) variable: String,
    /// The variables of the program that the command reads.
    pub(super) inputs: Vec<String>,
    pub(super) aggregate: Name,
    pub(super) command: Name,
    pub(super) id: ValueTemplate,
    pub(super) payload: ValueTemplate,
}

impl RowsDef {
    /// `known` are the variables of its program. The reader of work items reports the errors in its names.
    fn read(item: &Node, known: &[&str], reader: &mut Reader<'_>) -> Option<Self> {
        let (variable, query) = query_of(item)?;
        if !is_identifier(&variable.text) || known.contains(&variable.text.as_str()) {
            let message =
                format!("`{}` cannot be the name of a variable, or it is already used", variable.text);
            reader.error(variable.span, message, None);
            return None;
        }

        let filter = RowFilter::read(query, reader);
        let at_once =
            item.field("at_once").map_or(Some(AT_ONCE_DEFAULT), |node| reader.integer(node, 1, AT_ONCE_MAX));

        let command = item.field("command")?;
        let variables = [known, &[variable.text.as_str()]].concat();
        let null = Node::of_json(&Value::Null);
        let id = ValueTemplate::compile(command.field("id")?, &variables, Expected::Id, reader);
        let payload = command.field("payload").unwrap_or(&null);
        let payload = ValueTemplate::compile(payload, &variables, Expected::Value, reader);

        let inputs = known.iter().filter(|input| id.reads.names(&[input]) || payload.reads.names(&[input]));
        Some(Self {
            view: name_in(query, "view")?,
            filter: filter?,
            at_once: usize::try_from(at_once?).ok()?,
            variable: variable.text.clone(),
            inputs: inputs.map(|input| (*input).to_owned()).collect(),
            aggregate: name_in(command, "aggregate")?,
            command: name_in(command, "name")?,
            id,
            payload,
        })
    }

    /// The command for one row. `inputs` is what the reaction has given.
    ///
    /// # Errors
    /// [`ProgramError`] when an expression fails, or gives no valid id or payload.
    pub fn command_for(
        &self,
        (id, row): (&EntityId, &Value),
        inputs: &Map<String, Value>,
        gas: &mut Gas,
    ) -> Result<CommandTarget, ProgramError> {
        let row = json!({ "id": id, "row": row });
        let mut variables = vec![(self.variable.as_str(), &row)];
        variables.extend(inputs.iter().map(|(name, value)| (name.as_str(), value)));

        let id = self.id.run(&variables, gas)?;
        row_command(&self.aggregate, &id, &self.command, self.payload.run(&variables, gas)?)
    }

    /// Whether the id of the aggregate depends on the fields of a row, which can change.
    #[must_use]
    pub fn has_variable_target(&self) -> bool {
        self.id.reads.touches(&[&self.variable, "row"])
    }

    /// Whether it can take the remaining rows of a step that an earlier definition has begun.
    #[must_use]
    pub fn can_continue(&self, earlier: &Self) -> bool {
        self.view == earlier.view
            && self.filter == earlier.filter
            && self.inputs.iter().all(|input| earlier.inputs.contains(input))
    }

    /// The template of its [`RowsTarget`](crate::program::contract::RowsTarget).
    fn target(&self, item: &Node) -> Node {
        let inputs: Value = self.inputs.iter().map(|input| (input, format!("= {input}"))).collect();
        let mut target = Node::of_json(&json!({ "view": self.view, "inputs": inputs }));
        if let Some((_, query)) = query_of(item) {
            copy_fields(query, &["with"], &mut target);
        }
        target
    }
}

/// The variable and the query of a work item.
fn query_of(item: &Node) -> Option<&(Key, Node)> {
    let Yaml::Map(entries) = &item.field(FIELD)?.value else { return None };
    entries.first()
}

fn name_in(node: &Node, field: &str) -> Option<Name> {
    Name::parse(node.field(field)?.to_json().as_str()?).ok()
}

fn add_field(object: &mut Node, name: &str, value: Node) {
    if let Yaml::Map(entries) = &mut object.value {
        entries.push((Key { span: value.span, text: name.to_owned() }, value));
    }
}

/// The fields keep their positions, so that errors point at what the user has written.
fn copy_fields(from: &Node, names: &[&str], to: &mut Node) {
    for name in names {
        if let Some(value) = from.field(name) {
            add_field(to, name, value.clone());
        }
    }
}

/// Checks the fields of `for_rows`, and returns its view.
pub(super) fn read_view(section: &Node, reader: &mut Reader<'_>) -> Option<Name> {
    let [(_, query)] = reader.entries(section) else {
        let help = "write `for_rows: { wallet: { view: wallets } }`".to_owned();
        reader.error(section.span, "`for_rows` needs one variable and its query".into(), Some(help));
        return None;
    };

    let mut fields = Fields::of(query, "query of for_rows", reader);
    let view = fields.required("view", reader).and_then(|node| reader.name(node));
    fields.allow("filter");
    fields.allow("with");
    fields.finish(reader);
    view
}

/// Moves the work items with `for_rows` of a program into `out`. Returns the program with their targets in their places.
pub(super) fn extract(program: &Node, out: &mut BTreeMap<Name, RowsDef>, reader: &mut Reader<'_>) -> Node {
    let mut known = ON_EVENT.inputs.to_vec();
    if let Some(Yaml::Map(steps)) = program.field("steps").map(|steps| &steps.value) {
        known.extend(steps.iter().map(|(name, _)| name.text.as_str()));
    }

    let mut program = program.clone();
    visit_items(&mut program, &mut |item, ends_instance| {
        if ends_instance {
            let message = "the end of the instance would stop `for_rows` before its first row";
            let help = "end it in the program for the outcome `finished` of this step";
            reader.error(item.span, message.into(), Some(help.into()));
        }

        let mut replacement = Node { span: item.span, ..Node::of_json(&json!({})) };
        copy_fields(item, &["name", "if", "item"], &mut replacement);
        if let Some((name, def)) = name_in(item, "name").zip(RowsDef::read(item, &known, reader)) {
            add_field(&mut replacement, FIELD, def.target(item));
            out.insert(name, def);
        }
        *item = replacement;
    });
    program
}

/// Calls `visit` for each work item with `for_rows`, and says whether its case always ends the instance.
fn visit_items(program: &mut Node, visit: &mut dyn FnMut(&mut Node, bool)) {
    let is_true = |flag: &&str| program.field(flag).is_some_and(|flag| flag.value == Yaml::Bool(true));
    let ends_instance = ["complete", "compensate"].iter().any(is_true);

    match &mut program.value {
        Yaml::List(cases) => cases.iter_mut().for_each(|case| visit_items(case, visit)),
        Yaml::Map(sections) => {
            for (key, section) in sections {
                if key.text == "cases" {
                    visit_items(section, visit);
                } else if let ("work", Yaml::List(items)) = (key.text.as_str(), &mut section.value) {
                    let with_rows = items.iter_mut().filter(|item| item.field(FIELD).is_some());
                    with_rows.for_each(|item| visit(item, ends_instance));
                }
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
    }
}
