//! Push consumers: when a consumer with a deliver subject may send messages.
//!
//! ```text
//!  unbound ─ InterestGained ─► bound ─► sends until the window is full or its rate limit is reached
//!     ▲                         │  ▲        │ more than half a window unconfirmed: 100 FlowControl Request
//!     └────── InterestLost ─────┘  └────────┘ FlowControlled: the bytes are confirmed, the window doubles
//! ```
//!
//! With the ack policy `flow_control`, the responses to these requests are also the acks. Then a request is also sent when
//! `max_ack_pending` is reached, and after a heartbeat.
//!
//! Heartbeats are sent when there are no messages. They name the open flow control request, so that a client that
//! missed it can still answer. Nothing of this state is durable.

use super::api::{AckPolicy, ConsumerConfig, SequencePair};
use super::consumer::plus_ns;
use super::pull::PullStatus;
use super::{ConsumerKey, Input, JetStream, Limits, Output, Timer};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::time::{Mono, Now};
use std::sync::Arc;

/// Maximum size of the window, in bytes. It starts with a sixteenth of it.
const WINDOW_BYTES_MAX: u64 = 32 << 20;
const WINDOW_BYTES_FIRST: u64 = WINDOW_BYTES_MAX / 16;
const SECOND_NS: i128 = 1_000_000_000;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Push {
    pub(super) subject: Arc<str>,
    /// Whether the deliver subject has a subscriber.
    pub(super) is_bound: bool,
    /// Whether a heartbeat was sent after the last message and the last flow control request.
    pub(super) is_idle: bool,
    heartbeat: Option<Heartbeat>,
    window: Option<Window>,
    rate: Option<Rate>,
    /// Set if the rate limit delays the next message: when it may be sent.
    delayed_until: Option<Mono>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Heartbeat {
    every_ns: u64,
    at: Mono,
}

/// The bytes that were sent and not confirmed by the client.
#[derive(Clone, PartialEq, Debug)]
struct Window {
    bytes_max: u64,
    bytes: u64,
    open_request: Option<OpenConfirmation>,
}

/// A flow control request that is not answered yet.
#[derive(Clone, PartialEq, Debug)]
struct OpenConfirmation {
    reply: String,
    /// The bytes that its response confirms.
    bytes: u64,
}

/// A token bucket: it fills at the configured rate, and every sent message takes its size out of it.
#[derive(Clone, PartialEq, Debug)]
struct Rate {
    bytes_per_s: u64,
    burst_bytes: u64,
    /// When the bucket would have been empty, if nothing had been taken out since then.
    empty_at_ns: i128,
}

impl Rate {
    /// The time until a message may be sent. A message that is larger than the bucket may be sent when the bucket is full.
    fn wait_ns(&self, bytes: u64, now: Mono) -> u64 {
        let ready_at_ns = self.empty_at_ns + self.fill_ns(bytes.min(self.burst_bytes));
        u64::try_from((ready_at_ns - i128::from(now.as_ns())).max(0)).unwrap_or(u64::MAX)
    }

    /// Takes the size of a sent message out of the bucket. The bucket never holds more than the burst.
    fn take(&mut self, bytes: u64, now: Mono) {
        let full_at_ns = i128::from(now.as_ns()) - self.fill_ns(self.burst_bytes);
        self.empty_at_ns = self.empty_at_ns.max(full_at_ns) + self.fill_ns(bytes);
    }

    /// The time that the bucket needs to gain this many bytes.
    fn fill_ns(&self, bytes: u64) -> i128 {
        i128::from(bytes) * SECOND_NS / i128::from(self.bytes_per_s.max(1))
    }
}

impl Push {
    /// The initial state of a push consumer; `None` for a pull consumer.
    pub(super) fn new(config: &ConsumerConfig, limits: &Limits) -> Option<Self> {
        let subject = config.deliver_subject.as_deref()?.into();
        let every_ns = config.idle_heartbeat_ns;
        let window = Window { bytes_max: WINDOW_BYTES_FIRST, bytes: 0, open_request: None };
        Some(Self {
            subject,
            is_bound: false,
            is_idle: false,
            heartbeat: (every_ns > 0).then_some(Heartbeat { every_ns, at: Mono::ZERO }),
            window: config.flow_control.then_some(window),
            rate: Self::rate(config, limits),
            delayed_until: None,
        })
    }

    fn rate(config: &ConsumerConfig, limits: &Limits) -> Option<Rate> {
        let bytes_per_s = config.rate_limit_bits_per_s / 8;
        let burst_bytes = limits.message_bytes_max as u64;
        // The bucket starts full.
        let empty_at_ns = i128::from(i64::MIN);
        (config.rate_limit_bits_per_s > 0).then_some(Rate { bytes_per_s, burst_bytes, empty_at_ns })
    }

    /// Applies the settings that can change while the consumer runs.
    pub(super) fn reconfigure(&mut self, config: &ConsumerConfig, limits: &Limits) {
        let rate = Self::rate(config, limits);
        if rate.as_ref().map(|rate| rate.bytes_per_s) != self.rate.as_ref().map(|rate| rate.bytes_per_s) {
            self.rate = rate;
            self.delayed_until = None;
        }
    }

    /// Starts the heartbeat interval, when the clocks are known.
    pub(super) fn start(&mut self, now: Mono) {
        if let Some(heartbeat) = &mut self.heartbeat {
            heartbeat.at = plus_ns(now, heartbeat.every_ns);
        }
        if let Some(window) = &mut self.window {
            *window = Window { bytes_max: WINDOW_BYTES_FIRST, bytes: 0, open_request: None };
        }
        self.delayed_until = None;
    }

    /// Whether it may send messages, apart from its rate limit.
    pub(super) fn is_open(&self) -> bool {
        self.is_bound && self.window.as_ref().is_none_or(|window| window.bytes <= window.bytes_max)
    }

    pub(super) fn has_open_request(&self) -> bool {
        self.window.as_ref().is_some_and(|window| window.open_request.is_some())
    }

    /// Whether a message of this size may be sent now. If not, [`next_due`](Self::next_due) says when.
    pub(super) fn admits(&mut self, bytes: u64, now: Mono) -> bool {
        let wait_ns = self.rate.as_ref().map_or(0, |rate| rate.wait_ns(bytes, now));
        if wait_ns > 0 {
            self.delayed_until = Some(plus_ns(now, wait_ns));
            return false;
        }
        self.delayed_until = None;
        if let Some(rate) = &mut self.rate {
            rate.take(bytes, now);
        }
        true
    }

    /// Records a sent message, with its size on the wire. Returns whether a flow control request must be sent.
    pub(super) fn record(&mut self, bytes: u64, now: Mono) -> bool {
        self.is_idle = false;
        if let Some(heartbeat) = &mut self.heartbeat {
            heartbeat.at = plus_ns(now, heartbeat.every_ns);
        }
        let Some(window) = &mut self.window else { return false };
        window.bytes += bytes;
        match &mut window.open_request {
            None => window.bytes > window.bytes_max / 2,
            Some(request) => {
                // Otherwise the window would still be full after the response, with no open request to free it.
                if window.bytes - request.bytes >= window.bytes_max {
                    request.bytes += bytes;
                }
                false
            }
        }
    }

    /// Creates a flow control request for all bytes that are not confirmed.
    pub(super) fn request_confirmation(&mut self, reply: String) -> PullStatus {
        self.is_idle = false;
        if let Some(window) = &mut self.window {
            window.open_request = Some(OpenConfirmation { reply: reply.clone(), bytes: window.bytes });
        }
        PullStatus::FlowControlRequest { reply }
    }

    /// Handles a response to a flow control request. Returns whether it belongs to the open request.
    fn confirm(&mut self, reply: &str) -> bool {
        let Some(window) = &mut self.window else { return false };
        let Some(open) = window.open_request.take_if(|open| open.reply == reply) else { return false };
        window.bytes_max = (window.bytes_max * 2).min(WINDOW_BYTES_MAX);
        window.bytes = window.bytes.saturating_sub(open.bytes);
        true
    }

    /// Sends a heartbeat if one is due.
    pub(super) fn elapse(
        &mut self,
        now: Mono,
        last: SequencePair,
        mut send_status: impl FnMut(String, PullStatus),
    ) {
        if self.delayed_until.is_some_and(|at| at <= now) {
            self.delayed_until = None;
        }

        let Some(heartbeat) = &mut self.heartbeat else { return };
        if !self.is_bound || now < heartbeat.at {
            return;
        }

        heartbeat.at = plus_ns(now, heartbeat.every_ns);
        self.is_idle = true;
        let request = self.window.as_ref().and_then(|window| window.open_request.as_ref());
        let stalled = request.map(|request| request.reply.clone());
        send_status(self.subject.to_string(), PullStatus::IdleHeartbeat { last, stalled });
    }

    pub(super) fn next_due(&self) -> Option<(Mono, Timer)> {
        if !self.is_bound {
            return None;
        }

        let heartbeat = self.heartbeat.map(|heartbeat| (heartbeat.at, Timer::Heartbeat));
        let delay = self.delayed_until.map(|at| (at, Timer::Pacing));
        [heartbeat, delay].into_iter().flatten().min()
    }

    /// Records whether the deliver subject has a subscriber.
    fn bind(&mut self, is_bound: bool, now: Mono) {
        self.is_bound = is_bound;
        // As on the original server, the heartbeat interval continues while there is no subscriber.
        if let Some(heartbeat) = self.heartbeat.as_mut().filter(|heartbeat| heartbeat.at < now) {
            let missed = (now.as_ns() - heartbeat.at.as_ns()) / heartbeat.every_ns + 1;
            heartbeat.at = plus_ns(heartbeat.at, missed.saturating_mul(heartbeat.every_ns));
        }
    }
}

impl JetStream {
    /// The subjects to which push consumers and snapshots deliver, with the queue group if there is one. The server
    /// around this machine reports whether they have subscribers.
    pub fn deliver_subjects(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let keys = self
            .deliver_subjects
            .iter()
            .flat_map(|(subject, keys)| keys.iter().map(move |key| (subject, key)));
        let pushes = keys.map(|(subject, key)| (subject.as_ref(), self.deliver_group(key)));
        pushes.chain(self.snapshot_subjects().map(|subject| (subject, None)))
    }

    fn deliver_group(&self, key: &ConsumerKey) -> Option<&str> {
        let consumer = self.streams.get(&key.stream)?.consumers.get(&key.consumer)?;
        consumer.config.deliver_group.as_deref()
    }

    /// The subject on which a client answers a flow control request.
    pub(super) fn flow_control_subject(stream: &str, consumer: &str, token: &str) -> String {
        format!("$JS.FC.{stream}.{consumer}.{token}")
    }

    /// A subject has a subscriber, in the queue group `group` if any: its push consumers and snapshots can deliver.
    pub(super) fn on_interest_gained(&mut self, now: Now, subject: String, group: Option<String>) {
        // Snapshots deliver to no queue group.
        if group.is_none() {
            self.set_listener(&subject, true);
        }

        // The next consumer or snapshot that is created may deliver to this subject.
        if !self.deliver_subjects.contains_key(subject.as_str()) {
            self.unclaimed_interest = Some((subject, group));
            return;
        }
        self.bind_all(now, &subject, group.as_deref(), true);
    }

    pub(super) fn on_interest_lost(&mut self, now: Now, subject: &str, group: Option<&str>) {
        self.unclaimed_interest.take_if(|(its_subject, its_group)| {
            (its_subject.as_str(), its_group.as_deref()) == (subject, group)
        });
        if group.is_none() {
            self.set_listener(subject, false);
        }
        self.bind_all(now, subject, group, false);
    }

    /// Records for all consumers that deliver to this subject and group whether there is a subscriber.
    fn bind_all(&mut self, now: Now, subject: &str, group: Option<&str>, is_bound: bool) {
        let keys = self.deliver_subjects.get(subject).into_iter().flatten();
        let keys: Vec<_> = keys.filter(|key| self.deliver_group(key) == group).cloned().collect();
        for key in keys {
            self.bind(now, &key, is_bound);
        }
    }

    /// Stops all snapshots and push consumers that deliver to a subject, whatever their queue group.
    pub(super) fn unbind(&mut self, now: Now, subject: &str) {
        self.unclaimed_interest.take_if(|(its_subject, _)| its_subject.as_str() == subject);
        self.set_listener(subject, false);
        for key in self.deliver_subjects.get(subject).cloned().unwrap_or_default() {
            self.bind(now, &key, false);
        }
    }

    /// Records whether the deliver subject of a consumer has a subscriber.
    fn bind(&mut self, now: Now, key: &ConsumerKey, is_bound: bool) {
        let Some((stream, name, consumer)) = self.consumer_mut(&key.stream, &key.consumer) else { return };
        let Some(push) = consumer.push.as_mut().filter(|push| push.is_bound != is_bound) else { return };
        push.bind(is_bound, now.mono);
        consumer.touch(now);
        self.mark_ready(&stream, &name);
        self.arm_consumer(now, &stream, &name);
    }

    /// Indexes a consumer by its deliver subject, after it was created or its subject was changed. If the subject has a
    /// subscriber, the consumer is bound.
    pub(super) fn add_deliver_subject(&mut self, now: Now, key: &ConsumerKey) {
        let Some((.., consumer)) = self.consumer_mut(&key.stream, &key.consumer) else { return };
        let Some(push) = &consumer.push else { return };
        let subject = push.subject.clone();
        let group = consumer.config.deliver_group.clone();

        let others = self.deliver_subjects.entry(subject.clone()).or_default();
        others.insert(key.clone());

        // Another consumer with this subject and group knows whether there is a subscriber. Without one, the unclaimed
        // interest decides.
        let others: Vec<ConsumerKey> = others.iter().filter(|other| *other != key).cloned().collect();
        let same_group = others.into_iter().find(|other| self.deliver_group(other) == group.as_deref());
        let is_group_bound = same_group.and_then(|other| {
            let (.., other) = self.consumer_mut(&other.stream, &other.consumer)?;
            other.push.as_ref().map(|push| push.is_bound)
        });

        let has_subscriber = || match &self.unclaimed_interest {
            Some((its_subject, its_group)) => *its_subject == *subject && *its_group == group,
            None => false,
        };
        if is_group_bound.unwrap_or_else(has_subscriber) {
            self.bind(now, key, true);
        }
    }

    pub(super) fn remove_deliver_subject(&mut self, subject: &str, key: &ConsumerKey) {
        if let Some(keys) = self.deliver_subjects.get_mut(subject) {
            keys.remove(key);
            if keys.is_empty() {
                self.deliver_subjects.remove(subject);
            }
        }
    }

    /// Handles the response to a flow control request. `last` is the last delivery that the client says it has.
    pub(super) fn on_flow_controlled(
        &mut self,
        now: Now,
        (stream, name, token): (&str, &str, &str),
        last: Option<SequencePair>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let reply = Self::flow_control_subject(stream, name, token);
        let Some((stream, name, consumer)) = self.consumer_mut(stream, name) else { return };
        if !consumer.push.as_mut().is_some_and(|push| push.confirm(&reply)) {
            return;
        }

        let ack = last.filter(|_| consumer.config.ack_policy == AckPolicy::FlowControl);
        let settled = ack.and_then(|ack| consumer.on_ack(ack.stream_seq, ack.consumer_seq, now));
        self.mark_ready(&stream, &name);
        self.arm_consumer(now, &stream, &name);
        if let Some(settled) = settled {
            self.remove_settled(now, &stream, settled, cx);
        }
    }
}
