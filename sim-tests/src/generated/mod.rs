//! Applications that a seed generates, as in swarm testing: each seed turns a random subset of the features on.
//!
//! ```text
//! seed ─► shape ─┬─► manifests: sagas with random steps, and what those use
//!                ├─► payments: bills, and the route of their amounts
//!                ├─► requests of clients
//!                └─► changes of these manifests
//! ```
//!
//! Each step and each entity has its own random numbers. So a smaller shape leaves the rest as it is, and `sim shrink` can
//! reduce the manifests.

pub mod amounts;
pub mod changes;
pub mod manifests;
pub mod payments;
pub mod requests;
mod saga;

pub use saga::{STEP_KINDS, kinds_of_steps};

use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeSet;

cloudlysis_machine::named_enum! {
    /// What a generated application can use. Every one has commands and views.
    pub enum Feature {
        /// The next step depends on a reply, or on a value that was read.
        Branches = "branches",
        Effects = "effects",
        /// Effects with `at_most_once`.
        SingleCalls = "single-calls",
        Jobs = "jobs",
        StateReads = "state-reads",
        RowReads = "row-reads",
        /// Child sagas, to a depth of three.
        Children = "children",
        /// Children with an id that other steps can give too.
        ChildIds = "child-ids",
        /// Steps with `for`.
        Lists = "lists",
        /// Work for which its saga does not wait.
        SideWork = "side-work",
        /// Steps that only wait.
        Timers = "timers",
        /// A timer that compensates the whole instance.
        Deadlines = "deadlines",
        Signals = "signals",
        /// Steps that wait for an event.
        Events = "events",
        /// `runs: many`.
        ManyRuns = "many-runs",
        Compensations = "compensations",
        Results = "results",
        UniqueValues = "unique-values",
        Webhooks = "webhooks",
        Schedules = "schedules",
        /// A view fails on some events, until an operator discards them.
        ViewErrors = "view-errors",
        /// Some of the aggregates whose events start sagas are erased. Fixed sagas fetch their addresses in all other ways.
        Erasures = "erasures",
        /// A fixed saga, whose only child is in a case that it seldom takes.
        SpareChild = "spare-child",
        /// Two callers send commands with the same ids.
        Callers = "callers",
        /// Another producer publishes start events without a version, also after an erasure, and with a version that is taken.
        OtherProducer = "other-producer",
        /// With `RowReads`: a fixed saga that sends a command for each row of a view.
        ForRows = "for-rows",
        /// Some events name no item, and some commands make their program fail. Operators correct them.
        Mistakes = "mistakes",
        /// With `Effects`: four fixed sagas, whose timers race with events and signals.
        Races = "races",
        /// Calls go to the inboxes of two hosts, which have troubles.
        Receivers = "receivers",
        /// Bills, whose amounts must reach the service.
        Payments = "payments",
        /// Some programs copy a whole payload or state.
        WholePayloads = "whole-payloads",
        /// Some programs read the amount with `.?`.
        OptionalReads = "optional-reads",
        /// Euros are decimals.
        Decimals = "decimals",
        /// The URL of the payment has the id of its bill.
        ComputedUrls = "computed-urls",
        /// The sagas of the bills have `auto_migrate` in most versions.
        AutoMigrations = "auto-migrations",
        /// With `Events`: a saga ignores an event with an empty case.
        EmptyCases = "empty-cases",
        /// With `Erasures`: views that have programs for `erased`.
        ErasedPrograms = "erased-programs",
        /// While the runner is down, signals are stored without a check.
        UncheckedSignals = "unchecked-signals",
        /// The broker reports its outages, as a cluster does. Some timers have a `grace` of their own.
        GracePeriods = "grace-periods",
        /// With `Erasures`: `erased` starts a saga, whose descendants outlast it.
        Removals = "removals",
        /// With `Jobs`: slots, head starts and a rate.
        JobLimits = "job-limits",
        /// With `Effects`: a fixed saga that operators restart from its steps. Some responses to it lose their body.
        Restarts = "restarts",
    }
}

/// With these, the streams do not show in which order the racing sagas have got their messages.
pub const HIDE_RACES: [Feature; 3] = [Feature::Erasures, Feature::OtherProducer, Feature::Mistakes];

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
    pub bills: u64,
}

impl Shape {
    pub fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed).fork("shape");
        let on_in_four = rng.within(1, 3);

        let mut features = BTreeSet::new();
        let (first, later) = Feature::ALL.split_at(Feature::Callers as usize);
        features.extend(first.iter().filter(|_| rng.below(4) < on_in_four));

        // These have numbers of their own, so that the seed of a script keeps its sagas.
        let one_in = |feature: Feature| if feature < Feature::Payments { 4 } else { 2 };
        features.extend(
            later.iter().filter(|feature| Rng::new(seed).fork(feature.as_str()).one_in(one_in(**feature))),
        );
        if features.contains(&Feature::ViewErrors) {
            features.insert(Feature::RowReads);
        }
        if features.contains(&Feature::Races) || features.contains(&Feature::Receivers) {
            features.insert(Feature::Effects);
        }

        let (sagas, steps, entities) = (rng.within(1, 2), rng.within(2, 4), rng.within(2, 6));
        Self { seed, features, sagas, steps, entities, bills: rng.within(4, 12) }
    }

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
