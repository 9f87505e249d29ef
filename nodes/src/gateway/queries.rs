//! The HTTP API for queries: `GET /v1/query/{view}/{id}`, and `GET` or `POST /v1/query/{view}`.
//!
//! The row rules of the caller are sent with the request for a page, so that the node can fill it. A single row is checked
//! here. A row that is not visible gets the same answer as a missing one.

use super::commands::entity_tag;
use super::context::{self, TENANT_HEADER};
use super::edge::{Ids, Incoming, Permit};
use super::replicas::{Target, Wait};
use super::response::POSITION_HEADER;
use super::{input, live, query_arguments};
use crate::probes::Probes;
use crate::problem::Problem;
use crate::projection::wait_time;
use crate::proto::query::{Explanation, GetRequest, GetResponse, ListRequest, ListResponse, Row, RowRules};
use crate::upstream::Retry;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use cloudlysis_core::access::Action;
use cloudlysis_core::wire::id::TenantId;
use serde::Serialize;
use serde_json::json;
use tonic::Status;

/// Appends text, and then a value as JSON.
pub(super) fn append(json: &mut Vec<u8>, text: &str, value: &impl Serialize) {
    json.extend_from_slice(text.as_bytes());
    serde_json::to_writer(json, value).expect("texts and numbers serialise");
}

pub(super) fn append_row(json: &mut Vec<u8>, row: &Row) {
    json.reserve(row.id.len() + row.value.len() + 48);
    append(json, "{\"id\":", &row.id);
    json.extend_from_slice(b",\"row\":");
    // The node has serialised it, so it is valid JSON.
    json.extend_from_slice(&row.value);
    append(json, ",\"seq\":", &row.seq);
    json.push(b'}');
}

/// `json` is an object without its closing bracket.
fn respond(mut json: Vec<u8>, as_of: String, is_stale: bool) -> Response {
    json.extend_from_slice(if is_stale { b",\"stale\":true}" } else { b"}" });
    let mut response = Response::new(json.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().extend(HeaderValue::try_from(as_of).map(|as_of| (POSITION_HEADER, as_of)));
    response
}

fn row_rules(permit: &Permit<'_>) -> Option<RowRules> {
    permit.row_rules().filter(|_| permit.is_enforced()).map(|rules| RowRules {
        rules: rules.rules.iter().map(|rule| rule.source().to_owned()).collect(),
        caller: rules.caller.to_string(),
        claims: rules.claims.to_string(),
    })
}

/// A node of an earlier release answers as if the arguments that it does not know were absent.
fn unless_ignored<A>(is_ignored: bool, answer: A) -> Result<A, Status> {
    if is_ignored { Err(Status::unimplemented("the node is of an earlier release")) } else { Ok(answer) }
}

/// Reads a row if it is permitted. Sets the tenant of the message to that of the permit.
pub(super) async fn get(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    message: &mut GetRequest,
) -> Result<GetResponse, Problem> {
    let permit = incoming.permit(
        tenant,
        Action::Query { view: &message.view },
        Ids { id: Some(&message.id), command_id: None },
    )?;
    message.tenant_id = permit.one_tenant().to_string();
    // The rules may read fields that the node leaves out.
    message.row_rules = if message.fields.is_empty() { None } else { row_rules(&permit) };
    let (message, wait) = (&*message, wait_time(&message.at_least, message.wait_ms));
    let target = Target::new(permit.one_tenant(), &message.view, Wait::ForPosition(wait), permit.call);
    let call = target.call;
    let send = permit.nodes().projections.send(
        target,
        |answer: &GetResponse| &answer.as_of,
        |node, routing| async move {
            let answer = node.get_row(&GetRequest { routing, ..message.clone() }, call).await?;
            unless_ignored(
                answer.as_of.is_empty() && !(message.fields.is_empty() && message.at_least.is_empty()),
                answer,
            )
        },
    );
    let mut answer = send.await?;
    if let (Some(rules), Some(row), "") = (permit.row_rules(), &mut answer.row, message.fields.as_str()) {
        let visible =
            serde_json::from_slice(&row.value).ok().and_then(|value| rules.apply(&row.id, value, &mut 0));
        match (visible, permit.is_enforced()) {
            (None, true) => return Ok(GetResponse { row: None, version: None, ..answer }),
            (None, false) => permit.report_row(&message.view, &row.id),
            (Some(value), true) => {
                row.value.clear();
                append(&mut row.value, "", &value);
            }
            (Some(_), false) => {}
        }
    }
    Ok(answer)
}

/// Sets the tenant and the row rules of the message to those of the permit.
pub(super) fn permit<'i>(
    incoming: &'i Incoming,
    tenant: Option<TenantId>,
    message: &mut ListRequest,
) -> Result<Permit<'i>, Problem> {
    let permit = incoming.permit(tenant, Action::Query { view: &message.view }, Ids::default())?;
    (message.tenant_id, message.row_rules) = (permit.one_tenant().to_string(), row_rules(&permit));
    Ok(permit)
}

