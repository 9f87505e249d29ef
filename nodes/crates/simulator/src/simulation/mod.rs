//! Simulations of an application: many worlds with random requests and faults, in which its rules must hold.
//!
//! ```text
//! simulation/*.yaml ─► format ─► Simulation ─ seed ─► scenario ─► world ─► holds
//!                                                        ▲          └────► violation ─► shrink ─► story, test file
//!                                                        └────────────────────────────────┘
//! ```
//!
//! A scenario is a list of requests and faults. A world has no other source of chance. So a scenario can be made smaller
//! item by item, and it can be saved as a test that does not depend on a seed.
//!
//! | module | content |
//! |---|---|
//! | `format` | reads the files: clients, services, rules, mistakes to plant |
//! | `defaults`, `payloads` | what the files leave out, derived from the manifests and their schemas |
//! | `scenario`, `generate`, `saved` | scenarios: what they are, how a seed makes one, and their form in test files |
//! | `versions` | the versions that are deployed in each world |
//! | `world` | runs a scenario and checks it |
//! | `explore`, `shrink`, `story` | runs many seeds; reduces and describes the first failure |
//! | `recorded` | runs the history of an instance from production |

mod defaults;
mod explore;
mod format;
mod generate;
mod payloads;
mod recorded;
mod saved;
mod scenario;
mod shrink;
mod story;
#[cfg(test)]
mod tests;
mod versions;
mod world;

pub use explore::{Counterexample, Options, Profile, Report, Totals};
pub use format::{Mistake, PlantError};
pub use recorded::{RecordedError, describe_difference, describe_history};
pub(crate) use saved::SavedScenario;
pub use story::{Story, StoryLine, Violation, duration_text};
pub use versions::DEPLOYMENTS_MAX;

use crate::sources::{Invalid, Sources};
use cloudlysis_core::manifest::{App, Diagnostic, SourceFile, Trigger};
use cloudlysis_core::source::Certainty;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{InjectedFaults, Wall};
use format::{Allowed, Client, Limits, Rule, Service};
use recorded::Recording;
use scenario::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The folder of the simulations, in the folder of an application.
pub const FOLDER: &str = "simulation";

/// What clients send, how services answer, and what must hold.
#[derive(Clone, Debug)]
pub struct Simulation {
    pub name: String,
    /// `None` if it was derived from the manifests.
    pub file: Option<String>,
    /// Mistakes for `--plant`, by name.
    pub mistakes: BTreeMap<String, Mistake>,
    /// Commands and signals that are not sent, because nothing describes their payloads.
    pub not_sent: Vec<String>,
    app: Arc<App>,
    /// The folder of this version, for stories.
    folder: Option<String>,
    /// Whether this version is an earlier one that returns.
    is_rollback: bool,
    /// The version that is deployed after this one in each world.
    next: Option<Arc<Self>>,
    sources: Arc<Sources>,
    at: Wall,
    tenants: Vec<TenantId>,
    /// What each tenant sends before the clients and the faults begin.
    given: Vec<Message>,
    clients: Vec<Client>,
    /// One for each effect.
    services: BTreeMap<Name, Service>,
    rules: Vec<Rule>,
    allowed: Allowed,
    limits: Limits,
    /// The durations in the sagas, in milliseconds. Requests and outages race with their timers.
    timers_ms: Vec<u64>,
    /// Replaces clients, aggregates and the responses of services.
    recording: Option<Recording>,
    /// Faults in the platform, for the tests of the checks.
    injected: InjectedFaults,
}

/// Keeps the diagnostics that prevent a run. A rule with a mistake would check nothing, so those are all but the probable
/// findings of the type checker, which `validate` shows.
pub(crate) fn keep_errors(diagnostics: &mut Vec<Diagnostic>) {
    diagnostics.retain(|diagnostic| diagnostic.finding != Some(Certainty::Probable));
    diagnostics.iter_mut().for_each(|diagnostic| diagnostic.is_warning = false);
}

impl Simulation {
    /// Reads the simulations of an application that was loaded from these manifests. Without files there is one, which is
    /// derived from the manifests.
    ///
    /// # Errors
    /// [`Invalid`] with all errors.
    pub fn load(
        app: &Arc<App>,
        manifests: &[SourceFile],
        files: &[SourceFile],
    ) -> Result<Vec<Self>, Invalid> {
        let sources = Arc::new(Sources::of(manifests));
        if files.is_empty() {
            return Ok(vec![Self::generated(app, &sources)]);
        }

        let mut errors = Vec::new();
        let all = Self::read_all(app, &sources, files, &mut errors);
        keep_errors(&mut errors);
        if errors.is_empty() { Ok(all) } else { Err(Invalid { errors, files: files.to_vec() }) }
    }

    /// Reads one simulation from each file. Errors and warnings are added to `errors`.
    pub(crate) fn read_all(
        app: &Arc<App>,
        sources: &Arc<Sources>,
        files: &[SourceFile],
        errors: &mut Vec<Diagnostic>,
    ) -> Vec<Self> {
        let defaults = Self::generated(app, sources);
        let mut all = Vec::new();
        for file in files {
            all.extend(format::read(file, defaults.clone(), &all, errors));
        }
        all
    }

    /// The same with a fault in the platform, which its checks must catch.
    #[cfg(test)]
    fn with_faults(self, injected: InjectedFaults) -> Self {
        Self { injected, ..self }
    }

    /// Whether anything happens in its worlds.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let has_schedule =
            self.app.schedules.values().any(|def| self.tenants.iter().any(|tenant| def.is_for(tenant)));
        has_schedule || !self.clients.is_empty() || self.recording.is_some()
    }

    fn has_saga_with_timers(&self) -> bool {
        let mut triggers = self.app.sagas.values().flat_map(|def| def.on_event.keys());
        triggers.any(|trigger| matches!(trigger, Trigger::Timer { .. }))
    }
}
