//! `cloudlysis doctor`: examines a running installation, and lists its problems in the order in which to repair them.
//!
//! ```text
//! named nodes ─► the nodes behind their gateways ─► the broker ─► facts ─► checks ─► findings
//! ```
//!
//! It changes nothing. The token goes only to the named nodes; the others answer without one, except for the check of
//! their stores.

mod capacity;
mod checks;
mod facts;
mod failover;
mod gauges;
mod manifests;
mod parts;
mod sagas;
mod servers;
mod stores;
#[cfg(test)]
mod tests;

use super::{VerbError, print};
use crate::cli::DoctorArguments;
use serde::Serialize;
use serde_json::json;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Severity {
    /// Work has stopped, or data is in danger.
    Error,
    Warning,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Finding {
    severity: Severity,
    /// A stable name for programs.
    check: &'static str,
    /// A node, a stream or a consumer.
    subject: String,
    problem: String,
    advice: String,
}

pub(super) async fn run(arguments: DoctorArguments) -> Result<(), VerbError> {
    let facts = facts::collect(&arguments).await?;
    let mut findings = checks::all(&facts);
    if arguments.stores {
        findings.extend(stores::check(&facts.nodes).await);
        findings.sort_by_key(|finding| finding.severity);
    }

    let errors = findings.iter().filter(|finding| finding.severity == Severity::Error).count();
    let nodes: Vec<&str> = facts.nodes.iter().map(|node| node.name.as_str()).collect();
    let capacity = capacity::all(&facts);

    if arguments.json {
        print(
            &json!({ "ok": errors == 0, "nodes": nodes, "findings": findings, "capacity": capacity })
                .to_string(),
        );
    } else {
        for (number, Finding { severity, subject, problem, advice, .. }) in (1..).zip(&findings) {
            let severity = match severity {
                Severity::Error => "error",
                Severity::Warning => "warning",
            };
            print(&format!("{number:2}. {severity}: {subject}: {problem}"));
            print(&format!("    {advice}"));
        }

        capacity.iter().for_each(|capacity| print(&capacity.to_string()));

        let (streams, consumers) =
            facts.broker.as_ref().map_or((0, 0), |broker| (broker.streams.len(), broker.consumers.len()));
        print(&format!(
            "examined {} node(s), {streams} stream(s) and {consumers} consumer(s): {errors} error(s), {} warning(s)",
            nodes.len(),
            findings.len() - errors
        ));
    }
    if errors == 0 { Ok(()) } else { Err(VerbError::Reported) }
}
