//! Traces in the event stream: they show that an instance had finished before its store was lost.
//!
//! A rebuilt instance stops at its first effect, because nobody knows how the effect ended. But the commands that the
//! instance sent later are in the stream, under ids that name their steps. If its last command was carried out, the
//! instance had finished. Then no operator has to decide about its effects.
//!
//! | instance | it had finished if this command was accepted |
//! |---|---|
//! | running | a command whose program for `accepted` has `complete: true`, whatever was requested before |
//! | compensating | the last command in the compensation of its first work item |
//!
//! Limits: there is no trace if the last step is an effect, or if the instance started under an earlier release.
//! Effects that were requested together with the last command count as carried out.

use super::event::event;
use super::instance::{Instance, Status, WorkState};
use super::steps::Step;
use super::transition::{PriorState, Sagas, Transition};
use super::{Requests, TimerChange};
use crate::cx::Cx;
use crate::halt::Halt;
use crate::manifest::{SagaDef, Trigger, WorkOutcome};
use crate::program::Gas;
use crate::program::contract::{self, Target, Then};
use crate::time::Now;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::keys;
use serde_json::json;

/// Identifies an instance.
pub type InstanceKey<'k> = (&'k TenantId, &'k Name, &'k EntityId);

/// An instance that had finished before the store was lost.
#[derive(Clone, PartialEq, Debug)]
pub struct FinishedBeforeLoss {
    /// What the rest of the partition must do in the same commit.
    pub asked: Requests,
    /// Its effects whose outcome was unknown.
    pub effects: Vec<CommandId>,
}

impl Sagas {
    /// Commands that prove, if they were accepted, that this instance had finished. Empty if the instance is not being
    /// rebuilt, or is not in the cache.
    #[must_use]
    pub fn traces_of_end(&self, of: InstanceKey<'_>) -> Vec<CommandId> {
        let (tenant, saga, correlation) = of;
        let cached = self
            .cache
            .get(&keys::saga(tenant, saga, correlation))
            .filter(|instance| instance.remade && instance.steps.is_some());
        let current = self.config.definitions.get(saga);
        let Some((instance, definition)) =
            cached.zip(current).filter(|(instance, current)| instance.definition == current.hash)
        else {
            return Vec::new();
        };
        match &instance.status {
            Status::Running => self.completing_commands(of, instance, definition),
            Status::Compensating { event, .. } => {
                let candidates = instance.works.iter().filter(|work| !work.compensates);
                let first = candidates
                    .filter(|work| work.state != WorkState::NotDone)
                    .find_map(|work| Some((work, definition.compensation.get(&work.name)?)));
                let Some((work, program)) = first else { return Vec::new() };
                let mut gas = Gas::new(self.config.gas_max);
                let items = contract::compensate(program, &instance.state, event, &mut gas);
                let last = items.ok().and_then(|mut items| items.pop());
                let last = last.filter(|item| matches!(item.target, Target::Command(_)));
                last.map(|item| instance.first_id(of, Step::Work(&item.name), Some(&work.id)))
                    .into_iter()
                    .collect()
            }
            Status::Completed | Status::Compensated | Status::Killed => Vec::new(),
        }
    }

    fn completing_commands(
        &self,
        of: InstanceKey<'_>,
        instance: &Instance,
        definition: &SagaDef,
    ) -> Vec<CommandId> {
        let mut commands = Vec::new();
        for (trigger, program) in &definition.on_event {
            let Trigger::Work { work, outcome: WorkOutcome::Accepted } = trigger else { continue };
            let further = [("work", json!(work)), ("command_id", json!("")), ("in_doubt", json!(false))];
            let payload = json!({ "seq": 0, "version": 0 });
            let event = event(of.0, (work.as_str(), "accepted"), None, &payload, further);
            let mut gas = Gas::new(self.config.gas_max);
            // A program that needs the result of an effect fails here. Then there is no trace.
            let reaction = contract::react(program, &instance.state, &event, &mut gas);
            if reaction.is_ok_and(|reaction| reaction.then == Then::Complete) {
                commands.push(instance.first_id(of, Step::Work(work), None));
            }
        }
        commands
    }

    /// Finishes a rebuilt instance, because a trace was found.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn conclude<I, E>(
        &mut self,
        now: Now,
        (tenant, saga, correlation): InstanceKey<'_>,
        cx: &mut Cx<'_, I, E>,
    ) -> Result<Option<FinishedBeforeLoss>, Halt> {
        let key = keys::saga(tenant, saga, correlation);
        let Some(mut instance) = self.load(&key, cx.txn())? else { return Ok(None) };
        if !instance.remade || instance.status.is_final() {
            return Ok(None);
        }
        let definition = self.definition_of(saga, &instance, cx)?;
        let (definition, cause) = (&*definition, "history");
        let transition = Transition { tenant, saga, correlation, key: &key, definition, cause, undoes: None };
        let mut timers: Vec<TimerChange> = Vec::new();
        instance.cancel_all_timers(&transition, &mut timers);
        instance.status = match instance.status {
            Status::Compensating { .. } | Status::Compensated => Status::Compensated,
            Status::Running | Status::Completed | Status::Killed => Status::Completed,
        };
        let in_flight =
            instance.works.iter().filter(|work| work.handed_over && work.state == WorkState::InFlight);
        let effects = in_flight.map(|work| work.id.clone()).collect();
        let asked = Requests { timers, finished: transition.finished(&instance), ..Requests::default() };
        instance.truncate_history();
        self.write(now, &transition, PriorState::Running, instance, None, cx)?;
        Ok(Some(FinishedBeforeLoss { asked, effects }))
    }
}
