//! Runs the worlds of simulations, shows the progress, and saves failed worlds as tests.

use super::report::{self, Outcome};
use super::{SimulateError, write_junit};
use crate::cli::SimulateArguments;
use crate::test_report::{json, text};
use crate::verbs::output::{print, print_lines, progress};
use clap::ValueEnum as _;
use cloudlysis_simulator::simulation::{Options, Simulation, Totals};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Returns to the beginning of the line of a terminal, and clears it.
const CLEAR_LINE: &str = "\r\u{1b}[K";

pub(super) fn run(simulations: &[Simulation], arguments: &SimulateArguments) -> Result<(), SimulateError> {
    let time_for_each =
        arguments.time_limit_ms.map(|ms| Duration::from_millis(ms / simulations.len() as u64));
    let mut outcomes = Vec::new();
    for simulation in simulations {
        let mut outcome = explore(simulation, time_for_each, arguments);
        let tests = arguments.application.app_dir.join("tests");
        // The failure is printed even if it cannot be saved.
        let saved = if arguments.save { save_failure(&tests, &mut outcome) } else { Ok(()) };
        if !arguments.json {
            print(&report::text(&outcome, arguments));
        }
        saved.map_err(|source| SimulateError::Write { file: tests, source })?;
        outcomes.push(outcome);
    }

    let failed = outcomes.iter().filter(|outcome| outcome.report.failure.is_some()).count();

    // The simulations of an application share their coverage, so any of them reports all of it.
    let coverage = simulations[0].coverage();
    if arguments.json {
        let all: Value = outcomes.iter().map(report::json).collect();
        print(
            &json!({ "ok": failed == 0, "simulations": all, "coverage": json::coverage(&coverage) })
                .to_string(),
        );
    } else if failed == 0 {
        print_lines(&text::coverage(&coverage, arguments.coverage));
    }

    let results: Vec<_> = outcomes.iter().map(|outcome| report::junit(outcome, arguments)).collect();
    write_junit(&results, arguments)?;
    if failed > 0 { Err(SimulateError::Failed { failed, of: outcomes.len() }) } else { Ok(()) }
}

/// Saves the failed world as a test, if there is one.
fn save_failure(folder: &Path, outcome: &mut Outcome<'_>) -> io::Result<()> {
    if let Some(failure) = &outcome.report.failure
        && let Some(test) = &failure.test
    {
        let name = format!("{}-seed-{}", outcome.simulation.name, failure.seed);
        outcome.saved = Some(save(folder, &name, test)?);
    }
    Ok(())
}

/// Runs the worlds of one simulation for at most `time`, and shows the progress.
fn explore<'s>(
    simulation: &'s Simulation,
    time: Option<Duration>,
    arguments: &SimulateArguments,
) -> Outcome<'s> {
    let began = Instant::now();
    let is_terminal = io::stderr().is_terminal();
    // A log gets a line now and then. A terminal has one line that changes.
    let interval = if is_terminal { Duration::from_millis(100) } else { Duration::from_secs(10) };
    let shown_at = Mutex::new(began);
    let show = |totals: &Totals| {
        let mut shown_at = shown_at.lock().unwrap_or_else(PoisonError::into_inner);
        if shown_at.elapsed() >= interval {
            *shown_at = Instant::now();
            let line = report::totals(simulation, totals);
            if is_terminal { drop(write!(io::stderr(), "{CLEAR_LINE}{line}")) } else { progress(&line) }
        }
    };

    let profile = arguments.profile();
    let report = simulation.explore(&Options {
        seeds: arguments.seeds(),
        profile,
        deadline: time.map(|time| began + time),
        progress: &show,
    });
    if is_terminal {
        drop(write!(io::stderr(), "{CLEAR_LINE}"));
    }

    // `--seed` prints the story of its world. A failure already contains one.
    let story = match arguments.seed {
        Some(seed) if report.failure.is_none() => Some(simulation.tell_seed(seed, profile)),
        Some(_) | None => None,
    };
    let replay = report.failure.as_ref().map(|failure| replay_command(simulation, failure.seed, arguments));
    Outcome { simulation, report, story, replay, saved: None, took: began.elapsed() }
}

/// The command line that runs one world again.
fn replay_command(simulation: &Simulation, seed: u64, arguments: &SimulateArguments) -> String {
    let path_text = |path: &PathBuf| path.to_string_lossy().into_owned();
    let mut words = vec![program_name(), "simulate".to_owned(), path_text(&arguments.application.app_dir)];

    for (name, value) in &arguments.application.vars {
        words.extend(["--var".to_owned(), format!("{name}={value}")]);
    }

    for folder in &arguments.deploy {
        words.extend(["--deploy".to_owned(), path_text(folder)]);
    }

    let faults = arguments.faults.and_then(|profile| profile.to_possible_value());
    let time_zones = &arguments.application.time_zones.source;
    let options = [
        ("--time-zones", (time_zones != "bundled").then(|| time_zones.clone())),
        ("--simulation", name_to_select(simulation, arguments)),
        ("--from", arguments.from.as_ref().map(path_text)),
        ("--plant", arguments.plant.clone()),
        ("--faults", faults.map(|profile| profile.get_name().to_owned())),
        ("--seed", Some(seed.to_string())),
    ];
    for (flag, value) in options {
        if let Some(value) = value {
            words.extend([flag.to_owned(), value]);
        }
    }
    words.extend(arguments.rollback.then(|| "--rollback".to_owned()));

    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

/// The name of this program. It is not always `cloudlysis`: a program with native sagas has a name of its own.
fn program_name() -> String {
    let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The value of `--simulation` that leads to this simulation again, if one is needed.
fn name_to_select(simulation: &Simulation, arguments: &SimulateArguments) -> Option<String> {
    if arguments.from.is_some() {
        // The simulation is named after a recorded instance. `--simulation` selects the one that it was made from.
        arguments.simulation.clone()
    } else if simulation.file.is_some() {
        Some(simulation.name.clone())
    } else {
        // The built-in simulation needs no name.
        None
    }
}

/// Quotes a word for a POSIX shell, if it needs that.
fn shell_word(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=:".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Writes a test. A file with other content is never replaced: the same seed can fail again in another way.
fn save(folder: &Path, name: &str, test: &str) -> io::Result<PathBuf> {
    fs::create_dir_all(folder)?;

    let mut path = folder.join(format!("{name}.yaml"));
    let mut number = 1;
    loop {
        match File::create_new(&path) {
            Ok(mut file) => return file.write_all(test.as_bytes()).map(|()| path),
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            // The file exists. If it has the same test, it is kept; otherwise the next number is tried.
            Err(_) if fs::read(&path).is_ok_and(|text| text == test.as_bytes()) => return Ok(path),
            Err(_) => {
                number += 1;
                path = folder.join(format!("{name}-{number}.yaml"));
            }
        }
    }
}
