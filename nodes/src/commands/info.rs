//! The answer of `/info`: what a process runs at the time of the request.

use super::node::Node;
use crate::host::Host;
use crate::probes::Info;
use crate::time_zones::TimeZones;
use cloudlysis_core::manifest::App;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn of(app: &App, nodes: &[Node], time_zones: &TimeZones, settings: Value, host: Host) -> Info {
    let time_zones = time_zones.to_json();
    let application = app.name.clone();
    let nodes: BTreeMap<&str, Info> = nodes.iter().map(|node| (node.name, Arc::clone(&node.info))).collect();
    Arc::new(move || {
        let nodes: BTreeMap<&str, Value> = nodes.iter().map(|(name, info)| (*name, info())).collect();
        json!({
            "name": "cloudlysis",
            "version": env!("CARGO_PKG_VERSION"),
            "commit": env!("BUILD_COMMIT"),
            "host": host.report(),
            "application": application,
            "nodes": nodes,
            "time_zones": time_zones,
            "settings": settings,
        })
    })
}
