//! The outbox relay: it sends stored commands and messages, and repeats an attempt until the response is definite.
//!
//! ```text
//!                    ┌─────────────────────── Backoff ◄── Unknown, Busy ──┐
//! enqueue ─► Waiting ─► lane head, free space ─► InFlight ─── Done, Refused ─► row removed, settlement to the owner
//!                                                   │ Conflict
//!                                                   └─► Looking ─ own message ─► Done
//!                                                          │     └ other message ─► Refused
//!                                                          └ no message, Unknown ─► Backoff
//!
//! Failed, or tried for too long ─► GivenUp ─► the owner stores a dead letter, row removed      (given_up.rs)
//! ```
//!
//! The owner of the relay is the runner. An entry is a row; its position is its identity.
//!
//! - A command is sent to its aggregate. An aggregate gives the same response to the same command id, so an attempt
//!   without a response is simply repeated.
//! - A message is published on a subject that only this entry uses, and the publish expects that the subject is empty.
//!   The NATS server checks this before it stores the message. After a conflict the relay reads the message on the
//!   subject, for it may be its own.
//!
//! Neither depends on the duplicate window of the stream. An effect for the ledger of the same store is not sent (`local`).
//!
//! The entries of one lane (such as one saga instance or one effect command) are sent in order and one at a time. Lanes
//! do not wait for each other. At most `tracked_max` entries are in memory; the others wait on disk, in order. Entries whose
//! receiver is unavailable do not count (`waiting`).
//!
//! The owner suspends the relay while it is not sure that the streams are the ones it knows. Then nothing is sent,
//! and a response that says that something is stored is ignored: it is evidence of the log in which the message is
//! stored, and evidence of another log must not replace what is known (docs/internals/decisions/0007).
//!
//! Durable: the `outbox` rows, the tail. Derived on recovery: the number of rows, by tenant and target. Set by the
//! owner after recovery: the blocked lanes. Lost on purpose: attempts, pauses, the order of the tenants.
//!
//! - INV-OUT-1: the entries of one lane are sent in order, one at a time.
//! - INV-OUT-2: a row is removed only after a definite response, or in the commit that stores the entry as a dead letter
//!   or in the ledger.
//! - INV-OUT-3: the message id names the entry, not the attempt.
//! - INV-OUT-4: at most `in_flight_max` entries are in flight, at most `in_flight_tenant_max` of one tenant.
//! - INV-OUT-5: positions only grow, also after a restart and when the table is empty.
//! - INV-OUT-6: after a conflict the relay reads the message on the subject before it decides.
//! - INV-OUT-7: a tenant that has entries has one in memory, and waits for at most one entry of every other tenant.
//! - INV-OUT-8: while an entry of a lane is a dead letter, no entry of the lane is sent; all of them become dead
//!   letters, in order.
//! - INV-OUT-9: an entry is given up only if its command failed, or after it was retried for the configured time.
//!
//! Limit: at most `tracked_max` entries are in memory, plus one of every tenant that has any, plus the lanes that an
//! operator released. The only entry of a tenant in memory may be in backoff: while other tenants fill the memory, the
//! later entries of this tenant wait for it.
//!
//! Not here: what a response means to a saga or a schedule; storing dead letters.

mod check;
mod delays;
mod entry;
mod fair_queue;
mod given_up;
pub mod keys;
mod local;
pub mod registry;
mod relay;
mod rows;
mod stored;
#[cfg(test)]
pub(crate) mod tests;
mod unsettled;
mod waiting;

pub use cloudlysis_manifest::program::contract::{CommandAccepted, CommandRefused};
pub use delays::{SendDelay, SendDelays, SendError};
pub use entry::{Body, Destination, Entry, Origin, Row, Target, WorkRef, instance_of_lane, lane_of_instance};
pub use given_up::{COMMAND_FAILED, GivenUp};
pub use rows::{PageRequest, RowsPage, RowsPart, lanes_of_rows};
pub use stored::{for_each_entry, restored_dead_letter};
pub use unsettled::{has_unsettled, last_position, unsettled_lanes};

