//! Mirrors and sources: copies messages from other streams of this server, and remembers the position in each of them.
//!
//! ```text
//!  origin: a message is stored ─► the copying streams are marked ─► CopiesDue (a step of its own, limited) ─► store
//! ```
//!
//! | | mirror | source |
//! |---|---|---|
//! | sequence and time of a copy | those of the original message | the next sequence, the current time |
//! | headers | unchanged | without `Nats-Expected-…` headers, with `Nats-Stream-Source` |
//! | position | its own last sequence | in the header of the last copy; in the stream's row if that copy was removed |
//!
//! So after a restart no message is copied twice or skipped. A position belongs to one origin: if the origin is deleted
//! and created again, it is copied from its beginning. A copy that does not fit into the limits waits until there is
//! free space. [`selection`] decides which messages are copied. Origins in other accounts are in [`external`].

pub(super) mod external;
mod refusal;
mod selection;

use super::admit::{Rollup, StagedMessages, check_capacity, check_rollup};
use super::api::{ApiError, StreamSource, StreamSourceInfo};
use super::directives::{Directives, STREAM_SOURCE};
use super::error::stream_not_found;
use super::expiry::Expiry;
use super::log::{Filters, Log};
use super::publish::{Arrival, Publish};
use super::stream::Stream;
use super::transform::Transform;
use super::{Input, JetStream, Output, StoredMessage, keep, nuid, record};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::subject::Filter;
use selection::{Progress, Selection};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Separates several filters in the header.
const SEPARATOR: &str = "\x0c";

/// The position in a source.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// The identity of the origin. It differs between streams that had the same name one after the other.
    pub origin: String,
    /// The last message of the origin that was copied or skipped.
    pub seq: u64,
    /// The last sequence of the copying stream at that time.
    pub at: u64,
}

/// The sequence up to which an origin has no more matching messages.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
struct Scanned {
    /// The creation time of the origin, or of its consumer. The scan does not count for another one with that name.
    created_ns: u64,
    to_seq: u64,
}

/// An origin of a stream, as a mirror or a source.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Upstream {
    source: StreamSource,
    is_mirror: bool,
    /// Identifies the source in the headers of its copies: the name of the origin, the filters and the destinations.
    key: String,
    /// Parsed from the source configuration.
    filters: Filters,
    transforms: Vec<Transform>,
    /// For sources only. Rebuilt from the copies and the stream's row.
    pub(super) position: Position,
    /// Not durable.
    scanned: Scanned,
    /// When messages were last copied, or looked for. Not durable.
    last_active: Option<Mono>,
    /// For an origin in another account. Not durable.
    remote: external::Remote,
    /// Why the next copy is refused. Not durable.
    refusal: Option<ApiError>,
}

/// The origins in a configuration, without positions.
pub(super) fn upstreams(
    mirror: Option<&StreamSource>,
    sources: &[StreamSource],
) -> Result<Vec<Upstream>, String> {
    let mirror = mirror.map(|mirror| Upstream::new(mirror, true));
    mirror.into_iter().chain(sources.iter().map(|source| Upstream::new(source, false))).collect()
}

