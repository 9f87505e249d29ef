//! The arguments of `cloudlysis simulate`.

use super::ApplicationArguments;
use clap::{Args, ValueEnum, value_parser};
use cloudlysis_core::program::contract::after_ms;
use cloudlysis_simulator::simulation::Profile;
use std::ops::Range;
use std::path::PathBuf;

/// Seeds are printed as JSON numbers, and many programs read those exactly only up to here.
const SEED_MAX: u64 = 1 << 52;

#[derive(Debug, Args)]
pub struct SimulateArguments {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Number of worlds for each simulation.
    #[arg(long, default_value_t = 1000, value_name = "N", value_parser = value_parser!(u64).range(1..=SEED_MAX))]
    pub seeds: u64,
    /// Seed of the first world.
    #[arg(long, default_value_t = 1, value_name = "SEED", value_parser = value_parser!(u64).range(..=SEED_MAX))]
    pub first_seed: u64,
    /// Run only the world of this seed, and print its story.
    #[arg(long, conflicts_with_all = ["seeds", "first_seed"], value_parser = value_parser!(u64).range(..=2 * SEED_MAX))]
    pub seed: Option<u64>,
    /// Run only the simulation with this name.
    #[arg(long, value_name = "NAME")]
    pub simulation: Option<String>,
    /// Which faults happen; by default `contract`, and with --from none.
    #[arg(long, value_enum, value_name = "PROFILE")]
    pub faults: Option<FaultProfile>,
    /// Begin no further world after this time, such as `5m`; also not to reduce a failure. It is divided among the simulations.
    #[arg(long = "time-limit", value_name = "DURATION", value_parser = after_ms)]
    pub time_limit_ms: Option<u64>,
    /// Plant one of the `mistakes` of a simulation, to see how it is found. No file is changed.
    #[arg(long, value_name = "MISTAKE")]
    pub plant: Option<String>,
    /// Save each failed world as a test in the folder `tests`.
    #[arg(long, conflicts_with_all = ["from", "against"])]
    pub save: bool,
    /// Replay the saga instances in this file of `saga export`.
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// Show what the sagas in this folder would decide differently: for the instances in --from, or for simulated ones.
    #[arg(long, value_name = "APP_DIR")]
    pub against: Option<PathBuf>,
    /// Plan and deploy the application in this folder in the middle of each world; repeat the flag for each further version.
    ///
    /// `always` is checked with the rules of the active version, and `eventually` with those of the last one. A folder without simulations gets those of the folder before it.
    #[arg(long, value_name = "APP_DIR", conflicts_with_all = ["from", "against", "save", "plant"])]
    pub deploy: Vec<PathBuf>,
    /// With --deploy: also roll the last deployment back.
    #[arg(long, requires = "deploy")]
    pub rollback: bool,
    /// Also list the cases of programs that no world reached.
    #[arg(long)]
    pub coverage: bool,
    /// Write the results to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum FaultProfile {
    /// Only the requests and their times vary.
    None,
    /// Nodes and the broker crash, messages are lost or late, and services fail.
    Contract,
    /// The broker also loses messages that it has acknowledged.
    Disaster,
}

impl SimulateArguments {
    /// The seeds of the worlds to run: only `--seed`, if it is set.
    #[must_use]
    pub fn seeds(&self) -> Range<u64> {
        self.seed.map_or(self.first_seed..self.first_seed + self.seeds, |seed| seed..seed + 1)
    }

    #[must_use]
    pub const fn profile(&self) -> Profile {
        match self.faults {
            Some(FaultProfile::None) => Profile::None,
            Some(FaultProfile::Contract) | None => Profile::Contract,
            Some(FaultProfile::Disaster) => Profile::Disaster,
        }
    }
}
