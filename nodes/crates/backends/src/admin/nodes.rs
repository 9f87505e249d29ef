//! What a process reports about itself to operators: its probes in one response, and its figures of the last hour.

use super::verbs::Operation;
use cloudlysis_process::probes::Probes;
use cloudlysis_process::telemetry::exposition::{self, Series};
use cloudlysis_process::telemetry::samples::Sample;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Nodes<N = NodeStatus> {
    pub nodes: Vec<N>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// The name for `--target`. For a node that does not answer, its place in the gateway's settings.
    pub name: String,
    /// These five fields are those of `/ready`.
    pub ready: bool,
    pub reasons: Vec<String>,
    pub warnings: Vec<String>,
    pub catching_up: Vec<String>,
    pub uptime_s: Option<u64>,
    /// The body of `/info`.
    pub info: Value,
    /// The gauges of `/metrics`.
    pub gauges: Vec<Series>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeSamples {
    pub name: String,
    /// Oldest first.
    pub samples: Vec<Sample>,
    /// Why the node has sent no samples.
    pub error: Option<String>,
}

/// A report of one node.
pub trait Report {
    /// The operation with which a node returns it.
    const OPERATION: Operation;

    fn of(probes: &Probes) -> Self;

    /// The report for a node that has not answered.
    fn missing(name: String, error: String) -> Self;
}

impl Report for NodeStatus {
    const OPERATION: Operation = Operation::NodeList;

    fn of(probes: &Probes) -> Self {
        Self {
            name: probes.name(),
            info: probes.info(),
            gauges: exposition::gauges(&probes.metrics_text()),
            ..serde_json::from_value(probes.readiness()).unwrap_or_default()
        }
    }

    fn missing(name: String, error: String) -> Self {
        Self { name, reasons: vec![error], ..Self::default() }
    }
}

impl Report for NodeSamples {
    const OPERATION: Operation = Operation::NodeSamples;

    fn of(probes: &Probes) -> Self {
        Self { name: probes.name(), samples: probes.samples(), error: None }
    }

    fn missing(name: String, error: String) -> Self {
        Self { name, samples: Vec::new(), error: Some(error) }
    }
}
