//! Whether the runners with a journal in a stream can fail over.

use super::facts::{Facts, Node};
use super::{Finding, Severity};
use cloudlysis_process::telemetry::exposition;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    facts.nodes.iter().filter_map(without_standby).collect()
}

fn without_standby(node: &Node) -> Option<Finding> {
    let metrics = exposition::all(&node.metrics);
    let standbys = metrics.iter().find(|series| series.name == "journal_standbys")?;

    (standbys.value == 0.0).then(|| Finding {
        severity: Severity::Warning,
        check: "failover",
        subject: node.name.clone(),
        problem: "no standby can take over from it".to_owned(),
        advice: "Start another runner with the same flags. `cloudlysis partition ls` shows the replicas."
            .to_owned(),
    })
}
