//! Live queries as server-sent events.
//!
//! ```text
//! call the node, which waits for changes ─► authenticate and decide again ─► write the events ─► call the node …
//! ```
//!
//! The next call starts when the connection has taken the last events. So a slow reader holds at most two answers, and gets
//! only the latest state of a row. The stream outlasts a node that is not available, and ends with the rights of the caller.

use super::admission::{Incoming, Permit};
use super::input;
use super::marks::Marks;
use super::queries::{self, append, append_row};
use super::replicas::{Target, Wait};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::projection::{POLL_TIME, wait_time};
use cloudlysis_backends::upstream::Retry;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::task;
use cloudlysis_process::problem::Problem;
use cloudlysis_process::shutdown::stopped;
use cloudlysis_proto::query::{ListRequest, WatchRequest, WatchResponse};
use futures_util::{StreamExt, stream};
use serde_json::json;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// The route of pages, which also serves live queries.
pub(super) const ROUTE: &str = "/v1/query/{view}";
const MEDIA_TYPE: &str = "text/event-stream";
const HEADERS: [(&str, &str); 3] =
    [("content-type", MEDIA_TYPE), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
const LAST_ID_HEADER: &str = "last-event-id";
/// A reader that takes nothing for this time is disconnected.
const SEND_WITHIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The pause after a reader is up to date. Changes of that time are sent together.
const PAUSE: Duration = Duration::from_millis(20);

pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    input::prefers(headers, MEDIA_TYPE)
}

/// Whether a request to [`ROUTE`] continues a live query.
pub(super) fn is_resumed(headers: &HeaderMap) -> bool {
    headers.contains_key(LAST_ID_HEADER) && is_requested(headers)
}

/// A stream with this problem as its only event. A browser connects again when a stream ends, but not after an HTTP error.
pub(super) fn problem_as_stream(problem: &Problem) -> Response {
    (HEADERS, event("problem", problem)).into_response()
}

/// Makes one call of a live query to a projection node. `resume` is empty for the first call.
pub(super) async fn poll(
    permit: &Permit<'_>,
    query: &ListRequest,
    resume: &str,
    no_wait: bool,
) -> Result<WatchResponse, Problem> {
    let wait = match resume {
        "" => Wait::ForPosition(wait_time(&query.at_least, query.wait_ms)),
        _ => Wait::ForChanges(POLL_TIME + RETRY_AFTER),
    };
    let target = Target::new(permit.one_tenant(), &query.view, wait, permit.call);
    let call = target.call;
    let send = permit.nodes().projections.send(
        target,
        // The response has no position for the gateway to remember.
        |_| "",
        |node, routing| async move {
            let request = WatchRequest {
                query: Some(ListRequest { routing, ..query.clone() }),
                resume: resume.to_owned(),
                no_wait,
            };
            node.call("/projection.gateway.v1.QueryService/Watch", &request, Retry::Idempotent, call).await
        },
    );
    send.await
}

/// Starts the task of a live query, and returns the response that streams its events.
pub(super) async fn serve(
    mut incoming: Incoming,
    request: Parts,
    tenant: Option<TenantId>,
    query: ListRequest,
    mut stopping: watch::Receiver<bool>,
) -> Result<Response, Problem> {
    let (sender, mut events) = mpsc::channel(1);

    // A timeout of the caller would end the stream, because every round is measured from the start of the request.
    incoming.request.timeout = None;

    task::spawn(async move {
        let run = async {
            if let Err(problem) = follow(&incoming, &request, tenant, query, &sender).await {
                drop(sender.send_timeout(Err(problem), SEND_WITHIN).await);
            }
        };
        tokio::select! {
            () = run => {}
            () = sender.closed() => {}
            () = stopped(&mut stopping) => {}
        }
    });

    // The first response decides about the HTTP status, so it is awaited before the response begins.
    let gateway_stops = || {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "projection_unavailable", "the gateway is stopping")
            .retryable(1_000)
    };
    let first = events.recv().await.unwrap_or_else(|| Err(gateway_stops()))?;

    let rest = stream::poll_fn(move |cx| events.poll_recv(cx))
        .map(|events| events.unwrap_or_else(|problem| event("problem", &problem)));
    let body = Body::from_stream(stream::iter([first]).chain(rest).map(Ok::<_, Infallible>));
    Ok((HEADERS, body).into_response())
}

