//! Arguments that select an application: its folder, variables and time zones.

use clap::Args;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::Overrides;
use cloudlysis_process::application::Source;
use cloudlysis_process::settings::layers::environment;
use cloudlysis_process::time_zones::TimeZones;
use cloudlysis_serve::launch::Launch;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct ApplicationArguments {
    /// Folder of the application.
    #[arg(default_value = ".")]
    pub app_dir: PathBuf,
    /// Set a variable of app.yaml; can be repeated.
    ///
    /// The application must use the variable.
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_var)]
    pub vars: Vec<(String, String)>,
    /// Source of time zones: `bundled` (with the program), `system`, or a folder such as /usr/share/zoneinfo.
    ///
    /// All nodes of an application must use the same time zones.
    #[arg(long, value_name = "SOURCE", default_value = "bundled", env = "CLOUDLYSIS_TIME_ZONES", value_parser = TimeZones::read)]
    pub time_zones: TimeZones,
}

impl ApplicationArguments {
    /// The variables from the command line and from the environment (`CLOUDLYSIS_VARS__NAME`).
    #[must_use]
    pub fn overrides(&self) -> Overrides {
        Overrides {
            explicit: self.vars.iter().cloned().collect_tree(),
            zones: self.time_zones.zones.clone(),
            ..overrides_of_environment()
        }
    }

    /// For a process that runs this folder.
    #[must_use]
    pub fn launch(&self) -> Launch {
        Launch {
            source: Source { folder: self.app_dir.clone(), overrides: self.overrides() },
            name: None,
            time_zones: self.time_zones.clone(),
            commit: super::COMMIT,
            development: None,
        }
    }

    /// The variables for tests and simulations.
    #[must_use]
    pub fn overrides_for_tests(&self) -> Overrides {
        Overrides { shows_values: true, ..self.overrides() }
    }
}

pub(crate) fn overrides_of_environment() -> Overrides {
    let variables = environment()
        .into_iter()
        .filter_map(|(name, value)| Some((name.strip_prefix("CLOUDLYSIS_VARS__")?.to_lowercase(), value)));
    Overrides { environment: variables.collect_tree(), ..Overrides::default() }
}

pub(super) fn parse_var(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
