//! Restores: a client sends an archive in chunks, and the server creates a stream from it.
//!
//! ```text
//!  request ─► state.json: the stream is created, closed for others ─► consumers: kept in memory ─► messages: stored
//!                                                                                                     │ empty chunk
//!                                        open: its subjects, its consumers and its copies  ◄──────────┘
//! ```
//!
//! A chunk is acknowledged when all complete entries in it are stored. An error in the archive is reported in the
//! answer at the end. As with the original server, a failed restore is not undone: everything before the error stays.
//! If the client is silent for five seconds, the restore ends without a response.
//!
//! Limits: it buffers [`QUEUE_BYTES_MAX`] of chunks that were not read yet, one entry, and 64 MiB of consumers.

use super::advisory::Event;
use super::api::{ApiError, StreamConfig};
use super::archive::Reader;
use super::archives::{Budget, Then};
use super::consumer::Consumer;
use super::error::error;
use super::record::ConsumerRow;
use super::requests::ApiResult;
use super::stream::rfc3339_ns;
use super::upstream::Position;
use super::{ConsumerKey, Input, JetStream, Output, Response, no_responders, retention};
use bytes::Bytes;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now, Wall};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

mod entries;

/// How long the client may be silent.
const SILENCE_MS: u64 = 5_000;
/// Maximum size of the chunks that wait to be read.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// What comes next in the archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    State,
    /// This number of consumers.
    Consumers(u64),
    Messages,
    Done,
}

/// The stream that is being restored.
#[derive(Clone, PartialEq, Debug)]
struct Target {
    name: Arc<str>,
    /// The name and this time together identify the stream.
    created_ns: u64,
    /// The last sequence when the snapshot started.
    last_seq: u64,
    /// The last restored sequence.
    restored_seq: u64,
}

