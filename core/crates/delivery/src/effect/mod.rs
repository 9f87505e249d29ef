//! Effects: calls to external services. An effect has one idempotency key for all its attempts, and it is settled once.
//!
//! ```text
//! command ─► Open ── capacity ─► Started ── succeeded, failed ─► Settled  (the result goes back the way the command came)
//!   │                  ▲            │
//!   └ known: ignored   └─ Backoff ◄─┤ not sent, no response, "not now"
//!                                   ├─ no attempts or no time left, or at most once and no response ─► NeedsAttention
//!                                   └─ refused after an attempt without a response, no compensation ─► NeedsAttention
//!
//! NeedsAttention ── operator ─► Open, or Settled
//! ```
//!
//! The ledger row is written before the service is called: one commit stores `Started` and then releases `Execute`. After a
//! restart, every call that was in flight is repeated with the same key. The service receives the key as `Idempotency-Key`.
//! Such attempts are counted as ambiguous. If the effect is declared at most once, or has no attempts or no time left, it is
//! not repeated. It needs attention: an operator decides how it continues ([`operate`]). A refusal after an ambiguous
//! attempt is not a definite failure (`responses`): the saga compensates the effect, or an operator decides.
//!
//! The time limit of an effect starts with the request, or with a retry by an operator. When the effect is read into
//! memory, the wall clock says how much time has passed (zero if the difference is negative). From then on the monotonic
//! clock counts. So a change of the wall clock matters only if the effect is read again, after a restart or an eviction.
//!
//! The service that several effects call is their upstream. After some failures in a row its circuit breaker opens
//! (`circuit`). Its effects then wait until one call shows that the upstream answers again (`upstreams`). An effect with
//! limits waits while the calls under its key have reached them (`throttles`). Waiting uses no attempts and no capacity for
//! calls, but the time limit continues to run.
//!
//! An effect with `worker` is not called. It is a [`job`] that a worker takes.
//!
//! Durable: `effect`, `effect_open`, `effect_parked`, open circuit breakers. Derived on recovery: how many effects are open, and how many need
//! attention. Derived: the rows of effects in memory. Lost on purpose at a restart: attempts in flight, backoffs that no
//! service has asked for, throttles, and the list of effects that the current step has closed.
//!
//! - INV-EFF-1: the start of an attempt is durable before the attempt is released.
//! - INV-EFF-2: the idempotency key is the same in every attempt.
//! - INV-EFF-3: an effect has at most one attempt in flight.
//! - INV-EFF-4: an effect is settled once, and the same commit contains its result. An effect that needs attention changes
//!   only when an operator acts.
//! - INV-EFF-5: an attempt without a response is recorded, also if a crash interrupted it. An at-most-once effect is not
//!   repeated after such an attempt, unless an operator says so.
//! - INV-EFF-6: no attempt starts after the time limit of its effect.
//! - INV-EFF-7: after a circuit breaker opens, each call to its upstream waits for a pause, until the upstream answers.
//! - INV-EFF-8: the calls in flight, and the calls or jobs that start within a period, do not exceed the limits of their key.
//! - INV-EFF-9: a refusal after an attempt without a response is not a definite refusal. The saga learns that the effect may
//!   have been carried out, or an operator decides.
//! - INV-EFF-10: if a service asks to wait, no attempt starts before that time is over, unless a batch retries the effect.
//! - INV-EFF-12: a slow commit does not use up the time of an attempt.
//! - INV-EFF-13: an upstream that fails does not delay the first attempt of an effect with another upstream.
//! - INV-EFF-14: retries that fail or hang do not delay a first attempt beyond the first pause of the circuit breaker.
//! - INV-EFF-15: by default, credentials that a service does not accept make an effect wait, and do not end it.
//! - INV-EFF-16: such credentials do not delay the first attempt of another tenant, or of an effect with another name.
//! - INV-EFF-17: no value moves a call to another path or subject: the effect needs attention instead.
//!
//! If the store of a runner was lost, the effects that it may have called need attention, unless a stream contains their
//! result (`maybe_called`).
//!
//! Limits: `in_flight_max` calls in flight; `tracked_max` effects in memory. The others wait on disk, in order.
//!
//! Not here: how a request is built (see [`manifest`](cloudlysis_manifest::manifest)), and what a result means to a saga.

