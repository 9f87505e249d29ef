//! Scheduled messages: when a schedule is due, a message is stored on its target subject.
//!
//! ```text
//!  published with Nats-Schedule ─► checked ─► stored, replaces its subject ─► due ─► message on Nats-Schedule-Target
//!        ▲                                                       │                     │
//!        │ published again, or another message on its subject    │ repeated: due again │ once: purged
//!        └──────────── the previous one is no schedule any more ◄┘─────────────────────┘
//! ```
//!
//! The stored message has the body and the headers of the schedule, or of the last message on `Nats-Schedule-Source`.
//! Headers that are instructions for the server are removed. `Nats-Scheduler` is the subject of the schedule, and
//! `Nats-Schedule-Next` is the time when it is due next.
//!
//! | data | how long it lasts |
//! |---|---|
//! | which messages are schedules | rebuilt from their headers on recovery |
//! | the next time of a repeated schedule, and that a message is no schedule any more | durable with the turn that changed it |
//!
//! If the message does not fit into the limits, it is retried after [`RETRY_MS`]. A schedule takes about 150 bytes of
//! memory and its subject.

use super::admit::{check_capacity, check_memory, check_rollup, check_sizes, check_ttl};
use super::api::{ApiError, StreamConfig};
use super::consumer::Purge;
use super::directives::{Directives, ROLLUP, SCHEDULE, SCHEDULE_NEXT, SCHEDULE_ZONE, SCHEDULER, TTL};
use super::error::error;
use super::expiry::parse_ttl;
use super::publish::{Arrival, Publish};
use super::schedule::{Invalid, Schedule};
use super::stream::Stream;
use super::{Input, JetStream, Output, StoredMessage, Timer, keep};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::headers::NATS_MSG_ID;
use cloudlysis_machine::wire::subject::{Filter, Subject};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The shortest time between storing a schedule and its first message.
const DELAY_MS: u64 = 250;
const RETRY_MS: u64 = 1_000;
/// The value of `Nats-Schedule-Next` if the schedule is not due again.
const PURGE: &str = "purge";

/// An entry in the index of schedules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScheduleEntry {
    /// The sequence of the schedule.
    pub seq: u64,
    pub due: Wall,
}

/// The schedules of a stream.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Schedules {
    by_subject: BTreeMap<Arc<str>, ScheduleEntry>,
    by_due: BTreeSet<(Wall, u64, Arc<str>)>,
}

impl Schedules {
    fn insert(&mut self, subject: &Arc<str>, scheduled: ScheduleEntry) {
        self.remove(subject);
        self.by_due.insert((scheduled.due, scheduled.seq, subject.clone()));
        self.by_subject.insert(subject.clone(), scheduled);
    }

    fn remove(&mut self, subject: &str) -> Option<ScheduleEntry> {
        let (subject, scheduled) = self.by_subject.remove_entry(subject)?;
        self.by_due.remove(&(scheduled.due, scheduled.seq, subject));
        Some(scheduled)
    }

    /// Removes a schedule whose message was removed.
    pub(super) fn remove_message(&mut self, subject: &str, seq: u64) {
        if self.by_subject.get(subject).is_some_and(|schedule| schedule.seq == seq) {
            self.remove(subject);
        }
    }

    /// Sets the time from the row of a schedule. With [`NEVER`], the message is no schedule any more.
    pub(super) fn set_due(&mut self, subject: &Arc<str>, seq: u64, due: Wall) {
        if self.by_subject.get(subject).is_none_or(|schedule| schedule.seq != seq) {
            return;
        }
        self.remove(subject);
        if due < NEVER {
            self.insert(subject, ScheduleEntry { seq, due });
        }
    }

    fn first_due(&self) -> Option<Wall> {
        self.by_due.first().map(|(due, ..)| *due)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, ScheduleEntry)> {
        self.by_subject.iter().map(|(subject, schedule)| (subject, *schedule))
    }

