//! The version under which the lost runner had handled a message.
//!
//! An event has its version in a header. All other messages have a time, and so has each deployment.
//!
//! ```text
//! version:    1 ────────────────── 2 ──────────────────── the store is lost ── today
//! instance:   starts   timer (1)      timer (2)   event (2)                    timer (today)
//! ```
//!
//! The result of a parked call has no time. It counts at the time of its request, so the definition that has made the call reads it,
//! unless a later event has passed it.
//!
//! Limit: a runner switches a moment after the deployment. No stream says which version had handled a message of that moment.

use crate::saga::inbox::{self, Next};
use crate::saga::instance::INSTANCES;
use crate::saga::{Incoming, Instance, Sagas, Work, WorkEnded};
use cloudlysis_machine::{Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::PastVersion;

/// The migrations that are due for an instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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

    /// The migrations that come before an instance applies this message. For a scan: those that no old message can precede.
    pub(crate) fn due_migrations(&self, instance: &Instance, message: Option<&Incoming>) -> DueMigrations {
        let up_to = |version: Option<u32>| version.map_or(DueMigrations::All, DueMigrations::UpTo);

        if let Some(event) = message.and_then(Incoming::happened).filter(|event| event.stream_seq.is_some()) {
            return up_to(event.app_version);
        }
        if instance.rebuild.is_none() || self.past.is_exact() {
            return if self.past.reads_past_events() { DueMigrations::None } else { DueMigrations::All };
        }

        let time = match message {
            Some(message) => self.time_of(message, instance),
            None if instance.inbox.has_current() => return DueMigrations::None,
            None => self.first_request(instance),
        };

        // A reply without an old time can pass the events in the inbox, which may be old.
        let is_past = time.is_some_and(|time| self.version_at(time, instance).is_some());
        let passes_events = instance.inbox.events > 0 && message.and_then(Incoming::happened).is_none();
        if !is_past && (self.past.reads_past_events() || passes_events) {
            return DueMigrations::None;
        }

        let timers = instance.timers.iter().map(|timer| timer.due);
        up_to(timers.chain(time).min().and_then(|first| self.version_at(first, instance)))
    }

    /// When the lost runner would have got a message.
    fn time_of(&self, message: &Incoming, instance: &Instance) -> Option<Wall> {
        match message {
            Incoming::Happened(happened) => happened.first_sent_after.or(happened.stored_at).or(happened.at),
            Incoming::WorkEnded(ended) => self.version_time_of_outcome(ended, instance),
            Incoming::TimerFired(fired) => Wall::of_rfc3339(&fired.due_at),
            Incoming::Undoing(_) | Incoming::NextRows(_) => self.first_request(instance),
        }
    }

    fn version_time_of_outcome(&self, ended: &WorkEnded, instance: &Instance) -> Option<Wall> {
        let recorded = ended.stored_at.or_else(|| Wall::of_rfc3339(ended.timestamp.as_deref()?));
        let is_old = |time: &Wall| self.past.before.is_some_and(|before| *time <= before.at);

        // A child gives its result a time only while it is rebuilt. Without one, the result is new.
        let work = instance.works.iter().find(|work| work.id == ended.work_id);
        let may_be_old = work.filter(|work| work.child.is_none() || recorded.is_some());
        recorded.filter(is_old).or_else(|| requested_at(may_be_old?, instance))
    }

    /// The earliest request whose outcome the lost runner may have had. After the recovery, no child has an old result any more.
    fn first_request(&self, instance: &Instance) -> Option<Wall> {
        let may_be_old = instance.in_flight().filter(|work| work.child.is_none() || self.past.is_recovering);
        may_be_old.filter_map(|work| requested_at(work, instance)).min()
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

/// Work from a backup has no request time, so the start of the instance counts.
fn requested_at(work: &Work, instance: &Instance) -> Option<Wall> {
    work.requested_after.or_else(|| instance.started_at())
}
