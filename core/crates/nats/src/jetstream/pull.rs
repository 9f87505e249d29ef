//! Pull requests: how they are accepted, wait, get messages and end.
//!
//! ```text
//!  Pulled ─► refused at once (400, 404, 408, 409, 503)
//!     └────► waiting ─► served in round robin, one message each ─► batch complete: no status, or 409 if bytes are left
//!               ├─ 100 after each heartbeat interval without a message
//!               ├─ 404 for a `no_wait` request when there are no (more) messages
//!               ├─ 408 expired
//!               └─ 409 next message too large, consumer deleted, leader changed, server stopped
//! ```

use super::api::{PullRequest, SequencePair};
use super::consumer::{Consumer, plus_ns};
use super::groups::{self, Member, Rule, Verdict};
pub(super) use super::pull_status::{PullStatus, UnservedRemainder};
use super::{Input, JetStream, Output, Timer};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::time::{Mono, Now};
use std::collections::{BTreeMap, BTreeSet};

/// The reply subject of a pull request.
pub(super) struct Inbox {
    pub(super) subject: String,
    /// Whether it has a subscriber.
    pub(super) has_interest: bool,
}

#[derive(Clone, PartialEq, Debug)]
struct WaitingRequest {
    inbox: String,
    /// Whether the inbox has a subscriber.
    has_interest: bool,
    /// Its entry in the priority group, if the consumer has one.
    member: Option<Box<Member>>,
    /// A request for 0 messages still gets one message, but no status after it.
    messages_left: u64,
    bytes_left: Option<u64>,
    no_wait: bool,
    served: bool,
    expires: Option<Mono>,
    heartbeat: Option<Heartbeat>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Heartbeat {
    every_ns: u64,
    at: Mono,
}

impl WaitingRequest {
    fn new(inbox: Inbox, request: &PullRequest, member: Option<Box<Member>>, now: Now) -> Self {
        let every_ns = request.idle_heartbeat_ns;
        Self {
            inbox: inbox.subject,
            has_interest: inbox.has_interest,
            member,
            messages_left: request.batch,
            bytes_left: (request.max_bytes > 0).then_some(request.max_bytes),
            no_wait: request.no_wait,
            served: false,
            expires: (request.expires_ns > 0).then(|| plus_ns(now.mono, request.expires_ns)),
            heartbeat: (every_ns > 0).then(|| Heartbeat { every_ns, at: plus_ns(now.mono, every_ns) }),
        }
    }

    fn next_due(&self) -> Option<(Mono, Timer)> {
        let expires = self.expires.map(|at| (at, Timer::PullExpiry));
        let heartbeat = self.heartbeat.map(|heartbeat| (heartbeat.at, Timer::Heartbeat));
        [expires, heartbeat].into_iter().flatten().min()
    }

    const fn unserved(&self) -> UnservedRemainder {
        UnservedRemainder {
            messages: self.messages_left,
            bytes: match self.bytes_left {
                Some(bytes) => bytes,
                None => 0,
            },
        }
    }
}

/// The pull requests that wait at a consumer, in the order in which they are served.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Pulls {
    waiting: BTreeMap<QueuePosition, WaitingRequest>,
    /// The number of the next request in the queue.
    next: u64,
    due: BTreeSet<(Mono, Timer, QueuePosition)>,
    /// Requests that end when there are no more messages.
    no_wait: BTreeSet<QueuePosition>,
    /// How many requests have an inbox without a subscriber.
    without_interest: usize,
}

/// The place of a request in the queue: priority first, then the order of arrival.
type QueuePosition = (u8, u64);

/// The request that gets the next message.
pub(super) struct ServedRequest {
    pub(super) inbox: String,
    /// The status that follows the message.
    pub(super) then: Option<PullStatus>,
    /// Its client becomes the pinned client, with the id that the rule proposes.
    pub(super) is_pinned: bool,
}

impl Pulls {
    pub(super) fn inboxes(&self) -> impl Iterator<Item = &str> {
        self.waiting.values().map(|request| request.inbox.as_str())
    }

