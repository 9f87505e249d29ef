//! The timers of a rebuilt instance: did they fire before its old messages, or after them?
//!
//! The times alone do not tell. A timer starts with the reaction that sets it, and the time of that reaction is lost. But if a
//! timer sends a command, the event stream shows whether it has fired. So while the past events are read, the program of each
//! old timer is tried.
//!
//! | the program of the timer | later messages from before the loss |
//! |---|---|
//! | sends a command that the stream shows | wait for the timer |
//! | sends a command that the stream does not show | come first: the timer had not fired |
//! | sends no command, and ends the instance | wait for the timer |
//! | does neither | events come first, so that the stream can answer the commands of the instance |
//!
//! A timer from a backup has its real time, so later messages wait for it (INV-SAGA-18).
//!
//! Limit: a timer that is set after the past events were read has only its time. That is a timer which is set in reaction to
//! a signal, to an effect, or to another timer. Old events wait for such timers (`old_events`).

use super::finished_before::InstanceKey;
use super::instance::{Instance, PendingTimer};
use super::late::LateMessage;
use super::registry::faults;
use super::steps::Step;
use super::timers::timer_event;
use super::transition::{Sagas, Transition};
use super::{Incoming, keys};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_manifest::manifest::Trigger;
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Target, Then};
use serde::{Deserialize, Serialize};

/// What is known about a timer that was due before the store was lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OldTimer {
    /// It comes before the messages that were stored after its time.
    InOrder,
    /// It sends the command with this id, which the stream has not shown.
    Unconfirmed(CommandId),
}

impl Instance {
    /// Whether this timer would send a command that the event stream has not shown.
    #[must_use]
    pub fn is_unconfirmed(&self, timer: &CommandId) -> bool {
        matches!(self.old_timers.get(timer), Some(OldTimer::Unconfirmed(_)))
    }
}

impl Sagas {
    /// After a reaction to a past event: tries the programs of the old timers with the new state.
    pub(super) fn classify_old_timers(&self, transition: &Transition<'_>, instance: &mut Instance) {
        let Some(before) = self.before.filter(|before| instance.remade && !before.read) else { return };

        let classify = |timer: &PendingTimer| match instance.old_timers.get(&timer.id) {
            Some(OldTimer::InOrder) => Some(OldTimer::InOrder),
            Some(OldTimer::Unconfirmed(_)) | None => self.try_timer(transition, instance, timer),
        };
        let old = instance.timers.iter().filter(|timer| timer.due <= before.at);
        instance.old_timers =
            old.filter_map(|timer| Some((timer.id.clone(), classify(timer)?))).collect_tree();
    }

    /// What the program of a timer would do now. `None` if it neither sends a command nor ends the instance.
    fn try_timer(
        &self,
        transition: &Transition<'_>,
        instance: &Instance,
        timer: &PendingTimer,
    ) -> Option<OldTimer> {
        let Transition { tenant, saga, correlation, definition, .. } = *transition;
        let program = definition.on_event.get(&Trigger::Timer { timer: timer.name.clone() })?;
        let event = timer_event(tenant, &timer.name, &timer.due.rfc3339());
        let reaction =
            contract::react(program, &instance.state, &event, &mut Gas::new(self.config.gas_max)).ok()?;

        let command = reaction.work.iter().find(|item| matches!(item.target, Target::Command(_)));
        let id =
            command.and_then(|item| instance.coming_id((tenant, saga, correlation), Step::Work(&item.name)));
        let ends_instance = reaction.then != Then::Continue;
        id.map(OldTimer::Unconfirmed).or_else(|| ends_instance.then_some(OldTimer::InOrder))
    }

    /// The commands that would show that timers of this instance have fired. Empty if the instance is not in the cache.
    #[must_use]
    pub fn traces_of_timers(&self, (tenant, saga, correlation): InstanceKey<'_>) -> Vec<CommandId> {
        let instance = self.cache.get(&keys::saga(tenant, saga, correlation));
        let timers = instance.into_iter().flat_map(|instance| instance.old_timers.values());
        timers
            .filter_map(|timer| match timer {
                OldTimer::Unconfirmed(command) => Some(command.clone()),
                OldTimer::InOrder => None,
            })
            .collect()
    }

    /// The event stream shows this command, so the timer that sends it has fired. `key` is that of the instance's row.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn confirm_timer<I, O>(
        &mut self,
        key: &[u8],
        command: &CommandId,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        let Some(mut instance) = self.load(key, cx.txn())? else { return Ok(()) };
        if instance.status.is_final() {
            return Ok(());
        }

        let unconfirmed = OldTimer::Unconfirmed(command.clone());
        for timer in instance.old_timers.values_mut().filter(|timer| **timer == unconfirmed) {
            *timer = OldTimer::InOrder;
        }
        cx.put(Table::Saga, key, &instance.encode());
        Ok(())
    }

    /// Whether past events pass a timer that was due earlier, because it neither sends a command nor ends the instance.
    pub(super) fn passes_old_timer(&self, instance: &Instance, timer: &PendingTimer) -> bool {
        instance.remade && self.reads_past_events() && !instance.old_timers.contains_key(&timer.id)
    }

    /// Whether this late message is an old timer that the work of the messages before it may still cancel.
    pub(super) fn waits_for_old_work(&self, instance: &Instance, message: &Incoming) -> bool {
        let (Some(before), Incoming::TimerFired(fired)) = (self.before, message) else { return false };
        let is_old = instance.timers.iter().any(|timer| timer.id == fired.id && timer.due <= before.at);
        instance.remade && is_old && instance.unanswered().next().is_some()
    }

    /// Whether `incoming` is a timer that had not fired when the lost runner got this message.
    pub(super) fn came_before_timer(
        &self,
        instance: &Instance,
        late: &LateMessage,
        incoming: &Incoming,
    ) -> bool {
        let (Some(before), Incoming::TimerFired(fired)) = (self.before, incoming) else { return false };
        let is_old = late.message.event_seq().map_or(late.place <= before.at, |seq| seq <= before.seen);

        // Injected fault: the timer counts as fired, whatever the stream shows.
        is_old && instance.is_unconfirmed(&fired.id) && !self.config.faults.has(faults::SAGA_TRUSTS_OLD_TIMER)
    }
}