mod admission;
mod attempt;
pub mod audit;
pub mod bucket;
mod check;
mod circuit;
mod definitions;
mod delays;
mod evicted;
pub mod job;
pub mod keys;
mod ledger;
mod maybe_called;
mod open_effects;
pub mod operate;
pub mod queries;
pub mod registry;
mod responses;
#[cfg(test)]
pub(crate) mod tests;
mod throttles;
mod upstreams;

pub use check::{check_is_open, check_needs_attention};
pub use circuit::{CircuitLimits, CircuitState};
pub use delays::{CallDelay, CallDelays, OpenCircuit};
pub use ledger::{Call, FailedAttempt, Intervention, LedgerRow, OperatorAction, Phase, Response};
pub use maybe_called::LedgerResponse;
pub use maybe_called::restore_row;

use cloudlysis_machine::attempts::Attempts;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::EffectResult;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::{EffectDef, EffectRequest};
use definitions::Definitions;
pub use definitions::{Pins, stored_definition};
use evicted::EvictedEffects;
use job::Jobs;
use registry::faults;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use throttles::{ThrottleId, Throttles};
use upstreams::{Gates, Upstreams};

/// How often one tick reads more effects from disk and starts them.
const LOOKS_MAX: usize = 16;

/// How many effects one tick can end. Each result can cause many steps of its saga.
pub const RESULTS_MAX: usize = 32;

/// Limits for the effects of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Calls in flight.
    pub in_flight_max: usize,
    /// Effects in memory.
    pub tracked_max: usize,
    /// Throttles in memory.
    pub throttles_max: usize,
    /// Added to the timeout of an effect before the runner stops waiting for the response, in milliseconds.
    pub response_slack_ms: u64,
    /// When the circuit breaker of an upstream opens.
    pub circuit: CircuitLimits,
}

/// The configuration of [`Effects`].
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    pub definitions: BTreeMap<Name, Arc<EffectDef>>,
    pub pins: Pins,
    pub limits: Limits,
    /// Gas limit for each evaluation of a manifest expression.
    pub gas_max: u64,
    /// Seed for the jitter of backoffs.
    pub seed: u64,
    pub faults: InjectedFaults,
}

/// The response of a service.
#[derive(Clone, PartialEq, Debug)]
pub struct Responded {
    pub status: u16,
    /// JSON if the service sent JSON, otherwise text.
    pub body: Value,
    /// The body was too large, or was not text. It is `null` instead.
    pub body_lost: bool,
    /// How long the service asked to wait before the next attempt, in milliseconds.
    pub retry_after_ms: Option<u64>,
}

impl Responded {
    /// A response without `Retry-After`.
    #[must_use]
    pub const fn new(status: u16, body: Value) -> Self {
        Self { status, body, body_lost: false, retry_after_ms: None }
    }
}

/// The request was definitely not sent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NotSent {
    /// The reason.
    pub detail: String,
    pub obstacle: Obstacle,
}

/// What kept a request from being sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The request is not allowed, so a retry cannot help.
    Forbidden,
    /// The service cannot be reached now.
    Unreachable,
    /// A secret or a token is not available now. That says nothing about the service.
    Credentials {
        /// How long the token server has asked to wait, or 0.
        retry_after_ms: u64,
    },
}

/// How a command reached the ledger. The result returns the same way.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Arrival {
    /// As a message of the stream `WORKFLOW_COMMANDS`.
    #[default]
    Delivered,
    /// From a saga of this partition, in the commit of the saga's transition.
    HandedOver,
}

impl Arrival {
    fn is_delivered(&self) -> bool {
        *self == Self::Delivered
    }
}

/// The end of an effect.
#[derive(Clone, PartialEq, Debug)]
pub struct Ended {
    pub result: EffectResult,
    /// How its command arrived.
    pub arrival: Arrival,
}

/// Inputs for effects. Commands arrive through [`Effects::on_command`].
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// A call has ended.
    Returned {
        /// The token of the attempt.
        token: Token,
        outcome: Outcome<Responded, NotSent>,
        /// Why there was no response, as text for operators.
        why: Option<String>,
    },
}

