//! `cloudlysis simulate`: loads an application with its simulations, and runs worlds or compares histories.

mod deployments;
mod histories;
mod report;
mod worlds;

use super::{exit, print, progress};
use crate::cli::SimulateArguments;
use crate::test_report::junit;
use crate::test_suite;
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_process::application::{self, ApplicationError};
use cloudlysis_simulator::TestResult;
use cloudlysis_simulator::simulation::{self, DEPLOYMENTS_MAX, PlantError, Simulation};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use thiserror::Error;

#[derive(Debug, Error)]
pub enum SimulateError {
    #[error("{0}")]
    Application(#[from] ApplicationError),
    #[error("{flag}: `{name}` is not defined in simulation/*.yaml; known: {}", if .known.is_empty() { "none".to_owned() } else { .known.join(", ") })]
    Unknown { flag: &'static str, name: String, known: Vec<String> },
    #[error("`{0}` is not read: simulations are the files simulation/*.yaml")]
    Misplaced(&'static str),
    #[error("--plant: {0}")]
    Plant(#[from] PlantError),
    #[error(
        "simulation `{0}` sends nothing: describe `clients` in simulation/*.yaml, or add schemas to the commands"
    )]
    NothingToSend(String),
    #[error("--deploy is given {0} times, but at most {DEPLOYMENTS_MAX} folders can be deployed in a row")]
    TooManyDeployments(usize),
    #[error("--deploy {}:{}", folder.display(), after_colon(source))]
    Deployed { folder: PathBuf, source: Box<Self> },
    #[error("it has no simulations, and those of {} do not fit it:{}", folder.display(), after_colon(source))]
    Inherited { folder: PathBuf, source: Box<Self> },
    #[error("it has no simulation `{name}`; known: {}", known.join(", "))]
    Unmatched { name: String, known: Vec<String> },
    #[error("--from {}: {detail}", file.display())]
    History { file: PathBuf, detail: String },
    #[error(
        "--faults cannot be used with both --from and --against; name the changed folder as APP_DIR instead"
    )]
    FaultsInComparison,
    #[error("the comparison is not possible: {0}")]
    Comparison(String),
    #[error("{}: {source}", file.display())]
    Write { file: PathBuf, source: io::Error },
    #[error("{failed} of {of} simulation{} failed", if *.of == 1 { "" } else { "s" })]
    Failed { failed: usize, of: usize },
    #[error("{changed} of {of} instance{} would decide differently", if *.of == 1 { "" } else { "s" })]
    Changed { changed: usize, of: usize },
}

/// Errors with excerpts begin on a line of their own.
fn after_colon(error: &SimulateError) -> String {
    let has_excerpts = matches!(error, SimulateError::Application(ApplicationError::Diagnostics(_)));
    format!("{}{error}", if has_excerpts { '\n' } else { ' ' })
}

impl SimulateError {
    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::Failed { .. } | Self::Changed { .. } | Self::Write { .. } => exit::FAILED,
            Self::Application(_)
            | Self::Unknown { .. }
            | Self::Misplaced(_)
            | Self::Plant(_)
            | Self::NothingToSend(_)
            | Self::TooManyDeployments(_)
            | Self::Deployed { .. }
            | Self::Inherited { .. }
            | Self::Unmatched { .. }
            | Self::History { .. }
            | Self::FaultsInComparison
            | Self::Comparison(_) => exit::INVALID,
        }
    }

    /// What `--json` prints for files with errors.
    fn to_json(&self) -> Option<Value> {
        if let Self::Application(error) = self {
            Some(json!({ "ok": false, "faults": error.to_json() }))
        } else if let Self::Deployed { folder, source } = self {
            let mut json = source.to_json()?;
            json["deploy"] = json!(folder.to_string_lossy());
            Some(json)
        } else if let Self::Inherited { source, .. } = self {
            source.to_json()
        } else {
            None
        }
    }
}

/// An application with its manifests.
struct Loaded {
    app: Arc<App>,
    manifests: Vec<SourceFile>,
}

impl Loaded {
    fn read(folder: &Path, arguments: &SimulateArguments) -> Result<Self, ApplicationError> {
        Self::of(application::read_manifests(folder)?, arguments)
    }

