//! The version under which the lost runner had handled a message.
//!
//! An event has its version in a header. All other messages have a time, and so has each deployment.
//!
//! ```text
//! version:    1 ────────────────── 2 ──────────────────── the store is lost ── today
//! instance:   starts   timer (1)      timer (2)   event (2)                    timer (today)
//! ```
//!
//! Limit: a runner switches a moment after the deployment. No stream says which version had handled a message of that moment.

use crate::saga::inbox::{self, Next};
use crate::saga::instance::INSTANCES;
use crate::saga::{Incoming, Instance, Sagas};
use cloudlysis_machine::{Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::PastVersion;

/// The migrations that are due for an instance. Later variants include more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum DueMigrations {
    /// Older messages may still come.
    None,
    UpTo(u32),
    All,
}

impl Sagas {
    /// The version for a reaction of a rebuilt instance, if its time is before the loss of the store.
    pub(crate) fn past_version(&self, time: Now, instance: &Instance) -> Option<PastVersion> {
        Some(PastVersion { number: self.version_at(time.wall, instance)?, is_own: false })
    }

    fn version_at(&self, time: Wall, instance: &Instance) -> Option<u32> {
        let is_past = self.past.before.is_some_and(|before| time <= before.at);
        let of_last_event = instance.rebuild.filter(|_| is_past)?.app_version;

        // The clocks of the deployment and of the message need not agree.
        self.definitions.version_at(time).max(of_last_event)
    }

    /// The migrations that come before an instance applies this message. Without one, those that need not wait for any.
    pub(crate) fn due_migrations(&self, instance: &Instance, message: Option<&Incoming>) -> DueMigrations {
        let up_to = |version: Option<u32>| version.map_or(DueMigrations::All, DueMigrations::UpTo);
        let at = |time: Wall| up_to(self.version_at(time, instance));
        let first_timer = instance.timers.iter().map(|timer| timer.due).min().map_or(DueMigrations::All, at);

        if let Some(event) = message.and_then(Incoming::happened).filter(|event| event.stream_seq.is_some()) {
            return up_to(event.app_version);
        }
        if instance.rebuild.is_none() {
            return if self.past.reads_past_events() { DueMigrations::None } else { DueMigrations::All };
        }

        // A message without an old time, such as the result of a parked call, can pass old messages.
        let awaits_old_outcome = message.is_none() && instance.is_held && instance.has_work_in_flight();
        let may_pass = self.past.reads_past_events() || instance.inbox.events > 0 || awaits_old_outcome;
        match message.and_then(time_of).map_or(DueMigrations::All, at) {
            DueMigrations::All if may_pass => DueMigrations::None,
            due @ (DueMigrations::None | DueMigrations::UpTo(_) | DueMigrations::All) => due.min(first_timer),
        }
    }

    /// The message that a rebuilt instance takes from its inbox next, if that need not wait.
    pub(crate) fn next_of_rebuilt(&self, key: &[u8], txn: &dyn ReadTxn) -> Result<Option<Incoming>> {
        let instance = INSTANCES.get(txn, key)?;
        let Some(instance) = instance.filter(|instance| instance.rebuild.is_some()) else { return Ok(None) };

        let definition = self.definitions.get(&instance);
        Ok(match inbox::next(key, definition, &instance, self.settings.faults, txn)? {
            Next::Ready(next) => Some(next.waiting.message),
            Next::Waits(_) => None,
        })
    }
}

/// When the lost runner would have got a message.
fn time_of(message: &Incoming) -> Option<Wall> {
    match message {
        Incoming::Happened(happened) => happened.stored_at.or(happened.at).or_else(|| happened.timestamp()),
        Incoming::WorkEnded(ended) => ended.stored_at,
        Incoming::TimerFired(fired) => Wall::of_rfc3339(&fired.due_at),
        Incoming::Undoing(_) | Incoming::NextRows(_) => None,
    }
}
