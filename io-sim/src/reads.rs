//! A step of a saga that reads a row or a page, as a projection node performs it. Both simulators use this.

use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::manifest::ProjectionDef;
use cloudlysis_core::outbox::{PageRequest, RowsPage};
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::query::{Query, QueryError, Search, UsedPaths, View};
use cloudlysis_core::time::Wall;
use cloudlysis_core::wire::envelope::{Command, NOT_FOUND, Read};
use cloudlysis_core::{Halt, ReadTxn, json};

/// The response, from the rows of a projection node whose view has reached the events that the runner knows of.
///
/// # Errors
/// When the rows cannot be read.
pub fn read_row(
    txn: &dyn ReadTxn,
    view: &View,
    definition: &ProjectionDef,
    used: UsedPaths<'_>,
    read: &Command,
    now: Wall,
) -> Result<Reply, Halt> {
    if let Some(request) = PageRequest::of(read).filter(|_| read.read == Some(Read::Page)) {
        if view.is_incomplete(txn)? || !view.is_made_by(definition) {
            return Ok(Reply::Unreadable {
                detail: "the view has dead letters, or an earlier version serves".into(),
            });
        }
        return match read_page(txn, view, definition, &request, now) {
            Ok(page) => Ok(found(read, view.as_of(txn)?.seq, serde_json::json!(page))),
            Err(QueryError::Store(halt)) => Err(halt),
            Err(error @ QueryError::Invalid { .. }) => {
                Ok(Reply::Invalid(Refusal::new("invalid_query", error.to_string())))
            }
            Err(error) => Ok(Reply::Unreadable { detail: error.to_string() }),
        };
    }

    if let Some(detail) = view.why_saga_waits(txn, definition, &read.id, used)? {
        return Ok(Reply::Unreadable { detail });
    }

    Ok(match view.row(txn, &read.id, now)? {
        Some(row) => found(read, row.seq, row.value),
        None => Reply::Refused(Refusal::new(NOT_FOUND, "the view has no such row")),
    })
}

fn found(read: &Command, seq: u64, value: serde_json::Value) -> Reply {
    Reply::Accepted {
        command_id: read.command_id.clone(),
        seq,
        version: 0,
        duplicate: false,
        reply: Some(value),
    }
}

fn read_page(
    txn: &dyn ReadTxn,
    view: &View,
    definition: &ProjectionDef,
    request: &PageRequest,
    now: Wall,
) -> Result<RowsPage, QueryError> {
    let query = Query::parse(&request.filter, "id", "")?;
    let query = query.typed(txn, view)?;
    let search = Search { txn, view, query: &query, rules: None, now, is_late: &|| false };

    let page = match search.page(&request.after, request.limit) {
        Err(QueryError::IndexRemoved | QueryError::Invalid { argument: "after", .. }) => {
            search.page("", request.limit)?
        }
        page => page?,
    };
    let rows = page.rows.into_iter().map(|row| (row.id, json::decode(&row.json).expect("a row is JSON")));
    Ok(RowsPage { rows: rows.collect(), next: page.next, id_rules: Vec::from_iter(definition.id_rules()) })
}
