//! The command line of both simulators. It starts a child process for each run, one per core at a time.
//!
//! The first seed of the first scenario runs twice, and both logs must be equal.

#![expect(clippy::print_stdout, reason = "this is the output of the command")]

use crate::Simulator;
use crate::deployments::MUTANTS;
use crate::scenario::Scenario;
use clap::{Parser, ValueEnum};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use thiserror::Error;

/// How much of the log of a failed run is shown.
const LAST_LINES: usize = 20;

/// Runs the processes of the example shop in a simulated network.
#[derive(Parser)]
struct Arguments {
    /// Run only this scenario.
    #[arg(long)]
    scenario: Option<Scenario>,
    /// Run the seeds from 1 to this number.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Run only this seed, and print its log.
    #[arg(long, requires = "scenario", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run every seed twice, and compare the logs.
    #[arg(long)]
    twice: bool,
    /// Inject each fault of the scenario `deployments`, and check that one of the seeds catches it.
    #[arg(long, conflicts_with_all = ["scenario", "twice"])]
    mutants: bool,
    /// The position of the injected fault in their list.
    #[arg(long, hide = true, requires = "child")]
    fault: Option<usize>,
    /// Run in this process and in the current directory.
    #[arg(long, hide = true, requires = "seed")]
    child: bool,
}

#[derive(Debug, Error)]
enum Failure {
    #[error("cannot start the run: {0}")]
    Start(#[from] std::io::Error),
    #[error("{status}\n{last_lines}")]
    Run { status: ExitStatus, last_lines: String },
    #[error("the same seed gave two different runs:\n  {first}\n  {second}")]
    NotDeterministic { first: String, second: String },
}

pub fn main<S: Simulator>() -> ExitCode {
    let arguments = Arguments::parse();
    if let Arguments { child: true, scenario: Some(scenario), seed: Some(seed), .. } = arguments {
        arguments.fault.into_iter().for_each(|nth| MUTANTS[nth].0.inject());
        crate::run::run::<S>(scenario, seed);
    }
    if arguments.mutants {
        return catch_mutants(arguments.seeds);
    }

    let scenarios = Scenario::value_variants()
        .iter()
        .filter(|scenario| arguments.scenario.is_none_or(|only| only == **scenario))
        .filter(|scenario| S::HAS_HALF_CLOSE || **scenario != Scenario::HalfClose);
    let seeds = arguments.seed.map_or(1..=arguments.seeds, |seed| seed..=seed);
    let runs: Vec<_> =
        seeds.flat_map(|seed| scenarios.clone().map(move |scenario| (*scenario, seed))).collect();
    if runs.is_empty() {
        println!("nothing to run: there is no seed, or {} does not support the scenario", S::NAME);
        return ExitCode::FAILURE;
    }

    let next = AtomicUsize::new(0);
    let failed = AtomicUsize::new(0);
    let started = Instant::now();
    let work = || {
        while let Some(&(scenario, seed)) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let shows_log = arguments.seed.is_some();
            let twice = arguments.twice || (!shows_log && (scenario, seed) == runs[0]);
            let command = format!(
                "{} --scenario {scenario} --seed {seed}{}",
                S::NAME,
                if twice { " --twice" } else { "" }
            );
            match check(scenario, seed, twice, shows_log) {
                Ok(summary) => println!("{command}: {summary}"),
                Err(failure) => {
                    failed.fetch_add(1, Ordering::Relaxed);
                    println!("{command}: FAILED: {failure}\nTo repeat it: sim-tests/network/run {command}\n");
                }
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });

    let failed = failed.into_inner();
    println!("{}: {} passed, {failed} failed, in {:.0?}", S::NAME, runs.len() - failed, started.elapsed());
    ExitCode::from(u8::from(failed > 0))
}

fn catch_mutants(seeds: u64) -> ExitCode {
    let catch = |nth: usize| {
        let (fault, invariant) = MUTANTS[nth];
        let is_caught = |seed: &u64| {
            let result = run_child(Scenario::Deployments, *seed, Some(nth), false);
            matches!(result, Err(Failure::Run { last_lines, .. }) if last_lines.contains(invariant))
        };

        let seed = (1..=seeds).find(is_caught);
        match seed {
            Some(seed) => println!("{fault:?} is caught by seed {seed}"),
            None => println!("{fault:?} is NOT caught by {invariant}"),
        }
        seed.is_some()
    };

    let all_are_caught = std::thread::scope(|scope| {
        let runs = Vec::from_iter((0..MUTANTS.len()).map(|nth| scope.spawn(move || catch(nth))));
        runs.into_iter().all(|run| run.join().is_ok_and(|is_caught| is_caught))
    });
    ExitCode::from(u8::from(!all_are_caught))
}

/// Returns the summary of a run that passed.
fn check(scenario: Scenario, seed: u64, twice: bool, shows_log: bool) -> Result<String, Failure> {
    let log = run_child(scenario, seed, None, shows_log)?;
    if twice {
        // Each log ends with its summary, so none is a prefix of another.
        let again = run_child(scenario, seed, None, false)?;
        if let Some((first, second)) = log.lines().zip(again.lines()).find(|(first, second)| first != second)
        {
            return Err(Failure::NotDeterministic { first: first.into(), second: second.into() });
        }
    }
    Ok(log.lines().last().unwrap_or_default().to_owned())
}

/// Returns the log of a run that passed.
fn run_child(
    scenario: Scenario,
    seed: u64,
    fault: Option<usize>,
    shows_log: bool,
) -> Result<String, Failure> {
    let directory = tempfile::tempdir()?;
    // Other variables could change the settings of the nodes.
    let kept = ["RUST_LOG", "RUST_BACKTRACE"];
    let output = Command::new(std::env::current_exe()?)
        .args(["--child", "--scenario", &scenario.to_string(), "--seed", &seed.to_string()])
        .args(fault.map(|nth| format!("--fault={nth}")))
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| shows_log && kept.iter().any(|kept| name == kept)))
        .current_dir(&directory)
        .output()?;

    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    if shows_log {
        print!("{log}");
    }
    if output.status.success() {
        return Ok(log);
    }

    let lines: Vec<&str> = if shows_log { Vec::new() } else { log.lines().collect() };
    let last_lines = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n");
    Err(Failure::Run { status: output.status, last_lines })
}
