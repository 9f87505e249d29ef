//! A consumer with its own checkpoint: messages are delivered at least once, and applied exactly once in stream order.
//!
//! ```text
//!            Inspected            Positioned
//! Unbound ──────────► decide ──────────────► Bound ── Delivered ─► admit ─► Apply │ Drop
//!    ▲   Inspect         │ Position            │  ▲                 │
//!    │                   └─► Halt::Fenced      │  └── Fetch ────────┘
//!    └── gap, consumer gone, silence ──────────┘                         Stopped ◄── stop()
//! ```
//!
//! The checkpoint `(stream incarnation, sequence)` is stored in our own table, in the same commit as the consequences
//! of the message. The durable consumer on the broker is only a cursor. Each binding creates it again at `checkpoint + 1`,
//! unless it is exactly there already (module `reuse`). So it does not matter what the broker remembers: a crash may roll
//! back its acks, ack floors and delivery counts. And nothing has to wait for an ack timeout.
//!
//! | input | reaction |
//! |---|---|
//! | `Inspected` | same incarnation, nothing lost: `Position`; otherwise the partition stops with a fence |
//! | `Positioned` | `Fetch` |
//! | delivery | new and without a gap: apply, then `Ack` or `Term` after the commit; at or below the checkpoint: `Ack` |
//! | `PullEnded`, `Heartbeat` | another `Fetch`; or bind again (always after a failed pull: the log may be another one) |
//! | `ConnectionChanged` | unbound until the connection is back |
//!
//! Persisted: the `checkpoint` row. Not persisted: tokens, pulls, the bound consumer.
//!
//! - INV-CONSUMER-1: acked ≤ durable ≤ applied ≤ delivered (acks are outputs of the commit that stored the checkpoint).
//! - INV-CONSUMER-2: messages are applied in the order of the stream, without gaps: consumer sequences grow by one within a
//!   generation.
//! - INV-CONSUMER-3: the checkpoint in memory is the checkpoint in the table.
//! - INV-CONSUMER-4: outstanding pulls never request more than `in_flight_max` messages.
//! - INV-CONSUMER-5: a delivery of an earlier generation changes nothing.
//! - INV-CONSUMER-6: the stream still contains what was applied, or the partition stops (see `checkpoint`).
//! - INV-CONSUMER-7: a consumer that finds another store's consumer in its place pulls nothing, and stops. It does so
//!   even if that consumer is missing for a moment, because its owner may delete and create it at a binding. If the
//!   other store belongs to another partition, it first gets time to release the tenant.
//!
//! Module [`requests`]: the requests behind `Inspect` and `Position`. Module `tenants`: whose messages are applied, and how
//! tenants are added. Module `previous_owner`: what the owner of a lost store had seen. Module `watermark`: up to which
//! moment nothing is missing. Module `outage`: since when the stream can store. Module `delivery_count`: `max_deliver`.
//!
//! Not here: the meaning of messages, dead letters, the number of partitions.

mod admit;
pub mod audit;
mod bind;
pub mod checkpoint;
mod delivery_count;
pub mod erase;
mod facts;
pub mod keys;
mod lease;
mod outage;
mod previous_owner;
mod pull;
pub mod registry;
pub mod requests;
pub mod reuse;
mod tenants;
#[cfg(test)]
pub(crate) mod tests;
mod watermark;

pub use admit::{Admission, AdmittedDelivery};
pub use checkpoint::{Checkpoint, MessageFingerprint, ObservedMessage};
pub use facts::{ConsumerFacts, NoStream, Overlap, PositionRefused, Positioned, Siblings, StreamFacts};
pub use lease::LeaderLease;
pub use previous_owner::{PreviousOwner, by_cause_of, seen_by};
pub use tenants::{CatchUp, Members};

