//! The HTTP API for queries: `GET /v1/query/{view}/{id}`, and `GET` or `POST /v1/query/{view}`.
//!
//! The row rules of the caller are sent with the request for a page, so that the node can fill it. A single row is checked
//! here. A row that is not visible gets the same response as a missing one.
//!
//! Responses are written piece by piece, so that the JSON of a row is copied and not parsed again.

use super::admission::{Ids, Incoming, Permit};
use super::commands::entity_tag;
use super::marks::Marks;
use super::replicas::{Target, Wait};
use super::response::POSITION_HEADER;
use super::{export, input, live, query_arguments};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::projection::errors::DECLINED;
use cloudlysis_backends::projection::{REVISION, TOTALS_TIME_MAX, wait_time};
use cloudlysis_backends::upstream::Retry;
use cloudlysis_core::access::Action;
use cloudlysis_core::query::Include;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_process::context::{self, TENANT_HEADER};
use cloudlysis_process::probes::Probes;
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::query::{
    Explanation, GetRequest, GetResponse, IncludedView, ListRequest, ListResponse, Row, RowRules,
};
use serde::Serialize;
use serde_json::json;
use tonic::Status;

/// Appends text, and then a value as JSON.
pub(super) fn append(json: &mut Vec<u8>, text: &str, value: &impl Serialize) {
    json.extend_from_slice(text.as_bytes());
    serde_json::to_writer(json, value).expect("strings and numbers serialise");
}

pub(super) fn append_row(json: &mut Vec<u8>, row: &Row) {
    append_open_row(json, row);
    json.push(b'}');
}

/// Appends a row as an object that is still open for further fields.
fn append_open_row(json: &mut Vec<u8>, row: &Row) {
    // 48 bytes are enough for the names of the fields and the sequence.
    json.reserve(row.id.len() + row.value.len() + 48);
    append(json, "{\"id\":", &row.id);
    if !row.included.is_empty() {
        json.extend_from_slice(b",\"included\":");
        json.extend_from_slice(&row.included);
    }
    json.extend_from_slice(b",\"row\":");
    // The node has serialised it, so it is valid JSON.
    json.extend_from_slice(&row.value);
    append(json, ",\"seq\":", &row.seq);
}

/// A page as an object that is still open for further fields.
fn open_page(page: &ListResponse) -> Vec<u8> {
    let mut json = Vec::new();
    append(&mut json, "{\"as_of\":", &page.as_of);
    if let Some(count) = page.count {
        append(&mut json, ",\"count\":", &count);
        append(&mut json, ",\"count_exact\":", &page.count_exact);
    }
    if let Some(Explanation { index, examined, version }) = &page.explain {
        let explanation = json!({ "index": index, "examined": examined, "version": version });
        append(&mut json, ",\"explain\":", &explanation);
    }
    if let Some(count) = page.group_count {
        append(&mut json, ",\"group_count\":", &count);
        json.extend_from_slice(b",\"groups\":[");
        json.extend(page.groups.join(&b','));
        json.push(b']');
    }
    append(&mut json, ",\"next\":", &(!page.next.is_empty()).then_some(&page.next));

    json.extend_from_slice(b",\"rows\":[");
    for (index, row) in page.rows.iter().enumerate() {
        if index > 0 {
            json.push(b',');
        }
        append_row(&mut json, row);
    }
    json.push(b']');
    json
}

/// Closes the open object in `json`, and makes it the body of a response.
fn respond(mut json: Vec<u8>, as_of: String, marks: Marks) -> Response {
    for name in marks.fields() {
        json.extend(format!(",\"{name}\":true").bytes());
    }
    json.push(b'}');

    let mut response = Response::new(json.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().extend(HeaderValue::try_from(as_of).map(|as_of| (POSITION_HEADER, as_of)));
    marks.add_headers(response)
}

/// The references that a query follows, each with the permission for its view.
pub(super) fn includes<'i>(
    permit: &Permit<'i>,
    view: &str,
    text: &str,
) -> Result<Vec<(Include, Permit<'i>)>, Problem> {
    if text.is_empty() {
        return Ok(Vec::new());
    }

    let unknown =
        || Problem::new(StatusCode::NOT_FOUND, "unknown_view", format!("there is no view `{view:.100}`"));
    let definition = Name::parse(view).ok().and_then(|view| permit.app().projections.get(&view).cloned());
    let all =
        Include::parse_all(text, &*definition.ok_or_else(unknown)?).map_err(query_arguments::invalid)?;
    all.into_iter()
        .map(|include| permit.for_included(include.view.as_str()).map(|own| (include, own)))
        .collect()
}

