//! Recovery: builds the streams, their indexes and their consumers from the tables.
//!
//! Recovery does not know the time. Message ids are kept if they were in the duplicate window when the newest message
//! of the stream was stored. Consumers keep the state of their rows until the first input brings the clocks.

use super::api::{AccountApi, ConsumerConfig, StreamConfig};
use super::archives::Archives;
use super::capture::Captures;
use super::consumer::Consumer;
use super::dedupe::MessageIds;
use super::directives::SCHEDULE;
use super::expiry::{Expiries, Expiry};
use super::indexing::Indexing;
use super::keep::Bodies;
use super::log::{Log, Meta};
use super::nuid::Nuid;
use super::record::{self, ConsumerState, StreamRow};
use super::rules::Rules;
use super::schedules::{ScheduleEntry, Schedules};
use super::stream::Stream;
use super::upstream::{self, Position, record_position};
use super::{Account, ConsumerKey, JetStream, Limits, alarm};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::{header_block, headers};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The part of the state that the tables determine.
#[derive(Clone, PartialEq, Debug)]
pub struct DurableState {
    pub streams: BTreeMap<Arc<str>, DurableStream>,
}

/// The part of a stream's state that the tables determine.
#[derive(Clone, PartialEq, Debug)]
pub struct DurableStream {
    pub config: StreamConfig,
    /// When it was created, in nanoseconds since 1970.
    pub created_ns: u64,
    /// The last sequence that was assigned.
    pub last_seq: u64,
    /// When the message with this sequence was stored.
    pub last_at: Option<Wall>,
    /// The stored messages, by sequence.
    pub messages: BTreeMap<u64, Meta>,
    /// The subjects of the messages that are in no run.
    pub recent: BTreeMap<u64, Arc<str>>,
    pub subject_count: u64,
    /// The messages with a TTL of their own.
    pub expiries: BTreeMap<u64, Expiry>,
    /// The messages that are schedules, by subject.
    pub schedules: BTreeMap<Arc<str>, ScheduleEntry>,
    /// The positions in its sources.
    pub positions: BTreeMap<String, Position>,
    pub consumers: BTreeMap<Arc<str>, DurableConsumer>,
}

/// The part of a consumer's state that the tables determine.
#[derive(Clone, PartialEq, Debug)]
pub struct DurableConsumer {
    pub config: ConsumerConfig,
    /// When it was created, in nanoseconds since 1970.
    pub created_ns: u64,
    /// The state as of the last flush.
    pub state: ConsumerState,
}

impl JetStream {
    pub(super) fn from_tables(limits: Limits, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut machine = Self {
            limits,
            account: Account::UNLIMITED,
            other_accounts: super::Usage::default(),
            clock: None,
            created_last_ns: 0,
            nuid: Nuid::new(incarnation),
            streams: BTreeMap::new(),
            captures: Captures::default(),
            deliver_subjects: BTreeMap::new(),
            unclaimed_interest: None,
            ready: VecDeque::new(),
            alarms: alarm::Alarms::default(),
            api: AccountApi::default(),
            downstreams: BTreeMap::new(),
            copies_due: BTreeSet::new(),
            have_origins_changed: false,
            indexing: Indexing::default(),
            archives: Archives::default(),
        };

        for row in record::read_streams(txn)? {
            machine.insert_recovered(recover_stream(row, &limits, txn)?);
        }
        Ok(machine)
    }

    /// Adds a recovered stream, before the first input.
    pub(super) fn insert_recovered(&mut self, stream: Stream) {
        let name: Arc<str> = stream.config.name.as_str().into();
        self.created_last_ns = self.created_last_ns.max(stream.created_ns);
        self.captures.insert(&stream.rules.subjects, &name);
        for (consumer_name, consumer) in &stream.consumers {
            let Some(push) = &consumer.push else { continue };
            let key = ConsumerKey { stream: name.clone(), consumer: consumer_name.clone() };
            self.deliver_subjects.entry(push.subject.clone()).or_default().insert(key);
        }
        if stream.log.has_runs() {
            self.indexing.with_runs.insert(name.clone());
        }
        self.streams.insert(name, stream);
    }

    pub(super) fn durable_state(&self) -> DurableState {
        let durable = self.streams.iter().filter(|(_, stream)| stream.is_durable());
        let streams = durable.map(|(name, stream)| {
            let durable_consumers =
                stream.consumers.iter().filter(|(_, consumer)| !consumer.config.mem_storage);
            let consumers = durable_consumers.map(|(name, consumer)| {
                let Consumer { config, created_ns, flushed, .. } = consumer;
                let config = config.clone();
                let state = flushed.clone();
                (name.clone(), DurableConsumer { config, created_ns: *created_ns, state })
            });

            let schedules = stream.schedules.iter().map(|(subject, schedule)| (subject.clone(), schedule));
            let durable_stream = DurableStream {
                config: stream.config.clone(),
                created_ns: stream.created_ns,
                last_seq: stream.log.last_seq(),
                last_at: stream.log.last_at(),
                messages: stream.log.iter().collect_tree(),
                recent: stream.log.recent().map(|(seq, subject)| (seq, subject.clone())).collect_tree(),
                subject_count: stream.log.subject_count(),
                expiries: stream.expiries.iter().collect_tree(),
                schedules: schedules.collect_tree(),
                positions: stream.positions(),
                consumers: consumers.collect_tree(),
            };
            (name.clone(), durable_stream)
        });
        DurableState { streams: streams.collect_tree() }
    }
}

