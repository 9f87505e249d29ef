//! The HTTP API for queries: `GET /v1/query/{view}/{id}` and `GET /v1/query/{view}?limit=&after=`.
//!
//! The row rules of the caller are sent with the request for a page, so that the node can fill it. A single row is checked
//! here. A row that is not visible gets the same answer as a missing one.

use super::commands::entity_tag;
use super::context::{self, TENANT_HEADER};
use super::edge::{Ids, Incoming};
use super::input::{self, bad_request};
use crate::problem::Problem;
use crate::projection::is_incomplete;
use crate::proto::query::{GetRequest, GetResponse, ListRequest, ListResponse, Row, RowRules};
use crate::upstream::Retry;
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use cloudlysis_core::access::Action;
use cloudlysis_core::erasure::TENANT_ERASED;
use cloudlysis_core::wire::id::TenantId;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

/// The query parameters of a page of rows.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageOf {
    #[serde(default)]
    limit: Option<u32>,
    #[serde(default)]
    after: Option<String>,
}

/// Appends text, and then a value as JSON.
fn append(json: &mut Vec<u8>, text: &str, value: &impl Serialize) {
    json.extend_from_slice(text.as_bytes());
    serde_json::to_writer(json, value).expect("texts and numbers serialise");
}

fn append_row(json: &mut Vec<u8>, row: &Row) {
    json.reserve(row.id.len() + row.value.len() + 48);
    append(json, "{\"id\":", &row.id);
    json.extend_from_slice(b",\"row\":");
    // The node has serialised it, so it is valid JSON.
    json.extend_from_slice(&row.value);
    append(json, ",\"seq\":", &row.seq);
    json.push(b'}');
}

fn respond(json: Vec<u8>) -> Response {
    let mut response = Response::new(json.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other gRPC codes mean that the node is not available"
)]
fn problem(status: &Status) -> Problem {
    match status.code() {
        Code::Unavailable if is_incomplete(status) => {
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "view_incomplete", status.message())
                .retryable(1_000)
        }
        Code::InvalidArgument => Problem::new(StatusCode::BAD_REQUEST, "invalid_query", status.message()),
        Code::NotFound if status.message() == TENANT_ERASED => {
            Problem::new(StatusCode::GONE, "tenant_erased", status.message())
        }
        Code::NotFound => Problem::new(StatusCode::NOT_FOUND, "unknown_view", status.message()),
        Code::DeadlineExceeded | Code::Cancelled => {
            Problem::new(StatusCode::GATEWAY_TIMEOUT, "query_timeout", "the query took too long")
                .retryable(1_000)
        }
        _ => {
            let detail = "the projection node is not available";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "projection_unavailable", detail).retryable(1_000)
        }
    }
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
    let message = &*message;
    let answer =
        permit.nodes().projections.send(permit.one_tenant(), |node| node.get_row(message, permit.call)).await;
    let mut answer = answer.map_err(|error| error.into_problem(problem))?;
    if let (Some(rules), Some(row)) = (permit.row_rules(), &mut answer.row) {
        let visible =
            serde_json::from_slice(&row.value).ok().and_then(|value| rules.apply(&row.id, value, &mut 0));
        match (visible, permit.is_enforced()) {
            (None, true) => return Ok(GetResponse::default()),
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

/// Reads a page if it is permitted.
pub(super) async fn page(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    mut message: ListRequest,
) -> Result<ListResponse, Problem> {
    let permit = incoming.permit(tenant, Action::Query { view: &message.view }, Ids::default())?;
    message.tenant_id = permit.one_tenant().to_string();
    message.row_rules = permit.row_rules().filter(|_| permit.is_enforced()).map(|rules| RowRules {
        rules: rules.rules.iter().map(|rule| rule.source().to_owned()).collect(),
        caller: rules.caller.to_string(),
        claims: rules.claims.to_string(),
    });
    let path = "/projection.gateway.v1.QueryService/List";
    let answer = permit
        .nodes()
        .projections
        .send(permit.one_tenant(), |node| node.call(path, &message, Retry::Idempotent, permit.call))
        .await;
    let answer: ListResponse = answer.map_err(|error| error.into_problem(problem))?;
    if message.row_rules.is_some() && !answer.row_rules_applied {
        let detail = "the projection node is of an earlier release, and cannot apply row rules";
        return Err(
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "projection_unavailable", detail).retryable(1_000)
        );
    }
    Ok(answer)
}

pub(super) async fn one(incoming: &Incoming, mut request: Parts) -> Result<Response, Problem> {
    let (view, id) = input::path(&mut request).await?;
    let mut message = GetRequest { tenant_id: String::new(), view, id };
    let GetResponse { row, version } =
        get(incoming, context::tenant(&request.headers)?, &mut message).await?;
    let Some(row) = row else {
        let tenant = match message.tenant_id.as_str() {
            "" => format!("the default tenant (the request has no header {TENANT_HEADER})"),
            tenant => format!("tenant `{tenant}`"),
        };
        let detail = format!("view `{}` has no row `{}` for {tenant}", message.view, message.id);
        return Err(Problem::new(StatusCode::NOT_FOUND, "row_not_found", detail));
    };
    let mut json = Vec::new();
    append_row(&mut json, &row);
    let mut response = respond(json);
    response.headers_mut().extend(version.and_then(entity_tag));
    Ok(response)
}

pub(super) async fn list(incoming: &Incoming, mut request: Parts) -> Result<Response, Problem> {
    let invalid = |detail: &str| bad_request("invalid_query", detail);
    let view = input::path(&mut request).await.map_err(|problem| invalid(problem.detail()))?;
    let Query(PageOf { limit, after }) =
        Query::try_from_uri(&request.uri).map_err(|error| invalid(&error.body_text()))?;
    if limit == Some(0) {
        return Err(invalid("`limit` is 0; use at least 1"));
    }
    let message = ListRequest {
        view,
        after: after.unwrap_or_default(),
        limit: limit.unwrap_or_default(),
        ..ListRequest::default()
    };
    let ListResponse { rows, next, .. } = page(incoming, context::tenant(&request.headers)?, message).await?;
    let mut json = Vec::new();
    append(&mut json, "{\"next\":", &(!next.is_empty()).then_some(next));
    json.extend_from_slice(b",\"rows\":[");
    for (at, row) in rows.iter().enumerate() {
        json.extend((at > 0).then_some(b','));
        append_row(&mut json, row);
    }
    json.extend_from_slice(b"]}");
    Ok(respond(json))
}
