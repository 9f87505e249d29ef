//! The rules by which events have started instances so far: `correlate`, `starts_on` and `runs`. The address of a result names an
//! event, and must lead to its instance also after these rules have changed.
//!
//! Durable: one row in `meta` for each set of rules, with a definition that has them.
//!
//! - INV-DEP-6: no deployment changes a final result.
//!
//! Limit: `STARTS_MAX` sets for one saga. The oldest is removed first.

use super::Definitions;
use super::registry::faults;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{ReadTxn, Result, Table, WriteBatch, json};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::Natives;
use serde::{Deserialize, Serialize};

const STARTS_MAX: usize = 64;

#[derive(Serialize, Deserialize)]
struct Row {
    /// Later rows have higher numbers.
    number: u64,
    canonical: String,
    types: Option<String>,
}

fn prefix(saga: &Name) -> Vec<u8> {
    format!("saga_starts:{saga}:").into_bytes()
}

fn key(definition: &SagaDef) -> Vec<u8> {
    [prefix(&definition.name), definition.start_hash().into_bytes()].concat()
}

/// The rows of a saga with their keys, newest first.
fn rows(saga: &Name, txn: &dyn ReadTxn) -> Result<Vec<(Vec<u8>, Row)>> {
    let mut all: Vec<(Vec<u8>, Row)> = Vec::new();
    for row in Table::Meta.rows(txn, &prefix(saga)) {
        let (key, row) = row?;
        all.push((key, json::decode(&row).map_err(|error| Table::Meta.corrupt(error))?));
    }
    all.sort_by_key(|(_, row)| std::cmp::Reverse(row.number));
    Ok(all)
}

/// Stages what the store lacks of the rules of all definitions in use.
pub(crate) fn store(definitions: &Definitions, txn: &dyn ReadTxn, out: &mut WriteBatch) -> Result<()> {
    // Injected fault: no rules are stored.
    if definitions.faults.has(faults::RESULT_FOLLOWS_MANIFEST) {
        return Ok(());
    }

    for definition in definitions.in_use().filter(|definition| !definition.starts_on.is_empty()) {
        let key = key(definition);
        if txn.get(Table::Meta, &key)?.is_some() {
            continue;
        }

        let stored = rows(&definition.name, txn)?;
        let number = stored.first().map_or(0, |(_, row)| row.number + 1);
        let row = Row { number, canonical: definition.canonical.clone(), types: definition.types.clone() };
        stored.iter().skip(STARTS_MAX - 1).for_each(|(key, _)| out.delete(Table::Meta, key));
        out.put(Table::Meta, &key, &json::encode(&row));
    }
    Ok(())
}

/// The definitions with other rules than the current one, newest first. One whose native programs are gone is left out.
pub(super) fn read(current: &SagaDef, natives: &Natives, txn: &dyn ReadTxn) -> Result<Vec<SagaDef>> {
    // Most sagas have never had other rules, and clients poll for results.
    let own = key(current);
    if Table::Meta.keys(txn, &prefix(&current.name), 2)?.iter().all(|key| *key == own) {
        return Ok(Vec::new());
    }
    let others = rows(&current.name, txn)?.into_iter().filter(|(key, _)| *key != own);

    let compile = |(_, row): (_, Row)| {
        let mut definition = SagaDef::of_canonical(&row.canonical, row.types.as_deref(), natives).ok()?;
        definition.names = current.names.clone();
        Some(definition)
    };
    Ok(others.filter_map(compile).collect())
}
