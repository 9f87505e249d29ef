//! The order in time of what sagas see: the events, the signals and results, and the timers.
//!
//! ```text
//! AGGREGATE_EVENTS ─► buffered ─┐
//! WORKFLOW_EVENTS ──► buffered ─┼─► the earliest first ─► instances
//! timers, schedules ────────┘
//! ```
//!
//! Each stream has a watermark: no earlier message is missing. It follows the times of the messages, and the audits of the
//! consumer. A timer fires when both watermarks have reached its time. A delivery is buffered while an earlier timer has not
//! fired, or while the other stream may have an earlier message. The earliest of all never waits for the others: at most for an
//! audit, which is requested here.
//!
//! The time of a message is its timestamp on the broker, less a tolerance for clocks ([`place_of`]).
//!
//! On a healthy system nothing is buffered: a new message does not wait for an audit of a stream that has no backlog.
//!
//! Lost on purpose: everything. A buffered delivery is not acknowledged, and its consumer has not seen it.
//!
//! - INV-TIME-1: a timer fires only after its instance has got every message that was stored before the timer was due.
//! - INV-TIME-2: a message that was stored more than a second after a timer was due does not overtake the timer.
//!
//! Limits: the broker sends at most `in_flight_max` deliveries without an ack, so no more are buffered. A consumer binds again if
//! a delivery is buffered for longer than a heartbeat. [`APPLIED_AT_ONCE_MAX`] buffered deliveries are applied in one turn.
//!
//! Not here: single timers that wait for a message which has left its stream (`route::timers`), and the messages that wait
//! for such a timer (`saga::inbox`).

use super::Streams;
use crate::runner::Source;
use crate::runner::registry::faults;
use crate::saga::{is_long_ago, place_of};
use cloudlysis_consumer::consumer::{ConsumerStatus, Delivery};
use cloudlysis_machine::{Mono, Now, Wall};
use cloudlysis_manifest::program::contract::GRACE_MS_MAX;
use std::collections::VecDeque;

/// Most buffered deliveries that are applied in one turn.
pub(crate) const APPLIED_AT_ONCE_MAX: u32 = 512;

/// How long before its last election an outage can have begun, in milliseconds. It can have several elections, and some
/// messages are stored between them.
const ELECTIONS_MS_MAX: u64 = 20_000;

/// A stream with messages for sagas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stream {
    Events,
    Results,
}

impl Stream {
    const ALL: [Self; 2] = [Self::Events, Self::Results];

    const fn of(source: Source) -> Option<Self> {
        match source {
            Source::Events => Some(Self::Events),
            Source::Results => Some(Self::Results),
            Source::Commands => None,
        }
    }

    const fn source(self) -> Source {
        match self {
            Self::Events => Source::Events,
            Self::Results => Source::Results,
        }
    }

    const fn other(self) -> Self {
        match self {
            Self::Events => Self::Results,
            Self::Results => Self::Events,
        }
    }
}

/// A delivery, with the time of its message.
#[derive(Clone, PartialEq, Debug)]
struct Timed {
    at: Wall,
    delivery: Delivery,
}

/// When the broker stored a message. Its clock can be ahead, but a message that has arrived is not from the future.
pub(crate) fn stored_at(now: Now, delivery: &Delivery) -> Wall {
    Wall::from_ms(delivery.stored_at_ns / 1_000_000).min(now.wall)
}

/// What has arrived from one stream.
#[derive(Clone, PartialEq, Debug, Default)]
struct Arrivals {
    buffered: VecDeque<Timed>,
    /// The time of the last message that was applied.
    applied_at: Wall,
}

/// What has arrived from both streams. See the module documentation.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Order {
    /// By [`Stream`].
    arrivals: [Arrivals; 2],
    /// A buffered delivery can be applied.
    is_due: bool,
}

impl Order {
    const fn of(&self, stream: Stream) -> &Arrivals {
        &self.arrivals[stream as usize]
    }

    const fn of_mut(&mut self, stream: Stream) -> &mut Arrivals {
        &mut self.arrivals[stream as usize]
    }
}

