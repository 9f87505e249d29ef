//! Tests of the contracts: program outputs are converted into decisions.

use super::*;
use crate::program::Expected;
use crate::program::payload::PayloadSchema;
use proptest::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;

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
        assert!(decide(wrong).is_err_and(|error| error.kind() == "output"));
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
        assert!(react(wrong).is_err_and(|error| error.kind() == "output"));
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
    assert!(evolve(OUTPUT_DEPTH_MAX + 1).is_err_and(|error| error.kind() == "output"));
}

/// Any JSON whose strings, numbers and keys have the mark `zq` or `77`.
fn marked_value() -> impl Strategy<Value = Value> {
    let text = || "(zq|7777|zq, expected zq|zq is empty|`zq`|zq zq){1,3}";
    let leaf =
        prop_oneof![text().prop_map(Value::from), Just(json!(777)), Just(json!(-77.7)), Just(json!(null))];
    leaf.prop_recursive(2, 8, 3, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec((text(), inner), 0..3).prop_map(Value::from_iter),
        ]
    })
}

/// Copies of a value, in each of which one part is replaced, or one object has a further field.
fn with_one_part(whole: &Value, part: &Value) -> Vec<Value> {
    let mut copies = vec![part.clone()];
    let mut add = |change: &dyn Fn(&mut Value)| change(copies.push_mut(whole.clone()));

    if let Some(fields) = whole.as_object() {
        add(&|copy| copy["zq"] = part.clone());
        for (name, field) in fields {
            with_one_part(field, part).iter().for_each(|field| add(&|copy| copy[name] = field.clone()));
        }
    }
    for (at, item) in whole.as_array().into_iter().flatten().enumerate() {
        with_one_part(item, part).iter().for_each(|item| add(&|copy| copy[at] = item.clone()));
    }
    copies
}

/// The errors of all contracts and schemas for outputs with this value in any place.
fn errors_with(value: &Value) -> Vec<ProgramError> {
    let outputs = json!([
        { "events": [{ "type": "a", "payload": 1 }], "reply": 1, "erase": false },
        { "refusal": { "code": "a", "message": "b" } },
        { "set": {}, "complete": true, "cancel": ["a"], "delete": false },
        { "timers": [{ "name": "a", "after": "1s", "grace": "1s" }, { "name": "b", "at": "2026-01-01T00:00:00Z" }] },
        { "work": [{ "name": "a", "command": { "aggregate": "a", "id": "b", "name": "c" } }, { "name": "b", "saga": { "name": "a" } }] },
        { "work": [{ "name": "a", "read": { "view": "a", "id": "b" } }, { "name": "b", "effect": { "name": "a" } }] },
    ]);

    let mut errors = Vec::new();
    for output in outputs.as_array().into_iter().flatten().flat_map(|output| with_one_part(output, value)) {
        let (program, none) = (&FixedOutput(output), &Value::Null);
        errors.extend(decide(program, none, none, &mut gas()).err());
        errors.extend(react(program, none, none, &mut gas()).err());
        errors.extend(project(program, none, (none, None), &mut gas()).err());
    }
    for expected in [Expected::Condition, Expected::Id, Expected::Duration, Expected::Time, Expected::List] {
        errors.extend(expected.check_value(value).err().map(ProgramError::output));
    }

    let schemas = json!([
        { "type": "boolean" }, { "enum": [1] }, { "const": 1 }, { "format": "email" }, { "format": "date" }, { "format": "decimal" },
        { "pattern": "^a" }, { "minimum": 0, "maximum": 1 }, { "multipleOf": 2 }, { "maxLength": 1, "maxItems": 0 },
        { "propertyNames": { "pattern": "^a" } }, { "additionalProperties": false }, { "unevaluatedProperties": false },
        { "additionalProperties": { "required": ["a"], "items": { "type": "null" } } }, { "uniqueItems": true, "contains": false },
    ]);
    for schema in schemas.as_array().into_iter().flatten() {
        let schema = PayloadSchema::compile(schema.clone(), &BTreeMap::new()).expect("a schema");
        errors.extend(schema.check("state", value).err());
    }
    errors
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_error_hides_each_value_and_keeps_its_cause(value in marked_value()) {
        for text in errors_with(&value).iter().map(|error| error.describe(true)) {
            prop_assert!(!text.contains("zq") && !text.contains("77"), "{}", text);
            prop_assert!(!text.contains(crate::program::HIDDEN), "{}", text);
        }
    }
}

#[test]
fn an_error_without_values_has_sizes_and_limits() {
    let output = FixedOutput(json!({ "complete": true, "result": "x".repeat(100_000) }));
    let error = react(&output, &Value::Null, &Value::Null, &mut gas()).expect_err("too large");
    assert_eq!(error.describe(true), "invalid output: result has 100002 bytes; at most 65536 are allowed");

    let of_native = ProgramError::Evaluation { detail: "no account for zq".into() };
    assert!(!of_native.describe(true).contains("zq"));
}