use crate::erasure::Erased;
use crate::placement::Tenants;
use bind::Unbound;
use bytes::Bytes;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::invariant;
use cloudlysis_machine::outcome::{Outcome, Token, Tokens};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::jetstream::{ConsumerConfig, PullRequest};
use cloudlysis_machine::wire::stream::{ConsumerName, PlatformStream};
use cloudlysis_machine::wire::subject::Filter;
use delivery_count::DeliveryCount;
use pull::Bound;
pub use pull::PullEnd;
use registry::{faults, invariants};
use std::collections::BTreeSet;
use watermark::Watermark;

/// The default of [`Limits::batch`].
pub const BATCH_DEFAULT: u64 = 256;
/// See [`Config::expires`]. Erasures wait this long for a replica that has lost its disk.
pub const EXPIRY_MS: u64 = 120_000;

/// The limits of one consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Messages requested by one pull.
    pub batch: u64,
    /// Messages requested by all open pulls together; also the consumer's `max_ack_pending`.
    pub in_flight_max: u64,
    /// The ack timeout: how long the broker waits for an ack before it delivers again, in milliseconds.
    pub ack_wait_ms: u64,
    /// When a pull expires, in milliseconds.
    pub pull_expires_ms: u64,
    /// The interval of idle heartbeats from the broker, in milliseconds; at most half of `pull_expires_ms`.
    pub heartbeat_ms: u64,
    /// The timeout of an inspection or positioning, in milliseconds.
    pub request_timeout_ms: u64,
    /// How long a stream must contradict what was seen of it before the partition stops, in milliseconds. It must be
    /// longer than a server that lost its cluster continues to answer.
    pub confirm_ms: u64,
    /// The interval at which a bound consumer checks that the stream is still the same, in milliseconds.
    pub audit_ms: u64,
    /// A message that was delivered this often without being applied becomes a dead letter; 0 for no limit.
    pub max_deliver: u64,
    /// Shortest pause before binding again, in milliseconds.
    pub rebind_ms: u64,
    /// Longest pause before binding again, in milliseconds.
    pub rebind_ms_max: u64,
    /// How often in a row a durable consumer is reused although nothing has arrived from it. Then it is replaced.
    pub reuses_max: u32,
}

/// The settings of one consumer.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// The name of the durable consumer.
    pub consumer: ConsumerName,
    /// The stream it reads.
    pub stream: PlatformStream,
    /// The subjects it reads, for all tenants.
    pub filters: Vec<Filter>,
    /// The tenants whose messages are applied.
    pub tenants: Tenants,
    /// Tenants that another partition may have too, because their views can move.
    pub moved: BTreeSet<TenantId>,
    /// The broker removes the durable consumer when nobody has pulled from it for [`EXPIRY_MS`].
    pub expires: bool,
    /// Erased tenants: their messages are skipped for good.
    pub erased: Erased,
    /// No other tenant has ever had a message on the stream. So a store that had all tenants may continue with these
    /// only.
    pub had_no_other_tenants: bool,
    /// The id of our store. Two stores must not share a consumer.
    pub store_id: String,
    /// Take over the consumer of another store, and accept that messages before the first one of the stream were
    /// removed.
    pub adopt: bool,
    /// With `adopt`: also accept that the stream was replaced by another one, and read all of it. Only for machines
    /// that recognise what they have applied already.
    pub accepts_replaced_stream: bool,
    pub limits: Limits,
    /// The seed for jitter.
    pub seed: u64,
    pub faults: InjectedFaults,
}

/// One delivered message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The positioning of the consumer that it belongs to.
    pub generation: Token,
    pub subject: String,
    pub headers: Headers,
    pub payload: Bytes,
    /// Its sequence in the stream.
    pub stream_seq: u64,
    /// When the broker stored it, in nanoseconds since 1970.
    pub stored_at_ns: u64,
    /// Its number among the deliveries of this consumer, redeliveries included.
    pub consumer_seq: u64,
    /// How many messages the broker still has for this consumer.
    pub pending: u64,
    /// The reply subject for its ack.
    pub ack: String,
}

