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
//! - INV-DEP-8: a migration changes definition, state and timers together, once.

use super::CommandResult;
use crate::saga::correlate::{correlated, trigger_in};
use crate::saga::history::{self, Received, SagaHistory};
use crate::saga::instance::moved_work::{self, STORED_WORK};
use crate::saga::registry::{faults, marks};
use crate::saga::transition::Transition;
use crate::saga::{Definitions, Instance, InstanceKey, Requests, Status, TimerChange, Work, WorkState, keys};
use cloudlysis_machine::operator::{Operated, conflict};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, StoreCx};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Gas, contract};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

const OTHER_ID: &str = "the current `correlate` may give the instance another id: keep the earlier one, or let the instance finish";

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
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let current = self.migration_target(transition, instance, cx.txn())?;
        if current.hash == instance.definition {
            return Ok(CommandResult::new(false));
        }

        let mut timers = transition.prepare_for(current, instance, cx.txn())?.or_else(conflict)?;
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

    /// The current definition, if the instance can be migrated to it.
    pub(super) fn migration_target(
        &self,
        transition: &Transition<'_>,
        instance: &Instance,
        txn: &dyn ReadTxn,
    ) -> Operated<&SagaDef> {
        let Transition { tenant, saga, correlation, definition: old, .. } = *transition;
        let current = self.require_current(saga)?;
        migration_obstacle(txn, tenant, correlation, instance, old, current)?.map_or(Ok(current), conflict)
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
    /// Runs the `migrate` of the current definition. The inner error says why the instance cannot be migrated.
    pub(crate) fn prepare_for(
        &self,
        current: &SagaDef,
        instance: &mut Instance,
        txn: &dyn ReadTxn,
    ) -> Result<Result<Vec<TimerChange>, String>> {
        if !current.auto_migrate && current.migrate.is_none() {
            return Ok(Ok(Vec::new()));
        }

        let changes = self.run_migrate(current, instance);
        if changes.is_ok()
            && let Some(field) = self.missed_field(current, instance, txn)?
        {
            return Ok(Err(lacks(field)));
        }
        Ok(changes)
    }

    /// A required field that the current definition sets in a step which the instance has passed.
    fn missed_field<'d>(
        &self,
        current: &'d SagaDef,
        instance: &Instance,
        txn: &dyn ReadTxn,
    ) -> Result<Option<&'d str>> {
        let missing = current.new_fields_missing_in(&instance.state, self.definition);
        if missing.is_empty() {
            return Ok(None);
        }

        let SagaHistory { entries, newest, .. } = history::read(txn, self.subject(), instance)?;
        let mut received = BTreeSet::new();
        for entry in entries.into_iter().chain(newest) {
            if let Received::Message { trigger, .. } = entry.received {
                received.insert(trigger_in(self.definition, &trigger).into_owned());
            }
        }
        Ok(current.fields_set_after(&received, self.definition).intersection(&missing).next().copied())
    }

    fn run_migrate(&self, current: &SagaDef, instance: &mut Instance) -> Result<Vec<TimerChange>, String> {
        let gas = &mut Gas::new(self.settings.gas_max);
        let reaction = current
            .migrate
            .as_ref()
            .map(|program| contract::react(program, &instance.state, &Value::Null, gas));
        let reaction = reaction
            .transpose()
            .map_err(|error| format!("`migrate` fails: {}", error.describe(current.names.hides_values)))?;

        let state = reaction.as_ref().map_or(&instance.state, |reaction| &reaction.state);
        if let Some(field) = current.lost_in_migration(&instance.state, state) {
            return Err(lacks(field));
        }

        let mut changes = Vec::new();
        if let Some(reaction) = reaction {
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
        match instance.timers.iter().map(|timer| &timer.name).find(is_lost) {
            Some(name) => Err(format!(
                "the current definition has no program for the pending timer `{name}`: keep its name, or let `migrate` cancel it \
                 and set the timer that replaces it"
            )),
            None => Ok(changes),
        }
    }
}

fn lacks(field: &str) -> String {
    format!("after `migrate`, the state would lack `{field}`, which the current definition reads")
}

/// Why an instance that uses the definition `old` cannot be migrated to `current`.
/// `None` if it can.
pub fn migration_obstacle(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    correlation: &EntityId,
    instance: &Instance,
    old: &SagaDef,
    current: &SagaDef,
) -> Result<Option<String>> {
    let key = (tenant, &old.name, correlation);
    if old.hash != current.hash && !keeps_id(key, instance, old, current, txn)? {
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