impl Upstream {
    fn new(source: &StreamSource, is_mirror: bool) -> Result<Self, String> {
        let all = |subject: &str| if subject.is_empty() { ">".to_owned() } else { subject.to_owned() };
        let mut sources = vec![all(&source.filter_subject)];
        let mut destinations = vec![">".to_owned()];
        if !source.subject_transforms.is_empty() {
            sources = source.subject_transforms.iter().map(|transform| all(&transform.src)).collect();
            destinations = source.subject_transforms.iter().map(|transform| all(&transform.dest)).collect();
        }

        let parsed = sources.iter().filter(|subject| *subject != ">").map(|subject| Filter::parse(subject));
        let parsed = parsed.collect::<Result<Vec<_>, _>>().map_err(|why| why.to_string())?;
        // If one filter matches everything, the others are not needed.
        let filters = if parsed.len() == sources.len() { Filters::new(parsed) } else { Filters::default() };
        let transforms = source
            .subject_transforms
            .iter()
            .map(|transform| Transform::parse(&transform.src, &transform.dest));

        let mut name = source.name.clone();
        if let Some(external) = &source.external {
            name = format!("{name}:{}", nuid::hash_of(&external.api));
        }
        if let Some(consumer) = &source.consumer {
            name = format!("{name}:C={}", nuid::hash_of(&consumer.name));
        }

        Ok(Self {
            key: format!("{name} {} {}", sources.join(SEPARATOR), destinations.join(SEPARATOR)),
            source: source.clone(),
            is_mirror,
            filters,
            transforms: transforms.collect::<Result<_, _>>()?,
            position: Position::default(),
            scanned: Scanned::default(),
            last_active: None,
            remote: external::Remote::default(),
            refusal: None,
        })
    }

    /// The value of the `Nats-Stream-Source` header of a copy.
    fn header(&self, identity: &str, message: &StoredMessage) -> String {
        let (name, rest) = self.key.split_once(' ').unwrap_or((&self.key, ""));
        format!("{name} {} {rest} {} {identity}", message.seq, message.subject)
    }

    /// The next sequence to copy from an origin.
    fn next(&self, log: &Log, selection: Selection<'_>) -> u64 {
        let origin = selection.origin;
        let is_same = self.scanned.created_ns == selection.end().created_ns;
        let scanned_to = if is_same { self.scanned.to_seq } else { 0 };
        let has_position = !self.is_mirror && self.position.origin == origin.identity();
        let copied = if self.is_mirror { log.last_seq() } else { self.position.seq };
        if has_position || (self.is_mirror && copied > 0) {
            return copied.max(scanned_to) + 1;
        }

        // Nothing was copied from this origin yet, so the configured start counts.
        let from_time = || {
            let start = Wall::not_before(self.source.opt_start_time.as_ref()?)?;
            Some(origin.log.first_since(start).unwrap_or(origin.log.last_seq() + 1))
        };
        let start = if self.source.opt_start_seq > 0 { Some(self.source.opt_start_seq) } else { from_time() };
        start.unwrap_or(1).max(scanned_to + 1)
    }

    fn rewritten(&self, subject: &str) -> String {
        let rewritten = self.transforms.iter().find_map(|transform| transform.apply(subject));
        rewritten.map_or_else(|| subject.to_owned(), std::borrow::Cow::into_owned)
    }

    /// Describes this mirror or source. `log` belongs to the copying stream; `origin` is `None` if it does not exist.
    /// `active_ns` is -1 if the time of the last activity is not known.
    fn info(&self, log: &Log, origin: Option<&Stream>, now: Option<Now>) -> StreamSourceInfo {
        let elapsed = self.last_active.zip(now).map(|(at, now)| now.mono.as_ns().saturating_sub(at.as_ns()));
        let (lag, error) = match origin.ok_or_else(stream_not_found).and_then(|origin| self.select(origin)) {
            _ if self.source.external.is_some() => (self.remote.lag, self.remote.error.clone()),
            Ok(selection) => (selection.lag(self.next(log, selection)), None),
            Err(error) => (0, Some(error)),
        };
        StreamSourceInfo {
            name: self.source.name.clone(),
            external: self.source.external.clone(),
            lag,
            seq: self.position.seq,
            active_ns: elapsed.map_or(-1, |ns| i64::try_from(ns).unwrap_or(i64::MAX)),
            error: error.or_else(|| self.refusal.clone()),
            filter_subject: self.source.filter_subject.clone(),
            subject_transforms: self.source.subject_transforms.clone(),
        }
    }
}

