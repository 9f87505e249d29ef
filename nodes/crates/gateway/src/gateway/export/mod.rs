//! A whole view as CSV: a query with `Accept: text/csv`.
//!
//! ```text
//! first page ─► columns ─► header and rows ─► authenticate and decide again ─► next page ─► rows …
//! ```
//!
//! - Each page takes the way of any other query, so row rules and hidden fields apply.
//! - An export holds at most three pages. The next one is read when the connection has taken the one before the last.
//! - Only a complete export ends its body. After a failure the body is aborted, and the reason is logged.
//! - HTTP/1.0 cannot abort a body. There the export is [collected](spool) first, and sent with its length.
//! - A proxy can hide an early end. So a client can ask for [`END_MARK`] after the last row.

mod columns;
mod spool;

use super::admission::Incoming;
use super::marks::Marks;
use super::{input, queries, query_arguments};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::projection::blocked;
use cloudlysis_core::query::{LIMIT_MAX, Totals};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::task;
use cloudlysis_process::memory;
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::query::{ListRequest, ListResponse};
use columns::Columns;
use futures_util::{StreamExt, stream};
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// A reader that takes nothing for this time is disconnected.
const SEND_WITHIN: Duration = Duration::from_secs(60);
/// How long the request for a further page is repeated.
const REPEAT_WITHIN: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The last byte of an export whose `Accept` has [`WITH_END_MARK`]. UTF-8 never has it.
pub const END_MARK: u8 = 0xff;
/// A parameter of the media type. The response repeats it, unless its gateway is of an earlier release.
pub const WITH_END_MARK: &str = "end-mark=ff";

/// The CSV of one page.
struct Chunk {
    bytes: Vec<u8>,
    is_last: bool,
    marks: Marks,
}

type Sender = mpsc::Sender<Result<Chunk, Problem>>;

pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    input::prefers(headers, "text/csv")
}

fn wants_end_mark(headers: &HeaderMap) -> bool {
    let first = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()?.split(',').next());
    first.unwrap_or_default().split(';').any(|part| part.trim() == WITH_END_MARK)
}

fn content_type(headers: &HeaderMap) -> String {
    let csv = "text/csv; charset=utf-8; header=present";
    if wants_end_mark(headers) { format!("{csv}; {WITH_END_MARK}") } else { csv.to_owned() }
}

/// Starts the task of an export, and returns the response that streams its rows.
pub(super) async fn serve(
    mut incoming: Incoming,
    request: Parts,
    tenant: Option<TenantId>,
    query: ListRequest,
) -> Result<Response, Problem> {
    if query.count != 0 || query.explain {
        return Err(query_arguments::invalid("`count` and `explain` have no place in CSV"));
    }

    // A timeout of the caller would end the export, because every page is measured from the start of the request.
    incoming.request.timeout = None;

    let file = HeaderValue::try_from(format!("attachment; filename=\"{}.csv\"", query.view));
    let has_chunks = request.version >= Version::HTTP_11;
    let content_type = content_type(&request.headers);
    let space = memory::EXPORTS.reservation(incoming.caller());
    let (sender, mut chunks) = mpsc::channel(1);
    task::spawn(async move {
        tokio::select! {
            () = run(&incoming, &request, tenant, query, &sender) => {}
            () = sender.closed() => {}
        }
    });

    // The first page decides about the HTTP status.
    let first = chunks.recv().await.unwrap_or_else(|| Err(incomplete("the gateway is stopping")))?;
    let marks = first.marks;
    let headers = [
        (header::CONTENT_TYPE, content_type.as_str()),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let mut response = if has_chunks {
        (headers, body(first, chunks)).into_response()
    } else {
        let (length, body) = spool::collect(space, first, chunks).await?;
        (headers, [(header::CONTENT_LENGTH, length)], body).into_response()
    };
    response.headers_mut().extend(file.map(|file| (header::CONTENT_DISPOSITION, file)));
    Ok(marks.add_headers(response))
}

/// A body that ends behind the last chunk, and fails if that does not come.
fn body(first: Chunk, chunks: mpsc::Receiver<Result<Chunk, Problem>>) -> Body {
    let rest = stream::try_unfold((chunks, first.is_last), async |(mut chunks, has_ended)| {
        if has_ended {
            return Ok(None);
        }
        match chunks.recv().await {
            Some(Ok(Chunk { bytes, is_last, .. })) => Ok(Some((bytes, (chunks, is_last)))),
            Some(Err(_)) | None => Err(io::Error::other("the export is incomplete")),
        }
    });
    Body::from_stream(stream::iter([Ok(first.bytes)]).chain(rest))
}

fn incomplete(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "export_incomplete", detail)
}

