//! Migration: a running instance changes to the current definition, whose `migrate` then sets its state and its timers.
//!
//! An instance finds the programs for its work items by name. If a name is missing in the current definition, no
//! program would react to the end of the work item, or compensate it. Then the migration is refused, and the refusal
//! names the steps.
//!
//! | work item of the instance | the current definition needs, if the old one has it |
//! |---|---|
//! | in flight | a program for its end |
//! | in flight, done or in doubt, and not compensated | its compensation |
//!
//! The name is not enough if the program expects another kind of step, or an `item` that the work item lacks.
//!
//! A definition with `migrate` or `auto_migrate` must also react to each pending timer, or cancel it.
//!
//! An instance keeps its id. So the current `correlate` must give that id for the event that has started it.
//!
//! `meanings` then checks that the values of the instance mean the same to the current definition. `auto_migrate`, `saga migrate`,
//! `saga retry`, `dlq replay --migrate` and plans all use [`Transition::migrate_to`].
//!
//! - INV-DEP-8: a migration changes definition, state and timers together and once, and keeps the meaning of the state.

use super::CommandResult;
use super::meanings::Migration;
use crate::saga::correlate::correlated;
use crate::saga::instance::moved_work::{self, STORED_WORK};
use crate::saga::lineage::{Lineage, Since};
use crate::saga::registry::{faults, marks};
use crate::saga::transition::Transition;
use crate::saga::{
    Definitions, Instance, InstanceKey, PendingTimer, Requests, Status, TimerChange, Work, WorkState, keys,
};
use cloudlysis_machine::operator::{Operated, conflict};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{CollectTree, ReadTxn, Result, StoreCx, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::contract::{TimerDue, TimerItem};
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Gas, contract};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;

const OTHER_ID: &str = "the current `correlate` may give the instance another id: keep the earlier one, or let the instance finish";

/// Why an instance keeps its definition.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum MigrationObstacle {
    /// The current definition lacks something that the instance needs, or its `migrate` fails.
    #[error("{0}")]
    Structure(String),
    /// A value of the instance may mean something else to the current definition. `force` skips these checks.
    #[error("{0}")]
    Meaning(String),
}

/// Programs that the instance needs and that the current definition does not have.
#[derive(Default)]
struct MissingPrograms {
    /// Work items whose end would have no program.
    ends: BTreeSet<Name>,
    /// Work items that would have no compensation.
    compensations: BTreeSet<Name>,
}

impl Definitions {
    /// Changes the definition of the instance to the current one.
    pub(super) fn migrate(
        &self,
        transition: &Transition<'_>,
        instance: &mut Instance,
        force: bool,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let current = self.require_current(transition.saga)?;
        if transition.definition.is_same_as(current) {
            return Ok(CommandResult::new(false));
        }

        let migrated = transition.migrate_to(current, instance, force, cx.txn())?;
        let mut timers = migrated.or_else(|obstacle| conflict(obstacle.to_string()))?;
        if transition.settings.faults.has(faults::MIGRATION_FORGETS_TIMERS) {
            timers.clear();
        }
        self.change_definition(instance, current, cx)?;
        Ok(CommandResult { asked: Requests { timers, ..Requests::default() }, ..CommandResult::new(true) })
    }

    /// The current definition of a saga. Without one, the request is refused.
    pub(super) fn require_current(&self, saga: &Name) -> Operated<&Arc<SagaDef>> {
        self.current(saga)
            .map_or_else(|| conflict(format!("the application no longer defines saga `{saga}`")), Ok)
    }

    /// Lets an open instance use another definition from now on.
    pub(crate) fn change_definition(
        &self,
        instance: &mut Instance,
        current: &SagaDef,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        if current.hash != instance.definition {
            cx.mark(marks::SAGA_MIGRATED);
            self.unpin(&instance.definition, cx)?;
            self.pin(current, cx)?;
            instance.definition.clone_from(&current.hash);
        }
        Ok(())
    }
}

