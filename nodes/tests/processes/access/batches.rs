//! Batches at a gateway with rules: their rights, their tenant, and requests that would select too much.

use super::{Caller, grants, key, send};
use crate::timers::ALARM;
use crate::world::World;
use cloudlysis_testkit::shop::Response;
use serde_json::{Value, json};

const BATCHES: &str = "/v1/admin/runner/batches";

/// The end of the route of each action, and its right.
const ACTIONS: [(&str, &str); 9] = [
    ("sagas/pause", "saga.pause"),
    ("sagas/resume", "saga.resume"),
    ("sagas/cancel", "saga.cancel"),
    ("sagas/kill", "saga.kill"),
    ("sagas/migrate", "saga.migrate"),
    ("sagas/restart", "saga.restart"),
    ("sagas/signal", "saga.signal"),
    ("effects/retry", "effect.retry"),
    ("effects/settle", "effect.settle"),
];

async fn post(caller: &Caller, path: &str, body: &Value) -> Response {
    send(caller.request("POST", &format!("{BATCHES}/{path}")).json(body)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_needs_the_right_of_its_action_and_stays_in_its_tenant() {
    let world = World::without_broker();
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let write_role = |role: &str, rights: &str| {
        let manifest = format!("role: {role}\nadmin: [{rights}]");
        std::fs::write(app.join(format!("access/{role}.yaml")), manifest).expect("written");
    };
    let roles = ACTIONS.map(|(_, right)| right.replace('.', "-"));
    for (role, (_, right)) in roles.iter().zip(ACTIONS) {
        write_role(role, &format!("read, {right}"));
    }
    write_role("blind", "repair");

    let mut keys = vec![
        ("anna", "clerk, operator", "[acme]"),
        ("gus", "clerk, operator", "[globex]"),
        ("blind", "blind", "[acme]"),
    ];
    keys.extend(roles.iter().map(|role| (role.as_str(), role.as_str(), "[acme]")));
    let mut node =
        world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &grants(&world, &keys)]).await;
    node.ready().await;
    let caller = |name: &str| Caller::of(&node).with(&key(name));

    // A caller with the rights gets as far as the check of the body.
    for (path, needed) in ACTIONS {
        for (role, (_, right)) in roles.iter().zip(ACTIONS) {
            let expected = if right == needed { 400 } else { 403 };
            assert_eq!(post(&caller(role), path, &json!({})).await.status, expected, "{role}: {path}");
        }
        assert_eq!(post(&caller("blind"), path, &json!({})).await.status, 403, "{path}");
    }

    let [anna, gus] = ["anna", "gus"].map(caller);
    for operator in [&anna, &gus] {
        operator.place("o-1", "tea").await;
        operator.until("/v1/admin/runner/sagas?saga=alarm", "o-1").await;
    }

    for (body, code) in [
        (json!({ "filter": { "sgaa": "alarm" }, "reason": "r" }), "invalid_body"),
        (json!({ "filter": {}, "reason": "r" }), "invalid_filter"),
        (json!({ "filter": { "saga": "alarm", "limit": 1 }, "reason": "r" }), "invalid_filter"),
        (json!({ "ids": [], "reason": "r" }), "invalid_ids"),
        (json!({ "all": true, "payload": 1, "reason": "r" }), "invalid_payload"),
        (json!({ "all": true }), "invalid_reason"),
    ] {
        assert_eq!(post(&anna, "sagas/kill", &body).await.problem(), code, "{body}");
    }

    let started =
        post(&anna, "sagas/kill", &json!({ "filter": { "saga": "alarm" }, "reason": "a test" })).await.body;
    let id = started["batch"].as_str().expect("an id");
    assert_eq!(anna.until(&format!("{BATCHES}/sagas/{id}"), "finished").await["done"], 1);
    anna.until("/v1/admin/runner/sagas/alarm/o-1", &format!("a test (by key:anna) (batch {id})")).await;

    assert_eq!(gus.get("/v1/admin/runner/sagas/alarm/o-1").await.body["status"], "running");
    assert_eq!(gus.get(&format!("{BATCHES}/sagas")).await.body["batches"], json!([]));
    assert_eq!(gus.get(&format!("{BATCHES}/sagas/{id}/items")).await.status, 404);
    assert_eq!(post(&gus, &format!("sagas/{id}/stop"), &json!({})).await.status, 404);
    assert_eq!(post(&gus, "sagas/kill", &json!({ "batch": id, "dry_run": true })).await.status, 404);

    let for_acme = gus.request("POST", &format!("{BATCHES}/sagas/kill")).header("x-tenant-id", "acme");
    assert_eq!(send(for_acme.json(&json!({ "all": true, "reason": "r" }))).await.status, 403);
}
