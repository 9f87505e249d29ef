//! The text output of the command line and the tests.

use crate::findings::Kind;
use crate::grid::Grid;
use crate::mutants::{self, MUTANTS, Mutant, MutantResult};
use crate::run::{self, Job, Verdict};
use crate::shrink::Shrunk;
use crate::trace::Keep;
use crate::world::runbook::Reaction;
use crate::world::{Stats, World};
use cloudlysis_core::registry::{self, invariants};
use cloudlysis_core::{Invariant, Mark, MarkCounts};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// Number of causes that are shown for a failure.
const CAUSES_MAX: usize = 24;
/// How often a long command prints its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// The combined results of many runs.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub runs: u64,
    pub stats: Stats,
    /// The coverage marks that they hit.
    pub marks: MarkCounts,
    /// How nodes reacted to disasters.
    pub grid: Grid,
    /// The simulated time of all worlds, in nanoseconds.
    pub simulated_ns: u128,
    /// By kind of finding: the number of worlds that have it, and the one with the lowest seed.
    pub kinds: BTreeMap<Kind, (u64, Job)>,
    /// The failed runs, and the invariants that did not hold.
    pub failed: Vec<(Job, Option<Invariant>)>,
}

impl Summary {
    pub fn add(&mut self, verdict: &Verdict) {
        self.runs += 1;
        self.stats.add(&verdict.stats);
        self.marks.add(&verdict.marks);
        verdict.aftermath.iter().for_each(|aftermath| self.grid.add(aftermath));
        self.simulated_ns += u128::from(verdict.simulated_ns);
        for kind in &verdict.kinds {
            let (worlds, first) = self.kinds.entry(*kind).or_insert((0, verdict.job));
            *worlds += 1;
            if verdict.job.seed < first.seed {
                *first = verdict.job;
            }
        }
        if let Some(failure) = &verdict.failure {
            self.failed.push((verdict.job, failure.invariant()));
        }
    }

    /// Prints a table of the crashes. Returns whether every cell was reached or has a listed reason.
    pub fn print_crashes(&self, out: &mut impl Write) -> io::Result<bool> {
        writeln!(out)?;
        self.stats.crashed.print(out)?;
        let never = self.stats.crashed.unexplained();
        for (kind, at, outcome) in &never {
            writeln!(out, "no {kind:?} ever died at {at:?} and left {outcome:?}")?;
        }
        Ok(never.is_empty())
    }

    /// Coverage marks that no run hit.
    pub fn missed_marks(&self) -> Vec<Mark> {
        registry::marks::all().filter(|mark| self.marks.count(*mark) == 0).collect()
    }
}

/// Runs jobs, stops at the first failure, and explains it.
pub fn run(out: &mut (impl Write + Send), jobs: &[Job]) -> io::Result<Summary> {
    let summary = run_until(out, jobs, |summary| !summary.failed.is_empty())?;
    for (job, _) in &summary.failed {
        writeln!(out, "\n{}", run::story(*job, CAUSES_MAX))?;
    }
    Ok(summary)
}

/// Runs jobs until the summary is enough, and prints one line for each failure.
pub fn run_until(
    out: &mut (impl Write + Send),
    jobs: &[Job],
    is_enough: fn(&Summary) -> bool,
) -> io::Result<Summary> {
    let started = Instant::now();
    let mut last_progress = started;
    let mut summary = Summary::default();
    let mut written = Ok(());

    run::run_all(jobs, Keep::Nothing, |verdict| {
        summary.add(&verdict);
        if let Some(failure) = verdict.failure.as_ref().map(ToString::to_string) {
            written =
                writeln!(out, "{}: {}", verdict.job.arguments(), failure.lines().next().unwrap_or_default());
        } else if last_progress.elapsed() > PROGRESS_EVERY {
            last_progress = Instant::now();
            written = writeln!(
                out,
                "{:>7} of {} runs, {} s",
                summary.runs,
                jobs.len(),
                started.elapsed().as_secs()
            );
        }
        !is_enough(&summary) && written.is_ok()
    });
    written?;

    print_summary(out, &summary, started.elapsed())?;
    Ok(summary)
}

