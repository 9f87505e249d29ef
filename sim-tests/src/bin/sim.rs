//! `sim`: the command line of the simulator.
//!
//! ```text
//! sim run [--app shop|generated] [--profile contract|disaster|both] [--scenario NAME] [--seeds N] [--seed S] [--fault FAULT]
//!                                       many runs; a failure is explained
//! sim replay [--app NAME] --scenario NAME --seed S [--fault FAULT] [--last N] [--grep TEXT]
//!                                       one run with all its events
//! sim grid [--seeds N]                  each disaster and kind of node: detected, halted, quarantined; fails if silent
//! sim meta [--seeds N]                  runs every seed twice; fails if the hashes of the events differ
//! sim crashes [--seeds N]               the results of process crashes: machine × crash point × outcome
//! sim script [--trace] FILE...          scenarios from text files; each must hold, and catch the fault that it names
//! sim shrink [--app NAME] --scenario NAME --seed S [--fault FAULT] [--finds KIND] [--emit FILE] [--manifests FOLDER]
//!                                       reduces a failing run to a small script
//! sim failover [--seeds N] [--seed S] [--fault FAULT]
//!                                       worlds with the replicas of a journal in a stream
//! sim mutants [--only FAULT]            every injected fault; fails if its oracle does not catch it within its budget
//! ```

use clap::{Args, Parser, Subcommand};
use cloudlysis_core::faults::InjectedFault;
use cloudlysis_core::registry::faults;
use sim_tests::plan::{Application, Scenario};
use sim_tests::report::{self, Lines};
use sim_tests::run::{Job, jobs};
use sim_tests::script::Script;
use sim_tests::shrink::shrink;
use sim_tests::trace::Keep;
use sim_tests::world::World;
use sim_tests::{findings, one_of};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// Runs the platform in simulated worlds, with crashes, cut connections and repeated messages, and checks the invariants.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs consecutive seeds, stops at the first violation and explains it.
    Run {
        #[command(flatten)]
        seeds: Seeds,
        #[command(flatten)]
        kind: Kind,
        /// Continues after a violation, and lists all of them without an explanation.
        #[arg(long)]
        keep_going: bool,
    },
    /// Runs disasters and prints how each kind of node reacted.
    Grid {
        #[command(flatten)]
        seeds: Seeds,
    },
    /// Runs consecutive seeds, and prints where processes crashed and with which result.
    Crashes {
        #[command(flatten)]
        seeds: Seeds,
    },
    /// Runs one seed and prints its events.
    Replay {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        kind: Kind,
        /// Number of last events that are printed; 0 for all.
        #[arg(long, default_value_t = 0)]
        last: usize,
        /// Only events that contain this text.
        #[arg(long)]
        grep: Option<String>,
    },
    /// Runs every seed twice and compares all events.
    Meta {
        #[command(flatten)]
        seeds: Seeds,
        #[command(flatten)]
        kind: Kind,
    },
    /// Runs scripts.
    Script {
        /// The script files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Prints the events of each script.
        #[arg(long)]
        trace: bool,
    },
    /// Reduces a failing run to a small script.
    Shrink {
        /// The seed.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        kind: Kind,
        /// The kind of finding to keep. An expected one is no failure without this.
        #[arg(long, value_parser = |name: &str| one_of(&findings::Kind::ALL, name))]
        finds: Option<findings::Kind>,
        /// A folder for the manifests of the reduced run. Each version gets a folder in it.
        #[arg(long)]
        manifests: Option<PathBuf>,
        /// How long to search for a smaller run, in seconds.
        #[arg(long, default_value_t = 60)]
        budget_s: u64,
        /// The file for the script; by default it is printed.
        #[arg(long)]
        emit: Option<PathBuf>,
    },
    /// Runs worlds in which the replicas of a partition take over from each other.
    Failover {
        #[command(flatten)]
        seeds: Seeds,
        /// A fault to inject.
        #[arg(long, value_parser = fault)]
        fault: Option<InjectedFault>,
    },
    /// Injects every fault and reports which oracle catches it.
    Mutants {
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Only the fault with this name.
        #[arg(long)]
        only: Option<String>,
    },
}

#[derive(Args)]
struct Seeds {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
}

#[derive(Args)]
struct Kind {
    /// The application: `shop` or `generated`.
    #[arg(long = "app", value_parser = |name: &str| one_of(&Application::ALL, name), default_value = "shop")]
    application: Application,
    /// Whether the broker keeps its contract, loses acknowledged messages, or both in turn.
    #[arg(long, value_enum, default_value = "both")]
    profile: Profile,
    /// The scenario, which decides what faults are possible; by default all scenarios of the profile in turn.
    #[arg(long, value_parser = |name: &str| one_of(&Scenario::ALL, name))]
    scenario: Option<Scenario>,
    /// A fault to inject.
    #[arg(long, alias = "quirk", value_parser = fault)]
    fault: Option<InjectedFault>,
}

