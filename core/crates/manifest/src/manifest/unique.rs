//! `unique` of an aggregate: values of its state that no other aggregate of its type and tenant may have.
//!
//! ```yaml
//! unique: { email: state.?email }
//! ```
//!
//! Each value has a claim in the event stream: an aggregate of the type [`CLAIMS`], whose id is a hash of the value.
//!
//! Limit: [`UNIQUE_MAX`] values for one aggregate type.

use super::AggregateDef;
use crate::program::assignments::Formula;
use crate::program::dag::{DagProgram, Expression, Target};
use crate::program::reader::Reader;
use crate::program::{Expected, Gas, ProgramError};
use crate::source::yaml::Node;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::{EntityId, Name, derive_hex};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const FIELD: &str = "unique";
/// The most unique values of an aggregate.
pub const UNIQUE_MAX: usize = 8;
/// The aggregate type of claims. No application may define it.
pub const CLAIMS: &str = "cloudlysis-unique";

/// Stands for all fields of a state.
const WHOLE_STATE: &str = "*";

/// A unique value that a state has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UniqueValue {
    /// Its name in the manifest.
    pub name: Name,
    /// The id of its claim: a hash of the aggregate type, the name and the value.
    pub claim: EntityId,
}

/// The code with which a command is refused if another aggregate has the value with this name.
#[must_use]
pub fn taken_code(name: &Name) -> String {
    format!("{name}_taken")
}

pub(super) fn read(section: Option<&Node>, reader: &mut Reader<'_>) -> BTreeMap<Name, Expression> {
    let Some(section) = section else { return BTreeMap::new() };
    let entries = reader.entries(section);
    if entries.len() > UNIQUE_MAX {
        let message = format!("`{FIELD}` has {} values; at most {UNIQUE_MAX} are allowed", entries.len());
        reader.error(section.span, message, None);
    }

    let mut values = BTreeMap::new();
    for (key, source) in entries {
        let name = reader.key_name(key);
        let expression = Expression::compile(source, &["state"], Expected::OptionalId, reader);
        values.extend(name.zip(expression));
    }
    values
}

/// What of a program decides the values of some fields of the state.
fn writers_of(program: &DagProgram, fields: &BTreeSet<String>) -> Vec<Formula> {
    let is_needed = |field: Option<&str>| {
        field.is_none_or(|field| fields.contains(field) || fields.contains(WHOLE_STATE))
    };
    let mut outputs = program.outputs();
    outputs.retain(|(_, assignment)| is_needed(assignment.field()));

    // `state` also removes the fields that it leaves out.
    let replacements = program.cases_with("state");
    if replacements == 0 && outputs.iter().all(|(target, _)| *target == Target::Decision) {
        return Vec::new();
    }

    let formulas = outputs.into_iter().map(|(_, assignment)| assignment.into_formula());
    formulas.chain([Formula::constant(replacements.to_string())]).collect()
}

fn state_fields_in(formula: &Formula) -> impl Iterator<Item = String> {
    let of_state = formula.reads.iter().filter(|path| path[0] == "state");
    of_state.map(|path| path.get(1).map_or(WHOLE_STATE, String::as_str).to_owned())
}

impl AggregateDef {
    /// Whether the events that an earlier definition has stored give the same unique value with this one.
    #[must_use]
    pub fn keeps_unique_value(&self, name: &Name, earlier: &Self) -> bool {
        let Some(value) = self.unique.get(name).filter(|value| earlier.unique.get(name) == Some(value))
        else {
            return false;
        };
        let fields = self.fields_behind(value);

        let is_whole = fields.contains(WHOLE_STATE);
        let has_same_start =
            |field: &String| self.initial_state.get(field) == earlier.initial_state.get(field);
        let is_same_event = |(stored, before): (&Name, &DagProgram)| {
            let Some((event, after)) = self.event(stored) else { return true };
            let writers = writers_of(after, &fields);
            writers == writers_of(before, &fields)
                && (writers.is_empty() || self.upcasts.get(event) == earlier.upcasts.get(stored))
        };
        (!is_whole || self.initial_state == earlier.initial_state)
            && fields.iter().all(has_same_start)
            && earlier.events.iter().all(is_same_event)
    }

    /// The fields of the state on which an expression depends, directly or through other fields.
    fn fields_behind(&self, value: &Expression) -> BTreeSet<String> {
        let mut fields: BTreeSet<String> = state_fields_in(&value.assignment().into_formula()).collect_tree();
        loop {
            let writers =
                Vec::from_iter(self.events.values().flat_map(|program| writers_of(program, &fields)));
            let known = fields.len();
            fields.extend(writers.iter().flat_map(state_fields_in));
            if fields.len() == known {
                return fields;
            }
        }
    }

    /// The definition of claims. Its one command, `claim`, makes its payload the state.
    #[must_use]
    pub fn of_claims() -> Self {
        let manifest = json!({
            "aggregate": CLAIMS,
            "initial_state": {},
            "commands": { "claim": { "events": [{ "type": "claimed", "payload": "= command.payload" }] } },
            "events": { "claimed": { "state": "= event.payload" } },
        });
        let definition = Self::read(&Node::of_json(&manifest), &mut Reader::new(CLAIMS, &mut Vec::new()));
        definition.expect("the manifest of claims is valid")
    }

    /// The unique values of a state. An erased aggregate has none, and neither has one without events.
    ///
    /// # Errors
    /// When an expression fails. The error has the name of its value.
    pub fn unique_values(
        &self,
        state: &Value,
        gas_max: u64,
    ) -> Result<Vec<UniqueValue>, (Name, ProgramError)> {
        let values = self.unique.keys().filter_map(|name| {
            self.unique_value(name, state, gas_max).map_err(|error| (name.clone(), error)).transpose()
        });
        values.collect()
    }

    /// Whether a stored state has this value. If the expression fails on that state, it has none.
    #[must_use]
    pub fn has_unique_value(&self, state: &Value, value: &UniqueValue, gas_max: u64) -> bool {
        self.unique_value(&value.name, state, gas_max).is_ok_and(|own| own.as_ref() == Some(value))
    }

    fn unique_value(
        &self,
        name: &Name,
        state: &Value,
        gas_max: u64,
    ) -> Result<Option<UniqueValue>, ProgramError> {
        let has_state = !state.is_null() && *state != self.initial_state;
        let Some(expression) = self.unique.get(name).filter(|_| has_state) else { return Ok(None) };

        let value = expression.run(&[("state", state)], &mut Gas::new(gas_max))?;
        Ok(value.as_str().map(|value| {
            let hash = derive_hex(&[FIELD, self.name.as_str(), name.as_str(), value]);
            UniqueValue { name: name.clone(), claim: EntityId::parse(&hash).expect("a hash is an id") }
        }))
    }
}
