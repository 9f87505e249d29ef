//! The HTTP routes that describe this process. A gateway has the same routes, for all nodes.

use crate::admin::nodes::{NodeSamples, NodeStatus, Nodes, Report};
use crate::probes::Probes;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};

pub fn router(probes: Probes) -> Router {
    let status = async |State(probes): State<Probes>| Json(Nodes { nodes: vec![NodeStatus::of(&probes)] });
    let samples = async |State(probes): State<Probes>| Json(Nodes { nodes: vec![NodeSamples::of(&probes)] });
    Router::new()
        .route("/admin/nodes", get(status))
        .route("/admin/nodes/samples", get(samples))
        .with_state(probes)
}