/// Parses the `Nats-Stream-Source` header of a copy: the key of its source, and the position after this copy.
pub(super) fn parse_header(value: &str, at: u64) -> Option<(String, Position)> {
    let mut fields = value.split(' ');
    let name = fields.next()?;
    let seq = fields.next()?;
    let sources = fields.next()?;
    let destinations = fields.next()?;
    let _subject = fields.next()?;
    let origin = fields.next()?;
    let position = Position { origin: origin.to_owned(), seq: seq.parse().ok()?, at };
    Some((format!("{name} {sources} {destinations}"), position))
}

impl Stream {
    /// A text that differs between streams that had the same name one after the other.
    pub(super) fn identity(&self) -> String {
        const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
        let mut remaining = self.created_ns;
        let digits = (0..8).map(|_| {
            let digit = usize::try_from(remaining % 62).unwrap_or(0);
            remaining /= 62;
            char::from(DIGITS[digit])
        });
        digits.collect()
    }

    /// Takes positions that are further than the known ones.
    pub(super) fn advance_positions(&mut self, positions: &BTreeMap<String, Position>) {
        for upstream in &mut self.upstreams {
            if let Some(position) = positions.get(&upstream.key)
                && (upstream.position.at, upstream.position.seq) < (position.at, position.seq)
            {
                upstream.position = position.clone();
            }
        }
    }

    /// The positions of all sources from which something was copied.
    pub(super) fn positions(&self) -> BTreeMap<String, Position> {
        let started = self.upstreams.iter().filter(|upstream| upstream.position.seq > 0);
        started.map(|upstream| (upstream.key.clone(), upstream.position.clone())).collect_tree()
    }

    /// Moves the positions back after the end of the log was lost. The lost copies are made again.
    pub(super) fn rewind_copies(&mut self, last_seq: u64, txn: &dyn ReadTxn) -> Result<(), Halt> {
        if self.upstreams.is_empty() {
            return Ok(());
        }
        for upstream in &mut self.upstreams {
            upstream.scanned = Scanned::default();
            if upstream.position.at > last_seq {
                upstream.position = Position::default();
            }
        }

        // The headers of the remaining copies have the earlier positions.
        let mut copies = BTreeMap::new();
        if self.is_durable() {
            record::scan_rows(txn, &self.config.name, 0, &mut |row| {
                if row.seq > last_seq {
                    return ControlFlow::Break(());
                }
                record_position(&mut copies, &row.header_block(), row.seq);
                ControlFlow::Continue(())
            })?;
        }
        self.bodies.values().for_each(|message| record_position(&mut copies, &message.headers, message.seq));
        self.advance_positions(&copies);
        Ok(())
    }

    /// Whether a position is only in the stream's row, because its copy was removed.
    pub(super) fn has_lost_copies(&self) -> bool {
        self.upstreams
            .iter()
            .any(|upstream| upstream.position.seq > 0 && !self.log.contains(upstream.position.at))
    }
}

/// The result of copying a message.
enum CopyOutcome {
    Stored {
        rollup: Option<Rollup>,
    },
    /// The copy is not stored, because no consumer is interested or because it is a duplicate.
    Dropped,
    NoCapacity,
}

impl JetStream {
    /// Finds out which streams copy from which, and marks all copying streams as due.
    pub(super) fn rebuild_downstreams(&mut self) {
        self.downstreams.clear();
        self.have_origins_changed = true;
        for (name, stream) in &self.streams {
            for upstream in stream.upstreams.iter().filter(|upstream| upstream.source.external.is_none()) {
                self.downstreams
                    .entry(upstream.source.name.as_str().into())
                    .or_default()
                    .insert(name.clone());
                self.copies_due.insert(name.clone());
            }
        }
    }

    /// Marks the streams that copy from this one as due.
    pub(super) fn mark_copies_due(&mut self, origin: &str) {
        if let Some(downstreams) = self.downstreams.get(origin) {
            self.copies_due.extend(downstreams.iter().cloned());
        }
    }

