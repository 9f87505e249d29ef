//! Operator verbs at the gateway: finds the one node that a request is for, and forwards HTTP requests to it over gRPC.
//!
//! A verb is never tried on several nodes, because ids such as that of a selection mean something else on each. The gateway
//! first asks the nodes what they have. If several fit, the operator must choose one by its name.

use super::context::{self, TENANT_HEADER};
use super::edge::{Ids, Incoming, Permit};
use super::input::{self, IDEMPOTENCY_KEY, bad_request};
use super::partitions::FAN_OUT_MAX;
use crate::problem::Problem;
use crate::proto::node::{DescribeRequest, DescribeResponse, OperateRequest, OperateResponse};
use crate::upstream::{Call, Retry, Upstream, was_not_sent};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use cloudlysis_core::access::{Action, AdminVerb};
use cloudlysis_core::dead_letters::operate::EDITED_BYTES_MAX;
use cloudlysis_core::wire::id::TenantId;
use futures_util::{StreamExt, stream};
use std::time::Duration;
use tokio::time::Instant;

/// The header with the name of a node.
const NODE_HEADER: &str = "x-node";
const DESCRIBE_WITHIN: Duration = Duration::from_secs(5);
/// Escapes in JSON can make the body twice as long as the largest payload.
const BODY_BYTES_MAX: usize = 2 * EDITED_BYTES_MAX + 4_096;

/// Which nodes can serve a verb.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NodeFor {
    Aggregate,
    Projection,
    Runner,
    /// A runner that executes sagas and schedules.
    Sagas,
    /// A runner that executes effects.
    Effects,
    /// A runner or a projection node.
    Any,
}

fn unavailable(node: &str, status: &tonic::Status) -> Problem {
    let cause = if status.code() == tonic::Code::Unimplemented {
        "the node is of an earlier release"
    } else {
        status.message()
    };
    let detail = format!("cannot call {node}: {cause}; nothing was done");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "node_unavailable", detail).retryable(1_000)
}

/// The answer if a call to the chosen node has failed.
pub(super) fn no_answer(status: &tonic::Status) -> Problem {
    if was_not_sent(status) || status.code() == tonic::Code::Unimplemented {
        return unavailable("the node", status);
    }
    Problem::new(
        StatusCode::GATEWAY_TIMEOUT,
        "outcome_unknown",
        "the node did not answer; the outcome is unknown",
    )
    .retryable(1_000)
}