use cloudlysis_consumer::consumer::MessageFingerprint;
use cloudlysis_machine::attempts::Attempts;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_machine::{CollectTree, invariant};
use cloudlysis_manifest::program::contract::{ReadTarget, Refusal};
use delays::Denials;
use entry::corrupt;
use fair_queue::FairQueue;
use registry::{faults, invariants, marks};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

const TAIL: &[u8] = b"outbox_tail";

/// Limits of a relay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Most entries in flight.
    pub in_flight_max: usize,
    /// Most entries of one tenant in flight; at least one.
    pub in_flight_tenant_max: usize,
    /// Most entries in memory.
    pub tracked_max: usize,
    /// Most entries of one tenant in memory.
    pub tracked_tenant_max: usize,
    /// How long the relay waits for a response, in milliseconds: longer than the timeout of the adapter.
    pub attempt_timeout_ms: u64,
    /// First pause before a retry, in milliseconds.
    pub backoff_ms: u64,
    /// Longest pause before a retry, in milliseconds.
    pub backoff_ms_max: u64,
    /// How long an entry is retried, in milliseconds, from the moment it was decided.
    pub retry_ms_max: u64,
}

/// What a relay needs besides its tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    pub limits: Limits,
    /// For the jitter of the pauses.
    pub seed: u64,
    pub faults: InjectedFaults,
}

/// The message on a subject of a stream, if there is one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Found {
    Nothing,
    Message {
        seq: u64,
        /// Its `Nats-Msg-Id` header.
        msg_id: Option<String>,
    },
}

/// Inputs of a relay. Entries are added with [`Outbox::enqueue`].
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// The response of an aggregate; `Unknown` when there was none.
    CommandResponded { token: Token, outcome: Outcome<CommandAccepted, CommandRefused> },
    /// A command has no response, and the reason is known.
    CommandWithoutResponse { token: Token, error: SendError },
    /// The response of the NATS server to a publish; `Unknown` when there was none.
    PublishResponded { token: Token, outcome: Outcome<Published, PublishRefused> },
    /// The response to [`Output::ReadMessage`].
    MessageRead {
        token: Token,
        /// A read is never refused for good.
        outcome: Outcome<Found, std::convert::Infallible>,
    },
}

/// Requests of a relay. The token names the attempt.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    Submit {
        token: Token,
        command: Command,
    },
    /// Publish a message, unless there is already one on its subject.
    Publish {
        token: Token,
        /// The stream that must store it.
        stream: PlatformStream,
        /// Only this entry uses it.
        subject: String,
        /// Among them the message id and the expectation.
        headers: Headers,
        payload: String,
    },
    /// Read a message on a subject, from the leader of the stream.
    ReadMessage {
        token: Token,
        stream: PlatformStream,
        subject: String,
        place: SubjectEnd,
    },
}

/// Which message on a subject is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SubjectEnd {
    /// The first one. A message of this relay is always the first on its subject, for its publish expects that.
    First,
    /// The last one, which another client may have published later. Only an injected fault reads it.
    Last,
}

/// The timers of a relay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// A retry is due, or an attempt has had no response for too long.
    Retry,
}

/// How an entry ended. It is for the saga, effect or schedule that the entry comes from.
#[derive(Clone, PartialEq, Debug)]
pub struct Settlement {
    pub position: u64,
    pub origin: Origin,
    pub end: End,
    /// What it has asked for, if it is a read.
    pub read: Option<ReadTarget>,
    /// The stored message, or the stored events of the command.
    pub stored: Option<Stored>,
    pub waited: EntryStats,
    /// An operator replayed the entry since the last start.
    pub was_dead_letter: bool,
}

/// Statistics of an entry that ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryStats {
    pub target: Target,
    /// From the decision to the end of the entry, in milliseconds.
    pub took_ms: u64,
}

/// Statistics of all entries with the same target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Entries in the outbox, including those in flight.
    pub depth: u64,
    pub in_flight: usize,
}

/// A message of this relay in its stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stored {
    pub stream: PlatformStream,
    pub seq: u64,
    pub fingerprint: MessageFingerprint,
}

