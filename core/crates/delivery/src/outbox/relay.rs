//! Attempts: sending lane heads, and handling the responses.

use super::entry::{Body, Entry, Origin, Row, corrupt, message_headers};
use super::given_up::Failure;
use super::registry::{faults, marks};
use super::{
    CommandAccepted, CommandRefused, End, EntryStats, Found, Input, Outbox, Output, SendError, Settlement,
    State, Stored, SubjectEnd, TrackedEntry, keys, parse_key,
};
use cloudlysis_consumer::consumer::MessageFingerprint;
use cloudlysis_machine::backoff::full_jitter_ms;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys::event_message_id;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_manifest::program::contract::Refusal;
use std::convert::Infallible;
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
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Option<Settlement>, Halt> {
        let (token, response) = match input {
            Input::CommandResponded { token, outcome } => {
                self.denials.reset();
                (token, Response::of_command(outcome))
            }
            Input::CommandWithoutResponse { token, error } => {
                if error.is_denied {
                    self.denials.add(&error.detail);
                }
                (token, Response::Unknown(Some(error)))
            }
            Input::PublishResponded { token, outcome } => (token, Response::of_publish(outcome)),
            Input::MessageRead { token, outcome } => (token, Response::Looked(outcome)),
        };

        let Some(position) = self.live_position(token, cx)? else {
            cx.mark(marks::OUTBOX_STALE);
            return Ok(None);
        };
        self.on_response(now, position, response, cx)
    }

    /// The position of the entry that this token belongs to, if the attempt is still in flight.
    fn live_position<I>(&mut self, token: Token, cx: &Cx<'_, I, Output>) -> Result<Option<u64>, Halt> {
        if let Some(position) = self.attempts.finish(token) {
            return Ok(Some(position));
        }
        // Injected fault: a late response is taken for the response to another attempt that is in flight.
        if self.config.faults.has(faults::OUTBOX_ACCEPT_STALE) {
            let any = self.tracked.iter().find_map(|(position, tracked)| Some((*position, tracked.token()?)));
            if let Some((position, token)) = any
                && self.row(position, cx)?.is_some()
            {
                return Ok(self.attempts.finish(token));
            }
        }
        Ok(None)
    }

    fn row<'v, I>(&self, position: u64, cx: &Cx<'v, I, Output>) -> Result<Option<&'v [u8]>, Halt> {
        let Some(tracked) = self.tracked.get(&position) else { return Ok(None) };
        Ok(cx.txn().get(Table::Outbox, &keys::outbox(&tracked.tenant, position))?)
    }

    pub(super) fn tracked_row<I>(&self, position: u64, cx: &Cx<'_, I, Output>) -> Result<Row, Halt> {
        let row = self.row(position, cx)?;
        Row::decode(
            row.ok_or_else(|| corrupt(&format!("entry {position} is in memory, but not in the table")))?,
        )
    }

    /// Handles the response to an attempt: the entry ends, is retried later, or has its subject read after a conflict.
    fn on_response<I>(
        &mut self,
        now: Now,
        position: u64,
        response: Response,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Option<Settlement>, Halt> {
        self.leave_flight(position);
        let Row { entry, enqueued_at } = self.tracked_row(position, cx)?;
        let response = response.for_origin(&entry.origin);
        let failure = match &response {
            Response::NotDone => Failure::NotNow,
            Response::Unavailable(detail) => Failure::Unavailable(detail.clone()),
            Response::Failed(Refusal { code, message, .. }) => Failure::Command(format!("{code}: {message}")),
            Response::Unknown(Some(error)) => Failure::Error(error.clone()),
            Response::End(_) | Response::Unknown(None) | Response::Conflict | Response::Looked(_) => {
                Failure::NoResponse
            }
        };

        let end = match response {
            // While it is suspended, the response may come from another log than the one we know, so it proves nothing.
            Response::End(End::Accepted(_) | End::Published { .. })
            | Response::Conflict
            | Response::Looked(Outcome::Done(_))
                if self.is_suspended =>
            {
                cx.mark(marks::OUTBOX_HELD);
                None
            }
            // Injected fault: each `faults` check in this match mishandles its response on purpose.
            Response::End(End::Refused(_)) if self.config.faults.has(faults::OUTBOX_REFUSAL_IS_SUCCESS) => {
                Some(End::Accepted(CommandAccepted { seq: 0, version: 0, reply: None }))
            }
            Response::End(end) => Some(end),
            Response::Unknown(_) => {
                cx.mark(marks::OUTBOX_RETRY_UNKNOWN);
                let delete = self.config.faults.has(faults::OUTBOX_DELETE_ON_UNKNOWN);
                delete.then_some(End::Published { seq: 0 })
            }
            Response::NotDone => {
                cx.mark(marks::OUTBOX_RETRY_BUSY);
                None
            }
            Response::Failed(_) | Response::Unavailable(_) => None,
            Response::Conflict if self.config.faults.has(faults::OUTBOX_CONFLICT_IS_OWN) => {
                Some(End::Published { seq: 0 })
            }
            Response::Conflict => {
                if !self.config.faults.has(faults::OUTBOX_CONFLICT_IS_FOREIGN) {
                    self.read_subject(now, position, &entry, cx);
                    // The entry was out of flight for a moment: another one of its tenant may have become ready.
                    self.dispatch_ready(now, None, cx)?;
                    return Ok(None);
                }
                None
            }
            Response::Looked(outcome) => end_after_lookup(outcome, &entry, cx),
        };

        let Some(end) = end else {
            self.back_off(now, position, failure, Some(&entry), cx);
            self.fill(cx.txn())?;
            self.dispatch_ready(now, None, cx)?;
            return Ok(None);
        };

        let was_dead_letter = self.tracked.get(&position).is_some_and(|tracked| tracked.was_dead_letter);

        // The entry has ended. That leaves room in memory and in flight for others.
        self.remove(position, cx);
        self.fill(cx.txn())?;
        self.dispatch_ready(now, None, cx)?;

        let stored = entry.stored(&end);
        let took_ms = now.wall.as_ms().saturating_sub(enqueued_at.as_ms());
        let waited = EntryStats { target: entry.target(), took_ms };
        Ok(Some(Settlement {
            position,
            read: entry.read_target(),
            origin: entry.origin,
            end,
            stored,
            waited,
            was_dead_letter,
        }))
    }

    /// Handles what is due: entries whose pause is over can be sent again; attempts without a response count as unknown.
    pub(super) fn wake<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        while let Some(position) = self.attempts.pop_due(now.mono) {
            let Some(tracked) = self.tracked.get_mut(&position) else { continue };
            match tracked.state {
                State::Backoff { .. } => {
                    tracked.state = State::Waiting;
                    self.fair_queue.add_ready(&tracked.tenant, position, tracked.is_parked);
                }
                State::InFlight { token } | State::Looking { token } => {
                    cx.mark(marks::OUTBOX_RETRY_UNKNOWN);
                    self.attempts.finish(token);
                    self.leave_flight(position);
                    self.back_off(now, position, Failure::NoResponse, None, cx);
                }
                State::Waiting | State::AwaitingReceiver | State::GivenUp(_) => {}
            }
        }
    }

    /// Reads entries from disk while there is free space in memory, one tenant after the other.
    pub(super) fn fill(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        // First the tenants without an entry in memory: each gets one, even if the memory is full (INV-OUT-7).
        for tenant in self.fair_queue.untracked() {
            self.fill_from(&tenant, txn)?;
        }
        for tenant in self.fair_queue.to_load() {
            self.fill_from(&tenant, txn)?;
        }
        Ok(())
    }

    /// Reads entries of one tenant into memory, from its cursor on.
    fn fill_from(&mut self, tenant: &TenantId, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let free_space = self.fair_queue.free_space(tenant).min(FILL_MAX);
        if free_space == 0 {
            return Ok(());
        }
        let Some(share) = self.fair_queue.share(tenant) else { return Ok(()) };
        let cursor = share.cursor;

        let mut found = Vec::new();
        let prefix = format!("{}:", tenant.token());
        for row in Table::Outbox.rows(txn, prefix.as_bytes()).starting_at(&keys::outbox(tenant, cursor)) {
            let (key, row) = row?;
            let (_, position) = parse_key(&key)?;

            // An operator released the entries that are ahead: they are in memory already, or gone.
            if !share.ahead.contains(&position) {
                found.push((position, Row::decode(&row)?));
            }
            if found.len() == free_space {
                break;
            }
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
        let lane: Arc<str> = entry.lane().into();
        let queue = self.lanes.entry(Arc::clone(&lane)).or_default();
        let is_head = queue.is_empty() || self.config.faults.has(faults::OUTBOX_IGNORE_LANE);
        let is_parked =
            queue.front().and_then(|head| self.tracked.get(head)).is_some_and(|head| head.is_parked);
        queue.push_back(position);

        let tenant = entry.tenant().clone();
        let target = entry.target();
        let tracked = TrackedEntry {
            tenant,
            lane,
            target,
            is_local: entry.is_local(),
            enqueued_at,
            attempt: 0,
            failing_since: None,
            last_failure: None,
            was_dead_letter: false,
            is_parked,
            probes: None,
            state: State::Waiting,
        };
        if is_parked {
            self.fair_queue.count_parked(&tracked.tenant, true);
        }
        self.tracked.insert(position, tracked);
        if is_head {
            self.on_lane_head(position);
        }
    }

    /// Sends ready entries while there is free space in flight. `fresh` is an entry that was staged in this step, with its
    /// position: its row cannot be read yet.
    pub(super) fn dispatch_ready<I>(
        &mut self,
        now: Now,
        fresh: Option<(u64, &Entry)>,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        if let Some((position, entry)) = fresh
            && !self.fair_queue.is_ready(entry.tenant(), position)
        {
            cx.mark(marks::OUTBOX_LANE_BLOCKED);
        }

        // Injected fault: one entry more than the limit is sent.
        let extra = usize::from(self.config.faults.has(faults::OUTBOX_ONE_TOO_MANY));
        while !self.is_suspended && self.attempts.in_flight() < self.config.limits.in_flight_max + extra {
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

    /// Starts an attempt: submits the command, or publishes the message.
    fn dispatch<I>(&mut self, now: Now, position: u64, entry: &Entry, cx: &mut Cx<'_, I, Output>) {
        let token = self.enter_flight(now, position);
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        tracked.attempt += 1;
        tracked.state = State::InFlight { token };

        let output = match &entry.body {
            Body::Command(command) => Output::Submit { token, command: command.clone() },
            Body::Message { stream, subject, tenant, context, payload, is_local: _ } => {
                let stream = stream.stream();
                // Injected fault: the first two branches give each attempt its own message id.
                let message_headers = if self.config.faults.has(faults::OUTBOX_FRESH_ID_PER_ATTEMPT) {
                    let mut out = context.headers(tenant);
                    out.append(
                        headers::NATS_MSG_ID,
                        &format!("{subject}#{}.{}", token.incarnation, token.seq),
                    );
                    out
                } else if self.config.faults.has(faults::OUTBOX_ID_NAMES_ATTEMPT) {
                    message_headers(tenant, context, stream, &format!("{subject}#{}", tracked.attempt))
                } else {
                    message_headers(tenant, context, stream, subject)
                };
                Output::Publish {
                    token,
                    stream,
                    subject: subject.clone(),
                    headers: message_headers,
                    payload: payload.clone(),
                }
            }
        };
        cx.emit(output);
    }

    /// After a conflict: reads the message on the subject of the entry, for it may be its own (INV-OUT-6).
    fn read_subject<I>(&mut self, now: Now, position: u64, entry: &Entry, cx: &mut Cx<'_, I, Output>) {
        let Body::Message { stream, subject, .. } = &entry.body else { return };
        let token = self.enter_flight(now, position);
        if let Some(tracked) = self.tracked.get_mut(&position) {
            tracked.state = State::Looking { token };
        }
        let place = if self.config.faults.has(faults::OUTBOX_LOOKS_AT_LAST) {
            SubjectEnd::Last
        } else {
            SubjectEnd::First
        };
        cx.emit(Output::ReadMessage { token, stream: stream.stream(), subject: subject.clone(), place });
    }

    fn enter_flight(&mut self, now: Now, position: u64) -> Token {
        if let Some(TrackedEntry { tenant, target, is_parked, .. }) = self.tracked.get(&position) {
            self.fair_queue.flight_began(tenant, *is_parked);
            self.loads.entry(*target).or_default().in_flight += 1;
        }
        self.attempts.start(position, now.mono.plus_ms(self.config.limits.attempt_timeout_ms))
    }

    fn leave_flight(&mut self, position: u64) {
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        match tracked.state {
            State::InFlight { .. } | State::Looking { .. } => {
                tracked.state = State::Waiting;
                self.fair_queue.flight_ended(&tracked.tenant, tracked.is_parked);
                self.loads.entry(tracked.target).or_default().in_flight -= 1;
            }
            State::Waiting | State::Backoff { .. } | State::AwaitingReceiver | State::GivenUp(_) => {}
        }
    }

    /// After a failed attempt: waits before the next one, or gives the entry up.
    fn back_off<I>(
        &mut self,
        now: Now,
        position: u64,
        failure: Failure,
        entry: Option<&Entry>,
        cx: &mut Cx<'_, I, Output>,
    ) {
        if self.give_up_if_due(now, position, failure.clone()) {
            cx.mark(marks::OUTBOX_GAVE_UP);
            return;
        }
        let unavailable = entry.filter(|_| matches!(failure, Failure::Unavailable(_)));
        let is_behind_probe = unavailable.is_some_and(|entry| self.await_receiver(position, entry));
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        tracked.last_failure = Some(Box::new(failure));
        if is_behind_probe {
            return cx.mark(marks::OUTBOX_AWAITS_RECEIVER);
        }

        let limits = self.config.limits;
        let seed = self.config.seed ^ position;
        let pause = full_jitter_ms(tracked.attempt, limits.backoff_ms, limits.backoff_ms_max, seed);
        let until = now.mono.plus_ms(pause);
        tracked.state = State::Backoff { until };
        self.attempts.wake_at(position, until);
    }

    /// INV-OUT-2: the only place where a row is removed.
    pub(super) fn remove<I>(&mut self, position: u64, cx: &mut Cx<'_, I, Output>) {
        let Some(tracked) = self.tracked.remove(&position) else { return };
        self.end_wait(&tracked);
        let TrackedEntry { tenant, lane, target, .. } = tracked;
        cx.delete(Table::Outbox, &keys::outbox(&tenant, position));
        self.load_of(target).depth -= u64::from(!self.config.faults.has(faults::OUTBOX_COUNTS_REMOVED));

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
            (Body::Command(command), End::Accepted(accepted)) if command.read.is_none() => {
                let Command { tenant, aggregate, id, command_id, .. } = command;
                let id = event_message_id(tenant, aggregate, id, Some(command_id));
                let fingerprint = MessageFingerprint::of_id(&id);
                Some(Stored { stream: PlatformStream::AggregateEvents, seq: accepted.seq, fingerprint })
            }
            (Body::Command(_), End::Accepted(_) | End::Published { .. } | End::Refused(_))
            | (Body::Message { .. }, End::Accepted(_) | End::Refused(_)) => None,
        }
    }
}

/// The response to an attempt, whether it was a command, a publish or a read.
enum Response {
    End(End),
    /// It was refused for now.
    NotDone,
    /// Its receiver cannot be used now, for this reason.
    Unavailable(String),
    /// The command failed: the application has an error.
    Failed(Refusal),
    /// With the reason, if that is known.
    Unknown(Option<SendError>),
    /// The subject already has a message.
    Conflict,
    /// The result of reading that message.
    Looked(Outcome<Found, Infallible>),
}

const TOO_LARGE: &str = "too_large";

impl Response {
    /// No saga is told if a result or a signal is refused. So one that is too large for the broker becomes a dead letter.
    fn for_origin(self, origin: &Origin) -> Self {
        if let (Self::End(End::Refused(refusal)), Origin::EffectResult { .. } | Origin::Signal { .. }) =
            (&self, origin)
            && refusal.code == TOO_LARGE
        {
            return Self::Failed(refusal.clone());
        }
        self
    }

    fn of_command(outcome: Outcome<CommandAccepted, CommandRefused>) -> Self {
        match outcome {
            Outcome::Done(accepted) => Self::End(End::Accepted(accepted)),
            Outcome::Refused(CommandRefused::Refusal(refusal)) => Self::End(End::Refused(refusal)),
            Outcome::Refused(CommandRefused::Busy) => Self::NotDone,
            Outcome::Refused(CommandRefused::Unavailable(detail)) => Self::Unavailable(detail),
            Outcome::Refused(CommandRefused::Failed(failure)) => Self::Failed(failure),
            Outcome::Unknown => Self::Unknown(None),
        }
    }

    fn of_publish(outcome: Outcome<Published, PublishRefused>) -> Self {
        match outcome {
            Outcome::Done(published) => Self::End(End::Published { seq: published.seq }),
            Outcome::Refused(PublishRefused::Conflict) => Self::Conflict,
            Outcome::Refused(PublishRefused::Full | PublishRefused::Misconfigured { .. }) => Self::NotDone,
            Outcome::Refused(PublishRefused::TooLarge) => {
                let refusal = Refusal::new(TOO_LARGE, "the message is larger than the broker allows");
                Self::End(End::Refused(refusal))
            }
            Outcome::Unknown => Self::Unknown(None),
        }
    }
}

/// How an entry ends, by the message that was found under its subject after a conflict; `None` if it must be sent again.
fn end_after_lookup<I>(
    outcome: Outcome<Found, Infallible>,
    entry: &Entry,
    cx: &mut Cx<'_, I, Output>,
) -> Option<End> {
    match outcome {
        Outcome::Done(Found::Message { seq, msg_id }) if msg_id.as_deref() == entry.subject() => {
            cx.mark(marks::OUTBOX_FOUND_OWN);
            Some(End::Published { seq })
        }
        Outcome::Done(Found::Message { seq, .. }) => {
            cx.mark(marks::OUTBOX_FOREIGN);
            let detail = format!("sequence {seq} already holds another message under this id");
            Some(End::Refused(Refusal::new("subject_taken", detail)))
        }
        Outcome::Done(Found::Nothing) => None,
        Outcome::Unknown => {
            cx.mark(marks::OUTBOX_RETRY_UNKNOWN);
            None
        }
        Outcome::Refused(never) => match never {},
    }
}