/// Finds the node for a verb. `tenant` selects the partition.
pub(super) async fn locate(
    permit: &Permit<'_>,
    kind: NodeFor,
    tenant: Option<&TenantId>,
    headers: &HeaderMap,
) -> Result<Upstream, Problem> {
    let nodes = permit.nodes();
    let candidates = match kind {
        // One process has all nodes.
        _ if nodes.aggregate.name().is_none() => return Ok(nodes.aggregate.clone()),
        NodeFor::Aggregate => return Ok(nodes.aggregate.clone()),
        NodeFor::Projection => nodes.projections.nodes.clone(),
        NodeFor::Runner | NodeFor::Sagas | NodeFor::Effects => nodes.runners.nodes.clone(),
        NodeFor::Any => [&nodes.runners.nodes[..], &nodes.projections.nodes].concat(),
    };
    let (name, request) =
        (headers.get(NODE_HEADER), &DescribeRequest { tenant_id: tenant.map(TenantId::to_string) });
    let call = Call { deadline: permit.call.deadline.min(Instant::now() + DESCRIBE_WITHIN), ..permit.call };
    let describe = |node: Upstream| async move {
        (node.call("/node.admin.v1.NodeAdmin/Describe", request, Retry::Idempotent, call).await, node)
    };
    let mut answers = stream::iter(candidates).map(describe).buffer_unordered(FAN_OUT_MAX);
    let (mut found, mut others, mut missing, mut failure) = (Vec::new(), Vec::new(), Vec::new(), None);
    while let Some((answer, node)) = answers.next().await {
        let DescribeResponse { name: its_name, has_tenant, sagas, effects } = match answer {
            Ok(answer) => answer,
            Err(status) => {
                missing.extend(node.name().map(str::to_owned));
                failure = Some(unavailable(node.name().unwrap_or("a node"), &status));
                continue;
            }
        };
        let (serves, is_alone_in_partition) = match kind {
            NodeFor::Aggregate => (true, true),
            NodeFor::Sagas => (sagas, true),
            NodeFor::Effects => (effects, true),
            NodeFor::Runner => (true, sagas && effects),
            NodeFor::Any | NodeFor::Projection => (true, false),
        };
        if serves && has_tenant && name.is_none_or(|name| *name == its_name) {
            // Then a node of another partition that does not answer makes no difference.
            if name.is_some() || (tenant.is_some() && is_alone_in_partition) {
                return Ok(node);
            }
            found.push((its_name, node));
        } else if serves && has_tenant {
            others.push(its_name);
        }
    }
    // If the node has no replica name, one that does not answer is taken to be of another partition.
    let is_only_one =
        kind == NodeFor::Projection && tenant.is_some() && found.iter().any(|(name, _)| !name.contains('_'));
    if let Some(problem) = failure.filter(|_| found.len() < 2 && !is_only_one) {
        return Err(problem);
    }
    match &found[..] {
        [] if name.is_some() => {
            others.sort();
            let names = if others.is_empty() {
                String::new()
            } else {
                format!("; use one of: {}", others.join(", "))
            };
            let detail = format!("no node with this name serves the request{names}");
            Err(Problem::new(StatusCode::NOT_FOUND, "unknown_node", detail))
        }
        [] => Err(Problem::new(
            StatusCode::NOT_FOUND,
            "tenant_not_placed",
            "no node of this gateway serves the request for this tenant",
        )),
        [(_, node)] if kind != NodeFor::Any => Ok(node.clone()),
        _ => {
            let mut names: Vec<String> = found.iter().map(|(name, _)| name.clone()).collect();
            names.sort_unstable();
            Err(bad_request(
                "node_required",
                format!("choose a node with `{NODE_HEADER}` or --target: {}", names.join(", ")),
            )
            .with_nodes(names, missing))
        }
    }
}

pub(super) async fn forward(
    incoming: &Incoming,
    verb: AdminVerb,
    kind: NodeFor,
    request: Request,
) -> Result<Response, Problem> {
    let (request, body) = request.into_parts();
    let body = input::body(body, BODY_BYTES_MAX, EDITED_BYTES_MAX).await?;
    let requested = context::tenant(&request.headers)?;
    // These parameters name the object. Others could contain anything.
    let pairs = request.uri.query().unwrap_or_default().split('&');
    let named = pairs.filter(|pair| ["key=", "id="].iter().any(|name| pair.starts_with(name)));
    let id = [request.uri.path()].into_iter().chain(named).collect::<Vec<_>>().join(" ");
    let permit =
        incoming.permit(requested.clone(), Action::Admin(verb), Ids { id: Some(&id), command_id: None })?;
    let node = locate(&permit, kind, permit.tenant.as_ref().or(requested.as_ref()), &request.headers).await?;
    let tenant = permit.tenant.as_ref().map(|tenant| (TENANT_HEADER, tenant.as_str().as_bytes()));
    let key = request.headers.get(IDEMPOTENCY_KEY).map(|key| (IDEMPOTENCY_KEY, key.as_bytes()));
    let target = request.uri.path_and_query().map_or("", |target| target.as_str());
    let message = OperateRequest {
        changes: request.method == Method::POST,
        target: target.strip_prefix("/v1").unwrap_or(target).to_owned(),
        headers: tenant
            .into_iter()
            .chain(key)
            .map(|(name, value)| (name.to_owned(), value.to_vec()))
            .collect(),
        body: body.into(),
    };
    let retry = if message.changes { Retry::IfNotSent } else { Retry::Idempotent };
    let answer = node.call("/node.admin.v1.NodeAdmin/Operate", &message, retry, permit.call).await;
    let OperateResponse { status, headers, body } = answer.map_err(|status| no_answer(&status))?;
    let response = Response::builder().status(u16::try_from(status).unwrap_or_default());
    let response = headers.into_iter().fold(response, |response, (name, value)| response.header(name, value));
    response.body(body.into()).map_err(|error| no_answer(&tonic::Status::internal(error.to_string())))
}