    /// Indexes a stored message if it is a schedule. Returns whether it is.
    pub(super) fn index_message(
        &mut self,
        subject: &Arc<str>,
        seq: u64,
        headers: &HeaderBlock,
        stored_at: Wall,
    ) -> bool {
        let pattern = headers.text(SCHEDULE);
        if pattern.is_none() {
            return false;
        }

        let zone = headers.text(SCHEDULE_ZONE);
        let schedule = Schedule::parse(pattern, zone, stored_at).ok().flatten();
        let Some(first) = schedule.and_then(|schedule| schedule.first(stored_at)) else { return false };

        let due = first.max(Wall::from_ms(stored_at.as_ms().saturating_add(DELAY_MS)));
        self.insert(subject, ScheduleEntry { seq, due });
        true
    }
}

/// The time of a message that is no schedule any more.
pub(super) const NEVER: Wall = Wall::from_ms(u64::MAX);

/// What the schedule headers of a message ask for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ScheduleRequest {
    /// The message is a schedule: it replaces the messages on its subject.
    pub(super) is_schedule: bool,
    /// The subject of a schedule that ends.
    pub(super) cancels: Option<String>,
}

impl ScheduleRequest {
    /// Adds the rollup header, because a schedule replaces the messages on its subject.
    pub(super) fn add_rollup_header(&self, publish: &mut Publish) {
        if self.is_schedule && publish.headers.text(ROLLUP).is_none_or(str::is_empty) {
            publish.headers.append(ROLLUP, "sub");
        }
    }
}

fn refused(err_code: u32, what: &str) -> ApiError {
    error(400, err_code, format!("message schedules {what}"))
}

fn disabled() -> ApiError {
    refused(10_188, "is disabled")
}

/// Checks the schedule headers of a message.
pub(super) fn check(
    txn: &dyn ReadTxn,
    stream: &Stream,
    subject: &str,
    directives: &Directives<'_>,
    now: Wall,
) -> Result<ScheduleRequest, ApiError> {
    let config = &stream.config;
    let schedule =
        Schedule::parse(directives.schedule, directives.schedule_zone, now).map_err(|why| match why {
            _ if !config.allow_msg_schedules => disabled(),
            Invalid::Zone => refused(10_223, "time zone is invalid"),
            Invalid::Pattern => refused(10_189, "pattern is invalid"),
        })?;

    if schedule.is_some() {
        check_schedule(stream, subject, directives)?;
    }
    let cancels = check_scheduler(txn, stream, subject, directives)?;
    Ok(ScheduleRequest { is_schedule: schedule.is_some(), cancels })
}

/// Checks the headers that say what a schedule publishes, and where.
fn check_schedule(stream: &Stream, subject: &str, directives: &Directives<'_>) -> Result<(), ApiError> {
    let config: &StreamConfig = &stream.config;
    if !config.allow_msg_schedules {
        return Err(disabled());
    }
    if directives.schedule_ttl.is_some_and(|ttl| parse_ttl(ttl).is_none()) {
        return Err(refused(10_191, "invalid per-message TTL"));
    }
    if directives.schedule_ttl.is_some() && !config.allow_msg_ttl {
        return Err(error(400, 10_166, "per-message TTL is disabled"));
    }

    let invalid_rollup = || refused(10_192, "invalid rollup");
    if directives.schedule_rollup.is_some_and(|rollup| rollup != "sub") {
        return Err(invalid_rollup());
    }

    let is_allowed = |other: &str| {
        let is_captured = || stream.rules.subjects.iter().any(|filter| filter.matches(other));
        Subject::parse(other).is_ok() && other != subject && is_captured()
    };
    let target = directives.schedule_target.filter(|target| is_allowed(target));
    let Some(target) = target else { return Err(refused(10_190, "target is invalid")) };
    if directives.schedule_source.is_some_and(|source| !is_allowed(source) || source == target) {
        return Err(refused(10_203, "source is invalid"));
    }

    if directives.rollup.is_some_and(|rollup| !rollup.eq_ignore_ascii_case("sub")) {
        return Err(invalid_rollup());
    }
    Ok(())
}

