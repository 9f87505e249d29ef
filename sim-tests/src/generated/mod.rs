//! Applications that a seed generates, as in swarm testing: each seed turns a random subset of the features on.
//!
//! ```text
//! seed ─► shape ─┬─► manifests: sagas with random steps, and what those use
//!                ├─► requests of clients
//!                └─► changes of these manifests
//! ```
//!
//! Each step and each entity has its own random numbers. So a smaller shape leaves the rest as it is, and `sim shrink` can
//! reduce the manifests.
//!
//! Limit: in a world that loses its runner, the events of an erased aggregate stay in the stream.

pub mod changes;
pub mod manifests;
pub mod requests;
mod saga;

pub use saga::{STEP_KINDS, kinds_of_steps};

use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeSet;

/// What a generated application can use. Every one has commands and views.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Feature {
    /// The next step depends on a reply, or on a value that was read.
    Branches,
    Effects,
    /// Effects with `at_most_once`.
    SingleCalls,
    Jobs,
    StateReads,
    RowReads,
    /// Child sagas, to a depth of three.
    Children,
    /// Children with an id that other steps can give too.
    ChildIds,
    /// Steps with `for`.
    Lists,
    /// Work for which its saga does not wait.
    SideWork,
    /// Steps that only wait.
    Timers,
    /// A timer that compensates the whole instance.
    Deadlines,
    Signals,
    /// Steps that wait for an event.
    Events,
    /// `runs: many`.
    ManyRuns,
    Compensations,
    Results,
    UniqueValues,
    Webhooks,
    Schedules,
    /// A view fails on some events, until an operator discards them.
    ViewErrors,
    /// Some of the aggregates whose events start sagas are erased. Fixed sagas fetch their addresses in all other ways.
    Erasures,
    /// A fixed saga, whose only child is in a case that it seldom takes.
    SpareChild,
    /// Two callers send commands with the same ids.
    Callers,
    /// Another producer publishes start events without a version, also after an erasure, and with a version that is taken.
    OtherProducer,
    /// With `RowReads`: a fixed saga that sends a command for each row of a view.
    ForRows,
}

impl Feature {
    pub const ALL: [Self; 26] = [
        Self::Branches,
        Self::Effects,
        Self::SingleCalls,
        Self::Jobs,
        Self::StateReads,
        Self::RowReads,
        Self::Children,
        Self::ChildIds,
        Self::Lists,
        Self::SideWork,
        Self::Timers,
        Self::Deadlines,
        Self::Signals,
        Self::Events,
        Self::ManyRuns,
        Self::Compensations,
        Self::Results,
        Self::UniqueValues,
        Self::Webhooks,
        Self::Schedules,
        Self::ViewErrors,
        Self::Erasures,
        Self::SpareChild,
        Self::Callers,
        Self::OtherProducer,
        Self::ForRows,
    ];

    /// The keyword in scripts.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Branches => "branches",
            Self::Effects => "effects",
            Self::SingleCalls => "single-calls",
            Self::Jobs => "jobs",
            Self::StateReads => "state-reads",
            Self::RowReads => "row-reads",
            Self::Children => "children",
            Self::ChildIds => "child-ids",
            Self::Lists => "lists",
            Self::SideWork => "side-work",
            Self::Timers => "timers",
            Self::Deadlines => "deadlines",
            Self::Signals => "signals",
            Self::Events => "events",
            Self::ManyRuns => "many-runs",
            Self::Compensations => "compensations",
            Self::Results => "results",
            Self::UniqueValues => "unique-values",
            Self::Webhooks => "webhooks",
            Self::Schedules => "schedules",
            Self::ViewErrors => "view-errors",
            Self::Erasures => "erasures",
            Self::SpareChild => "spare-child",
            Self::Callers => "callers",
            Self::OtherProducer => "other-producer",
            Self::ForRows => "for-rows",
        }
    }
}

/// The features and the size of a generated application. It is empty in other worlds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shape {
    pub seed: u64,
    pub features: BTreeSet<Feature>,
    /// The number of sagas that events start.
    pub sagas: u64,
    /// The number of steps of each of these.
    pub steps: u64,
    /// The number of aggregates to which clients send requests.
    pub entities: u64,
}

impl Shape {
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed).fork("shape");
        let on_in_four = rng.within(1, 3);

        let mut features = BTreeSet::new();
        let (first, later) = Feature::ALL.split_at(Feature::Callers as usize);
        features.extend(first.iter().filter(|_| rng.below(4) < on_in_four));

        // These have numbers of their own, so that the seed of a script keeps its sagas.
        features.extend(later.iter().filter(|feature| Rng::new(seed).fork(feature.name()).one_in(4)));
        if features.contains(&Feature::ViewErrors) {
            features.insert(Feature::RowReads);
        }

        Self { seed, features, sagas: rng.within(1, 2), steps: rng.within(2, 4), entities: rng.within(2, 6) }
    }

    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// The random numbers for one part of the application.
    fn rng_of(&self, part: &str) -> Rng {
        Rng::new(self.seed).fork("generated").fork(part)
    }

    /// The names of the sagas that events start.
    fn roots(&self) -> impl Iterator<Item = String> {
        (1..=self.sagas).map(|number| format!("root{number}"))
    }
}