impl Transition<'_> {
    /// Checks a migration, and gives the instance the state and the timers for the current definition. It stages nothing.
    pub(crate) fn migrate_to(
        &self,
        current: &SagaDef,
        instance: &mut Instance,
        force: bool,
        txn: &dyn ReadTxn,
    ) -> Result<Result<Vec<TimerChange>, MigrationObstacle>> {
        let old = self.definition;
        if old.is_same_as(current) {
            return Ok(Ok(Vec::new()));
        }
        if let Some(keep_ms) = old.pin.keep_ms.zip(current.pin.keep_ms) {
            return Ok(self.move_retention(keep_ms, instance).map_err(MigrationObstacle::Structure));
        }
        if let Some(why) = missing_in(txn, self.tenant, self.correlation, instance, old, current)? {
            return Ok(Err(MigrationObstacle::Structure(why)));
        }

        let since = Lineage::up_to(current, txn)?.since(old, current);
        let mut migrated = instance.clone();
        let (parts_run, timers) = match self.run_migrate(current, &since, &mut migrated) {
            Ok(result) => result,
            Err(why) => return Ok(Err(MigrationObstacle::Structure(why))),
        };

        let migration = Migration {
            transition: self,
            current,
            instance,
            state: &migrated.state,
            since: &since,
            parts_run,
        };
        let is_checked = !force && !self.settings.faults.has(faults::MIGRATION_SKIPS_CHECKS);
        if is_checked && let Some(why) = migration.obstacle(txn)? {
            return Ok(Err(MigrationObstacle::Meaning(why)));
        }

        *instance = migrated;
        Ok(Ok(timers))
    }

    /// Moves the timer of a retention by the difference between the earlier and the current `keep`.
    fn move_retention(
        &self,
        (before_ms, after_ms): (u64, u64),
        instance: &mut Instance,
    ) -> Result<Vec<TimerChange>, String> {
        let moved = |timer: &PendingTimer| {
            let due = Wall::from_ms((timer.first_due().as_ms() + after_ms).saturating_sub(before_ms));
            TimerItem { name: timer.name.clone(), due: TimerDue::At(due), grace_ms: timer.grace_ms }
        };
        let timers = instance.timers.iter().filter(|_| before_ms != after_ms).map(moved).collect();
        instance.change_timers(self, &[], timers).map_err(|cause| cause.detail)
    }

    /// Runs the parts of `migrate` that the instance has not had. Returns the ids of those whose case has applied.
    fn run_migrate(
        &self,
        current: &SagaDef,
        since: &Since,
        instance: &mut Instance,
    ) -> Result<(BTreeSet<String>, Vec<TimerChange>), String> {
        let pending = since.pending.iter().map(|(part, _)| part.id.as_str()).collect_tree();
        let runs_all = self.settings.faults.has(faults::MIGRATE_RUNS_AGAIN);
        let program = current
            .migrate
            .as_ref()
            .map(|whole| if runs_all { whole.clone() } else { whole.with_only(&pending) });
        let program = program.map(|program| program.for_state(&self.definition.pin.state));

        let mut parts = BTreeSet::new();
        let mut changes = Vec::new();
        if let Some(program) = &program {
            let gas = || Gas::new(self.settings.gas_max);
            let reaction =
                contract::react(program, &instance.state, &Value::Null, &mut gas()).map_err(|error| {
                    format!("`migrate` fails: {}", error.describe(current.names.hides_values))
                })?;

            let case = program.case_for(&[("state", &instance.state)], &mut gas());
            parts.extend(
                program
                    .migration_parts()
                    .into_iter()
                    .filter(|part| Some(part.case) == case)
                    .map(|part| part.id),
            );

            // The state no longer follows from the messages.
            if reaction.state != instance.state {
                instance.truncate_history();
            }
            instance.state = reaction.state;
            if instance.status == Status::Running {
                changes = instance
                    .change_timers(self, &reaction.cancel, reaction.timers)
                    .map_err(|cause| format!("`migrate` fails: {}", cause.detail))?;
            }
        }

        let is_lost =
            |name: &&Name| !current.on_event.contains_key(&Trigger::Timer { timer: (*name).clone() });
        let is_checked = current.auto_migrate || current.migrate.is_some();
        match instance.timers.iter().map(|timer| &timer.name).find(is_lost).filter(|_| is_checked) {
            Some(name) => Err(format!(
                "the current definition has no program for the pending timer `{name}`: keep its name, or let `migrate` cancel it \
                 and set the timer that replaces it"
            )),
            None => Ok((parts, changes)),
        }
    }
}