/// How an entry ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// The aggregate accepted the command.
    Accepted(CommandAccepted),
    /// The message is stored in its stream.
    Published { seq: u64 },
    /// It will never be carried out.
    Refused(Refusal),
}

#[derive(Clone, PartialEq, Debug)]
enum State {
    /// It waits for an earlier entry of its lane, or for free space in flight.
    Waiting,
    /// It was sent and has no response yet.
    InFlight { token: Token },
    /// After a conflict, the relay reads the message on its subject.
    Looking { token: Token },
    /// It waits for the next attempt.
    Backoff { until: Mono },
    /// Its receiver is unavailable, and another entry is the probe.
    AwaitingReceiver,
    /// It waits until its owner stores it as a dead letter.
    GivenUp(given_up::Reason),
}

#[derive(Clone, PartialEq, Debug)]
struct TrackedEntry {
    tenant: TenantId,
    lane: Arc<str>,
    target: Target,
    is_local: bool,
    enqueued_at: Wall,
    attempt: u32,
    /// When an attempt first failed since the last start.
    failing_since: Option<Mono>,
    last_failure: Option<Box<given_up::Failure>>,
    was_dead_letter: bool,
    /// Its lane waits for an unavailable receiver.
    is_parked: bool,
    /// The receiver whose probe it is.
    probes: Option<Arc<str>>,
    state: State,
}

/// One relay. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Outbox {
    config: Config,
    attempts: Attempts<u64>,
    /// Durable: the position of the next entry.
    tail: u64,
    /// Derived: rows in the table and entries in flight.
    loads: BTreeMap<Target, Load>,
    fair_queue: FairQueue,
    tracked: BTreeMap<u64, TrackedEntry>,
    lanes: BTreeMap<Arc<str>, VecDeque<u64>>,
    receivers: BTreeMap<Arc<str>, waiting::Receiver>,
    /// Lane heads that the owner must store as dead letters.
    given_up: BTreeSet<u64>,
    local: local::LocalEffects,
    /// Derived: lanes that have dead letters.
    blocked_lanes: BTreeSet<Arc<str>>,
    /// Lost on purpose: after a recovery the owner sets it again.
    is_suspended: bool,
    denials: Denials,
}

impl Outbox {
    /// Reads the tail and counts the rows.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut fair_queue = FairQueue::new(config.limits, config.faults);
        let mut loads: BTreeMap<_, _> = Target::ALL.map(|target| (target, Load::default())).collect_tree();
        let mut last = None;
        // All rows are counted, once per start: a scan that stops early would miss rows, and all of them must be sent
        // anyway.
        for row in Table::Outbox.rows(txn, b"") {
            let (key, row) = &row?;
            let (tenant, position) = parse_key(key)?;
            let target = Row::target(row)?;
            fair_queue.row_added(&tenant, position);
            fair_queue.mark_on_disk(&tenant);
            loads.entry(target).or_default().depth += 1;
            last = last.max(Some(position));
        }

        let tail = match txn.get(Table::Meta, TAIL)? {
            Some(row) => keys::parse_position(row).ok_or_else(|| corrupt("the tail is not a position"))?,
            None => 0,
        };
        let tail = if config.faults.has(faults::OUTBOX_TAIL_NOT_PERSISTED) {
            last.map_or(0, |last| last + 1)
        } else {
            tail
        };
        invariant!(
            last.is_none_or(|last| last < tail),
            invariants::OUT_5,
            "the tail {tail} is not after the last entry {last:?}"
        );

