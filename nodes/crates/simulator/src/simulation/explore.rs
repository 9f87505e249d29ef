//! Runs the worlds of many seeds on all processors, up to the first one that fails.
//!
//! The failure that is reported has the lowest seed, so it does not depend on the number of processors.

use super::scenario::{MessageType, Scenario};
use super::story::{Story, Violation};
use super::world::World;
use super::{Simulation, saved, shrink};
use crate::coverage::Coverage;
use crate::threads;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, ScheduleTarget, WorkKind};
use cloudlysis_core::saga::history::SagaHistory;
use cloudlysis_core::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

/// Which faults happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Profile {
    None,
    /// Everything that the guarantees cover.
    Contract,
    /// The broker also loses acknowledged messages. The nodes that have applied them must stop.
    Disaster,
}

pub struct Options<'a> {
    pub seeds: Range<u64>,
    pub profile: Profile,
    /// No further world begins after this time. The first one always runs.
    pub deadline: Option<Instant>,
    /// Called after each world.
    pub progress: &'a (dyn Fn(&Totals) + Sync),
}

/// What has happened in the worlds so far.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    pub worlds: u64,
    pub simulated_ms: u64,
    pub requests: u64,
    pub faults: u64,
    /// Effects that the simulated operator had to retry or settle.
    pub manual_actions: u64,
    /// Worlds that ended early, because the broker lost messages.
    pub data_losses: u64,
    /// Worlds that ended although sagas still had timers.
    pub cut_short: u64,
    /// The steps that sagas have requested.
    pub steps: BTreeSet<(Name, Name)>,
    /// The rules that were evaluated: the number of a version, and a position in its rules.
    pub(super) rules: BTreeSet<(u32, usize)>,
    /// By the text for a plan: in how many worlds it had errors, and one of them.
    pub(super) failed_plans: BTreeMap<String, (u64, String)>,
    pub(super) accepted: BTreeSet<MessageType>,
    /// The codes with which requests were refused.
    pub(super) refused: BTreeMap<MessageType, BTreeSet<String>>,
}

impl Totals {
    /// Adds the totals of one world.
    fn add(&mut self, other: Self) {
        self.worlds += 1;
        self.simulated_ms = self.simulated_ms.saturating_add(other.simulated_ms);
        self.requests += other.requests;
        self.faults += other.faults;
        self.manual_actions += other.manual_actions;
        self.data_losses += other.data_losses;
        self.cut_short += other.cut_short;
        self.steps.extend(other.steps);
        self.rules.extend(other.rules);
        for (plan, (worlds, error)) in other.failed_plans {
            // The least error, so that it does not depend on the order of the worlds.
            let (all, example) = self.failed_plans.entry(plan).or_insert((0, error.clone()));
            *all += worlds;
            *example = error.min(example.clone());
        }
        self.accepted.extend(other.accepted);
        for (message, codes) in other.refused {
            self.refused.entry(message).or_default().extend(codes);
        }
    }
}

/// A world in which something does not hold, made as small as possible.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Counterexample {
    pub seed: u64,
    pub requests: usize,
    pub faults: usize,
    /// It passes without any one of its requests and faults. `false` if the search reached its limit.
    pub is_minimal: bool,
    pub story: Story,
    /// A file for `tests/`. `None` if the world could not begin, comes from a history, or has a deployment.
    pub test: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    pub totals: Totals,
    pub failure: Option<Counterexample>,
}

/// What the workers share.
struct Progress {
    seeds: Range<u64>,
    totals: Totals,
    failed: Option<u64>,
}

