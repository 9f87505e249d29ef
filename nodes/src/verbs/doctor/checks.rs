//! Turns facts into findings. Errors come first. Among equals, causes come before their consequences.

use super::Finding;
use super::Severity::{self, Error, Warning};
use super::facts::{BrokerProblem, ClockOffset, Facts, Node, Stream, StreamState};
use super::gauges::GAUGES;
use cloudlysis_core::placement::Placement;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::{
    APPLICATION_METADATA, OWNER_METADATA, PlatformStream, RESTORING_METADATA, StreamCapacity, validate,
    validate_mirror,
};
use cloudlysis_core::{CollectTree, Wall};
use cloudlysis_io_nats::links::Receivers;
use cloudlysis_io_nats::mirrors::DIFFERS as MIRROR_DIFFERS;
use cloudlysis_process::host::{Disk, Expiry};
use cloudlysis_process::status::is_halt_reason;
use cloudlysis_process::stream_usage::REPLICA_SILENCE_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

const DAY_MS: u64 = 86_400_000;
const CERTIFICATE_WARNING_MS: u64 = 21 * DAY_MS;
const SKEW_WARNING_MS: i64 = 1_000;
/// Tokens are refused from here on.
const SKEW_ERROR_MS: i64 = 60_000;
const FREE_BYTES_ERROR: u64 = 64 << 20;
const PENDING_WARNING: u64 = 10_000;

#[derive(Default)]
struct Findings {
    all: Vec<Finding>,
    check: &'static str,
}

impl Findings {
    fn add(
        &mut self,
        severity: Severity,
        subject: impl Display,
        problem: impl Display,
        advice: impl Display,
    ) {
        self.all.push(Finding {
            severity,
            check: self.check,
            subject: subject.to_string(),
            problem: problem.to_string(),
            advice: advice.to_string(),
        });
    }
}

type Check = fn(&Facts, &mut Findings);

pub(super) fn all(facts: &Facts) -> Vec<Finding> {
    let checks: [(&str, Check); 13] = [
        ("copies", copies),
        ("broker", broker),
        ("links", links),
        ("streams", streams),
        ("disk", disks),
        ("certificates", certificates),
        ("clocks", clocks),
        ("nodes", nodes),
        ("placement", placement),
        ("consumers", consumers),
        ("backlog", backlog),
        ("versions", versions),
        ("settings", settings),
    ];

    let mut findings = Findings::default();
    for (name, check) in checks {
        findings.check = name;
        check(facts, &mut findings);
    }
    findings.all.extend(super::sagas::findings(facts));
    findings.all.extend(super::capacity::findings(facts));
    findings.all.extend(super::manifests::findings(facts));
    findings.all.extend(super::failover::findings(facts));
    findings.all.sort_by_key(|finding| finding.severity);
    findings.all
}

/// If the nodes differ in a value that all should share, lists the values with their nodes: `1.0 (a and 2 more), 1.1 (b)`.
pub(super) fn disagreement<V: IntoIterator<Item = String>>(
    facts: &Facts,
    values: impl Fn(&Node) -> V,
) -> Option<String> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in facts.nodes.iter().filter(|node| !node.info.starting) {
        for value in values(node) {
            groups.entry(value).or_default().push(&node.name);
        }
    }

    let describe = |(value, nodes): (&String, &Vec<&str>)| match nodes.len() {
        1 => format!("{value} ({})", nodes[0]),
        count => format!("{value} ({} and {} more)", nodes[0], count - 1),
    };
    (groups.len() > 1).then(|| groups.iter().map(describe).collect::<Vec<_>>().join(", "))
}

/// Finds runners that use copies of the same data directory.
fn copies(facts: &Facts, out: &mut Findings) {
    let mut owners = BTreeMap::new();
    // Only nodes that identify their process: two addresses can lead to the same one.
    for node in facts.nodes.iter().filter(|node| node.info.host.is_some()) {
        // The replicas of a journal in a stream have one store id, and the journal lets only one of them work.
        let Some(runner) = node.info.nodes.get("runner").filter(|_| !node.info.has_journal_in_stream())
        else {
            continue;
        };
        if let Some(other) = owners.insert(&runner.store, &node.name) {
            let problem =
                format!("it has a copy of the data directory of {other}, so both call the services");
            out.add(Error, &node.name, problem, "Stop one of them at once.");
        }
    }
}

