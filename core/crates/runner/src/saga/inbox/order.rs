//! The order in an inbox, and why its first message waits ([`InboxWait`]).
//!
//! The runner usually hands over messages and timers in the order of their times, and then nothing waits here. Messages keep the
//! order of their arrival, with three exceptions:
//!
//! - A timer comes before the messages that were stored after it was due. They wait for it, and the others pass them.
//! - An event of a backlog passes the messages that were stored after it.
//! - A reply passes an event that waits, because the event may wait for that very reply.
//!
//! A new event waits only for commands, and not for calls, which can take hours. Only in a held instance does it wait for parked
//! calls, whose results it may read. It waits for no work if a timer, or an old result, is known to be later.

use super::{Queue, Stored, Waiting};
use crate::saga::instance::stuck::reacts;
use crate::saga::instance::work::Work;
use crate::saga::instance::{Inbox, Instance};
use crate::saga::message::Incoming;
use crate::saga::registry::faults;
use cloudlysis_machine::{InjectedFaults, Now, ReadTxn, Result, Wall};
use cloudlysis_manifest::manifest::{SagaDef, WorkOutcome};
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;

/// Why the first message in an inbox waits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InboxWait {
    /// An operator has paused the instance.
    Pause,
    /// A timer was due before the message was stored, and has not fired. A single timer can be delayed (INV-TIME-2).
    Timer,
    /// Only nodes of earlier releases report this.
    Recovery,
    /// Work in flight comes first: the commands of a timer that fired late or of a rebuild, the work with which the open run may end, or the
    /// parked calls of a held instance.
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
const SKEW_MS: u64 = 500;

/// The place of a message among the timers: it comes after those that are due by this time.
#[must_use]
pub const fn place_of(stored_at: Wall) -> Wall {
    Wall::from_ms(stored_at.as_ms().saturating_sub(SKEW_MS))
}

/// Whether a timer or a message with this place is part of a backlog.
#[must_use]
pub const fn is_long_ago(now: Now, place: Wall) -> bool {
    now.wall.ms_since(place) > 2 * SKEW_MS
}

impl Incoming {
    /// Its place among the timers, if a broker or the ledger has stored it.
    pub(crate) fn place(&self) -> Option<Wall> {
        match self {
            Self::Happened(happened) => happened.stored_at.map(place_of),
            Self::WorkEnded(ended) => ended.stored_at.map(place_of),
            Self::TimerFired(_) | Self::Undoing(_) | Self::NextRows(_) => None,
        }
    }
}

/// The place of a new message in the keys of an inbox. The inbox records it for the later ones.
pub(super) fn take_place(Instance { inbox, timers, .. }: &mut Instance, waiting: &Waiting) -> Wall {
    let just_before = |due: Wall| Wall::from_ms(due.as_ms().saturating_sub(1));
    let next_timer = timers.iter().map(|timer| timer.due).filter(|due| *due > inbox.fired_until).min();
    let behind_ready = next_timer.map_or(inbox.last_place, |due| inbox.last_place.min(just_before(due)));

    let fired = match &waiting.message {
        Incoming::TimerFired(fired) => timers.iter().find(|timer| timer.id == fired.id),
        Incoming::Happened(_) | Incoming::WorkEnded(_) | Incoming::Undoing(_) | Incoming::NextRows(_) => None,
    };
    let mut place = match (fired, waiting.after) {
        (Some(timer), _) => just_before(timer.due),
        // A timer that is not set yet can be due between this event and a message that has arrived before it.
        (None, Some(after)) if waiting.is_backlog && waiting.message.event_seq().is_some() => after,
        (None, Some(after)) => after.max(behind_ready),
        (None, None) if waiting.message.happened().is_some() => inbox.last_place,
        (None, None) => behind_ready,
    };

    if let Some(seq) = waiting.message.event_seq()
        && inbox.last_event.is_none_or(|(last, _)| last <= seq)
    {
        place = inbox.last_event.map_or(place, |(_, earlier)| earlier.max(place));
        inbox.last_event = Some((seq, place));
    }
    inbox.fired_until = fired.map_or(inbox.fired_until, |timer| timer.due.max(inbox.fired_until));
    inbox.last_place = inbox.last_place.max(place);
    place
}

