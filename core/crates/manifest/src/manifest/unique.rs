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
use crate::program::dag::Expression;
use crate::program::reader::Reader;
use crate::program::{Expected, Gas, ProgramError};
use crate::source::yaml::Node;
use cloudlysis_machine::wire::id::{EntityId, Name, derive_hex};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(super) const FIELD: &str = "unique";
/// The most unique values of an aggregate.
pub const UNIQUE_MAX: usize = 8;
/// The aggregate type of claims. No application may define it.
pub const CLAIMS: &str = "cloudlysis-unique";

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

impl AggregateDef {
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
