//! The text for single schemas. The tests in `nodes/clients` run the type checkers on whole files.

use super::application::Application;
use serde_json::{Value, json};

fn typescript(document: &Value) -> String {
    super::typescript::module(&Application::read(document))
}

fn python(document: &Value) -> String {
    super::python::module(&Application::read(document))
}

fn content(schema: &Value) -> Value {
    json!({ "content": { "application/json": { "schema": schema } } })
}

fn refer(component: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{component}") })
}

/// An application with one signal, whose payload is the component `Payload`.
fn document(schemas: &Value) -> Value {
    let body = content(&json!({ "properties": { "payload": refer("Payload") } }));
    json!({
        "paths": { "/v1/signal/trip/{id}/go": { "post": { "requestBody": body } } },
        "components": { "schemas": schemas },
    })
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part}\nis not in\n{text}");
}

#[test]
fn schemas_become_types() {
    let cases = [
        (json!({}), "unknown", "Any"),
        (json!({ "not": {} }), "never", "NoReturn"),
        (json!({ "type": ["string", "null"] }), "string | null", "str | None"),
        (json!({ "type": "integer", "maximum": u64::MAX }), "number | bigint", "int"),
        (json!({ "enum": [1, true, 0.5] }), "1 | true | number", "Literal[1] | Literal[True] | float"),
        (json!({ "items": { "type": ["boolean", "null"] } }), "(boolean | null)[]", "list[bool | None]"),
        (json!({ "type": "array", "prefixItems": [{}], "items": false }), "unknown[]", "list[Any]"),
        (json!({ "type": "object" }), "{ [key: string]: unknown }", "dict[str, Any]"),
        (json!({ "type": "number", "allOf": [{ "type": "integer" }] }), "number", "int"),
        (json!({ "type": "string", "anyOf": [{ "minLength": 2 }, { "const": "" }] }), "string", "str"),
        (json!({ "items": refer("Payload") }), "Payload[]", "list[Payload]"),
        (json!({ "anyOf": [refer("Payload"), { "type": "string" }] }), "unknown", "Any"),
        (json!({ "type": "string", "allOf": [refer("Payload")] }), "string", "str"),
    ];
    for (schema, in_typescript, in_python) in cases {
        let document = document(&json!({ "Payload": schema }));
        assert_has(&typescript(&document), &format!("export type Payload = {in_typescript};"));
        assert_has(&python(&document), &format!("Payload: TypeAlias = \"{in_python}\""));
    }
}

#[test]
fn all_of_merges_the_fields_of_objects() {
    let document = document(&json!({
        "Base": { "properties": { "a": { "type": "string" } } },
        "Payload": { "allOf": [refer("Base")], "required": ["a"], "properties": { "b": refer("Payload") } },
    }));

    assert_has(&typescript(&document), "export type Payload = {\n  a: string;\n  b?: Payload;\n};");
    assert_has(&python(&document), "class Payload(TypedDict):\n    a: str\n    b: NotRequired[Payload]\n");
}

#[test]
fn too_many_alternatives_become_any_json() {
    let choice =
        |n: u32| json!({ "oneOf": [{ "required": [format!("a{n}")] }, { "required": [format!("b{n}")] }] });
    let document = document(&json!({ "Payload": { "allOf": Vec::from_iter((0..40).map(choice)) } }));

    assert!(typescript(&document).len() < 100_000);
}

#[test]
fn the_text_of_users_stays_text() {
    let document = document(&json!({
        "Payload": {
            "description": "*/ \"\"\"\n# mypy: ignore-errors\\",
            "required": ["class", "a-\"b"],
            "additionalProperties": false,
        },
    }));

    let module = typescript(&document);
    assert_has(&module, " * *\\/ \"\"\"\n");
    assert_has(&module, r#""a-\"b": unknown;"#);

    let module = python(&document);
    assert_has(&module, r#""""*/ \"\"\"\n# mypy: ignore-errors\\""""#);
    assert_has(
        &module,
        "Payload = TypedDict(\"Payload\", {\n    \"a-\\\"b\": \"Any\",\n    \"class\": \"Any\",\n})",
    );
}

#[test]
fn names_that_collide_get_a_number() {
    let fields =
        json!({ "a": refer("Client"), "b": refer("1st"), "c": { "properties": {} }, "d": refer("PayloadC") });
    let module = python(&document(&json!({ "Payload": { "properties": fields } })));

    for annotation in ["a: NotRequired[Client2]", "b: NotRequired[Type1st]", "c: NotRequired[PayloadC2]"] {
        assert_has(&module, annotation);
    }
}

#[test]
fn a_payload_is_optional_if_it_may_be_null() {
    let module = |schema: Value| python(&document(&json!({ "Payload": schema })));

    assert_has(&module(json!({ "type": ["string", "null"] })), "payload: Payload = None,");
    assert_has(&module(json!({ "type": "string" })), "payload: Payload,");
}

#[test]
fn a_job_has_a_payload_and_a_result() {
    let job = content(&refer("Job"));
    let report = content(&json!({ "properties": { "result": { "type": "boolean" } } }));
    let document = json!({
        "paths": {
            "/v1/jobs/render-pdf/take": { "post": { "responses": { "200": job } } },
            "/v1/jobs/render-pdf/complete": { "post": { "requestBody": report } },
        },
        "components": { "schemas": { "Job": { "properties": { "payload": { "type": "string" } } } } },
    });

    assert_has(&typescript(&document), "\"render-pdf\": {\n      payload: string;\n      result: boolean;\n");
    assert_has(&python(&document), "handler: Callable[[cloudlysis.Job[str]], bool],");
}

#[test]
fn a_command_has_its_reply_and_the_results_of_its_sagas() {
    let body =
        |name: &str| content(&json!({ "oneOf": [{ "properties": { "command": { "const": name } } }] }));
    let reply = json!({ "x-replies": { "place": { "type": "integer" } } });
    let place = json!({
        "parameters": [{ "name": "wait", "schema": { "enum": ["checkout"] } }],
        "requestBody": body("place"),
        "responses": { "200": content(&json!({ "allOf": [{}, { "properties": { "reply": reply } }] })) },
    });
    let result = content(&json!({ "properties": { "result": { "type": "string" } } }));
    let document = json!({
        "paths": {
            "/v1/commands/order/{id}": { "post": place },
            "/v1/commands/stock/{id}": { "post": { "requestBody": body("add") } },
            "/v1/results/checkout/{stream_seq}": { "get": { "responses": { "200": result } } },
        },
    });

    let module = typescript(&document);
    assert_has(&module, "replies: {\n    order: {\n      place: number;\n");
    assert_has(&module, "checkout: {\n      result: string;\n      startedBy: \"order\";\n");

    let module = python(&document);
    for result in ["AcceptedCommand[int]", "AcceptedCommand[None]", "AwaitedCommand[int, str]"] {
        assert_has(&module, result);
    }
    assert_eq!(module.matches("AwaitedCommand").count(), 1);
}

#[test]
fn an_empty_application_allows_no_name() {
    assert_has(&typescript(&json!({})), "views: Record<never, never>;");
    assert_has(&python(&json!({})), "def get(self, nothing: NoReturn) -> NoReturn: ...");
}
