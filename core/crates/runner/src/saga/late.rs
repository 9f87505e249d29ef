//! Late messages: they wait until their instance has caught up with their time.
//!
//! ```text
//! message ─┬─ the instance is behind, or an earlier message waits ─► waits in the row, in the order of times
//!          └─ otherwise ───────────────────────────────────────────► the instance reacts
//!
//! the instance has caught up ─► it is ready ─► its first late message is applied, and so on
//! ```
//!
//! | a message waits for | because |
//! |---|---|
//! | a timer that was due before it was stored | a single timer can be delayed, or be set in the past (INV-TIME-2) |
//! | the commands of a timer that fired late | without the outage, they would have ended long before the message |
//! | the work of a run, if the next start event waits | the run may end with that work; then the message is for the next run |
//! | older signals, timers and results, in a rebuild | events are read first (`old_events`, `old_calls`) |
//!
//! Outside a rebuild, a new message waits only for commands, and not for calls, which can take hours. If a timer or a result
//! waits behind such a message, the message does not wait for work.
//!
//! The runner usually hands over messages and timers in the order of their times, and then nothing waits here. Deferred
//! messages, held messages and dead letters pass this module when they are applied.
//!
//! A message without a time waits only behind others: an event behind earlier events, and an occurrence behind all.
//!
//! Durable: the messages, in the row of the instance. Lost on purpose: nothing. The ready instances get their messages in
//! the same commit.
//!
//! Limits: [`WAITING_MAX`] messages, and [`LATE_BYTES_MAX`]. Beyond them, the oldest message waits no longer, and that is
//! reported ([`OutOfOrder`]).

use super::instance::{Instance, PendingTimer, Work, WorkState};
use super::registry::{faults, marks};
use super::transition::{InstanceEvent, Sagas, WorkEnded};
use super::{Incoming, ReactionOutcome, Requests, WAITING_MAX, WorkRequest, keys};
use cloudlysis_delivery::outbox::{Entry, Origin};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use serde::{Deserialize, Serialize};
use std::iter;

/// How long after the time of a timer a message may be stored and still come first, in milliseconds. So the clocks of the
/// runner and the broker need not agree exactly.
const GRACE_MS: u64 = 500;
/// The maximum size of the late messages of an instance.
const LATE_BYTES_MAX: usize = 256 << 10;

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

/// An instance that got a message too early, because too many messages waited.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutOfOrder {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub context: Option<Context>,
}

/// A late message that was applied.
#[derive(Debug)]
pub struct LateReaction {
    pub message: Incoming,
    pub outcome: ReactionOutcome,
    /// Only the limits ended its wait.
    pub is_out_of_order: bool,
}

/// A message that waits until its instance has caught up.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LateMessage {
    /// Its place among the timers. It is never earlier than that of the message before it.
    pub(super) place: Wall,
    /// It was part of a backlog when it arrived.
    is_backlog: bool,
    pub message: Incoming,
}

impl LateMessage {
    /// Whether it comes before another message, which has this place.
    fn precedes(&self, other: &Incoming, place: Option<Wall>) -> bool {
        match (other, place, other.event_seq()) {
            (Incoming::TimerFired(_), ..) => Some(self.place) < place,
            // An occurrence has just fired.
            (Incoming::Happened(_), None, None) => true,
            (Incoming::Happened(_) | Incoming::WorkEnded(_) | Incoming::Undoing(_), _, seq) => {
                let is_earlier_event = self.message.event_seq().is_some_and(|own| Some(own) <= seq);
                is_earlier_event || Some(self.place) <= place
            }
        }
    }
}

impl Incoming {
    /// The sequence of its message in `AGGREGATE_EVENTS`, if it is an event.
    pub(super) fn event_seq(&self) -> Option<u64> {
        match self {
            Self::Happened(happened) => happened.stream_seq,
            Self::WorkEnded(_) | Self::TimerFired(_) | Self::Undoing(_) => None,
        }
    }

    /// Its place among the timers of this instance, if it has a time.
    fn place(&self, instance: &Instance) -> Option<Wall> {
        match self {
            Self::Happened(happened) => happened.stored_at.map(place_of),
            // The old timers of a rebuilt instance wait for its work, so the end of that work must not wait for them.
            Self::WorkEnded(ended) => ended.stored_at.filter(|_| !instance.remade).map(place_of),
            Self::TimerFired(fired) => {
                instance.timers.iter().find(|timer| timer.id == fired.id).map(|timer| timer.due)
            }
            Self::Undoing(_) => None,
        }
    }
}

