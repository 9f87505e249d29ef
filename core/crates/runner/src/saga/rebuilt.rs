//! Instances that are rebuilt from their events, because their store was lost.
//!
//! ```text
//! starts with an event that the lost store may have read ─► it is being rebuilt: its effects may have been called
//!                                                           already, and its clock is the time of its events
//! nothing is in flight, and a new message arrives ────────► it is like any other instance
//! ```
//!
//! Its work items get the same ids as before (`steps`). Its effects are given to the ledger as doubtful. Its timers run
//! from the time of the event that set them, not from now. So they fire as often as before, and the steps get the same
//! numbers.
//!
//! The event stream may show that the instance had finished (`finished_before`). Otherwise it is up to date as soon as
//! nothing is in flight and no old timer is pending. All later messages are new to it.

use super::instance::{Instance, WorkState};
use super::transition::{InstanceEvent, Sagas};
use cloudlysis_consumer::consumer::PreviousOwner;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_manifest::manifest::SagaDef;

impl Sagas {
    /// Sets what the lost store had read of the events, if our store replaces a lost one, and up to which event new
    /// instances use the ids of release 0.1.0.
    pub const fn set_past(&mut self, before: Option<PreviousOwner>, by_cause: u64) {
        self.before = before;
        self.by_cause = by_cause;
    }

    /// Creates an instance. It is being rebuilt if the lost store may have read its first event.
    pub(super) fn begin(&self, definition: &SagaDef, happened: &InstanceEvent) -> Instance {
        let remade = self.before.zip(happened.stream_seq).is_some_and(|(before, seq)| seq <= before.seen);
        let has_ids_by_cause = happened.stream_seq.is_some_and(|seq| seq <= self.by_cause);
        let mut instance = Instance::begin(definition, happened);
        if has_ids_by_cause {
            instance.steps = None;
        }
        Instance { remade, ..instance }
    }

    /// The time at which the instance reacts to an event. An event that the lost store cannot have seen may end the rebuild.
    pub(super) fn event_time(&self, now: Now, happened: &InstanceEvent, instance: &mut Instance) -> Now {
        let (true, Some(before)) = (instance.remade, self.before) else { return now };

        let is_new = match happened.stream_seq {
            Some(seq) => seq > before.seen,
            // Signals and occurrences have no sequence in the event stream.
            None => happened.event["timestamp"].as_str().and_then(Wall::of_rfc3339) > Some(before.at),
        };
        if is_new {
            instance.end_rebuild_if_idle(before);
        }
        instance.reaction_time(now, happened.at)
    }

    /// The time at which the instance reacts to a timer that was due at `due`. A timer that was due after the loss may end
    /// the rebuild.
    pub(super) fn timer_time(&self, now: Now, due: Option<Wall>, instance: &mut Instance) -> Now {
        let (true, Some(before)) = (instance.remade, self.before) else { return now };

        if due.is_some_and(|due| due > before.at) {
            instance.end_rebuild_if_idle(before);
        }
        instance.reaction_time(now, due)
    }
}

impl Instance {
    /// Its row in a store that is restored from a backup. It may have requested more work since.
    pub(crate) fn restored(mut self) -> Vec<u8> {
        self.remade |= !self.status.is_final();
        self.encode()
    }

    /// Ends the rebuild, unless work is in flight or a timer from before the loss is pending.
    fn end_rebuild_if_idle(&mut self, before: PreviousOwner) {
        let is_busy = self.works.iter().any(|work| work.state == WorkState::InFlight)
            || self.timers.iter().any(|timer| timer.due <= before.at);
        if !is_busy {
            self.remade = false;
        }
    }

    /// While the instance is being rebuilt, its clock shows the time of the message, but never the future.
    fn reaction_time(&self, now: Now, moment: Option<Wall>) -> Now {
        match moment {
            Some(moment) if self.remade => Now { wall: moment.min(now.wall), ..now },
            Some(_) | None => now,
        }
    }
}