/// Sends the whole export, or else its error.
async fn run(
    incoming: &Incoming,
    request: &Parts,
    tenant: Option<TenantId>,
    query: ListRequest,
    sender: &Sender,
) {
    let mut has_begun = false;
    let Err(problem) = send_pages(incoming, request, tenant, query, sender, &mut has_begun).await else {
        return;
    };

    if has_begun {
        let request_id = incoming.request.id.as_str();
        tracing::warn!(request_id, code = problem.code(), detail = problem.detail(), "an export was aborted");
    }
    drop(sender.send_timeout(Err(problem), SEND_WITHIN).await);
}

async fn send_pages(
    first: &Incoming,
    request: &Parts,
    tenant: Option<TenantId>,
    mut query: ListRequest,
    sender: &Sender,
    has_begun: &mut bool,
) -> Result<(), Problem> {
    let permit = queries::permit(first, tenant, &mut query)?;
    let tenant = permit.one_tenant().clone();
    let mut columns = Columns::of_query(&permit, &query)?;
    let totals =
        Totals::parse([&query.group, &query.totals, &query.sort, &query.time_zone], &permit.app().zones);
    let totals = totals.map_err(query_arguments::invalid)?;
    drop(permit);
    let _slot = first.live_slot(&tenant)?;

    if query.limit == 0 && totals.is_none() {
        query.limit = LIMIT_MAX as u32;
    }
    let mut page = read_page(first, request, &tenant, &query).await?;
    columns.make_room_for(&page.rows)?;

    // The headers are sent with the first page, so they cannot get a mark later. An erasure after that is like any later event.
    let marks = Marks::of_page(&page);

    let mut text = match totals {
        Some(totals) => columns::of_groups(&totals, &page.groups)?,
        None => columns.header(),
    };
    loop {
        columns.append(&page.rows, &mut text)?;
        let is_last = page.next.is_empty();
        let mut bytes = text.into_bytes();
        bytes.extend((is_last && wants_end_mark(&request.headers)).then_some(END_MARK));

        let sent = sender.send_timeout(Ok(Chunk { bytes, is_last, marks }), SEND_WITHIN).await;
        sent.map_err(|_| incomplete("the client does not read"))?;
        *has_begun = true;
        if is_last {
            return Ok(());
        }

        query.after = page.next;
        page = read_further_page(first, request, &tenant, &query).await?;
        if page.incomplete && !marks.is_incomplete {
            return Err(incomplete("the view has become incomplete"));
        }
        text = String::new();
    }
}

/// Reads a page with the current rights of the caller. They must be those with which the export has begun.
async fn read_page(
    first: &Incoming,
    request: &Parts,
    tenant: &TenantId,
    query: &ListRequest,
) -> Result<ListResponse, Problem> {
    let incoming = first.continued(request).await?;
    let mut message = query.clone();
    drop(queries::permit(&incoming, Some(tenant.clone()), &mut message)?);
    if message.row_rules != query.row_rules || message.included_views != query.included_views {
        return Err(incomplete("the rights of the caller have changed"));
    }

    // A node of an earlier release can serve an export without includes, but does not know `complete`.
    let needs_all = query.complete.unwrap_or(!query.stale_ok);
    if !query.include.is_empty() {
        message.complete = Some(needs_all);
    }
    let page = queries::page(&incoming, Some(tenant.clone()), message).await?;
    if page.incomplete && needs_all {
        return Err(Problem::new(StatusCode::CONFLICT, "view_blocked", blocked(&query.view)));
    }
    Ok(page)
}

/// Repeats [`read_page`] while its error is temporary, because the client would have to start again.
async fn read_further_page(
    first: &Incoming,
    request: &Parts,
    tenant: &TenantId,
    query: &ListRequest,
) -> Result<ListResponse, Problem> {
    let started = Instant::now();
    loop {
        match read_page(first, request, tenant, query).await {
            Err(problem) if problem.is_retryable() && started.elapsed() < REPEAT_WITHIN => {
                sleep(RETRY_AFTER).await
            }
            result => return result,
        }
    }
}
