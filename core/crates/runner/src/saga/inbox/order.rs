//! The order in an inbox, and why its first message waits ([`InboxWait`]).
//!
//! The runner usually hands over messages and timers in the order of their times, and then nothing waits here. Deferred
//! messages, held messages and dead letters pass this module when they are applied.
//!
//! Outside a rebuild, a new message waits only for commands, and not for calls, which can take hours. If a timer or a result
//! waits behind such a message, the message does not wait for work.
//!
//! A message without a time waits only behind others: an event behind earlier events, and an occurrence behind all.

use super::Waiting;
use crate::saga::instance::{Instance, PendingTimer, Work};
use crate::saga::message::Incoming;
use crate::saga::recovery::Past;
use crate::saga::registry::faults;
use cloudlysis_machine::{Now, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};
use serde::{Deserialize, Serialize};

/// Why the first message in an inbox waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InboxWait {
    /// An operator has paused the instance.
    Pause,
    /// A timer was due before the message was stored, and has not fired. A single timer can be delayed (INV-TIME-2).
    Timer,
    /// The instance is being rebuilt, and older signals, timers or results may still come.
    Recovery,
    /// Work in flight comes first: the commands of a timer that fired late, or the work with which the open run may end.
    Work,
    /// The message is for the next run, and the open run has not finished.
    Run,
}

impl InboxWait {
    /// What the message waits for, as a part of a sentence.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Pause => "the end of the pause",
            Self::Timer => "an earlier timer",
            Self::Recovery => "older input, after the loss of a store",
            Self::Work => "the work in flight",
            Self::Run => "the end of this run",
        }
    }
}

/// How long after the time of a timer a message may be stored and still come first, in milliseconds. So the clocks of the
/// runner and the broker need not agree exactly.
pub(crate) const GRACE_MS: u64 = 500;

/// The place of a message among the timers: it comes after those that are due by this time.
#[must_use]
pub const fn place_of(stored_at: Wall) -> Wall {
    Wall::from_ms(stored_at.as_ms().saturating_sub(GRACE_MS))
}

/// Whether a timer or a message with this place is part of a backlog.
#[must_use]
pub const fn is_long_ago(now: Now, place: Wall) -> bool {
    now.wall.ms_since(place) > 2 * GRACE_MS
}

impl Waiting {
    /// Whether it comes before another message, which has this place.
    fn precedes(&self, other: &Incoming, place: Option<Wall>) -> bool {
        match (other, place, other.event_seq()) {
            (Incoming::TimerFired(_), ..) => Some(self.place) < place,
            // An occurrence has just fired.
            (Incoming::Happened(_), None, None) => true,
            (
                Incoming::Happened(_) | Incoming::WorkEnded(_) | Incoming::Undoing(_) | Incoming::NextRows(_),
                _,
                seq,
            ) => {
                let is_earlier_event = self.message.event_seq().is_some_and(|own| Some(own) <= seq);
                is_earlier_event || Some(self.place) <= place
            }
        }
    }
}

impl Incoming {
    /// Its place among the timers of this instance, if it has a time.
    fn place(&self, instance: &Instance) -> Option<Wall> {
        match self {
            Self::Happened(happened) => happened.stored_at.map(place_of),
            // The old timers of a rebuilt instance wait for its work, so the end of that work must not wait for them.
            Self::WorkEnded(ended) => ended.stored_at.filter(|_| !instance.is_rebuilt).map(place_of),
            Self::TimerFired(fired) => {
                instance.timers.iter().find(|timer| timer.id == fired.id).map(|timer| timer.due)
            }
            Self::Undoing(_) | Self::NextRows(_) => None,
        }
    }
}

/// Why an instance may not apply the first message of its inbox. `None` if it may, or if the inbox is empty.
pub(crate) fn why_first_waits(
    definition: Option<&SagaDef>,
    instance: &Instance,
    past: &Past,
) -> Option<InboxWait> {
    if instance.paused.is_some() {
        return Some(InboxWait::Pause);
    }
    let Some(first) = instance.inbox.current().first() else {
        return instance.inbox.awaits_next_run().then_some(InboxWait::Run);
    };

    let has_outcome = instance.late_outcomes().next().is_some();
    let delays_others = has_outcome || instance.timers.iter().any(|timer| instance.is_late(timer));
    if first_waits_for_timer(instance, past) {
        Some(InboxWait::Timer)
    } else if past.delays_first(instance, first) {
        Some(InboxWait::Recovery)
    } else if !delays_others && waits_for_work(definition, instance, first.is_backlog, &first.message, past) {
        Some(InboxWait::Work)
    } else {
        None
    }
}

