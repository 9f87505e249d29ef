//! The JetStream state machine: streams with every retention policy, and their pull and push consumers.
//!
//! ```text
//!  Published ─► admit ─► stored in the log ─► removed by a limit, its age, a purge, a delete, or the last required ack
//!                │            │
//!                │            ▼ DeliveriesDue        ┌─────────── ack wait expired, NAK ─────────────┐
//!                │      consumer: never delivered ─► pending ─► settled (ACK, TERM, removed)          │
//!                ▼            ▲                       ▲  └─► redelivery queue ◄────────────────────────┘
//!            duplicate        └─ Pulled: waiting ─────┘          └─► exhausted (max_deliver): stays in the stream
//!            or refused                pulls, round robin
//! ```
//!
//! It answers as the original server does (`nats-server` 2.15.1, R1 streams): with the same error numbers, statuses,
//! counts and byte totals. A stream with three or more replicas is also one log here. But its publishes are checked in
//! the order in which a cluster checks them: there, a retried publish is a *duplicate*; on a stream with one replica it
//! is a *wrong last sequence*.
//!
//! | data | how long it lasts |
//! |---|---|
//! | messages; configurations, creation times, last sequences | durable with the turn that sends the response; a memory stream is lost with all its data |
//! | a consumer's position, pending deliveries and counts | durable as of the last flush, which is `flush_gap_ms` late: a crash rolls back acks and delivery counts, exactly as on the original server |
//! | the index of older messages | durable with the turn that changes it: see `log` |
//! | the index of recent messages, message ids within the duplicate window | rebuilt from the stored messages on recovery: the id of a removed message is forgotten |
//! | waiting pulls, heartbeats, the redelivery queue, open batches | lost on purpose; clients send their requests again |
//!
//! - INV-BRK-1: an acknowledged message is stored exactly once until something is allowed to remove it. Sequences never
//!   decrease. The counts of messages and bytes match the stored messages. Every remembered message id refers to a
//!   sequence that was assigned.
//! - INV-BRK-2: a consumer delivers the messages that match its filters in order, and redelivers each one until it is
//!   settled. A pending message was delivered and is still stored. The ack floor is below every pending message. The
//!   count of messages that were never delivered is exact.
//!
//! Time: message ages and message ids use the wall clock, because they are persisted. Ack waits, pulls and heartbeats
//! use the monotonic clock. After recovery the machine learns both clocks from its first input, so it asks for a tick
//! at once.
//!
//! Limits: [`Limits`]. A publish costs one filter match for each consumer of its stream and a few tree operations. A
//! delivery and an ack cost a few tree operations; an ack that removes the message also visits every consumer of the
//! stream. The cost of a purge, of deleting a stream and of lowering a limit grows with the number of messages that are
//! removed.
//!
//! Archives are written and read in pieces: see `archives`.
//!
//! Not here: JSON, sockets, subscriptions (an adapter reports an inbox without a subscriber as [`Input::InboxInterestLost`]),
//! and replication.

mod account;
mod ack;
mod admit;
mod advisories;
pub mod advisory;
mod alarm;
mod archive;
mod archives;
mod batch;
mod capture;
mod consumer;
mod consumer_config;
mod consumer_requests;
mod counter;
mod dedupe;
mod deliver;
mod direct;
mod directives;
mod duration;
mod error;
mod expiry;
mod fast_batch;
mod fault;
mod groups;
mod indexing;
mod invariants;
mod keep;
mod limits;
mod listing;
mod log;
mod message_requests;
mod nuid;
mod outage_state;
mod output;
mod publish;
mod pull;
mod pull_status;
mod push;
mod queries;
mod record;
mod recover;
pub mod registry;
mod remove;
mod requests;
mod restore;
mod retention;
mod rules;
mod schedule;
mod schedules;
mod snapshot;
mod stream;
mod stream_config;
mod stream_requests;
#[cfg(test)]
mod tests;
mod tick;
mod timestamp;
mod transform;
mod upstream;

