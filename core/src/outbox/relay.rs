//! Attempts: sending lane heads, and handling the answers.

use super::entry::{Body, Entry, Row, corrupt, message_headers};
use super::given_up::Failure;
use super::{
    CommandRefused, Effect, End, EntryStats, Found, Input, Outbox, Settlement, State, Stored, SubjectEnd,
    Tracked, parse_key,
};
use crate::backoff::full_jitter_ms;
use crate::consumer::MessageFingerprint;
use crate::cx::Cx;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::marks::Mark;
use crate::outcome::{Outcome, Token};
use crate::program::contract::Refusal;
use crate::store::{ReadTxn, Table};
use crate::time::{Now, Wall};
use crate::wire::answer::PublishRefused;
use crate::wire::envelope::Command;
use crate::wire::headers;
use crate::wire::id::TenantId;
use crate::wire::keys;
use crate::wire::stream::PlatformStream;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Most entries read from disk in one scan.
const FILL_MAX: usize = 256;

impl Outbox {
    /// Handles an input. Returns how an entry ended, if it did.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn handle<I>(
        &mut self,
        now: Now,
        input: Input,
        cx: &mut Cx<'_, I, Effect>,
    ) -> Result<Option<Settlement>, Halt> {
        let (token, answer) = match input {
            Input::CommandAnswered { token, outcome } => (
                token,
                match outcome {
                    Outcome::Done(accepted) => Answer::End(End::Accepted(accepted)),
                    Outcome::Refused(CommandRefused::Refusal(refusal)) => Answer::End(End::Refused(refusal)),
                    Outcome::Refused(CommandRefused::Busy) => Answer::NotDone,
                    Outcome::Unknown => Answer::Unknown,
                },
            ),
            Input::PublishAnswered { token, outcome } => (
                token,
                match outcome {
                    Outcome::Done(published) => Answer::End(End::Published { seq: published.seq }),
                    Outcome::Refused(PublishRefused::Conflict) => Answer::Conflict,
                    Outcome::Refused(PublishRefused::Full | PublishRefused::Misconfigured { .. }) => {
                        Answer::NotDone
                    }
                    Outcome::Refused(PublishRefused::TooLarge) => Answer::End(End::Refused(Refusal::new(
                        "too_large",
                        "the message is larger than the broker allows",
                    ))),
                    Outcome::Unknown => Answer::Unknown,
                },
            ),
            Input::MessageRead { token, outcome } => (token, Answer::Looked(outcome)),
        };
        let Some(position) = self.live_position(token, cx)? else {
            cx.mark(Mark::OutboxStale);
            return Ok(None);
        };
        self.on_answer(now, position, answer, cx)
    }

    /// The position of the entry that this token belongs to, if the attempt is still in flight.
    fn live_position<I>(&mut self, token: Token, cx: &Cx<'_, I, Effect>) -> Result<Option<u64>, Halt> {
        if let Some(position) = self.attempts.finish(token) {
            return Ok(Some(position));
        }
        if self.config.faults.has(InjectedFault::OutboxAcceptStale) {
            let any = self.tracked.iter().find_map(|(position, tracked)| Some((*position, tracked.token()?)));
            if let Some((position, token)) = any
                && self.row(position, cx)?.is_some()
            {
                return Ok(self.attempts.finish(token));
            }
        }
        Ok(None)
    }

    fn row<'v, I>(&self, position: u64, cx: &Cx<'v, I, Effect>) -> Result<Option<&'v [u8]>, Halt> {
        let Some(tracked) = self.tracked.get(&position) else { return Ok(None) };
        Ok(cx.txn().get(Table::Outbox, &keys::outbox(&tracked.tenant, position))?)
    }

    pub(super) fn tracked_row<I>(&self, position: u64, cx: &Cx<'_, I, Effect>) -> Result<Row, Halt> {
        let row = self.row(position, cx)?;
        Row::decode(
            row.ok_or_else(|| corrupt(&format!("entry {position} is in memory, but not in the table")))?,
        )
    }

    fn on_answer<I>(
        &mut self,
        now: Now,
        position: u64,
        answer: Answer,
        cx: &mut Cx<'_, I, Effect>,
    ) -> Result<Option<Settlement>, Halt> {
        self.leave_flight(position);
        let Row { entry, enqueued_at } = self.tracked_row(position, cx)?;
        let failure = match answer {
            Answer::NotDone => Failure::NotNow,
            Answer::End(_) | Answer::Unknown | Answer::Conflict | Answer::Looked(_) => Failure::NoAnswer,
        };
        let settled = match answer {
            Answer::End(End::Accepted(_) | End::Published { .. })
            | Answer::Conflict
            | Answer::Looked(Outcome::Done(_))
                if self.on_hold =>
            {
                cx.mark(Mark::OutboxHeld);
                None
            }
            Answer::End(End::Refused(_)) if self.config.faults.has(InjectedFault::OutboxRefusalIsSuccess) => {
                Some(End::Accepted(super::CommandAccepted { seq: 0, version: 0 }))
            }
            Answer::End(end) => Some(end),
            Answer::Unknown => {
                cx.mark(Mark::OutboxRetryUnknown);
                let delete = self.config.faults.has(InjectedFault::OutboxDeleteOnUnknown);
                delete.then_some(End::Published { seq: 0 })
            }
            Answer::NotDone => {
                cx.mark(Mark::OutboxRetryBusy);
                None
            }
            Answer::Conflict if self.config.faults.has(InjectedFault::OutboxConflictIsOwn) => {
                Some(End::Published { seq: 0 })
            }
            Answer::Conflict => {
                if !self.config.faults.has(InjectedFault::OutboxConflictIsForeign) {
                    // The entry was out of flight for a moment: another one of its tenant may have become ready.
                    self.look(now, position, &entry, cx);
                    self.dispatch_ready(now, None, cx)?;
                    return Ok(None);
                }
                None
            }
            Answer::Looked(outcome) => match outcome {
                Outcome::Done(Found::Message { seq, msg_id }) => {
                    if msg_id.as_deref() == entry.subject() {
                        cx.mark(Mark::OutboxFoundOwn);
                        Some(End::Published { seq })
                    } else {
                        cx.mark(Mark::OutboxForeign);
                        Some(End::Refused(Refusal::new(
                            "subject_taken",
                            format!("sequence {seq} already holds another message under this id"),
                        )))
                    }
                }
                Outcome::Done(Found::Nothing) => None,
                Outcome::Unknown => {
                    cx.mark(Mark::OutboxRetryUnknown);
                    None
                }
                Outcome::Refused(never) => match never {},
            },
        };
        match settled {
            Some(end) => {
                self.remove(position, cx);
                self.fill(cx.txn())?;
                self.dispatch_ready(now, None, cx)?;
                let stored = entry.stored(&end);
                let took_ms = now.wall.as_ms().saturating_sub(enqueued_at.as_ms());
                let waited = EntryStats { target: entry.target(), took_ms };
                Ok(Some(Settlement { origin: entry.origin, end, stored, waited }))
            }
            None => {
                self.back_off(now, position, failure, cx);
                self.dispatch_ready(now, None, cx)?;
                Ok(None)
            }
        }
    }

    /// Handles what is due: entries whose pause is over can be sent again; attempts without an answer count as unknown.
    pub(super) fn wake<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Effect>) {
        while let Some(position) = self.attempts.pop_due(now.mono) {
            let Some(tracked) = self.tracked.get_mut(&position) else { continue };
            match tracked.state {
                State::Backoff { .. } => {
                    tracked.state = State::Waiting;
                    self.fair_queue.add_ready(&tracked.tenant, position);
                }
                State::InFlight { token } | State::Looking { token } => {
                    cx.mark(Mark::OutboxRetryUnknown);
                    self.attempts.finish(token);
                    self.leave_flight(position);
                    self.back_off(now, position, Failure::NoAnswer, cx);
                }
                State::Waiting | State::GivenUp(_) => {}
            }
        }
    }

    /// Reads entries from disk while there is free space in memory, one tenant after the other.
    pub(super) fn fill(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        for tenant in self.fair_queue.untracked() {
            self.fill_from(&tenant, txn)?;
        }
        for tenant in self.fair_queue.to_load() {
            self.fill_from(&tenant, txn)?;
        }
        Ok(())
    }

    fn fill_from(&mut self, tenant: &TenantId, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let free_space = self.fair_queue.free_space(tenant).min(FILL_MAX);
        if free_space == 0 {
            return Ok(());
        }
        let Some(share) = self.fair_queue.share(tenant) else { return Ok(()) };
        let cursor = share.cursor;
        let mut found = Vec::new();
        let mut broken = None;
        txn.scan(Table::Outbox, &keys::outbox(tenant, cursor), &mut |key, row| {
            match parse_key(key).and_then(|parsed| Ok((parsed, Row::decode(row)?))) {
                Ok(((row_tenant, _), _)) if row_tenant != *tenant => return ControlFlow::Break(()),
                Ok(((_, position), _)) if share.ahead.contains(&position) => {}
                Ok(((_, position), row)) => found.push((position, row)),
                Err(halt) => {
                    broken = Some(halt);
                    return ControlFlow::Break(());
                }
            }
            if found.len() < free_space { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if let Some(halt) = broken {
            return Err(halt);
        }
        // Rows staged in this step are not visible yet. The code that stages them decides whether they are in memory.
        if !found.is_empty() {
            self.fair_queue.loaded(tenant);
        }
        for (position, Row { entry, enqueued_at }) in found {
            self.track(position, &entry, enqueued_at);
        }
        Ok(())
    }

    pub(super) fn track(&mut self, position: u64, entry: &Entry, enqueued_at: Wall) {
        self.fair_queue.tracked_up_to(entry.tenant(), position);
        self.append_to_lane(position, entry, enqueued_at);
    }

    /// Adds the entry at the end of its lane.
    pub(super) fn append_to_lane(&mut self, position: u64, entry: &Entry, enqueued_at: Wall) {
        let tenant = entry.tenant();
        let lane: Arc<str> = entry.lane().into();
        let queue = self.lanes.entry(Arc::clone(&lane)).or_default();
        let is_head = queue.is_empty() || self.config.faults.has(InjectedFault::OutboxIgnoreLane);
        queue.push_back(position);
        let (tenant, target) = (tenant.clone(), entry.target());
        let tracked = Tracked { tenant, lane, target, enqueued_at, attempt: 0, state: State::Waiting };
        self.tracked.insert(position, tracked);
        if is_head {
            self.on_lane_head(position);
        }
    }

    /// Sends ready entries while there is free space in flight. `fresh` is an entry that was staged in this step.
    pub(super) fn dispatch_ready<I>(
        &mut self,
        now: Now,
        fresh: Option<(u64, &Entry)>,
        cx: &mut Cx<'_, I, Effect>,
    ) -> Result<(), Halt> {
        if let Some((position, entry)) = fresh
            && !self.fair_queue.is_ready(entry.tenant(), position)
        {
            cx.mark(Mark::OutboxLaneBlocked);
        }
        let extra = usize::from(self.config.faults.has(InjectedFault::OutboxOneTooMany));
        while !self.on_hold && self.attempts.in_flight() < self.config.limits.in_flight_max + extra {
            let Some(position) = self.fair_queue.next_entry() else { break };
            match fresh {
                Some((fresh, entry)) if fresh == position => self.dispatch(now, position, entry, cx),
                _ => {
                    let Row { entry, .. } = self.tracked_row(position, cx)?;
                    self.dispatch(now, position, &entry, cx);
                }
            }
        }
        Ok(())
    }

    fn dispatch<I>(&mut self, now: Now, position: u64, entry: &Entry, cx: &mut Cx<'_, I, Effect>) {
        let token = self.enter_flight(now, position);
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        tracked.attempt += 1;
        tracked.state = State::InFlight { token };
        let effect = match &entry.body {
            Body::Command(command) => Effect::Submit { token, command: command.clone() },
            Body::Message { stream, subject, tenant, context, payload } => {
                let stream = stream.stream();
                let message_headers = if self.config.faults.has(InjectedFault::OutboxFreshIdPerAttempt) {
                    let mut out = context.headers(tenant);
                    out.append(
                        headers::NATS_MSG_ID,
                        &format!("{subject}#{}.{}", token.incarnation, token.seq),
                    );
                    out
                } else if self.config.faults.has(InjectedFault::OutboxIdNamesAttempt) {
                    message_headers(tenant, context, stream, &format!("{subject}#{}", tracked.attempt))
                } else {
                    message_headers(tenant, context, stream, subject)
                };
                let (subject, payload) = (subject.clone(), payload.clone());
                Effect::Publish { token, stream, subject, headers: message_headers, payload }
            }
        };
        cx.emit(effect);
    }

    fn look<I>(&mut self, now: Now, position: u64, entry: &Entry, cx: &mut Cx<'_, I, Effect>) {
        let Body::Message { stream, subject, .. } = &entry.body else { return };
        let token = self.enter_flight(now, position);
        if let Some(tracked) = self.tracked.get_mut(&position) {
            tracked.state = State::Looking { token };
        }
        let place = if self.config.faults.has(InjectedFault::OutboxLooksAtLast) {
            SubjectEnd::Last
        } else {
            SubjectEnd::First
        };
        cx.emit(Effect::ReadMessage { token, stream: stream.stream(), subject: subject.clone(), place });
    }

    fn enter_flight(&mut self, now: Now, position: u64) -> Token {
        if let Some(Tracked { tenant, target, .. }) = self.tracked.get(&position) {
            self.fair_queue.flight_began(tenant);
            self.loads.entry(*target).or_default().in_flight += 1;
        }
        self.attempts.start(position, now.mono.plus_ms(self.config.limits.attempt_timeout_ms))
    }

    fn leave_flight(&mut self, position: u64) {
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        match tracked.state {
            State::InFlight { .. } | State::Looking { .. } => {
                tracked.state = State::Waiting;
                self.fair_queue.flight_ended(&tracked.tenant);
                self.loads.entry(tracked.target).or_default().in_flight -= 1;
            }
            State::Waiting | State::Backoff { .. } | State::GivenUp(_) => {}
        }
    }

    fn back_off<I>(&mut self, now: Now, position: u64, failure: Failure, cx: &mut Cx<'_, I, Effect>) {
        if self.give_up_if_due(now, position, failure) {
            cx.mark(Mark::OutboxGaveUp);
            return;
        }
        let limits = self.config.limits;
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        let seed = self.config.seed ^ position;
        let pause = full_jitter_ms(tracked.attempt, limits.backoff_ms, limits.backoff_ms_max, seed);
        let until = now.mono.plus_ms(pause);
        tracked.state = State::Backoff { until };
        self.attempts.wake_at(position, until);
    }

    /// INV-OUT-2: the only place where a row is removed.
    pub(super) fn remove<I>(&mut self, position: u64, cx: &mut Cx<'_, I, Effect>) {
        let Some(tracked) = self.tracked.remove(&position) else { return };
        let Tracked { tenant, lane, target, .. } = tracked;
        cx.delete(Table::Outbox, &keys::outbox(&tenant, position));
        self.load(target).depth -= u64::from(!self.config.faults.has(InjectedFault::OutboxCountsRemoved));
        if let Some(queue) = self.lanes.get_mut(&lane) {
            queue.retain(|other| *other != position);
            match queue.front().copied() {
                Some(next) => self.on_lane_head(next),
                None => {
                    self.lanes.remove(&lane);
                }
            }
        }
        self.fair_queue.row_removed(&tenant);
    }
}

impl Entry {
    fn subject(&self) -> Option<&str> {
        match &self.body {
            Body::Command(_) => None,
            Body::Message { subject, .. } => Some(subject),
        }
    }

    /// The message or the events that the entry left in a stream, if any.
    fn stored(&self, end: &End) -> Option<Stored> {
        match (&self.body, end) {
            (Body::Message { stream, subject, .. }, End::Published { seq }) => {
                // Only the id counts: a lost or restored runner may have stored this message with another payload.
                let fingerprint = MessageFingerprint::of_id(subject);
                Some(Stored { stream: stream.stream(), seq: *seq, fingerprint })
            }
            (Body::Command(command), End::Accepted(accepted)) => {
                let Command { tenant, aggregate, id, command_id, .. } = command;
                let id = keys::event_message_id(tenant, aggregate, id, Some(command_id));
                let (stream, seq) = (PlatformStream::AggregateEvents, accepted.seq);
                Some(Stored { stream, seq, fingerprint: MessageFingerprint::of_id(&id) })
            }
            (Body::Command(_), End::Published { .. } | End::Refused(_))
            | (Body::Message { .. }, End::Accepted(_) | End::Refused(_)) => None,
        }
    }
}

enum Answer {
    End(End),
    NotDone,
    Unknown,
    Conflict,
    Looked(Outcome<Found, std::convert::Infallible>),
}
