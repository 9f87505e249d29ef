//! Converts a store for an earlier release: without compression, and with the waiting messages where that release looks for them.
//!
//! `legacy` converts in the other direction.

use super::compression::{CURSOR, REWRITE_CURSOR};
use super::stored_app;
use crate::saga::history::{Entry, Received};
use crate::saga::inbox::{self, NEXT_RUN_MAX, Queue};
use crate::saga::instance::INSTANCES;
use crate::saga::instance::compressed::decompress;
use crate::saga::instance::extent::entry_key;
use crate::saga::lineage::Lineage;
use crate::saga::queries::open_work::OpenWork;
use crate::saga::{Incoming, Instance, Owned, index, keys};
use cloudlysis_delivery::effect::{LedgerRow, job};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{ReadTxn, Result, Table, WriteBatch, json};
use serde_json::{Value, json};

/// The tables with rows that [`expand_row`] changes, in the order in which they must be converted.
pub const EXPANDED_TABLES: [Table; 6] =
    [Table::Meta, Table::Saga, Table::SagaHistory, Table::SagaDone, Table::Effect, Table::SagaDefinition];

/// Why an earlier release would lose work of this store, if it would.
pub fn downgrade_obstacle(txn: &dyn ReadTxn) -> Result<Option<String>> {
    if let Some(why) = lost_pin(txn)? {
        return Ok(Some(why));
    }

    if job::has_slots(txn)? {
        return Ok(Some("jobs with `at_once` are open: start the runner, and let them finish".into()));
    }

    let has_upcast = |row: stored_app::Row| row.app.files.values().any(|text| text.contains("upcast"));
    let may_upcast = stored_app::read(txn)?.is_none_or(has_upcast);

    let mut has_held = Table::SagaDone.has_any(txn, &Owned::Holds.space())?;
    for row in INSTANCES.rows(txn, b"") {
        let (key, instance) = row?;
        has_held |= instance.is_held;
        if instance.inbox.len() > NEXT_RUN_MAX {
            return Ok(Some(format!(
                "too many messages wait for {}: start the runner, and see `saga why`",
                key.escape_ascii()
            )));
        }

        // An earlier release expects that a waiting event has had its upcast.
        let is_event = |message: &Incoming| message.event_seq().is_some();
        if may_upcast && inbox::messages(&key, &instance, txn)?.iter().any(is_event) {
            let key = key.escape_ascii();
            return Ok(Some(format!(
                "events that may need an upcast wait for {key}: start the runner, and see `saga why`"
            )));
        }
    }
    Ok(has_held.then(|| {
        "instances have the cause `recovery` or `not_rebuilt`: start the runner, and see `saga causes`".into()
    }))
}

/// An earlier release has no pins. It would give open work the current effects and children, and run all of `migrate` again.
fn lost_pin(txn: &dyn ReadTxn) -> Result<Option<String>> {
    for open in OpenWork::definitions_in(txn)?.definitions.values() {
        let manifest: Value = serde_json::from_str(&open.canonical).unwrap_or_default();
        let Some((saga, pin)) =
            manifest["saga"].as_str().and_then(|name| Name::parse(name).ok()).zip(open.pin())
        else {
            continue;
        };

        let is_current = Lineage::current_pin(&saga, txn)?.is_none_or(|current| current == pin.id);
        if !is_current && (!pin.effects.is_empty() || !pin.children.is_empty()) {
            return Ok(Some(format!(
                "open work of `{saga}` keeps an earlier version: start the runner, and migrate it or let it finish"
            )));
        }
        if is_current && manifest["auto_migrate"] == true && !manifest["migrate"].is_null() {
            return Ok(Some(format!(
                "an earlier release would run `migrate` of `{saga}` again: deploy the saga without it first"
            )));
        }
    }
    Ok(None)
}

/// Stages the rows that earlier releases can read, in place of one row of a store. Other rows stage nothing.
pub fn expand_row(
    txn: &dyn ReadTxn,
    (table, key, value): (Table, &[u8], &[u8]),
    out: &mut WriteBatch,
) -> Result<()> {
    // Without these rows, the compression and the index begin again.
    let is_progress = table == Table::Meta && [CURSOR, REWRITE_CURSOR, index::STAMP].contains(&key);
    let is_unused = table == Table::SagaDefinition && txn.get(Table::SagaPinned, key)?.is_none();
    if table == Table::Saga {
        expand_instance(txn, key, value, out)?;
    } else if table == Table::SagaHistory && value.starts_with(b"{") {
        convert_entry(key, Entry::decode(value)?, out);
    } else if table == Table::Effect && !value.starts_with(b"{") {
        out.put(table, key, &json::encode(&LedgerRow::decode(value)?));
    } else if is_progress
        || is_unused
        || Owned::of(table, key, &keys::instance_of(key)) == Some(Owned::LongLists)
    {
        out.delete(table, key);
    }
    Ok(())
}

/// An earlier release does not know postponed timers. It shows the verb of an operator, and a replay ignores an unknown one.
fn convert_entry(key: &[u8], entry: Entry<'_>, out: &mut WriteBatch) {
    if let Received::Postponed { .. } = entry.received {
        let reason = Some(entry.received.to_string().into());
        let received = Received::Operator { verb: "postpone".into(), reason };
        out.put(Table::SagaHistory, key, &json::encode(&Entry { received, ..entry }));
    }
}

fn expand_instance(txn: &dyn ReadTxn, key: &[u8], row: &[u8], out: &mut WriteBatch) -> Result<()> {
    let history = decompress(row)?.map(|(_, history)| history).unwrap_or_default();
    for (position, entry) in history.rows()? {
        if txn.get(Table::SagaHistory, &entry_key(key, position))?.is_none() {
            out.put(Table::SagaHistory, &entry_key(key, position), entry);
        }
    }

    let mut instance = Instance::decode(row)?.with_list_items(txn, key)?;
    let waiting = inbox::read(key, &std::mem::take(&mut instance.inbox), usize::MAX, txn)?;
    let mut expanded = json!(instance);
    if let Some(rebuild) = instance.rebuild {
        expanded["remade"] = true.into();
        expanded["is_reviewed"] = true.into();
        expanded["has_read_again"] = rebuild.may_diverge.into();
        expanded["rebuild_delay_ms"] = rebuild.delay_ms.into();
    }

    // The messages for the next run come first in the row. Those for a paused instance have rows of their own.
    let mut in_row: Vec<Value> = Vec::new();
    let mut paused = 0;
    for inbox::Stored { key: row_key, queue, waiting } in waiting {
        let is_for_next_run = queue == Queue::NextRun;
        if !row_key.is_empty() {
            out.delete(Table::SagaHeld, &row_key);
        }

        if instance.paused.is_some() && !is_for_next_run {
            let row_key = [b"held", &key[b"saga".len()..], b":", &keys::position(paused)].concat();
            out.put(Table::SagaHeld, &row_key, &waiting.message.encode());
            paused += 1;
            expanded["paused"]["messages"] = paused.into();
        } else {
            let place = waiting.after.unwrap_or_default();
            in_row.push(json!({ "place": place, "is_backlog": true, "is_for_next_run": is_for_next_run, "message": waiting.message }));
        }
    }

    in_row.sort_by_key(|waiting| waiting["is_for_next_run"] == false);
    if !in_row.is_empty() {
        expanded["late"] = in_row.into();
    }
    out.put(Table::Saga, key, &json::encode(&expanded));
    Ok(())
}
