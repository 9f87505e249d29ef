//! `GET /v1/admin/nodes` and its samples: the reports of the gateway and of all nodes behind it.
//!
//! A node that does not answer within [`RESPOND_WITHIN`] is in the list too, with the error.

use super::admission::Permit;
use super::partitions::FAN_OUT_MAX;
use axum::Json;
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::admin::nodes::{Nodes, Report};
use cloudlysis_backends::upstream::{Call, Retry, Upstream};
use cloudlysis_process::probes::Probes;
use cloudlysis_proto::node::{OperateRequest, OperateResponse};
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const RESPOND_WITHIN: Duration = Duration::from_secs(3);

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
    let nodes = permit.nodes();
    let mut others =
        [nodes.aggregate.each_address(), nodes.projections.each_address(), nodes.runners.each_address()]
            .concat();
    // The report of a process includes all nodes in it.
    let mut processes = BTreeSet::new();
    others.retain(|node| node.process().is_some_and(|process| processes.insert(process)));

    let responses = stream::iter(others).map(|node| ask::<R>(node, permit.call)).buffered(FAN_OUT_MAX);
    let mut nodes = vec![R::of(probes)];
    nodes.extend(responses.concat().await);
    Json(Nodes { nodes }).into_response()
}