/// What an instance of the definition `old` needs, and `current` lacks.
fn missing_in(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    correlation: &EntityId,
    instance: &Instance,
    old: &SagaDef,
    current: &SagaDef,
) -> Result<Option<String>> {
    let key = (tenant, &old.name, correlation);
    if !keeps_id(key, instance, old, current, txn)? {
        return Ok(Some(OTHER_ID.to_owned()));
    }

    let has_other_rows = |work: &&Work| {
        let steps = old.for_rows.get(&work.name).zip(current.for_rows.get(&work.name));
        steps.is_some_and(|(begun, own)| !own.can_continue(begun))
    };
    if let Some(Work { name, .. }) = instance.in_flight().find(has_other_rows) {
        return Ok(Some(format!(
            "`{name}` has begun to read rows: keep its view and its filter, and let its command read no further variable"
        )));
    }
    Ok(MissingPrograms::find(key, instance, old, current, txn)?.describe())
}

/// If the first event of the instance is unknown or gives no id, only an unchanged `correlate` is trusted.
fn keeps_id(
    (tenant, saga, correlation): InstanceKey<'_>,
    instance: &Instance,
    old: &SagaDef,
    current: &SagaDef,
    txn: &dyn ReadTxn,
) -> Result<bool> {
    let first = instance.first_received(&keys::saga(tenant, saga, correlation), txn)?;
    let message = first.and_then(|received| received.event_message(tenant));
    let found = message.and_then(|message| correlated(current, &message, 0, 0, GAS_MAX_DEFAULT).ok()?);

    Ok(match found {
        Some(event) => event.correlation == *correlation,
        None => !current.has_other_ids_than(old),
    })
}

impl MissingPrograms {
    /// Compares the old and the current definition, for the work items in the row and for those that were moved out.
    fn find(
        (tenant, saga, correlation): InstanceKey<'_>,
        instance: &Instance,
        old: &SagaDef,
        current: &SagaDef,
        txn: &dyn ReadTxn,
    ) -> Result<Self> {
        let loses_compensation = |name: &Name, has_item| !current.can_compensate_step_of(old, name, has_item);

        let mut missing = Self::default();
        for work @ Work { name, item, state, .. } in &instance.works {
            if *state == WorkState::InFlight && !current.can_end_step_of(old, name, item.is_some()) {
                missing.ends.insert(name.clone());
            }
            if loses_compensation(name, item.is_some()) && may_be_undone(instance, work) {
                missing.compensations.insert(name.clone());
            }
        }

        // The work items outside the row are read only if some compensation can be lost at all.
        if instance.last_moved_out.is_some() && old.steps().any(|(name, _)| loses_compensation(name, false)) {
            for row in
                STORED_WORK.rows(txn, &moved_work::prefix(&keys::saga(tenant, saga, correlation), instance))
            {
                let (_, work) = row?;
                missing
                    .compensations
                    .extend(loses_compensation(&work.name, work.item.is_some()).then_some(work.name));
            }
        }
        Ok(missing)
    }

    /// A text for operators; `None` if no program is missing.
    fn describe(&self) -> Option<String> {
        let Self { ends, compensations } = self;
        let named = |names: &BTreeSet<Name>| {
            names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
        };

        let ends = (!ends.is_empty())
            .then(|| format!("has no program for the result of {}, which is in flight", named(ends)));
        let compensations = (!compensations.is_empty()).then(|| {
            format!(
                "has no compensation for {}, which may still have to be compensated",
                named(compensations)
            )
        });

        let problems: Vec<String> = ends.into_iter().chain(compensations).collect();
        (!problems.is_empty()).then(|| {
            format!(
                "the current definition {}: keep the names and the kinds of these steps in the manifest, or wait until the \
                 instance has finished",
                problems.join(", and ")
            )
        })
    }
}

/// Whether the instance may still have to compensate this work item.
fn may_be_undone(instance: &Instance, work: &Work) -> bool {
    let is_remaining = match instance.status {
        Status::Running => true,
        // The compensation of the last checked step may still be refused. Then its program runs again.
        Status::Compensating { remaining, .. } => {
            let is_busy = instance.in_flight().any(|work| work.compensates);
            work.nth < remaining || work.nth == remaining && is_busy
        }
        Status::Completed | Status::Compensated | Status::Killed => false,
    };
    is_remaining && !work.compensates && work.state != WorkState::NotDone
}
