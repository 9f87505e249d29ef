//! Makes a failing scenario smaller: removes requests and faults, and shortens faults, as long as the same thing fails.
//!
//! A failure that a plan does not foresee matters more than one that it does. So no plan may become stricter, and the time between
//! a plan and its switch is removed only if the plan says the same without it.
//!
//! Limit: [`TURNS_MAX`]. It counts work and not time, so without a deadline the result is the same on every machine.

use super::generate::DURATIONS_MS;
use super::scenario::Scenario;
use super::world::{Verdict, World};
use std::time::Instant;

/// The most turns of all worlds that are tried.
const TURNS_MAX: u64 = 1_000_000;

/// Returns the smaller scenario, and whether it passes without any one of its requests and faults.
pub(super) fn shrink(
    start: &World<'_>,
    failed: World<'_>,
    title: &str,
    deadline: Option<Instant>,
) -> (Scenario, bool) {
    let mut search =
        Search { start, title, best: failed.scenario, verdicts: failed.verdicts, turns: 0, deadline };
    loop {
        let before = search.best.clone();
        search.remove(
            |best| best.faults.len(),
            |best, range| {
                let mut smaller = best.clone();
                smaller.faults.drain(range);
                smaller
            },
        );
        search.remove(
            |best| best.requests.len(),
            |best, range| best.without_requests(|at| range.contains(&at)),
        );
        search.shorten_faults();
        search.plan_earlier();
        search.shorten_gaps();

        if search.best == before {
            return (before, !search.is_exhausted());
        }
    }
}

struct Search<'a> {
    start: &'a World<'a>,
    title: &'a str,
    best: Scenario,
    /// What the plans of the best scenario say.
    verdicts: Vec<Verdict>,
    turns: u64,
    deadline: Option<Instant>,
}

impl Search<'_> {
    fn is_exhausted(&self) -> bool {
        self.turns >= TURNS_MAX || self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Keeps the candidate if it fails in the same way.
    fn keep(&mut self, candidate: Scenario) {
        self.keep_if(candidate, |_| true);
    }

    /// The same, if what its plans say also meets a condition.
    fn keep_if(&mut self, candidate: Scenario, is_wanted: impl Fn(&[Verdict]) -> bool) {
        if self.is_exhausted() {
            return;
        }

        let mut world = self.start.clone();
        let fails = world.run(candidate, None).is_err_and(|violation| violation.title == self.title);
        self.turns += world.turns();

        let is_stricter = world.verdicts.iter().zip(&self.verdicts).any(|(new, old)| new > old);
        if fails && !is_stricter && is_wanted(&world.verdicts) {
            self.best = world.scenario;
            self.verdicts = world.verdicts;
        }
    }

    /// Tries to remove all items, then halves, and so on down to single items.
    fn remove(
        &mut self,
        count: fn(&Scenario) -> usize,
        without: fn(&Scenario, std::ops::Range<usize>) -> Scenario,
    ) {
        let mut size = count(&self.best);
        while size > 0 {
            // From the back, so that a removal does not move the items that are still to be tried.
            let mut end = count(&self.best);
            while end > 0 && !self.is_exhausted() {
                let start = end.saturating_sub(size);
                self.keep(without(&self.best, start..end));
                end = start;
            }
            size /= 2;
        }
    }

    /// Gives each fault the shortest of the usual durations with which the scenario still fails.
    fn shorten_faults(&mut self) {
        for at in 0..self.best.faults.len() {
            for for_ms in DURATIONS_MS {
                if for_ms < self.best.faults[at].for_ms {
                    let mut shorter = self.best.clone();
                    shorter.faults[at].for_ms = for_ms;
                    self.keep(shorter);
                }
            }
        }
    }

    /// Makes each plan that has findings as early as possible, if it is clean then and the scenario still fails.
    fn plan_earlier(&mut self) {
        for at in 0..self.best.switches.len() {
            if self.verdicts.get(at).is_some_and(|verdict| *verdict != Verdict::Clean) {
                let earliest = self.with_gap(at, self.best.switches[at].at_ms);
                self.keep_if(earliest, |verdicts| verdicts.get(at) == Some(&Verdict::Clean));
            }
        }
    }

    /// Moves each plan to its switch, or else as close to it as the usual durations allow.
    fn shorten_gaps(&mut self) {
        for at in 0..self.best.switches.len() {
            for gap_ms in [0].into_iter().chain(DURATIONS_MS) {
                if gap_ms < self.best.switches[at].gap_ms {
                    self.keep(self.with_gap(at, gap_ms));
                }
            }
        }
    }

    fn with_gap(&self, at: usize, gap_ms: u64) -> Scenario {
        let mut scenario = self.best.clone();
        scenario.switches[at].gap_ms = gap_ms;
        scenario
    }
}
