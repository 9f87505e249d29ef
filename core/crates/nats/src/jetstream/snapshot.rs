//! Snapshots: a stream is sent to a client as an archive, in chunks that the client acknowledges.
//!
//! ```text
//!  started ─► no subscriber yet: waits 2 s ─► chunk, chunk, … ─► window full: waits 5 s for an ack ─► rest ─► end
//!                                                       │                  │
//!                                                       │                  └─ 408 No Flow Response
//!                                                       └─ the subscriber is gone: 408 No Interest
//! ```
//!
//! A snapshot contains the consumers as they were when it started. It contains the messages that were stored at that
//! time, without those that are removed before they are read. The stream can be used meanwhile.
//!
//! Limits: it keeps the state of the consumers, and less than one chunk and one message in memory. A client has at most
//! one window of unacknowledged data.

use super::advisory::Event;
use super::api::ApiError;
use super::archive::{CONSUMER, STATE, Writer, consumers};
use super::archives::{Budget, Then};
use super::error::error;
use super::requests::ApiResult;
use super::stream::{Stream, rfc3339_ns};
use super::{Input, JetStream, Output, Response, keep, no_responders};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::subject::Subject;
use std::sync::Arc;

const CHUNK_BYTES_DEFAULT: i64 = 128 << 10;
const CHUNK_BYTES_MIN: i64 = 1 << 10;
const CHUNK_BYTES_MAX: i64 = 1 << 20;
const WINDOW_BYTES_DEFAULT: i64 = 8 << 20;
const WINDOW_BYTES_MAX: i64 = 32 << 20;
/// How long it waits for a subscriber, before it sends without one.
const LISTENER_MS: u64 = 2_000;
/// How long it waits for an ack.
const ACK_MS: u64 = 5_000;

/// How a snapshot ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SnapshotEnd {
    /// The archive was sent and is smaller than one chunk. The client gets an empty message.
    Small,
    /// The archive was sent.
    Complete,
    /// The deliver subject has no subscriber any more.
    NoInterest,
    /// The client does not acknowledge chunks.
    NoFlowResponse,
    /// An error.
    Failed(String),
}

impl SnapshotEnd {
    /// The status that the client gets; `None` for an empty message.
    #[must_use]
    pub fn status(&self) -> Option<(u16, &str)> {
        match self {
            Self::Small => None,
            Self::Complete => Some((204, "")),
            Self::NoInterest => Some((408, "No Interest")),
            Self::NoFlowResponse => Some((408, "No Flow Response")),
            Self::Failed(why) => Some((500, why)),
        }
    }

    /// The error text of the advisory, if the snapshot failed.
    fn error(&self) -> Option<String> {
        match self {
            Self::Small | Self::Complete => None,
            Self::NoInterest => Some("no interest".to_owned()),
            Self::NoFlowResponse => Some("no flow response".to_owned()),
            Self::Failed(why) => Some(why.clone()),
        }
    }
}

/// The parameters of a snapshot, as the client sent them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotRequest {
    /// The subject to which chunks are sent.
    pub deliver_subject: String,
    /// Whether to leave out the consumers.
    pub no_consumers: bool,
    /// The size of a chunk in bytes; 0 for the default.
    pub chunk_bytes: i64,
    /// The maximum of unacknowledged data in bytes; 0 for the default.
    pub window_bytes: i64,
}

/// What a snapshot waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wait {
    Nothing,
    /// A subscriber of the deliver subject, until this time.
    Listener(Mono),
    /// The ack of a chunk, until this time.
    Ack(Mono),
}

/// Whether the deliver subject has a subscriber.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Listener {
    NotYet,
    There,
    Gone,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Snapshot {
    stream: Arc<str>,
    /// The name and this time together identify the stream.
    created_ns: u64,
    pub(super) deliver_subject: String,
    chunk_bytes: usize,
    chunks_max: usize,
    writer: Writer,
    next_seq: u64,
    last_seq: u64,
    is_complete: bool,
    chunks: u64,
    unacknowledged: usize,
    wait: Wait,
    listener: Listener,
    began: Wall,
}

const fn ns(at: Wall) -> i64 {
    at.as_ms().saturating_mul(1_000_000).cast_signed()
}

