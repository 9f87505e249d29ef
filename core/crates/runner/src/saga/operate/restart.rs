//! Restart: an operator starts a finished instance again, with its first event or from one of its steps (`from_step`).
//!
//! ```text
//! Completed, Compensated, Killed ── restart, by an operator ─► Running, with the current definition
//! ```
//!
//! Earlier work stays as it is: nothing is compensated, and late results are ignored. New work items get new ids. So
//! services carry them out, and do not take them for the earlier ones. Later events are not applied again. The response lists
//! what that does twice or leaves out (`leftovers`).
//!
//! - INV-SAGA-9: the work items of a restarted instance have other ids than the work items before the restart.

mod from_step;
mod leftovers;
mod past;

pub use from_step::{FromStep, StepRequest, StepRequestError};
pub use leftovers::Leftover;

use super::CommandResult;
use crate::saga::history::{self, Received};
use crate::saga::holds::Decision;
use crate::saga::keys::Source;
use crate::saga::message::source_of;
use crate::saga::registry::{faults, marks};
use crate::saga::store::{PriorState, erase, responses};
use crate::saga::transition::{NotApplied, Transition};
use crate::saga::{Instance, InstanceEvent, InstanceKey, Owned, Sagas, keys, removals};
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table};
use past::Past;
use std::ops::ControlFlow;

/// The verb in a history.
pub(super) const RESTART: &str = "restart";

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
    const fn subject(&self) -> InstanceKey<'_> {
        (&self.tenant, &self.saga, &self.correlation)
    }

    /// The instance, as messages name it.
    fn what(&self) -> String {
        format!("instance `{}` of saga `{}`", self.correlation, self.saga)
    }

    /// Checks that the instance with this key can be restarted in any way.
    fn check(&self, key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Operated<()> {
        let what = self.what();
        if instance.restarts != self.restarts {
            return conflict(format!("{what} was already restarted {} times", instance.restarts));
        }
        if !instance.status.is_final() {
            return conflict(format!("{what} has not finished: cancel or kill it first"));
        }
        if instance.ended_at.is_none() {
            return conflict(format!(
                "{what} finished under an earlier release, which did not record the time"
            ));
        }
        if Owned::Holds.exist(key, txn)? {
            return conflict(format!("a recovery holds {what}: resume or kill it first"));
        }
        if !instance.inbox.is_empty() {
            return conflict(format!("{what} still applies the messages that have waited: try again"));
        }
        Ok(())
    }

    /// An instance loses the data of an erased aggregate only some time after its end. A restart must not use it meanwhile.
    fn check_not_erased(&self, sources: impl IntoIterator<Item = Source>, txn: &dyn ReadTxn) -> Operated<()> {
        for source in sources {
            if erase::erased_at(&self.tenant, &source, txn)?.is_some() {
                let (aggregate, id) = source;
                return conflict(format!("{} has data of {aggregate} `{id}`, which is erased", self.what()));
            }
        }
        Ok(())
    }

    /// The response, without the requests. `restarted` is the instance after its first reaction, which is not recorded yet.
    fn result(&self, finished: &Instance, restarted: &Instance, leftovers: Vec<Leftover>) -> CommandResult {
        let shown = if self.dry_run { finished } else { restarted };
        let mut result = CommandResult::new(!self.dry_run).with(shown, Decision::default());

        let works = restarted.unrecorded.iter().map(|request| &request.work.name);
        let timers = restarted.timers.iter().map(|timer| &timer.name);
        result.operated.asks = works.chain(timers).cloned().collect();
        result.operated.leftovers = leftovers;
        result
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
        let what = restart.what();
        let key = keys::saga(tenant, saga, correlation);
        let finished = match self.load_for_restart(restart, &key, cx.txn())? {
            ControlFlow::Continue(finished) => finished,
            ControlFlow::Break(unchanged) => return Ok(unchanged),
        };

        if finished.began_with.as_ref().is_none_or(|began| began.cause != happened.cause) {
            return conflict(format!("{what} did not start with `{}`", happened.cause));
        }
        restart.check_not_erased(source_of(&happened.trigger, &happened.event), cx.txn())?;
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

        // This restart is never refused for what it repeats, because that is its purpose.
        let history = history::read(cx.txn(), restart.subject(), &finished)?;
        let leftovers = Past::of(&history, &finished).leftovers(0, &|_| true, cx.txn())?;

        let mut result = restart.result(&finished, &instance, leftovers);
        if *dry_run {
            return Ok(result);
        }

        self.end_retention(&transition, &finished, &instance, cx)?;
        // Injected fault: the marker of the cause is not stored.
        if !self.settings.faults.has(faults::SAGA_RESTART_OMITS_CAUSE) {
            transition.remember_cause(&instance, cx);
        }
        transition.record(&mut instance, Received::message(trigger, event), cx);
        result.asked = self.write(now, &transition, PriorState::Missing, instance, requests, cx)?;
        Ok(result)
    }

    /// Loads an instance that can be restarted. If this restart was already made, it breaks with the response.
    fn load_for_restart(
        &mut self,
        restart: &Restart,
        key: &[u8],
        txn: &dyn ReadTxn,
    ) -> Operated<ControlFlow<CommandResult, Instance>> {
        let instance =
            self.instances.load(key, txn)?.ok_or_else(|| Refusal::NotFound { what: restart.what() })?;
        if instance.restarts.checked_sub(1) == Some(restart.restarts) {
            return Ok(ControlFlow::Break(CommandResult::new(false).with(&instance, Decision::default())));
        }

        restart.check(key, &instance, txn)?;
        Ok(ControlFlow::Continue(instance))
    }

    /// The instance leaves the index of finished rows, so that it can be stored like a new one.
    fn end_retention(
        &mut self,
        transition: &Transition<'_>,
        finished: &Instance,
        restarted: &Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        cx.mark(marks::SAGA_RESTARTED);
        responses::remember_all(transition.subject(), finished, cx)?;

        if let Some(erased) = finished.erasure.as_ref().filter(|_| finished.has_failed_as_removal()) {
            removals::record_failure(transition.now.wall, transition.subject(), erased, cx);
        }
        if let Some(erased) = &restarted.erasure {
            self.instances.add_removal(transition.subject(), erased, cx);
        }
        if let Some(ended_at) = finished.ended_at {
            cx.delete(Table::Ended, &retention::finished(FinishedKind::Instance, ended_at, transition.key));
        }
        Ok(())
    }
}