impl Simulation {
    /// Runs worlds until one fails.
    #[must_use]
    pub fn explore(&self, options: &Options<'_>) -> Report {
        let start = match World::start(self) {
            Ok(start) => start,
            Err(violation) => {
                return Report {
                    totals: Totals::default(),
                    failure: Some(without_world(options.seeds.start, violation)),
                };
            }
        };

        let progress =
            Mutex::new(Progress { seeds: options.seeds.clone(), totals: Totals::default(), failed: None });
        let lock = || progress.lock().unwrap_or_else(PoisonError::into_inner);
        let next_seed = || {
            let is_late = options.deadline.is_some_and(|deadline| Instant::now() >= deadline);

            // The first world always runs, even after the deadline.
            lock().seeds.next().filter(|seed| !is_late || *seed == options.seeds.start)
        };

        let work = |start: World| {
            while let Some(seed) = next_seed() {
                let mut world = start.clone();
                let result = self.run_seed(&mut world, seed, options.profile);

                let mut progress = lock();
                progress.totals.add(world.totals);
                if result.is_err() {
                    // No further world begins. Those with lower seeds have begun already, and may still fail.
                    progress.seeds.end = 0;
                    progress.failed = Some(progress.failed.map_or(seed, |other| other.min(seed)));
                }
                (options.progress)(&progress.totals);
            }
        };

        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                // A world cannot be shared between threads.
                let start = start.clone();
                threads::spawn(scope, move || work(start));
            }
        });

        let Progress { totals, failed, .. } = progress.into_inner().unwrap_or_else(PoisonError::into_inner);
        Report { totals, failure: failed.map(|seed| self.counterexample(&start, seed, options)) }
    }

    fn run_seed(&self, world: &mut World<'_>, seed: u64, profile: Profile) -> Result<(), Violation> {
        let (scenario, faults) = self.scenario(seed, profile)?;
        world.run(scenario, Some(faults))
    }

    /// Repeats the failed world of a seed, shrinks its scenario, and describes the result.
    fn counterexample(&self, start: &World<'_>, seed: u64, options: &Options<'_>) -> Counterexample {
        let Options { profile, deadline, .. } = *options;
        let (scenario, faults) = match self.scenario(seed, profile) {
            Ok(generated) => generated,
            Err(violation) => return without_world(seed, violation),
        };
        let mut world = start.clone();
        let Err(violation) = world.run(scenario, Some(faults)) else { return not_repeatable(seed) };

        let (scenario, is_minimal) = shrink::shrink(start, world, &violation.title, deadline);
        let story = self.tell(&scenario);
        if story.violation.is_none() {
            return not_repeatable(seed);
        }

        let can_be_saved = self.recording.is_none() && self.next.is_none();
        let test = can_be_saved.then(|| saved::write(&violation.title, &self.name, &scenario));
        Counterexample {
            seed,
            requests: scenario.requests.len(),
            faults: scenario.faults.len(),
            is_minimal,
            story,
            test,
        }
    }

    /// Runs a scenario, and describes it.
    pub(super) fn tell(&self, scenario: &Scenario) -> Story {
        let tell = |simulation: &Self| simulation.story(|world| world.run(scenario.clone(), None));
        let whole = tell(self);
        if whole.violation.is_none() {
            return whole;
        }

        let shorter = self.without_unrelated_schedules(scenario).as_ref().map(tell);
        shorter.filter(|shorter| shorter.violation == whole.violation).unwrap_or(whole)
    }

    /// The simulation without schedules whose aggregates no request and no saga uses. They only make a story longer.
    fn without_unrelated_schedules(&self, scenario: &Scenario) -> Option<Self> {
        let mut used: BTreeSet<Name> =
            scenario.requests.iter().map(|request| request.message.of.owner.clone()).collect_tree();
        for def in self.app.sagas.values() {
            used.extend(def.aggregates());
            used.extend(def.steps().filter_map(|(_, kind)| match kind {
                WorkKind::Command { aggregate, .. } | WorkKind::ForRows { aggregate, .. } => {
                    Some(aggregate.clone())
                }
                WorkKind::Effect { .. } | WorkKind::Read { .. } | WorkKind::Saga { .. } => None,
            }));
        }

        let mut app = App::clone(&self.app);
        app.schedules.retain(|_, def| match &def.target {
            ScheduleTarget::Command { aggregate, .. } => used.contains(aggregate),
            ScheduleTarget::Effect { .. } | ScheduleTarget::Saga { .. } => true,
        });
        if app.schedules.len() == self.app.schedules.len()
            || scenario.requests.is_empty()
            || self.next.is_some()
        {
            return None;
        }
        Some(Self { app: Arc::new(app), ..self.clone() })
    }

    /// Runs the world of a seed, and describes all of it.
    #[must_use]
    pub fn tell_seed(&self, seed: u64, profile: Profile) -> Story {
        self.story(|world| self.run_seed(world, seed, profile))
    }

    fn story(&self, run: impl FnOnce(&mut World<'_>) -> Result<(), Violation>) -> Story {
        match World::start(self) {
            Ok(world) => world.narrate(run),
            Err(violation) => Story { lines: Vec::new(), violation: Some(violation) },
        }
    }

    /// The histories of the saga instances in the world of a seed. If the world fails, they are truncated there.
    ///
    /// # Errors
    /// When the world cannot begin.
    pub fn histories(&self, seed: u64, profile: Profile) -> Result<Vec<SagaHistory>, Violation> {
        let mut world = World::start(self)?;
        let (scenario, faults) = self.scenario(seed, profile)?;
        let has_failed = world.run(scenario, Some(faults)).is_err();

        let mut histories = world.histories()?;
        for history in &mut histories {
            let status = history.entries.last().map(|entry| &*entry.decided.status);
            history.truncated |= has_failed && matches!(status, Some("running" | "compensating"));
        }
        Ok(histories)
    }

    /// The number of steps in all sagas.
    #[must_use]
    pub fn steps(&self) -> usize {
        let sagas = self.versions().flat_map(|version| version.app.sagas.values());
        let steps: BTreeSet<_> =
            sagas.flat_map(|def| def.steps().map(|(step, _)| (&def.name, step))).collect_tree();
        steps.len()
    }

    /// The cases that all simulations of the application have reached so far.
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        Coverage::of(&self.app, &self.sources)
    }

    /// What the worlds have not tried. A simulation says nothing about it.
    #[must_use]
    pub fn gaps(&self, totals: &Totals) -> Vec<String> {
        let mut gaps = Vec::new();
        for (plan, (worlds, error)) in &totals.failed_plans {
            gaps.push(format!(
                "the plan for {plan} had errors in {worlds} world(s), so `deploy` would stop: {error}"
            ));
        }

        for message in &self.not_sent {
            gaps.push(format!("{message} is not sent: add it to `clients`, with a `payload`"));
        }

        if totals.cut_short > 0 {
            gaps.push(format!(
                "{} world(s) ended before all timers had fired: `limits.timers` lets them run longer",
                totals.cut_short
            ));
        }

        for def in self.app.schedules.values() {
            if !self.tenants.iter().any(|tenant| def.is_for(tenant)) {
                gaps.push(format!("schedule {} never fires: `tenants` has none of its tenants", def.name));
            }
        }

        for (message, codes) in &totals.refused {
            if !totals.accepted.contains(message) {
                let codes: Vec<&str> = codes.iter().map(String::as_str).take(5).collect();
                gaps.push(format!("{message} was always refused: {}", codes.join(", ")));
            }
        }

        for (saga, def) in &self.app.sagas {
            for (step, _) in def.steps() {
                if !totals.steps.contains(&(saga.clone(), step.clone())) {
                    let location = self
                        .sources
                        .step(saga, step)
                        .map(|location| format!("{location}: "))
                        .unwrap_or_default();
                    gaps.push(format!("{location}no world reached step `{step}` of saga `{saga}`"));
                }
            }
        }

        gaps.extend(self.unchecked_rules(totals));
        gaps
    }
}

/// The result for a seed that has failed only once.
fn not_repeatable(seed: u64) -> Counterexample {
    let violation = Violation::new("a world has failed, but not when it was repeated".to_owned(), None)
        .with("Native programs must not read clocks, random numbers or shared state.");
    without_world(seed, violation)
}

/// A failure that has no scenario and no story lines.
fn without_world(seed: u64, violation: Violation) -> Counterexample {
    let story = Story { lines: Vec::new(), violation: Some(violation) };
    Counterexample { seed, requests: 0, faults: 0, is_minimal: false, story, test: None }
}