    /// The state of a stream's mirror and sources, for the API.
    pub(super) fn source_infos(&self, stream: &Stream) -> (Option<StreamSourceInfo>, Vec<StreamSourceInfo>) {
        let mut mirror = None;
        let mut sources = Vec::new();
        for upstream in &stream.upstreams {
            let origin = self.streams.get(upstream.source.name.as_str());
            let info = upstream.info(&stream.log, origin, self.clock);
            if upstream.is_mirror {
                mirror = Some(info);
            } else {
                sources.push(info);
            }
        }
        (mirror, sources)
    }

    /// Copies messages, up to a limit. A message that was stored in this step cannot be read in it, so copying it
    /// further waits for the next turn.
    pub(super) fn on_copies_due(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let mut budget = self.limits.deliveries_per_step_max;
        let mut changed_streams = BTreeSet::new();
        for name in std::mem::take(&mut self.copies_due) {
            let count = self.streams.get(&name).map_or(0, |stream| stream.upstreams.len());
            for index in 0..count {
                self.copy_from(now, &name, index, &mut budget, &mut changed_streams, cx)?;
            }
        }
        Ok(())
    }

    /// Copies from the origin at `index` until it has no more messages, the budget is spent, or a copy does not fit.
    fn copy_from(
        &mut self,
        now: Now,
        name: &Arc<str>,
        index: usize,
        budget: &mut usize,
        changed_streams: &mut BTreeSet<Arc<str>>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let source = &self.streams[name].upstreams[index].source;
        if source.external.is_some() {
            return Ok(());
        }

        let origin_name = source.name.clone();
        let consumer = source.consumer.as_ref().map(|consumer| consumer.name.clone());
        loop {
            let Some((origin_name, origin)) = self.streams.get_key_value(origin_name.as_str()) else {
                return Ok(());
            };
            let stream = &self.streams[name];
            if stream.is_closed {
                return Ok(());
            }

            let upstream = &stream.upstreams[index];
            let Some(selection) = upstream.select(origin).ok().filter(|selection| !selection.is_paused())
            else {
                return Ok(());
            };

            let origin_name = origin_name.clone();
            let Some(seq) = selection.first(cx.txn(), upstream.next(&stream.log, selection)) else {
                let end = selection.end();
                self.finish_copying(now, name, index, end, cx);

                // After a restart, the consumer can be behind the copies.
                let progress = Progress { copied: Vec::new(), last: end.to_seq };
                self.settle_copied(now, &origin_name, consumer.as_deref(), &progress, cx);
                return Ok(());
            };

            // An origin that got copies in this step cannot be read before the next turn.
            if *budget == 0 || changed_streams.contains(&origin_name) {
                self.copies_due.insert(name.clone());
                return Ok(());
            }

            *budget -= 1;
            let message = keep::read_message(&origin.config, &origin.bodies, cx.txn(), seq)?;
            let identity = origin.identity();
            if matches!(self.copy(now, name, index, identity, message, cx), CopyOutcome::NoCapacity) {
                return Ok(());
            }
            changed_streams.insert(name.clone());

            let progress = Progress { copied: vec![seq], last: seq };
            self.settle_copied(now, &origin_name, consumer.as_deref(), &progress, cx);
        }
    }

    /// There are no more messages to copy. An empty mirror takes the last sequence of its origin.
    fn finish_copying(
        &mut self,
        now: Now,
        name: &Arc<str>,
        index: usize,
        end: Scanned,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(stream) = self.streams.get_mut(name) else { return };
        let upstream = &mut stream.upstreams[index];
        upstream.last_active = Some(now.mono);
        upstream.scanned = end;
        upstream.refusal = None;

        let is_complete = upstream.filters.is_everything() && upstream.source.consumer.is_none();
        let is_empty_mirror = upstream.is_mirror && is_complete && stream.log.last_seq() == 0;
        if is_empty_mirror && end.to_seq > 0 {
            stream.log.move_last(end.to_seq, None);
            stream.store_row(cx);
        }
    }