pub(crate) use account::{Account, Usage};
pub use ack::AckKind;
#[doc(hidden)]
pub use archive::whole as whole_archive;
pub(crate) use consumer_config::check_timestamp;
pub use direct::{DirectMessage, DirectPlace, DirectStatus};
pub use expiry::Expiry as MessageExpiry;
pub use fault::Fault;
pub use limits::Limits;
pub use listing::API_LEVEL;
pub use log::Meta as MessageMeta;
pub use outage_state::OutageState;
pub use output::{Delivery, Output, StoredMessage};
pub use publish::Publish;
pub use pull_status::{PullStatus, UnservedRemainder};
pub(crate) use record::ACCOUNT_MARK;
pub use record::{ConsumerState, PendingState};
pub use recover::{DurableConsumer, DurableState, DurableStream};
pub use requests::{ConsumerAction, Request, Response};
pub use schedules::ScheduleEntry;
pub use snapshot::{SnapshotEnd, SnapshotRequest};
pub use upstream::Position as SourcePosition;
pub(crate) use upstream::external::ExternalOrigin;

use alarm::{Alarms, Owner};
use api::{AccountApi, PullRequest};
use archives::Archives;
use bytes::Bytes;
use capture::Captures;
use cloudlysis_machine::cx::{ChangedRows, Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now};
pub use cloudlysis_machine::wire::jetstream as api;
pub use cloudlysis_machine::wire::jetstream::{AckSubject, MessageBy};
use indexing::Indexing;
use nuid::Nuid;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use stream::Stream;

/// Inputs of the machine.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    Published(Publish),
    /// A client sent an API request.
    Requested {
        /// Where the response is sent.
        reply: String,
        request: Request,
    },
    /// A client sent a pull request to a consumer.
    Pulled {
        stream: String,
        consumer: String,
        /// Where messages and statuses are sent.
        inbox: String,
        request: PullRequest,
        /// Whether the inbox has a subscriber.
        has_interest: bool,
    },
    /// A client answered a delivery.
    Acked {
        delivery: AckSubject,
        kind: AckKind,
        /// Where the server confirms that it has processed the ack, if the client waits for that.
        reply: Option<String>,
    },
    /// The subject has no subscriber any more. A push consumer that delivers to it stops. Pull requests with this inbox
    /// get no messages: they are dropped when they would be served next, unless the inbox has a subscriber again by
    /// then.
    InboxInterestLost {
        /// The inbox or the deliver subject.
        inbox: String,
    },
    /// The inbox of waiting pull requests has a subscriber again.
    InboxInterestGained {
        inbox: String,
    },
    /// A deliver subject has a subscriber: its consumers deliver. If no consumer delivers to this subject yet, the
    /// machine remembers it for the next consumer that is created; only the last such subject is remembered.
    InterestGained {
        subject: String,
        /// The queue group of the subscriber, if it is in one.
        group: Option<String>,
    },
    /// A deliver subject has no subscriber any more in this queue group, or outside of groups. The consumers that
    /// deliver to this group, or to none, stop.
    InterestLost {
        subject: String,
        /// The queue group, if the subscriber was in one.
        group: Option<String>,
    },
    /// A client answered a flow control request of a push consumer, on `$JS.FC.<stream>.<consumer>.<token>`.
    FlowControlled {
        stream: String,
        consumer: String,
        /// The token of the request.
        token: String,
        /// The last delivery that the client has, if it says so.
        last: Option<api::SequencePair>,
    },
    /// A client received a chunk of a snapshot, on `$JS.SNAPSHOT.ACK.<stream>.<snapshot>.<bytes>.<chunk>`.
    SnapshotAcked {
        snapshot: String,
        /// Receives a "no responders" status if there is no such snapshot.
        reply: Option<String>,
    },
    /// A client sent a chunk of an archive, on `$JS.SNAPSHOT.RESTORE.<stream>.<restore>`.
    RestoreChunk {
        restore: String,
        /// Where the chunk is acknowledged.
        reply: Option<String>,
        /// The chunk; an empty one ends the archive.
        payload: Bytes,
    },
    /// Snapshots or restores have work to do. The machine sends this to itself, so that they see the writes of earlier
    /// steps.
    ArchivesDue,
    /// Consumers have messages to deliver. The machine sends this to itself, so that a message is read only after the
    /// step that stored it. From any other sender it has no effect.
    DeliveriesDue,
    /// Streams have messages to copy from other streams. The machine sends this to itself, for the same reason.
    CopiesDue,
    /// Streams must write their index. The machine sends this to itself, for the same reason.
    IndexDue,
    /// The process stops in an orderly way: consumer states are written at once, and waiting pull requests end with a
    /// status.
    Stopping,
    /// Something happened that a real cluster does without a client's request.
    Faulted(Fault),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// The reasons why the machine needs a tick.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// It does not know the clocks yet, just after recovery.
    Waking,
    /// There were more deliveries than fit in one step.
    Delivery,
    /// There were more copies than fit in one step.
    Copying,
    /// A stream must write a run of its index.
    Indexing,
    /// A snapshot or a restore needs more than one step, or its client is silent.
    Archiving,
    /// The ack wait of a delivery ends.
    AckWait,
    /// A pull request expires.
    PullExpiry,
    /// A pull request or a push consumer must send a heartbeat.
    Heartbeat,
    /// A consumer may deliver again: its rate limit allows it, or its replay has reached the next message.
    Pacing,
    /// A consumer's pause ends.
    PauseEnd,
    /// A pinned client has not pulled for the whole priority timeout.
    PinExpiry,
    /// The state of a consumer must be written.
    ConsumerFlush,
    /// A consumer was not used for its inactivity threshold.
    Inactivity,
    /// The first message of a stream reaches the maximum age.
    MaxAge,
    /// The TTL of a message ends.
    MessageTtl,
    Schedule,
    /// An open batch is abandoned, unless its next message arrives.
    BatchIdle,
    /// The oldest message id leaves the duplicate window.
    DuplicateWindow,
}

