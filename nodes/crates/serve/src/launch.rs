//! What a process gets from the command line beside its settings, and the application with which it begins.

use crate::{ServeError, node, replica_names};
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::manifest::{App, Overrides, SourceFile};
use cloudlysis_core::plan::Finding;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::application::{self, Source};
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::time_zones::TimeZones;
use cloudlysis_sink::Options;
use std::sync::Arc;

pub struct Launch {
    pub source: Source,
    /// With it, the process does not use the folder, and runs the deployed versions of this application.
    pub name: Option<Name>,
    pub time_zones: TimeZones,
    /// The commit from which the program was built.
    pub commit: &'static str,
    pub development: Option<Development>,
}

/// What `dev` does in another way, beside its settings.
#[derive(Clone, Copy)]
pub struct Development {
    /// When its built-in server syncs.
    pub sync: SyncPolicy,
    /// Gets the findings of a changed folder before the switch. They are all accepted.
    pub print_findings: fn(&[Finding]),
}

impl Launch {
    /// Loads the application with which a process starts, and checks it like each later version.
    pub(crate) fn versions(&self, settings: &Settings) -> Result<Versions, ServeError> {
        let app = match &self.name {
            Some(name) => {
                let file = SourceFile { path: "app.yaml".to_owned(), text: format!("app: \"{name}\"\n") };
                let overrides = Overrides { zones: self.time_zones.zones.clone(), ..Overrides::default() };
                application::load_files(&[file], &overrides)?.0
            }
            None => {
                let app = self.source.load()?;
                check(&app, settings)?;
                app
            }
        };

        let settings = settings.clone();
        let check = move |app: &App| check(app, &settings).map_err(|error| error.to_string());
        Ok(Versions::new(Arc::new(app), self.name.is_none(), Arc::new(check)))
    }
}

/// The secrets of effects and webhooks.
pub(crate) fn secrets(settings: &Settings) -> Secrets {
    Secrets::new(settings.file(Key::SecretsDir))
}

/// Whether a process with these settings can run an application.
fn check(app: &App, settings: &Settings) -> Result<(), ServeError> {
    match settings.node() {
        NodeKind::Runner => check_runner(app, settings),
        NodeKind::Sink => check_sink(app, settings),
        NodeKind::All => {
            check_runner(app, settings)?;
            replica_names::of_sink_beside_others(settings).map_or(Ok(()), |of_sink| check_sink(app, &of_sink))
        }
        NodeKind::Aggregate | NodeKind::Projection | NodeKind::Gateway => Ok(()),
    }
}

fn check_runner(app: &App, settings: &Settings) -> Result<(), ServeError> {
    node::check_secrets(app, &secrets(settings))?;

    // The commands of a schedule for a tenant that cannot exist would be repeated in vain.
    for (name, schedule) in &app.schedules {
        let checked = schedule.tenants.iter().try_for_each(|tenant| settings.tenancy().check(tenant));
        checked.map_err(|error| ServeError::Argument(format!("schedule `{name}`: {error}")))?;
    }
    Ok(())
}

/// Whether the application has the views of the tables.
fn check_sink(app: &App, settings: &Settings) -> Result<(), ServeError> {
    Ok(Options::read(settings, app).map(drop)?)
}