fn broker(facts: &Facts, out: &mut Findings) {
    match &facts.broker {
        Ok(_) => {}
        Err(BrokerProblem::UnknownAddress) => {
            out.add(
                Warning,
                "broker",
                "streams and consumers were not examined",
                "Add --broker, with credentials.",
            );
        }
        Err(BrokerProblem::Failed(error)) => {
            out.add(Error, "broker", error, "Start the NATS server, or correct --broker.")
        }
    }
}

/// Finds another installation that receives the messages of this one.
fn links(facts: &Facts, out: &mut Findings) {
    let Ok(broker) = &facts.broker else { return };
    let has = |wanted: Receivers| broker.receivers.contains(&wanted);

    if has(Receivers::Several) {
        let problem = "another installation receives the messages of this one, and carries out its work too";
        let advice = "Use separate NATS accounts, or add `tenant.>` to `deny_imports` and `deny_exports` of the leaf link.";
        out.add(Error, "broker", problem, advice);
    } else if has(Receivers::Unknown) {
        let advice = "Allow this NATS user to publish to `tenant._.*.link_probe`.";
        out.add(Warning, "broker", "links to other installations were not examined", advice);
    }
}

fn streams(facts: &Facts, out: &mut Findings) {
    // `dev`, and `serve all` on one machine, need no replicas.
    let is_one_machine =
        facts.nodes.iter().any(|node| node.info.nodes.len() > 1 && !node.info.has_journal_in_stream());
    let mut single = Vec::new();
    for Stream { kind, name, state } in facts.broker.iter().flat_map(|broker| &broker.streams) {
        let subject = &format!("stream {name}");
        match state {
            StreamState::Found(info) => {
                stream_configuration(facts, *kind, info, subject, out);
                stream_replicas(info, subject, out);
                if *kind == PlatformStream::AggregateEvents
                    && facts.broker.as_ref().is_ok_and(|broker| broker.mirror_differs)
                {
                    out.add(
                        Error,
                        subject,
                        MIRROR_DIFFERS,
                        "Make space, and run `cloudlysis stream mirror --replace`.",
                    );
                }
                if info.config.num_replicas < 3 && !is_one_machine {
                    single.push(kind.name());
                }
            }
            StreamState::Missing => {
                let advice =
                    "Restore it from a backup. In a new installation, start one node with --bootstrap.";
                out.add(Error, subject, "it does not exist", advice);
            }
            StreamState::Unavailable(reason) => {
                let advice = "Check that most of its NATS servers run and reach each other. If they do, check that this user may \
                     use the JetStream API.";
                out.add(Error, subject, format!("it is not available: {reason}"), advice);
            }
        }
    }

    let journals =
        facts.broker.iter().flat_map(|broker| &broker.journals).map(|journal| &journal.info.config);
    single.extend(journals.filter(|config| config.num_replicas < 3).map(|config| config.name.as_str()));
    if !single.is_empty() && !facts.has_built_in_server() {
        let problem = format!(
            "fewer than 3 replicas of {}: the loss of one NATS server stops all work",
            single.join(", ")
        );
        out.add(
            Warning,
            "streams",
            problem,
            "Run three NATS servers, then `nats stream edit STREAM --replicas 3 --compression none` for each stream and bucket.",
        );
    }
}

