//! The HTTP routes that describe this process. A gateway has the same routes, for all nodes.

use super::request::Request;
use crate::admin::nodes::{NodeSamples, NodeStatus, Nodes, Report};
use axum::Json;
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::probes::Probes;

pub(super) async fn status(probes: Probes, _: Request) -> Result<Json<Nodes<NodeStatus>>, AdminError> {
    Ok(Json(Nodes { nodes: vec![NodeStatus::of(&probes)] }))
}

pub(super) async fn samples(probes: Probes, _: Request) -> Result<Json<Nodes<NodeSamples>>, AdminError> {
    Ok(Json(Nodes { nodes: vec![NodeSamples::of(&probes)] }))
}
