//! Aggregates: a command is decided on the current state, its events are appended to the stream, and its caller gets
//! one response.
//!
//! ```text
//!  command ─► queue of its aggregate ─► known id? ─► same response
//!                                          │ no
//!                             ┌────────────▼─────────────┐
//!              ┌── refused ───┤ decide on the cached row ├── events ──► Appending ── stored ──► answer
//!              ▼              └────────────▲─────────────┘                │
//!           Loading (tail of the stream) ──┘◄── load ◄── conflict, duplicate, no response (after a pause)
//! ```
//!
//! The row is a cache of the stream and may be behind it. To accept a command on an old state is harmless: the append
//! expects the sequence at which the state was read, and fails otherwise. To refuse a command on an old state would be
//! wrong. So a refusal is decided only after the tail was read from the stream's leader (INV-AGG-7). Both rules hold
//! even if several nodes own the same aggregate.
//!
//! A caller that acts on refusals, like a saga, can ask for them to be recorded. Then the refusal is appended like
//! events and expects the same sequence. So two owners cannot answer one command differently (docs/internals/decisions/0003).
//!
//! A command may have a precondition on the version of the aggregate. It is checked on the state on which the command
//! is decided. As the append expects the sequence of that state, nothing can change in between. If a command id comes
//! with another command than before, it is refused, provided that the event log contains the fingerprint of the first
//! one.
//!
//! The broker answers a repeated append differently as a single server (conflict) and as a cluster (duplicate), and may
//! not answer at all. The reaction is always the same: load the tail, then decide again (INV-AGG-3).
//!
//! | table | rows |
//! |---|---|
//! | `aggregate` | state, version, last sequence, and the hash of the definition that made the state |
//! | `command` | command id → the position of its events; also rebuilt from the stream |
//! | `refusal` | recorded refusals by command id, also rebuilt from the stream; the latest unrecorded refusals |
//! | `checkpoint` | incarnation of the stream, last message appended or read, number of missing messages |
//! | `meta` | event types that occur in the event logs |
//!
//! Not persisted: commands in flight. Callers repeat a command under the same id.
//!
//! - INV-AGG-1: versions are contiguous from one.
//! - INV-AGG-2: a command id has one outcome.
//! - INV-AGG-3: after an unknown append or a conflict, the stream is read before deciding again.
//! - INV-AGG-4: attempts and queues are limited, and the caller always gets a response at the end. The response "not done"
//!   is given only if no append can be stored any more. An append without a response cannot be stored once the aggregate
//!   has a message after the sequence that it expected.
//! - INV-AGG-5: an event log that cannot be read is never skipped, and never treated as a refusal. Its commands wait until
//!   it can be read, or until an operator accepts the missing events (`gap`).
//! - INV-AGG-6: the stored state equals the fold of the stream up to its last sequence, under the definition that it
//!   names. If the definition has changed, the event log is read again from the first event before anything is decided.
//! - INV-AGG-7: a refusal is decided only on a state read from the stream after the command arrived.
//! - INV-AGG-8: the stream still contains the last event seen and everything before it, or the node stops.
//! - INV-AGG-9: a payload that was stored in an earlier form is converted by `upcast` before it is applied.
//! - INV-AGG-10: a request whose events were stored by another request is answered as a duplicate, at every node.
//! - INV-AGG-11: a failed program or an invalid command is no refusal: it is not recorded, and no saga reacts to it.
//! - INV-AGG-12: the rows of an aggregate's commands are removed only after its own row (`eviction`).
//! - INV-AGG-13: no two aggregates of a type and a tenant get the same unique value (`unique`).
//! - INV-AGG-14: the id of a command belongs to its caller: no caller gets the response to another one (`responses`).
//! - INV-AGG-15: only one attempt at a row of an import is carried out, whoever sends it (`responses`).
//!
//! Not here: who may send a command, and what it means. Which command starts next: `scheduler`. Erased aggregates: `erase`.
//! Requests that only read: `read`.

mod append;
mod bind;
mod command;
mod erase;
mod event_types;
mod eviction;
mod gap;
mod inspect;
pub mod keys;
mod limits;
mod load;
mod queues;
mod read;
mod record;
pub mod registry;
mod reply;
mod responses;
mod scheduler;
mod tail;
#[cfg(test)]
pub(crate) mod tests;
mod unique;