#[derive(Clone, PartialEq, Debug)]
struct Chunk {
    payload: Bytes,
    reply: String,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Restore {
    config: StreamConfig,
    reader: Reader,
    queue: VecDeque<Chunk>,
    queued_bytes: usize,
    /// Where the chunk that is being read will be acknowledged.
    reading: Option<String>,
    phase: Phase,
    target: Option<Target>,
    consumers: Vec<ConsumerRow>,
    consumers_bytes: usize,
    copies: BTreeMap<String, Position>,
    /// The first error in the archive.
    error: Option<ApiError>,
    /// Where the response is sent. Set when the client has sent everything.
    response_to: Option<String>,
    received_bytes: u64,
    began: Wall,
    ends: Mono,
}

fn failed(why: impl std::fmt::Display) -> ApiError {
    error(500, 10_062, format!("restore failed: {why}"))
}

fn failed_because(what: &str, why: &ApiError) -> ApiError {
    failed(format_args!("{what}: {} ({})", why.description, why.err_code))
}

fn out_of_resources() -> ApiError {
    failed("insufficient resources (10023)")
}

fn name_exists() -> ApiError {
    error(400, 10_130, "stream name already in use, cannot restore")
}

impl JetStream {
    /// Begins a restore, and answers with the subject to which the client sends the chunks. No stream is created yet.
    pub(super) fn restore_stream(
        &mut self,
        now: Now,
        config: StreamConfig,
        cx: &mut Cx<'_, Input, Output>,
    ) -> ApiResult {
        // Not pedantic: values that the server can correct are not refused.
        let config = self.normalise(config, false)?;
        if self.streams.contains_key(config.name.as_str()) {
            return Err(name_exists());
        }
        self.check_new_stream(&config)?;
        if self.archives.is_full() {
            return Err(failed("too many snapshots and restores at a time"));
        }

        let stream = config.name.clone();
        let restore = Restore {
            config,
            reader: Reader::default(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            reading: None,
            phase: Phase::State,
            target: None,
            consumers: Vec::new(),
            consumers_bytes: 0,
            copies: BTreeMap::new(),
            error: None,
            response_to: None,
            received_bytes: 0,
            began: now.wall,
            ends: now.mono.plus_ms(SILENCE_MS),
        };

        let id = self.nuid.next();
        let deliver_subject = format!("$JS.SNAPSHOT.RESTORE.{stream}.{id}");
        self.archives.set_due(&id);
        self.archives.restores.insert(id, restore);
        self.advise(Event::RestoreCreated { stream }, cx);
        Ok(Response::RestoreBegun { deliver_subject })
    }

    pub(super) fn on_restore_chunk(
        &mut self,
        now: Now,
        id: &str,
        reply: Option<String>,
        payload: Bytes,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let Some(restore) = self.archives.restores.get_mut(id) else {
            no_responders(reply, || format!("$JS.SNAPSHOT.RESTORE.{id}"), cx);
            return;
        };
        let Some(reply) = reply else {
            // A client that does not want acks cannot restore a stream.
            if let Some(mut restore) = self.archives.restores.remove(id) {
                restore.error.get_or_insert_with(|| failed("every chunk requires a reply subject"));
                self.cancel_archive_work(id);
                self.complete(now, &mut restore, cx);
            }
            return;
        };

        restore.ends = now.mono.plus_ms(SILENCE_MS);
        restore.received_bytes += payload.len() as u64;

        // An empty chunk ends the archive, and its reply subject gets the response.
        if payload.is_empty() {
            restore.response_to.get_or_insert(reply);
        } else {
            restore.queued_bytes += payload.len();
            if restore.queued_bytes > QUEUE_BYTES_MAX {
                restore.error.get_or_insert_with(out_of_resources);
            }

            // After an error, a chunk is still acknowledged, but its content is not kept.
            let payload = if restore.error.is_some() { Bytes::new() } else { payload };
            restore.queue.push_back(Chunk { payload, reply });
        }
        self.archives.set_due(id);
    }

    /// Reads the chunks that have arrived.
    pub(super) fn continue_restore(
        &mut self,
        now: Now,
        restore: &mut Restore,
        mut budget: Budget,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Then, Halt> {
        loop {
            while restore.phase != Phase::Done && restore.error.is_none() {
                if budget.is_spent() {
                    return Ok(Then::Continues);
                }
                match self.read_entry(now, restore, &mut budget, cx) {
                    Ok(true) => {}
                    // The entry is not complete: it needs the next chunk.
                    Ok(false) => break,
                    Err(error) => restore.error = Some(error),
                }
            }

            // All complete entries of the current chunk are stored: it is acknowledged, and the next chunk is read.
            if let Some(to) = restore.reading.take() {
                cx.emit(Output::Reply { to, response: Response::AckProcessed });
            }
            let Some(Chunk { payload, reply }) = restore.queue.pop_front() else { break };
            restore.queued_bytes = restore.queued_bytes.saturating_sub(payload.len());
            restore.reading = Some(reply);
            if restore.phase != Phase::Done && restore.error.is_none() {
                restore.reader.push(&payload);
            }
        }

        if restore.response_to.is_none() && now.mono < restore.ends {
            return Ok(Then::Waits(restore.ends));
        }
        self.complete(now, restore, cx);
        Ok(Then::Ended)
    }

    /// Ends the restore: opens the stream for others, and sends the response.
    fn complete(&mut self, now: Now, restore: &mut Restore, cx: &mut Cx<'_, Input, Output>) {
        if restore.phase != Phase::Done && restore.error.is_none() {
            let why = restore.reader.end_error();
            restore.error = Some(failed(why));
        }

        // The stream may have been deleted in the meantime, and another one created with its name.
        let target = restore.target.take().filter(|target| {
            self.streams.get(&target.name).is_some_and(|stream| stream.created_ns == target.created_ns)
        });
        if let Some(target) = &target {
            self.open_to_others(now, restore, target, cx);
        }

        let Restore { received_bytes: bytes, began, ends, .. } = *restore;
        let error = restore.error.take();
        let response_to = restore.response_to.take();
        if response_to.is_none() && ends <= now.mono {
            // The client is silent. As on the original server, not even an advisory is published.
            return;
        }

        let moment = |at: Wall| rfc3339_ns(at.as_ms().saturating_mul(1_000_000));
        let start = moment(began);
        let end = moment(now.wall);
        let stream = restore.config.name.clone();
        self.advise(Event::RestoreCompleted { stream, start, end, bytes }, cx);

        let stream = target.and_then(|target| self.streams.get(&target.name));
        let info = stream.map(|stream| stream.info(Some(now.wall)));
        let restored = match (error, info) {
            (None, Some(info)) => Ok(Box::new(info)),
            (Some(error), _) => Err(error),
            (None, None) => Err(failed("the stream was deleted")),
        };
        if let Some(to) = response_to {
            cx.emit(Output::Reply { to, response: Response::Restored(restored) });
        }
    }

    /// Opens the restored stream, with the messages and consumers that were read, even if the restore failed.
    fn open_to_others(
        &mut self,
        now: Now,
        restore: &mut Restore,
        target: &Target,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let is_complete = restore.error.is_none();
        if let Some(stream) = self.streams.get_mut(&target.name) {
            stream.is_closed = false;

            // The last messages of the original stream may have been removed. Their sequences are not assigned again.
            if is_complete && stream.log.last_seq() < target.last_seq {
                stream.log.move_last(target.last_seq, stream.log.last_at());
            }
            stream.advance_positions(&restore.copies);
            stream.store_row(cx);
        }

        for row in std::mem::take(&mut restore.consumers) {
            if let Err(error) = self.add_consumer(now, &target.name, row, cx) {
                restore.error.get_or_insert(error);
            }
        }

        self.remove_unneeded_messages(now, &target.name, 0, cx);
        self.arm_stream_and_consumers(now, &target.name);
        self.rebuild_downstreams();
    }

    /// Adds a consumer from the archive to the restored stream.
    fn add_consumer(
        &mut self,
        now: Now,
        stream_name: &Arc<str>,
        row: ConsumerRow,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), ApiError> {
        let name: Arc<str> = row.name.as_str().into();
        let add_error = |why: ApiError| failed_because(&format!("failed to add consumer {name:?}"), &why);
        let limits = self.limits;
        let Some(stream) = self.streams.get_mut(stream_name) else { return Ok(()) };
        if stream.consumers.contains_key(&name) {
            return Err(add_error(error(400, 10_148, "consumer already exists")));
        }
        retention::check_new(stream, &name, &row.config).map_err(add_error)?;

        // Its state is adjusted to the restored messages before its row is written.
        let mut consumer = Consumer::recovered(row, &limits);
        consumer.restore(now, &stream.log, cx.txn());
        consumer.flush(now);
        stream.consumers.insert(name.clone(), consumer);
        stream.store_consumer(&name, cx);

        self.add_deliver_subject(now, &ConsumerKey { stream: stream_name.clone(), consumer: name.clone() });
        self.mark_ready(stream_name, &name);
        self.arm_consumer(now, stream_name, &name);
        Ok(())
    }
}