    /// The inboxes without a subscriber.
    pub(super) fn without_interest(&self) -> impl Iterator<Item = &str> {
        // The queue is scanned only if it has such a request.
        let waiting = (self.without_interest > 0).then_some(&self.waiting);
        waiting
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter(|request| !request.has_interest)
            .map(|request| request.inbox.as_str())
    }

    /// The number of requests whose inbox has a subscriber.
    pub(super) fn len(&self) -> usize {
        self.waiting.len() - self.without_interest
    }

    /// Records whether an inbox has a subscriber. Returns whether this changes any request.
    pub(super) fn set_interest(&mut self, inbox: &str, has_interest: bool) -> bool {
        let mut changed = 0;
        for request in self
            .waiting
            .values_mut()
            .filter(|request| request.inbox == inbox && request.has_interest != has_interest)
        {
            request.has_interest = has_interest;
            changed += 1;
        }
        if has_interest {
            self.without_interest -= changed
        } else {
            self.without_interest += changed
        }
        changed > 0
    }

    /// Removes all requests whose inbox has no subscriber, so that others can wait.
    fn drop_without_interest(&mut self) {
        let removed: Vec<QueuePosition> = self
            .waiting
            .iter()
            .filter(|(_, request)| !request.has_interest)
            .map(|(place, _)| *place)
            .collect();
        for place in removed {
            self.remove(place);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn next_due(&self) -> Option<(Mono, Timer)> {
        self.due.first().map(|(at, timer, _)| (*at, *timer))
    }

    /// The number of messages that all waiting requests still want.
    fn messages_wanted(&self) -> u64 {
        self.waiting.values().fold(0, |sum, request| sum.saturating_add(request.messages_left))
    }

    /// Puts a request at the end of the queue, within its priority.
    fn push(&mut self, request: WaitingRequest) {
        let priority = request.member.as_ref().map_or(0, |member| member.priority);
        self.next += 1;
        self.insert((priority, self.next), request);
    }

    fn remove(&mut self, place: QueuePosition) -> Option<WaitingRequest> {
        let request = self.waiting.remove(&place)?;
        self.without_interest -= usize::from(!request.has_interest);
        if let Some((at, timer)) = request.next_due() {
            self.due.remove(&(at, timer, place));
        }
        self.no_wait.remove(&place);
        Some(request)
    }

    /// Ends expired requests and sends heartbeats. A `no_wait` request that had to wait, because too many deliveries were
    /// pending, also ends here. `last` is the consumer's last delivery.
    pub(super) fn elapse(
        &mut self,
        now: Mono,
        last: SequencePair,
        mut send_status: impl FnMut(String, PullStatus),
    ) {
        let mut has_expired = false;
        while let Some((_, timer, place)) = self.due.first().copied().filter(|(at, ..)| *at <= now) {
            let Some(mut request) = self.remove(place) else { return };
            if timer == Timer::PullExpiry || request.expires.is_some_and(|at| at <= now) {
                let unserved = request.unserved();
                send_status(request.inbox, PullStatus::RequestTimeout(unserved));
                has_expired = true;
                continue;
            }

            // A `no_wait` request that got messages ends here, if it was still waiting because too many deliveries were
            // pending.
            if request.no_wait && request.served {
                send_status(request.inbox, PullStatus::NoMessages);
                continue;
            }

            if let Some(heartbeat) = &mut request.heartbeat {
                heartbeat.at = plus_ns(now, heartbeat.every_ns);
                send_status(request.inbox.clone(), PullStatus::IdleHeartbeat { last, stalled: None });
            }
            self.insert(place, request);
        }

        if has_expired {
            self.end_no_wait(send_status);
        }
    }

    fn insert(&mut self, place: QueuePosition, request: WaitingRequest) {
        if let Some((at, timer)) = request.next_due() {
            self.due.insert((at, timer, place));
        }
        if request.no_wait {
            self.no_wait.insert(place);
        }
        self.without_interest += usize::from(!request.has_interest);
        self.waiting.insert(place, request);
    }

    /// Takes the next request that can get a message of this size, in bytes. Requests for which the message is too
    /// large end.
    pub(super) fn serve(
        &mut self,
        bytes: u64,
        now: Mono,
        rule: Option<&Rule>,
        mut send_status: impl FnMut(String, PullStatus),
    ) -> Option<ServedRequest> {
        let mut skipped = 0;
        while let Some((place, _)) = self.waiting.first_key_value() {
            let mut request = self.remove(*place)?;

            // A request whose inbox has no subscriber is dropped without a status.
            if !request.has_interest {
                continue;
            }

            let verdict = rule.map_or(Verdict::Serve, |rule| rule.decide(request.member.as_deref()));
            match verdict {
                Verdict::Serve | Verdict::Pin => {}
                Verdict::Pass => {
                    self.push(request);
                    skipped += 1;
                    if skipped >= self.waiting.len() {
                        return None;
                    }
                    continue;
                }
                Verdict::WrongPin => {
                    let unserved = request.unserved();
                    send_status(request.inbox, PullStatus::WrongPinId(unserved));
                    continue;
                }
            }

            if let Some(bytes_left) = &mut request.bytes_left {
                let Some(remaining) = bytes_left.checked_sub(bytes) else {
                    let unserved = request.unserved();
                    send_status(request.inbox, PullStatus::MessageSizeExceedsMaxBytes(unserved));
                    continue;
                };
                *bytes_left = remaining;

                // No bytes are left, so this message is the last one.
                if remaining == 0 {
                    request.messages_left = 1;
                }
            }

            let is_pinned = verdict == Verdict::Pin;
            if is_pinned && let Some(member) = &mut request.member {
                member.id = rule.and_then(|rule| rule.candidate.clone());
            }

            request.messages_left = request.messages_left.saturating_sub(1);
            request.served = true;
            let inbox = request.inbox.clone();

            // A request that wants more goes to the end of the queue.
            if request.messages_left > 0 {
                if let Some(heartbeat) = &mut request.heartbeat {
                    heartbeat.at = plus_ns(now, heartbeat.every_ns);
                }
                self.push(request);
                return Some(ServedRequest { inbox, then: None, is_pinned });
            }

            let unserved = request.unserved();
            return Some(ServedRequest {
                inbox,
                is_pinned,
                then: (unserved.bytes > 0).then_some(PullStatus::BatchCompleted(unserved)),
            });
        }
        None
    }

    /// There are no more messages: ends `no_wait` requests. One that can expire still waits for its first message.
    pub(super) fn end_no_wait(&mut self, mut send_status: impl FnMut(String, PullStatus)) {
        for place in self.no_wait.clone() {
            if self.waiting.get(&place).is_some_and(|request| request.served || request.expires.is_none())
                && let Some(request) = self.remove(place)
            {
                send_status(request.inbox, PullStatus::NoMessages);
            }
        }
    }

    /// Ends all requests, with or without a status.
    pub(super) fn end(
        &mut self,
        status: impl Fn(UnservedRemainder) -> Option<PullStatus>,
        mut send_status: impl FnMut(String, PullStatus),
    ) {
        for request in std::mem::take(self).waiting.into_values() {
            if let Some(status) = status(request.unserved()) {
                send_status(request.inbox, status);
            }
        }
    }
}

/// Returns a function that sends statuses.
pub(super) fn status_sender<'c>(cx: &'c mut Cx<'_, Input, Output>) -> impl FnMut(String, PullStatus) + 'c {
    |inbox, status| cx.emit(Output::Status { inbox, status })
}

impl JetStream {
    pub(super) fn on_pulled(
        &mut self,
        now: Now,
        stream: &str,
        name: &str,
        inbox: Inbox,
        request: &PullRequest,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let waiting_max = self.limits.waiting_max;
        let mut send_status = status_sender(cx);
        let Some((stream, name, consumer)) = self.consumer_mut(stream, name) else {
            return send_status(inbox.subject, PullStatus::NoResponders);
        };
        if consumer.push.is_some() {
            return send_status(inbox.subject, PullStatus::ConsumerIsPushBased);
        }

        consumer.touch(now);
        consumer.catch_up(now.mono, &mut send_status);
        match check_request(consumer, request, waiting_max, now) {
            Ok(member) => consumer.pulls.push(WaitingRequest::new(inbox, request, member, now)),
            Err(Some(status)) => send_status(inbox.subject, status),
            // Too many requests wait. This one gets no status: its client notices the missing heartbeats.
            Err(None) => {}
        }

        if consumer.is_paused() {
            // A `no_wait` request does not wait for the end of a pause.
            consumer.pulls.end_no_wait(&mut send_status);
        }
        drop(send_status);

        self.publish_advisories(&stream, &name, cx);
        self.mark_ready(&stream, &name);
        self.arm_consumer(now, &stream, &name);
    }

    /// An inbox has a subscriber again: its pull requests can get messages.
    pub(super) fn on_inbox_interest_gained(&mut self, inbox: &str) {
        let mut waiting = Vec::new();
        for (stream_name, stream) in &mut self.streams {
            for (name, consumer) in &mut stream.consumers {
                if consumer.pulls.set_interest(inbox, true) {
                    waiting.push((stream_name.clone(), name.clone()));
                }
            }
        }
        for (stream_name, name) in waiting {
            self.mark_ready(&stream_name, &name);
        }
    }

    /// A subject has no subscriber any more: its push consumers and pull requests get no more messages.
    pub(super) fn on_inbox_interest_lost(&mut self, now: Now, inbox: &str) {
        self.unbind(now, inbox);
        let mut changed = Vec::new();
        for (stream_name, stream) in &mut self.streams {
            for (name, consumer) in &mut stream.consumers {
                if consumer.pulls.set_interest(inbox, false) {
                    changed.push((stream_name.clone(), name.clone()));
                }
            }
        }
        for (stream_name, name) in changed {
            self.arm_consumer(now, &stream_name, &name);
        }
    }
}

/// Checks a pull request. `Err(None)` means that it is dropped without a status.
fn check_request(
    consumer: &mut Consumer,
    request: &PullRequest,
    waiting_max: usize,
    now: Now,
) -> Result<Option<Box<Member>>, Option<PullStatus>> {
    let config = &consumer.config;
    let heartbeat_ns = request.idle_heartbeat_ns;

    // As on the original server, two heartbeat intervals must fit into the lifetime of the request.
    if heartbeat_ns > 0 && heartbeat_ns.saturating_mul(2) > request.expires_ns {
        return Err(Some(PullStatus::BadRequest("heartbeat value too large")));
    }
    let max = config.max_batch.unsigned_abs();
    if max > 0 && request.batch > max {
        return Err(Some(PullStatus::ExceededMaxRequestBatch { max }));
    }
    let max_ns = config.max_expires_ns;
    if max_ns > 0 && request.expires_ns > max_ns {
        return Err(Some(PullStatus::ExceededMaxRequestExpires { max_ns }));
    }
    let max = config.max_bytes.unsigned_abs();
    if max > 0 && request.max_bytes > max {
        return Err(Some(PullStatus::ExceededMaxRequestMaxBytes { max }));
    }

    let member = groups::admit(config, request).map_err(Some)?;
    let configured_max = config.max_waiting;
    if member.is_some() {
        consumer.renew_pin(request.id.as_deref(), now).map_err(Some)?;
    }

    let available = consumer.num_pending + consumer.queue.len() as u64;
    if request.no_wait && available == 0 && request.expires_ns == 0 {
        return Err(Some(PullStatus::NoMessages));
    }

    let waiting_max = usize::try_from(configured_max).unwrap_or(usize::MAX).min(waiting_max);
    if consumer.pulls.waiting.len() >= waiting_max {
        consumer.pulls.drop_without_interest();
    }
    if consumer.pulls.len() >= waiting_max {
        // As on the original server, there is no status if the client has a heartbeat: it notices the missing heartbeats.
        return Err((heartbeat_ns == 0).then_some(PullStatus::ExceededMaxWaiting));
    }

    // As on the original server, a `no_wait` request is refused if the waiting ones want more than there is.
    if request.no_wait && available > 0 && available < consumer.pulls.messages_wanted() {
        return Err(Some(PullStatus::RequestsPending));
    }
    Ok(member)
}