/// Identifies a consumer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ConsumerKey {
    stream: Arc<str>,
    consumer: Arc<str>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct JetStream {
    limits: Limits,
    account: Account,
    /// Known only if the server has a limit in bytes.
    other_accounts: Usage,
    /// The clocks as of the last input. Not durable; `None` until the first input.
    clock: Option<Now>,
    /// The last creation time that was assigned, in nanoseconds since 1970. Not durable. Streams and consumers that are
    /// created in one process run never share a creation time.
    created_last_ns: u64,
    /// Not durable.
    nuid: Nuid,
    /// Partly durable, partly rebuilt: see [`Stream`].
    streams: BTreeMap<Arc<str>, Stream>,
    /// Finds the stream that captures a subject. Rebuilt on recovery.
    captures: Captures,
    /// Push consumers by deliver subject. Rebuilt on recovery.
    deliver_subjects: BTreeMap<Arc<str>, BTreeSet<ConsumerKey>>,
    /// The last deliver subject with a subscriber but without a consumer, and its queue group. Not durable.
    unclaimed_interest: Option<(String, Option<String>)>,
    /// Consumers that may have messages to deliver, in the order in which they became ready. Not durable.
    ready: VecDeque<ConsumerKey>,
    /// The next deadline of every stream, consumer and archive. Rebuilt on recovery.
    alarms: Alarms,
    /// The number of API requests and of errors since the process started. Not durable.
    api: AccountApi,
    /// The streams that copy from a stream, by its name. Rebuilt on recovery.
    downstreams: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// Streams that may have messages to copy. Not durable.
    copies_due: BTreeSet<Arc<str>>,
    /// Whether mirrors or sources may have changed since the server last asked. Not durable.
    have_origins_changed: bool,
    indexing: Indexing,
    /// Open snapshots and restores. Not durable.
    archives: Archives,
}

