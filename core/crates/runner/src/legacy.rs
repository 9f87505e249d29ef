//! Converts the rows of earlier releases when they are read, so that the other modules know only the current format.
//!
//! | earlier releases have stored | today it is |
//! |---|---|
//! | waiting messages in the row of their instance, in an overflow, and in the rows of a pause | one inbox |
//! | flags for a rebuilt instance | its `rebuild`; it is held unless an operator had decided about it |
//! | a waiting event after its upcast | the event as the stream has it |
//! | the commands of a recovery in one queue | holds of their instances |
//!
//! A search for the earlier field names comes first, so most current rows are decoded only once. A field that is merely absent has a
//! default in its type. `runner::downgrade` converts in the other direction.

use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::wire::id::derive_hex;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table, json};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::mem::discriminant;

/// The common prefix of the queue of a recovery, in [`Table::Recovery`].
pub(crate) const RECOVERY_QUEUE: &[u8] = b"entry:";

/// Decodes a row. If it contains one of the `marks`, `convert` gets it first.
fn decode<T: DeserializeOwned>(
    row: &[u8],
    marks: &[&str],
    convert: fn(&mut Map<String, Value>),
) -> serde_json::Result<T> {
    let text = str::from_utf8(row).unwrap_or_default();
    if !marks.iter().any(|mark| text.contains(mark)) {
        return json::decode(row);
    }

    let mut fields = json::decode(row)?;
    convert(&mut fields);
    json::decode(&json::encode(&fields))
}

pub(crate) fn decode_instance<T: DeserializeOwned>(row: &[u8]) -> serde_json::Result<T> {
    let marks = [r#""late":["#, r#""overflow":{"#, r#""waiting":["#, r#""paused":{"#, r#""remade":true"#];
    decode(row, &marks, |instance| {
        convert_inbox(instance);
        convert_rebuild(instance);
    })
}

pub(crate) fn decode_message<T: DeserializeOwned>(row: &[u8]) -> serde_json::Result<T> {
    decode(row, &[r#""before_upcast":{"#], |message| {
        if let Some(Value::Object(event)) = message.get_mut("happened") {
            undo_upcast(event);
        }
    })
}

/// Counts the waiting messages, and moves those in the row to `earlier`. They get their rows with the next message.
fn convert_inbox(instance: &mut Map<String, Value>) {
    if instance.get("late").is_some_and(Value::is_object) {
        return;
    }

    let items = |list: Option<&Value>| list.and_then(Value::as_array).cloned().unwrap_or_default();
    let mut earlier = items(instance.remove("late").as_ref());
    for start in items(instance.get("starts").and_then(|starts| starts.get("waiting"))) {
        earlier.push(json!({ "is_for_next_run": true, "message": { "happened": start } }));
    }

    let count_of = |field: &str| instance.get(field).and_then(|rows| rows["messages"].as_u64()).unwrap_or(0);
    let total = earlier.len() as u64 + count_of("overflow") + count_of("paused");
    let next_run = earlier.iter().filter(|waiting| waiting["is_for_next_run"] == true).count() as u64;
    if total > 0 {
        let sources = json!({ "is_partial": true });
        let inbox = json!({ "events": total - next_run, "next_run": next_run, "sources": sources, "earlier": earlier });
        instance.insert("late".into(), inbox);
    }
}

/// The messages of an instance that have rows of an earlier format, in order. `instance` is the key of its row.
pub(crate) fn waiting_rows(instance: &[u8], txn: &dyn ReadTxn) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let rows_in = |space| Table::SagaHeld.rows(txn, &[space, &instance[b"saga".len()..], b":"].concat());
    rows_in(&b"overflow"[..]).chain(rows_in(b"held")).collect()
}

fn convert_rebuild(instance: &mut Map<String, Value>) {
    let is_set = |field: &str| instance.get(field).is_some_and(|flag| *flag == true);
    if !is_set("remade") {
        return;
    }

    let delay_ms = instance.get("rebuild_delay_ms").and_then(Value::as_u64).unwrap_or(0);
    let rebuild = json!({ "delay_ms": delay_ms, "may_diverge": is_set("has_read_again") });
    let is_held = !is_set("is_reviewed") && !instance.contains_key("ended_at");
    instance.insert("rebuild".into(), rebuild);
    instance.insert("is_held".into(), is_held.into());
}

/// Gives an event its stored payload back, unless an operator has edited the result of the upcast.
fn undo_upcast(event: &mut Map<String, Value>) {
    let Some(before) = event.remove("before_upcast") else { return };
    let Some(payload) = event.get_mut("event").and_then(|input| input.get_mut("payload")) else { return };

    if before["hash_of_result"] == derive_hex(&[&payload.to_string()]) {
        *payload = before["payload"].clone();
        event.insert("is_as_stored".into(), true.into());
    }
}

/// Whether an upcast has changed the structure of a payload: it has a new field, or another kind of value somewhere.
///
/// The earliest formats do not say whether a waiting event has had its upcast. One that only calculates must not run twice.
pub(crate) fn has_other_structure(upcast: &Value, stored: &Value) -> bool {
    let mut fields = upcast.as_object().into_iter().flatten();
    let mut items = upcast.as_array().into_iter().flatten().zip(stored.as_array().into_iter().flatten());
    discriminant(upcast) != discriminant(stored)
        || fields
            .any(|(name, inner)| stored.get(name).is_none_or(|stored| has_other_structure(inner, stored)))
        || items.any(|(item, stored)| has_other_structure(item, stored))
}

/// Removes the first entry from the queue of a recovery.
pub(crate) fn take_queued_entry(cx: &mut StoreCx<'_>) -> Result<Option<Entry>> {
    let Some((key, row)) = Table::Recovery.rows(cx.txn(), RECOVERY_QUEUE).next().transpose()? else {
        return Ok(None);
    };
    cx.delete(Table::Recovery, &key);

    let mut entry: Entry = json::decode(&row).map_err(|error| Table::Recovery.corrupt(error))?;
    entry.body.mark_maybe_called();
    Ok(Some(entry))
}
