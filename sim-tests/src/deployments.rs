//! Worlds that deploy a generated change of a generated application, and perhaps roll it back. They are those of
//! `cloudlysis simulate --deploy`, with its crashes, takeovers and late nodes.
//!
//! - INV-DEP-7, and more: if no plan has an error, an unchecked part or a warning for clients, the world does not fail at all.
//!
//! A pair counts only if both versions are valid. A failure counts only if the new version holds without a deployment.

use crate::generated::Shape;
use crate::generated::changes::{self, Change, SIMULATION};
use cloudlysis_core::manifest::App;
use cloudlysis_core::{InjectedFaults, STACK_BYTES};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_simulator::simulation::{Options, Profile, Simulation};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;
use std::thread;

/// The worlds in which a new version shows a mistake of its own.
const WORLDS_ALONE: Range<u64> = 1..21;

/// How the pairs have ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// The plans were clean, and the world held.
    pub clean: u64,
    /// A plan was not clean.
    pub stopped: u64,
    /// Those of them whose world failed.
    pub harmful: u64,
    /// The new version also fails alone.
    pub wrong_alone: u64,
    /// The stories of the worlds that failed after clean plans.
    pub failures: Vec<String>,
}

fn load(shape: &Shape, changes: &[Change]) -> Option<Simulation> {
    let files = changes::files(shape, changes);
    let (simulations, manifests): (Vec<_>, Vec<_>) =
        files.into_iter().partition(|file| file.path == SIMULATION);
    let app = Arc::new(App::load(&manifests, &BTreeMap::new()).ok()?);
    Simulation::load(&app, &manifests, &simulations).ok()?.pop()
}

fn run(seed: u64, faults: InjectedFaults, counts: &mut Counts) {
    let rng = &mut Rng::new(seed).fork("changes");
    let shape = Shape::draw(seed);
    let first = load(&shape, &[]).expect("a generated application is valid").with_faults(faults);
    let unchanged = changes::files(&shape, &[]);
    let (changes, next) = loop {
        let changes = Change::draw_some(rng);
        if changes::files(&shape, &changes) != unchanged
            && let Some(next) = load(&shape, &changes)
        {
            break (changes, next);
        }
    };

    let story = first.deploying(&next, rng.one_in(2)).tell_seed(seed, Profile::Contract);
    let fails_alone = || {
        let options =
            Options { seeds: WORLDS_ALONE, profile: Profile::Contract, deadline: None, progress: &|_| {} };
        next.explore(&options).failure.is_some()
    };

    if story.lines.iter().any(|line| line.text.starts_with("  `plan`")) {
        counts.stopped += 1;
        counts.harmful += u64::from(story.violation.is_some());
    } else if story.violation.is_none() {
        counts.clean += 1;
    } else if fails_alone() {
        counts.wrong_alone += 1;
    } else {
        counts.failures.push(format!("{story}\nseed {seed} fails after {changes:?}"));
    }
}

/// Runs one pair for each seed, on all cores.
#[must_use]
pub fn run_pairs(seeds: Range<u64>, faults: InjectedFaults) -> Counts {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let run_share = |nth| {
        let mut counts = Counts::default();
        seeds.clone().skip(nth).step_by(threads).for_each(|seed| run(seed, faults, &mut counts));
        counts
    };

    thread::scope(|scope| {
        let spawn =
            |nth| thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, move || run_share(nth));
        let mut all = Counts::default();
        for share in Vec::from_iter((0..threads).map(spawn)) {
            let share = share.expect("a thread").join().expect("no panic");
            all.clean += share.clean;
            all.stopped += share.stopped;
            all.harmful += share.harmful;
            all.wrong_alone += share.wrong_alone;
            all.failures.extend(share.failures);
        }
        all
    })
}

/// Prints the result of some pairs. Returns whether all hold.
///
/// # Errors
/// If `out` cannot be written.
pub fn report(out: &mut impl Write, seeds: Range<u64>, faults: InjectedFaults) -> io::Result<bool> {
    let Counts { clean, stopped, harmful, wrong_alone, failures } = run_pairs(seeds, faults);
    failures.iter().try_for_each(|story| writeln!(out, "{story}\n"))?;

    let failed = failures.len();
    writeln!(
        out,
        "{clean} clean pairs hold, and {failed} fail; plans stop {stopped}, of which {harmful} do harm; {wrong_alone} new \
         versions fail alone"
    )?;
    Ok(failed == 0)
}