/// Reads a page if it is permitted.
pub(super) async fn page(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    mut message: ListRequest,
) -> Result<ListResponse, Problem> {
    let permit = permit(incoming, tenant, &mut message)?;
    let (message, wait) = (&message, wait_time(&message.at_least, message.wait_ms));
    let target = Target::new(permit.one_tenant(), &message.view, Wait::ForPosition(wait), permit.call);
    let call = target.call;
    let texts = [&message.filter, &message.sort, &message.fields, &message.at_least];
    let is_plain = texts.iter().all(|text| text.is_empty()) && message.count == 0;
    let send = permit.nodes().projections.send(
        target,
        |answer: &ListResponse| &answer.as_of,
        |node, routing| async move {
            let path = "/projection.gateway.v1.QueryService/List";
            let answer: ListResponse =
                node.call(path, &ListRequest { routing, ..message.clone() }, Retry::Idempotent, call).await?;
            unless_ignored(
                (answer.as_of.is_empty() && !is_plain)
                    || (message.row_rules.is_some() && !answer.row_rules_applied),
                answer,
            )
        },
    );
    send.await
}

pub(super) async fn one(incoming: &Incoming, mut request: Parts) -> Result<Response, Problem> {
    let (view, id) = input::path(&mut request).await?;
    let ListRequest { fields, at_least, wait_ms, stale_ok, .. } = query_arguments::of_row(&request.uri)?;
    let mut message = GetRequest { view, id, fields, at_least, wait_ms, stale_ok, ..GetRequest::default() };
    let GetResponse { row, version, as_of, stale } =
        get(incoming, context::tenant(&request.headers)?, &mut message).await?;
    let Some(row) = row else {
        let tenant = match message.tenant_id.as_str() {
            "" => format!("the default tenant (the request has no header {TENANT_HEADER})"),
            tenant => format!("tenant `{tenant}`"),
        };
        let note = if stale { "; it does not have the position `at_least`" } else { "" };
        let detail = format!("view `{}` has no row `{}` for {tenant}{note}", message.view, message.id);
        return Err(Problem::new(StatusCode::NOT_FOUND, "row_not_found", detail));
    };
    let mut json = Vec::new();
    append_row(&mut json, &row);
    json.pop();
    let mut response = respond(json, as_of, stale);
    response.headers_mut().extend(version.and_then(entity_tag));
    Ok(response)
}

pub(super) async fn list(
    incoming: &Incoming,
    request: Request,
    probes: &Probes,
) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let view =
        input::path(&mut request).await.map_err(|problem| query_arguments::invalid(problem.detail()))?;
    let (message, tenant) = (
        ListRequest { view, ..query_arguments::of_page(&request, body).await? },
        context::tenant(&request.headers)?,
    );
    if live::is_requested(&request.headers) {
        return Box::pin(live::serve(incoming.clone(), request, tenant, message, probes.draining())).await;
    }
    let ListResponse { rows, next, as_of, stale, count, count_exact, explain, .. } =
        page(incoming, tenant, message).await?;
    let mut json = Vec::new();
    append(&mut json, "{\"as_of\":", &as_of);
    if let Some(count) = count {
        append(&mut json, ",\"count\":", &count);
        append(&mut json, ",\"count_exact\":", &count_exact);
    }
    if let Some(Explanation { index, examined, version }) = explain {
        append(
            &mut json,
            ",\"explain\":",
            &json!({ "index": index, "examined": examined, "version": version }),
        );
    }
    append(&mut json, ",\"next\":", &(!next.is_empty()).then_some(next));
    json.extend_from_slice(b",\"rows\":[");
    for (at, row) in rows.iter().enumerate() {
        json.extend((at > 0).then_some(b','));
        append_row(&mut json, row);
    }
    json.push(b']');
    Ok(respond(json, as_of, stale))
}
