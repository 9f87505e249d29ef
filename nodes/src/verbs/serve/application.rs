//! The application of a process: that of its folder, or only a name, until the process has read a deployed version.

use super::{secrets, sink};
use crate::cli::{ApplicationArguments, NodeFlags};
use crate::verbs::VerbError;
use cloudlysis_backends::admin::reload::Read;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::manifest::{App, Overrides, SourceFile};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::versions::Bucket;
use cloudlysis_process::application;
use cloudlysis_process::settings::{NodeKind, Settings};
use cloudlysis_serve::node;
use std::sync::Arc;

/// Loads the application with which a process starts, and checks it like each later version.
pub(super) fn load(flags: &NodeFlags, settings: &Settings) -> Result<Versions, VerbError> {
    let arguments = &flags.application;
    let app = match &flags.app {
        Some(name) => {
            let file = SourceFile { path: "app.yaml".to_owned(), text: format!("app: \"{name}\"\n") };
            let overrides = Overrides { zones: arguments.time_zones.zones.clone(), ..Overrides::default() };
            application::load_files(&[file], &overrides)?.0
        }
        None => {
            let app = application::load(&arguments.app_dir, &arguments.overrides())?;
            check(&app, settings)?;
            app
        }
    };

    let settings = settings.clone();
    let check = move |app: &App| check(app, &settings).map_err(|error| error.to_string());
    Ok(Versions::new(Arc::new(app), flags.app.is_none(), Arc::new(check)))
}

/// Whether a process with these settings can run an application.
fn check(app: &App, settings: &Settings) -> Result<(), VerbError> {
    match settings.node() {
        NodeKind::Runner => check_runner(app, settings),
        NodeKind::Sink => sink::check(app, settings),
        NodeKind::All => {
            check_runner(app, settings)?;
            sink::beside_others(settings).map_or(Ok(()), |of_sink| sink::check(app, &of_sink))
        }
        NodeKind::Aggregate | NodeKind::Projection | NodeKind::Gateway => Ok(()),
    }
}

fn check_runner(app: &App, settings: &Settings) -> Result<(), VerbError> {
    node::check_secrets(app, &secrets(settings))?;

    // The commands of a schedule for a tenant that cannot exist would be repeated in vain.
    for (name, schedule) in &app.schedules {
        let checked = schedule.tenants.iter().try_for_each(|tenant| settings.tenancy().check(tenant));
        checked.map_err(|error| VerbError::Argument(format!("schedule `{name}`: {error}")))?;
    }
    Ok(())
}

/// The versions have the name of their application, so no node could run them after a renaming of the streams.
pub(super) async fn refuse_renaming(app: &App, broker: &JetStreamClient) -> Result<(), VerbError> {
    let Some(earlier) = &app.renamed_from else { return Ok(()) };
    broker.connection().established().await?;
    let Ok(Some(active)) = Bucket(broker.clone()).active().await else { return Ok(()) };

    let name = &app.name;
    if application::load_stored(&active.app, &app.zones).is_ok_and(|deployed| deployed.name != *name) {
        return Err(VerbError::Conflict(format!(
            "a deployed application cannot be renamed: start once with `app: {earlier}` and `renamed_from: {name}`, which gives \
             the data directory its name back"
        )));
    }
    Ok(())
}

/// Returns a function that reads the manifests from their folder.
pub(in crate::verbs) fn manifest_reader(arguments: &ApplicationArguments) -> Read {
    let folder = arguments.app_dir.clone();
    let vars = arguments.overrides();
    Arc::new(move || application::load(&folder, &vars))
}