/// Finds wrong settings of a stream, an unfinished restore, and a node that runs another application than its owner.
fn stream_configuration(
    facts: &Facts,
    kind: PlatformStream,
    info: &StreamInfo,
    subject: &str,
    out: &mut Findings,
) {
    // The aggregate nodes and runners behind the gateway of a second region use the streams of the first.
    let check = if info.config.mirror.is_some() { validate_mirror } else { validate };
    if let Err(mismatches) = check(&kind.policy(StreamCapacity::DEVELOPMENT), &info.config) {
        for mismatch in mismatches {
            out.add(
                Error,
                subject,
                mismatch,
                "Correct it with `nats stream edit`; no node starts until then.",
            );
        }
    }

    if info.config.metadata.contains_key(RESTORING_METADATA) {
        out.add(
            Error,
            subject,
            "its restore has not finished",
            "Wait for `cloudlysis restore`, or repeat it.",
        );
    }

    let Some(owner) = info.config.metadata.get(APPLICATION_METADATA) else { return };
    let is_foreign = |node: &&Node| !node.info.starting && node.info.application != *owner;
    if let Some(node) = facts.nodes.iter().find(is_foreign) {
        let problem = format!("it belongs to `{owner}`, but {} runs `{}`", node.name, node.info.application);
        out.add(Error, subject, problem, "Check --broker, and the manifests of that node.");
    }
}

fn stream_replicas(info: &StreamInfo, subject: &str, out: &mut Findings) {
    for replica in info.cluster.iter().flat_map(|cluster| &cluster.replicas) {
        let problem = if replica.is_away(REPLICA_SILENCE_MAX) {
            "is offline".to_owned()
        } else if !replica.current && replica.lag > PENDING_WARNING {
            format!("is {} messages behind", replica.lag)
        } else {
            continue;
        };
        let advice = "Repair this server before you stop another one.";
        out.add(Warning, subject, format!("its replica on {} {problem}", replica.name), advice);
    }
}

fn disks(facts: &Facts, out: &mut Findings) {
    for node in &facts.nodes {
        let Some(Disk { free_bytes, total_bytes }) = node.info.host.as_ref().and_then(|host| host.disk)
        else {
            continue;
        };
        // On a large disk, the check `capacity` warns in time.
        let enough_bytes = (total_bytes / 10).min(64 << 30);
        let severity = if free_bytes < FREE_BYTES_ERROR {
            Error
        } else if free_bytes < enough_bytes {
            Warning
        } else {
            continue;
        };

        let problem = format!("its disk has only {} of {} MiB free", free_bytes >> 20, total_bytes >> 20);
        out.add(
            severity,
            &node.name,
            problem,
            "Enlarge the disk. The node stops its work while the disk is full.",
        );
    }
}

fn certificates(facts: &Facts, out: &mut Findings) {
    for node in &facts.nodes {
        for Expiry { setting, not_after } in node.info.host.iter().flat_map(|host| &host.certificates) {
            // The time that remains is zero if the end is in the past.
            let (severity, verb) = match Wall::of_rfc3339(not_after).map(|end| end.ms_since(facts.now)) {
                Some(0) => (Error, "expired"),
                Some(..CERTIFICATE_WARNING_MS) => (Warning, "expires"),
                Some(_) | None => continue,
            };
            let problem = format!("the certificate in `{setting}` {verb} at {not_after}");
            out.add(
                severity,
                &node.name,
                problem,
                "Replace the file. New connections use it without a restart.",
            );
        }
    }
}

/// Reports the two clocks that differ most. Each offset is a range, so only the difference that is certain counts.
fn clocks(facts: &Facts, out: &mut Findings) {
    let of_nodes = facts.nodes.iter().filter_map(|node| Some((node.name.as_str(), node.clock?)));
    let all: Vec<(&str, ClockOffset)> = of_nodes
        .chain(facts.broker.iter().filter_map(|broker| Some(("the broker", broker.clock?))))
        .collect();

    let Some((ahead, fast)) = all.iter().max_by_key(|(_, clock)| clock.at_least) else { return };
    let Some((behind, slow)) = all.iter().min_by_key(|(_, clock)| clock.at_most) else { return };
    let skew_ms = fast.at_least - slow.at_most;
    if skew_ms > SKEW_WARNING_MS {
        let problem = format!("its clock is {:.1} s ahead of {behind}", skew_ms as f64 / 1e3);
        let advice = "Synchronise all machines with NTP. Timers, schedules and tokens depend on the clocks.";
        out.add(if skew_ms > SKEW_ERROR_MS { Error } else { Warning }, ahead, problem, advice);
    }
}

