//! Queries of views.
//!
//! ```text
//! texts ─ parse ─► Query ─┐
//! snapshot ─► View ───────┼─► Search ─ plan ─► ranges of an index ─► expiry, row rules, filter, fields ─► Page
//! row rules ──────────────┘
//! ```
//!
//! A query reads a snapshot of the committed rows, while the machine continues to write. Its work and its result are limited.
//! It cannot read rows of another tenant, because every key begins with the tenant (INV-TEN-1).
//!
//! `branches` and `gather` combine several indexes, also for words. `include` and `totals` build on the same search, so a row that
//! the caller may not see changes no response.
//!
//! Rows with equal values are ordered by their escaped ids ([`token`](cloudlysis_machine::wire::token)), byte by byte.
//!
//! - INV-PRJ-10: pages, counts and totals have exactly the rows that their caller can read by id.

mod branches;
mod completeness;
mod gather;
mod include;
mod live;
mod misplaced;
mod page;
mod plan;
mod position;
mod scan;
mod search;
mod sorted;
#[cfg(test)]
mod tests;
mod totals;
mod untyped_order;

pub use cloudlysis_manifest::query::field::{Field, SortField};
pub use cloudlysis_manifest::query::index::{Index, Stage};
pub use cloudlysis_manifest::query::parse::{SyntaxError, TEXT_BYTES_MAX};
pub use completeness::UsedPaths;
pub use include::{INCLUDES_MAX, Include, IncludedView};
pub use live::{Change, Interest};
pub use page::{
    COUNT_MAX, CURSOR_BYTES_MAX, Count, EXAMINED_MAX, LIMIT_DEFAULT, LIMIT_MAX, PAGE_BYTES_MAX, Page,
};
pub use position::{Position, PositionError, PositionStatus};
pub use search::{Query, Search};
pub use totals::{GROUPS_MAX, Groups, Totals};

use crate::projection::keys::{self, ViewMeta};
use crate::projection::{self, Source, VersionRecord, ViewRow};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use thiserror::Error;

#[derive(Clone, PartialEq, Debug, Error)]
pub enum QueryError {
    #[error("{argument}: {detail}")]
    Invalid { argument: &'static str, detail: String },
    #[error("{argument}: a role of the caller hides `{field}`")]
    Hidden { argument: &'static str, field: String },
    #[error(
        "sort: no index has this order, and the view has too many rows to sort without one; add `{line}` under `indexes` in the projection"
    )]
    NotIndexed { line: String },
    #[error(
        "sort: the index with this order has a field that a role of the caller hides; add an index with only {fields}"
    )]
    IndexHidden { fields: String },
    #[error("the index `{index}` is being filled")]
    IndexIncomplete { index: Name },
    #[error("after: the view no longer has the index of this cursor; start with the first page")]
    IndexRemoved,
    #[error(
        "view `{view}` is being built and does not have all its rows yet; `cloudlysis view ls` shows the progress"
    )]
    BeingBuilt { view: Name },
    /// The view lacks something that the query needs.
    #[error("{0}")]
    Blocked(String),
    #[error("the query is too large: {0}")]
    TooLarge(String),
    /// A row has a value that a total cannot use.
    #[error("`{column}`: {detail}")]
    UnfitValue { column: String, detail: &'static str },
    #[error(transparent)]
    Store(#[from] Halt),
}

impl From<StoreError> for QueryError {
    fn from(error: StoreError) -> Self {
        Self::Store(error.into())
    }
}

impl QueryError {
    pub fn invalid(argument: &'static str, detail: impl std::fmt::Display) -> Self {
        Self::Invalid { argument, detail: detail.to_string() }
    }

    fn wrong_cursor() -> Self {
        Self::invalid("after", "use the value of `next`, with the same `filter` and `sort`")
    }

    /// Whether the query could be answered without its order.
    const fn is_about_order(&self) -> bool {
        matches!(self, Self::NotIndexed { .. } | Self::IndexHidden { .. } | Self::IndexIncomplete { .. })
    }
}

/// A row as a caller sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row {
    pub id: EntityId,
    /// The sequence of the event that last changed the row.
    pub seq: u64,
    pub json: Vec<u8>,
}

/// The rows of one tenant in the version of a view that answers queries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    pub tenant: TenantId,
    pub name: Name,
    pub version: VersionRecord,
    pub faults: InjectedFaults,
}

impl View {
    /// `None` if no version has all rows of the tenant yet.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn open(txn: &dyn ReadTxn, tenant: &TenantId, name: &Name) -> Result<Option<Self>, Halt> {
        let Some(version) = json::read_meta::<VersionRecord>(txn, &ViewMeta::Serving.of(name))? else {
            return Ok(None);
        };
        let is_complete = projection::is_complete_for(txn, tenant, &version.name, &version.hash)?
            && !projection::is_rebuilding(txn, tenant, &version.name, &version.consumer)?;
        Ok(is_complete.then(|| Self {
            tenant: tenant.clone(),
            name: name.clone(),
            version,
            faults: InjectedFaults::NONE,
        }))
    }

    /// Reads a whole row, without row rules.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn row(&self, txn: &dyn ReadTxn, id: &EntityId, now: Wall) -> Result<Option<ViewRow>, Halt> {
        Ok(self
            .stored(txn, id)?
            .map(ViewRow::decode)
            .transpose()?
            .filter(|row| !self.version.has_expired(&row.value, now)))
    }

    fn stored<'t>(&self, txn: &'t dyn ReadTxn, id: &EntityId) -> Result<Option<&'t [u8]>, Halt> {
        Ok(txn.get(Table::View, &keys::view(&self.tenant, &self.version.name, id))?)
    }
}

/// The version up to which the view has applied the aggregate with this id. `None` if it has applied none of its
/// events or has dropped one, or if aggregates of several types have this id.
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
    let mut from = prefix.clone();
    let mut found: Option<Source> = None;
    // One scan for each aggregate type; the other keys of that type are skipped.
    loop {
        let key = Table::ViewSource.first_key(txn, &from)?.unwrap_or_default();
        let rest = key.strip_prefix(&prefix[..]).and_then(|rest| std::str::from_utf8(rest).ok());
        let kind = rest.and_then(|rest| Name::from_token(rest.split(':').next()?));
        let Some(kind) = kind else { return Ok(found.and_then(Source::complete_version)) };

        if let Some(row) = txn.get(Table::ViewSource, &keys::view_source(tenant, name, &kind, id))? {
            if found.is_some() {
                return Ok(None);
            }
            found = Some(Source::decode(row)?);
        }

        from.truncate(prefix.len());
        from.extend_from_slice(kind.token().as_bytes());
        // The smallest key after all keys of this type.
        from.push(b':' + 1);
    }
}
