//! Searches rows for tenants, after an erasure or a split. It does not know the formats of the tables.

use cloudlysis_core::saga::Instance;
use cloudlysis_core::store::COMPRESSED;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::{ReadTxn, Table, Write, WriteBatch};
use std::collections::BTreeSet;

/// Whether a key or a row names the tenant: as a part of a key, in a subject, or in JSON.
fn names(bytes: &[u8], tenant: &TenantId) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let token = tenant.token();
    let forms =
        [format!(":{token}:"), format!("tenant.{token}."), format!("\"tenant\":\"{}\"", tenant.as_str())];
    text.starts_with(&format!("{token}:")) || forms.iter().any(|form| text.contains(form))
}

/// Compressed bytes hide names, and can look like the short name of the default tenant.
fn uncompressed(table: Table, row: &[u8]) -> Vec<u8> {
    let instance =
        (table == Table::Saga && row.first() == Some(&COMPRESSED)).then(|| Instance::decode(row).ok());
    instance.flatten().and_then(|instance| serde_json::to_vec(&instance).ok()).unwrap_or_else(|| row.to_vec())
}

/// Describes a row that still names one of these tenants.
pub(crate) fn remaining_row(rows: &dyn ReadTxn, gone: &BTreeSet<TenantId>) -> Option<String> {
    Table::ALL.iter().find_map(|table| {
        let is_of_gone = |(key, row): &(Vec<u8>, Vec<u8>)| {
            let row = &uncompressed(*table, row);
            gone.iter().any(|tenant| names(key, tenant) || names(row, tenant))
        };
        let (key, _) = table.rows(rows, b"").flatten().find(is_of_gone)?;
        Some(format!("{gone:?} have left, and {table} still has {}", key.escape_ascii()))
    })
}

/// Describes a row of one of these tenants that the batch deletes.
pub(crate) fn lost_row(batch: &WriteBatch, staying: &BTreeSet<TenantId>) -> Option<String> {
    batch.iter().find_map(|write| {
        let Write::Delete { table, key } = write else { return None };
        let tenant = staying.iter().find(|tenant| names(key, tenant))?;
        Some(format!("{tenant:?} stays, and {table} loses {}", key.escape_ascii()))
    })
}
