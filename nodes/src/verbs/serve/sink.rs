//! The settings of a sink, alone or in `serve all`.

use super::with_replica_name;
use crate::verbs::VerbError;
use cloudlysis_core::manifest::App;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_serve::ServeError;
use cloudlysis_sink::Options;

/// Without a name, a sink would have the consumers of the projection node.
const DEFAULT_NAME: &str = "postgres";

pub(super) fn with_name(settings: Settings) -> Settings {
    let settings = with_replica_name(settings);
    if settings.text(Key::Replica).is_empty() { settings.of_replica(DEFAULT_NAME) } else { settings }
}

/// The settings of the sink in `serve all`. `None` if none of them is given.
pub(super) fn beside_others(settings: &Settings) -> Option<Settings> {
    let keys = [Key::PostgresUrl, Key::PostgresUrlFile, Key::PostgresViews];
    if keys.iter().all(|key| settings.text(*key).is_empty()) {
        return None;
    }

    // With the name of the projection node, it would have the same consumers.
    let of_sink = settings.of_role(NodeKind::Sink);
    Some(match settings.text(Key::Replica) {
        "" => with_name(of_sink),
        name => of_sink.of_replica(&format!("{name:.43}_sink")),
    })
}

/// Whether the application has the views of the tables.
pub(super) fn check(app: &App, settings: &Settings) -> Result<(), VerbError> {
    Ok(Options::read(settings, app).map(drop).map_err(ServeError::from)?)
}
