//! Runs one seed, or many seeds on all cores, and explains a failure.

use crate::findings::{Finding, Kind};
use crate::generated::manifests::text_of_sagas;
use crate::oracles::Violation;
use crate::plan::{Application, Scenario, WorldPlan};
use crate::trace::Keep;
use crate::world::runbook::Aftermath;
use crate::world::{Stats, World};
use cloudlysis_core::faults::{InjectedFault, InjectedFaults};
use cloudlysis_core::{Checks, Invariant, MarkCounts};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fmt, thread};

/// Number of last events that are shown before a failure.
const TAIL_MAX: usize = 12;

/// One run of the simulator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Job {
    pub application: Application,
    pub seed: u64,
    pub scenario: Scenario,
    pub fault: Option<InjectedFault>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub job: Job,
    /// The invariant that did not hold, or the panic.
    pub failure: Option<Failure>,
    /// The kinds of all findings, also the expected ones.
    pub kinds: Vec<Kind>,
    pub stats: Stats,
    /// The coverage marks that were hit.
    pub marks: MarkCounts,
    /// How nodes reacted to the disaster, if there was one.
    pub aftermath: Option<Aftermath>,
    /// The simulated time, in nanoseconds.
    pub simulated_ns: u64,
    /// The hash of all events, if it was requested.
    pub hash: u64,
}

/// Why a run failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// An invariant did not hold.
    Violation(Violation),
    /// A wrong result that did not end the world.
    Found(Finding),
    /// A machine or an oracle panicked.
    Panicked(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(violation) => write!(f, "{violation}"),
            Self::Found(finding) => write!(f, "{finding}"),
            Self::Panicked(message) => write!(f, "panicked: {message}"),
        }
    }
}

impl Failure {
    pub const fn invariant(&self) -> Option<Invariant> {
        match self {
            Self::Violation(violation) => Some(violation.invariant),
            Self::Found(finding) => Some(finding.kind.invariant()),
            Self::Panicked(_) => None,
        }
    }

    /// The kind, if it is a finding.
    pub const fn kind(&self) -> Option<Kind> {
        if let Self::Found(finding) = self { Some(finding.kind) } else { None }
    }
}

impl Job {
    /// The command that repeats this run.
    pub fn replay_command(&self) -> String {
        format!("cargo run -p sim-tests --bin sim -- replay {}", self.arguments())
    }

    /// The command that reduces this run to a small script with the same failure.
    pub fn shrink_command(&self) -> String {
        format!("cargo run --profile sim -p sim-tests --bin sim -- shrink {}", self.arguments())
    }

    /// The arguments of `sim` that select this run.
    pub(crate) fn arguments(&self) -> String {
        let Self { application, seed, scenario, fault } = self;
        let fault = fault.map(|fault| format!(" --fault {fault:?}")).unwrap_or_default();
        format!("--app {application} --scenario {scenario} --seed {seed}{fault}")
    }

    fn plan(self) -> WorldPlan {
        let injected = self.fault.map_or(InjectedFaults::NONE, InjectedFaults::planted);
        WorldPlan::draw(self.application, self.seed, self.scenario, injected)
    }

    /// Runs the job. Returns the final world too, unless it could not be created.
    pub fn run(self, keep: Keep) -> (Verdict, Option<World>) {
        let mut plan = self.plan();
        if keep == Keep::Lines {
            // For a detailed trace, the turn that broke the state must be found.
            plan.checks = Checks::EveryTurn;
        }

        let (failure, world) = run_plan(plan, keep);
        let verdict = Verdict {
            job: self,
            failure,
            kinds: world.iter().flat_map(World::findings).map(|finding| finding.kind).collect(),
            stats: world.as_ref().map(World::stats).unwrap_or_default(),
            marks: world.as_ref().map(World::marks).unwrap_or_default(),
            aftermath: world.as_ref().and_then(World::aftermath).cloned(),
            simulated_ns: world.as_ref().map_or(0, World::now_ns),
            hash: world.as_ref().map_or(0, |world| world.trace().hash()),
        };
        (verdict, world)
    }
}

/// Runs a plan. Returns the final world too, unless it could not be created.
pub(crate) fn run_plan(plan: WorldPlan, keep: Keep) -> (Option<Failure>, Option<World>) {
    // The world outlives a panic, because shrinking needs the faults that happened.
    let mut world = None;
    let failure = match catch_unwind(AssertUnwindSafe(|| world.insert(World::new(plan, keep)?).run())) {
        Ok(result) => result.err().map(Failure::Violation),
        Err(panic) => Some(Failure::Panicked(message(panic.as_ref()))),
    };

    let unexpected = world.iter().flat_map(World::findings).find(|finding| !finding.kind.is_expected());
    (failure.or_else(|| unexpected.cloned().map(Failure::Found)), world)
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

/// Runs jobs on all cores, in any order. `each` gets every verdict, and returns whether to continue.
pub fn run_all(jobs: &[Job], keep: Keep, mut each: impl FnMut(Verdict) -> bool + Send) {
    on_all_cores(jobs, |job| job.run(keep).0, |_, verdict| each(verdict));
}

/// Processes items on all cores, in any order. `each` gets the index of an item and its result, and returns whether to
/// continue.
pub fn on_all_cores<I: Sync, O: Send>(
    items: &[I],
    work: impl Fn(&I) -> O + Sync,
    each: impl FnMut(usize, O) -> bool + Send,
) {
    let next = AtomicUsize::new(0);
    let each = Mutex::new((each, true));
    let cores = thread::available_parallelism().map_or(1, usize::from);

    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { return };
                    let result = work(item);
                    let Ok(mut each) = each.lock() else { return };
                    let (callback, continues) = &mut *each;
                    if !*continues {
                        return;
                    }
                    *continues = callback(index, result);
                }
            });
        }
    });
}

/// One job for each of the consecutive seeds. The scenarios are used in turn.
pub fn jobs(
    application: Application,
    first_seed: u64,
    seeds: u64,
    scenarios: &[Scenario],
    fault: Option<InjectedFault>,
) -> Vec<Job> {
    let all = (0..seeds).flat_map(|offset| {
        let at = usize::try_from(offset % scenarios.len() as u64).unwrap_or_default();
        let scenario = scenarios.get(at).copied()?;
        Some(Job { application, seed: first_seed.wrapping_add(offset), scenario, fault })
    });
    all.collect()
}

/// Describes a failure: the last events, the causes of the failure, and the commands that shrink and replay the run.
pub fn story(job: Job, causes_max: usize) -> String {
    let (verdict, world) = job.run(Keep::Lines);
    let Some(failure) = verdict.failure else { return "it does not fail any more".to_owned() };

    let mut out = String::new();
    let mut line = |text: &str| {
        out.push_str(text);
        out.push('\n');
    };
    if let (Failure::Violation(violation), Some(world)) = (&failure, &world) {
        line(&format!("seed {} in scenario {}: the last that happened", job.seed, job.scenario.as_str()));
        for event in world.trace().tail(TAIL_MAX) {
            line(&event);
        }
        line("\nwhat led to it:");
        for cause in world.trace().chain(violation.event, causes_max) {
            line(&cause);
        }
        line("");
    }

    if job.application == Application::Generated {
        line(&text_of_sagas(&job.plan().shape));
    }
    line(&failure.to_string());
    line("");
    line(&job.shrink_command());
    out.push_str(&job.replay_command());
    out
}
