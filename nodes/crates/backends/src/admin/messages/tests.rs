//! Tests that answers can be read, also those of earlier releases.

use super::dead_letters::{KeysPage, Messages, NamedSelection};
use super::effects::{AuditPage, EffectsPage, ShownEffect};
use super::process::{DrainReport, ReloadReport};
use super::sagas::{InstancesPage, ReplayReport, ShownInstance};
use super::schedules::ShownSchedule;
use cloudlysis_core::saga::lost::AffectedInstance;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Reads a response as a `T`, and writes it again.
fn rewritten<T: Serialize + DeserializeOwned>(response: &Value) -> Value {
    let read = T::deserialize(response).unwrap_or_else(|error| panic!("{error}: {response}"));
    serde_json::to_value(read).expect("JSON")
}

fn instance() -> Value {
    json!({
        "tenant_id": "acme", "saga": "checkout", "correlation": "o 1", "status": "compensating",
        "paused": { "since": 1, "reason": "why", "messages": 2, "bytes": 30 },
        "intervention": { "verb": "cancelled", "at": 2, "reason": "why" },
        "restarts": 0, "ended_at": null, "definition": { "reacts_by": "d1", "today": null },
        "state": { "sum": 0.1, "count": u64::MAX },
        "works": [{ "id": "w-1", "name": "charge", "nth": 0, "compensates": false, "state": "in_flight" }],
        "earlier_works": 3, "timers": [{ "id": "t-1", "name": "patience", "due": 4 }],
        "many_runs": true, "run": 2, "ignored_starts": 1,
        "waiting_starts": [{ "trigger": "order.paid", "at": 5, "stream_seq": null }],
        "correlation_id": "c-1",
        "waits_for": [
            { "kind": "resume", "reason": "why", "since": 1, "held": 2 },
            {
                "kind": "operator", "key": "k", "position": 0, "cause": { "kind": "program", "detail": "no" },
                "can": [{ "action": null, "command": "dlq skip", "outcome": "none" }],
            },
            { "kind": "cancel", "name": "charge", "command_id": "w-1", "why": "it failed" },
            {
                "kind": "work", "name": "charge", "command_id": "w-1", "compensates": false,
                "effect": { "effect": "card", "stage": "parked", "attempts": 2, "ambiguous": 1, "reason": "why" },
            },
            { "kind": "timer", "name": "patience", "due": 4 },
            { "kind": "event", "aggregate": "order", "event": "paid" },
            { "kind": "signal", "signal": "hurry" },
            { "kind": "schedule", "schedule": "nightly" },
        ],
        "causes": [], "still_open": [],
        "quarantined": {
            "key": "k", "tenant_id": "acme", "messages": 1, "since": 5, "group": "g-1", "selection": "s-2",
            "cause": { "kind": "program", "detail": "no" },
        },
    })
}

fn effect() -> Value {
    json!({
        "tenant_id": "", "command_id": "w-1", "effect": "card", "stage": "settled", "outcome": "failed",
        "reason": null, "attempts": 2, "ambiguous": 1, "in_doubt": true, "since": "2026-11-21T05:14:00.123Z",
        "last": "status 402", "saga": { "saga": "checkout", "correlation": "o 1", "work": "charge" },
        "intervention": { "verb": "retried", "at": "2026-11-21T05:14:00.000Z", "reason": "why" },
    })
}

fn with(mut object: Value, fields: Value) -> Value {
    let (Value::Object(object_fields), Value::Object(fields)) = (&mut object, fields) else {
        panic!("not an object")
    };
    object_fields.extend(fields);
    object
}

fn without(mut object: Value, fields: &[&str]) -> Value {
    for field in fields {
        object.as_object_mut().and_then(|object| object.remove(*field)).expect("a field");
    }
    object
}