fn print_summary(out: &mut impl Write, summary: &Summary, duration: Duration) -> io::Result<()> {
    let Summary { runs, stats, marks, simulated_ns, failed, kinds, grid: _ } = summary;
    let per_s = |count: u64| u128::from(count) * 1_000 / duration.as_millis().max(1);
    writeln!(out, "{runs} runs in {:.1} s: {} runs/s", duration.as_secs_f32(), per_s(*runs))?;
    writeln!(
        out,
        "{} turns ({}/s), {} commits, {} events",
        stats.turns,
        per_s(stats.turns),
        stats.commits,
        stats.events
    )?;
    writeln!(out, "{} crashes, {} faults of all kinds", stats.crashes, stats.faults)?;
    writeln!(out, "{} simulated hours", simulated_ns / 3_600_000_000_000)?;
    writeln!(out, "marks:")?;
    for mark in registry::marks::all() {
        let hits = marks.count(mark);
        writeln!(out, "  {hits:>10}  {:<28} {}", mark.id(), mark.sentence())?;
    }
    stats.meetings.print(out)?;
    for (kind, (worlds, first)) in kinds {
        let status = if kind.is_expected() { "expected" } else { "NEW" };
        writeln!(out, "{worlds:>6} worlds  {status:<8}  {} --finds {kind}", first.arguments())?;
    }
    writeln!(out, "{} violations", failed.len())
}

/// Selects the lines that a replay prints.
#[derive(Clone, Debug)]
pub struct Lines {
    /// Number of last lines; 0 for all.
    pub last: usize,
    /// Only lines that contain this text.
    pub containing: Option<String>,
}

/// Runs one job again and prints its events. Returns whether all invariants hold.
pub fn replay(out: &mut impl Write, job: Job, lines: &Lines) -> io::Result<bool> {
    let (verdict, world) = job.run(Keep::Lines);
    if let Some(world) = &world {
        let all = world.trace().tail(usize::MAX);
        let chosen: Vec<&String> = match &lines.containing {
            Some(text) => all.iter().filter(|line| line.contains(text.as_str())).collect(),
            None => all.iter().collect(),
        };
        let skip = if lines.last == 0 { 0 } else { chosen.len().saturating_sub(lines.last) };
        for line in chosen.into_iter().skip(skip) {
            writeln!(out, "{line}")?;
        }
    }

    let Verdict { failure, stats, hash, simulated_ns, .. } = verdict;
    writeln!(
        out,
        "\nhash {hash:016x}, {} turns, {} crashes, {} ms",
        stats.turns,
        stats.crashes,
        simulated_ns / 1_000_000
    )?;
    for finding in world.iter().flat_map(World::findings).filter(|finding| finding.kind.is_expected()) {
        writeln!(out, "\nexpected: {finding}\n")?;
    }
    match &failure {
        None => writeln!(out, "nothing unexpected has happened")?,
        Some(_) => writeln!(out, "{}", run::story(job, CAUSES_MAX))?,
    }
    Ok(failure.is_none())
}

/// Runs every job twice, and returns the jobs whose runs differ.
pub fn meta(out: &mut impl Write, jobs: &[Job]) -> io::Result<Vec<Job>> {
    let mut first = BTreeMap::new();
    let mut differing = Vec::new();
    let key = |job: &Job| (job.application, job.seed, job.scenario);

    run::run_all(jobs, Keep::Hash, |verdict| {
        first.insert(key(&verdict.job), verdict.hash);
        true
    });
    run::run_all(jobs, Keep::Hash, |verdict| {
        if first.get(&key(&verdict.job)) != Some(&verdict.hash) {
            differing.push(verdict.job);
        }
        true
    });

    let combined = first.values().fold(0_u64, |combined, hash| combined.rotate_left(5) ^ hash);
    for job in &differing {
        writeln!(out, "two runs of one seed differ: {}", job.replay_command())?;
    }
    writeln!(
        out,
        "{} seeds, each run twice: {} differ; hash of all {combined:016x}",
        first.len(),
        differing.len()
    )?;
    Ok(differing)
}

