//! Queries on recurring schedules: lists rows, and shows one.
//!
//! Queries read committed rows only, so they can run beside the machine.

use super::row::{Row, RowKey};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{Halt, ReadTxn, Result, Table};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// Matching rows, in the order of their keys.
    pub rows: Vec<(RowKey, Row)>,
    /// The key at which the next page starts; `None` on the last page.
    pub next: Option<Vec<u8>>,
}

fn broken() -> Halt {
    Table::Recurring.corrupt("not a row of a schedule")
}

/// Lists up to `limit` rows, starting at the key `from`. `None` as the tenant means all tenants.
pub fn list(txn: &dyn ReadTxn, tenant: Option<&TenantId>, from: &[u8], limit: usize) -> Result<Page> {
    let mut page = Page { rows: Vec::new(), next: None };
    let txn = OfTenant(txn, tenant);
    for row in Table::Recurring.rows(&txn, b"").starting_at(from) {
        let (key, row) = &row?;
        let (row_key, row) = RowKey::parse(key).zip(Row::decode(row)).ok_or_else(broken)?;

        // First, so that the cursor is never the key of another tenant.
        if tenant.is_some_and(|tenant| *tenant != row_key.tenant) {
            continue;
        }
        if page.rows.len() == limit {
            page.next = Some(key.clone());
            break;
        }
        page.rows.push((row_key, row));
    }
    Ok(page)
}

/// Shows one row.
pub fn show(txn: &dyn ReadTxn, key: &RowKey) -> Result<Option<Row>> {
    let row = txn.get(Table::Recurring, &key.encode())?;
    row.map(|row| Row::decode(row).ok_or_else(broken)).transpose()
}