#[test]
fn a_response_is_read_as_it_was_written() {
    let listed = json!({
        "tenant_id": "", "saga": "checkout", "correlation": "o-1", "status": "running", "paused": false,
        "quarantined": true,
    });
    let affected = json!({
        "tenant_id": "", "saga": "checkout", "correlation": "o-1", "status": "running",
        "began_seq": 1, "reacted_seq": null, "brought_seq": 3,
        "work": [{
            "name": "charge", "command_id": "w-1", "compensates": true, "state": "in_doubt",
            "effect": "card", "verdict": "maybe_twice",
        }],
    });
    let selection = json!({
        "selection": "s-1", "tenant_id": "acme", "reason": "why", "selected_at": 1, "state": "replaying",
        "per_second": 7, "keys": 9, "left": 4, "released": 3, "failed": 2, "given_back": 0, "applied": 5,
        "in_flight": 0, "returned": 0,
        "superseded": 0, "discarded": 0, "by_hand": 1,
        "by_hand_first": [{ "tenant_id": "", "saga": "checkout", "correlation": "o-1", "work": "refund" }],
    });
    let schedule = json!({
        "schedule": "nightly", "tenant_id": "", "when": "0 3 * * *", "overlap": "queue_one",
        "next_at": "2026-11-21T03:00:00.000Z", "queued_at": null, "error": "no",
        "fired": { "due_at": "2026-11-20T03:00:00.000Z", "at": "2026-11-20T03:00:00.007Z" },
        "running": { "kind": "instance", "saga": "checkout", "correlation": "o-1" },
        "paused": { "since": "2026-11-20T04:00:00.000Z", "reason": "why" },
        "backfill": {
            "key": "k", "from": "2026-11-01T03:00:00.000Z", "next_at": "2026-11-02T03:00:00.000Z",
            "to": "2026-11-03T03:00:00.000Z",
        },
        "asked": [{ "key": "k", "at": "2026-11-20T04:00:00.000Z", "reason": "why", "what": "backfill" }],
        "counts": {
            "fired": 1, "missed": 2, "skipped": 3, "failed": 4, "triggered": 5, "backfilled": 6, "dropped": 7,
        },
    });
    let messages = json!({
        "key": { "key": "k", "tenant_id": null, "messages": 1, "since": 5, "group": "g-1",
            "cause": { "kind": "program", "detail": "no" } },
        "messages": [{
            "position": 0, "stream": "AGGREGATE_EVENTS", "stream_seq": 7, "subject": "a.b",
            "headers": { "traceparent": ["00"] }, "parked_at": 5, "payload_bytes": 2, "payload": {},
            "edited": { "at": 6, "reason": "why" },
        }],
        "next": 1,
    });
    let replayed = json!({
        "messages": 9, "begun": 1, "reacted": 2, "known": 3, "ended": 4, "held_back": 5, "forgotten": 6,
        "nobody": 7, "unreadable": 8, "next_seq": null,
    });
    let drained = json!({
        "clean": false, "in_flight": 1, "waiting": 2,
        "nodes": { "runner": { "clean": false, "in_flight": 1, "waiting": 2 } },
    });
    let unchanged = json!({ "changed": [], "elsewhere": [] });
    let reloaded = json!({
        "changed": [{ "kind": "saga", "name": "checkout", "change": "removed" }], "elsewhere": [],
        "clean": true, "in_flight": 0,
    });
    let called = with(effect(), json!({ "payload": { "order": "o-1" }, "correlation_id": "c-1" }));
    let listed_effect = with(effect(), json!({ "abandoned": "its saga instance was killed" }));
    for (written, rewritten) in [
        (instance(), rewritten::<ShownInstance> as fn(&Value) -> Value),
        (json!({ "instances": [listed], "next": "k" }), rewritten::<InstancesPage>),
        (json!({ "instances": [affected], "next": null }), rewritten::<InstancesPage<AffectedInstance>>),
        (replayed, rewritten::<ReplayReport>),
        (effect(), rewritten::<ShownEffect>),
        (called, rewritten::<ShownEffect>),
        (json!({ "effects": [listed_effect], "next": null }), rewritten::<EffectsPage>),
        (schedule, rewritten::<ShownSchedule>),
        (selection, rewritten::<NamedSelection>),
        (messages, rewritten::<Messages>),
        (json!({ "keys": [instance()["quarantined"]], "next": null }), rewritten::<KeysPage>),
        (drained, rewritten::<DrainReport>),
        (unchanged, rewritten::<ReloadReport>),
        (reloaded, rewritten::<ReloadReport>),
    ] {
        assert_eq!(rewritten(&written), written);
    }
}

#[test]
fn fields_that_earlier_releases_did_not_send_have_defaults() {
    let old = without(instance(), &["earlier_works", "causes", "still_open"]);
    assert_eq!(
        rewritten::<ShownInstance>(&old),
        with(instance(), json!({ "earlier_works": 0, "still_open": [] }))
    );
    let old = without(instance(), &["many_runs", "run", "waiting_starts", "ignored_starts"]);
    let defaults = json!({ "many_runs": false, "run": 1, "waiting_starts": [], "ignored_starts": 0 });
    assert_eq!(rewritten::<ShownInstance>(&old), with(instance(), defaults));
    let old = json!({ "effects": [without(effect(), &["in_doubt"])], "next": null });
    let expected = with(effect(), json!({ "in_doubt": false, "abandoned": null }));
    assert_eq!(rewritten::<EffectsPage>(&old)["effects"][0], expected);
    let doubtful = json!({
        "tenant_id": "", "effect": "card", "command_id": "w-1", "verdict": "maybe", "attempts": 2,
        "ambiguous": 1, "since": 5, "reason": null,
    });
    let old = json!({ "counts": {}, "doubtful": [doubtful], "next": null });
    assert_eq!(rewritten::<AuditPage>(&old)["doubtful"][0]["in_doubt"], false);
}
