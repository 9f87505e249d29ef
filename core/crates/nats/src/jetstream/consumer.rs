//! The state of a consumer: its position in the stream, its pending deliveries, and the next message to deliver.
//!
//! ```text
//!  stream    1 … ack floor │ settled, pending, exhausted … │ next_seq … never delivered … last
//!  pending   sequence ─► number of the first delivery, deliveries so far, ack wait │ place in the redelivery queue
//! ```
//!
//! Acks, expired ack waits and removed messages are handled in [`settle`].

use super::api::{AckPolicy, ConsumerConfig, ReplayPolicy, SequencePair};
use super::groups::Pin;
use super::log::{Filters, Log};
use super::pull::{PullStatus, Pulls};
use super::push::Push;
use super::record::{ConsumerRow, ConsumerState, PendingState};
use super::stream::Stream;
use super::{Limits, Timer, consumer_config, timestamp};
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now, Wall};
use std::collections::{BTreeMap, BTreeSet};

pub(super) use purge::Purge;
pub(super) use replay::Replay;

mod copies;
mod describe;
mod flush;
mod purge;
mod replay;
mod settle;
mod start;

/// What a pending delivery waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    /// Its ack, until this time.
    Until(Mono),
    /// The next pull request. The number is its place in the redelivery queue.
    Queued(u64),
}

/// A delivery that is not settled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Pending {
    /// The number of the first delivery. Redeliveries do not change it.
    pub(super) consumer_seq: u64,
    /// The number of deliveries so far.
    pub(super) deliveries: u64,
    pub(super) wait: Wait,
}

/// The chosen sequences that are not delivered yet, one for each subject, and the last sequence of the stream when they
/// were chosen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LastPerSubject {
    pub(super) seqs: BTreeSet<u64>,
    pub(super) chosen_from: u64,
}

/// The next message that the consumer can deliver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Next {
    /// A message that was delivered before.
    Redelivery(u64),
    /// A message that was never delivered.
    New(u64),
    /// No message can be delivered, because too many deliveries are pending.
    Stalled,
    /// There are no more messages.
    End,
}

/// An event that will be published as an advisory, as soon as the names of the stream and the consumer are known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Notice {
    /// A message reached the maximum number of deliveries.
    Exhausted { stream_seq: u64, deliveries: u64 },
    /// A message was removed while its delivery was pending.
    Removed { stream_seq: u64, consumer_seq: u64, deliveries: u64 },
    /// A client was pinned.
    Pinned { id: String },
    /// The pinned client has not pulled for too long.
    PinLost,
    /// The consumer was paused or resumed.
    Paused { is_paused: bool },
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Consumer {
    pub(super) config: ConsumerConfig,
    pub(super) created_ns: u64,
    /// Parsed from the configuration.
    pub(super) filters: Filters,
    /// From the configuration and the limits of the server.
    ack_pending_max: usize,
    /// The state that was last written to the table.
    pub(super) flushed: ConsumerState,

    // Durable as of the last flush.
    pub(super) next_seq: u64,
    pub(super) next_delivery: u64,
    pub(super) floor: SequencePair,
    pub(super) pending: BTreeMap<u64, Pending>,
    pub(super) exhausted: BTreeSet<u64>,
    pub(super) last_per_subject: Option<LastPerSubject>,

    // Rebuilt when the clocks are known.
    /// The number of matching messages that were never delivered.
    pub(super) num_pending: u64,
    /// When the ack waits end. Deliveries in the redelivery queue are not in this set.
    pub(super) due: BTreeSet<(Mono, u64)>,

    // Not durable.
    /// Below this sequence, every matching message was delivered. A change of the filters does not move it back.
    scanned_to: u64,
    /// Messages to redeliver, in the order in which their ack waits ended or they were rejected.
    pub(super) queue: BTreeMap<u64, u64>,
    pub(super) pulls: Pulls,
    /// `None` for a pull consumer.
    pub(super) push: Option<Push>,
    /// The client that gets all messages of its priority group.
    pub(super) pin: Option<Pin>,
    pub(super) replay: Option<Replay>,
    /// The end of the pause.
    pause_ends: Option<Mono>,
    /// Events that are not published yet.
    pub(super) notices: Vec<Notice>,
    idle_since: Mono,
    /// The times of the last delivery and of the last ack.
    delivered_at: Option<Wall>,
    pub(super) acked_at: Option<Wall>,
    /// Whether the state may differ from the row in the table.
    pub(super) changed: bool,
    pub(super) flush_due: Option<Mono>,
    /// Whether the consumer is in the server's queue of consumers to serve.
    pub(super) in_ready_queue: bool,
}

