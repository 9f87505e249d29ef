//! Queries of views: one row, or a page of rows in the order of their ids.
//!
//! The order is that of the encoded ids ([`token`]) in the store, byte by byte. Characters other than letters, digits,
//! `-` and `_` are sorted between `9` and `A`. The order never changes, so that pages neither repeat nor skip rows.
//!
//! A query reads a snapshot of the committed rows, while the machine continues to write. The size of its result is
//! limited, in rows and in bytes. It cannot read rows of another tenant, because every key begins with the tenant and
//! the view (INV-TEN-1).
//!
//! Not here: filters, sorting, waiting for a sequence.

#[cfg(test)]
mod tests;

use crate::access::RowRules;
use crate::halt::Halt;
use crate::projection::ViewRow;
use crate::store::{ReadTxn, Table, try_scan};
use crate::wire::id::{EntityId, Name, TenantId};
use crate::wire::keys;
use crate::wire::token;
use serde_json::Value;
use std::ops::ControlFlow;

/// Most rows of one page.
pub const LIMIT_MAX: usize = 1_000;
/// Rows of a page if the query names no limit.
pub const LIMIT_DEFAULT: usize = 100;
/// Most bytes of rows in one page; a page may end early because of it. A full page with its ids fits into 4 MiB, the
/// default message limit of gRPC clients.
const PAGE_BYTES_MAX: usize = 3 << 20;

/// Most rows that one query examines.
pub const EXAMINED_MAX: usize = 20_000;
/// The limit for the bytes that one query examines, plus the gas of its row rules.
const COST_MAX: u64 = 16 << 20;

/// A row with its id.
#[derive(Clone, PartialEq, Debug)]
pub struct Row {
    pub id: EntityId,
    /// The sequence of the event that last changed the row.
    pub seq: u64,
    pub value: Value,
}

/// Some rows, and where the next page begins.
#[derive(Clone, PartialEq, Debug)]
pub struct Page {
    /// The rows in the order of their ids.
    pub rows: Vec<Row>,
    /// The next page begins after this id. `None` on the last page.
    pub next: Option<EntityId>,
}

/// Reads one row.
///
/// # Errors
/// When the store cannot be read.
pub fn get(txn: &dyn ReadTxn, tenant: &TenantId, name: &Name, id: &EntityId) -> Result<Option<Row>, Halt> {
    let row = txn.get(Table::View, &keys::view(tenant, name, id))?;
    row.map(|row| {
        let ViewRow { seq, value } = ViewRow::decode(row)?;
        Ok(Row { id: id.clone(), seq, value })
    })
    .transpose()
}

/// The version up to which the view has applied the aggregate with this id. `None` if it has applied none of its
/// events, or if aggregates of several types have this id.
///
/// # Errors
/// When the store cannot be read.
pub fn version(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    name: &Name,
    id: &EntityId,
) -> Result<Option<u64>, Halt> {
    let prefix = keys::view_sources(tenant, name);
    let (mut from, mut version) = (prefix.clone(), None);
    // One scan for each aggregate type; the other keys of that type are skipped.
    loop {
        let mut kind = None;
        txn.scan(Table::ViewSource, &from, &mut |key, _| {
            let rest = key.strip_prefix(&prefix[..]).and_then(|rest| std::str::from_utf8(rest).ok());
            kind = rest.and_then(|rest| Name::from_token(rest.split(':').next()?));
            ControlFlow::Break(())
        })?;
        let Some(kind) = kind else { return Ok(version) };
        if let Some(row) = txn.get(Table::ViewSource, &keys::view_source(tenant, name, &kind, id))? {
            if version.is_some() {
                return Ok(None);
            }
            version = keys::parse_position(row);
        }
        from.truncate(prefix.len());
        from.extend_from_slice(kind.token().as_bytes());
        // The smallest key after all keys of this type.
        from.push(b':' + 1);
    }
}

/// Reads a page of at most `limit` rows, after the row with the id `after`.
///
/// With `rules`, the page has only visible rows. It ends early after [`EXAMINED_MAX`] rows. Only then can `next` be the id of
/// a row that is not visible.
///
/// # Errors
/// When the store cannot be read.
pub fn list(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    name: &Name,
    after: Option<&EntityId>,
    limit: usize,
    rules: Option<&RowRules<'_>>,
) -> Result<Page, Halt> {
    let limit = limit.clamp(1, LIMIT_MAX);
    let prefix = keys::view_prefix(tenant, name);
    let mut from = prefix.clone();
    if let Some(after) = after {
        from.extend_from_slice(token::escape(after.as_str()).as_bytes());
        // The smallest key after the key of that row.
        from.push(0);
    }
    let mut page = Page { rows: Vec::new(), next: None };
    let (mut bytes, mut examined, mut cost, mut last) = (0, 0, 0, None);
    try_scan(txn, Table::View, &from, &mut |key, row| {
        if !key.starts_with(&prefix) {
            return Ok(ControlFlow::Break(()));
        }
        if examined == EXAMINED_MAX || cost > COST_MAX {
            page.next = last.take();
            return Ok(ControlFlow::Break(()));
        }
        let corrupt = || Halt::Corrupt { table: Table::View, detail: "a key is not the key of a row".into() };
        let (id, ViewRow { seq, value }) = (keys::view_id(key).ok_or_else(corrupt)?, ViewRow::decode(row)?);
        (examined, cost, last) = (examined + 1, cost + row.len() as u64, Some(id.clone()));
        let visible = match rules {
            Some(rules) => rules.apply(id.as_str(), value, &mut cost),
            None => Some(value),
        };
        let Some(value) = visible else { return Ok(ControlFlow::Continue(())) };
        if page.rows.len() >= limit || (bytes + row.len() > PAGE_BYTES_MAX && !page.rows.is_empty()) {
            page.next = page.rows.last().map(|row| row.id.clone());
            return Ok(ControlFlow::Break(()));
        }
        bytes += row.len();
        page.rows.push(Row { id, seq, value });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(page)
}