pub use erase::erasures_applied;
pub use event_types::known_events;
pub use inspect::{Inspection, Until};
pub use limits::{CONFLICTS_PER_ATTEMPT, Config, Limits};
pub use record::{AfterGaps, EvolveError, Record};
pub use responses::CommandRow;
pub use tail::TailReader;
pub use unique::Claim;

use bind::Binding;
use bytes::Bytes;
use cloudlysis_consumer::consumer::{Checkpoint, MessageFingerprint, NoStream, StreamFacts};
use cloudlysis_consumer::fairness::MESSAGES_PER_TURN;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::attempts::Attempts;
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::drain::{Drain, Remaining, Report};
use cloudlysis_machine::driver::registry::invariants::DRV_2;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::contract::Refusal;
use eviction::Eviction;
use queues::CommandQueues;
use registry::invariants;
use scheduler::Scheduler;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use unique::{ClaimId, Claims, KnownClaims};

/// Identifies a waiting caller within one process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// A message of an aggregate, as stored in the stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredEvents {
    pub seq: u64,
    pub headers: Headers,
    pub payload: Bytes,
}

/// The last messages of an aggregate's event log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tail {
    /// The messages in order.
    pub messages: Vec<StoredEvents>,
    /// Whether there are no more messages after them.
    pub complete: bool,
}

/// The response to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// Its events are stored, or a read has found its aggregate.
    Accepted {
        command_id: CommandId,
        /// The sequence of their message.
        seq: u64,
        /// The aggregate's version after them.
        version: u64,
        /// They were already stored before this request.
        duplicate: bool,
        /// The reply of the command. For a read, the state.
        reply: Option<Value>,
    },
    /// The command was refused. The same id always gets this response.
    Refused(Refusal),
    /// The aggregate type or command does not exist, or the program of the command or of a new event failed.
    Invalid(Refusal),
    /// The precondition does not hold. Nothing was done, and the id can be used again.
    PreconditionFailed {
        /// The aggregate's version; zero when it has no events.
        version: u64,
    },
    /// Definitely not done. Retry later under the same id.
    Busy { reason: &'static str },
    /// It may have been done. Retry under the same id.
    Unknown,
    /// The aggregate's event log cannot be read. An operator must look at it.
    Unreadable {
        /// What is wrong.
        detail: String,
    },
}