impl Consumer {
    /// Creates a consumer at the position that its configuration asks for. The configuration must be normalised.
    pub(super) fn create(
        name: &str,
        config: ConsumerConfig,
        created_ns: u64,
        now: Now,
        stream: &Stream,
        txn: &dyn ReadTxn,
        limits: &Limits,
    ) -> Self {
        let filters = parse_filters(&config);
        let (next_seq, last_per_subject) = start::start(&config, &filters, stream, txn);
        let position = SequencePair { consumer_seq: 0, stream_seq: next_seq - 1 };
        let state = ConsumerState {
            delivered: position,
            ack_floor: position,
            last_per_subject: last_per_subject.map(|chosen| (chosen.seqs, chosen.chosen_from)),
            ..ConsumerState::default()
        };

        let name = name.to_owned();
        let mut consumer = Self::recovered(ConsumerRow { name, config, created_ns, state }, limits);
        consumer.restore(now, &stream.log, txn);
        if consumer.is_paused() {
            consumer.notices.push(Notice::Paused { is_paused: true });
        }
        consumer
    }

    /// Creates a consumer from its row. It only runs after [`restore`](Self::restore), which needs the clocks.
    pub(super) fn recovered(row: ConsumerRow, limits: &Limits) -> Self {
        let ConsumerRow { name: _, config, created_ns, state } = row;
        Self {
            filters: parse_filters(&config),
            ack_pending_max: ack_pending_max(&config, limits),
            push: Push::new(&config, limits),
            config,
            created_ns,
            flushed: state,
            next_seq: 1,
            next_delivery: 1,
            floor: SequencePair::default(),
            pending: BTreeMap::new(),
            exhausted: BTreeSet::new(),
            last_per_subject: None,
            num_pending: 0,
            due: BTreeSet::new(),
            scanned_to: 0,
            queue: BTreeMap::new(),
            pulls: Pulls::default(),
            pin: None,
            replay: None,
            pause_ends: None,
            notices: Vec::new(),
            idle_since: Mono::ZERO,
            delivered_at: None,
            acked_at: None,
            changed: false,
            flush_due: None,
            in_ready_queue: false,
        }
    }

    /// Goes back to the last flushed state, after recovery or when a [`Fault`](super::Fault) rolls the consumer back.
    /// Messages that are not in the stream any more count as settled. A position after the end of the stream is moved
    /// back to its end.
    pub(super) fn restore(&mut self, now: Now, log: &Log, txn: &dyn ReadTxn) {
        let state = self.flushed.clone();
        self.next_seq = state.delivered.stream_seq + 1;
        self.next_delivery = state.delivered.consumer_seq + 1;
        self.floor = state.ack_floor;
        self.exhausted = state.exhausted;
        self.last_per_subject =
            state.last_per_subject.map(|(seqs, chosen_from)| LastPerSubject { seqs, chosen_from });

        self.pending.clear();
        self.due.clear();
        self.queue.clear();
        for (seq, delivery) in state.pending {
            let remaining_ms = delivery.due.as_ms().saturating_sub(now.wall.as_ms());
            // The wall clock may have stepped back, so no delivery waits longer than its whole ack wait.
            let remaining_ns =
                remaining_ms.saturating_mul(1_000_000).min(self.ack_wait_ns(delivery.deliveries));
            let at = plus_ns(now.mono, remaining_ns);
            let PendingState { consumer_seq, deliveries, .. } = delivery;
            self.pending.insert(seq, Pending { consumer_seq, deliveries, wait: Wait::Until(at) });
            self.due.insert((at, seq));
        }

        // What is not durable starts again.
        self.idle_since = now.mono;
        self.changed = false;
        self.flush_due = None;
        if let Some(push) = &mut self.push {
            push.start(now.mono);
        }

        self.pin = None;
        self.replay = match self.config.replay_policy {
            ReplayPolicy::Instant => None,
            ReplayPolicy::Original => Some(Replay::new(log.last_seq())),
        };

        self.pause(now);
        self.reconcile(log, txn);
    }