fn nodes(facts: &Facts, out: &mut Findings) {
    for (address, reason) in &facts.silent {
        let advice = "If it runs, its /ready says what it waits for. Otherwise start it, or run this command where it can be reached.";
        out.add(Error, format!("node at {address}"), format!("it does not respond: {reason}"), advice);
    }

    // All nodes repeat the warnings about streams, so each warning is reported once.
    let mut warnings = BTreeSet::new();
    // Gateways come last, because they are not ready if other nodes are not.
    let (gateways, others): (Vec<&Node>, Vec<&Node>) =
        facts.nodes.iter().partition(|node| node.info.nodes.is_empty());
    for node in others.into_iter().chain(gateways) {
        let reasons = node.readiness.reasons.join("; ");
        if node.readiness.reasons.iter().any(|reason| is_halt_reason(reason)) {
            out.add(
                Error,
                &node.name,
                reasons,
                "A restart does not help. Find this message in docs/operations/recovery.md.",
            );
        } else if !reasons.is_empty() {
            let advice = "docs/operations/repair.md explains each reason.";
            out.add(Error, &node.name, format!("it is not ready: {reasons}"), advice);
        }
        for warning in &node.readiness.warnings {
            let is_new = warnings.insert(warning);
            if is_new {
                out.add(Warning, &node.name, warning, "See docs/operations/repair.md.");
            }
        }
        for part in &node.readiness.catching_up {
            out.add(Warning, &node.name, part, "`cloudlysis view ls` shows the progress.");
        }
    }
}

/// Checks that the nodes agree on the placement, and that each partition with tenants has all its nodes.
fn placement(facts: &Facts, out: &mut Findings) {
    // Runners that share their partitions need no placement, also if the projection nodes have one.
    let setting = |node: &Node| {
        let placement = node.info.setting("placement").as_str()?;
        let is_by_hash =
            placement.starts_with("hash:") || (placement == "all" && node.info.has_journal_in_stream());
        (!is_by_hash).then(|| placement.to_owned())
    };
    if let Some(values) = disagreement(facts, setting) {
        let advice = "Give all runners and projection nodes the same --placement.";
        return out.add(Error, "placement", format!("the nodes have different settings: {values}"), advice);
    }

    // If we do not know all nodes, one that seems to be missing may only be unknown to us.
    let says_all = |node: &Node| !node.info.starting;
    let knows_all_nodes = facts.has_gateway && facts.silent.is_empty() && facts.nodes.iter().all(says_all);
    if !knows_all_nodes {
        return;
    }

    if let Some(part) = super::parts::missing(facts) {
        let advice = format!(
            "Start one with --placement hash:{part}, and add its address to --projection of the gateways."
        );
        out.add(Error, format!("part {part}"), "its tenants have no projection node", advice);
    }

    let partitions = partitions_with_tenants(facts, facts.nodes.iter().find_map(setting).as_deref());

    for partition in partitions {
        // A runner does a job unless its mode is only the other job. A projection node has no mode, so `-` excludes none.
        for (kind, excluded_mode, what) in [
            ("projection", "-", "projection node"),
            ("runner", "effect", "runner for sagas"),
            ("runner", "saga", "runner for effects"),
        ] {
            let mut stores = facts.nodes.iter().filter_map(|node| node.info.nodes.get(kind));
            let is_served = stores
                .any(|store| store.partition == partition && store.mode.as_deref() != Some(excluded_mode));

            // Runners with journals in streams change their roles, and the journals show their owners.
            if !is_served && (kind != "runner" || !facts.has_journals()) {
                let advice = format!(
                    "Start one with --partition {partition}, and add its address to --{kind} of the gateways."
                );
                out.add(
                    Error,
                    format!("partition {partition}"),
                    format!("it has tenants, but no {what}"),
                    advice,
                );
            }
        }
    }
}

