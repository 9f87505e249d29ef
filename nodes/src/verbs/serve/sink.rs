//! `cloudlysis serve sink`: checks the settings of the tables, and runs the node.

use super::{load_application, serve_application, with_replica_name};
use crate::cli::NodeFlags;
use crate::verbs::VerbError;
use cloudlysis_core::manifest::App;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_serve::node;
use cloudlysis_sink::Options;

/// Without a name, a sink would have the consumers of the projection node.
const DEFAULT_NAME: &str = "postgres";

pub(super) async fn serve(settings: Settings, flags: &NodeFlags) -> Result<(), VerbError> {
    let settings = with_name(settings);
    let app = load_application(flags)?;
    let options = options(&settings, &app)?;
    serve_application(&app, settings, flags, |common, store| node::sink(common, store, options)).await
}

pub(super) fn with_name(settings: Settings) -> Settings {
    let settings = with_replica_name(settings);
    if settings.text(Key::Replica).is_empty() { settings.of_replica(DEFAULT_NAME) } else { settings }
}

pub(super) fn options(settings: &Settings, app: &App) -> Result<Options, VerbError> {
    Options::read(settings, app).map_err(|error| VerbError::Argument(error.to_string()))
}
