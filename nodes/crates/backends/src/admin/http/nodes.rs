//! The HTTP routes that describe this process. A gateway has the same routes, for all nodes.

use crate::admin::nodes::{NodeSamples, NodeStatus, Nodes, Report};
use axum::Json;
use axum::extract::State;
use cloudlysis_process::probes::Probes;

pub(super) async fn status(State(probes): State<Probes>) -> Json<Nodes<NodeStatus>> {
    Json(Nodes { nodes: vec![NodeStatus::of(&probes)] })
}

pub(super) async fn samples(State(probes): State<Probes>) -> Json<Nodes<NodeSamples>> {
    Json(Nodes { nodes: vec![NodeSamples::of(&probes)] })
}
