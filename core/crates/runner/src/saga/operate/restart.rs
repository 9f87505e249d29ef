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

use super::CommandResult;
use crate::saga::history::Received;
use crate::saga::holds::Decision;
use crate::saga::registry::{faults, marks};
use crate::saga::store::{PriorState, responses};
use crate::saga::transition::{NotApplied, Transition};
use crate::saga::{Instance, InstanceEvent, Owned, Sagas, keys, removals};
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{Now, Result, StoreCx, Table, Wall};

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
    /// Checks that the instance can be restarted with this event. Returns when it finished. `name` is for the refusal.
    fn check(&self, name: &str, instance: &Instance, happened: &InstanceEvent) -> Operated<Wall> {
        if instance.restarts != self.restarts {
            return conflict(format!("{name} was already restarted {} times", instance.restarts));
        }
        if !instance.status.is_final() {
            return conflict(format!("{name} has not finished: cancel or kill it first"));
        }
        let Some(ended_at) = instance.ended_at else {
            return conflict(format!(
                "{name} finished under an earlier release, which did not record the time"
            ));
        };
        if instance.began_with.as_ref().is_none_or(|began| began.cause != happened.cause) {
            return conflict(format!("{name} did not start with `{}`", happened.cause));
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

impl Sagas {
    /// Restarts an instance with this event, if it is the event with which the instance started.
    pub fn restart(
        &mut self,
        now: Now,
        restart: &Restart,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let Restart { tenant, saga, correlation, restarts, dry_run, .. } = restart;
        let what = format!("instance `{correlation}` of saga `{saga}`");
        let key = keys::saga(tenant, saga, correlation);
        let Some(finished) = self.instances.load(&key, cx.txn())? else {
            return Err(Refusal::NotFound { what }.into());
        };

        // The request is repeated: this restart was already made.
        if finished.restarts == restarts + 1 {
            return Ok(CommandResult::new(false).with(&finished, Decision::default()));
        }
        let ended_at = restart.check(&what, &finished, happened)?;
        if Owned::Holds.exist(&key, cx.txn())? {
            return conflict(format!("a recovery holds {what}: resume or kill it first"));
        }
        if !finished.inbox.is_empty() {
            return conflict(format!("{what} still applies the messages that have waited: try again"));
        }
        let definition = self.definitions.require_current(saga)?.clone();

        // If the store was lost, it may have restarted the instance before. So the instance is still being rebuilt.
        let mut instance = self.past.begin(&self.definitions, &definition, happened, self.settings.gas_max);
        instance.restarts = restarts + 1;
        instance.rebuild = finished.rebuild;
        instance.is_held = false;
        instance.inherit(finished.starts.clone(), &happened.cause);

        // The stored work items of its earlier life stay.
        instance.sources.clone_from(&finished.sources);
        happened.add_sources_to(&mut instance.sources);

        let InstanceEvent { cause, trigger, event, .. } = happened;
        let transition =
            Transition::new((tenant, saga, correlation), &key, &definition, cause, now, self.settings);
        let reading =
            self.definitions.read(&definition, happened, self.settings.gas_max).map_err(NotApplied::from);
        let requests = match reading
            .and_then(|reading| transition.react(&mut instance, &reading.trigger, &reading.event, cx))
        {
            Ok(requests) => requests,
            Err(error) => return Err(Refusal::CannotStart { what, error: error.into_cause()?.detail }.into()),
        };

        let shown = if *dry_run { &finished } else { &instance };
        let mut result = CommandResult::new(!dry_run).with(shown, Decision::default());
        let works = instance.works.iter().map(|work| work.name.clone());
        result.operated.asks = works.chain(instance.timers.iter().map(|timer| timer.name.clone())).collect();
        if *dry_run {
            return Ok(result);
        }

        // The instance leaves the index of finished rows, and is stored like a new one.
        cx.mark(marks::SAGA_RESTARTED);
        responses::remember_all((tenant, saga, correlation), &finished, cx)?;
        if let Some(erased) = finished.erasure.as_ref().filter(|_| finished.has_failed_as_removal()) {
            removals::record_failure(now.wall, (tenant, saga, correlation), erased, cx);
        }
        if let Some(erased) = &instance.erasure {
            self.instances.add_removal((tenant, saga, correlation), erased, cx);
        }
        cx.delete(Table::Ended, &retention::finished(FinishedKind::Instance, ended_at, &key));
        // Injected fault: the marker of the cause is not stored.
        if !self.settings.faults.has(faults::SAGA_RESTART_OMITS_CAUSE) {
            transition.remember_cause(&instance, cx);
        }
        transition.record(&mut instance, Received::message(trigger, event), cx);
        result.asked = self.write(now, &transition, PriorState::Missing, instance, requests, cx)?;
        Ok(result)
    }
}