/// What effects ask the adapter to do.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// Call the service.
    Execute {
        /// Identifies the attempt.
        token: Token,
        tenant: TenantId,
        effect: Name,
        /// The same in every attempt.
        idempotency_key: String,
        /// Starts at 1.
        attempt: u32,
        request: EffectRequest,
        /// How long to wait for a response, in milliseconds.
        timeout_ms: u64,
        /// The context of the command. It is not part of the request.
        context: Option<Context>,
        /// The definition of the request, unless that is the current one.
        earlier: Option<Arc<EffectDef>>,
    },
}

/// Why effects need a tick.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// The next attempt, a call timeout, the end of a time limit or of a circuit breaker's pause, or a throttle that opens.
    Retry,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    /// Waits for capacity to start a call.
    Ready,
    /// An attempt was released, and its response has not arrived.
    InFlight { token: Token, throttle: Option<ThrottleId> },
    /// The circuit breaker of its upstream is open.
    AwaitingUpstream,
    /// Waits in the queue of its throttle.
    Queued { throttle: ThrottleId, ticket: u64 },
    /// First in its throttle: it starts as soon as there is capacity for a call.
    Selected { throttle: ThrottleId },
    /// Waits for the next attempt.
    Backoff { until: Mono },
}

#[derive(Clone, PartialEq, Debug)]
struct TrackedEffect {
    tenant: TenantId,
    command_id: CommandId,
    state: State,
    /// The upstreams of its current or next attempt. Set when it is about to start.
    gates: Option<Gates>,
    /// When its time limit ends, if there is one. Set when the row is first needed.
    ends_at: Option<Mono>,
    /// Derived: its ledger row. Absent if the row is large, or while a step works on it.
    row: Option<Box<LedgerRow>>,
}

/// The part of the state that the tables determine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Durable {
    /// Effects that are neither settled nor need attention.
    pub open: u64,
    /// Effects that need attention.
    pub parked: u64,
}

/// The effects of one partition. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Effects {
    config: Config,
    definitions: Definitions,
    attempts: Attempts<u64>,
    /// Derived: the position that the next effect gets, after all open effects.
    tail: u64,
    /// Derived: the number of rows in the index of open effects.
    open: u64,
    /// Derived: the number of rows in the index of effects that need attention.
    needing_attention: u64,
    /// Effects below this position are in memory, evicted or closed. The others are on disk only.
    cursor: u64,
    tracked: BTreeMap<u64, TrackedEffect>,
    ready: BTreeSet<u64>,
    /// No calls are started: see [`Effects::pause_calls`].
    calls_paused: bool,
    /// Effects that the current step has closed. Its deletions are not committed, so scans still find their rows.
    closed_now: BTreeSet<u64>,
    upstreams: Upstreams,
    throttles: Throttles,
    evicted: EvictedEffects,
    jobs: Jobs,
    /// See [`Effects::take_results`].
    results: Vec<Ended>,
}

impl Effects {
    /// Reads the index of open effects and counts its rows.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let corrupt = || Table::EffectOpen.corrupt("a key is not a position");
        let mut open = 0;
        let mut first = None;
        let mut tail = 0;
        for row in Table::EffectOpen.rows(txn, b"") {
            let position = keys::parse_position(&row?.0).ok_or_else(corrupt)?;
            open += 1;
            first = first.or(Some(position));
            tail = position + 1;
        }

        let needing_attention = count_prefix(txn, Table::EffectNeedsAttention, b"", u64::MAX)?;

