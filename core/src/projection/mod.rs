//! Projections: keep the views up to date with the events of aggregates.
//!
//! ```text
//! delivery ─► consumer ─► is its source blocked? ── yes ─► dead letter, ack
//!               │             │ no
//!               │          decode ─► next version of its aggregate? ─► project ─► row + checkpoint ─► ack
//!               │             │ fails         │ no, a gap                │ fails
//!               └ drop        └───────────────┴──────────────────────────┴─► dead letter, block the source, term
//! ```
//!
//! Every view has its own durable consumer and checkpoint. So a new view can read all events from the first one on
//! while the others continue. A row and the checkpoint change in one commit. Events are ordered by source, and a source
//! is one aggregate. An event that cannot be applied blocks only its own source (see [`dead_letters`]).
//!
//! | table | rows |
//! |---|---|
//! | `view` | sequence that last changed it, and the row |
//! | `view_source` | view and aggregate → the last version applied, and how many versions were dropped |
//! | `meta` | view → the definition that made its rows, and whether the view is complete |
//! | `checkpoint`, `parked`, `parked_key` | of the consumers and the dead letters |
//!
//! - INV-PRJ-1: a view's row and the checkpoint past its event are stored in one commit.
//! - INV-PRJ-2: a view equals the fold of the stream up to its checkpoint, without deferred events.
//! - INV-PRJ-3: per source, the versions applied or dropped are contiguous. A gap is noticed and blocks the source
//!   until an operator accepts it (`gap`). Only operators drop events, and this is recorded ([`Source`]).
//!
//! A tenant whose events take long to apply does not delay the others ([`fairness`]). Its events may wait in the table
//! `deferred` although the checkpoint has passed them.
//!
//! Views that are new, changed or no longer defined: [`rebuild`]. What operators do with dead letters: [`redrive`].
//!
//! Not here: queries ([`query`](crate::query) reads the rows).

mod apply;
mod gap;
mod made;
pub mod rebuild;
pub mod redrive;
mod retire;
mod source;
mod sweep;
#[cfg(test)]
pub(crate) mod tests;

pub use apply::ViewRow;
pub use made::{ViewState, is_complete, is_complete_for};
pub use source::Source;

use crate::consumer::{self, Admission, Checkpoint, CheckpointedConsumer, ConsumerStatus, Delivery};
use crate::cx::{Cx, Machine, Tick};
use crate::dead_letters::{self, DeadLetterKey, DeadLetters, KeyBlocked, operate};
use crate::drain::{Drain, Remaining, Report};
use crate::erasure::Erased;
use crate::fairness::{self, Due, Fairness, Flow, MESSAGES_PER_TURN};
use crate::faults::{InjectedFault, InjectedFaults};
use crate::halt::Halt;
use crate::manifest::ProjectionDef;
use crate::placement::{self, Tenants};
use crate::store::ReadTxn;
use crate::time::{Mono, Now};
use crate::wire::id::Name;
use crate::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use crate::wire::subject::Filter;
use rebuild::{Progress, Work};
use redrive::OperatorReply;
use std::collections::BTreeMap;
use std::sync::Arc;
use sweep::Sweep;

/// The settings of a projection node.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// The projection definitions by name.
    pub definitions: BTreeMap<Name, Arc<ProjectionDef>>,
    /// The number of this partition.
    pub partition: u32,
    /// The tenants of this partition.
    pub tenants: Tenants,
    /// Erased tenants.
    pub erased: Erased,
    /// No other tenant has ever had events. So a store that had all tenants may continue with these only.
    pub narrows: bool,
    /// The id of our store.
    pub store_id: String,
    /// Take over the consumers of another store.
    pub adopt: bool,
    /// The limits of each consumer.
    pub consumer_limits: consumer::Limits,
    /// Most dead letters.
    pub dead_letters_max: u64,
    /// Most rows of a view that one commit removes.
    pub removed_at_once_max: usize,
    /// The gas for one program run.
    pub gas_max: u64,
    /// The limits on how long one tenant may delay the others.
    pub fairness: fairness::Limits,
    /// The seed for jitter.
    pub seed: u64,
    pub faults: InjectedFaults,
}