/// Checks the headers with which a message cancels a schedule. Returns the subject of that schedule.
fn check_scheduler(
    txn: &dyn ReadTxn,
    stream: &Stream,
    subject: &str,
    directives: &Directives<'_>,
) -> Result<Option<String>, ApiError> {
    let invalid = || Err(refused(10_212, "invalid scheduler"));
    let scheduler = match (directives.schedule_next, directives.scheduler) {
        (None, None) => return Ok(None),
        (Some(PURGE), Some(scheduler)) if scheduler != subject && Subject::parse(scheduler).is_ok() => {
            scheduler
        }
        (None | Some(_), None | Some(_)) => return invalid(),
    };

    if !stream.config.allow_msg_schedules {
        return Err(disabled());
    }
    let has_messages = stream.log.last_on(txn, scheduler).is_some();
    if has_messages && !stream.schedules.by_subject.contains_key(scheduler) {
        return invalid();
    }
    Ok(Some(scheduler.to_owned()))
}

/// The headers of the message that a schedule creates.
fn headers_of(
    mut headers: HeaderBlock,
    scheduler: &str,
    next: &str,
    directives: &Directives<'_>,
) -> HeaderBlock {
    for name in [SCHEDULE, SCHEDULER, NATS_MSG_ID, TTL, ROLLUP] {
        headers.remove(name);
    }
    headers.remove_prefixed("Nats-Schedule-");
    headers.remove_prefixed("Nats-Expected-");
    let mut added = vec![(SCHEDULER, scheduler), (SCHEDULE_NEXT, next)];
    added.extend(directives.schedule_ttl.map(|ttl| (TTL, ttl)));
    added.extend(directives.schedule_rollup.map(|rollup| (ROLLUP, rollup)));
    headers.append_all(&added);
    headers
}

impl Stream {
    /// Indexes a stored message if it is a schedule. If not, it ends the schedule that was on its subject.
    pub(super) fn index_schedule(&mut self, message: &StoredMessage, cx: &mut Cx<'_, Input, Output>) {
        let StoredMessage { seq, subject, headers, stored_at, .. } = message;
        let previous = self.schedules.by_subject.get(subject).copied();
        if self.schedules.index_message(subject, *seq, headers, *stored_at) {
            return;
        }
        if let Some(previous) = previous {
            self.schedules.remove(subject);
            self.store_due(previous.seq, NEVER, cx);
        }
    }

    pub(super) fn next_schedule(&self) -> Option<(Wall, Timer)> {
        if !self.config.allow_msg_schedules || self.is_closed {
            return None;
        }
        self.schedules.first_due().map(|due| (due, Timer::Schedule))
    }
}

impl JetStream {
    /// Stores the messages of schedules that are due, up to a limit. If there are more, the alarm stays due.
    pub(super) fn fire_schedules(
        &mut self,
        now: Now,
        name: &Arc<str>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let max = self.limits.expiries_per_step_max;
        let Some(stream) = self.streams.get(name).filter(|stream| stream.next_schedule().is_some()) else {
            return Ok(());
        };

        let due = stream.schedules.by_due.iter().take_while(|(due, ..)| *due <= now.wall).take(max);
        let mut due: Vec<(u64, Arc<str>)> = due.map(|(_, seq, subject)| (*seq, subject.clone())).collect();
        due.sort_unstable();

        // Messages that are stored in this step cannot be read in it.
        let readable = stream.log.last_seq();
        for (seq, subject) in due {
            self.fire(now, name, &subject, seq, readable, cx)?;
        }
        Ok(())
    }

