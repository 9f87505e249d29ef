//! `--from` and `--against`: compares the histories of saga instances with what the manifests would decide.
//!
//! A file is read one history after the other, so it can have any size. With faults it can have [`WITH_FAULTS_MAX`] histories.

use super::report::{counted, test_result};
use super::{Loaded, SimulateError, write_junit};
use crate::cli::SimulateArguments;
use crate::verbs::output::{cell, print, tenant};
use cloudlysis_core::saga::history::SagaHistory;
use cloudlysis_core::wire::id::Name;
use cloudlysis_simulator::simulation::{Simulation, describe_difference, describe_history};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::{Duration, Instant};

const WITH_FAULTS_MAX: usize = 1_000;

/// Calls `visit` for each history in a file.
fn read(
    file: &Path,
    mut visit: impl FnMut(SagaHistory) -> Result<(), SimulateError>,
) -> Result<(), SimulateError> {
    let mut reader = BufReader::new(File::open(file).map_err(|error| invalid(file, error))?);

    // Some programs begin a file with a byte order mark, which is not valid JSON.
    let bom = "\u{feff}".as_bytes();
    if reader.fill_buf().map_err(|error| invalid(file, error))?.starts_with(bom) {
        reader.consume(bom.len());
    }

    let mut histories = serde_json::Deserializer::from_reader(reader).into_iter().peekable();
    if histories.peek().is_none() {
        return Err(invalid(file, "it contains no history"));
    }
    histories.try_for_each(|history| {
        visit(history.map_err(|error| {
            invalid(file, format!("{error}; expected the output of `saga export`, in UTF-8"))
        })?)
    })
}

fn invalid(file: &Path, detail: impl ToString) -> SimulateError {
    SimulateError::History { file: file.to_owned(), detail: detail.to_string() }
}

/// A simulation with faults for each history in a file.
pub(super) fn simulations(file: &Path, base: &Simulation) -> Result<Vec<Simulation>, SimulateError> {
    let mut all = Vec::new();
    read(file, |history| {
        if all.len() == WITH_FAULTS_MAX {
            return Err(invalid(file, format!("at most {WITH_FAULTS_MAX} histories can be run with faults")));
        }
        all.push(
            base.of_history(&history)
                .map_err(|error| invalid(file, format!("{}: {error}", instance_name(&history))))?,
        );
        Ok(())
    })?;
    Ok(all)
}

/// Compares the histories in a file with what `against` would decide. A single history is also described in full.
pub(super) fn compare_recorded(
    file: &Path,
    against: &Loaded,
    arguments: &SimulateArguments,
) -> Result<(), SimulateError> {
    let mut summary = Summary::new(against, arguments);
    let mut last = None;
    read(file, |history| {
        summary.add(&history, None)?;
        last = Some(history);
        Ok(())
    })?;

    if summary.instances == 1
        && !arguments.json
        && let Some(only) = last
    {
        print(&describe_history(&only, &against.app.sagas[&only.saga], &against.manifests).to_string());
    }
    summary.finish()
}

/// Compares the histories of simulated worlds with what `against` would decide.
pub(super) fn compare_simulated(
    simulations: &[Simulation],
    against: &Loaded,
    arguments: &SimulateArguments,
) -> Result<(), SimulateError> {
    let mut summary = Summary::new(against, arguments);
    for seed in arguments.seeds() {
        for simulation in simulations {
            let histories = simulation
                .histories(seed, arguments.profile())
                .map_err(|violation| SimulateError::Comparison(violation.title))?;
            histories.iter().try_for_each(|history| summary.add(history, Some(seed)))?;
        }
        if arguments.time_limit_ms.is_some_and(|ms| summary.began.elapsed() >= Duration::from_millis(ms)) {
            break;
        }
    }
    summary.finish()
}

fn instance_name(history: &SagaHistory) -> String {
    format!(
        "{} {} of tenant {}",
        history.saga,
        cell(history.correlation.as_str()),
        tenant(&history.tenant_id)
    )
}