/// What an inbox with messages offers.
pub(crate) enum Next {
    Ready(Box<Stored>),
    Waits(InboxWait),
}

/// The message that an instance applies next, or why it applies none.
pub(crate) fn next(
    key: &[u8],
    definition: Option<&SagaDef>,
    instance: &Instance,
    injected: InjectedFaults,
    txn: &dyn ReadTxn,
) -> Result<Next> {
    if instance.paused.is_some() {
        return Ok(Next::Waits(InboxWait::Pause));
    }

    let reply = instance.inbox.read(key, Queue::Replies, 1, txn)?.pop();
    let mut event = instance.inbox.read(key, Queue::Events, 1, txn)?.pop();
    let wait_of = |stored: &Stored| must_wait(definition, instance, &stored.waiting, injected);

    // What an earlier run has left has no place, so an event of a backlog is sorted behind it.
    if let Some(left) = event.as_ref().filter(|first| first.position().is_empty())
        && wait_of(left) == Some(InboxWait::Timer)
    {
        let is_earlier = |new: &Stored| is_stored_before(&new.waiting, &left.waiting);
        event = Inbox::first_new_event(key, txn)?.filter(is_earlier).or(event);
    }

    let first = match (event, reply) {
        (Some(event), Some(reply)) if event.position() < reply.position() => match wait_of(&event) {
            Some(InboxWait::Work) if is_known_to_be_later(&reply.waiting, &event.waiting, instance) => {
                return Ok(Next::Ready(Box::new(event)));
            }
            Some(_) => reply,
            None => event,
        },
        (_, Some(first)) | (Some(first), None) => first,
        // An earlier release has stored the messages, and they have no rows yet.
        (None, None) if instance.inbox.has_current() => return Ok(Next::Waits(InboxWait::Timer)),
        (None, None) => return Ok(Next::Waits(InboxWait::Run)),
    };
    Ok(wait_of(&first).map_or_else(|| Next::Ready(Box::new(first)), Next::Waits))
}

/// The sequence numbers of two events overrule their times, because a clock can be put back.
fn is_stored_before(message: &Waiting, other: &Waiting) -> bool {
    let sequences = message.message.event_seq().zip(other.message.event_seq());
    let is_later_event = sequences.is_some_and(|(seq, other_seq)| seq > other_seq);

    !is_later_event && message.after.is_some() && message.after < other.after
}

fn is_known_to_be_later(reply: &Waiting, event: &Waiting, instance: &Instance) -> bool {
    matches!(reply.message, Incoming::TimerFired(_))
        || (instance.rebuild.is_some() && reply.after >= event.after)
}

/// Why a message must wait, even if it is the first one.
pub(crate) fn must_wait(
    definition: Option<&SagaDef>,
    instance: &Instance,
    waiting: &Waiting<impl Borrow<Incoming>>,
    injected: InjectedFaults,
) -> Option<InboxWait> {
    // Injected fault: no message waits for a timer.
    let after = waiting.after.filter(|_| !injected.has(faults::SAGA_LATE_COMES_FIRST));
    if instance.timers.iter().any(|timer| Some(timer.due) <= after) {
        return Some(InboxWait::Timer);
    }

    // Without an outage, the commands of an overdue timer would have ended long before an event. And if the open run ends with
    // its work, the event is for the next run.
    let happened = waiting.message.borrow().happened().filter(|_| waiting.after.is_some())?;
    let may_be_for_next_run =
        instance.inbox.next_run > 0 && !happened.starts && !injected.has(faults::SAGA_RUN_TAKES_ALL);

    let reacts_to =
        |work: &Work, outcome| definition.is_some_and(|definition| reacts(definition, &work.name, outcome));
    let is_parked =
        |work: &Work| work.handed_over && work.child.is_none() && reacts_to(work, WorkOutcome::Succeeded);
    let is_awaited = |work: &Work| {
        instance.awaited_commands.contains(&work.id)
            || (may_be_for_next_run && (waiting.is_backlog || reacts_to(work, WorkOutcome::Accepted)))
            || (instance.is_held && is_parked(work))
    };
    (!instance.status.is_final() && instance.in_flight().any(is_awaited)).then_some(InboxWait::Work)
}