impl Snapshot {
    /// Writes messages to the archive, until there is a chunk or no more messages.
    fn write(
        &mut self,
        stream: &Stream,
        budget: &mut Budget,
        cx: &Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        while self.writer.ready() < self.chunk_bytes && !self.is_complete && !budget.is_spent() {
            let next = stream.log.range(self.next_seq).next().map(|(seq, _)| seq);
            let Some(seq) = next.filter(|seq| *seq <= self.last_seq) else {
                self.writer.end();
                self.is_complete = true;
                return Ok(());
            };

            let message = keep::read_message(&stream.config, &stream.bodies, cx.txn(), seq)?;
            let headers = message.headers.as_bytes();
            let payload = &message.payload;
            self.writer.add(&message.subject, ns(message.stored_at), seq, headers, payload);
            budget.spend(headers.len() + payload.len());
            self.next_seq = seq + 1;
        }
        Ok(())
    }
}

fn snapshot_failed(why: &str) -> ApiError {
    error(500, 10_064, format!("snapshot failed: {why}"))
}

impl JetStream {
    /// Begins a snapshot: writes the state and the consumers to the archive. The messages follow in later steps.
    pub(super) fn snapshot_stream(
        &mut self,
        now: Now,
        stream: &str,
        request: SnapshotRequest,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        let SnapshotRequest { deliver_subject, no_consumers, chunk_bytes, window_bytes } = request;
        let (name, stream) = self.stream_of(stream)?;
        if Subject::parse(&deliver_subject).is_err() {
            return Err(error(400, 10_015, "deliver subject not valid"));
        }
        if self.archives.is_full() {
            return Err(snapshot_failed("too many snapshots and restores at a time"));
        }

        let or_default = |requested: i64, default| if requested == 0 { default } else { requested };
        let chunk_bytes =
            or_default(chunk_bytes, CHUNK_BYTES_DEFAULT).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        let window_bytes =
            or_default(window_bytes, WINDOW_BYTES_DEFAULT).clamp(chunk_bytes, WINDOW_BYTES_MAX);
        let bytes = |bytes: i64| usize::try_from(bytes).expect("a bounded positive number");

        let info = self.info(stream);
        let mut state = info.state;
        if no_consumers {
            state.consumer_count = 0;
        }

        let mut writer = Writer::new();
        let at = ns(now.wall);
        writer.add(STATE, at, 0, &[], &super::record::to_json(&state));
        if !no_consumers {
            for (name, consumer) in &stream.consumers {
                let entry = consumers::write(name, &consumer.config, consumer.state(now), state.last_seq);
                writer.add(&format!("{CONSUMER}{name}"), at, 0, &[], &entry);
            }
        }

        let has_subscriber = match &self.unclaimed_interest {
            Some((subject, None)) => **subject == *deliver_subject,
            Some((_, Some(_))) | None => false,
        };
        let (listener, wait) = if has_subscriber {
            (Listener::There, Wait::Nothing)
        } else {
            (Listener::NotYet, Wait::Listener(now.mono.plus_ms(LISTENER_MS)))
        };
        let snapshot = Snapshot {
            stream: name.clone(),
            created_ns: stream.created_ns,
            deliver_subject,
            chunk_bytes: bytes(chunk_bytes),
            chunks_max: bytes(window_bytes / chunk_bytes),
            writer,
            next_seq: state.first_seq,
            last_seq: state.last_seq,
            is_complete: false,
            chunks: 0,
            unacknowledged: 0,
            wait,
            listener,
            began: now.wall,
        };

        // Unlike the archive, the response counts the consumers even if they are left out.
        state.consumer_count = stream.consumers.len() as u64;
        let id = self.nuid.next();
        self.archives.set_due(&id);
        self.archives.snapshots.insert(id, snapshot);
        self.advise(Event::SnapshotCreated { stream: name.to_string(), state: Box::new(state.clone()) }, cx);
        Ok(Response::SnapshotBegun { config: Box::new(info.config), state: Box::new(state) })
    }

    /// The deliver subjects of snapshots. The server around this machine reports whether they have subscribers.
    pub(super) fn snapshot_subjects(&self) -> impl Iterator<Item = &str> {
        self.archives.snapshots.values().map(|snapshot| snapshot.deliver_subject.as_str())
    }

