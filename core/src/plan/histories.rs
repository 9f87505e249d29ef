//! The stored events of one aggregate, and the state and the rows that programs make of them. No error quotes a value.

use crate::manifest::{AggregateDef, App, ProjectionDef};
use crate::program::{GAS_MAX_DEFAULT, Gas, contract};
use crate::projection::project_in_memory;
use crate::wire::envelope::{COMMAND_REFUSED, EventMessage};
use crate::wire::id::{EntityId, Name};
use serde_json::Value;
use std::collections::BTreeMap;

/// A message of the stream.
#[derive(Clone, Debug)]
pub struct StoredEvent {
    pub seq: u64,
    pub message: EventMessage,
}

/// The messages of one aggregate, from its first one on. It is not erased.
#[derive(Clone, Debug)]
pub struct History {
    pub messages: Vec<StoredEvent>,
    pub is_whole: bool,
}

/// A program that fails: the position of its message in the history, and why.
type Failure = (usize, String);

/// The sequence at which an application cannot compute the state of an aggregate, and why.
#[must_use]
pub fn why_unreadable(app: &App, history: &History) -> Option<(u64, String)> {
    let def = app.aggregates.get(&history.messages.first()?.message.aggregate)?;
    let (at, why) = fold(def, history).err()?;
    Some((history.messages[at].seq, why))
}

/// The `event` of programs, after its upcast.
pub(super) fn input_of(
    def: &AggregateDef,
    message: &EventMessage,
    nth: usize,
    name: &Name,
) -> Result<Value, String> {
    let input = message.program_input(name, &message.events[nth].payload, message.version + nth as u64);
    let Some(upcast) = def.upcasts.get(name) else { return Ok(input) };
    upcast.apply(input, &mut Gas::new(GAS_MAX_DEFAULT)).map_err(|error| error.describe(true))
}

/// The state after a history. An unknown event ends it with null, because the index reports that.
pub(super) fn fold(def: &AggregateDef, history: &History) -> Result<Value, Failure> {
    let mut state = def.initial_state.clone();
    for (at, StoredEvent { message, .. }) in history.messages.iter().enumerate() {
        for (nth, event) in
            message.events.iter().enumerate().filter(|(_, event)| event.kind.as_str() != COMMAND_REFUSED)
        {
            let Some((name, program)) = def.event(&event.kind) else { return Ok(Value::Null) };
            let input = input_of(def, message, nth, name).map_err(|why| (at, why))?;

            let next = contract::evolve(program, &state, &input, &mut Gas::new(GAS_MAX_DEFAULT));
            state = next.map_err(|error| (at, error.describe(true)))?;
        }
    }
    Ok(state)
}

pub(super) fn project(view: &ProjectionDef, history: &History) -> Result<BTreeMap<EntityId, Value>, Failure> {
    let mut view = view.clone();
    view.names.hides_values = true;

    let mut rows = BTreeMap::new();
    for (at, stored) in history.messages.iter().enumerate() {
        project_in_memory(&view, &stored.message, &mut rows).map_err(|why| (at, why))?;
    }
    Ok(rows)
}
