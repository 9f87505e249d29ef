//! Reads the folders of `--deploy`, and adds them to the simulations as later versions.

use super::{Loaded, SimulateError};
use crate::cli::SimulateArguments;
use cloudlysis_simulator::simulation::{self, Simulation};
use std::path::Path;

/// An error names the folder that has caused it.
pub(super) fn add(
    mut simulations: Vec<Simulation>,
    arguments: &SimulateArguments,
) -> Result<Vec<Simulation>, SimulateError> {
    // The latest folder that has simulations.
    let mut described_in = &arguments.application.app_dir;

    for (at, folder) in arguments.deploy.iter().enumerate() {
        if folder.join(simulation::FOLDER).is_dir() {
            described_in = folder;
        }
        let in_folder = |error| SimulateError::Deployed { folder: folder.clone(), source: Box::new(error) };
        let of_folder = read(folder, described_in, arguments).map_err(in_folder)?;

        let rolls_back = arguments.rollback && at + 1 == arguments.deploy.len();
        for simulation in &mut simulations {
            let next = counterpart(simulation, &of_folder).map_err(in_folder)?;
            let next = next.clone().in_folder(folder.display().to_string());
            *simulation = simulation.deploying(&next, rolls_back);
        }
    }
    Ok(simulations)
}

/// The simulations in `described_in`, for the application in `folder`.
fn read(
    folder: &Path,
    described_in: &Path,
    arguments: &SimulateArguments,
) -> Result<Vec<Simulation>, SimulateError> {
    let simulations = Loaded::read(folder, arguments)?.simulations(described_in, arguments);
    if described_in == folder {
        return simulations;
    }
    simulations.map_err(|error| SimulateError::Inherited {
        folder: described_in.to_owned(),
        source: Box::new(error),
    })
}

/// The simulation with the same name in another version. The built-in one takes the first.
fn counterpart<'s>(
    simulation: &Simulation,
    others: &'s [Simulation],
) -> Result<&'s Simulation, SimulateError> {
    let same = others.iter().find(|other| other.name == simulation.name || simulation.file.is_none());
    same.ok_or_else(|| SimulateError::Unmatched {
        name: simulation.name.clone(),
        known: others.iter().map(|other| other.name.clone()).collect(),
    })
}
