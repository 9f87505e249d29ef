//! Traces in the event stream: they show that an instance had finished before its store was lost.
//!
//! A rebuilt instance stops at its first effect, because nobody knows how the effect ended. But the commands that the
//! instance sent later are in the stream, under ids that name their steps. If its last command was carried out, the
//! instance had finished. Then no operator has to decide about its effects.
//!
//! | instance | it had finished if this command was accepted |
//! |---|---|
//! | running | a command whose program for `accepted` has `complete: true`, whatever was requested before |
//! | running or compensating | the last command in the compensation of its first work item |
//! | has a start event that waits for the next run | the first command of that run |
//!
//! Limits: there is no trace if the last step is an effect, if the saga can start a child, or if the instance started
//! under release 0.1.0.
//! Effects that were requested together with the last command count as carried out.

use super::event::event;
use super::instance::{Instance, Status, WorkState};
use super::registry::faults;
use super::steps::Step;
use super::transition::{PriorState, Sagas, Transition};
use super::{Ending, Incoming, Requests, TimerChange, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkKind, WorkOutcome};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Target, Then};
use serde_json::{Value, json};

/// Identifies an instance: its tenant, saga and correlation.
pub type InstanceKey<'k> = (&'k TenantId, &'k Name, &'k EntityId);

/// An instance that had finished before the store was lost.
#[derive(Clone, PartialEq, Debug)]
pub struct FinishedBeforeLoss {
    /// What the rest of the partition must do in the same commit.
    pub asked: Requests,
    /// Its effects whose outcome was unknown.
    pub effects: Vec<CommandId>,
    /// The commands that it requested only in the rebuild. The stream would show them before its last command.
    pub unsent: Vec<CommandId>,
    /// If it was paused in the backup: the held messages that the instance must receive now.
    pub released: Vec<Incoming>,
}

/// Whether a saga can start a child. The child may outlive it, and is rebuilt only if its parent reaches that step again.
fn starts_children(definition: &SagaDef) -> bool {
    definition.steps().any(|(_, kind)| matches!(kind, WorkKind::Saga { .. }))
}

impl Sagas {
    /// Commands that prove, if they were accepted, that this instance had finished, and how. Empty if the instance is not
    /// being rebuilt, or is not in the cache.
    #[must_use]
    pub fn traces_of_end(&self, key: InstanceKey<'_>) -> Vec<(CommandId, Ending)> {
        let (tenant, saga, correlation) = key;
        let Some(instance) = self.cache.get(&keys::saga(tenant, saga, correlation)) else {
            return Vec::new();
        };
        let Some(definition) = self.config.definitions.get(saga) else { return Vec::new() };

        // The ids of later commands can be predicted only if they derive from steps, by the current definition.
        if !instance.remade || instance.steps.is_none() || instance.definition != definition.hash {
            return Vec::new();
        }
        if starts_children(definition) {
            return Vec::new();
        }

        let (completing, cause) = match &instance.status {
            // A timer, a signal, an effect or an operator may have started a compensation. The stream shows none of them.
            Status::Running => {
                let unknown_cause = event(tenant, "operator", "cancelled", None, &Value::Null, []);
                (self.completing_commands(key, instance, definition), unknown_cause)
            }
            Status::Compensating { event, .. } => (Vec::new(), event.clone()),
            Status::Completed | Status::Compensated | Status::Killed => return Vec::new(),
        };

        let compensating = self.last_compensating_command(key, instance, definition, &cause);
        let completing = completing.into_iter().map(|id| (id, Ending::Completed));
        completing.chain(compensating.map(|id| (id, Ending::Compensated))).collect()
    }

    /// The first command of the next run, if its start event waits. It shows that the open run had finished.
    ///
    /// A run from a backup needs this: the outcome of its last command can be before the checkpoint of the backup.
    #[must_use]
    pub fn trace_of_next_run(&self, key: InstanceKey<'_>) -> Option<CommandId> {
        let (tenant, saga, correlation) = key;
        let instance = self.cache.get(&keys::saga(tenant, saga, correlation))?;
        let definition = self.config.definitions.get(saga)?;

        // Injected fault: the next run shows nothing.
        let is_ignored = self.config.faults.has(faults::SAGA_IGNORES_NEXT_RUN);
        if !instance.remade || !definition.has_many_runs || starts_children(definition) || is_ignored {
            return None;
        }

        // Only a run that starts later than all before it has ids that depend on its time alone.
        let latest_start = instance.starts.latest_start.max(instance.began_at);
        let start = instance
            .unapplied()
            .find(|happened| definition.is_started_by(&happened.trigger) && happened.at > latest_start)?;

        let next_run = self.begin(definition, start);
        let program = definition.on_event.get(&start.trigger)?;
        let mut gas = Gas::new(self.config.gas_max);
        let reaction = contract::react(program, &next_run.state, &start.event, &mut gas).ok()?;

        let command = reaction.work.iter().find(|item| matches!(item.target, Target::Command(_)))?;
        next_run.coming_id(key, Step::Work(&command.name))
    }