/// JSON has no line breaks, so a value cannot begin another field or event.
fn event(name: &str, data: &impl serde::Serialize) -> Vec<u8> {
    let mut text = Vec::new();
    append(&mut text, &format!("event: {name}\ndata: "), data);
    text.extend(b"\n\n");
    text
}

/// Calls the node in rounds, and sends the events of each response to `sender`, until an error or until the reader is gone.
async fn follow(
    first: &Incoming,
    request: &Parts,
    tenant: Option<TenantId>,
    mut query: ListRequest,
    sender: &mpsc::Sender<Result<Vec<u8>, Problem>>,
) -> Result<(), Problem> {
    let tenant = queries::permit(first, tenant, &mut query)?.one_tenant().clone();
    let _slot = first.live_slot(&tenant)?;

    let last_id = request.headers.get(LAST_ID_HEADER);
    let mut resume =
        last_id.map(|id| String::from_utf8_lossy(id.as_bytes()).into_owned()).unwrap_or_default();
    let mut incoming = first.continued(request).await?;
    let mut was_up_to_date = false;
    let mut marks = Marks::default();
    loop {
        let permit = queries::permit(&incoming, Some(tenant.clone()), &mut query)?;
        // A reader that is not up to date must learn at once when it is.
        let no_wait = !was_up_to_date;
        let response = poll(&permit, &query, &resume, no_wait).await;
        drop(permit);

        // The rights may have changed during the wait. A response for other row rules is not sent.
        let rules_of_response = query.row_rules.take();
        incoming = first.continued(request).await?;

        // This checks the rights again, and puts the current row rules into `query`.
        drop(queries::permit(&incoming, Some(tenant.clone()), &mut query)?);

        let (text, pause) = match response {
            Ok(_) if rules_of_response != query.row_rules => continue,
            Ok(response) => {
                let has_same_marks = marks == Marks::of_changes(&response);
                let text = events_of(&response, resume.is_empty(), was_up_to_date && has_same_marks);
                marks = Marks::of_changes(&response);
                resume = response.resume;
                was_up_to_date = response.up_to_date;
                (text, if was_up_to_date { PAUSE } else { Duration::ZERO })
            }

            // A stream that has begun outlasts the failure. Before that, the error becomes the HTTP status.
            Err(problem) if problem.is_retryable() && !resume.is_empty() => {
                was_up_to_date = false;
                (event("problem", &problem), RETRY_AFTER)
            }
            Err(problem) => return Err(problem),
        };

        if sender.send_timeout(Ok(text), SEND_WITHIN).await.is_err() {
            return Ok(());
        }
        sleep(pause).await;
    }
}

/// The server-sent events for one response of a node. They end with the id from which a client can resume.
fn events_of(response: &WatchResponse, is_start: bool, was_up_to_date: bool) -> Vec<u8> {
    // A client that resumes with this id gets a `refetch`, because it has only a part of the rows.
    let mut text = if is_start || response.refetch { b"id: 0\n".to_vec() } else { Vec::new() };
    if response.refetch {
        text.extend(event("refetch", &json!({})));
    }

    for row in &response.upserts {
        text.extend(b"event: upsert\ndata: ");
        append_row(&mut text, row);
        text.extend(b"\n\n");
    }
    text.extend(response.removals.iter().flat_map(|id| event("remove", &json!({ "id": id }))));

    let is_news = !text.is_empty() || !was_up_to_date;
    // Without news this is no event, but it keeps proxies from closing the connection.
    text.extend(format!("id: {}\n", response.resume).bytes());
    text.extend(if response.up_to_date && is_news {
        event("up-to-date", &Marks::of_changes(response).to_json())
    } else {
        b"\n".to_vec()
    });
    text
}