/// Prints how far a failing world was reduced.
pub fn shrunk(out: &mut impl Write, shrunk: &Shrunk) -> io::Result<()> {
    let Shrunk { failure, faults: (before, after), runs, is_complete, .. } = shrunk;
    // The script has the story of a finding.
    if failure.kind().is_none() {
        writeln!(out, "{failure}")?;
    }
    writeln!(out, "of {before} faults {after} are left, after {runs} runs")?;
    if *is_complete {
        writeln!(out, "nothing smaller fails: no single fault or step can be removed")
    } else {
        writeln!(out, "the time was over: there may be something smaller")
    }
}

/// Injects every fault, and returns those that none of their listed invariants caught.
pub fn mutants(
    out: &mut (impl Write + Send),
    first_seed: u64,
    only: Option<&str>,
) -> io::Result<Vec<&'static Mutant>> {
    writeln!(out, "| injected fault | scenario | killed by | seeds to kill | budget | also noticed by |")?;
    writeln!(out, "|---|---|---|---|---|---|")?;

    let named = |mutant: &&Mutant| only.is_none_or(|name| format!("{:?}", mutant.fault) == name);
    let chosen: Vec<&'static Mutant> = MUTANTS.iter().filter(named).collect();

    let mut results = BTreeMap::new();
    let mut printed = 0;
    let mut alive = Vec::new();
    let mut written = Ok(());
    run::on_all_cores(
        &chosen,
        |mutant| mutants::run_mutant(mutant, first_seed),
        |index, result| {
            results.insert(index, result);
            // The results are printed in the order of the table, not in the order in which they arrive.
            while let (Some(result), Some(mutant)) = (results.remove(&printed), chosen.get(printed)) {
                printed += 1;
                if result.killed.is_none() {
                    alive.push(*mutant);
                }
                if written.is_ok() {
                    written = print_result(out, mutant, result);
                }
            }
            written.is_ok()
        },
    );

    written?;
    Ok(alive)
}

fn print_result(
    out: &mut impl Write,
    mutant: &Mutant,
    MutantResult { killed, noticed_by }: MutantResult,
) -> io::Result<()> {
    let (by, seeds) = killed.map_or_else(
        || ("NOTHING".to_owned(), "-".to_owned()),
        |(invariant, seeds)| (invariant.id().to_owned(), seeds.to_string()),
    );
    let Mutant { fault, scenario, seeds_max, .. } = mutant;
    let others: Vec<String> = noticed_by.into_iter().collect();
    let others = others.join(", ");
    writeln!(out, "| {fault:?} | {scenario} | {by} | {seeds} | {seeds_max} | {others} |")?;
    out.flush()
}

/// Runs disasters and prints the grid. Returns the summary and the grid.
pub fn disasters(out: &mut (impl Write + Send), jobs: &[Job]) -> io::Result<(Summary, Grid)> {
    let summary = run(out, jobs)?;
    writeln!(out)?;
    summary.grid.print(out)?;
    let is_silent = |invariant: &Invariant| {
        [invariants::DIV_1, invariants::AGG_8, invariants::CONSUMER_6].contains(invariant)
    };
    let silent = summary.failed.iter().filter_map(|(_, invariant)| *invariant).filter(is_silent).count();
    let [detected, halted, quarantined, agrees] = Reaction::ALL.map(|reaction| summary.grid.total(reaction));
    writeln!(
        out,
        "\n{} disasters: {detected} detected, {halted} halted, {quarantined} quarantined, {agrees} agree; {silent} silent",
        summary.runs
    )?;
    for (disaster, stream, kind) in summary.grid.unexplained() {
        writeln!(out, "no {kind:?} ever noticed {} of {stream}", disaster.as_str())?;
    }
    let grid = summary.grid.clone();
    Ok((summary, grid))
}