        Ok(Self {
            upstreams: Upstreams::recover(&config.definitions, config.faults, txn)?,
            definitions: Definitions::recover(&config, txn)?,
            jobs: Jobs::recover(config.faults, txn)?,
            throttles: Throttles::new(config.definitions.values().map(Arc::as_ref)),
            config,
            attempts: Attempts::new(incarnation),
            tail,
            open,
            needing_attention,
            cursor: first.unwrap_or(tail),
            tracked: BTreeMap::new(),
            ready: BTreeSet::new(),
            calls_paused: false,
            closed_now: BTreeSet::new(),
            evicted: EvictedEffects::default(),
            results: Vec::new(),
        })
    }

    /// Applies an input. The returned end of an effect is for the saga that waits for it.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn handle<I>(
        &mut self,
        now: Now,
        input: Input,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Option<Ended>, Halt> {
        let ended = match input {
            Input::Returned { token, outcome, why } => self.on_returned(now, token, outcome, why, cx),
        };
        self.end_step();
        ended
    }

    /// Applies timeouts and starts the effects that can start.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn tick<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        // The jobs come first, because they read their index, and a step does not see its own writes.
        self.tick_jobs(now, cx)?;
        self.wake(now, cx)?;
        for _ in 0..LOOKS_MAX {
            if self.needs_pass() {
                self.begin_pass();
            }
            self.load_more(cx.txn())?;
            self.start_ready(now, cx)?;
            // Effects that moved to another queue or were evicted leave capacity for others.
            if !self.can_load_more() && !self.needs_pass() {
                break;
            }
        }
        self.end_step();
        Ok(())
    }

    /// The results of jobs, and the failures of effects with `then: fail`. The caller must pass them on at the end of each
    /// step, so that they are in the same commit as their rows (INV-EFF-4).
    pub fn take_results(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.results)
    }

    /// Forgets which effects this step has closed: later steps see its deletions.
    fn end_step(&mut self) {
        self.closed_now.clear();
    }

    /// When the next tick is needed.
    #[must_use]
    pub fn deadline(&self) -> Option<(Mono, Timer)> {
        let startable = !self.ready.is_empty() && self.can_call();
        if self.can_load_more() || self.needs_pass() || startable {
            return Some((Mono::ZERO, Timer::Retry));
        }
        let of_jobs = self.jobs.deadline().filter(|_| !self.calls_paused);
        self.next_retry().into_iter().chain(of_jobs).min().map(|at| (at, Timer::Retry))
    }

    /// When a call or a job can start that waits now, or a call in flight is given up.
    #[must_use]
    pub fn next_retry(&self) -> Option<Mono> {
        [
            self.attempts.deadline(),
            self.upstreams.deadline(),
            self.throttles.deadline(),
            self.jobs.rates.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// When the next time limit of a call ends. It reads all calls that are in memory.
    #[must_use]
    pub fn next_time_limit(&self, now: Mono) -> Option<Mono> {
        self.tracked.values().filter_map(|tracked| tracked.ends_at).filter(|at| *at > now).min()
    }

    /// INV-EFF-12: calls in flight get back the time in which the runner was blocked. A call leaves only after its commit,
    /// and no response is read during a commit.
    pub fn was_blocked(&mut self, ms: u64) {
        self.jobs.was_blocked(ms);

        // The slack covers short times. If they counted too, a busy runner would never give up a call.
        let is_long = ms > self.config.limits.response_slack_ms / 4;
        if is_long && !self.config.faults.has(faults::EFFECT_COUNTS_COMMIT) {
            self.attempts.extend_by_ms(ms);
        }
    }

    /// Starts no calls until [`Effects::resume_calls`]: a call that was sent cannot be taken back.
    pub fn pause_calls(&mut self) {
        self.calls_paused = !self.config.faults.has(faults::EFFECT_NEVER_HELD);
    }

    /// Starts calls again.
    pub const fn resume_calls(&mut self) {
        if self.calls_paused {
            self.jobs.resume();
        }
        self.calls_paused = false;
    }

    fn can_call(&self) -> bool {
        !self.calls_paused && self.in_flight() < self.config.limits.in_flight_max
    }

    /// Whether there are effects on disk that were not read yet. Positions cannot tell: the last ones may be closed.
    fn has_more_on_disk(&self) -> bool {
        if self.config.faults.has(faults::EFFECT_CURSOR_STAYS) {
            return self.cursor < self.tail;
        }
        (self.tracked.len() as u64) + self.evicted.count() < self.open
    }

    fn can_load_more(&self) -> bool {
        self.has_more_on_disk() && self.has_capacity()
    }

    /// Whether to read evicted effects again. The current pass over the disk has to end first.
    fn needs_pass(&self) -> bool {
        self.throttles.needs_pass() && !self.has_more_on_disk()
    }

    fn has_capacity(&self) -> bool {
        self.tracked.len() < self.config.limits.tracked_max
    }

    /// Effects that are not settled, without jobs and those that need attention.
    #[must_use]
    pub const fn open(&self) -> u64 {
        self.open
    }

    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.attempts.in_flight()
    }

    /// The state that a recovered machine must have too.
    #[must_use]
    pub const fn durable(&self) -> Durable {
        Durable { open: self.open + self.jobs.open(), parked: self.needing_attention }
    }
}
