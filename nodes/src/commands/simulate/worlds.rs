//! Runs the worlds of simulations, shows the progress, and saves failed worlds as tests.

use super::report::{self, Outcome};
use super::{SimulateError, write_junit};
use crate::cli::SimulateArguments;
use crate::commands::output::{print, print_lines, progress};
use crate::testing::{json, text};
use clap::ValueEnum as _;
use cloudlysis_testing::simulation::{Options, Simulation, Totals};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Returns to the beginning of the line of a terminal, and clears it.
const CLEAR_LINE: &str = "\r\u{1b}[K";

pub(super) fn run(simulations: &[Simulation], arguments: &SimulateArguments) -> Result<(), SimulateError> {
    let share = arguments.time_limit_ms.map(|ms| Duration::from_millis(ms / simulations.len() as u64));
    let mut outcomes = Vec::new();
    for simulation in simulations {
        let mut outcome = explore(simulation, share, arguments);
        let test =
            outcome.report.failure.as_ref().and_then(|failure| Some((failure.seed, failure.test.as_ref()?)));
        let tests = arguments.application.app_dir.join("tests");
        let saved = test
            .filter(|_| arguments.save)
            .map(|(seed, test)| save(&tests, &format!("{}-seed-{seed}", simulation.name), test));
        let saved = saved.transpose().map(|path| outcome.saved = path);
        if !arguments.json {
            print(&report::text(&outcome, arguments));
        }
        saved.map_err(|source| SimulateError::Write { file: tests, source })?;
        outcomes.push(outcome);
    }
    let failed = outcomes.iter().filter(|outcome| outcome.report.failure.is_some()).count();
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
    write_junit(
        &outcomes.iter().map(|outcome| report::junit(outcome, arguments)).collect::<Vec<_>>(),
        arguments,
    )?;
    if failed > 0 { Err(SimulateError::Failed { failed, of: outcomes.len() }) } else { Ok(()) }
}

fn explore<'s>(
    simulation: &'s Simulation,
    time: Option<Duration>,
    arguments: &SimulateArguments,
) -> Outcome<'s> {
    let (began, is_terminal) = (Instant::now(), io::stderr().is_terminal());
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
    let (seeds, profile) = (arguments.seeds(), arguments.profile());
    let report = simulation.explore(&Options {
        seeds,
        profile,
        deadline: time.map(|time| began + time),
        progress: &show,
    });
    if is_terminal {
        drop(write!(io::stderr(), "{CLEAR_LINE}"));
    }
    let story =
        arguments.seed.filter(|_| report.failure.is_none()).map(|seed| simulation.tell_seed(seed, profile));
    let replay = report.failure.as_ref().map(|failure| replay_command(simulation, failure.seed, arguments));
    Outcome { simulation, report, story, replay, saved: None, took: began.elapsed() }
}

/// The command that runs one world again.
fn replay_command(simulation: &Simulation, seed: u64, arguments: &SimulateArguments) -> String {
    let path = |path: &PathBuf| path.to_string_lossy().into_owned();
    // A program with native sagas has a name of its own.
    let program = std::env::args_os()
        .next()
        .and_then(|program| Some(Path::new(&program).file_name()?.to_string_lossy().into_owned()));
    let mut words =
        vec![program.unwrap_or_default(), "simulate".to_owned(), path(&arguments.application.app_dir)];
    let name = if arguments.from.is_some() {
        arguments.simulation.clone()
    } else {
        simulation.file.as_ref().map(|_| simulation.name.clone())
    };
    let options = [
        ("--simulation", name),
        ("--from", arguments.from.as_ref().map(path)),
        ("--plant", arguments.plant.clone()),
        (
            "--faults",
            arguments.faults.and_then(|profile| Some(profile.to_possible_value()?.get_name().to_owned())),
        ),
        ("--seed", Some(seed.to_string())),
    ];
    let vars =
        arguments.application.vars.iter().map(|(name, value)| ("--var", Some(format!("{name}={value}"))));
    words.extend(vars.chain(options).filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten());
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

fn shell_word(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=:".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Writes a test. A file with other content is never replaced: the same seed can fail again in another way.
fn save(folder: &Path, name: &str, test: &str) -> io::Result<PathBuf> {
    fs::create_dir_all(folder)?;
    let (mut path, mut number) = (folder.join(format!("{name}.yaml")), 1);
    loop {
        match File::create_new(&path) {
            Ok(mut file) => return file.write_all(test.as_bytes()).map(|()| path),
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Err(_) if fs::read(&path).is_ok_and(|text| text == test.as_bytes()) => return Ok(path),
            Err(_) => {
                number += 1;
                path = folder.join(format!("{name}-{number}.yaml"));
            }
        }
    }
}