    /// Adjusts the state to the messages that the stream really has.
    pub(super) fn reconcile(&mut self, log: &Log, txn: &dyn ReadTxn) {
        let before = (self.next_seq, self.floor);

        // If the configured start is in the future, the position stays there. Any other position after the end belongs
        // to lost messages.
        let start = self.config.opt_start_seq.unwrap_or(0);
        self.next_seq = self.next_seq.min(start.max(log.last_seq() + 1));
        self.floor.stream_seq = self.floor.stream_seq.min(self.next_seq - 1);

        // Messages that are gone are not delivered, and count as settled.
        if let Some(chosen) = &mut self.last_per_subject {
            chosen.seqs.retain(|seq| log.contains(*seq));
            chosen.chosen_from = chosen.chosen_from.min(log.last_seq());
        }
        self.exhausted.retain(|seq| log.contains(*seq));
        let removed: Vec<u64> = self.pending.keys().copied().filter(|seq| !log.contains(*seq)).collect();
        for seq in removed {
            self.settle(seq);
        }

        // The position may have moved back, so earlier scans do not count.
        self.next_seq = self.next_seq.max(log.first_seq()).max(1);
        self.changed |= before != (self.next_seq, self.floor);
        self.scanned_to = 0;
        self.recount(log, txn);
    }

    /// Moves the position past the end of the stream, for [`Fault::ConsumerAhead`](super::Fault::ConsumerAhead).
    pub(super) fn run_ahead(&mut self, log: &Log, txn: &dyn ReadTxn, by: u64) {
        self.next_seq = log.last_seq() + 1 + by;
        self.last_per_subject = None;
        self.scanned_to = 0;
        self.changed = true;
        self.recount(log, txn);
    }

    /// Counts the messages that were never delivered. It scans the log.
    pub(super) fn recount(&mut self, log: &Log, txn: &dyn ReadTxn) {
        self.num_pending = self.count_undelivered(log, txn);
    }

    /// The correct value of [`num_pending`](Self::num_pending), counted from the log.
    pub(super) fn count_undelivered(&self, log: &Log, txn: &dyn ReadTxn) -> u64 {
        match &self.last_per_subject {
            Some(last) => {
                last.seqs.len() as u64 + log.count_matching(txn, &self.filters, last.chosen_from + 1)
            }
            None => log.count_matching(txn, &self.filters, self.next_new()),
        }
    }

    /// Applies a new configuration while the consumer runs.
    pub(super) fn reconfigure(
        &mut self,
        now: Now,
        config: ConsumerConfig,
        log: &Log,
        txn: &dyn ReadTxn,
        limits: &Limits,
    ) {
        if config.deliver_subject == self.config.deliver_subject {
            if let Some(push) = &mut self.push {
                push.reconfigure(&config, limits);
            }
        } else {
            // The new deliver subject can have another subscriber, so all pending messages are sent again.
            self.push = Push::new(&config, limits);
            if let Some(push) = &mut self.push {
                push.start(now.mono);
            }
            self.end_ack_waits();
        }

        if config.inactive_threshold_ns != self.config.inactive_threshold_ns {
            self.idle_since = now.mono;
        }

        let old_pause_until = self.config.pause_until.clone();
        let added_ns = i128::from(config.ack_wait_ns) - i128::from(self.config.ack_wait_ns);
        self.filters = parse_filters(&config);
        self.ack_pending_max = ack_pending_max(&config, limits);
        self.config = config;
        if self.config.pause_until != old_pause_until {
            self.pause(now);
            self.notices.push(Notice::Paused { is_paused: self.is_paused() });
        }

        // Chosen messages that do not match the new filters are not delivered.
        if let Some(chosen) = &mut self.last_per_subject {
            let matches =
                |seq: &u64| log.subject(txn, *seq).is_some_and(|subject| self.filters.matches(&subject));
            chosen.seqs.retain(matches);
        }

        self.recount(log, txn);
        if added_ns != 0 {
            self.shift_ack_waits(added_ns);
        }
        self.changed = true;
    }