/// If a new message must wait: the number of messages that come before it, and what the inbox stores.
pub(crate) fn place(
    now: Now,
    definition: Option<&SagaDef>,
    instance: &Instance,
    incoming: &Incoming,
    past: &Past,
) -> Option<(usize, Waiting)> {
    let inbox = instance.inbox.current();
    let earlier = past.messages_before(instance, incoming);
    if let Some(last) = inbox[..earlier].last() {
        let place = if earlier == inbox.len() { instance.last_place() } else { last.place };
        return Some((earlier, Waiting { place, message: incoming.clone(), ..*last }));
    }

    let place = incoming.place(instance);
    let is_backlog = place.is_some_and(|place| is_long_ago(now, place));
    let waits_itself = place.is_some_and(|place| {
        timers_before(instance, incoming, place, past).next().is_some()
            || waits_for_work(definition, instance, is_backlog, incoming, past)
            || past.delays_new(instance, incoming, place)
            || follows_overflow(instance, incoming, place)
    });
    let previous = inbox.iter().rposition(|waiting| {
        let place = place.map(|place| past.place_against(instance, waiting, incoming, place));
        waiting.precedes(incoming, place) || past.came_before_timer(instance, waiting, incoming)
    });

    // Other messages may wait for this very outcome, so it waits only for timers.
    let is_outcome = matches!(incoming, Incoming::WorkEnded(_));
    if !waits_itself && (previous.is_none() || is_outcome) {
        return None;
    }

    let position = previous.map_or(0, |previous| previous + 1);
    let place = previous.map(|previous| inbox[previous].place).max(place)?;
    Some((position, Waiting::new(place, is_backlog, incoming.clone())))
}

/// Whether a timer or an outcome comes after messages in the overflow. An outcome still passes them while they wait.
fn follows_overflow(instance: &Instance, incoming: &Incoming, place: Wall) -> bool {
    let is_later = instance.overflow.as_ref().is_some_and(|overflow| overflow.from < place);
    is_later && (matches!(incoming, Incoming::TimerFired(_)) || instance.needs_refill())
}

/// Whether a timer that has not fired yet comes before the first message.
pub(crate) fn first_waits_for_timer(instance: &Instance, past: &Past) -> bool {
    let Some(Waiting { place, message, .. }) = instance.inbox.current().first() else { return false };
    let place = Wall::from_ms(place.as_ms() + past.lost_grace_ms(instance));
    timers_before(instance, message, place, past)
        .any(|timer| !instance.is_late(timer) && !instance.was_in_time_for(timer))
}

/// Whether work in flight comes before an event or a signal. Without an outage, the commands of an overdue timer would have ended
/// long before it. And if the open run ends with its work, the message is for the next run.
fn waits_for_work(
    definition: Option<&SagaDef>,
    instance: &Instance,
    is_backlog: bool,
    message: &Incoming,
    past: &Past,
) -> bool {
    let Incoming::Happened(happened) = message else { return false };
    let may_be_for_next_run = instance.inbox.awaits_next_run()
        && !happened.starts
        && !past.faults().has(faults::SAGA_RUN_TAKES_ALL);

    let is_command = |work: &Work| {
        let accepted = Trigger::Work { work: work.name.clone(), outcome: WorkOutcome::Accepted };
        definition.is_some_and(|definition| definition.on_event.contains_key(&accepted))
    };
    let is_awaited = |work: &Work| {
        instance.overdue_commands.contains(&work.id)
            || (may_be_for_next_run && (is_backlog || is_command(work)))
    };
    !instance.status.is_final() && instance.in_flight().any(is_awaited)
}

/// The pending timers that come before a message with this place. The schedule orders the timers among themselves.
fn timers_before<'i>(
    instance: &'i Instance,
    message: &Incoming,
    place: Wall,
    past: &'i Past,
) -> impl Iterator<Item = &'i PendingTimer> {
    // Injected fault: no message waits.
    let passes_all =
        matches!(message, Incoming::TimerFired(_)) || past.faults().has(faults::SAGA_LATE_COMES_FIRST);
    let timers = instance.timers.iter();
    timers.filter(move |timer| !passes_all && timer.due <= place && !past.passes_old_timer(instance, timer))
}