/// What happened, for a consumer. Deliveries do not come this way, but through [`CheckpointedConsumer::admit`].
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// An inspection was answered.
    Inspected {
        /// The token of the inspection.
        token: Token,
        outcome: Outcome<StreamFacts, NoStream>,
    },
    /// A positioning was answered.
    Positioned {
        /// The token of the positioning.
        token: Token,
        outcome: Outcome<Positioned, PositionRefused>,
    },
    /// A pull ended.
    PullEnded {
        /// The positioning of the consumer that was pulled from.
        generation: Token,
        /// The token of the pull.
        pull: Token,
        end: PullEnd,
    },
    /// The broker sent an idle heartbeat.
    Heartbeat {
        /// The positioning of the consumer that it is about.
        generation: Token,
        /// The consumer sequence of the last delivery.
        last_consumer_seq: u64,
    },
    /// The connection to the broker was lost or established.
    ConnectionChanged {
        /// Whether it is established now.
        connected: bool,
    },
}

/// What a consumer requests.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// Read the identity and extent of the stream, and the state of the consumer.
    Inspect {
        /// Identifies the attempt.
        token: Token,
        stream: PlatformStream,
        consumer: ConsumerName,
        /// The sequences whose messages are compared.
        look_at: Vec<u64>,
        /// Also check whether consumers of other partitions have any of these tenants.
        tenants: Option<Tenants>,
        /// Also read which messages erasures removed, because messages are missing.
        losses: bool,
        /// A request may be repeated while the broker elects a leader, because the consumer need not notice that.
        may_repeat: bool,
    },
    /// Provide a consumer with this configuration, and receive its deliveries under a new generation.
    Position {
        /// Identifies the attempt, and the generation if it succeeds.
        token: Token,
        stream: PlatformStream,
        /// The configuration of the new consumer.
        consumer: Box<ConsumerConfig>,
        /// The existing consumer need not be replaced if it is [reusable](reuse::is_reusable).
        may_reuse: bool,
    },
    /// Delete our consumer, which nothing reads any more. There is no response: inspect again to see whether it is gone.
    Remove { stream: PlatformStream, consumer: ConsumerName },
    /// Pull messages.
    Fetch {
        /// The positioning of the consumer to pull from.
        generation: Token,
        /// Identifies the pull.
        pull: Token,
        /// The number of messages, and the expiry.
        request: PullRequest,
    },
    /// The message is applied and must not be delivered again.
    Ack {
        /// The reply subject of the delivery.
        ack: String,
    },
    /// The message is a dead letter and must not be delivered again.
    Term {
        /// The reply subject of the delivery.
        ack: String,
        /// The reason, for the broker's advisory.
        reason: String,
    },
}

/// The timers of a consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Bind again, or give up waiting for a response.
    Bind,
    /// A pull without any sign of life.
    Silence,
    /// Check that the stream is still the same.
    Audit,
    /// Pull the next message, and count its delivery.
    DeliveryCount,
}

/// The state of a consumer, for readiness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsumerStatus {
    /// Not bound to its stream.
    Unbound,
    /// The stream does not exist.
    NoStream,
    /// Bound, and pulling messages.
    Bound,
    /// Stopped; it will not start again.
    Stopped,
}

#[derive(Clone, PartialEq, Debug)]
enum Phase {
    Unbound(Unbound),
    Bound(Bound),
    Stopped,
}

