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

use super::buffer::Incoming;
use super::history::Received;
use super::instance::Instance;
use super::operate::{CommandResult, InstanceAfterCommand};
use super::transition::{Happened, PriorState, Sagas, Transition};
use crate::cx::Cx;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::marks::Mark;
use crate::operator::{Reason, Refusal};
use crate::store::Table;
use crate::time::Now;
use crate::wire::id::{EntityId, Name, TenantId};
use crate::wire::keys::{self, FinishedKind};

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

impl Sagas {
    /// Restarts an instance with this event, if it is the event with which the instance started.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn restart<I, E>(
        &mut self,
        now: Now,
        restart: &Restart,
        happened: &Happened,
        cx: &mut Cx<'_, I, E>,
    ) -> Result<CommandResult, Halt> {
        let Restart { tenant, saga, correlation, restarts, .. } = restart;
        let what = || format!("instance `{correlation}` of saga `{saga}`");
        let conflict = |detail: String| Ok(CommandResult::Refused(Refusal::Conflict { detail }));
        let key = keys::saga(tenant, saga, correlation);
        let Some(finished) = self.load(&key, cx.txn())? else {
            return Ok(CommandResult::Refused(Refusal::NotFound { what: what() }));
        };
        if finished.restarts == restarts + 1 {
            let (status, paused) = (finished.status.as_str(), finished.paused.is_some());
            let operated = InstanceAfterCommand { status, paused, ..InstanceAfterCommand::default() };
            return Ok(CommandResult::Done { operated, asked: Box::default(), released: Vec::new() });
        }
        if finished.restarts != *restarts {
            return conflict(format!("{} was already restarted {} times", what(), finished.restarts));
        }
        if !finished.status.is_final() {
            return conflict(format!("{} has not finished: cancel or kill it first", what()));
        }
        let Some(ended_at) = finished.ended_at else {
            return conflict(format!(
                "{} finished under an earlier release, which did not record the time",
                what()
            ));
        };
        if finished.began_with.is_none_or(|began| began.cause != happened.cause) {
            return conflict(format!("{} did not start with `{}`", what(), happened.cause));
        }
        let Some(definition) = self.config.definitions.get(saga).cloned() else {
            return conflict(format!("the application no longer defines saga `{saga}`"));
        };
        // If the store was lost, it may have restarted the instance before. So the instance is still being rebuilt.
        let (restarts, remade) = (restarts + 1, finished.remade);
        let mut instance = Instance { restarts, remade, ..self.begin(&definition, happened) };
        let (definition, cause) = (&*definition, happened.cause.as_str());
        let transition = Transition { tenant, saga, correlation, key: &key, definition, cause, undoes: None };
        let mut requests =
            match self.react(now, &transition, &mut instance, &happened.trigger, &happened.event, cx) {
                Ok(requests) => requests,
                Err(cause) => return conflict(format!("{} cannot start: {}", what(), cause.detail)),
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
        cx.mark(Mark::SagaRestarted);
        requests.finished = transition.finished(&instance);
        let status = instance.status.as_str();
        let operated =
            InstanceAfterCommand { status, changed: true, asks, ..InstanceAfterCommand::default() };
        let cause_key = keys::saga_cause(tenant, saga, correlation, &happened.cause);
        cx.delete(Table::Ended, &keys::finished(FinishedKind::Instance, ended_at, &key));
        if !self.config.faults.has(InjectedFault::SagaRestartOmitsCause) {
            cx.put(Table::SagaCause, &cause_key, b"");
        }
        instance.record(now, &key, Received::message(&happened.trigger, &happened.event), cx);
        self.write(now, &transition, PriorState::Missing, instance, Some(&cause_key), cx)?;
        Ok(CommandResult::Done { operated, asked: Box::new(requests), released: Vec::<Incoming>::new() })
    }
}
