//! Checks that the state of a member equals a fresh fold of its events, under the definition that its node runs now.
//!
//! The two editions of the member differ only in a constant. The oracle does not use the hash of the definition, so it notices
//! a hash that leaves something out.

use crate::club::MEMBER;
use crate::oracles::logs::Logs;
use crate::oracles::rows::{broken, unreadable};
use crate::oracles::{Turn, Violation};
use cloudlysis_core::aggregate::Record;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas, contract};
use cloudlysis_core::registry::invariants;
use cloudlysis_io_sim::store::Change;

/// Checks INV-AGG-6 if this is the row of a member. Returns whether it is.
pub(in crate::oracles) fn check(turn: &Turn<'_>, change: &Change, logs: &Logs) -> Result<bool, Violation> {
    let timeline = logs.timeline_of_row(&change.key).filter(|timeline| timeline.key.kind.as_str() == MEMBER);
    let (Some(timeline), Some(row)) = (timeline, &change.after) else { return Ok(false) };
    let definition =
        turn.aggregates.and_then(|all| all.get(&timeline.key.kind)).expect("the node has the definition");
    let record = Record::decode(row).map_err(|halt| unreadable(&halt))?;

    let mut state = definition.initial_state.clone();
    for (kind, event) in
        timeline.events.iter().take_while(|(_, event)| event["version"].as_u64() <= Some(record.version))
    {
        state = contract::evolve(&definition.events[kind], &state, event, &mut Gas::new(GAS_MAX_DEFAULT))
            .map_err(|error| broken(invariants::AGG_6, turn, change, &error.to_string()))?;
    }

    if state == record.state {
        return Ok(true);
    }
    Err(broken(
        invariants::AGG_6,
        turn,
        change,
        &format!("the row is {record:?}, a fresh fold gives {state}"),
    ))
}
