//! Generated payloads match their schemas, and vary.

use crate::format::BEGINS_AT;
use crate::simulation::payloads::generate;
use cloudlysis_core::program::payload::PayloadSchema;
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

fn payloads(schema: &Value) -> Result<BTreeSet<String>, String> {
    let money = json!({ "$ref": "#/$defs/money", "$defs": { "money": { "type": "string", "pattern": r"^\d+\.\d{2}$" } } });
    let files = BTreeMap::from([("schemas/money.json".to_owned(), money)]);
    let schema = PayloadSchema::compile(schema.clone(), &files).expect("a schema");
    (0..20)
        .map(|seed| {
            generate(&schema, &files, BEGINS_AT, &mut Rng::new(seed)).map(|payload| payload.to_string())
        })
        .collect()
}

#[test]
fn varied_payloads_are_generated_for_common_schemas() {
    let formats =
        ["date", "date-time", "time", "duration", "email", "uri", "uuid", "ipv4", "ipv6", "hostname"];
    let others = [
        json!({ "type": "integer", "exclusiveMinimum": 1000, "multipleOf": 7 }),
        json!({ "type": "integer", "maximum": -5 }),
        json!({ "type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 0.1 }),
        json!({ "type": ["string", "null"], "minLength": 8 }),
        json!({ "type": "string", "pattern": "^(NL|DE)[0-9]{2}[A-Z ]+$", "minLength": 12 }),
        json!({ "type": "array", "minItems": 2, "uniqueItems": true, "items": { "enum": [1, 2, 3] } }),
        json!({ "required": ["price"], "properties": { "price": { "$ref": "schemas/money.json" } }, "additionalProperties": false }),
        json!({ "allOf": [{ "required": ["a"] }, { "required": ["b"], "properties": { "b": { "type": "boolean" } } }] }),
        json!({ "oneOf": [{ "const": 1 }, { "type": "boolean" }] }),
        json!({ "type": "object", "properties": { "children": { "type": "array", "items": { "$ref": "#" } } } }),
    ];
    for schema in formats.map(|format| json!({ "type": "string", "format": format })).iter().chain(&others) {
        let payloads = payloads(schema).unwrap_or_else(|error| panic!("{schema}: {error}"));
        assert!(payloads.len() > 1, "{schema}: {payloads:?}");
    }
}

#[test]
fn a_schema_without_any_payload_is_an_error_that_names_the_field() {
    let error = payloads(
        &json!({ "required": ["qty"], "properties": { "qty": { "type": "integer", "minimum": 5, "maximum": 1 } } }),
    );
    assert!(error.expect_err("no payload").contains("payload.qty"));
}
