//! The response of `/info`: what a process runs at the time of the request.

use super::installation::{Fingerprints, ManifestsInfo};
use crate::cli::ApplicationArguments;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{self, App};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::names::Names;
use cloudlysis_process::application::read_manifests;
use cloudlysis_process::host::Host;
use cloudlysis_process::probes::Info;
use cloudlysis_serve::node::Node;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// Returns a function that builds the body of `/info`.
/// A gateway has no `names`.
pub(super) fn of(
    versions: &Versions,
    nodes: &[&Node],
    arguments: &ApplicationArguments,
    settings: Value,
    host: Host,
    names: Option<&Names>,
) -> Info {
    let jetstream = names.map(jetstream);
    let time_zones = arguments.time_zones.to_json();
    let versions = versions.clone();
    let folder = arguments.app_dir.clone();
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
            "commit": crate::cli::COMMIT,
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
