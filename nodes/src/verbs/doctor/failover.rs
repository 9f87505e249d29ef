//! Whether the runners with a journal in a stream can fail over.

use super::checks::disagreement;
use super::facts::{Facts, Node};
use super::servers::{SYNC, Server};
use super::{Finding, Severity};
use crate::verbs::partition::Listed;
use crate::verbs::partition::gaps::Gap;
use cloudlysis_core::journal::presence::Role;
use cloudlysis_io_nats::journal::partition_of;

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::from_iter(different_manifests(facts));
    for (address, server) in &facts.monitors {
        let has_journals = facts.broker.as_ref().is_ok_and(|broker| !broker.journals.is_empty());
        findings.extend(of_server(&format!("NATS server at {address}"), server, has_journals));
    }

    let Ok(broker) = &facts.broker else { return findings };
    findings.extend(broker.journals.iter().flat_map(|journal| of_journal(facts, journal)));
    findings.extend(
        broker.gaps.iter().map(|gap| finding(Severity::Error, "partitions", &gap.to_string(), Gap::ADVICE)),
    );

    if !broker.journals.is_empty() && facts.monitors.is_empty() && !facts.has_built_in_server() {
        let problem = "the servers may not sync, and then a power loss can take the end of a journal";
        findings.push(finding(
            Severity::Warning,
            "broker",
            problem,
            &format!("{SYNC} `setup` does. To check it, use --monitor with the `http_port` of each server."),
        ));
    }
    findings
}

fn of_server(subject: &str, server: &Result<Server, String>, has_journals: bool) -> Vec<Finding> {
    let error = |problem: &str, advice| finding(Severity::Error, subject, problem, advice);
    let warning = |problem: &str, advice| finding(Severity::Warning, subject, problem, advice);
    let server = match server {
        Ok(server) => server,
        Err(why) => {
            return vec![warning(
                &format!("it was not examined: {why}"),
                "Name its `http_port` in --monitor.",
            )];
        }
    };

    let of_storage = match server.syncs {
        Some(true) => None,
        Some(false) if has_journals => {
            Some(error("it does not sync, so a power loss can take the end of a journal", SYNC))
        }
        Some(false) => Some(warning("it does not sync every message", SYNC)),
        None => Some(error(
            "its JetStream is off",
            "If its disk was full, free some space, and then restart the NATS server.",
        )),
    };
    let advice = "Give each server its first `server_name`, and remove the other name: see \"Replace a machine\" in docs/operations/failover.md.";
    let of_cluster = server.surplus_voters().map(|problem| error(&problem, advice));
    of_storage.into_iter().chain(of_cluster).collect()
}

fn finding(severity: Severity, subject: &str, problem: &str, advice: &str) -> Finding {
    Finding {
        severity,
        check: "failover",
        subject: subject.to_owned(),
        problem: problem.to_owned(),
        advice: advice.to_owned(),
    }
}

fn different_manifests(facts: &Facts) -> Option<Finding> {
    // Runners follow a deployment by themselves, and one that lacks the version says so.
    if facts.nodes.iter().any(|node| node.info.application_version > 0) {
        return None;
    }

    let fingerprints =
        |node: &Node| Vec::from_iter(node.info.runner_manifests().into_iter().map(str::to_owned));
    let problem = format!("they have different manifests: {}", disagreement(facts, fingerprints)?);
    let advice =
        "Give all the same folder, and run `cloudlysis node reload` at each runner that owns a partition.";
    Some(finding(Severity::Warning, "runners", &problem, advice))
}

fn of_journal(facts: &Facts, journal: &Listed) -> Vec<Finding> {
    let subject = format!("journal {}", journal.info.config.name);
    let with_role = |role| journal.replicas.iter().filter(move |replica| replica.role == role);
    let mut findings = Vec::new();
    let mut add =
        |severity, problem: &str, advice| findings.push(finding(severity, &subject, problem, advice));

    for replica in with_role(Role::Halted) {
        let problem = format!("it contradicts the store of the runner {}", replica.name.escape_debug());
        add(Severity::Error, &problem, "See /ready of that runner, and docs/operations/recovery.md.");
    }

    let parent = partition_of(&journal.info).splits_from();
    if let Some(parent) = parent {
        let problem =
            format!("its split from partition {parent} is unfinished, so the journal of that one only grows");
        add(
            Severity::Warning,
            &problem,
            "Wait for it. It needs a ready parent, and runners of this release.",
        );
    }

    let has_begun = parent.is_none() || journal.info.state.last_seq > 0;
    if has_begun && journal.owner().is_none() {
        add(
            Severity::Error,
            "no runner owns it, so its sagas stand still",
            "Start a runner, or see /ready of those that run.",
        );
    } else if has_begun && with_role(Role::Standby).next().is_none() && !facts.has_built_in_server() {
        add(Severity::Warning, "no standby can take over", "Start another runner with the same flags.");
    }
    findings
}
