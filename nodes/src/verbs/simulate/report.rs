//! The result of one simulation as text, as JSON, and as a test for JUnit.

use crate::cli::SimulateArguments;
use cloudlysis_simulator::simulation::{
    Counterexample, Report, Simulation, Story, StoryLine, Totals, duration_text,
};
use cloudlysis_simulator::{Failure, Location, Position, TestResult};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

const DAY_MS: u64 = 86_400_000;

pub(super) struct Outcome<'s> {
    pub(super) simulation: &'s Simulation,
    pub(super) report: Report,
    /// The story of `--seed`, if the world has passed.
    pub(super) story: Option<Story>,
    /// The command line that repeats the failure.
    pub(super) replay: Option<String>,
    pub(super) saved: Option<PathBuf>,
    pub(super) took: Duration,
}

/// `1 world`, `2 worlds`
pub(super) fn counted(count: impl ToString, word: &str) -> String {
    let count = count.to_string();
    format!("{count} {word}{}", if count == "1" { "" } else { "s" })
}

/// The progress line.
pub(super) fn totals(simulation: &Simulation, totals: &Totals) -> String {
    // Longer times are rounded down to minutes or to days.
    let time = match totals.simulated_ms {
        ms @ ..60_000 => duration_text(ms),
        ms @ ..DAY_MS => duration_text(ms - ms % 60_000),
        ms => counted(ms / DAY_MS, "day"),
    };
    let worlds = counted(totals.worlds, "world");
    let faults = counted(totals.faults, "fault");
    format!(
        "{worlds}, {time} simulated, {faults}, {} of {} saga steps",
        totals.steps.len(),
        simulation.steps()
    )
}

pub(super) fn text(outcome: &Outcome<'_>, arguments: &SimulateArguments) -> String {
    let Outcome { simulation, report, story, took, .. } = outcome;
    if let Some(failure) = &report.failure {
        return failure_text(outcome, failure);
    }

    let mut lines: Vec<String> = story.iter().map(ToString::to_string).collect();
    lines.push(format!(
        "{}: passed in {:.1} s: {}",
        simulation.name,
        took.as_secs_f64(),
        totals(simulation, &report.totals)
    ));
    lines.extend(notes(outcome, arguments).iter().map(|note| format!("  {note}")));
    lines.join("\n")
}

/// What limits the meaning of a simulation that has passed.
fn notes(Outcome { simulation, report, .. }: &Outcome<'_>, arguments: &SimulateArguments) -> Vec<String> {
    let Totals { worlds, manual_actions, data_losses, .. } = report.totals;
    let mut notes = Vec::new();
    if arguments.seed.is_none() && worlds < arguments.seeds {
        notes.push("the time limit was reached".to_owned());
    }
    if let Some(name) = &arguments.plant {
        notes.push(format!("the planted mistake `{name}` was NOT found"));
    }
    if !arguments.deploy.is_empty() {
        let folders = [&arguments.application.app_dir].into_iter().chain(&arguments.deploy);
        let folders = Vec::from_iter(folders.map(|folder| folder.display().to_string()));
        notes.push(format!(
            "the versions are {}; the coverage counts only the first",
            folders.join(", then ")
        ));
    }
    if !simulation.has_file() {
        notes.push("only the built-in checks ran: write your own rules in simulation/*.yaml".to_owned());
    }
    if manual_actions > 0 {
        notes.push(format!("effects were parked {}", counted(manual_actions, "time")));
    }
    if data_losses > 0 {
        let worlds = counted(data_losses, "world");
        notes.push(format!("the broker lost messages in {worlds}; rules were checked up to the loss"));
    }

    notes.extend(simulation.gaps(&report.totals));
    notes
}

fn failure_text(Outcome { simulation, replay, saved, .. }: &Outcome<'_>, failure: &Counterexample) -> String {
    let Counterexample { seed, requests, faults, is_minimal, story, test } = failure;
    let name = &simulation.name;
    let replay = replay.as_deref().unwrap_or_default();

    // The world could not begin, so there is nothing to replay.
    if story.lines.is_empty() {
        return format!("{name}: {story}");
    }

    let size = format!("{} and {}", counted(requests, "request"), counted(faults, "fault"));
    let minimal = if *is_minimal { "nothing smaller fails" } else { "a smaller world may fail too" };
    let saved = match (saved, test) {
        (Some(path), _) => format!("saved as a test: {}\n", path.display()),
        (None, Some(_)) => "add --save to keep it as a test\n".to_owned(),
        (None, None) => String::new(),
    };
    format!("{name}: seed {seed} fails with {size}; {minimal}\n\n{story}\nreplay: {replay}\n{saved}")
}

pub(super) fn json(Outcome { simulation, report, story, replay, saved, took }: &Outcome<'_>) -> Value {
    let place = |location: &Option<Location>| {
        location.as_ref().map(|Location { file, line }| json!({ "file": file, "line": line }))
    };
    let line = |line: &StoryLine| {
        let StoryLine { at_ms, tenant, location, text } = line;
        json!({ "at_ms": at_ms, "tenant_id": tenant, "location": place(location), "text": text.trim_start() })
    };

    let story = report.failure.as_ref().map(|failure| &failure.story).or(story.as_ref());
    let failure = report.failure.as_ref().and_then(|failure| {
        let violation = failure.story.violation.as_ref()?;
        Some(json!({
            "seed": failure.seed,
            "title": violation.title,
            "location": place(&violation.location),
            "details": violation.details,
            "minimal": failure.is_minimal,
            "replay": replay,
            "test": failure.test,
            "saved": saved.as_ref().map(|path| path.to_string_lossy()),
        }))
    });

    let totals = &report.totals;
    json!({
        "simulation": simulation.name,
        "ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        "worlds": totals.worlds,
        "simulated_ms": totals.simulated_ms,
        "requests": totals.requests,
        "faults": totals.faults,
        "gaps": if failure.is_some() { Vec::new() } else { simulation.gaps(totals) },
        "failure": failure,
        "story": story.map(|story| story.lines.iter().map(line).collect::<Value>()),
    })
}

pub(super) fn junit(outcome: &Outcome<'_>, arguments: &SimulateArguments) -> TestResult {
    let violation = outcome.report.failure.as_ref().and_then(|failure| failure.story.violation.as_ref());
    let failure = violation.map(|violation| (violation.title.clone(), text(outcome, arguments)));
    test_result(
        outcome.simulation.file.as_deref().unwrap_or("app.yaml"),
        &outcome.simulation.name,
        outcome.took,
        failure,
    )
}

/// A result for JUnit. `failure` is a title and a text.
pub(super) fn test_result(
    file: &str,
    name: &str,
    took: Duration,
    failure: Option<(String, String)>,
) -> TestResult {
    let at = Position { line: 1, column: 1 };
    let failure = failure.map(|(step, text)| Failure {
        step,
        at,
        notes: text.lines().map(str::to_owned).collect(),
        differences: Vec::new(),
    });
    TestResult { file: file.to_owned(), name: name.to_owned(), at, took, failure }
}