impl Streams {
    /// Returns a delivery if it can be applied now. Otherwise it is buffered until everything earlier is done. `next_due` is the time
    /// of the next timer or occurrence for a saga.
    pub(crate) fn on_arrived(
        &mut self,
        now: Now,
        source: Source,
        delivery: Delivery,
        next_due: Option<Wall>,
    ) -> Option<Delivery> {
        let Some(stream) = Stream::of(source) else { return Some(delivery) };
        let timed = Timed { at: place_of(stored_at(now, &delivery)), delivery };

        if self.order.of(stream).buffered.is_empty() && !self.must_buffer(now, stream, &timed, next_due) {
            return Some(self.release(stream, timed));
        }
        self.order.of_mut(stream).buffered.push_back(timed);
        None
    }

    /// Returns an event that was about to be applied. It is the next one again when the streams are no longer suspended.
    pub(crate) fn put_back(&mut self, now: Now, delivery: Delivery) {
        let timed = Timed { at: place_of(stored_at(now, &delivery)), delivery };
        self.order.of_mut(Stream::Events).buffered.push_front(timed);
    }

    /// The next buffered delivery that need not wait any more.
    pub(crate) fn take_buffered(&mut self, now: Now, next_due: Option<Wall>) -> Option<(Source, Delivery)> {
        let stream = self.next_buffered(now, next_due)?;
        let timed = self.order.of_mut(stream).buffered.pop_front()?;
        Some((stream.source(), self.release(stream, timed)))
    }

    pub(crate) fn can_apply_buffered(&self, now: Now, next_due: Option<Wall>) -> bool {
        self.next_buffered(now, next_due).is_some()
    }

    /// When the next tick is needed for buffered deliveries.
    pub(crate) fn buffer_deadline(&self) -> Option<Mono> {
        self.order.is_due.then_some(Mono::ZERO)
    }

    /// After each step: requests the audits that buffered deliveries and overdue timers wait for. Returns whether anything waits.
    pub(crate) fn keep_order(&mut self, now: Now, next_due: Option<Wall>) -> bool {
        for arrivals in &mut self.order.arrivals {
            let clock_was_put_back = arrivals.applied_at > now.wall;
            if clock_was_put_back {
                arrivals.applied_at = Wall::default();
            }
        }

        let overdue = next_due.filter(|due| *due <= now.wall);
        if overdue.is_none() && self.order.arrivals.iter().all(|arrivals| arrivals.buffered.is_empty()) {
            self.order.is_due = false;
            return false;
        }

        self.order.is_due = self.can_apply_buffered(now, next_due);
        for stream in Stream::ALL {
            let first_of_other = self.first_buffered_at(now, stream.other());
            if let Some(needed) = overdue.into_iter().chain(first_of_other).min() {
                self.request_watermark(now, stream, needed);
            }
        }
        true
    }

    /// Only the delivery that the consumer expects next moves the watermark of the stream.
    fn release(&mut self, stream: Stream, timed: Timed) -> Delivery {
        if self.is_next(stream, &timed) {
            self.order.of_mut(stream).applied_at = timed.at;
        }
        timed.delivery
    }

    /// The stream whose first buffered delivery can be applied. If both can, the one with the earlier message.
    fn next_buffered(&self, now: Now, next_due: Option<Wall>) -> Option<Stream> {
        let firsts = Stream::ALL
            .into_iter()
            .filter_map(|stream| Some((stream, self.order.of(stream).buffered.front()?)));
        let free = firsts.filter(|(stream, timed)| !self.must_buffer(now, *stream, timed, next_due));
        free.min_by_key(|(_, timed)| timed.at).map(|(stream, _)| stream)
    }