    /// The last request of the compensation of the first step, if it is a command: steps are compensated in reverse order.
    fn last_compensating_command(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
        definition: &SagaDef,
        event: &Value,
    ) -> Option<CommandId> {
        let (work, program) = instance
            .works
            .iter()
            .filter(|work| !work.compensates && work.state != WorkState::NotDone)
            .find_map(|work| Some((work, definition.compensation.get(&work.name)?)))?;

        let mut gas = Gas::new(self.config.gas_max);
        let last = contract::compensate(program, &instance.state, event, &mut gas).ok()?.pop()?;
        let is_command = matches!(last.target, Target::Command(_));
        is_command.then(|| instance.first_id(key, Step::Work(&last.name), Some(&work.id)))
    }

    /// The ids of the commands whose acceptance completes the instance. Each program is tried with a made-up acceptance.
    fn completing_commands(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
        definition: &SagaDef,
    ) -> Vec<CommandId> {
        let (tenant, ..) = key;
        let mut commands = Vec::new();
        for (trigger, program) in &definition.on_event {
            let Trigger::Work { work, outcome: WorkOutcome::Accepted } = trigger else { continue };
            let further = [("work", json!(work)), ("command_id", json!("")), ("in_doubt", json!(false))];
            let payload = json!({ "seq": 0, "version": 0 });
            let event = event(tenant, work.as_str(), "accepted", None, &payload, further);

            let mut gas = Gas::new(self.config.gas_max);
            // A program that needs the result of an effect fails here. Then there is no trace.
            let reaction = contract::react(program, &instance.state, &event, &mut gas);
            if reaction.is_ok_and(|reaction| reaction.then == Then::Complete) {
                commands.push(instance.first_id(key, Step::Work(work), None));
            }
        }
        commands
    }

    /// Finishes a rebuilt instance, because a trace was found. `is_unsent` says whether a command still waits for the recovery.
    /// `None` if there is no such open instance, or it is not being rebuilt.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn conclude<I, O>(
        &mut self,
        now: Now,
        instance_key: InstanceKey<'_>,
        ending: Ending,
        is_unsent: &dyn Fn(&CommandId) -> Result<bool, Halt>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Option<FinishedBeforeLoss>, Halt> {
        let (tenant, saga, correlation) = instance_key;
        let key = keys::saga(tenant, saga, correlation);
        let Some(mut instance) = self.load(&key, cx.txn())? else { return Ok(None) };
        if !instance.remade || instance.status.is_final() {
            return Ok(None);
        }

        let definition = &*self.definition_of(saga, &instance, cx)?;
        let cause = "history";
        let transition = Transition { tenant, saga, correlation, key: &key, definition, cause, undoes: None };
        let released = self.end_pause_for_good(&transition, &mut instance, cx)?;
        let mut timers: Vec<TimerChange> = Vec::new();
        instance.cancel_all_timers(&transition, &mut timers);
        instance.status = match ending {
            Ending::Completed => Status::Completed,
            Ending::Compensated => Status::Compensated,
            Ending::Killed => Status::Killed,
        };

        let mut effects = Vec::new();
        let mut unsent = Vec::new();
        for work in instance.works.iter_mut().filter(|work| work.state == WorkState::InFlight) {
            if work.handed_over {
                // The effect is not called again. Its outcome is unknown.
                work.state = WorkState::InDoubt;
                effects.push(work.id.clone());
            } else if is_unsent(&work.id)? && !self.config.faults.has(faults::SAGA_KEEPS_UNSENT_COMMANDS) {
                work.state = WorkState::NotDone;
                unsent.push(work.id.clone());
            }
        }

        let asked = Requests { timers, finished: transition.finished(&instance), ..Requests::default() };
        instance.truncate_history();
        self.write(now, &transition, PriorState::Running, instance, None, cx)?;
        Ok(Some(FinishedBeforeLoss { asked, effects, unsent, released }))
    }
}