impl Instance {
    /// Puts messages before all late messages.
    pub(super) fn put_first(&mut self, messages: Vec<InstanceEvent>) {
        let late = messages.into_iter().map(|happened| {
            let place = happened.stored_at.map(place_of).unwrap_or_default();
            LateMessage { place, is_backlog: self.remade, message: Incoming::Happened(Box::new(happened)) }
        });
        self.late.splice(0..0, late);

        let mut latest = Wall::default();
        for late in &mut self.late {
            latest = latest.max(late.place);
            late.place = latest;
        }
    }

    /// Puts a message behind all late messages.
    pub(super) fn put_last(&mut self, message: Incoming) {
        let place = self.late.last().map(|late| late.place).unwrap_or_default();
        self.late.push(LateMessage { place, is_backlog: self.remade, message });
    }

    /// The events, signals and occurrences that it has received, but not applied: they are late, or wait for the next run.
    pub(super) fn unapplied(&self) -> impl Iterator<Item = &InstanceEvent> {
        let late = self.late.iter().filter_map(|late| match &late.message {
            Incoming::Happened(happened) => Some(&**happened),
            Incoming::WorkEnded(_) | Incoming::TimerFired(_) | Incoming::Undoing(_) => None,
        });
        self.starts.waiting.iter().chain(late)
    }

    /// The work items whose end has not arrived yet.
    pub fn unanswered(&self) -> impl Iterator<Item = &Work> {
        self.works.iter().filter(|work| work.state == WorkState::InFlight && !self.has_late_outcome(&work.id))
    }

    /// The outcomes of work items among the late messages.
    pub(super) fn late_outcomes(&self) -> impl Iterator<Item = &WorkEnded> {
        self.late.iter().filter_map(|late| match &late.message {
            Incoming::WorkEnded(ended) => Some(&**ended),
            Incoming::Happened(_) | Incoming::TimerFired(_) | Incoming::Undoing(_) => None,
        })
    }

    pub(super) fn has_late_outcome(&self, work: &CommandId) -> bool {
        self.late_outcomes().any(|ended| ended.work_id == *work)
    }

    /// Whether this pending timer has fired, and is among the late messages.
    fn is_late(&self, timer: &PendingTimer) -> bool {
        self.late
            .iter()
            .any(|late| matches!(&late.message, Incoming::TimerFired(fired) if fired.id == timer.id))
    }

    /// Whether a late message loses its grace period with an old event. A signal does not: the stream says nothing about it.
    /// A timer does if it stands behind the event only because it had not fired, or if it was cancelled since. The result
    /// of a call does, because it only has the place of the message before it.
    fn has_place_of_event(&self, late: &LateMessage) -> bool {
        match &late.message {
            Incoming::TimerFired(fired) => {
                self.is_unconfirmed(&fired.id) || self.timers.iter().all(|timer| timer.id != fired.id)
            }
            Incoming::WorkEnded(ended) => ended.is_result(),
            Incoming::Happened(_) | Incoming::Undoing(_) => late.message.event_seq().is_some(),
        }
    }

    /// Records the commands that a timer has requested, which fired late.
    pub(super) fn note_overdue_commands(&mut self, requests: &Requests) {
        let works = &self.works;
        self.overdue_commands
            .retain(|id| works.iter().any(|work| work.id == *id && work.state == WorkState::InFlight));

        for request in &requests.work {
            if let WorkRequest::ThroughOutbox(Entry {
                origin: Origin::Command(work) | Origin::Read(work),
                ..
            }) = request
            {
                self.overdue_commands.push(work.work_id.clone());
            }
        }
    }
}

impl Sagas {
    /// Applies a message to its instance, unless it is late.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn receive<I, O>(
        &mut self,
        now: Now,
        incoming: &Incoming,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<ReactionOutcome, Halt> {
        let (tenant, saga, correlation) = incoming.subject();
        let key = keys::saga(tenant, saga, correlation);

        if let Some(mut instance) = self.load(&key, cx.txn())? {
            if let Some((position, late)) = self.as_late(now, &instance, incoming) {
                cx.mark(marks::SAGA_LATE);
                instance.late.insert(position, late);
                cx.put(Table::Saga, &key, &instance.encode());
                self.note_if_ready(&key, &instance);
                self.cache.hand_over(key, instance);
                return Ok(ReactionOutcome::Applied(Requests::default()));
            }
            if let Some(cause) = self.stop_if_incomplete(&instance, incoming, cx)? {
                return Ok(ReactionOutcome::Poisoned(cause));
            }
            self.cache.hand_over(key, instance);
        } else {
            self.cache.set_missing(Some(key));
        }

        let outcome = self.dispatch(now, incoming, cx);
        self.cache.set_missing(None);
        outcome
    }

