//! Tests of the contracts: program outputs are converted into decisions.

use super::*;
use serde_json::json;

/// A native program with a fixed output.
#[derive(Debug)]
struct FixedOutput(Value);
impl Program for FixedOutput {
    fn run(&self, _inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        gas.charge(1)?;
        Ok(self.0.clone())
    }
}

fn gas() -> Gas {
    Gas::new(100)
}

#[test]
fn a_decision_is_events_or_a_refusal() {
    let decide = |output: Value| decide(&FixedOutput(output), &json!({}), &json!({}), &mut gas());
    let decided = decide(json!({ "events": [{ "type": "placed", "payload": 1 }] })).expect("events");
    assert!(matches!(&decided, Decision::Accepted { events, .. } if events[0].kind.as_str() == "placed"));
    let refused = decide(json!({ "refusal": { "code": "no", "message": "never" } })).expect("refused");
    assert!(matches!(&refused, Decision::Refused(refusal) if refusal.code == "no"));
    assert!(
        matches!(decide(json!({})).expect("refused"), Decision::Refused(r) if r.code == "not_applicable")
    );
    for wrong in [
        json!({ "events": [] }),
        json!({ "events": [{ "type": "not a name" }] }),
        json!({ "events": {}, "refusal": {} }),
        json!({ "refusal": "no" }),
        json!([]),
        json!({ "events": [{ "type": "big", "payload": "x".repeat(PAYLOAD_BYTES_MAX) }] }),
    ] {
        assert!(matches!(decide(wrong), Err(ProgramError::Output { .. })));
    }
}

#[test]
fn set_changes_fields_and_state_replaces_all() {
    let evolve =
        |output: Value| evolve(&FixedOutput(output), &json!({ "a": 1, "b": 2 }), &json!({}), &mut gas());
    assert_eq!(evolve(json!({ "set": { "b": 3, "c": 4 } })), Ok(json!({ "a": 1, "b": 3, "c": 4 })));
    assert_eq!(evolve(json!({ "state": { "x": 1 } })), Ok(json!({ "x": 1 })));
    assert_eq!(evolve(json!({ "state": { "x": 1 }, "set": { "y": 2 } })), Ok(json!({ "x": 1, "y": 2 })));
    assert_eq!(evolve(json!({})), Ok(json!({ "a": 1, "b": 2 })));
    assert!(evolve(json!({ "set": 1 })).is_err());
}

#[test]
fn a_row_is_written_deleted_or_unchanged() {
    let project = |output: Value| project(&FixedOutput(output), &Value::Null, (&json!({}), None), &mut gas());
    assert_eq!(project(json!({ "set": { "a": 1 } })), Ok(RowChange::Row(json!({ "a": 1 }))));
    assert_eq!(project(json!({ "delete": true })), Ok(RowChange::Deleted));
    assert_eq!(project(json!({})), Ok(RowChange::Unchanged));
    assert!(project(json!({ "delete": "yes" })).is_err());
    assert!(project(json!({ "delete": true, "view": {} })).is_err());
}

#[test]
fn a_reaction_contains_work_items_timers_and_the_next_status() {
    let react = |output: Value| react(&FixedOutput(output), &json!({}), &json!({}), &mut gas());
    let work = json!([
        { "name": "reserve", "command": { "aggregate": "stock", "id": "tea", "name": "reserve", "payload": {} } },
        { "name": "charge", "effect": { "name": "charge_card", "payload": { "cents": 5 } } },
    ]);
    let reaction = react(json!({ "work": work, "compensate": true })).expect("a reaction");
    assert_eq!(reaction.then, Then::Compensate);
    assert!(matches!(&reaction.work[0].target, Target::Command(c) if c.aggregate.as_str() == "stock"));
    assert!(
        matches!(&reaction.work[1].target, Target::Effect { name, .. } if name.as_str() == "charge_card")
    );
    assert!(react(json!({ "complete": true, "compensate": true })).is_err());
    let timers =
        json!([{ "name": "late", "after": "2h 30m" }, { "name": "pay", "at": "1970-01-01T00:00:01.0001Z" }]);
    let reaction = react(json!({ "timers": timers, "cancel": ["other"] })).expect("a reaction");
    let due: Vec<TimerDue> = reaction.timers.iter().map(|timer| timer.due).collect();
    assert_eq!(due, [TimerDue::AfterMs(9_000_000), TimerDue::At(Wall::from_ms(1_001))], "never early");
    assert_eq!(reaction.cancel[0].as_str(), "other");
    for wrong in [
        json!({ "timers": [{ "name": "late" }] }),
        json!({ "timers": [{ "name": "late", "after": "1s", "at": "1970-01-01T00:00:01Z" }] }),
        json!({ "timers": [{ "name": "late", "after": "-1s" }] }),
        json!({ "timers": [{ "name": "late", "after": "100000h" }] }),
        json!({ "timers": [{ "name": "late", "after": "soon" }] }),
        json!({ "timers": [{ "name": "late", "at": "tomorrow" }] }),
        json!({ "timers": vec![json!({ "name": "late", "after": "1s" }); TIMERS_MAX + 1] }),
        json!({ "cancel": [7] }),
    ] {
        assert!(matches!(react(wrong), Err(ProgramError::Output { .. })));
    }
    assert!(react(json!({ "work": [{ "name": "x" }] })).is_err());
}

#[test]
fn a_value_that_could_not_be_read_again_is_an_error_of_its_program() {
    let evolve = |levels: usize| {
        let state = (0..levels).fold(Value::Null, |inner, _| json!({ "a": inner }));
        evolve(&FixedOutput(json!({ "state": state })), &json!({}), &json!({}), &mut gas())
    };
    assert!(evolve(OUTPUT_DEPTH_MAX).is_ok());
    assert!(matches!(evolve(OUTPUT_DEPTH_MAX + 1), Err(ProgramError::Output { .. })));
}