/// What happened.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// A caller sent a command.
    Commanded {
        /// The waiting caller.
        request: RequestId,
        command: Command,
    },
    /// An operator accepts that events of an aggregate are missing. The response is that of a refused command with the
    /// code [`GAP_ACCEPTED`](cloudlysis_machine::wire::envelope::GAP_ACCEPTED), because it is recorded in this form.
    GapAccepted {
        /// The waiting caller.
        request: RequestId,
        /// Contains the aggregate and the command id; the command's name does not matter.
        command: Command,
        reason: Reason,
    },
    /// An operator erases an aggregate. The response is that of an accepted command.
    ErasureRequested {
        request: RequestId,
        /// Contains the aggregate and the command id; the command's name does not matter.
        command: Command,
        reason: Reason,
        /// Whether an id without events is erased too.
        may_be_new: bool,
    },
    /// An operator lets an aggregate claim the unique values that it had before they were declared. The response is that of an
    /// accepted command, or the refusal for a value that is taken.
    ClaimRequested {
        request: RequestId,
        /// Contains the aggregate and the command id; the command's name does not matter.
        command: Command,
    },
    /// A request for the claim with this number was answered. Only this machine sends it.
    ClaimResponded { claim: u64, reply: Reply },
    /// The claim with this number can make its next request. Only this machine sends it.
    ClaimDue(u64),
    /// These aggregates are erased.
    Erased {
        aggregates: Vec<AggregateKey>,
        /// The revision of their announcement; `None` if this machine sends it.
        revision: Option<u64>,
    },
    /// A load was answered.
    Loaded {
        /// The token of the load.
        token: Token,
        /// The tail. A load is never refused.
        outcome: Outcome<Tail, std::convert::Infallible>,
    },
    /// An append was answered.
    Appended {
        /// The token of the append.
        token: Token,
        /// The broker's answer.
        outcome: Outcome<Published, PublishRefused>,
    },
    /// An inspection of the stream was answered.
    Inspected {
        /// The token of the inspection.
        token: Token,
        outcome: Outcome<StreamFacts, NoStream>,
    },
    /// The connection to the broker was lost or established.
    ConnectionChanged {
        /// Whether it is established now.
        connected: bool,
    },
    /// The store has reached the size of the cache.
    CacheFull,
    /// More rows of the cache can be removed. Only this machine sends it.
    EvictionDue,
    /// The node must stop.
    Stopped {
        /// How long commands in flight may take, in milliseconds.
        deadline_ms: u64,
    },
    /// The rows of an aggregate are up to date, so its command can continue. Only this machine sends it.
    Resumed(AggregateKey),
    /// The command of an aggregate was answered, so the next one can start. Only this machine sends it.
    Freed(AggregateKey),
    /// A tenant may start waiting commands. Only this machine sends it.
    CommandDue {
        tenant: TenantId,
        /// How many more commands it may start.
        remaining: u32,
    },
    /// Time has passed.
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// What an aggregate node requests.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// Read the identity and extent of the event stream.
    Inspect {
        /// Identifies the attempt.
        token: Token,
        /// The sequences whose messages are compared.
        look_at: Vec<u64>,
        /// Also read which messages erasures removed, because messages are missing.
        losses: bool,
    },
    /// Read the messages of an aggregate from a sequence on, from the stream's leader.
    Load {
        /// Identifies the attempt.
        token: Token,
        /// The subject of the aggregate.
        subject: String,
        /// The first sequence to read, or [`TailReader::LAST`].
        from_seq: u64,
        /// Most messages to read.
        messages_max: usize,
    },
    /// Append a message.
    Append {
        /// Identifies the attempt.
        token: Token,
        /// The subject of the aggregate.
        subject: String,
        /// The headers, with the message id and the expected last sequence.
        headers: Headers,
        payload: Bytes,
    },
    /// Request the deletion for an erased aggregate again, because it has got a claim since.
    DeleteClaims {
        /// The subject of the aggregate.
        subject: String,
    },
    /// Answer a caller.
    Reply {
        /// The waiting caller.
        request: RequestId,
        reply: Reply,
    },
    /// The drain has ended.
    Drained(Report),
}

/// The timers of an aggregate node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Bind to the stream.
    Bind,
    /// Check that the stream is still the same.
    Audit,
    /// Retry, or give up waiting for a response.
    Retry,
    /// The next time slice of a tenant whose commands wait.
    Slice,
    /// The next step of an eviction.
    Eviction,
    /// The end of a drain.
    Drain,
}

/// Identifies one aggregate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AggregateKey {
    pub tenant: TenantId,
    pub kind: Name,
    pub id: EntityId,
}

#[derive(Clone, PartialEq, Debug)]
struct PendingCommand {
    requester: Requester,
    command: Command,
    /// If the event log is still being loaded at this time, the caller is told that nothing was done.
    loading_deadline: Mono,
    task: Task,
    claims: KnownClaims,
}

/// Who gets the response to a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Requester {
    Caller(RequestId),
    /// A command of this node that waits for its unique values.
    Claim(ClaimId),
}

impl Requester {
    const fn number(self) -> u64 {
        match self {
            Self::Caller(RequestId(number)) | Self::Claim(number) => number,
        }
    }
}

/// What is done with an aggregate. Only [`Self::Decide`] runs the program of the command.
#[derive(Clone, PartialEq, Debug)]
enum Task {
    Decide,
    Read,
    AcceptGaps(Reason),
    Erase {
        reason: Reason,
        may_be_new: bool,
    },
    /// Claims the unique values of the present state.
    Claim,
    /// Appends a claim, if the last one for its value has this sequence.
    AppendClaim {
        last_seq: u64,
    },
    /// Makes sure that the event log has a message after this sequence, so that no append can expect it any more.
    ExpireClaim {
        after: u64,
    },
}