fn included_views(permit: &Permit<'_>, view: &str, text: &str) -> Result<Vec<IncludedView>, Problem> {
    let all = includes(permit, view, text)?.into_iter();
    Ok(all
        .map(|(include, own)| IncludedView { view: include.view.to_string(), row_rules: row_rules(&own) })
        .collect())
}

const fn has_totals(request: &ListRequest) -> bool {
    !request.group.is_empty() || !request.totals.is_empty()
}

/// The row rules that the node must apply. `None` if there are none, or if they only report.
fn row_rules(permit: &Permit<'_>) -> Option<RowRules> {
    if !permit.is_enforced() {
        return None;
    }

    permit.row_rules().map(|rules| RowRules {
        rules: rules.rules.iter().map(|rule| rule.source().to_owned()).collect(),
        caller: rules.caller.to_string(),
        claims: rules.claims.to_string(),
    })
}

/// The error for a node of an earlier release. Such a node answers as if the arguments that it does not know were absent,
/// and its responses have no `as_of`.
fn node_too_old() -> Status {
    Status::unimplemented("the node is of an earlier release")
}

fn is_too_old_for_row(request: &GetRequest, response: &GetResponse) -> bool {
    let has_new_arguments = !request.fields.is_empty() || !request.at_least.is_empty();
    let needs_revision = request.complete || !request.include.is_empty();
    (has_new_arguments && response.as_of.is_empty()) || (needs_revision && response.revision < REVISION)
}

fn is_too_old_for_page(request: &ListRequest, response: &ListResponse) -> bool {
    let strings = [&request.filter, &request.sort, &request.fields, &request.at_least];
    let has_new_arguments = strings.iter().any(|string| !string.is_empty()) || request.count != 0;
    let has_ignored_rules = request.row_rules.is_some() && !response.row_rules_applied;
    let needs_revision =
        request.complete() || request.current_version || !request.include.is_empty() || has_totals(request);
    (has_new_arguments && response.as_of.is_empty())
        || has_ignored_rules
        || (needs_revision && response.revision < REVISION)
}

/// Whether a node may have refused a query only because a deployment came after its permit. Then it needs a new permit.
fn is_overtaken<T>(incoming: &Incoming, version: u32, response: &Result<T, Problem>) -> bool {
    response.as_ref().is_err_and(|problem| DECLINED.is_kind_of(problem) && incoming.version() > version)
}

/// Reads a row if it is permitted. Sets the tenant of the message to that of the permit.
pub(super) async fn get(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    message: &mut GetRequest,
) -> Result<GetResponse, Problem> {
    loop {
        let version = incoming.version();
        let response = get_once(incoming, tenant.clone(), message).await;
        if !is_overtaken(incoming, version, &response) {
            return response;
        }
    }
}

async fn get_once(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    message: &mut GetRequest,
) -> Result<GetResponse, Problem> {
    let permit = incoming.permit(
        tenant,
        Action::Query { view: &message.view, is_by_id: true },
        Ids { id: Some(&message.id), command_id: None },
    )?;
    message.tenant_id = permit.one_tenant().in_requests().to_owned();

    // A whole row is checked here. With `fields` or `include`, the node needs the rules.
    let is_whole_row = message.fields.is_empty() && message.include.is_empty();
    message.row_rules = if is_whole_row { None } else { row_rules(&permit) };
    message.included_views = included_views(&permit, &message.view, &message.include)?;

    // The check for sagas names the dead letter, and shows whether the row exists.
    if permit.row_rules().is_some() {
        message.complete |= std::mem::take(&mut message.is_complete);
    }

    let message = &*message;
    let wait = wait_time(&message.at_least, message.wait_ms);
    let target = Target::new(permit.one_tenant(), &message.view, Wait::ForPosition(wait), permit.call);
    let call = target.call;
    let send = permit.nodes().projections.send(
        target,
        |response: &GetResponse| &response.as_of,
        |node, routing| async move {
            let response = node.get_row(&GetRequest { routing, ..message.clone() }, call).await?;
            if is_too_old_for_row(message, &response) { Err(node_too_old()) } else { Ok(response) }
        },
    );
    let response = send.await?;

    if is_whole_row { Ok(apply_row_rules(&permit, &message.view, response)) } else { Ok(response) }
}

/// Removes what the caller may not see of a whole row. Rules that are not enforced only report it.
fn apply_row_rules(permit: &Permit<'_>, view: &str, mut response: GetResponse) -> GetResponse {
    let (Some(rules), Some(row)) = (permit.row_rules(), &mut response.row) else { return response };
    let value = serde_json::from_slice(&row.value).ok();
    let mut gas_used = 0;
    let visible = value.and_then(|value| rules.apply(&row.id, value, &mut gas_used));

    if !permit.is_enforced() {
        if visible.is_none() {
            permit.report_row(view, &row.id);
        }
        return response;
    }

    let Some(visible) = visible else { return GetResponse { row: None, version: None, ..response } };
    row.value.clear();
    append(&mut row.value, "", &visible);
    response
}

