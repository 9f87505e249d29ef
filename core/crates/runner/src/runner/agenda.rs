//! What a runner is doing, and when it has work next. `dev` skips only the time in between.

use super::Runner;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Machine, Now, Wall};

/// The part that is in memory. The next timer and the next end of a lease are in the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Agenda {
    /// The work that needs real time.
    pub busy_with: Option<&'static str>,
    /// It grows whenever the runner reads a message or stores an event.
    pub progress: u64,
    pub open_calls: u64,
    pub open_jobs: u64,
    /// With the name of its schedule.
    pub next_occurrence: Option<(Wall, Name)>,
    /// When a call or a command is tried again.
    pub next_retry: Option<Wall>,
    /// When a call is given up.
    pub next_time_limit: Option<Wall>,
    /// When the timers that are due, but had to wait, are visited again.
    pub next_visit: Option<Wall>,
}

impl Runner {
    #[must_use]
    pub fn agenda(&self, now: Now) -> Agenda {
        let wall = |at| now.wall_of_deadline(at);
        let retries = [self.outbox.deadline().map(|(at, _)| at), self.effects.next_retry()];
        let read: u64 = self.consumers().map(|(_, consumer)| consumer.checkpoint().seq).sum();

        Agenda {
            busy_with: self.busy_with(now),
            progress: read + self.last_known_event().map_or(0, |(seq, _)| seq),
            open_calls: self.effects.open(),
            open_jobs: self.effects.open_jobs(),
            next_occurrence: self.schedules.next_due().map(|(at, name)| (at, name.clone())),
            next_retry: retries.into_iter().flatten().min().map(wall),
            next_time_limit: self.effects.next_time_limit(now.mono).map(wall),
            next_visit: self.timers.next_visit().map(wall),
        }
    }

    fn busy_with(&self, now: Now) -> Option<&'static str> {
        let reasons = [
            (!self.not_ready().is_empty(), "a runner that is not ready"),
            (self.effects.in_flight() > 0, "the response of a service"),
            (self.outbox.in_flight() > 0, "the response to a command"),
            (self.next_due().is_some_and(|due| due <= now.wall), "a timer that is due"),
            (self.deadline().is_some_and(|(at, _)| at <= now.mono), "work that is due"),
        ];
        reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason))
    }
}