        Ok(Self {
            config,
            attempts: Attempts::new(incarnation),
            tail,
            loads,
            fair_queue,
            tracked: BTreeMap::new(),
            lanes: BTreeMap::new(),
            receivers: BTreeMap::new(),
            given_up: BTreeSet::new(),
            local: local::LocalEffects::default(),
            blocked_lanes: BTreeSet::new(),
            is_suspended: false,
            denials: Denials::default(),
        })
    }

    /// Adds an entry. It is sent after this commit.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn enqueue<I>(&mut self, now: Now, entry: &Entry, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        let position = self.tail;
        let tenant = entry.tenant();
        self.tail += 1;
        cx.put(Table::Outbox, &keys::outbox(tenant, position), &Row::encode(entry, now.wall));
        cx.put(Table::Meta, TAIL, &keys::position(self.tail));
        self.load_of(entry.target()).depth += 1;
        self.fair_queue.row_added(tenant, position);

        // An entry must not overtake those of its tenant that wait on disk. After a start, it overtakes no tenant (INV-OUT-7).
        let is_behind = self.fair_queue.is_on_disk(tenant) || self.fair_queue.awaits_first_read();
        if !is_behind && self.fair_queue.free_space(tenant) > 0 {
            self.track(position, entry, now.wall);
            self.dispatch_ready(now, Some((position, entry)), cx)?;
        } else {
            self.fair_queue.mark_on_disk(tenant);
            cx.mark(marks::OUTBOX_WINDOW_FULL);
        }
        Ok(())
    }

    /// Handles what is due by now.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn tick<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        self.wake(now, cx);
        self.fill(cx.txn())?;
        self.dispatch_ready(now, None, cx)
    }

    /// When the relay needs the next tick.
    #[must_use]
    pub fn deadline(&self) -> Option<(Mono, Timer)> {
        let can_send = !self.is_suspended && self.in_flight() < self.config.limits.in_flight_max;
        let startable = can_send && self.fair_queue.any_ready();
        if startable || self.has_local_effect() || self.fair_queue.can_load() {
            return Some((Mono::ZERO, Timer::Retry));
        }
        self.attempts.deadline().map(|at| (at, Timer::Retry))
    }

    #[must_use]
    pub const fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Suspends the relay, because the streams may not be the ones it knows, or ends that. It continues at its
    /// next tick.
    pub fn suspend(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended && !self.config.faults.has(faults::OUTBOX_NEVER_HELD);
    }

    /// Entries in the outbox, including those in flight.
    #[must_use]
    pub fn depth(&self) -> u64 {
        self.loads.values().map(|load| load.depth).sum()
    }

    /// Statistics of all entries, by target.
    pub fn loads(&self) -> impl Iterator<Item = (Target, Load)> {
        self.loads.iter().map(|(target, load)| (*target, *load))
    }

    /// Whether the first entry of a lane is a command. It may be carried out already, although no response has arrived.
    /// A lane with dead letters counts as such. `None` if the lane may have entries that are only on disk.
    #[must_use]
    pub fn awaits_command(&self, tenant: &TenantId, lane: &str) -> Option<bool> {
        if self.blocked_lanes.contains(lane) {
            return Some(true);
        }

        let first =
            self.lanes.get(lane).and_then(VecDeque::front).and_then(|position| self.tracked.get(position));
        match first {
            Some(entry) => Some(entry.target == Target::Aggregates),
            None if self.fair_queue.is_on_disk(tenant) => None,
            None => Some(false),
        }
    }

    /// When the oldest entry was decided. The first entry of every tenant is in memory.
    #[must_use]
    pub fn oldest(&self) -> Option<Wall> {
        self.tracked.values().next().map(|tracked| tracked.enqueued_at)
    }

    /// The statistics of the entries with this target.
    fn load_of(&mut self, target: Target) -> &mut Load {
        self.loads.entry(target).or_default()
    }

    /// Entries in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.attempts.in_flight()
    }

    /// What a recovered relay must agree with.
    #[must_use]
    pub fn durable(&self) -> (u64, u64) {
        (self.tail, self.depth())
    }
}

fn parse_key(key: &[u8]) -> Result<(TenantId, u64), Halt> {
    keys::parse_outbox(key)
        .and_then(|(token, position)| Some((TenantId::from_token(token)?, position)))
        .ok_or_else(|| corrupt("a key has no valid tenant and position"))
}

impl TrackedEntry {
    /// The token of its attempt, if one is in flight.
    const fn token(&self) -> Option<Token> {
        match self.state {
            State::InFlight { token } | State::Looking { token } => Some(token),
            State::Waiting | State::Backoff { .. } | State::AwaitingReceiver | State::GivenUp(_) => None,
        }
    }
}
