//! The HTTP route that checks the store of a node, one page at a time. A gateway does not offer it, because its responses are
//! about all tenants.
//!
//! Each page has a snapshot of its own, because a store cannot grow during a snapshot. Only that of the last page is long.
//!
//! Limits: a page has 1,000 rows.

use super::Handlers;
use super::request::Request;
use crate::admin::messages::process::{CheckPage, CheckQuery, DamagedRow};
use crate::admin::rows;
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::runner::store_check::{self, CheckRow, Cursor};
use cloudlysis_core::{Table, projection};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::AdminError;

const ROWS_MAX: usize = 1_000;
/// The reason for a damaged row can contain the whole row, so it is shortened.
const PROBLEM_CHARS_MAX: usize = 300;

/// The store of a runner has no views, so these checks find nothing there.
const VIEWS: [(Table, CheckRow); 2] =
    [(Table::View, projection::check_row), (Table::ViewIndex, projection::check_entry)];

/// `node` is `runner` or `projection`.
pub fn router(node: &str, snapshots: Snapshots) -> Router {
    Handlers { node, checked: Some(snapshots), ..Handlers::default() }.router()
}

/// Checks the next rows of the store, and lists the damaged ones. An empty `after` begins with the first row.
pub(super) async fn page(snapshots: Snapshots, request: Request) -> Result<Json<CheckPage>, AdminError> {
    let CheckQuery { after } = request.query()?;
    let from = URL_SAFE_NO_PAD.decode(after).ok().and_then(|bytes| Cursor::decode(&bytes, &VIEWS));
    let from = from.ok_or_else(|| AdminError::invalid("after", "it is not the `next` of a page"))?;

    // Most of these rows are not in the cache of the system, so the check waits for the disk.
    let check = move || rows::read(&snapshots, |txn| store_check::page(txn, &VIEWS, &from, ROWS_MAX));
    let checked = task::blocking(check).await.map_err(AdminError::unreadable)??;

    Ok(Json(CheckPage {
        rows: checked.rows,
        damaged: checked.damaged.iter().map(damaged_row).collect(),
        next: checked.next.map(|next| URL_SAFE_NO_PAD.encode(next.encode())),
    }))
}

fn damaged_row(row: &store_check::DamagedRow) -> DamagedRow {
    DamagedRow {
        table: row.table.name().to_owned(),
        key: row.key.escape_ascii().to_string(),
        problem: row.why.to_string().chars().take(PROBLEM_CHARS_MAX).collect(),
    }
}