    /// The message to deliver next. Messages that reached `max_deliver` leave the redelivery queue here. As on the
    /// original server, a NAK of the last allowed delivery takes effect only with the next pull request.
    pub(super) fn next(&mut self, log: &Log, txn: &dyn ReadTxn) -> Next {
        while let Some((_, seq)) = self.queue.first_key_value() {
            let seq = *seq;
            let Some(deliveries) = self.reached_max_deliver(seq) else { return Next::Redelivery(seq) };
            self.exhaust(seq, deliveries);
        }

        if self.pending.len() >= self.ack_pending_max {
            return Next::Stalled;
        }
        if let Some(seq) = self.last_per_subject.as_ref().and_then(|chosen| chosen.seqs.first()) {
            return Next::New(*seq);
        }

        let next = log.next_matching(txn, &self.filters, self.next_new());
        self.scanned_to = next.unwrap_or(log.last_seq() + 1);
        next.map_or(Next::End, Next::New)
    }

    /// The first sequence that can be new, apart from the chosen sequences of `LastPerSubject`.
    pub(super) fn next_new(&self) -> u64 {
        let chosen_from = self.last_per_subject.as_ref().map_or(0, |chosen| chosen.chosen_from);
        self.next_seq.max(self.scanned_to).max(chosen_from + 1)
    }

    /// Records a delivery. Returns the number of this delivery, and how often the message was delivered.
    pub(super) fn record_delivery(&mut self, seq: u64, now: Now) -> (u64, u64) {
        let consumer_seq = self.next_delivery;
        self.next_delivery += 1;
        self.idle_since = now.mono;
        self.delivered_at = Some(now.wall);
        self.changed = true;

        if let Some(redelivered) = self.take_pending(seq) {
            let deliveries = redelivered.deliveries + 1;
            self.wait_for_ack(seq, redelivered.consumer_seq, deliveries, now);
            return (consumer_seq, deliveries);
        }

        self.num_pending -= 1;
        self.next_seq = seq + 1;
        if let Some(chosen) = &mut self.last_per_subject {
            chosen.seqs.remove(&seq);
            if chosen.seqs.is_empty() {
                // All chosen messages are delivered: the consumer continues with those that were stored later.
                self.next_seq = self.next_seq.max(chosen.chosen_from + 1);
                self.last_per_subject = None;
            }
        }

        if self.config.ack_policy == AckPolicy::None {
            self.floor = SequencePair { consumer_seq, stream_seq: seq };
        } else {
            self.wait_for_ack(seq, consumer_seq, 1, now);
        }
        (consumer_seq, 1)
    }

    /// Handles all deadlines that have passed, also if the tick for them is late.
    pub(super) fn catch_up(&mut self, now: Mono, mut send_status: impl FnMut(String, PullStatus)) {
        self.expire_ack_waits(now);
        let last = self.delivered();
        if self.pause_ends.take_if(|at| *at <= now).is_some() {
            self.notices.push(Notice::Paused { is_paused: false });
        }
        if self.pin.take_if(|pin| pin.ends <= now).is_some() {
            self.notices.push(Notice::PinLost);
        }
        if let Some(replay) = &mut self.replay {
            replay.elapse(now);
        }

        match &mut self.push {
            Some(push) => push.elapse(now, last, send_status),
            None => self.pulls.elapse(now, last, &mut send_status),
        }
    }

