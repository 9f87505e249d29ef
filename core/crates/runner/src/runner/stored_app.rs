//! The application that the owner of a partition runs. It is in the store, so each standby has it too, and a takeover cannot take
//! a deployment back. A runner with another folder finds there what has changed.
//!
//! Durable: one row in `meta`.
//!
//! - INV-DEP-1: the version of a store never falls, also at a takeover.

use cloudlysis_machine::{ReadTxn, Result, Table, WriteBatch, json};
use cloudlysis_manifest::manifest::StoredApp;
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"application";

/// A folder that is older than this number of changes counts as new.
const REPLACED_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    pub app: StoredApp,
    /// The fingerprints of the files that the partition has run before, oldest first.
    pub replaced: Vec<String>,
}

/// # Errors
/// If the row cannot be read.
pub fn read(txn: &dyn ReadTxn) -> Result<Option<Row>> {
    let row = txn.get(Table::Meta, KEY)?.map(json::decode).transpose();
    row.map_err(|error| Table::Meta.corrupt(error))
}

/// Stages the row, if it must change.
pub(super) fn store(app: Option<&StoredApp>, txn: &dyn ReadTxn, out: &mut WriteBatch) -> Result<()> {
    let before = read(txn)?;
    if before.as_ref().map(|row| &row.app) == app {
        return Ok(());
    }
    let Some(app) = app else {
        out.delete(Table::Meta, KEY);
        return Ok(());
    };

    let fingerprint = app.fingerprint();
    let mut replaced =
        before.map(|row| [row.replaced, vec![row.app.fingerprint()]].concat()).unwrap_or_default();
    replaced.retain(|earlier| *earlier != fingerprint);
    replaced.drain(..replaced.len().saturating_sub(REPLACED_MAX));
    out.put(Table::Meta, KEY, &json::encode(&Row { app: app.clone(), replaced }));
    Ok(())
}
