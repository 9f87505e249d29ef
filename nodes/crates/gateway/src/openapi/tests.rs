//! Tests of the OpenAPI description: schemas, operations, references and errors.

use super::*;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_process::problem::Problem;
use std::collections::{BTreeMap, BTreeSet};

const STAY: &str = "
aggregate: stay
initial_state: {}
schemas:
  commands:
    book:
      type: object
      required: [room]
      properties:
        room: { $ref: '#/$defs/room' }
        guests: { type: array, items: { $ref: schemas/guest.json } }
        note: { type: string, default: null, title: Guest, examples: [{ $ref: '#/nothing' }] }
        tags: { type: array }
      $defs: { room: { type: string, minLength: 1 } }
    move: { $ref: schemas/guest.json }
    pay: { type: object, $dynamicRef: '#x', $dynamicAnchor: x }
commands:
  book:
    - when: has(state.room)
      refusal: { code: taken, message: the room is taken }
    - events: [{ type: booked, payload: { room: = command.payload.room } }]
  move: { events: [{ type: booked }] }
  pay: { events: [{ type: booked }] }
  leave: { events: [{ type: booked }] }
events: { booked: {} }
";
const STAYS: &str = "
projection: stays
on:
  stay.booked:
    view_id: event.aggregate_id
    project:
      - when: view == null
        view: { room: = event.payload.room, status: open, paid: null }
      - set: { status: moved, paid: true }
";
const GUEST: &str = r##"{
    "$schema": "http://json-schema.org/draft-07/schema#",
    "type": "object",
    "properties": { "friend": { "$ref": "#" }, "home": { "$ref": "the%20address.json#/definitions/home" } }
}"##;
const ADDRESS: &str = r#"{ "definitions": { "home": { "const": ["street", 1] } } }"#;

fn load(files: &[(&str, &str)]) -> App {
    let file = |(path, text): &(&str, &str)| SourceFile { path: (*path).into(), text: (*text).into() };
    let files: Vec<SourceFile> = files.iter().map(file).collect();
    App::load(&files, &BTreeMap::new()).expect("an application")
}

fn hotel() -> App {
    load(&[
        ("app.yaml", "app: hotel"),
        ("aggregates/stay.yaml", STAY),
        ("projections/stays.yaml", STAYS),
        ("schemas/guest.json", GUEST),
        ("schemas/the address.json", ADDRESS),
    ])
}

fn described(app: &App) -> Value {
    serde_json::from_str(&Description::of(app).json).expect("JSON")
}