/// The comparisons so far.
struct Summary<'a> {
    against: &'a Loaded,
    arguments: &'a SimulateArguments,
    began: Instant,
    instances: usize,
    /// Instances without a difference, of which only a part could be compared.
    incomplete: usize,
    /// The number of entries that were compared.
    compared: usize,
    /// The instances whose next message is a dead letter.
    blocked: Vec<String>,
    /// The number of instances and an example, by saga and by the messages after which they differ.
    groups: BTreeMap<(Name, Vec<String>), (usize, String)>,
    /// Every instance that differs; only for JSON.
    changed: Vec<Value>,
}

impl<'a> Summary<'a> {
    fn new(against: &'a Loaded, arguments: &'a SimulateArguments) -> Self {
        Self {
            against,
            arguments,
            began: Instant::now(),
            instances: 0,
            incomplete: 0,
            compared: 0,
            blocked: Vec::new(),
            groups: BTreeMap::new(),
            changed: Vec::new(),
        }
    }

    /// Compares one history, and records the result. `seed` is that of its world, if it was simulated.
    fn add(&mut self, history: &SagaHistory, seed: Option<u64>) -> Result<(), SimulateError> {
        let SagaHistory { tenant_id, saga, correlation, .. } = history;
        let app = &self.against.app;
        let def = app
            .sagas
            .get(saga)
            .ok_or_else(|| SimulateError::Comparison(format!("`{}` has no saga `{saga}`", app.name)))?;
        let comparison = cloudlysis_core::saga::compare::compare(history, def, &app.natives)
            .map_err(|halt| SimulateError::Comparison(halt.to_string()))?;

        let differences = &comparison.differences;
        self.instances += 1;
        self.compared += comparison.compared;
        self.blocked.extend(history.blocked.iter().map(|cause| {
            format!("{} is blocked by a dead letter, which is not replayed: {cause}", instance_name(history))
        }));
        if differences.is_empty() {
            let is_incomplete = history.truncated || comparison.compared < history.entries.len();
            self.incomplete += usize::from(is_incomplete);
            return Ok(());
        }

        // Instances that differ after the same messages form a group. The first one is its example.
        let mut messages: Vec<String> =
            differences.iter().map(|difference| difference.received.clone()).collect();
        messages.sort();
        messages.dedup();
        let (count, _) = self.groups.entry((saga.clone(), messages)).or_insert_with(|| {
            let lines: Vec<String> = differences.iter().flat_map(describe_difference).collect();
            let seed = seed.map(|seed| format!(", seed {seed}")).unwrap_or_default();
            (0, format!("{}{seed}\n  {}", instance_name(history), lines.join("\n  ")))
        });
        *count += 1;
        if self.arguments.json {
            self.changed.push(json!({
                "tenant_id": tenant_id, "saga": saga, "correlation": correlation, "seed": seed,
                "differences": differences,
            }));
        }
        Ok(())
    }

    /// Prints the summary, and writes the JUnit file. It is an error if an instance would decide differently.
    fn finish(self) -> Result<(), SimulateError> {
        if self.compared == 0 {
            return Err(SimulateError::Comparison("no instance has a recorded transition".to_owned()));
        }

        let Self { arguments, began, instances, incomplete, groups, .. } = self;
        let changed: usize = groups.values().map(|(count, _)| count).sum();
        let group = |(count, example): &(usize, String)| match count {
            1 => format!("{example}\n"),
            _ => format!("{count} instances, such as {example}\n"),
        };
        let mut lines: Vec<String> = groups.values().map(group).collect();
        lines.push(match changed {
            0 => format!("{} compared: the sagas decide as recorded", counted(instances, "instance")),
            _ => "- was decided, + would be decided; --json lists every instance".to_owned(),
        });
        if incomplete > 0 {
            lines.push(format!(
                "{} could be compared only in part, or not at all",
                counted(incomplete, "instance")
            ));
        }
        lines.extend_from_slice(&self.blocked);
        let text = lines.join("\n");

        if arguments.json {
            let report = json!({
                "ok": changed == 0, "instances": instances, "incomplete": incomplete, "blocked": self.blocked,
                "changed": self.changed,
            });
            print(&report.to_string());
        } else {
            print(&text);
        }

        let error = (changed > 0).then_some(SimulateError::Changed { changed, of: instances });
        let failure = error.as_ref().map(|error| (error.to_string(), text));
        write_junit(&[test_result("sagas", "decide as recorded", began.elapsed(), failure)], arguments)?;
        error.map_or(Ok(()), Err)
    }
}