/// One consumer. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct CheckpointedConsumer {
    config: Config,
    key: Vec<u8>,
    /// Persisted.
    checkpoint: Checkpoint,
    /// Persisted.
    members: Members,
    /// `members` is not in the table yet.
    members_unsaved: bool,
    /// This store replaces one that was lost.
    replaces: bool,
    /// This store was restored from a backup.
    is_restored: bool,
    /// The last sequence of the events in that backup, if it was exact.
    backup_end: Option<u64>,
    /// Persisted. What was in the stream when this store replaced a lost one.
    before: Option<PreviousOwner>,
    /// Persisted. See [`CheckpointedConsumer::by_cause`].
    by_cause: Option<u64>,
    /// Not persisted.
    phase: Phase,
    /// Since when the stream contradicts what was seen of it. Not persisted.
    contradicted_since: Option<Mono>,
    /// Read the losses of erasures at every binding, not only when messages are missing. Not persisted.
    reads_losses: bool,
    /// Another store whose consumer was found in the place of ours. Not persisted.
    foreign_owner: Option<Fence>,
    /// Why the broker has not created the consumer. Not persisted.
    refusal: Option<String>,
    /// The bindings that have reused the durable consumer since something last arrived from it. Not persisted.
    silent_reuses: u32,
    delivery_count: Option<DeliveryCount>,
    tokens: Tokens,
    /// Messages that the broker still had for us at the positioning or the last delivery.
    pending: u64,
    /// The last sequence of the stream before the last positioning.
    end_at_binding: u64,
    /// Whether the checkpoint has advanced in this turn; `None` if it is staged for each message.
    unstaged: Option<bool>,
    /// `None` until the owner requests one. Not persisted.
    watermark: Option<Watermark>,
    lease: lease::LeaderLease,
    outage: Option<outage::Outage>,
}

impl CheckpointedConsumer {
    /// Reads the checkpoint.
    ///
    /// # Errors
    /// When a row cannot be decoded.
    pub fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let key = keys::checkpoint(&config.consumer);
        let checkpoint = match txn.get(Table::Checkpoint, &key)? {
            Some(row) => Checkpoint::decode(row)?,
            None => Checkpoint::default(),
        };
        let replaces = config.accepts_replaced_stream && Self::replaces(config.adopt, txn)?;
        let before = PreviousOwner::read(&config.consumer, txn)?;
        let by_cause =
            txn.get(Table::Meta, &keys::earlier_release(&config.consumer))?.and_then(keys::parse_position);
        let (members, members_unsaved) =
            Self::recover_members(&config, checkpoint.incarnation.is_some(), txn)?;

        let delivery_count = DeliveryCount::recover(&config, txn)?;