/// The behaviour of the broker.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Profile {
    /// It keeps its contract.
    Contract,
    /// It loses acknowledged messages.
    Disaster,
    /// Both in turn.
    Both,
}

impl Kind {
    fn scenarios(&self) -> Vec<Scenario> {
        match (self.scenario, self.profile) {
            (Some(one), _) => vec![one],
            (None, Profile::Contract) => Scenario::CONTRACT.to_vec(),
            (None, Profile::Disaster) => vec![Scenario::Disaster],
            (None, Profile::Both) => Scenario::ALL.to_vec(),
        }
    }
}

fn fault(name: &str) -> Result<InjectedFault, String> {
    let found = faults::all().find(|fault| fault.id() == name);
    found.ok_or_else(|| "`sim mutants` lists them".to_owned())
}

fn scripts(out: &mut impl Write, files: &[PathBuf], prints_trace: bool) -> io::Result<bool> {
    let mut holds = true;
    for file in files {
        let script = Script::parse(&fs::read_to_string(file)?).map_err(|error| error.to_string());
        if let (Ok(script), true) = (&script, prints_trace) {
            let (_, world) = script.run(None, Keep::Lines);
            world
                .iter()
                .flat_map(|world| world.trace().tail(usize::MAX))
                .try_for_each(|line| writeln!(out, "{line}"))?;
        }

        let checked = script.and_then(|script| script.check());
        holds &= checked.is_ok();
        writeln!(out, "{}: {}", file.display(), checked.err().as_deref().unwrap_or("holds"))?;
    }
    Ok(holds)
}

fn write_manifests(folder: &Path, script: &Script, fault: Option<InjectedFault>) -> io::Result<()> {
    let (_, world) = script.run(fault, Keep::Nothing);
    for (number, deployed) in (1..).zip(world.iter().flat_map(World::versions)) {
        for file in deployed.version.files() {
            let path = folder.join(format!("v{number}")).join(file.path);
            fs::create_dir_all(path.parent().unwrap_or(folder))?;
            fs::write(path, file.text)?;
        }
    }
    Ok(())
}

fn main() -> io::Result<ExitCode> {
    let mut out = io::stdout();
    let holds = match Arguments::parse().command {
        Command::Run { seeds: Seeds { seed, seeds }, kind, keep_going } => {
            let jobs = jobs(kind.application, seed, seeds, &kind.scenarios(), kind.fault);
            let summary = if keep_going {
                report::run_until(&mut out, &jobs, |_| false)
            } else {
                report::run(&mut out, &jobs)
            };
            summary?.failed.is_empty()
        }
        Command::Grid { seeds: Seeds { seed, seeds } } => {
            let jobs = jobs(Application::Shop, seed, seeds, &[Scenario::Disaster], None);
            report::disasters(&mut out, &jobs)?.0.failed.is_empty()
        }
        Command::Crashes { seeds: Seeds { seed, seeds } } => {
            let summary =
                report::run(&mut out, &jobs(Application::Shop, seed, seeds, Scenario::CONTRACT, None))?;
            summary.print_crashes(&mut out)? && summary.failed.is_empty()
        }
        Command::Replay { seed, kind: Kind { application, scenario, fault, .. }, last, grep } => {
            let job = Job { application, seed, scenario: scenario.unwrap_or(Scenario::Everything), fault };
            report::replay(&mut out, job, &Lines { last, containing: grep })?
        }
        Command::Meta { seeds: Seeds { seed, seeds }, kind } => {
            let jobs = jobs(kind.application, seed, seeds, &kind.scenarios(), kind.fault);
            report::meta(&mut out, &jobs)?.is_empty()
        }
        Command::Script { files, trace } => scripts(&mut out, &files, trace)?,
        Command::Shrink {
            seed,
            kind: Kind { application, scenario, fault, .. },
            finds,
            manifests,
            budget_s,
            emit,
        } => {
            let script = Script {
                application,
                finds,
                ..Script::of_seed(scenario.unwrap_or(Scenario::Everything), seed)
            };
            let Some(shrunk) = shrink(script, fault, Duration::from_secs(budget_s)) else {
                writeln!(out, "it does not fail")?;
                return Ok(ExitCode::FAILURE);
            };
            report::shrunk(&mut io::stderr(), &shrunk)?;
            if let Some(folder) = manifests {
                write_manifests(&folder, &shrunk.script, fault)?;
            }
            match emit {
                Some(file) => fs::write(file, shrunk.script.to_string())?,
                None => write!(out, "{}", shrunk.script)?,
            }
            true
        }
        Command::Failover { seeds: Seeds { seed, seeds }, fault } => {
            sim_tests::failover::report(&mut out, seed, seeds, fault)?.is_some()
        }
        Command::Mutants { seed, only } => report::mutants(&mut out, seed, only.as_deref())?.is_empty(),
    };

    Ok(if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