impl Machine for JetStream {
    type Config = Limits;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = DurableState;

    fn recover(limits: Limits, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Self::from_tables(limits, incarnation, txn)
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        self.wake(now, cx.txn())?;

        let is_index_step = matches!(input, Input::IndexDue);
        // Writing a run is slow, so it waits for a tick.
        self.indexing.may_write_runs |= matches!(input, Input::Tick(Tick));
        self.dispatch(now, input, cx)?;

        // An index step does not schedule another one: the rest of its work waits for the next tick.
        if !is_index_step {
            self.indexing.queue(cx);
        }
        self.check_reads()
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        // After recovery, the machine has no clock until its first input, so it asks for a tick at once.
        let Some(clock) = self.clock else { return Some((Mono::ZERO, Timer::Waking)) };
        if !self.ready.is_empty() {
            return Some((clock.mono, Timer::Delivery));
        }
        if !self.copies_due.is_empty() {
            return Some((clock.mono, Timer::Copying));
        }
        if self.archives.is_due() {
            return Some((clock.mono, Timer::Archiving));
        }
        if !self.indexing.due.is_empty() {
            return Some((clock.mono, Timer::Indexing));
        }
        self.alarms.first()
    }

    fn durable(&self) -> DurableState {
        self.durable_state()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        // A failed read can break an invariant, so it is reported first.
        let checked = self.check_invariants(txn);
        self.check_reads().and(checked)
    }

    fn check_changes(&self, txn: &dyn ReadTxn, _: &ChangedRows) -> Result<(), Halt> {
        let checked = self.check_without_scans(txn);
        self.check_reads().and(checked)
    }
}

impl JetStream {
    /// Handles an input, and schedules the steps that follow from it. Those steps return early and never schedule
    /// themselves, so that the work of a turn is limited.
    fn dispatch(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        match input {
            Input::Published(publish) => self.on_published(now, publish, cx)?,
            Input::Requested { reply, request } => self.on_requested(now, reply, request, cx)?,
            Input::InboxInterestGained { inbox } => self.on_inbox_interest_gained(&inbox),
            Input::Pulled { stream, consumer, inbox, request, has_interest } => {
                let inbox = pull::Inbox { subject: inbox, has_interest };
                self.on_pulled(now, &stream, &consumer, inbox, &request, cx);
            }
            Input::Acked { delivery, kind, reply } => self.on_acked(now, &delivery, &kind, reply, cx),
            Input::InboxInterestLost { inbox } => self.on_inbox_interest_lost(now, &inbox),
            Input::InterestGained { subject, group } => self.on_interest_gained(now, subject, group),
            Input::InterestLost { subject, group } => self.on_interest_lost(now, &subject, group.as_deref()),
            Input::FlowControlled { stream, consumer, token, last } => {
                self.on_flow_controlled(now, (&stream, &consumer, &token), last, cx);
            }
            Input::Stopping => self.on_stopping(now, cx),
            Input::Faulted(fault) => self.on_faulted(now, &fault, cx)?,
            Input::Tick(Tick) => self.on_tick(now, cx)?,
            Input::DeliveriesDue => return self.on_deliveries_due(now, cx),
            Input::SnapshotAcked { snapshot, reply } => self.on_snapshot_acked(snapshot, reply, cx),
            Input::RestoreChunk { restore, reply, payload } => {
                self.on_restore_chunk(now, &restore, reply, payload, cx);
            }
            Input::ArchivesDue => return self.on_archives_due(now, cx),
            Input::IndexDue => {
                self.on_index_due(cx);
                return Ok(());
            }
            Input::CopiesDue => {
                self.on_copies_due(now, cx)?;
                if !self.ready.is_empty() {
                    cx.then(Input::DeliveriesDue);
                }
                return Ok(());
            }
        }

        if self.archives.is_due() {
            cx.then(Input::ArchivesDue);
        }
        if !self.copies_due.is_empty() {
            cx.then(Input::CopiesDue);
        }
        if !self.ready.is_empty() {
            cx.then(Input::DeliveriesDue);
        }
        Ok(())
    }