    /// Whether there is a pull request or a subscriber that can get messages.
    pub(super) fn can_deliver(&self) -> bool {
        if self.is_paused() {
            return false;
        }
        match &self.push {
            Some(push) => push.is_open(),
            None => !self.pulls.is_empty(),
        }
    }

    /// Whether a consumer whose acks are responses to flow control must ask for them now.
    pub(super) fn needs_flow_control_ack(&self) -> bool {
        let Some(push) = self.push.as_ref().filter(|push| !push.has_open_request()) else { return false };
        let is_full = self.pending.len() >= self.ack_pending_max;
        self.config.ack_policy == AckPolicy::FlowControl
            && !self.pending.is_empty()
            && (is_full || push.is_idle)
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.pause_ends.is_some()
    }

    /// Starts the configured pause, unless its end has passed.
    fn pause(&mut self, now: Now) {
        let until = self.config.pause_until.as_deref().and_then(timestamp::parse);
        let remaining_ms = until.map_or(0, |until| until.as_ms().saturating_sub(now.wall.as_ms()));
        self.pause_ends = (remaining_ms > 0).then(|| now.mono.plus_ms(remaining_ms));
    }

    /// Restarts the inactivity threshold.
    pub(super) const fn touch(&mut self, now: Now) {
        self.idle_since = now.mono;
    }

    pub(super) fn next_due(&self) -> Option<(Mono, Timer)> {
        let ack_wait = self.due.first().map(|(at, _)| (*at, Timer::AckWait));
        let flush = self.flush_due.map(|at| (at, Timer::ConsumerFlush));
        let inactive = self.inactive_at().map(|at| (at, Timer::Inactivity));
        let recipients = match &self.push {
            Some(push) => push.next_due(),
            None => self.pulls.next_due(),
        };
        let pause = self.pause_ends.map(|at| (at, Timer::PauseEnd));
        let pin = self.pin.as_ref().map(|pin| (pin.ends, Timer::PinExpiry));
        let replay = self.replay.as_ref().and_then(Replay::next_due).map(|at| (at, Timer::Pacing));

        [ack_wait, recipients, flush, inactive, pause, pin, replay].into_iter().flatten().min()
    }

    /// When the consumer is deleted because of inactivity: one threshold after its last use, or after the last pending
    /// ack wait. A push consumer is in use while its deliver subject has a subscriber.
    pub(super) fn inactive_at(&self) -> Option<Mono> {
        if self.config.inactive_threshold_ns == 0 || !self.pulls.is_empty() {
            return None;
        }
        if let Some(push) = &self.push {
            if push.is_bound {
                return None;
            }
            return Some(plus_ns(self.idle_since, self.config.inactive_threshold_ns));
        }

        let last_due = self.due.last().map_or(Mono::ZERO, |(at, _)| *at);
        Some(plus_ns(self.idle_since.max(last_due), self.config.inactive_threshold_ns))
    }

    pub(super) const fn delivered(&self) -> SequencePair {
        SequencePair { consumer_seq: self.next_delivery - 1, stream_seq: self.next_seq - 1 }
    }

    /// The ack wait of a delivery. With a backoff, it depends on the number of deliveries.
    pub(super) fn ack_wait_ns(&self, deliveries: u64) -> u64 {
        self.config.ack_wait_of_ns(deliveries)
    }
}

fn parse_filters(config: &ConsumerConfig) -> Filters {
    Filters::new(consumer_config::filters(config).expect("a normalised configuration has been parsed"))
}

fn ack_pending_max(config: &ConsumerConfig, limits: &Limits) -> usize {
    match config.ack_policy {
        // Without acks, a message is settled when it is delivered, so nothing is pending.
        AckPolicy::None => usize::MAX,
        AckPolicy::Explicit | AckPolicy::All | AckPolicy::FlowControl => {
            usize::try_from(config.max_ack_pending)
                .map_or(limits.ack_pending_max, |max| max.min(limits.ack_pending_max))
        }
    }
}

/// Adds nanoseconds to a time, without overflow.
pub(super) const fn plus_ns(at: Mono, ns: u64) -> Mono {
    Mono::from_ns(at.as_ns().saturating_add(ns))
}