        Ok(Self {
            config,
            key,
            checkpoint,
            members,
            members_unsaved,
            replaces,
            is_restored: txn.get(Table::Meta, keys::RESTORED)?.is_some(),
            backup_end: txn.get(Table::Meta, keys::RESTORED)?.and_then(keys::parse_position),
            before,
            by_cause,
            phase: Phase::Unbound(Unbound::at_once()),
            contradicted_since: None,
            reads_losses: false,
            foreign_owner: None,
            refusal: None,
            silent_reuses: 0,
            delivery_count,
            tokens: Tokens::new(incarnation),
            pending: 0,
            end_at_binding: 0,
            unstaged: None,
            watermark: None,
            lease: lease::LeaderLease::default(),
            outage: None,
        })
    }

    /// Handles one input.
    ///
    /// # Errors
    /// [`Halt::Fenced`] when the stream is not the one that the checkpoint belongs to.
    pub fn handle<I>(&mut self, now: Now, input: Input, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        match input {
            Input::Inspected { token, outcome } => self.on_inspected(now, token, outcome, cx),
            Input::Positioned { token, outcome } => self.on_positioned(now, token, &outcome, cx),
            Input::PullEnded { generation, pull, end } => {
                self.on_pull_ended(now, generation, pull, end, cx);
                Ok(())
            }
            Input::Heartbeat { generation, last_consumer_seq } => {
                self.on_heartbeat(now, generation, last_consumer_seq, cx);
                Ok(())
            }
            Input::ConnectionChanged { connected } => {
                self.on_connection_changed(connected);
                Ok(())
            }
        }
    }

    /// Handles a tick.
    pub fn tick<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        match &self.phase {
            Phase::Unbound(_) => self.bind_if_due(now, cx),
            Phase::Bound(_) => {
                self.audit_if_due(now, cx);
                self.give_up_silent_pulls(now, cx);
                if self.delivery_count.is_some() {
                    self.fetch(now, cx);
                }
            }
            Phase::Stopped => {}
        }
    }

    /// When it next needs a tick, and for which timer.
    #[must_use]
    pub fn deadline(&self) -> Option<(Mono, Timer)> {
        match &self.phase {
            Phase::Unbound(unbound) => unbound.deadline().map(|at| (at, Timer::Bind)),
            Phase::Bound(bound) => {
                let silence = bound.silence_deadline(&self.config.limits).map(|at| (at, Timer::Silence));
                let audit = (bound.audit.deadline(), Timer::Audit);
                let is_next_due = self.delivery_count.is_some() && bound.requested() == 0;
                let delivery_count = is_next_due.then_some((Mono::ZERO, Timer::DeliveryCount));
                silence.into_iter().chain(delivery_count).chain([audit]).min_by_key(|(at, _)| *at)
            }
            Phase::Stopped => None,
        }
    }

    /// Stops for good. Later deliveries are dropped without an ack, so the broker delivers them again after a restart.
    pub fn stop(&mut self) {
        if !self.config.faults.has(faults::CONSUMER_IGNORE_STOP) {
            self.phase = Phase::Stopped;
        }
    }

    /// The other store whose consumer was found in the place of ours, while this one waits for it to go away.
    #[must_use]
    pub const fn foreign_owner(&self) -> Option<&Fence> {
        self.foreign_owner.as_ref()
    }

    /// Why it is not bound, for readiness.
    #[must_use]
    pub fn why_unbound(&self) -> String {
        match (&self.foreign_owner, &self.refusal) {
            (Some(fence), _) => fence.to_string(),
            (None, Some(refusal)) => format!("consumer_unbound: {refusal}"),
            (None, None) => "consumer_unbound".to_owned(),
        }
    }

    /// The state, for readiness.
    #[must_use]
    pub const fn status(&self) -> ConsumerStatus {
        match &self.phase {
            Phase::Unbound(Unbound::NoStream { .. }) => ConsumerStatus::NoStream,
            Phase::Unbound(_) => ConsumerStatus::Unbound,
            Phase::Bound(_) => ConsumerStatus::Bound,
            Phase::Stopped => ConsumerStatus::Stopped,
        }
    }

    /// The position up to which the stream was applied.
    #[must_use]
    pub const fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    #[must_use]
    pub const fn name(&self) -> &ConsumerName {
        &self.config.consumer
    }

    /// Messages that the broker still had for it at the last positioning or delivery.
    #[must_use]
    pub const fn pending(&self) -> u64 {
        self.pending
    }

    /// Checks the invariants.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let stored = match txn.get(Table::Checkpoint, &self.key)? {
            Some(row) => Checkpoint::decode(row)?,
            None => Checkpoint::default(),
        };
        invariant!(
            stored == self.checkpoint,
            invariants::CONSUMER_3,
            "in memory: {:?}, in the table: {stored:?}",
            self.checkpoint
        );

        let members = Members::read(&self.config.consumer, txn)?.unwrap_or_default();
        let saved = self.members_unsaved || members == self.members;
        invariant!(saved, invariants::CONSUMER_8, "in memory: {:?}, in the table: {members:?}", self.members);

        if let Phase::Bound(bound) = &self.phase {
            let requested = bound.requested();
            let max = self.config.limits.in_flight_max;
            invariant!(
                requested <= max,
                invariants::CONSUMER_4,
                "{requested} messages are requested, but at most {max} are allowed"
            );
        }
        Ok(())
    }

    /// A message of our own was stored on this stream: from now on it must be there.
    pub fn published<I>(&mut self, seq: u64, fingerprint: MessageFingerprint, cx: &mut Cx<'_, I, Output>) {
        if self.config.faults.has(faults::CONSUMER_FORGET_PUBLISHED) {
            return;
        }
        if self.checkpoint.publish(seq, fingerprint) {
            self.stage_checkpoint(cx);
        }
    }

    fn stage_checkpoint<I>(&self, cx: &mut Cx<'_, I, Output>) {
        cx.put(Table::Checkpoint, &self.key, &self.checkpoint.encode());
    }
}
