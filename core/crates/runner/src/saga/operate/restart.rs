//! Restart: an operator starts a finished instance again with its first event.
//!
//! ```text
//! Completed, Compensated, Killed ── restart, by an operator ─► Running, with the current definition
//! ```
//!
//! Earlier work stays as it is: nothing is compensated, and late results are ignored. New work items get new ids. So
//! services carry them out, and do not take them for the earlier ones. Events after the first one are not applied
//! again.
//!
//! - INV-SAGA-9: the work items of a restarted instance have other ids than the work items before the restart.

use super::{CommandResult, InstanceAfterCommand, keys};
use crate::saga::history::Received;
use crate::saga::instance::Instance;
use crate::saga::message::InstanceEvent;
use crate::saga::receive::Sagas;
use crate::saga::recovery::{Age, holds};
use crate::saga::registry::{faults, marks};
use crate::saga::store::PriorState;
use crate::saga::transition::Transition;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};

/// A command to restart an instance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restart {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub reason: Reason,
    /// How often the instance was restarted when the caller looked at it. So a repeated command does not restart it
    /// twice.
    pub restarts: u32,
    /// Change nothing, and only return what the instance would request first.
    pub dry_run: bool,
}

impl Restart {
    /// The instance, as refusals name it.
    fn instance_name(&self) -> String {
        let Self { saga, correlation, .. } = self;
        format!("instance `{correlation}` of saga `{saga}`")
    }

    /// Checks that the instance can be restarted with this event. Returns when it finished, or why it cannot be restarted.
    fn check(&self, instance: &Instance, happened: &InstanceEvent) -> Result<Wall, String> {
        let name = || self.instance_name();
        if instance.restarts != self.restarts {
            return Err(format!("{} was already restarted {} times", name(), instance.restarts));
        }
        if !instance.status.is_final() {
            return Err(format!("{} has not finished: cancel or kill it first", name()));
        }
        let Some(ended_at) = instance.ended_at else {
            return Err(format!(
                "{} finished under an earlier release, which did not record the time",
                name()
            ));
        };
        if instance.began_with.as_ref().is_none_or(|began| began.cause != happened.cause) {
            return Err(format!("{} did not start with `{}`", name(), happened.cause));
        }
        Ok(ended_at)
    }
}

impl Instance {
    /// The sequence of the message with which it can be restarted, in `AGGREGATE_EVENTS`.
    ///
    /// # Errors
    /// Why it has no such message.
    pub fn first_event(&self) -> Result<u64, &'static str> {
        if self.parent.is_some() {
            return Err("a child saga starts only with a step of its parent: restart the parent");
        }

        // It may not have started with an event, and earlier releases did not store the sequence.
        let stream_seq = self.began_with.as_ref().map(|event| event.stream_seq);
        stream_seq.ok_or("the first event of the instance is unknown, so it cannot be restarted")
    }
}

/// The result of a repeated request: nothing changes.
fn unchanged(instance: &Instance) -> CommandResult {
    let status = instance.status.as_str();
    let operated =
        InstanceAfterCommand { status, paused: instance.paused.is_some(), ..InstanceAfterCommand::default() };
    CommandResult::Done { operated, asked: Box::default(), released: Vec::new() }
}

impl Sagas {
    /// Restarts an instance with this event, if it is the event with which the instance started.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn restart<I, O>(
        &mut self,
        now: Now,
        restart: &Restart,
        happened: &InstanceEvent,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<CommandResult, Halt> {
        let Restart { tenant, saga, correlation, restarts, .. } = restart;
        let conflict = |detail: String| Ok(CommandResult::Refused(Refusal::Conflict { detail }));
        let key = keys::saga(tenant, saga, correlation);
        let Some(finished) = self.instances.load(&key, cx.txn())? else {
            return Ok(CommandResult::Refused(Refusal::NotFound { what: restart.instance_name() }));
        };

        // The request is repeated: this restart was already made.
        if finished.restarts == restarts + 1 {
            return Ok(unchanged(&finished));
        }

        let ended_at = match restart.check(&finished, happened) {
            Ok(ended_at) => ended_at,
            Err(detail) => return conflict(detail),
        };
        if holds::exist(cx.txn(), &key)? {
            return conflict(format!(
                "a recovery holds {}: resume or kill it first",
                restart.instance_name()
            ));
        }
        let Some(definition) = self.definitions.current(saga).cloned() else {
            return conflict(format!("the application no longer defines saga `{saga}`"));
        };

        // If the store was lost, it may have restarted the instance before. So the instance is still being rebuilt.
        let mut instance = Instance {
            restarts: restarts + 1,
            is_rebuilt: finished.is_rebuilt,
            ..self.past.begin(&definition, happened)
        };
        instance.inherit(finished.starts.clone(), &happened.cause);

        let time = (now, Age::Decided);
        let transition = Transition::new(
            (tenant, saga, correlation),
            &key,
            &definition,
            &happened.cause,
            time,
            self.settings,
        );
        let requests = match transition.react(&mut instance, &happened.trigger, &happened.event, cx) {
            Ok(requests) => requests,
            Err(error) => {
                let refusal =
                    Refusal::CannotStart { what: restart.instance_name(), error: error.into_cause()?.detail };
                return Ok(CommandResult::Refused(refusal));
            }
        };

        let works = instance.works.iter().map(|work| work.name.clone());
        let asks = works.chain(instance.timers.iter().map(|timer| timer.name.clone())).collect();
        if restart.dry_run {
            let operated = InstanceAfterCommand {
                status: finished.status.as_str(),
                asks,
                ..InstanceAfterCommand::default()
            };
            return Ok(CommandResult::Done { operated, asked: Box::default(), released: Vec::new() });
        }

        cx.mark(marks::SAGA_RESTARTED);

        let status = instance.status.as_str();
        let operated =
            InstanceAfterCommand { status, changed: true, asks, ..InstanceAfterCommand::default() };

        // The instance leaves the index of finished rows, and is stored like a new one.

        cx.delete(Table::Ended, &retention::finished(FinishedKind::Instance, ended_at, &key));
        // Injected fault: the marker of the cause is not stored.
        if !self.settings.faults.has(faults::SAGA_RESTART_OMITS_CAUSE) {
            transition.remember_cause(&instance, cx);
        }
        instance.record(&transition, Received::message(&happened.trigger, &happened.event), cx);
        let requests = self.write(now, &transition, PriorState::Missing, instance, requests, cx)?;
        Ok(CommandResult::Done { operated, asked: Box::new(requests), released: Vec::new() })
    }
}