/// All values of `$ref` that are references, not data.
fn references<'v>(value: &'v Value, found: &mut BTreeSet<&'v str>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("$ref").and_then(Value::as_str));
            let fields = fields.iter().filter(|(name, _)| *name != "examples");
            fields.for_each(|(_, value)| references(value, found));
        }
        Value::Array(values) => values.iter().for_each(|value| references(value, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn schemas_of_payloads_become_components() {
    let document = described(&hotel());
    let schemas = &document["components"]["schemas"];
    let reference = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let book = &schemas["BookStay"];
    assert_eq!(book["required"], json!(["command", "payload"]));
    assert_eq!(book["properties"]["payload"], reference("BookStayPayload"));
    assert_eq!(
        schemas["BookStayPayload"]["properties"],
        json!({
            "room": reference("BookStayPayloadRoom"),
            "guests": { "type": "array", "items": reference("Guest") },
            "note": { "type": "string", "examples": [{ "$ref": "#/nothing" }] },
            "tags": { "type": "array", "items": {} },
        })
    );
    assert_eq!(schemas["BookStayPayloadRoom"], json!({ "type": "string", "minLength": 1 }));
    assert_eq!(schemas["MoveStay"]["properties"]["payload"], reference("Guest"));
    let guest = json!({ "friend": reference("Guest"), "home": reference("TheAddressHome") });
    assert_eq!(schemas["Guest"], json!({ "type": "object", "properties": guest }));
    assert_eq!(schemas["TheAddressHome"], json!({ "enum": [["street", 1]] }));
    let unsupported = schemas["PayStayPayload"].as_object().expect("a schema");
    assert_eq!(unsupported.keys().collect::<Vec<_>>(), ["description"]);
    assert_eq!(schemas["LeaveStay"]["required"], json!(["command"]));
}

#[test]
fn operations_have_the_codes_and_fields_of_the_manifests() {
    let document = described(&hotel());
    let send = &document["paths"]["/v1/commands/stay/{id}"]["post"];
    assert_eq!(send["operationId"], "send_stay_command");
    let refused = send["responses"]["422"]["description"].as_str().expect("a text");
    assert!(refused.contains("`taken`") && refused.contains("`command_id_reused`"), "{refused}");
    assert_eq!(document["paths"]["/v1/query/stays"]["get"]["operationId"], "list_stays");
    assert_eq!(document["paths"]["/v1/query/stays"]["post"]["operationId"], "search_stays");
    assert_eq!(document["components"]["schemas"]["QueryArguments"]["properties"]["stale"]["enum"][0], "ok");
    assert_eq!(document["paths"]["/v1/query/stays/{id}"]["get"]["operationId"], "get_stays");
    let row = json!({ "room": { "type": "string" }, "status": { "type": "string" }, "paid": { "type": ["boolean", "null"] } });
    assert_eq!(document["components"]["schemas"]["StaysRow"]["properties"], row);
}

#[test]
fn every_reference_has_a_target() {
    let document = described(&hotel());
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.len() > 20, "{found:?}");
    for reference in found {
        assert!(document.pointer(reference.trim_start_matches('#')).is_some(), "{reference}");
    }
}

#[test]
fn the_same_application_gives_the_same_document() {
    assert_eq!(Description::of(&hotel()), Description::of(&hotel()));
    let other = load(&[("app.yaml", "app: hostel")]);
    assert_ne!(Description::of(&hotel()).hash, Description::of(&other).hash);
}

#[tokio::test]
async fn the_fields_of_errors_are_described() {
    let problem = Problem::new(StatusCode::BAD_REQUEST, "code", "detail").retryable(1).at_version(1);
    let problem = problem.of("c", "d").with_errors([("field".to_owned(), "message".to_owned())].into_iter());
    let body = axum::body::to_bytes(problem.into_response().into_body(), usize::MAX).await.expect("a body");
    let problem: Map<String, Value> = serde_json::from_slice(&body).expect("an object");
    let schemas = responses::schemas();
    let described = schemas["Problem"]["properties"].as_object().expect("fields");
    assert!(problem.keys().eq(described.keys()), "{problem:?}");
}

#[test]
fn jobs_need_credentials_and_a_webhook_needs_its_signature() {
    let webhook = "
webhook: portal
verify: { scheme: stripe, secret: '${tenant_secret:key}' }
cases: [{ command: { aggregate: stay, id: = body.id, name: leave } }]";
    let document = described(&load(&[
        ("app.yaml", "app: hotel"),
        ("aggregates/stay.yaml", STAY),
        ("schemas/guest.json", GUEST),
        ("schemas/the address.json", ADDRESS),
        ("effects/clean.yaml", "effect: clean\nworker: {}\nschemas: { response: { type: integer } }"),
        ("webhooks/portal.yaml", webhook),
        ("access/maid.yaml", "role: maid\njobs: [clean]"),
    ]));

    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.contains("#/components/schemas/CleanResult"), "{found:?}");
    assert!(found.iter().all(|reference| document.pointer(&reference[1..]).is_some()), "{found:?}");

    for step in ["take", "heartbeat", "complete", "fail"] {
        assert!(document["paths"][format!("/v1/jobs/clean/{step}")]["post"]["responses"]["403"].is_object());
    }
    let hook = &document["paths"]["/v1/hooks/portal/{tenant}"]["post"];
    assert_eq!((&hook["security"], &hook["parameters"][0]["name"]), (&json!([]), &json!("stripe-signature")));
    assert!(hook["responses"]["401"].to_string().contains("invalid_signature"));
}