/// Rebuilds the message ids in the duplicate window, and the id of the last stored message. Recovery has no clock, so the
/// window ends at the time of the last message. Only the messages in it are read.
fn recover_message_ids(
    config: &StreamConfig,
    log: &Log,
    txn: &dyn ReadTxn,
) -> Result<(MessageIds, Option<Arc<str>>), Halt> {
    let mut ids = MessageIds::default();
    let mut last_id = None;

    let window_ns = config.duplicate_window_ns;
    let window_start =
        log.last_at().map(|at| Wall::from_ms(at.as_ms().saturating_sub(window_ns / 1_000_000)));
    let Some(first) = window_start.and_then(|start| log.first_since(start)) else { return Ok((ids, None)) };

    record::scan_rows(txn, &config.name, first, &mut |row| {
        last_id = header_block::text_in(row.headers, headers::NATS_MSG_ID).map(Arc::from);
        if window_ns > 0
            && let Some(id) = &last_id
        {
            ids.insert(Arc::clone(id), row.seq, row.stored_at);
        }

        // Times are not always in order, so the scan can be longer than the window. This bounds the memory.
        ids.trim(row.stored_at, window_ns);
        ControlFlow::Continue(())
    })?;
    Ok((ids, last_id))
}

fn recover_stream(row: StreamRow, limits: &Limits, txn: &dyn ReadTxn) -> Result<Stream, Halt> {
    let StreamRow { config, created_ns, last_seq, last_at, positions } = row;
    let corrupt = |detail| Halt::Corrupt { table: Table::JsStream, detail };
    let rules = Rules::of(&config).map_err(corrupt)?;
    let mut log = Log::new(&config, created_ns);
    log.recover_runs(txn)?;
    let upstreams = upstream::upstreams(config.mirror.as_ref(), &config.sources).map_err(corrupt)?;

    // The messages that are in no run are read, and indexed again.
    let mut copies = BTreeMap::new();
    let mut expiries = Expiries::default();
    let mut schedules = Schedules::default();
    record::scan_rows(txn, &config.name, log.last_seq() + 1, &mut |row| {
        let subject = log.shared_subject(row.subject);
        let meta = Meta::new(&subject, row.headers.len(), row.payload.len(), row.stored_at);
        log.append(txn, row.seq, &subject, meta);
        if !config.sources.is_empty() {
            record_position(&mut copies, &row.header_block(), row.seq);
        }
        if header_block::text_in(row.headers, SCHEDULE).is_some() {
            schedules.index_message(&subject, row.seq, &row.header_block(), row.stored_at);
        }
        if let Some(expiry) = Expiry::of_row(row) {
            expiries.insert(row.seq, expiry);
        }
        ControlFlow::Continue(())
    })?;

    let (ids, mut last_msg_id) = recover_message_ids(&config, &log, txn)?;
    for (seq, due) in record::read_schedule_times(txn, &config.name)? {
        if let Some(subject) = log.subject(txn, seq) {
            schedules.set_due(&subject, seq, due);
        }
    }

    log.check_reads()?;

    // If the last message was removed, only the row has its sequence, and its id is lost.
    if log.last_seq() <= last_seq {
        log.move_last(last_seq, last_at);
    }
    if !log.contains(log.last_seq()) {
        last_msg_id = None;
    }

    let mut consumers = BTreeMap::new();
    for row in record::read_consumers(txn, &config.name)? {
        // Rows of older versions have the name only in the configuration.
        let row_name = Some(row.name.as_str()).filter(|name| !name.is_empty());
        let name: Arc<str> = row_name.or(row.config.name.as_deref()).unwrap_or_default().into();
        consumers.insert(name, Consumer::recovered(row, limits));
    }

    let mut stream = Stream {
        config,
        rules,
        is_closed: false,
        created_ns,
        log,
        bodies: Bodies::new(),
        batches: BTreeMap::new(),
        fast_batches: BTreeMap::new(),
        upstreams,
        copy_retry_at: None,
        expiries,
        schedules,
        ids,
        last_msg_id,
        consumers,
    };

    // The row and the copies both have positions. The further one counts.
    stream.advance_positions(&positions);
    stream.advance_positions(&copies);
    Ok(stream)
}