    fn of(manifests: Vec<SourceFile>, arguments: &SimulateArguments) -> Result<Self, ApplicationError> {
        let (app, _) = application::load_files(&manifests, &arguments.application.overrides_for_tests())?;
        Ok(Self { app: Arc::new(app), manifests })
    }

    /// The simulations in a folder that the arguments select.
    fn simulations(
        &self,
        folder: &Path,
        arguments: &SimulateArguments,
    ) -> Result<Vec<Simulation>, SimulateError> {
        // Without this check, the worlds would pass without the rules.
        let mut misplaced = ["simulations", "simulation.yaml", "simulation.yml"].into_iter();
        if let Some(name) = misplaced.find(|name| folder.join(name).exists())
            && !folder.join(simulation::FOLDER).is_dir()
        {
            return Err(SimulateError::Misplaced(name));
        }

        let files = test_suite::read_simulations(folder)?;
        let mut all =
            Simulation::load(&self.app, &self.manifests, &files).map_err(test_suite::with_excerpts)?;
        select(&mut all, "--simulation", arguments.simulation.as_ref(), |simulation| {
            vec![simulation.name.clone()]
        })?;
        select(&mut all, "--plant", arguments.plant.as_ref(), |simulation| {
            simulation.mistakes.keys().cloned().collect()
        })?;
        Ok(all)
    }
}

/// If `flag` was given a name, keeps only the simulations whose `names` contain it. It is an error if none remains.
fn select(
    all: &mut Vec<Simulation>,
    flag: &'static str,
    name: Option<&String>,
    names: fn(&Simulation) -> Vec<String>,
) -> Result<(), SimulateError> {
    let Some(name) = name else { return Ok(()) };
    let known = all.iter().flat_map(names).collect();
    all.retain(|simulation| names(simulation).contains(name));
    if all.is_empty() { Err(SimulateError::Unknown { flag, name: name.clone(), known }) } else { Ok(()) }
}

pub(super) fn run(arguments: &SimulateArguments) -> Result<(), SimulateError> {
    let result = simulate(arguments);
    if arguments.json
        && let Some(json) = result.as_ref().err().and_then(SimulateError::to_json)
    {
        print(&json.to_string());
    }
    result
}

fn simulate(arguments: &SimulateArguments) -> Result<(), SimulateError> {
    if arguments.deploy.len() > DEPLOYMENTS_MAX {
        return Err(SimulateError::TooManyDeployments(arguments.deploy.len()));
    }

    let folder = &arguments.application.app_dir;
    let mut loaded = Loaded::read(folder, arguments)?;
    let mut simulations = loaded.simulations(folder, arguments)?;
    if let Some(name) = &arguments.plant {
        // Only simulations with this mistake were selected. It changes the manifests in memory, so they are loaded again.
        let location = simulations[0].mistakes[name].plant(&mut loaded.manifests)?;
        progress(&format!("planted `{name}` at {location}"));
        loaded = Loaded::of(loaded.manifests, arguments)?;
        simulations = loaded.simulations(folder, arguments)?;
    }
    if arguments.from.is_none()
        && let Some(idle) = simulations.iter().find(|simulation| !simulation.has_work())
    {
        return Err(SimulateError::NothingToSend(idle.name.clone()));
    }

    let simulations = deployments::add(simulations, arguments)?;

    let against = arguments.against.as_ref().map(|folder| Loaded::read(folder, arguments)).transpose()?;
    match (&arguments.from, &against, arguments.faults) {
        // Without histories or another application, worlds are checked against their rules.
        (None, None, _) => worlds::run(&simulations, arguments),
        (None, Some(against), _) => histories::compare_simulated(&simulations, against, arguments),
        (Some(file), _, None) => {
            histories::compare_recorded(file, against.as_ref().unwrap_or(&loaded), arguments)
        }

        // With faults, each recorded instance becomes a simulation.
        (Some(file), None, Some(_)) => {
            worlds::run(&histories::simulations(file, &simulations[0])?, arguments)
        }
        (Some(_), Some(_), Some(_)) => Err(SimulateError::FaultsInComparison),
    }
}

fn write_junit(results: &[TestResult], arguments: &SimulateArguments) -> Result<(), SimulateError> {
    let Some(file) = &arguments.junit else { return Ok(()) };
    fs::write(file, junit::report(results, Clock::default().now().wall))
        .map_err(|source| SimulateError::Write { file: file.clone(), source })
}
