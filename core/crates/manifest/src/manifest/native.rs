//! Native programs of a saga: they are compiled into the binary, instead of written in the manifest.
//!
//! ```yaml
//! on_event:
//!   order.order_placed:
//!     native: fulfil.placed@1              # the version is part of its name
//!     asks:                                # all work items that the program may start
//!       - { name: reserve, command: { aggregate: stock, name: reserve } }
//!       - { name: charge, effect: { name: charge_card } }
//!     sets: [patience]                     # all timers that the program may set
//! ```
//!
//! The manifest declares what the program may do, and its output is checked against that. So the rest of the manifest can be
//! checked in the same way as with a program in YAML.

use super::trigger::WorkKind;
use super::work_item::{Item, read_work};
use crate::program::contract::ReadSource;
use crate::program::dag::{Contract, DagProgram};
use crate::program::reader::{Fields, Reader};
use crate::program::{Gas, Inputs, Message, Program, ProgramError};
use crate::source::suggest::closest;
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const NATIVE: &str = "native";
/// The field with the work items that a native program may start.
pub(super) const ASKS: &str = "asks";
/// The field with the timers that it may set.
pub(super) const SETS: &str = "sets";

/// A program of a saga.
#[derive(Clone, PartialEq, Debug)]
pub enum SagaProgram {
    /// The program is written in the manifest.
    Written(Box<DagProgram>),
    /// The program is compiled into the binary.
    Native(Native),
}

/// A native program, and what it may do.
#[derive(Clone, Debug)]
pub struct Native {
    name: String,
    program: Arc<dyn Program>,
    asks: BTreeMap<Name, WorkKind>,
    sets: BTreeSet<Name>,
}

impl PartialEq for Native {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.asks, &self.sets) == (&other.name, &other.asks, &other.sets)
    }
}

impl SagaProgram {
    /// `None` for a native program.
    pub(super) fn as_written(&self) -> Option<&DagProgram> {
        match self {
            Self::Written(program) => Some(program),
            Self::Native(_) => None,
        }
    }

    pub(super) fn read(node: &Node, contract: Contract, reader: &mut Reader<'_>) -> Option<Self> {
        let is_native = node.field(NATIVE).is_some();
        if is_native {
            return Native::read(node, reader).map(Self::Native);
        }
        Some(Self::Written(Box::new(DagProgram::compile(node, contract, reader))))
    }
}

impl Native {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "native program", reader);
        let name_node = fields.required(NATIVE, reader)?;
        let asks = fields.optional(ASKS);
        let sets = fields.optional(SETS);
        fields.finish(reader);

        let name = reader.text(name_node)?;
        let mut works = BTreeMap::new();
        for item in asks.map(|node| reader.items(node)).unwrap_or_default() {
            works.extend(read_work(item, Item::Declared, reader));
        }
        let names = sets.map(|node| reader.items(node)).unwrap_or_default();
        let sets = names.iter().filter_map(|item| reader.name(item)).collect_tree();

        let Some(program) = reader.natives().get(&name) else {
            let help = match closest(&name, reader.natives().names()) {
                Some(close) => format!("did you mean `{close}`?"),
                None => {
                    let available: Vec<&str> = reader.natives().names().collect();
                    if available.is_empty() {
                        "it has no native programs".to_owned()
                    } else {
                        format!("available: {}", available.join(", "))
                    }
                }
            };
            reader.error(name_node.span, format!("this binary has no native program `{name}`"), Some(help));
            return None;
        };
        Some(Self { name, program, asks: works, sets })
    }

    /// Checks that the output has only work items and timers that the manifest declares.
    fn check(&self, output: &Value) -> Result<(), Message> {
        let items = |section: &str| output[section].as_array().map(Vec::as_slice).unwrap_or_default();
        for item in items("work") {
            let name = item["name"].as_str().unwrap_or_default();
            let declared = self.asks.iter().find(|(work, _)| work.as_str() == name);
            if !declared.is_some_and(|(_, kind)| is_of_kind(item, kind)) {
                return Err(Message::quoting(|quoting| {
                    format!(
                        "`{}` returns the work item `{}`, which does not match its declaration in `{ASKS}`",
                        self.name,
                        if declared.is_some() { name.to_owned() } else { quoting.value(name) }
                    )
                }));
            }
        }

        for item in items("timers") {
            let name = item["name"].as_str().unwrap_or_default();
            if !self.sets.iter().any(|timer| timer.as_str() == name) {
                return Err(Message::quoting(|quoting| {
                    format!(
                        "`{}` sets the timer `{}`, which is not listed in `{SETS}`",
                        self.name,
                        quoting.value(name)
                    )
                }));
            }
        }
        Ok(())
    }
}

impl Program for SagaProgram {
    fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        match self {
            Self::Written(program) => program.run(inputs, gas),
            Self::Native(native) => {
                let output = native.program.run(inputs, gas)?;
                native.check(&output).map_err(ProgramError::output)?;
                Ok(output)
            }
        }
    }

    fn check_value(&self, name: &str, value: &Value) -> Result<(), ProgramError> {
        match self {
            Self::Written(program) => program.check_value(name, value),
            Self::Native(_) => Ok(()),
        }
    }

    fn accepts_lost_body(&self, event: &Value) -> bool {
        match self {
            Self::Written(program) => program.accepts_lost_body(event),
            Self::Native(native) => native.program.accepts_lost_body(event),
        }
    }

    fn location(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Option<String> {
        match self {
            Self::Written(program) => program.location(inputs, gas),
            Self::Native(_) => None,
        }
    }
}

/// Collects the timers that a native program may set.
pub(super) fn timers_set(program: &Node, out: &mut BTreeMap<Name, Span>, reader: &mut Reader<'_>) {
    let Yaml::Map(entries) = &program.value else { return };
    for (_, names) in entries.iter().filter(|(key, _)| key.text == SETS) {
        for item in reader.items(names) {
            if let Some(name) = reader.name(item) {
                out.insert(name, item.span);
            }
        }
    }
}

/// Whether a work item in the output of a program has this target, and no other.
fn is_of_kind(item: &Value, kind: &WorkKind) -> bool {
    let targets =
        ["command", "effect", "read", "saga", "for_rows"].iter().filter(|target| !item[**target].is_null());
    let names = |target: &str, field: &str, name: &Name| item[target][field] == name.as_str();
    let has_target = match kind {
        WorkKind::Command { aggregate, command } => {
            names("command", "aggregate", aggregate) && names("command", "name", command)
        }
        WorkKind::Effect { effect } => names("effect", "name", effect),
        WorkKind::Read { source: ReadSource::Aggregate(aggregate) } => names("read", "aggregate", aggregate),
        WorkKind::Read { source: ReadSource::View(view) } => names("read", "view", view),
        WorkKind::Saga { saga } => names("saga", "name", saga),
        WorkKind::ForRows { .. } => false,
    };
    has_target && targets.count() == 1
}