/// The command that an aggregate is processing.
#[derive(Clone, PartialEq, Debug)]
struct CurrentCommand {
    pending: PendingCommand,
    /// Appends and loads that failed or had no response.
    attempts: u32,
    /// Appends that failed because another writer was first.
    conflicts: u32,
    /// Whether an append of this command was sent and may be stored.
    appended: bool,
    /// The messages of all appends without a response. Only these can be in the event log without our knowledge.
    unanswered_messages: Vec<MessageFingerprint>,
    /// Whether a load found one of them. Any other message with this command id is that of another request.
    found_own: bool,
    /// The sequence that an append without a response expected. The append may still be stored, now or later, until the
    /// aggregate has a message after this sequence.
    unanswered: Option<u64>,
    /// The attempts are used up. The last load only shows whether an append was stored.
    is_final_load: bool,
    /// Whether the tail was read since the command arrived.
    has_read_tail: bool,
    /// Whether the event log was read again from its first event for this command.
    reloaded: bool,
    /// Whether the last append had a conflict that the next load must explain.
    conflicted: bool,
    stage: Stage,
}

/// What is needed to check the response to an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SentAppend {
    fingerprint: MessageFingerprint,
    /// The highest sequence seen when the append was sent. It must be stored after that.
    after_seq: u64,
}

/// What the caller gets once a message is stored.
#[derive(Clone, PartialEq, Debug)]
enum Response {
    Accepted {
        reply: Option<Value>,
    },
    /// The message records this refusal.
    Refused(Refusal),
}

#[derive(Clone, PartialEq, Debug)]
enum Stage {
    /// Between two steps of one turn.
    Deciding,
    /// The tail is being read.
    Loading { token: Token },
    /// The events, or the refusal, are being appended. `next` is the new row.
    Appending {
        token: Token,
        next: Box<Record>,
        response: Box<Response>,
        sent: SentAppend,
        /// The sequence that the append expects to be the last one.
        expected_last_seq: u64,
    },
    /// Waits before the tail is read again.
    Backoff { until: Mono },
}

/// The machine of an aggregate node. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Aggregate {
    config: Config,
    attempts: Attempts<AggregateKey>,
    /// Persisted.
    checkpoint: Checkpoint,
    binding: Binding,
    /// Since when the stream contradicts what was seen of it. Not persisted.
    contradicted_since: Option<Mono>,
    queues: CommandQueues,
    commands: usize,
    claims: Claims,
    scheduler: Scheduler,
    /// The stored event types of the event logs: see [`event_types`].
    event_types: BTreeSet<(Name, Name)>,
    eviction: Option<Eviction>,
    drain: Drain,
}

impl Aggregate {
    /// Why it cannot take commands at the moment; `None` if it can.
    #[must_use]
    pub fn not_ready(&self) -> Option<&'static str> {
        if self.drain.is_stopping() { Some("draining") } else { self.binding.not_ready() }
    }

    /// The number of commands in flight or waiting.
    #[must_use]
    pub fn commands(&self) -> usize {
        self.commands + self.claims.len()
    }

    /// What a drain still waits for.
    fn remaining_work(&self) -> Remaining {
        Remaining { in_flight: self.commands(), ..Remaining::default() }
    }
}

impl Machine for Aggregate {
    type Config = Config;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = Checkpoint;

    /// A tenant may start many commands in one step, and each command takes several steps.
    const CASCADE_STEPS_MAX: usize = 16 * MESSAGES_PER_TURN as usize;

