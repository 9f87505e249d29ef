//! Whether each node uses the current manifests.
//!
//! For each part of the application, this compares what the nodes that need it have loaded, and what all folders have now. So a node
//! may keep an old version of a part that it does not need, and its folder may lack that part.
//!
//! Limits: texts are compared, so a changed comment counts, and a variable does not. Nodes of earlier releases are left out.

use super::facts::{Facts, Node};
use super::{Finding, Severity};
use cloudlysis_core::manifest::PartFingerprints;
use std::collections::BTreeMap;

/// What a node does with manifests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Gateway,
    Aggregates,
    Views,
    Sagas,
    Effects,
}

struct Part {
    /// Its key in [`PartFingerprints`].
    key: &'static str,
    /// Its name for operators.
    name: &'static str,
    needed_for: &'static [Task],
}

const ALL_TASKS: &[Task] = &[Task::Gateway, Task::Aggregates, Task::Views, Task::Sagas, Task::Effects];

const PARTS: [Part; 10] = [
    Part { key: "access", name: "roles", needed_for: &[Task::Gateway] },
    Part { key: "webhooks", name: "webhooks", needed_for: &[Task::Gateway] },
    Part { key: "aggregates", name: "aggregates", needed_for: &[Task::Aggregates, Task::Gateway] },
    Part { key: "projections", name: "projections", needed_for: &[Task::Views, Task::Gateway] },
    Part { key: "sagas", name: "sagas", needed_for: &[Task::Sagas] },
    Part { key: "schedules", name: "schedules", needed_for: &[Task::Sagas] },
    Part { key: "effects", name: "effects", needed_for: &[Task::Effects] },
    // It has `egress`. The name of the application has another check.
    Part { key: "app", name: "app.yaml", needed_for: &[Task::Effects] },
    Part { key: "definitions", name: "definitions.yaml", needed_for: ALL_TASKS },
    Part { key: "schemas", name: "schemas", needed_for: ALL_TASKS },
];

/// The names of the nodes that have one version of a part.
#[derive(Default)]
struct Users<'f> {
    in_use: Vec<&'f str>,
    in_folder: Vec<&'f str>,
}

pub(super) fn findings(facts: &Facts) -> impl Iterator<Item = Finding> {
    // A node that lacks a deployed version says so itself.
    let has_folders = facts.nodes.iter().all(|node| node.info.application_version == 0);
    PARTS.iter().filter(move |_| has_folders).filter_map(|part| compare(part, &facts.nodes))
}

fn compare(part: &Part, nodes: &[Node]) -> Option<Finding> {
    let versions = versions_of(part, nodes);
    let is_used = versions.values().any(|users| !users.in_use.is_empty());
    if versions.len() < 2 || !is_used {
        return None;
    }

    let descriptions = Vec::from_iter(versions.iter().map(|(version, users)| users.describe(*version)));
    Some(Finding {
        severity: Severity::Warning,
        check: "manifests",
        subject: part.name.to_owned(),
        problem: format!("the nodes have different versions: {}", descriptions.join(", ")),
        advice: "Give all nodes the same folder. Then restart each node that uses another version; a runner can also reload."
            .to_owned(),
    })
}

/// By fingerprint. `None` stands for manifests without this part.
fn versions_of<'f>(part: &Part, nodes: &'f [Node]) -> BTreeMap<Option<&'f String>, Users<'f>> {
    let mut versions: BTreeMap<_, Users<'_>> = BTreeMap::new();
    for node in nodes {
        let is_needed = tasks(node).iter().any(|task| part.needed_for.contains(task));
        if is_needed && let Some(loaded) = loaded(node) {
            versions.entry(loaded.get(part.key)).or_default().in_use.push(&node.name);
        }

        let folder = node.info.manifests.as_ref().and_then(|manifests| manifests.in_folder.as_ref());
        let Some(folder) = folder else { continue };
        let version = folder.parts.get(part.key);
        if is_needed || version.is_some() {
            versions.entry(version).or_default().in_folder.push(&node.name);
        }
    }
    versions
}

/// A standby has none, because it reads its folder when it takes over. Neither has a process with all roles, which deploys its folder.
fn tasks(node: &Node) -> &'static [Task] {
    let mode = node.info.nodes.get("runner").and_then(|runner| runner.mode.as_deref());

    match (node.info.settings["node"].as_str(), mode) {
        (Some("gateway"), _) => &[Task::Gateway],
        (Some("aggregate"), _) => &[Task::Aggregates],
        (Some("projection" | "sink"), _) => &[Task::Views],
        (Some("runner"), Some("saga")) => &[Task::Sagas],
        (Some("runner"), Some("effect")) => &[Task::Effects],
        (Some("runner"), Some(_)) => &[Task::Sagas, Task::Effects],
        _ => &[],
    }
}

/// The manifests with which a node works.
fn loaded(node: &Node) -> Option<&PartFingerprints> {
    let manifests = node.info.manifests.as_ref()?;
    let runner = node.info.nodes.get("runner");
    let Some(runner) = runner else { return Some(&manifests.at_start.parts) };

    // A runner keeps its definitions if those of a reload mean the same, for example after a change of comments.
    match &manifests.in_folder {
        Some(folder) if runner.manifests.as_ref() == Some(&folder.all) => Some(&folder.parts),
        Some(_) | None => runner.manifest_parts.as_ref(),
    }
}

impl Users<'_> {
    fn describe(&self, version: Option<&String>) -> String {
        let version = version.map_or("none", String::as_str);
        let mut only_in_folder = self.in_folder.clone();
        only_in_folder.retain(|name| !self.in_use.contains(name));

        let mut places = Vec::new();
        if !self.in_use.is_empty() {
            places.push(format!("used by {}", self.in_use.join(", ")));
        }
        if !only_in_folder.is_empty() {
            places.push(format!("in the folder of {}", only_in_folder.join(", ")));
        }
        format!("{version} ({})", places.join("; "))
    }
}