/// What happened.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// A message for a view was delivered.
    Delivered { view: Name, delivery: Delivery },
    /// An input for the consumer of a view.
    Consumer { view: Name, input: consumer::Input },
    /// The connection to the broker was lost or established.
    ConnectionChanged {
        /// Whether it is established now.
        connected: bool,
    },
    /// An operator sent a request.
    OperatorRequest {
        /// Identifies the request.
        ticket: u64,
        operation: Box<operate::Operation>,
    },
    /// The missing events that block a source were accepted. Only this machine sends it.
    GapAccepted {
        /// The blocked key.
        key: DeadLetterKey,
    },
    /// A dead letter is due for replay or discard. Only this machine sends it.
    DeadLetterDue {
        /// How many may still be processed, this one included.
        remaining: u32,
    },
    /// A deferred event of a tenant may be applied to a view. Only this machine sends it.
    DeferredDue(Flow, Due),
    /// The node must stop.
    Stopped {
        /// How long the drain may take, in milliseconds.
        deadline_ms: u64,
    },
    /// Time has passed.
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// What a projection node requests.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// An effect of a view's consumer.
    Consumer { view: Name, effect: consumer::Effect },
    /// A deferred event cannot be applied and blocks its key: a message for the log.
    KeyBlocked(Box<KeyBlocked>),
    /// Answer an operator.
    Answered(Box<OperatorReply>),
    /// Report the progress of a view.
    Progressed { view: Name, progress: Progress },
    /// The drain has ended.
    Drained(Report),
}

/// The timers of a projection node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// A timer of a consumer.
    Consumer(consumer::Timer),
    /// Remove more rows or consumers.
    Removal,
    /// Replay or discard more dead letters.
    DeadLetters,
    /// Apply more deferred events.
    Deferred,
    /// The end of a drain.
    Drain,
}

/// The machine of a projection node. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Projection {
    config: Config,
    incarnation: u64,
    consumers: BTreeMap<Name, CheckpointedConsumer>,
    /// Views that are not complete, with what is being done about them.
    works: BTreeMap<Name, Work>,
    /// Views that cannot be built, because the stream begins at this sequence. Not persisted: every start checks again.
    refused: BTreeMap<Name, u64>,
    dead_letters: DeadLetters,
    fairness: Fairness,
    drain: Drain,
}

impl Projection {
    /// The consumer of each view.
    pub fn consumers(&self) -> impl Iterator<Item = (&Name, &CheckpointedConsumer)> {
        self.consumers.iter()
    }

    /// The events that could not be applied.
    #[must_use]
    pub const fn dead_letters(&self) -> &DeadLetters {
        &self.dead_letters
    }

    /// The deferred events.
    #[must_use]
    pub const fn fairness(&self) -> &Fairness {
        &self.fairness
    }

    /// Why the node is not ready; empty if it is.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        if self.drain.is_stopping() {
            reasons.push("draining".to_owned());
        }
        if !self.consumers.is_empty() && self.consumers.keys().all(|view| self.refused.contains_key(view)) {
            reasons.extend(
                self.incomplete_views().into_iter().map(|(view, reason)| format!("view {view}: {reason}")),
            );
            return reasons;
        }
        for (view, consumer) in &self.consumers {
            // Other views can be queried meanwhile.
            if !self.is_active(view)
                || matches!(self.works.get(view), Some(Work::Building { is_rebuild: true, .. }))
            {
                continue;
            }
            match consumer.status() {
                ConsumerStatus::Bound | ConsumerStatus::Stopped => {}
                ConsumerStatus::NoStream => reasons.push(format!("view {view}: stream_missing")),
                ConsumerStatus::Unbound => reasons.push(match consumer.foreign_owner() {
                    Some(fence) => format!("view {view}: {fence}"),
                    None => format!("view {view}: consumer_unbound"),
                }),
            }
        }
        // One complete view is enough for queries.
        let incomplete = self.incomplete_views();
        if reasons.is_empty()
            && !self.consumers.is_empty()
            && self.consumers.keys().all(|view| incomplete.iter().any(|(name, _)| *name == view))
        {
            reasons.extend(incomplete.into_iter().map(|(view, reason)| format!("view {view}: {reason}")));
        }
        reasons
    }
}

