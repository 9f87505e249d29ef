//! The inbox of an instance: the messages that it has received, but not applied. It is empty for nearly all instances.
//!
//! ```text
//!   for the next run │ for this run, in the order of their times │ its overflow │ held during a pause
//!  └──────────────── in the row of the instance ────────────────┘ └──────── rows of their own ────────┘
//! ```
//!
//! [`why_first_waits`] is the only function that says whether the instance may apply the next one. [`place`] says where a new
//! message belongs. When a run finishes, the messages for the next run come first. When a pause ends, the held messages are
//! received again, oldest first.
//!
//! Limits: [`WAITING_MAX`] messages and [`WAITING_BYTES_MAX`] for each of the first two parts. Beyond them, a message for the next run
//! becomes a dead letter, and one for this run moves to the [`overflow`]. For a pause, see [`held`].

pub(crate) mod held;
mod order;
pub(crate) mod overflow;

use super::instance::{Instance, PendingTimer, Work, WorkState};
use super::message::{Incoming, InstanceEvent, WorkEnded};
use super::{Requests, WorkRequest};
use crate::saga::registry::faults;
use cloudlysis_delivery::outbox::Origin;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_machine::{InjectedFaults, Wall};
use serde::{Deserialize, Serialize};

pub(crate) use order::{GRACE_MS, first_waits_for_timer, place, why_first_waits};
pub use order::{InboxWait, is_long_ago, place_of};

/// The most messages in the row of an instance: for its next run, and for the open one.
pub const WAITING_MAX: usize = 128;
const WAITING_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Inbox(Vec<Waiting>);

/// A message in an inbox.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Waiting {
    /// Its place among the timers. It is never earlier than that of the message before it.
    pub(crate) place: Wall,
    /// It was part of a backlog when it arrived.
    is_backlog: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_for_next_run: bool,
    pub message: Incoming,
}

impl Waiting {
    const fn new(place: Wall, is_backlog: bool, message: Incoming) -> Self {
        Self { place, is_backlog, is_for_next_run: false, message }
    }

    fn event(&self) -> Option<&InstanceEvent> {
        match &self.message {
            Incoming::Happened(happened) => Some(happened),
            Incoming::WorkEnded(_)
            | Incoming::TimerFired(_)
            | Incoming::Undoing(_)
            | Incoming::NextRows(_) => None,
        }
    }
}

fn is_too_large(messages: &[Waiting]) -> bool {
    !messages.is_empty() && cloudlysis_machine::json::encode(&messages).len() > WAITING_BYTES_MAX
}

impl Inbox {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The position of the first message for this run.
    fn start(&self) -> usize {
        self.0.partition_point(|waiting| waiting.is_for_next_run)
    }

    /// The messages for this run, in order.
    #[must_use]
    pub fn current(&self) -> &[Waiting] {
        &self.0[self.start()..]
    }

    /// All messages, also those for the next run.
    pub(crate) fn messages(&self) -> impl Iterator<Item = &Incoming> {
        self.0.iter().map(|waiting| &waiting.message)
    }

    pub(crate) fn for_next_run(&self) -> impl Iterator<Item = &InstanceEvent> {
        self.0[..self.start()].iter().filter_map(Waiting::event)
    }

    pub(crate) fn awaits_next_run(&self) -> bool {
        self.start() > 0
    }

    /// Adds a message for this run, behind `position` others.
    pub(crate) fn insert(&mut self, position: usize, waiting: Waiting) {
        self.0.insert(self.start() + position, waiting);
    }

    /// Removes the first message for this run.
    pub(crate) fn take_first(&mut self) -> Incoming {
        self.0.remove(self.start()).message
    }

    /// Removes all messages for this run.
    pub(crate) fn take_current(&mut self) -> Vec<Incoming> {
        self.0.drain(self.start()..).map(|waiting| waiting.message).collect()
    }

    /// Removes the last event, signal or occurrence for this run, unless it is the only one.
    fn take_last_event(&mut self) -> Option<Waiting> {
        let is_event = |waiting: &Waiting| waiting.event().is_some();
        let first = self.current().iter().position(is_event)?;
        let last = self.current().iter().rposition(is_event)?;
        (first < last).then(|| self.0.remove(self.start() + last))
    }