/// The partitions that have tenants. `setting` is the value of `placement`. Empty if the placement cannot be read.
fn partitions_with_tenants(facts: &Facts, setting: Option<&str>) -> BTreeSet<u32> {
    let placement = match setting {
        None | Some("all") => return [0].collect_tree(),
        Some("bucket") => facts.broker.as_ref().ok().and_then(|broker| broker.placement.clone()),
        Some(list) => Placement::parse(list).ok(),
    };
    placement.iter().flat_map(Placement::iter).map(|(_, partition)| partition).collect_tree()
}

/// Finds consumers that are paused, that no node reads, or that are far behind.
fn consumers(facts: &Facts, out: &mut Findings) {
    let stores: BTreeSet<&String> =
        facts.nodes.iter().flat_map(|node| node.info.stores()).map(|(_, store)| &store.store).collect_tree();
    for consumer in facts.broker.iter().flat_map(|broker| &broker.consumers) {
        let subject = format!("consumer {}", consumer.name);
        let pending = consumer.num_pending;
        let is_known =
            consumer.config.metadata.get(OWNER_METADATA).is_some_and(|owner| stores.contains(owner));

        // A consumer counts as unread only if nobody pulls from it, and no silent node could be its owner.
        if consumer.paused {
            out.add(Error, subject, "it is paused", "Resume it with `nats consumer resume`.");
        } else if !is_known && consumer.num_waiting == 0 && facts.silent.is_empty() {
            let advice = match facts.unready_node_for(&consumer.name) {
                Some(node) => format!("Its node runs, but is not ready. First solve the error of {}.", node.name),
                None if consumer.config.inactive_threshold_ns > 0 => {
                    "Start its node. If its data directory was lost, NATS removes the consumer after two minutes."
                        .to_owned()
                }
                None => "Start its node. If you have removed that projection node, use `cloudlysis member retire`."
                    .to_owned(),
            };
            out.add(Warning, subject, format!("no node reads it; {pending} message(s) wait"), advice);
        } else if pending > PENDING_WARNING {
            out.add(
                Warning,
                subject,
                format!("{pending} messages wait"),
                "If the number grows, see docs/operations/sizing.md.",
            );
        }
    }
}

/// Reports the gauges of [`GAUGES`] that are above their limits.
fn backlog(facts: &Facts, out: &mut Findings) {
    for (gauge, limit, problem, advice) in GAUGES {
        for node in &facts.nodes {
            let mut highest = BTreeMap::<Option<&String>, f64>::new();
            for series in node.gauges.iter().filter(|series| series.name == gauge && series.value > limit) {
                let value = highest.entry(series.labels.get("partition")).or_default();
                *value = value.max(series.value);
            }

            for (partition, value) in highest {
                let subject = partition.map_or_else(
                    || node.name.clone(),
                    |number| format!("partition {number} of {}", node.name),
                );
                out.add(Warning, &subject, problem.replace("{}", &format!("{value:.0}")), advice);
            }
        }
    }
}

fn versions(facts: &Facts, out: &mut Findings) {
    let release = |node: &Node| {
        let commit = node.info.commit.as_deref().unwrap_or_default();
        Some(format!("{} {commit}", node.info.version).trim().to_owned())
    };
    if let Some(values) = disagreement(facts, release) {
        out.add(
            Warning,
            "nodes",
            format!("they run different releases: {values}"),
            "Finish the upgrade: docs/operations/upgrade.md.",
        );
    }

    if let Some(values) =
        disagreement(facts, |node| node.info.time_zones["version"].as_str().map(str::to_owned))
    {
        out.add(
            Warning,
            "nodes",
            format!("they have different time zone rules: {values}"),
            "Give all of them the same release and --time-zones.",
        );
    }
}

fn settings(facts: &Facts, out: &mut Findings) {
    for node in &facts.nodes {
        if node.info.setting("adopt") == true {
            out.add(
                Warning,
                &node.name,
                "it runs with --adopt, and does not notice lost messages",
                "Restart it without --adopt.",
            );
        }
        if node.info.setting("allow_unauthenticated") == true || node.info.setting("access.mode") == "report"
        {
            out.add(
                Warning,
                &node.name,
                "it accepts callers without credentials",
                "Switch the rules on: docs/reference/access.md.",
            );
        }
    }
}