    fn recover(mut config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        if config.definitions.values().any(|definition| !definition.unique.is_empty()) {
            let claims = AggregateDef::of_claims();
            config.definitions.insert(claims.name.clone(), Arc::new(claims));
        }

        let scheduler = Scheduler::new(config.limits.slice_ns);
        Ok(Self {
            config,
            attempts: Attempts::new(incarnation),
            checkpoint: bind::read_checkpoint(txn)?,
            binding: Binding::at_once(),
            contradicted_since: None,
            queues: CommandQueues::default(),
            commands: 0,
            claims: Claims::default(),
            scheduler,
            event_types: known_events(txn)?.into_keys().collect_tree(),
            eviction: None,
            drain: Drain::Running,
        })
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        match input {
            Input::Commanded { request, command } => {
                let task = if command.read.is_some() { Task::Read } else { Task::Decide };
                self.on_commanded(now, Requester::Caller(request), command, task, cx)
            }
            Input::GapAccepted { request, command, reason } => {
                self.on_commanded(now, Requester::Caller(request), command, Task::AcceptGaps(reason), cx)
            }
            Input::ErasureRequested { request, command, reason, may_be_new } => self.on_commanded(
                now,
                Requester::Caller(request),
                command,
                Task::Erase { reason, may_be_new },
                cx,
            ),
            Input::ClaimRequested { request, command } => {
                self.on_commanded(now, Requester::Caller(request), command, Task::Claim, cx)
            }
            Input::ClaimResponded { claim, reply } => self.on_claim_responded(now, claim, reply, cx),
            Input::ClaimDue(claim) => self.on_claim_due(now, claim, cx),
            Input::Erased { aggregates, revision } => self.on_erased(now, &aggregates, revision, cx),
            Input::Loaded { token, outcome } => self.on_loaded(now, token, outcome, cx),
            Input::Appended { token, outcome } => self.on_appended(now, token, outcome, cx),
            Input::Inspected { token, outcome } => self.on_inspected(now, token, outcome, cx),
            Input::ConnectionChanged { connected } => {
                self.on_connection_changed(connected);
                Ok(())
            }
            Input::Stopped { deadline_ms } => {
                self.drain.stop(now, deadline_ms, self.config.faults);
                Ok(())
            }
            Input::CacheFull => {
                self.on_cache_full(now);
                Ok(())
            }
            Input::EvictionDue => self.evict(cx),
            Input::Resumed(key) => self.proceed(now, &key, cx),
            Input::Freed(key) => self.start_next(now, &key, cx),
            Input::CommandDue { tenant, remaining } => self.on_command_due(now, tenant, remaining, cx),
            Input::Tick(Tick) => self.on_tick(now, cx),
        }
    }

    fn step_took(&mut self, ns: u64) {
        self.scheduler.took(ns);
    }

    fn released(&mut self) {
        self.scheduler.renew();
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        let timer = if self.binding.is_bound() { Timer::Audit } else { Timer::Bind };
        let binding = self.binding.deadline().map(|at| (at, timer));
        let retry = self.attempts.deadline().map(|at| (at, Timer::Retry));
        let drain = self.drain.deadline(self.remaining_work()).map(|at| (at, Timer::Drain));
        let waiting = self.scheduler.deadline().map(|at| (at, Timer::Slice));
        let eviction = self.eviction.as_ref().map(|eviction| (eviction.due_at, Timer::Eviction));
        let claim = self.claims.deadline().map(|at| (at, Timer::Retry));
        [binding, retry, claim, waiting, eviction, drain].into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    fn durable(&self) -> Checkpoint {
        self.checkpoint.clone()
    }

    fn check_changes(&self, txn: &dyn ReadTxn, _: &cloudlysis_machine::cx::ChangedRows) -> Result<(), Halt> {
        // The full check reads only the checkpoint.
        self.check(txn)
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let stored = bind::read_checkpoint(txn)?;
        invariant!(
            stored == self.checkpoint,
            DRV_2,
            "in memory: {:?}, in the table: {stored:?}",
            self.checkpoint
        );

        let mut commands = 0;
        for (key, queue) in self.queues.iter() {
            let queued = queue.len();
            invariant!(queued > 0, invariants::AGG_4, "an empty queue was not removed: {key:?}");
            invariant!(
                queued <= self.config.limits.commands_per_aggregate_max,
                invariants::AGG_4,
                "{queued} commands are queued for {key:?}"
            );
            commands += queued;
        }

        invariant!(
            commands == self.commands,
            invariants::AGG_4,
            "{commands} commands are queued, but the count is {}",
            self.commands
        );
        invariant!(
            commands <= self.config.limits.commands_max,
            invariants::AGG_4,
            "{commands} commands are queued"
        );
        Ok(())
    }
}
