//! Reads the folders of `--deploy`, and adds them to the simulations as later versions.

use super::{Loaded, SimulateError};
use crate::cli::SimulateArguments;
use crate::verbs::output::progress;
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

        for added in
            of_folder.iter().filter(|added| described_in == folder && is_new(added, &of_folder, &simulations))
        {
            let folder = folder.display();
            progress(&format!(
                "warning: `{}` in {folder} does not run, because the first folder lacks it",
                added.name
            ));
        }

        let rolls_back = arguments.rollback && at + 1 == arguments.deploy.len();
        for simulation in &mut simulations {
            let next = counterpart(simulation, &of_folder).map_err(in_folder)?;
            let next = next.clone().in_folder(folder.display().to_string());
            *simulation = simulation.deploying(&next, rolls_back);
        }
    }
    Ok(simulations)
}

/// Whether no simulation of the first folder continues with this one. The built-in one is replaced by the first in a folder.
fn is_new(added: &Simulation, of_folder: &[Simulation], simulations: &[Simulation]) -> bool {
    let continues = |first| counterpart(first, of_folder).is_ok_and(|next| next.name == added.name);
    !simulations.iter().any(continues)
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
