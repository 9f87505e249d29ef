//! The response of `/info`: what a process runs at the time of the request.

use crate::launch::Launch;
use crate::node::Node;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{self, App, PartFingerprints};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::names::Names;
use cloudlysis_process::application::read_manifests;
use cloudlysis_process::host::Host;
use cloudlysis_process::probes::Info;
use cloudlysis_process::settings::{Key, Settings};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The manifests of a process. A runner can reload them, so its own part of `/info` says which it uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ManifestsInfo {
    pub at_start: Fingerprints,
    /// What its folder has now. `None` if that cannot be read.
    pub in_folder: Option<Fingerprints>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fingerprints {
    pub all: String,
    pub parts: PartFingerprints,
}

/// Returns a function that builds the body of `/info`.
/// A gateway has no `names`.
pub(crate) fn of(
    versions: &Versions,
    nodes: &[&Node],
    launch: &Launch,
    settings: &Settings,
    host: Host,
    names: Option<&Names>,
) -> Info {
    let jetstream = names.map(jetstream);
    let time_zones = launch.time_zones.to_json();
    let commit = launch.commit;
    let settings = shown(settings);
    let versions = versions.clone();
    let folder = launch.source.folder.clone();
    let at_start = fingerprints_of(&versions.latest());
    let nodes: BTreeMap<&str, Info> =
        nodes.iter().map(|node| (node.name, Arc::clone(&node.info))).collect_tree();

    Arc::new(move || {
        let app = versions.latest();
        let manifests = if app.version() == 0 && versions.has_folder() {
            ManifestsInfo { at_start: at_start.clone(), in_folder: fingerprints_in(&folder) }
        } else {
            ManifestsInfo { at_start: fingerprints_of(&app), in_folder: None }
        };
        let nodes: BTreeMap<&str, Value> = nodes.iter().map(|(name, info)| (*name, info())).collect_tree();
        json!({
            "name": "cloudlysis",
            "version": env!("CARGO_PKG_VERSION"),
            "commit": commit,
            "host": host.report(),
            "application": app.name,
            "application_version": versions.running(),
            "manifests": manifests,
            "jetstream": jetstream,
            "nodes": nodes,
            "time_zones": time_zones,
            "settings": settings,
        })
    })
}

/// `dev` shows only those that it has flags for.
fn shown(settings: &Settings) -> Value {
    if !settings.is_dev() {
        return settings.to_json();
    }
    json!({ "broker": Address::from(settings.text(Key::Broker)).to_string(), "data": settings.text(Key::Data) })
}

fn fingerprints_of(app: &App) -> Fingerprints {
    Fingerprints { all: app.fingerprint.clone(), parts: app.part_fingerprints.clone() }
}

fn fingerprints_in(folder: &Path) -> Option<Fingerprints> {
    let files = read_manifests(folder).ok()?;
    Some(Fingerprints { all: manifest::fingerprint(&files), parts: manifest::part_fingerprints(&files) })
}

fn jetstream(names: &Names) -> Value {
    json!({
        "api_prefix": names.api_prefix(),
        "streams": {
            "aggregate_events": names.stream(PlatformStream::AggregateEvents),
            "workflow_commands": names.stream(PlatformStream::WorkflowCommands),
            "workflow_events": names.stream(PlatformStream::WorkflowEvents),
        },
    })
}