    /// Keeps the clocks. With the first input after recovery, everything that needs clocks starts to run.
    fn wake(&mut self, now: Now, txn: &dyn ReadTxn) -> Result<(), Halt> {
        if self.clock.replace(now).is_some() {
            return Ok(());
        }
        self.nuid.wake(now.wall);
        for stream in self.streams.values_mut() {
            stream.ids.trim(now.wall, stream.config.duplicate_window_ns);
            for consumer in stream.consumers.values_mut() {
                consumer.restore(now, &stream.log, txn);
            }
        }
        for name in self.streams.keys().cloned().collect::<Vec<_>>() {
            self.arm_stream_and_consumers(now, &name);
        }
        self.rebuild_downstreams();
        self.check_reads()
    }

    /// Marks a consumer as ready to be served in the next step, if it has somewhere to deliver.
    fn mark_ready(&mut self, stream: &Arc<str>, consumer_name: &Arc<str>) {
        let Some(consumer) =
            self.streams.get_mut(stream).and_then(|stream| stream.consumers.get_mut(consumer_name))
        else {
            return;
        };
        if !consumer.in_ready_queue && consumer.can_deliver() {
            consumer.in_ready_queue = true;
            self.ready.push_back(ConsumerKey { stream: stream.clone(), consumer: consumer_name.clone() });
        }
    }

    /// After each change of a stream: sets its alarm, and notes whether its index must be written.
    fn arm_stream(&mut self, now: Now, name: &Arc<str>) {
        let stream = self.streams.get(name);
        if stream.is_some_and(|stream| stream.is_index_due(&self.limits)) {
            self.indexing.due.insert(name.clone());
        }
        let due = stream.and_then(|stream| stream.next_due(now));
        self.alarms.set(Owner::Stream(name.clone()), due);
    }

    /// Sets a consumer's alarm. If its state has changed, the state is written after the flush gap.
    fn arm_consumer(&mut self, now: Now, stream: &Arc<str>, consumer_name: &Arc<str>) {
        let flush_at = now.mono.plus_ms(self.limits.flush_gap_ms);
        let Some((_, _, consumer)) = self.consumer_mut(stream, consumer_name) else { return };
        if consumer.changed && consumer.flush_due.is_none() {
            consumer.flush_due = Some(flush_at);
        }
        let due = consumer.next_due();

        // A mirror or a source may read through this consumer.
        if consumer.config.ack_policy == api::AckPolicy::FlowControl {
            self.mark_copies_due(stream);
        }

        let key = ConsumerKey { stream: stream.clone(), consumer: consumer_name.clone() };
        self.alarms.set(Owner::Consumer(key), due);
    }

    /// Sets the alarms again after a change that may affect every consumer of a stream.
    fn arm_stream_and_consumers(&mut self, now: Now, name: &Arc<str>) {
        self.arm_stream(now, name);
        let Some(stream) = self.streams.get(name) else { return };
        for consumer in stream.consumers.keys().cloned().collect::<Vec<_>>() {
            self.arm_consumer(now, name, &consumer);
        }
    }

    /// A creation time, in nanoseconds since 1970, that is unique in this process run.
    fn created_ns(&mut self, now: Now) -> u64 {
        // The wall clock has only milliseconds, so the monotonic clock supplies the smaller digits.
        let time_ns = now.wall.as_ms() * 1_000_000 + now.mono.as_ns() % 1_000_000;
        self.created_last_ns = time_ns.max(self.created_last_ns + 1);
        self.created_last_ns
    }
}

/// Tells a client that nothing listens on a subject, if the client waits for a response.
fn no_responders(to: Option<String>, subject: impl FnOnce() -> String, cx: &mut Cx<'_, Input, Output>) {
    if let Some(to) = to {
        cx.emit(Output::Reply { to, response: Response::NoResponders { subject: subject() } });
    }
}