/// Gets the permit for a page or a live query, and sets the tenant and the row rules of the message to those of the permit.
pub(super) fn permit<'i>(
    incoming: &'i Incoming,
    tenant: Option<TenantId>,
    message: &mut ListRequest,
) -> Result<Permit<'i>, Problem> {
    let permit =
        incoming.permit(tenant, Action::Query { view: &message.view, is_by_id: false }, Ids::default())?;
    message.tenant_id = permit.one_tenant().in_requests().to_owned();
    message.row_rules = row_rules(&permit);
    message.included_views = included_views(&permit, &message.view, &message.include)?;
    Ok(permit)
}

/// Reads a page if it is permitted.
pub(super) async fn page(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    mut message: ListRequest,
) -> Result<ListResponse, Problem> {
    loop {
        let version = incoming.version();
        let response = page_once(incoming, tenant.clone(), &mut message).await;
        if !is_overtaken(incoming, version, &response) {
            return response;
        }
    }
}

async fn page_once(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    message: &mut ListRequest,
) -> Result<ListResponse, Problem> {
    let permit = permit(incoming, tenant, message)?;

    let message = &*message;
    let wait = wait_time(&message.at_least, message.wait_ms);
    let wait =
        if has_totals(message) { Wait::WhileAdding(wait + TOTALS_TIME_MAX) } else { Wait::ForPosition(wait) };
    let target = Target::new(permit.one_tenant(), &message.view, wait, permit.call);
    let call = target.call;
    let send = permit.nodes().projections.send(
        target,
        |response: &ListResponse| &response.as_of,
        |node, routing| async move {
            let path = "/projection.gateway.v1.QueryService/List";
            let response: ListResponse =
                node.call(path, &ListRequest { routing, ..message.clone() }, Retry::Idempotent, call).await?;
            if is_too_old_for_page(message, &response) { Err(node_too_old()) } else { Ok(response) }
        },
    );
    send.await
}

/// The HTTP handler for one row.
pub(super) async fn one(incoming: &Incoming, mut request: Parts) -> Result<Response, Problem> {
    let (view, id) = input::path(&mut request).await?;
    let ListRequest { fields, include, complete, at_least, wait_ms, stale_ok, .. } =
        query_arguments::of_row(&request.uri)?;
    let complete = complete.unwrap_or_default();
    let mut message = GetRequest {
        view,
        id,
        fields,
        include,
        complete,
        at_least,
        wait_ms,
        stale_ok,
        ..GetRequest::default()
    };

    let found = get(incoming, context::tenant(&request.headers)?, &mut message).await?;
    let marks = Marks::of_row(&found);
    let GetResponse { row, version, as_of, .. } = found;
    let Some(row) = row else {
        let tenant = match message.tenant_id.as_str() {
            "" => format!("the default tenant (the request has no header {TENANT_HEADER})"),
            tenant => format!("tenant `{tenant}`"),
        };
        let note = if marks.is_behind { "; it does not have the position `at_least`" } else { "" };
        let detail = format!("view `{}` has no row `{}` for {tenant}{note}", message.view, message.id);
        let problem = Problem::new(StatusCode::NOT_FOUND, "row_not_found", detail);
        return if marks.has_header() {
            Ok(marks.add_headers(problem.into_response()))
        } else {
            Err(problem)
        };
    };

    let mut json = Vec::new();
    append_open_row(&mut json, &row);
    let mut response = respond(json, as_of, marks);
    response.headers_mut().extend(version.and_then(entity_tag));
    Ok(response)
}

/// The HTTP handler for a page, or for a live query or an export if the client asks for server-sent events or CSV.
pub(super) async fn list(
    incoming: &Incoming,
    request: Request,
    probes: &Probes,
) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let view =
        input::path(&mut request).await.map_err(|problem| query_arguments::invalid(problem.detail()))?;
    let message = ListRequest { view, ..query_arguments::of_page(incoming.caller(), &request, body).await? };
    let tenant = context::tenant(&request.headers)?;

    if live::is_requested(&request.headers) {
        return Box::pin(live::serve(incoming.clone(), request, tenant, message, probes.draining())).await;
    }
    if export::is_requested(&request.headers) {
        return Box::pin(export::serve(incoming.clone(), request, tenant, message)).await;
    }
    let page = page(incoming, tenant, message).await?;
    let marks = Marks::of_page(&page);
    Ok(respond(open_page(&page), page.as_of, marks))
}