    /// Stores the message of one due schedule, and sets its next time. Sequences up to `readable` can be read in this step.
    fn fire(
        &mut self,
        now: Now,
        name: &Arc<str>,
        subject: &Arc<str>,
        seq: u64,
        readable: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let stream = &self.streams[name];

        // An earlier schedule of this step may have replaced or removed this one.
        let Some(scheduled) =
            stream.schedules.by_subject.get(subject).filter(|scheduled| scheduled.seq == seq)
        else {
            return Ok(());
        };
        let scheduled = *scheduled;

        let message = keep::read_message(&stream.config, &stream.bodies, cx.txn(), seq)?;
        let headers = message.headers.clone();
        let directives = Directives::of(&headers);
        let schedule =
            Schedule::parse(directives.schedule, directives.schedule_zone, message.stored_at).ok().flatten();
        let (Some(schedule), Some(target)) = (schedule, directives.schedule_target) else {
            // The schedule comes from a restored archive and was never checked.
            self.end_schedule(name, subject, seq, cx);
            return Ok(());
        };

        let source = directives.schedule_source.and_then(|source| stream.log.last_on(cx.txn(), source));
        let template = match source {
            // The source was stored in this step. The schedule stays due, and fires in the next turn.
            Some(source) if source > readable => return Ok(()),
            Some(source) => keep::read_message(&stream.config, &stream.bodies, cx.txn(), source)?,
            None => message,
        };

        let next = schedule.next_after(scheduled.due, now.wall);
        let next_text = next.map_or_else(|| PURGE.to_owned(), |next| schedule.format_time(next));
        let publish = Publish {
            subject: stream.rules.transformed(target).unwrap_or_else(|| target.to_owned()),
            reply: None,
            headers: headers_of(template.headers, subject, &next_text, &directives),
            payload: template.payload,
        };

        if self.store_scheduled(now, name, publish, cx).is_err() {
            let later = Wall::from_ms(now.wall.as_ms().saturating_add(RETRY_MS));
            self.set_schedule(name, subject, seq, later, cx);
            return Ok(());
        }

        match next {
            Some(next) => self.set_schedule(name, subject, seq, next, cx),
            None => self.cancel_schedule(now, name, subject, cx),
        }
        Ok(())
    }

    /// Stores the message of a schedule.
    fn store_scheduled(
        &mut self,
        now: Now,
        name: &Arc<str>,
        publish: Publish,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), ApiError> {
        let stream = &self.streams[name];
        let headers = publish.headers.clone();
        let directives = Directives::of(&headers);
        check_sizes(&stream.config, &publish, &self.limits)?;
        let ttl = check_ttl(&stream.config, &directives)?;
        let rollup = check_rollup(&stream.config, &directives)?;

        if !stream.is_wanted(&publish.subject) {
            self.skip(now, name, &publish, None, rollup, cx);
            return Ok(());
        }

        check_memory(stream, &directives, &self.limits)?;
        self.check_space(stream, std::slice::from_ref(&publish))?;
        check_capacity(cx.txn(), stream, &publish, rollup, &super::admit::StagedMessages::default())?;
        let seq = self.store(name, Arrival::published(publish, &directives, ttl, now), cx);
        self.remove_displaced(now, name, rollup, seq, cx);
        Ok(())
    }

    /// Sets when a schedule is due next, in the index and in the table.
    fn set_schedule(
        &mut self,
        name: &Arc<str>,
        subject: &Arc<str>,
        seq: u64,
        due: Wall,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        // The schedule may have been removed by its own message or by a limit.
        if stream.schedules.by_subject.get(subject).is_some_and(|schedule| schedule.seq == seq) {
            stream.schedules.set_due(subject, seq, due);
            stream.store_due(seq, due, cx);
        }
    }

    fn end_schedule(
        &mut self,
        name: &Arc<str>,
        subject: &Arc<str>,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        self.set_schedule(name, subject, seq, NEVER, cx);
    }

    /// Ends a schedule, if the stored message asks for it.
    pub(super) fn cancel_requested_schedule(
        &mut self,
        now: Now,
        name: &Arc<str>,
        request: &ScheduleRequest,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if let Some(subject) = &request.cancels {
            self.cancel_schedule(now, name, subject, cx);
        }
    }

    /// Purges a schedule.
    fn cancel_schedule(&mut self, now: Now, name: &Arc<str>, subject: &str, cx: &mut Cx<'_, Input, Output>) {
        let Some(stream) = self.streams.get(name) else { return };
        let seqs: Vec<u64> = stream.log.on_subject(cx.txn(), subject).iter().collect();
        self.purge_messages(now, name, &seqs, cx);
        let filter = Filter::parse(subject).ok();
        self.skip_purged(
            now,
            name,
            &Purge { seqs: &seqs, filter: filter.as_ref(), needs_advisory: true },
            cx,
        );
    }
}