    pub(super) fn on_snapshot_acked(
        &mut self,
        id: String,
        reply: Option<String>,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(snapshot) = self.archives.snapshots.get_mut(&id) else {
            no_responders(reply, || format!("$JS.SNAPSHOT.ACK.{id}"), cx);
            return;
        };
        snapshot.unacknowledged = snapshot.unacknowledged.saturating_sub(1);
        if matches!(snapshot.wait, Wait::Ack(_)) {
            snapshot.wait = Wait::Nothing;
        }
        self.archives.set_due(&id);
    }

    /// Records whether the deliver subject of snapshots has a subscriber.
    pub(super) fn set_listener(&mut self, subject: &str, has_interest: bool) {
        let mut changed = Vec::new();
        for (id, entry) in &mut self.archives.snapshots {
            if entry.deliver_subject != subject {
                continue;
            }
            match (entry.listener, has_interest) {
                (Listener::NotYet, true) => {
                    entry.listener = Listener::There;
                    entry.wait = Wait::Nothing;
                }
                (Listener::There, false) => entry.listener = Listener::Gone,
                (Listener::NotYet | Listener::Gone, false) | (Listener::There | Listener::Gone, true) => {
                    continue;
                }
            }
            changed.push(id.clone());
        }

        changed.iter().for_each(|id| self.archives.set_due(id));
    }

    /// Sends the chunks that the client can take.
    pub(super) fn continue_snapshot(
        &mut self,
        now: Now,
        id: &str,
        snapshot: &mut Snapshot,
        mut budget: Budget,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Then, Halt> {
        if snapshot.listener == Listener::Gone {
            return Ok(self.end_snapshot(now, snapshot, SnapshotEnd::NoInterest, cx));
        }
        match snapshot.wait {
            Wait::Listener(until) | Wait::Ack(until) if now.mono < until => return Ok(Then::Waits(until)),
            Wait::Ack(_) => return Ok(self.end_snapshot(now, snapshot, SnapshotEnd::NoFlowResponse, cx)),
            Wait::Listener(_) | Wait::Nothing => snapshot.wait = Wait::Nothing,
        }

        loop {
            let Some(stream) =
                self.streams.get(&snapshot.stream).filter(|stream| stream.created_ns == snapshot.created_ns)
            else {
                let why =
                    format!("couldn't load next message after seq {}: store is closed", snapshot.next_seq);
                return Ok(self.end_snapshot(now, snapshot, SnapshotEnd::Failed(why), cx));
            };

            snapshot.write(stream, &mut budget, cx)?;
            let to = snapshot.deliver_subject.clone();

            // Less than a chunk is ready: either the budget is spent, or this is the rest of the archive.
            if snapshot.writer.ready() < snapshot.chunk_bytes {
                if !snapshot.is_complete {
                    return Ok(Then::Continues);
                }
                let payload = snapshot.writer.take(snapshot.writer.ready());
                if !payload.is_empty() {
                    cx.emit(Output::Chunk { to, reply: None, payload });
                }
                let end = if snapshot.chunks > 0 { SnapshotEnd::Complete } else { SnapshotEnd::Small };
                return Ok(self.end_snapshot(now, snapshot, end, cx));
            }

            if snapshot.unacknowledged >= snapshot.chunks_max {
                let until = now.mono.plus_ms(ACK_MS);
                snapshot.wait = Wait::Ack(until);
                return Ok(Then::Waits(until));
            }

            snapshot.chunks += 1;
            snapshot.unacknowledged += 1;
            let stream = &snapshot.stream;
            let number = snapshot.chunks;
            let reply = Some(format!("$JS.SNAPSHOT.ACK.{stream}.{id}.{}.{number}", snapshot.chunk_bytes));
            cx.emit(Output::Chunk { to, reply, payload: snapshot.writer.take(snapshot.chunk_bytes) });
        }
    }

    fn end_snapshot(
        &mut self,
        now: Now,
        snapshot: &Snapshot,
        end: SnapshotEnd,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Then {
        let moment = |at: Wall| rfc3339_ns(at.as_ms().saturating_mul(1_000_000));
        let stream = snapshot.stream.to_string();
        let start = moment(snapshot.began);
        let error = end.error();

        cx.emit(Output::SnapshotEnded { to: snapshot.deliver_subject.clone(), end });
        self.advise(Event::SnapshotCompleted { stream, start, end: moment(now.wall), error }, cx);
        Then::Ended
    }
}
