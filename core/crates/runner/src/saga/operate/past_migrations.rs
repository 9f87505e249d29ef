//! A rebuild repeats the migrations that `auto_migrate` has made. No stream has them, but the deployed versions say which were due.
//!
//! ```text
//! version:    1 ──────────── 2, with auto_migrate ─────── 3 ───────── the store is lost
//! instance:   starts with 1  is migrated to 2             stays at 2
//! ```
//!
//! The timers of a `migrate` run from the time of its deployment. Each migration has the usual checks. If one is refused, the instance keeps its definition, and the next one is tried.

use super::CommandResult;
use crate::saga::registry::faults;
use crate::saga::transition::Transition;
use crate::saga::{Definitions, Instance, Requests, Sagas, history};
use cloudlysis_machine::operator::{Operated, conflict};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Now, StoreCx, Wall};
use cloudlysis_manifest::manifest::SagaDef;
use std::sync::Arc;

impl Definitions {
    /// The definitions with `auto_migrate` that a rebuilt instance has not had, each with its version. Without `until`, all count.
    pub(crate) fn missed_migrations(
        &self,
        saga: &Name,
        instance: &Instance,
        until: Option<u32>,
    ) -> Vec<(u32, &Arc<SagaDef>)> {
        // Injected fault: only the current definition counts.
        let is_ignored = self.faults.has(faults::REBUILD_IGNORES_DEPLOYMENTS);
        let Some(from) = self.version_of_rebuilt(saga, instance).filter(|_| !is_ignored) else {
            return Vec::new();
        };

        let is_passed = |version: u32| from <= version && until.is_none_or(|until| version <= until);
        let passed =
            self.deployed(saga).filter(|(version, target)| is_passed(*version) && target.auto_migrate);
        passed.skip_while(|(_, target)| target.hash == instance.definition).collect()
    }

    /// The version that a rebuilt instance has reached. It is not before that of its definition, which a backup or an operator may
    /// have given it.
    fn version_of_rebuilt(&self, saga: &Name, instance: &Instance) -> Option<u32> {
        let of_last_event = instance.rebuild?.app_version;
        let own = self.deployed(saga).filter(|(_, definition)| definition.hash == instance.definition);
        let mut of_definition = own.map(|(version, _)| version);

        match of_last_event {
            Some(of_event) => Some(of_definition.find(|version| *version >= of_event).unwrap_or(of_event)),
            None => of_definition.next_back(),
        }
    }
}

impl Sagas {
    /// When a version was deployed, if that was before the loss of the store.
    pub(crate) fn past_deployment(&self, version: u32) -> Option<Wall> {
        let lost_at = self.past.before?.at;
        self.definitions.deployed_at(version).filter(|at| *at <= lost_at)
    }

    /// Migrates the instance to each of its [missed](Definitions::missed_migrations) definitions in turn.
    pub(super) fn repeat_migrations(
        &self,
        transition: &Transition<'_>,
        instance: &mut Instance,
        until: Option<u32>,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        // A migration that was refused at its deployment was made after a later message.
        let last_message = history::last_transition_at(cx.txn(), transition.subject(), instance)?
            .filter(|at| self.past.before.is_some_and(|before| *at <= before.at));

        let mut definition = transition.definition;
        let mut reached = None;
        let mut timers = Vec::new();

        for (version, target) in self.definitions.missed_migrations(transition.saga, instance, until) {
            let deployed_at = self.past_deployment(version);
            let wall =
                deployed_at.map_or(transition.now.wall, |at| last_message.map_or(at, |last| last.max(at)));

            // A timer is due before this deployment, and must fire first.
            if reached.is_some() && instance.timers.iter().any(|timer| timer.due < wall) {
                break;
            }

            let from = Transition { definition, now: Now { wall, ..transition.now }, ..*transition };
            if let Ok(changes) = from.migrate_to(target, instance, false, cx.txn())? {
                timers.extend(changes);
                definition = target;
                reached = Some(version);
            }
        }

        let Some((version, rebuild)) = reached.zip(instance.rebuild.as_mut()) else {
            return conflict("the instance cannot be migrated".to_owned());
        };
        rebuild.app_version = Some(version);
        self.definitions.change_definition(instance, definition, cx)?;
        Ok(CommandResult { asked: Requests { timers, ..Requests::default() }, ..CommandResult::new(true) })
    }
}

/// The reason in the history of an instance whose migrations were just repeated.
pub(super) fn reason(instance: &Instance) -> Option<String> {
    Some(format!("auto_migrate of version {}", instance.rebuild?.app_version?))
}
