//! Reduces a failing world to a small script, as long as the same invariant fails, or the same kind is found.
//!
//! ```text
//! a failing seed ─► fewer nodes, operators and orders ─► fewer random faults ─► a script
//!                   a step is kept only if the same invariant still fails
//! ```
//!
//! A random fault keeps its name and its details when others are removed (see [`chance`](crate::chance)). The steps are
//! repeated until none of them succeeds. Then nothing smaller fails: the failure is gone if any one fault or action is
//! removed, or if any one setting is lower by one. A different combination of faults may still be smaller.
//!
//! Limit: a time budget. After it the smallest script so far is returned.

use crate::chance::{FaultId, RandomFaults};
use crate::generated::manifests::text_of_sagas;
use crate::run::Failure;
use crate::script::{Script, Setting};
use crate::trace::Keep;
use crate::world::World;
use cloudlysis_core::faults::InjectedFault;
use std::time::{Duration, Instant};

/// A failing script, its failure, and how it was found.
#[derive(Clone, Debug)]
pub struct Shrunk {
    pub script: Script,
    pub failure: Failure,
    /// Number of random faults before the failure, in the first and in the smallest script.
    pub faults: (u64, u64),
    /// Number of worlds that were run.
    pub runs: u64,
    /// Whether the search finished within the budget, so that nothing smaller fails.
    pub is_complete: bool,
}

struct Shrink {
    fault: Option<InjectedFault>,
    until: Instant,
    runs: u64,
    best: Script,
    failure: Failure,
    /// The random faults before the failure, in the best script.
    happened: Vec<FaultId>,
}

impl Shrink {
    fn is_out_of_time(&self) -> bool {
        Instant::now() >= self.until
    }

    /// Runs a script. If it fails with the same invariant, it becomes the best one so far.
    fn fails(&mut self, script: Script) -> bool {
        if self.is_out_of_time() {
            return false;
        }

        self.runs += 1;
        let (failure, world) = script.run(self.fault, Keep::Nothing);
        let is_same =
            |new: &Failure| (new.invariant(), new.kind()) == (self.failure.invariant(), self.failure.kind());
        let Some(failure) = failure.filter(is_same) else { return false };

        self.happened = happened(world.as_ref());
        self.best = script;
        self.failure = failure;
        true
    }

    /// Reduces the settings (nodes, operators, orders, features, steps): each gets the smallest value that still fails, among 0, 1, 2, 4 and
    /// so on, and the next lower value.
    fn reduce_settings(&mut self) {
        for setting in Setting::all() {
            let current = setting.of(&self.best.plan(None));
            let (min, _) = setting.range();
            let mut next = min;
            while next < current {
                let mut smaller = self.best.clone();
                smaller.settings.retain(|(other, _)| *other != setting);
                smaller.settings.push((setting, next));
                if self.fails(smaller) {
                    break;
                }

                // Doubles the value, but does not jump over `current - 1`, and always moves on.
                next = (2 * next).min(current - 1).max(next + 1);
            }
        }
    }

    /// Removes random faults by delta debugging: first all of them, then smaller and smaller groups.
    fn reduce_faults(&mut self) {
        let mut group = self.happened.len();
        while group > 0 {
            let mut at = 0;
            while at < self.happened.len() && !self.is_out_of_time() {
                let rest = self.happened.iter().take(at).chain(self.happened.iter().skip(at + group));
                let random_faults = RandomFaults::Only(rest.copied().collect());

                // After a success, the next group has moved to `at`.
                if !self.fails(Script { random_faults, ..self.best.clone() }) {
                    at += group;
                }
            }
            group = if group == 1 { 0 } else { group.div_ceil(2) };
        }

        // Faults that did not happen before the failure have no part in it.
        self.best.random_faults = RandomFaults::Only(self.happened.iter().copied().collect());
    }

    fn reduce_actions(&mut self) {
        for at in (0..self.best.actions.len()).rev() {
            let mut smaller = self.best.clone();
            smaller.actions.remove(at);
            self.fails(smaller);
        }
    }
}

fn happened(world: Option<&World>) -> Vec<FaultId> {
    world.map(|world| world.chance().happened().to_vec()).unwrap_or_default()
}

/// Makes a failing script smaller; `None` if it does not fail.
pub fn shrink(script: Script, fault: Option<InjectedFault>, budget: Duration) -> Option<Shrunk> {
    let (failure, world) = script.run(fault, Keep::Nothing);
    let failure = failure?;
    let happened = happened(world.as_ref());
    let faults_before = happened.len() as u64;
    let invariant = failure.invariant();
    let until = Instant::now() + budget;
    let mut shrink =
        Shrink { fault, until, runs: 1, best: Script { finds: failure.kind(), ..script }, failure, happened };

    // With fewer faults, fewer orders may be enough, and the other way round.
    loop {
        let before = shrink.best.clone();
        shrink.reduce_settings();
        shrink.reduce_actions();
        shrink.reduce_faults();
        if shrink.best == before {
            break;
        }
    }

    let is_complete = !shrink.is_out_of_time();
    let Shrink { runs, mut best, failure, happened, .. } = shrink;
    best.shows = fault.zip(invariant);
    best.finds = best.finds.filter(|_| fault.is_none());
    best.settings.sort_by_key(|(_, value)| *value > 0);

    let story =
        if failure.kind().is_some() { failure.to_string() } else { text_of_sagas(&best.plan(None).shape) };
    best.comments.extend(story.lines().map(|line| line.trim().to_owned()));
    Some(Shrunk { script: best, failure, faults: (faults_before, happened.len() as u64), runs, is_complete })
}
