//! `GET /v1/admin/nodes` and its samples: the reports of the gateway and of all nodes behind it.
//!
//! A node that does not answer within [`RESPOND_WITHIN`] is in the list too, with the error.

use super::admission::{Ids, Incoming, Permit};
use super::input::{self, bad_request};
use super::partitions::FAN_OUT_MAX;
use axum::Json;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::admin::http::BODY_BYTES_MAX;
use cloudlysis_backends::admin::messages::versions::{NodeVersion, NodeVersionBody};
use cloudlysis_backends::admin::nodes::{Nodes, Report};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_backends::upstream::{Call, Retry, Upstream};
use cloudlysis_core::access::{Action, AdminVerb};
use cloudlysis_io_nats::versions::VERSION_BYTES_MAX;
use cloudlysis_process::probes::Probes;
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::node::{OperateRequest, OperateResponse};
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const RESPOND_WITHIN: Duration = Duration::from_secs(3);
/// The same if a node must compile an application. One that is only slow must not be left unchecked.
const CHECK_WITHIN: Duration = Duration::from_secs(10);
const EARLIER_RELEASE: &str =
    "it is of an earlier release, which cannot follow a deployment: upgrade it first";

/// Asks a node for its report. If that fails, the result is one report that contains the error.
async fn ask<R: Report + DeserializeOwned>(node: Upstream, call: Call<'_>) -> Vec<R> {
    let request = OperateRequest { target: R::OPERATION.route().to_owned(), ..OperateRequest::default() };
    // A node that is slow to report must not open the circuit for commands and queries.
    let call =
        Call { deadline: call.deadline.min(Instant::now() + RESPOND_WITHIN), is_shortened: true, ..call };

    let error = match node.call("/node.admin.v1.NodeAdmin/Operate", &request, Retry::IfNotSent, call).await {
        Ok(OperateResponse { status: 200, body, .. }) => match serde_json::from_slice(&body) {
            Ok(Nodes { nodes }) => return nodes,
            Err(error) => format!("its response cannot be read: {error}"),
        },
        Ok(OperateResponse { status, .. }) => {
            format!("it responds with status {status}; it may be of an earlier release")
        }
        Err(status) => format!("no response: {}", status.message()),
    };
    vec![R::missing(node.name().unwrap_or_default().to_owned(), error)]
}

/// Answers with the report `R` of this process, followed by those of the nodes in other processes.
pub(super) async fn list<R>(permit: &Permit<'_>, probes: &Probes) -> Response
where
    R: Report + Serialize + DeserializeOwned,
{
    let others = other_processes(permit);
    let responses = stream::iter(others).map(|node| ask::<R>(node, permit.call)).buffered(FAN_OUT_MAX);
    let mut nodes = vec![R::of(probes)];
    nodes.extend(responses.concat().await);
    Json(Nodes { nodes }).into_response()
}

fn other_processes(permit: &Permit<'_>) -> Vec<Upstream> {
    let nodes = permit.nodes();
    let mut others =
        [nodes.aggregate.each_address(), nodes.projections.each_address(), nodes.runners.each_address()]
            .concat();

    // The report of a process includes all nodes in it.
    let mut processes = BTreeSet::new();
    others.retain(|node| node.process().is_some_and(|process| processes.insert(process)));
    others
}

/// Responds with the version that each process runs, and whether it can run the application in the request.
pub(super) async fn versions(
    incoming: &Incoming,
    right: AdminVerb,
    probes: &Probes,
    request: Request,
) -> Result<Response, Problem> {
    let ids = Ids { id: Some(Operation::PlanNodes.route()), command_id: None };
    let permit = incoming.permit(None, Action::Admin(right), ids)?;
    let body = input::body(incoming.caller(), request.into_body(), BODY_BYTES_MAX, VERSION_BYTES_MAX).await?;
    let parsed: NodeVersionBody =
        serde_json::from_slice(&body).map_err(|error| bad_request("invalid_body", error.to_string()))?;

    let target = Operation::PlanNodes.route().to_owned();
    let request = OperateRequest { changes: true, target, body: body.to_vec(), ..OperateRequest::default() };
    let within = if parsed.app.is_some() { CHECK_WITHIN } else { RESPOND_WITHIN };
    let others = stream::iter(other_processes(&permit))
        .map(|node| ask_for_version(node, &request, permit.call, within));

    let mut nodes = vec![NodeVersion::of(probes, permit.versions(), parsed).await];
    nodes.extend(others.buffered(FAN_OUT_MAX).concat().await);
    Ok(Json(Nodes { nodes }).into_response())
}

async fn ask_for_version(
    node: Upstream,
    request: &OperateRequest,
    call: Call<'_>,
    within: Duration,
) -> Vec<NodeVersion> {
    let call = Call { deadline: call.deadline.min(Instant::now() + within), is_shortened: true, ..call };
    let response = node.call("/node.admin.v1.NodeAdmin/Operate", request, Retry::IfNotSent, call).await;

    let problem = match response {
        Ok(OperateResponse { body, .. }) => match serde_json::from_slice(&body) {
            Ok(Nodes { nodes }) => return nodes,
            Err(_) => Some(EARLIER_RELEASE.to_owned()),
        },
        Err(status) if status.code() == tonic::Code::Unimplemented => Some(EARLIER_RELEASE.to_owned()),
        Err(_) => None,
    };
    let name = node.process().or_else(|| node.name().map(str::to_owned)).unwrap_or_default();
    vec![NodeVersion { name, url: None, version: None, is_ready: false, problem }]
}