    fn is_too_full(&self, waiting_max: usize) -> bool {
        self.current().len() > waiting_max || is_too_large(self.current())
    }

    pub(crate) fn has_room_for_next_run(&self) -> bool {
        self.start() < WAITING_MAX && !is_too_large(&self.0[..self.start()])
    }

    pub(crate) fn keep_for_next_run(&mut self, happened: InstanceEvent) {
        let place = happened.stored_at.map(place_of).unwrap_or_default();
        let waiting = Waiting::new(place, false, Incoming::Happened(Box::new(happened)));
        self.0.insert(self.start(), Waiting { is_for_next_run: true, ..waiting });
    }

    /// Makes the messages for the next run the first ones for this run.
    pub(crate) fn release_next_run(&mut self, is_backlog: bool, faults: InjectedFaults) {
        let start = self.start();
        // Injected fault: the last one comes first.
        if faults.has(faults::SAGA_RUNS_OUT_OF_ORDER) {
            self.0[..start].reverse();
        }

        let mut latest = Wall::default();
        for waiting in &mut self.0 {
            waiting.is_backlog |= is_backlog && waiting.is_for_next_run;
            waiting.is_for_next_run = false;
            latest = latest.max(waiting.place);
            waiting.place = latest;
        }
    }
}

impl Instance {
    /// The events, signals and occurrences in its row that it has not applied.
    pub(crate) fn unapplied(&self) -> impl Iterator<Item = &InstanceEvent> {
        self.inbox.0.iter().filter_map(Waiting::event)
    }

    /// Adds an old outcome behind all waiting events.
    pub(crate) fn push_to_inbox(&mut self, message: Incoming) {
        self.inbox.0.push(Waiting::new(self.last_place(), true, message));
    }

    /// The place of a message that comes after all waiting events.
    fn last_place(&self) -> Wall {
        let in_row = self.inbox.current().last().map(|last| last.place);
        let after_overflow = self.overflow.as_ref().and_then(|overflow| overflow.after_last_event());
        in_row.max(after_overflow).unwrap_or_default()
    }

    /// Whether it has events, signals or occurrences that it has not applied, in its row or in its overflow.
    pub(crate) fn has_unapplied(&self) -> bool {
        self.unapplied().next().is_some() || self.overflow.is_some()
    }

    /// The work items whose end has not arrived yet.
    pub fn awaited_work(&self) -> impl Iterator<Item = &Work> {
        self.in_flight().filter(|work| !self.has_late_outcome(&work.id))
    }

    /// The outcomes of work items in its inbox.
    pub(crate) fn late_outcomes(&self) -> impl Iterator<Item = &WorkEnded> {
        self.inbox.current().iter().filter_map(|late| match &late.message {
            Incoming::WorkEnded(ended) => Some(&**ended),
            Incoming::Happened(_)
            | Incoming::TimerFired(_)
            | Incoming::Undoing(_)
            | Incoming::NextRows(_) => None,
        })
    }

    pub(crate) fn has_late_outcome(&self, work: &CommandId) -> bool {
        self.late_outcomes().any(|ended| ended.work_id == *work)
    }

    /// Whether this pending timer has fired, and is in its inbox.
    pub(crate) fn is_late(&self, timer: &PendingTimer) -> bool {
        self.inbox
            .current()
            .iter()
            .any(|late| matches!(&late.message, Incoming::TimerFired(fired) if fired.id == timer.id))
    }

    /// Records the commands that a timer has requested, which fired late.
    pub(crate) fn note_overdue_commands(&mut self, requests: &Requests) {
        let works = &self.works;
        self.overdue_commands
            .retain(|id| works.iter().any(|work| work.id == *id && work.state == WorkState::InFlight));

        for request in &requests.work {
            if let WorkRequest::ThroughOutbox(entry) | WorkRequest::DoubtfulCommand(entry) = request
                && let Origin::Command(work) | Origin::Read(work) = &entry.origin
            {
                self.overdue_commands.push(work.work_id.clone());
            }
        }
    }
}