impl Machine for Projection {
    type Config = Config;
    type Input = Input;
    type Effect = Effect;
    type Timer = Timer;
    type Durable = (
        BTreeMap<Name, Checkpoint>,
        BTreeMap<Name, Option<ViewState>>,
        dead_letters::Durable,
        fairness::Durable,
    );

    /// Enough for the deferred events of one turn, and for many small events that are applied to free space for a large
    /// one.
    const CASCADE_STEPS_MAX: usize = 16 * MESSAGES_PER_TURN as usize;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let config = Config { tenants: config.erased.without_erased(&config.tenants), ..config };
        placement::check_narrowing(config.narrows, &config.tenants, &config.erased, txn)?;
        let (mut consumers, mut works) = (BTreeMap::new(), BTreeMap::new());
        for (at, (name, definition)) in config.definitions.iter().enumerate() {
            let consumer = consumer::Config {
                consumer: ConsumerName::new(ConsumerRole::Projection, Some(name), config.partition),
                stream: PlatformStream::AggregateEvents,
                filters: definition.aggregates().iter().map(Filter::aggregates).collect(),
                tenants: config.tenants.clone(),
                erased: config.erased.clone(),
                had_no_other_tenants: config.narrows,
                store_id: config.store_id.clone(),
                adopt: config.adopt,
                accepts_replaced_stream: false,
                limits: config.consumer_limits,
                seed: config.seed ^ at as u64,
                faults: config.faults,
            };
            let mut consumer = CheckpointedConsumer::recover(consumer, incarnation, txn)?;
            // A consumer without filters would read every message.
            if config.tenants != Tenants::from_iter([]) {
                let clears_half = config.faults.has(InjectedFault::ProjectionClearsHalf);
                let work = Self::work_of(ViewState::read(txn, name)?, &definition.hash, clears_half);
                if work == Some(Work::Changed) {
                    consumer.always_read_losses();
                }
                consumers.insert(name.clone(), consumer);
                works.extend(work.map(|work| (name.clone(), work)));
            }
        }
        let undefined =
            made::stored_views(txn)?.into_iter().filter(|name| !config.definitions.contains_key(name));
        works.extend(undefined.map(|name| (name, Work::Clearing(Sweep::default()))));
        let dead_letters = DeadLetters::recover(config.dead_letters_max, config.faults, txn)?;
        let fairness = Fairness::recover(config.fairness, config.faults, txn)?;
        let (refused, drain) = (BTreeMap::new(), Drain::Running);
        Ok(Self { config, incarnation, consumers, works, refused, dead_letters, fairness, drain })
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Effect>) -> Result<(), Halt> {
        match input {
            Input::Delivered { view, delivery } => self.on_delivered(now, &view, &delivery, cx),
            Input::Consumer { view, input } => self.on_consumer(now, &view, input, cx),
            Input::OperatorRequest { ticket, operation } => self.on_request(now, ticket, *operation, cx),
            Input::DeadLetterDue { remaining } => self.on_dead_letter_due(now, remaining, cx),
            Input::ConnectionChanged { connected } => {
                for (view, consumer) in &mut self.consumers {
                    let input = consumer::Input::ConnectionChanged { connected };
                    consumer_cx(view, cx, |cx| consumer.handle(now, input, cx))?;
                }
                Ok(())
            }
            Input::GapAccepted { key } => self.on_gap_accepted(now, key, cx),
            Input::DeferredDue(flow, due) => self.on_deferred_due(now, flow, due, cx),
            Input::Stopped { deadline_ms } => {
                self.drain.stop(now, deadline_ms, self.config.faults);
                self.consumers.values_mut().for_each(CheckpointedConsumer::stop);
                Ok(())
            }
            Input::Tick(Tick) => {
                let active: Vec<Name> =
                    self.consumers.keys().filter(|view| self.is_active(view)).cloned().collect();
                for view in active {
                    let Some(consumer) = self.consumers.get_mut(&view) else { continue };
                    consumer_cx(&view, cx, |cx| consumer.tick(now, cx));
                }
                if !self.drain.is_stopping() {
                    self.remove_next_rows(now, cx)?;
                    let remaining = self.dead_letters.tick(now);
                    if remaining > 0 {
                        cx.then(Input::DeadLetterDue { remaining });
                    }
                    let (works, refused) = (&self.works, &self.refused);
                    if let Some(flow) =
                        self.fairness.next_flow(|flow| rebuild::can_apply(works, refused, &flow.name))
                    {
                        cx.then(Input::DeferredDue(flow, Due::TimeSlice(MESSAGES_PER_TURN)));
                    }
                }
                if let Some(report) = self.drain.observe(now, Remaining::default(), self.config.faults, cx) {
                    cx.emit(Effect::Drained(report));
                }
                Ok(())
            }
        }
    }

    fn step_took(&mut self, ns: u64) {
        self.fairness.took(ns);
    }

    fn released(&mut self) {
        self.fairness.next_turn();
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        let active = self.consumers.iter().filter(|(view, _)| self.is_active(view));
        let consumers = active
            .filter_map(|(_, consumer)| consumer.deadline())
            .map(|(at, timer)| (at, Timer::Consumer(timer)));
        let removal = self.removal_deadline().map(|at| (at, Timer::Removal));
        let dead_letters = self.dead_letters.deadline().map(|at| (at, Timer::DeadLetters));
        let deferred =
            self.fairness.deadline(|flow| self.can_apply(&flow.name)).map(|at| (at, Timer::Deferred));
        // A stopping node removes no rows and replays no dead letters.
        let paused_when_stopping =
            removal.into_iter().chain(dead_letters).chain(deferred).filter(|_| !self.drain.is_stopping());
        let drain = self.drain.deadline(Remaining::default()).map(|at| (at, Timer::Drain));
        consumers.chain(paused_when_stopping).chain(drain).min_by_key(|(at, _)| *at)
    }

    fn durable(&self) -> Self::Durable {
        let checkpoints = self
            .consumers
            .iter()
            .map(|(name, consumer)| (name.clone(), consumer.checkpoint().clone()))
            .collect();
        let works = self.works.iter().map(|(name, work)| (name.clone(), work.made())).collect();
        (checkpoints, works, self.dead_letters.durable(), self.fairness.durable())
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.consumers.values().try_for_each(|consumer| consumer.check(txn))?;
        self.dead_letters.check(txn)?;
        self.fairness.check(txn)
    }
}

fn consumer_cx<R>(
    view: &Name,
    cx: &mut Cx<'_, Input, Effect>,
    run: impl FnOnce(&mut Cx<'_, consumer::Input, consumer::Effect>) -> R,
) -> R {
    cx.child(
        |input| Input::Consumer { view: view.clone(), input },
        |effect| Effect::Consumer { view: view.clone(), effect },
        run,
    )
}

impl Projection {
    fn on_delivered(
        &mut self,
        now: Now,
        view: &Name,
        delivery: &Delivery,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        if !self.can_apply(view) {
            return Ok(());
        }
        let (Some(consumer), Some(definition)) =
            (self.consumers.get_mut(view), self.config.definitions.get(view).cloned())
        else {
            return Ok(());
        };
        match consumer_cx(view, cx, |cx| consumer.admit(now, delivery, cx)) {
            Admission::Drop => {}
            Admission::Apply(admitted) => {
                self.apply_or_defer(now, view, &definition, (delivery, admitted), cx)?;
            }
        }
        self.check_complete(view, cx);
        Ok(())
    }
}