    /// Applies the first late message of the instance with this row, if it need not wait any more.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn receive_late<I, O>(
        &mut self,
        now: Now,
        key: &[u8],
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Option<LateReaction>, Halt> {
        let Some(mut instance) = self.load(key, cx.txn())? else { return Ok(None) };
        if !self.is_ready(&instance) {
            self.note_if_ready(key, &instance);
            return Ok(None);
        }

        let is_out_of_order = self.first_must_wait(&instance);

        // The row is written here, because a message that the instance ignores does not write it.
        let LateMessage { message, .. } = instance.late.remove(0);
        cx.put(Table::Saga, key, &instance.encode());
        self.note_if_ready(key, &instance);

        let outcome = match self.stop_if_incomplete(&instance, &message, cx)? {
            // The instance stays out of the cache, so that `take_late` finds this message in its row.
            Some(cause) => ReactionOutcome::Poisoned(cause),
            None => {
                self.cache.hand_over(key.to_vec(), instance);
                self.dispatch(now, &message, cx)?
            }
        };
        Ok(Some(LateReaction { message, outcome, is_out_of_order }))
    }

    /// Removes all late messages of an instance, because the first one has failed in this step. Returns them, with that one.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn take_late<I, O>(&mut self, key: &[u8], cx: &mut Cx<'_, I, O>) -> Result<Vec<Incoming>, Halt> {
        // A step does not see its own writes, so the row still has the message that has failed.
        let Some(mut instance) = self.load(key, cx.txn())? else { return Ok(Vec::new()) };
        let messages = instance.late.drain(..).map(|late| late.message).collect();
        cx.put(Table::Saga, key, &instance.encode());
        Ok(messages)
    }

    /// The rows of the instances that may be ready for a late message since the last call.
    pub fn take_ready(&mut self) -> impl Iterator<Item = Vec<u8>> + use<> {
        std::mem::take(&mut self.ready).into_iter()
    }

    /// Records the instance for [`Self::take_ready`], if it is ready. Otherwise it may wait for the old signals.
    pub(super) fn note_if_ready(&mut self, key: &[u8], instance: &Instance) {
        if self.is_ready(instance) {
            self.ready.insert(key.to_vec());
        } else if self.awaits_old_signals && instance.remade && !instance.late.is_empty() {
            self.waiting_for_signals.insert(key.to_vec());
        }
    }

    fn dispatch<I, O>(
        &mut self,
        now: Now,
        incoming: &Incoming,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<ReactionOutcome, Halt> {
        match incoming {
            Incoming::Happened(happened) => self.on_event(now, happened, cx),
            Incoming::WorkEnded(ended) => self.on_work_ended(now, ended, cx),
            Incoming::TimerFired(fired) => self.on_timer_fired(now, fired, cx),
            Incoming::Undoing(undoing) => self.on_compensation_step(now, undoing, cx),
        }
    }

    /// If the message must wait: its position among the late messages of the instance, and what is stored there.
    fn as_late(&self, now: Now, instance: &Instance, incoming: &Incoming) -> Option<(usize, LateMessage)> {
        // A paused instance holds the message. It comes here again after the pause.
        if instance.paused.is_some() {
            return None;
        }

        if self.follows_waiting_event(instance, incoming) {
            let last = instance.late.last()?;
            return Some((instance.late.len(), LateMessage { message: incoming.clone(), ..*last }));
        }

        let earlier = self.messages_before_result(instance, incoming);
        if let Some(last) = instance.late[..earlier].last() {
            return Some((earlier, LateMessage { message: incoming.clone(), ..*last }));
        }

        let place = incoming.place(instance);
        let is_backlog = place.is_some_and(|place| is_long_ago(now, place));
        let waits_itself = place.is_some_and(|place| {
            self.timers_before(instance, incoming, place).next().is_some()
                || self.waits_for_work(instance, incoming, is_backlog)
                || self.waits_for_call(instance, incoming, place)
                || self.waits_for_past(instance, place, iter::once(incoming))
        });

        let previous = self.last_before(instance, incoming, place);

        // Late messages may wait for this very outcome, so it waits only for timers.
        let is_outcome = matches!(incoming, Incoming::WorkEnded(_));
        if !waits_itself && (previous.is_none() || is_outcome) {
            return None;
        }

        let position = previous.map_or(0, |previous| previous + 1);
        let place = previous.map(|previous| instance.late[previous].place).max(place)?;
        Some((position, LateMessage { place, is_backlog, message: incoming.clone() }))
    }

    /// The position of the last late message that comes before `incoming`, which has this place.
    fn last_before(&self, instance: &Instance, incoming: &Incoming, place: Option<Wall>) -> Option<usize> {
        let is_timer = matches!(incoming, Incoming::TimerFired(_));
        let lost_ms = if is_timer { self.lost_grace_ms(instance) } else { 0 };
        let place_for_events = place.map(|place| Wall::from_ms(place.as_ms().saturating_sub(lost_ms)));

        instance.late.iter().rposition(|late| {
            let keeps_grace =
                late.message.event_seq().is_none() && self.config.faults.has(faults::SAGA_TIMER_KEEPS_GRACE);
            let loses_grace = instance.has_place_of_event(late) && !keeps_grace;

            let place = if loses_grace { place_for_events } else { place };
            late.precedes(incoming, place) || self.came_before_timer(instance, late, incoming)
        })
    }

    /// Whether the instance has a late message that need not wait any more.
    fn is_ready(&self, instance: &Instance) -> bool {
        if instance.late.is_empty() || instance.paused.is_some() {
            return false;
        }

        !self.first_must_wait(instance)
            || instance.late.len() > WAITING_MAX
            || json::encode(&instance.late).len() > LATE_BYTES_MAX
    }

    /// Whether a timer or work comes before the first late message of the instance.
    fn first_must_wait(&self, instance: &Instance) -> bool {
        let Some(LateMessage { place, is_backlog, message }) = instance.late.first() else { return false };

        let has_outcome = instance.late_outcomes().next().is_some();
        let delays_others = has_outcome || instance.timers.iter().any(|timer| instance.is_late(timer));
        let messages = instance.late.iter().map(|late| &late.message);
        self.first_waits_for_timer(instance)
            || (!self.is_released_by_outcome(instance) && self.waits_for_past(instance, *place, messages))
            || self.waits_for_old_work(instance, message)
            || self.waits_for_call(instance, message, *place)
            || (!delays_others && self.waits_for_work(instance, message, *is_backlog))
    }

    /// Whether a timer that has not fired yet comes before the first late message of the instance.
    pub(super) fn first_waits_for_timer(&self, instance: &Instance) -> bool {
        let Some(LateMessage { place, message, .. }) = instance.late.first() else { return false };
        let place = Wall::from_ms(place.as_ms() + self.lost_grace_ms(instance));

        // A result can set a timer after the stream has shown that the event was in time.
        let is_confirmed = instance.has_confirmed_event();
        self.timers_before(instance, message, place).any(|timer| {
            !instance.is_late(timer) && (!is_confirmed || instance.old_timers.contains_key(&timer.id))
        })
    }

    /// An old event loses its grace period if the stream does not show its command: then the timer had come first.
    fn lost_grace_ms(&self, instance: &Instance) -> u64 {
        let is_unconfirmed = !self.reads_past_events()
            && !self.is_released_by_outcome(instance)
            && self.unconfirmed_command(instance).is_some();
        if is_unconfirmed { GRACE_MS } else { 0 }
    }

    /// Whether this is an outcome that the event stream shows after an event which waits only for the past of its instance.
    fn follows_waiting_event(&self, instance: &Instance, incoming: &Incoming) -> bool {
        let Incoming::WorkEnded(ended) = incoming else { return false };

        // The result of a call has a timestamp too.
        let is_from_stream = ended.timestamp.is_some() && !ended.is_result();
        is_from_stream
            && self.reads_past_events()
            && !instance.late.is_empty()
            && !self.first_waits_for_timer(instance)
    }

    /// Whether work in flight comes before an event or a signal. See the table in the module documentation.
    fn waits_for_work(&self, instance: &Instance, message: &Incoming, is_backlog: bool) -> bool {
        let Incoming::Happened(happened) = message else { return false };
        let may_be_for_next_run = !instance.starts.waiting.is_empty()
            && !happened.starts
            && !self.config.faults.has(faults::SAGA_RUN_TAKES_ALL);

        let is_command = |work: &Work| {
            let accepted = Trigger::Work { work: work.name.clone(), outcome: WorkOutcome::Accepted };
            self.by_hash
                .get(&instance.definition)
                .is_some_and(|definition| definition.on_event.contains_key(&accepted))
        };
        let is_awaited = |work: &Work| {
            instance.overdue_commands.contains(&work.id)
                || (may_be_for_next_run && (is_backlog || is_command(work)))
        };
        let mut in_flight = instance.works.iter().filter(|work| work.state == WorkState::InFlight);
        !instance.status.is_final() && in_flight.any(is_awaited)
    }

    /// The pending timers that come before a message with this place. The schedule orders the timers among themselves.
    fn timers_before<'i>(
        &'i self,
        instance: &'i Instance,
        message: &Incoming,
        place: Wall,
    ) -> impl Iterator<Item = &'i PendingTimer> {
        // Injected fault: no message waits.
        let passes_all = matches!(message, Incoming::TimerFired(_))
            || self.config.faults.has(faults::SAGA_LATE_COMES_FIRST);
        instance
            .timers
            .iter()
            .filter(move |timer| !passes_all && timer.due <= place && !self.passes_old_timer(instance, timer))
    }
}
