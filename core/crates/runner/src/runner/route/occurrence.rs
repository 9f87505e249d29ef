//! Occurrences of schedules: where they are sent, and when they end.
//!
//! | target | sent | ends |
//! |---|---|---|
//! | saga | to the instance, in the same commit or behind its deferred messages | when the instance finishes |
//! | command | through the outbox | when it is answered |
//! | effect | through the outbox, or to the ledger in the same commit | when its result arrives |

use crate::runner::{Config, Cx, Input, Runner};
use crate::saga::message::event;
use crate::saga::registry::marks;
use crate::saga::{Dispatch, Incoming, InstanceEvent, WorkRequest, command_of};
use crate::schedules::{self, Occurrence};
use cloudlysis_delivery::outbox::{End, Entry, Origin, Settlement};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectPin};
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_machine::{CollectTree, Now, Result};
use cloudlysis_manifest::manifest::{FilledTarget, ScheduleDef, Trigger};
use cloudlysis_manifest::program::contract::CommandTarget;
use serde_json::json;
use std::sync::Arc;

/// The work of an occurrence has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OccurrenceEnded {
    pub tenant: TenantId,
    pub id: CommandId,
    /// Why it failed, if it did.
    pub error: Option<String>,
}

/// The configuration of the schedules, each with only the tenants of this partition that are not erased.
pub(crate) fn config(config: &Config) -> schedules::Config {
    let with_own_tenants = |schedule: &ScheduleDef| {
        let is_own = |tenant: &&TenantId| config.tenants.has(tenant) && !config.erased.has(tenant);
        let tenants: Vec<TenantId> = schedule.tenants.iter().filter(is_own).cloned().collect();
        (schedule.is_for_all_tenants || !tenants.is_empty())
            .then(|| Arc::new(ScheduleDef { tenants, ..schedule.clone() }))
    };
    let definitions = config.schedules.iter();
    schedules::Config {
        definitions: definitions
            .filter_map(|(name, def)| Some((name.clone(), with_own_tenants(def)?)))
            .collect_tree(),
        tenants: config.tenants.clone(),
        erased: config.erased.clone(),
        limits: config.schedule_limits,
        gas_max: config.gas_max,
        faults: config.faults,
    }
}

/// The end of an occurrence, if this settlement ends it.
pub(crate) fn ended(settlement: &Settlement) -> Option<OccurrenceEnded> {
    let Origin::Occurrence { tenant, id, .. } = &settlement.origin else { return None };
    let error = match &settlement.end {
        End::Accepted(_) => None,
        // The effect was only requested. Its result comes later.
        End::Published { .. } => return None,
        End::Refused(refusal) => Some(format!("refused: {}: {}", refusal.code, refusal.message)),
    };
    Some(OccurrenceEnded { tenant: tenant.clone(), id: id.clone(), error })
}

impl Runner {
    /// Sends an occurrence that fires to its target: a saga instance, an aggregate or an effect.
    pub(crate) fn on_occurrence(&mut self, now: Now, occurrence: Occurrence, cx: &mut Cx<'_>) -> Result<()> {
        let Occurrence { id, schedule, tenant, seen, target } = occurrence;
        let context = Context::generate(id.as_str()).caused_by(id.as_str());

        let input = match target {
            FilledTarget::Saga { saga, correlation, payload } => {
                let definition = self.sagas.definitions.current(&saga);
                let further = [("schedule", json!(schedule)), ("occurrence", seen.clone())];
                let timestamp = seen["timestamp"].as_str();
                let event = event(&tenant, "schedule", schedule.as_str(), timestamp, &payload, further);

                let starts = definition.is_some_and(|def| def.starts_on_schedules.contains(&schedule));
                let pin = definition.filter(|_| starts).map(|def| def.hash.clone());
                let key = (&tenant, &saga, &correlation);
                let happened = InstanceEvent::new(
                    key,
                    format!("schedule/{id}"),
                    Trigger::Schedule { schedule },
                    event,
                    context,
                );
                let incoming = Incoming::Happened(Box::new(InstanceEvent { starts, pin, ..happened }));
                if self.defer_occurrence(&incoming, cx)? {
                    return Ok(());
                }
                Input::SagaReceived(incoming)
            }
            FilledTarget::Command { aggregate, id: aggregate_id, command: name, payload } => {
                let target = CommandTarget { aggregate, id: aggregate_id, name, payload };
                let command = command_of(&tenant, format!("schedule:{schedule}"), target, id, context);
                Input::enqueue(Entry::occurrence(schedule, command))
            }
            FilledTarget::Effect { effect, payload } => {
                let both = self.config.schedules.get(&schedule).zip(self.config.effects.get(&effect));
                let command = EffectCommand {
                    tenant,
                    pin: both.map(|(own, effect)| EffectPin {
                        id: own.pin.clone(),
                        definition: effect.hash.clone(),
                    }),
                    effect,
                    command_id: id,
                    payload,
                    saga: None,
                    can_be_undone: false,
                    maybe_called: false,
                    follows_read: false,
                    timestamp: Some(now.wall.rfc3339()),
                    context,
                };
                match self.config.mode.dispatch() {
                    Dispatch::Broker => Input::enqueue(Entry::occurrence_effect(schedule, &command)),
                    Dispatch::Commit => Input::Work(Box::new(WorkRequest::InCommit(command))),
                }
            }
        };
        cx.then(input);
        Ok(())
    }

    /// Tells the schedule that the command or effect of its occurrence has ended.
    pub(crate) fn on_occurrence_ended(&mut self, now: Now, ended: &OccurrenceEnded, cx: &mut Cx<'_>) {
        let OccurrenceEnded { tenant, id, error } = ended;
        if !self.schedules.ended(now, tenant, id, error.as_deref(), cx) {
            // A later occurrence has replaced it, or it belongs to no schedule of this runner.
            cx.mark(marks::SAGA_UNCORRELATED);
        }
    }
}
