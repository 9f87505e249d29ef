//! What a program of a saga reads as `event`. All events have the same first fields, whatever caused them; the programs of
//! aggregates and projections read the same names.

use cloudlysis_machine::wire::id::TenantId;
use serde_json::{Map, Value, json};

/// The event `SOURCE.NAME`, such as `payment.succeeded` or `signal.waive`. `further` has the fields that only this kind of
/// event has.
pub(crate) fn event<const N: usize>(
    tenant: &TenantId,
    source: &str,
    name: &str,
    timestamp: Option<&str>,
    payload: &Value,
    further: [(&str, Value); N],
) -> Value {
    let common = [
        ("name", json!(name)),
        ("payload", payload.clone()),
        ("tenant_id", json!(tenant)),
        ("timestamp", json!(timestamp)),
        ("type", [source, name].join(".").into()),
    ];

    // `collect` would first copy and sort them.
    let mut fields = Map::new();
    fields.extend(further.into_iter().chain(common).map(|(name, value)| (name.to_owned(), value)));
    Value::Object(fields)
}
