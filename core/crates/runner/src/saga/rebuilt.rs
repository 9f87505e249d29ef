//! Instances that are rebuilt from their events, because their store was lost.
//!
//! ```text
//! starts with an event that the lost store may have read ─► it is being rebuilt: its effects may have been called
//!                                                           already, and its clock is the time of its events
//! nothing is in flight, and a new message arrives ────────► it is like any other instance
//! ```
//!
//! Its work items get the same ids as before (`steps`). Its effects are given to the ledger as doubtful. Its timers run
//! from the time of the message that set them, not from now. So they fire as often as before, and the steps get the same
//! numbers.
//!
//! Some outcomes have no time: a refusal, and the end of an effect that an operator retried or settled. They may be new, so
//! their timers run from now. They may also be as old as their request, so the rebuild lasts longer by the difference.
//!
//! - INV-SAGA-17: a rebuilt instance calls no effect without a decision that it may have called before, also behind timers.
//! - INV-SAGA-18: a recovery adds no event to an instance that had finished (`finished_before`, `old_timers`, `old_events`,
//!   `old_calls`).
//!
//! The event stream may show that the instance had finished (`finished_before`). Otherwise it is up to date as soon as
//! nothing is in flight and no old timer is pending. All later messages are new to it.

use super::instance::{Instance, WorkState};
use super::old_timers::OldTimer;
use super::registry::faults;
use super::transition::{InstanceEvent, Sagas, WorkEnded};
use cloudlysis_consumer::consumer::PreviousOwner;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_manifest::manifest::SagaDef;

impl Sagas {
    /// Sets what the lost store had read of the events, if our store replaces a lost one, and up to which event new
    /// instances use the ids of release 0.1.0.
    pub const fn set_past(&mut self, before: Option<PreviousOwner>, by_cause: u64) {
        self.before = before;
        self.by_cause = by_cause;
    }

    /// Sets whether signals from before the loss of the store may still arrive.
    pub const fn set_awaits_old_signals(&mut self, awaits: bool) {
        self.awaits_old_signals = awaits;
    }

    /// Whether the events from before the loss of the store are being read.
    pub(super) fn reads_past_events(&self) -> bool {
        self.before.is_some_and(|before| !before.read)
    }

    /// Creates an instance. It is being rebuilt if the lost store may have read its first event, or if its parent is.
    pub(super) fn begin(&self, definition: &SagaDef, happened: &InstanceEvent) -> Instance {
        let is_old = self.before.zip(happened.stream_seq).is_some_and(|(before, seq)| seq <= before.seen);
        let has_ids_by_cause = happened.stream_seq.is_some_and(|seq| seq <= self.by_cause);
        let mut instance = Instance::begin(definition, happened);
        if has_ids_by_cause {
            instance.steps = None;
        }
        Instance { remade: is_old || happened.first_sent_after.is_some(), ..instance }
    }

    /// The time at which the instance reacts to an event. An event that the lost store cannot have seen may end the rebuild.
    pub(super) fn event_time(&self, now: Now, happened: &InstanceEvent, instance: &mut Instance) -> Now {
        let (true, Some(before)) = (instance.remade, self.before) else { return now };

        let at = happened.at.or_else(|| happened.event["timestamp"].as_str().and_then(Wall::of_rfc3339));
        let is_new = match happened.stream_seq {
            Some(seq) => seq > before.seen,
            // Signals and occurrences have no sequence in the event stream.
            // One without a time does not count as new.
            None => at > Some(before.at),
        };
        if is_new {
            instance.end_rebuild_if_idle(before);
        }
        instance.reaction_time(now, at)
    }

    /// The time at which the instance reacts to the end of a work item. `key` is that of its row.
    pub(super) fn outcome_time(
        &self,
        now: Now,
        ended: &WorkEnded,
        key: &[u8],
        instance: &mut Instance,
        txn: &dyn ReadTxn,
    ) -> Result<Now, Halt> {
        let (true, Some(before)) = (instance.remade, self.before) else { return Ok(now) };
        let is_new_command = ended.brought().is_some_and(|seq| seq > before.stored);
        // Injected fault: every outcome counts as new.
        if is_new_command || self.config.faults.has(faults::SAGA_OLD_OUTCOME_IS_NEW) {
            return Ok(now);
        }

        let stored_at = ended.timestamp.as_deref().and_then(Wall::of_rfc3339).filter(|at| *at <= before.at);
        if stored_at.is_some() {
            return Ok(instance.reaction_time(now, stored_at));
        }

        // A command that was accepted before the loss is usually only a moment later than its request. And an old event
        // without its command shows that the lost runner had got past this work. A result for which an old message has
        // waited gets the time of its request too.
        let requested_at = instance.requested_at(key, &ended.saga.work, txn)?;
        let is_old = ended.brought().is_some()
            || self.unconfirmed_command(instance).is_some()
            || self.has_delayed_old_message(instance, ended);
        if is_old {
            return Ok(instance.reaction_time(now, requested_at));
        }

        instance.rebuild_delay_ms = match requested_at {
            Some(at) => instance.rebuild_delay_ms + now.wall.ms_since(at),
            // Without a complete history, the request counts as the last thing before the loss.
            None => instance.rebuild_delay_ms.max(now.wall.ms_since(before.at)),
        };
        Ok(now)
    }

    /// The time at which the instance reacts to a timer that was due at `due`. A timer that was due after the loss may end
    /// the rebuild.
    pub(super) fn timer_time(&self, now: Now, due: Option<Wall>, instance: &mut Instance) -> Now {
        let (true, Some(before)) = (instance.remade, self.before) else { return now };

        if due.is_some_and(|due| !instance.may_have_fired(due, before)) {
            instance.end_rebuild_if_idle(before);
        }
        instance.reaction_time(now, due)
    }
}

impl Instance {
    /// Its row in a store that is restored from a backup. It may have requested more work since.
    pub(crate) fn restored(mut self) -> Vec<u8> {
        self.remade |= !self.status.is_final();
        self.old_timers =
            self.timers.iter().map(|timer| (timer.id.clone(), OldTimer::InOrder)).collect_tree();
        self.encode()
    }

    /// Ends the rebuild, unless work is in flight or a timer from before the loss is pending.
    fn end_rebuild_if_idle(&mut self, before: PreviousOwner) {
        let is_busy = self.works.iter().any(|work| work.state == WorkState::InFlight)
            || self.timers.iter().any(|timer| self.may_have_fired(timer.due, before));
        if !is_busy {
            self.remade = false;
            self.rebuild_delay_ms = 0;
            self.old_timers.clear();
        }
    }

    /// While it is being rebuilt: the earliest time at which the lost runner can have made the reaction of this moment.
    pub(super) fn earliest_time_of(&self, moment: Wall) -> Option<Wall> {
        self.remade.then(|| Wall::from_ms(moment.as_ms().saturating_sub(self.rebuild_delay_ms)))
    }

    /// Whether a timer that is due at this time may have fired before the store was lost.
    const fn may_have_fired(&self, due: Wall, before: PreviousOwner) -> bool {
        due.ms_since(before.at) <= self.rebuild_delay_ms
    }

    /// While the instance is being rebuilt, its clock shows the time of the message, but never the future.
    fn reaction_time(&self, now: Now, moment: Option<Wall>) -> Now {
        match moment {
            Some(moment) if self.remade => Now { wall: moment.min(now.wall), ..now },
            Some(_) | None => now,
        }
    }
}