    /// Whether a delivery must wait: for an earlier timer, or for an earlier message that the other stream may still have.
    fn must_buffer(&self, now: Now, stream: Stream, timed: &Timed, next_due: Option<Wall>) -> bool {
        // The consumer drops any other delivery.
        if !self.is_next(stream, timed) {
            return false;
        }
        if self.is_suspended {
            return true;
        }

        let at = timed.at.min(now.wall);
        let is_after_timer = next_due.is_some_and(|due| due <= at);
        // Injected fault: the message does not wait for the earlier timer.
        if is_after_timer && !self.faults.has(faults::MESSAGE_OVERTAKES_TIMER) {
            return true;
        }

        // A signal follows the event that starts its instance, possibly in the same millisecond.
        let watermark = self.watermark(now, stream.other());
        if stream == Stream::Results && self.reads_past_events() {
            return watermark <= at;
        }

        let is_catching_up = is_long_ago(now, at) || self.has_backlog(stream.other());
        is_catching_up && watermark < at
    }

    fn is_next(&self, stream: Stream, timed: &Timed) -> bool {
        self.consumers.get(&stream.source()).is_some_and(|consumer| consumer.is_next(&timed.delivery))
    }

    pub(crate) fn has_backlog(&self, stream: Stream) -> bool {
        let Some(consumer) = self.consumers.get(&stream.source()) else { return false };
        consumer.status() != ConsumerStatus::Bound
            || consumer.pending() > 0
            || !self.order.of(stream).buffered.is_empty()
    }

    /// The time of the first buffered message, if nothing before it is missing.
    fn first_buffered_at(&self, now: Now, stream: Stream) -> Option<Wall> {
        let first = self.order.of(stream).buffered.front()?;
        self.is_next(stream, first).then(|| first.at.min(now.wall))
    }

    /// The earlier of the two watermarks: no message from before this time is missing in either stream.
    pub(crate) fn read_until(&self, now: Now) -> Wall {
        if self.faults.has(faults::TIMER_OVERTAKES_STREAM) {
            return Wall::MAX;
        }
        self.watermark(now, Stream::Events).min(self.watermark(now, Stream::Results))
    }

    /// All messages of the stream from before this time are applied.
    pub(crate) fn watermark(&self, now: Now, stream: Stream) -> Wall {
        let Some(consumer) = self.consumers.get(&stream.source()) else { return Wall::MAX };

        let audited = consumer.watermark().map(|at| now.wall_at(at)).unwrap_or_default();
        let audited = Wall::from_ms(audited.as_ms().saturating_sub(self.settle_ms));
        let first_buffered = self.first_buffered_at(now, stream).unwrap_or_default();
        audited.max(first_buffered).max(self.order.of(stream).applied_at)
    }

    /// When the last outage of the streams has ended, if it can have kept a client from meeting this deadline.
    pub(crate) fn outage_end(&self, now: Now, due: Wall) -> Option<Wall> {
        let consumers = || Stream::ALL.iter().filter_map(|stream| self.consumers.get(&stream.source()));
        let end = consumers().filter_map(|consumer| consumer.outage_ended_at(now)).max()?;
        // Injected fault: the outage is ignored.
        if due.ms_since(end) > GRACE_MS_MAX || self.faults.has(faults::TIMER_IGNORES_OUTAGE) {
            return None;
        }

        // Later messages already wait for the timer.
        let mut last_applied = consumers().filter_map(|consumer| consumer.checkpoint().applied?.stored_at());
        let is_passed = last_applied.any(|stored_at| place_of(stored_at) >= due);

        // The runner is behind, and the broker has stored messages between the deadline and the outage.
        let mut next = Stream::ALL.into_iter().filter_map(|stream| self.first_buffered_at(now, stream));
        let is_unrelated = next.any(|at| end.ms_since(at) > ELECTIONS_MS_MAX);

        (!is_passed && !is_unrelated).then_some(end)
    }

    /// Asks for the audit that moves the watermark of a stream to `needed`, if nothing else moves it.
    pub(crate) fn request_watermark(&mut self, now: Now, stream: Stream, needed: Wall) {
        if needed <= self.watermark(now, stream) || !self.order.of(stream).buffered.is_empty() {
            return;
        }

        let settle_ms = self.settle_ms;
        let at = now.mono.plus_ms(settle_ms.saturating_sub(now.wall.ms_since(needed)));
        if let Some(consumer) = self.consumers.get_mut(&stream.source()) {
            consumer.request_watermark(at, settle_ms);
        }
    }
}