    /// Stores or drops the copy of one message, and moves the position in the origin at `index` past it.
    /// `identity` is that of the origin.
    fn copy(
        &mut self,
        now: Now,
        name: &Arc<str>,
        index: usize,
        identity: String,
        message: StoredMessage,
        cx: &mut Cx<'_, Input, Output>,
    ) -> CopyOutcome {
        let stream = &self.streams[name];
        let upstream = &stream.upstreams[index];
        let is_mirror = upstream.is_mirror;
        let seq = message.seq;
        let header = upstream.header(&identity, &message);

        let mut subject = upstream.rewritten(&message.subject);
        if let Some(transformed) = stream.rules.transformed(&subject) {
            subject = transformed;
        }
        let mut headers = message.headers;
        if !is_mirror {
            headers.remove(STREAM_SOURCE);
            headers.remove_prefixed("Nats-Expected-");
            headers.append(STREAM_SOURCE, &header);
        }

        let copy_headers = headers.clone();
        let directives = Directives::of(&copy_headers);
        let publish = Publish { subject, reply: None, headers, payload: message.payload };
        let result = check_copy(cx.txn(), stream, &publish, &directives, is_mirror, now);
        let is_stored = matches!(result, CopyOutcome::Stored { .. });
        if is_stored && let Err(refusal) = self.check_room_for_copy(stream, &publish) {
            self.refuse_copy(now, name, index, refusal);
            return CopyOutcome::NoCapacity;
        }

        let stored_at = if is_mirror { message.stored_at } else { now.wall };
        match result {
            CopyOutcome::NoCapacity => return CopyOutcome::NoCapacity,
            CopyOutcome::Stored { .. } => {
                let expiry = Expiry::of(&copy_headers, stored_at);
                let Publish { subject, headers, payload, reply: _ } = publish;
                let seq = is_mirror.then_some(seq);
                let msg_id = directives.msg_id;
                self.store(name, Arrival { subject, headers, payload, msg_id, expiry, seq, stored_at }, cx);
            }
            CopyOutcome::Dropped => {}
        }

        let Some(stream) = self.streams.get_mut(name) else { return result };
        let is_dropped = matches!(result, CopyOutcome::Dropped);

        // The position of a mirror is its last sequence.
        if is_dropped && is_mirror {
            stream.log.move_last(seq, Some(stored_at));
        }
        let at = stream.log.last_seq();
        let upstream = &mut stream.upstreams[index];
        upstream.last_active = Some(now.mono);
        upstream.refusal = None;
        if !is_mirror {
            upstream.position = Position { origin: identity, seq, at };
        }

        // No stored copy has the new position, so the stream's row must remember it.
        if is_dropped {
            stream.store_row(cx);
        }
        if let CopyOutcome::Stored { rollup } = result {
            self.remove_displaced(now, name, rollup, at, cx);
        }
        self.arm_stream(now, name);
        result
    }
}

/// Decides what happens with a copy. A mirror keeps duplicates, because it must equal its origin.
fn check_copy(
    txn: &dyn ReadTxn,
    stream: &Stream,
    publish: &Publish,
    directives: &Directives<'_>,
    is_mirror: bool,
    now: Now,
) -> CopyOutcome {
    let window_ns = stream.config.duplicate_window_ns;
    let is_known = || directives.msg_id.and_then(|id| stream.ids.seen(id, now.wall, window_ns)).is_some();
    if !stream.is_wanted(&publish.subject) || (!is_mirror && is_known()) {
        return CopyOutcome::Dropped;
    }
    let rollup = check_rollup(&stream.config, directives).ok().flatten();
    if check_capacity(txn, stream, publish, rollup, &StagedMessages::default()).is_err() {
        return CopyOutcome::NoCapacity;
    }
    CopyOutcome::Stored { rollup }
}

/// Adds the position from the header of a copy. Later copies replace earlier ones.
pub(super) fn record_position(positions: &mut BTreeMap<String, Position>, headers: &HeaderBlock, at: u64) {
    let value = headers.text(STREAM_SOURCE).and_then(|value| parse_header(value, at));
    positions.extend(value);
}
