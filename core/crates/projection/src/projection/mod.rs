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
//! Every version of a view has its own durable consumer and checkpoint. So a new one can read all events from the first one on
//! while the others continue. A row and the checkpoint change in one commit. Events are ordered by source, and a source
//! is one aggregate. An event that cannot be applied blocks only its own source (see [`dead_letters`]).
//!
//! | table | rows |
//! |---|---|
//! | `view` | sequence that last changed it, and the row |
//! | `view_source` | view and aggregate → the last version applied, and how many versions were dropped |
//! | `view_index` | the entries of the indexes |
//! | `erasure` | the [erased] aggregates that the rows include, and the [repairs](Repair) of operators |
//! | `meta` | see [`ViewMeta`](keys::ViewMeta) |
//! | `checkpoint`, `parked`, `parked_key` | of the consumers and the dead letters |
//!
//! - INV-PRJ-1: a view's row and the checkpoint past its event are stored in one commit.
//! - INV-PRJ-2: each version of a view equals the fold of the stream up to its checkpoint, under its own definition and
//!   upcasts, without deferred events.
//! - INV-PRJ-3: per source, the versions applied or dropped are contiguous. A gap is noticed and blocks the source
//!   until an operator accepts it (`gap`). Only operators drop events, and this is recorded ([`Source`]).
//!
//! A tenant whose events take long to apply does not delay the others ([`fairness`]). Its events may wait in the table
//! `deferred` although the checkpoint has passed them.
//!
//! In keys, inputs and outputs of consumers, `view` is the name of a version ([`Catalog`]). What operators do with versions:
//! [`operate`]; with dead letters: [`redrive`].
//!
//! Not here: queries ([`query`](crate::query) reads the rows).

mod apply;
mod catalog;
mod deploy;
pub mod diff;
pub mod erased;
mod expiry;
mod gap;
pub(crate) mod indexes;
pub mod keys;
pub mod operate;
pub(crate) mod partial;
mod promote;
pub mod redrive;
pub mod registry;
mod remove;
mod repairs;
pub mod replacement;
mod retire;
pub(crate) mod rows;
mod source;
mod status;
mod tenant_rebuild;
#[cfg(test)]
pub(crate) mod tests;
mod version;
mod version_state;
mod walk;

pub use catalog::{Catalog, Role, VersionRecord};
pub use indexes::{check_entry, check_indexes, check_row};
pub use repairs::Repair;
pub use rows::{ViewRow, project_in_memory};
pub use source::Source;
pub use status::VersionStatus;
pub use tenant_rebuild::is_rebuilding;
pub use version::Failure;
pub use version_state::{ViewState, is_complete_for, stored_names};

use cloudlysis_consumer::consumer::{self, Checkpoint, CheckpointedConsumer, Delivery};
use cloudlysis_consumer::dead_letters::operate::Operation;
use cloudlysis_consumer::dead_letters::{self, DeadLetterKey, DeadLetters, KeyBlocked};
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::fairness::{self, Due, Fairness, Flow, MESSAGES_PER_TURN};
use cloudlysis_consumer::placement::{self, Tenants};
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::drain::{Drain, Remaining, Report};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::{EntityId, Name, ReplicaName, TenantId};
use cloudlysis_manifest::manifest::ProjectionDef;
use cloudlysis_manifest::query::index::Index;
use operate::{ViewReply, ViewVerb};
use promote::Switch;
use redrive::OperatorReply;
use remove::Removal;
use replacement::Pause;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use version::Version;

type ProjectionCx<'a> = Cx<'a, Input, Output>;

/// The settings of a projection node.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// The projection definitions by name.
    pub definitions: BTreeMap<Name, Arc<ProjectionDef>>,
    /// The number of this partition.
    pub partition: u32,
    /// The name of this node, if the partition has several.
    pub replica: Option<ReplicaName>,
    /// For development: a changed definition is promoted whatever its manifest and its dead letters say.
    pub always_promotes: bool,
    /// How long a retired version is kept.
    pub retention_ms: u64,
    /// [Replacements](replacement) take at most one part of the time in this many. With zero, there is no pause between them.
    pub replacement_time_divisor: u64,
    /// The tenants of this partition.
    pub tenants: Tenants,
    /// Tenants whose views can move, so that another partition may have them too.
    pub moved: BTreeSet<TenantId>,
    /// Whether the broker removes its consumers after the node is gone.
    pub consumers_expire: bool,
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
    /// Most rows of a view that one commit removes, or adds to a new index.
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
    /// An erasure has not waited for this version, so it may never get some events.
    EventsMissed { view: Name },
    /// The connection to the broker was lost or established.
    ConnectionChanged {
        /// Whether it is established now.
        connected: bool,
    },
    /// An operator sent a request.
    OperatorRequest {
        /// Identifies the request.
        ticket: u64,
        operation: Box<Operation>,
    },
    /// An operator sent a request about the versions of a view.
    ViewRequest { ticket: u64, view: Name, verb: ViewVerb },
    /// The missing events that block a source were accepted. Only this machine sends it.
    GapAccepted {
        /// The blocked key.
        key: DeadLetterKey,
    },
    /// The dead letters before the event that erases an aggregate were removed. Only this machine sends it.
    ErasureUnblocked {
        view: Name,
        /// The event, in the form of a dead letter.
        row: Vec<u8>,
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
pub enum Output {
    /// An output of a view's consumer.
    Consumer { view: Name, output: consumer::Output },
    /// An event cannot be applied and blocks its key: a message for the log.
    KeyBlocked(Box<KeyBlocked>),
    /// Answer an operator.
    Responded(Box<OperatorReply>),
    /// Answer a [`Input::ViewRequest`].
    ViewResponded(ViewReply),
    /// Tell live queries that a row has changed.
    RowChanged(RowChanged),
    /// Report the progress of a version.
    Progressed { view: Name, progress: Progress },
    /// The drain has ended.
    Drained(Report),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowChanged {
    pub version: Name,
    pub tenant: TenantId,
    pub id: EntityId,
    /// The row as it was stored.
    pub before: Option<Vec<u8>>,
    /// The row as it is stored now.
    pub after: Option<Vec<u8>>,
}

/// The progress of a version, for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Its rows are being built, up to the sequence `until`. The stream lacks `missing` messages.
    Building {
        until: u64,
        missing: u64,
    },
    Failed(Failure),
    Complete,
    /// It answers queries in place of another version.
    Promoted,
    /// It has taken the place of a copy that included erased events.
    Replaced,
    /// The rows of a tenant are deleted, and built again.
    RebuildingTenant,
    RebuiltTenant,
    /// Its rows and its consumer are removed.
    Removed,
}

/// The timers of a projection node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// A timer of a consumer.
    Consumer(consumer::Timer),
    /// Continue with indexes, expired rows, promotions, replacements or removals.
    Maintenance,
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
    /// By view.
    catalogs: BTreeMap<Name, Catalog>,
    /// By view. Not persisted.
    switches: BTreeMap<Name, Switch>,
    /// Exactly the versions of the catalogs and their replacements, by their names.
    versions: BTreeMap<Name, Version>,
    removals: BTreeMap<Name, Removal>,
    /// Not persisted.
    pause: Pause,
    /// The number of ranges of tokens that were given out.
    token_ranges: u32,
    /// The store does not have the decisions of the recovery yet.
    is_unsaved: bool,
    maintenance_at: Option<Mono>,
    dead_letters: DeadLetters,
    fairness: Fairness,
    /// The last input of a program. Only its memory is used again.
    program_input: serde_json::Value,
    drain: Drain,
}

impl Projection {
    /// The consumer of each version.
    pub fn consumers(&self) -> impl Iterator<Item = (&Name, &CheckpointedConsumer)> {
        self.versions.iter().map(|(name, version)| (name, &version.consumer))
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

    fn running(&self, name: &Name) -> Option<&Version> {
        self.versions.get(name).filter(|version| version.is_running())
    }

    /// Does only one kind of work, because a step does not see its own writes.
    fn maintain(&mut self, now: Now, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        for version in self.versions.values_mut() {
            if !version.indexes.are_ready() {
                return version.indexes.step(self.config.removed_at_once_max, cx);
            }
            if version.expiry_due(&self.fairness).is_some_and(|at| at <= now.wall) {
                return version.delete_expired(now.wall, self.config.removed_at_once_max, cx);
            }
        }

        if self.replacements_due().is_some_and(|at| at <= now.mono) {
            return self.begin_replacements(now, cx);
        }
        match self.versions.values().find(|version| version.is_clearing_tenant()) {
            Some(version) => self.clear_tenant(now, &version.name.clone(), cx),
            None => self.continue_removal(now, cx),
        }
    }

    /// The earliest time for work on indexes, retired versions, expired rows, switches, replacements or removals.
    fn next_maintenance(&self, now: Now) -> Option<Mono> {
        if self.versions.values().any(|version| !version.indexes.are_ready() || version.is_clearing_tenant())
        {
            return Some(Mono::ZERO);
        }

        // A retired version is not dropped while an operator waits for a switch of its view.
        let idle = self.catalogs.iter().filter(|(view, _)| !self.switches.contains_key(*view));
        let retired =
            idle.flat_map(|(_, catalog)| &catalog.versions).filter_map(|version| self.kept_until(version));
        let expired = self.versions.values().filter_map(|version| version.expiry_due(&self.fairness));
        let timed = retired.chain(expired).map(|at| now.mono.plus_ms(at.ms_since(now.wall)));
        timed
            .chain(self.switches.values().map(|switch| switch.give_up_at))
            .chain(self.replacements_due())
            .chain(self.removals.values().map(Removal::deadline))
            .min()
    }
}

impl Projection {
    fn on_consumer(
        &mut self,
        now: Now,
        view: &Name,
        input: consumer::Input,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        if let consumer::Input::Inspected { outcome: Outcome::Done(facts), .. } = &input {
            self.remove_unknown(&facts.siblings.views, cx)?;
        }

        let Some(version) = self.versions.get_mut(view) else {
            self.on_removed_consumer(now, view, &input, cx);
            return Ok(());
        };
        version.on_consumer(now, input, cx)
    }

    fn on_tick(&mut self, now: Now, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        for (name, version) in self.versions.iter_mut().filter(|(_, version)| !version.is_clearing_tenant()) {
            consumer_cx(name, cx, |cx| version.consumer.tick(now, cx));
        }

        if !self.drain.is_stopping() {
            self.maintain(now, cx)?;

            let remaining = self.dead_letters.tick(now);
            if remaining > 0 {
                cx.then(Input::DeadLetterDue { remaining });
            }

            let deferred = self
                .fairness
                .next_flow(|flow| self.versions.get(&flow.name).is_some_and(Version::is_running));
            if let Some(flow) = deferred {
                cx.then(Input::DeferredDue(flow, Due::TimeSlice(MESSAGES_PER_TURN)));
            }
        }

        if let Some(report) = self.drain.observe(now, Remaining::default(), self.config.faults, cx) {
            cx.emit(Output::Drained(report));
        }
        Ok(())
    }
}

impl Machine for Projection {
    type Config = Config;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = (
        BTreeMap<Name, Catalog>,
        Vec<(Checkpoint, ViewState, Vec<Index>)>,
        Vec<Name>,
        dead_letters::Durable,
        fairness::Durable,
    );

    /// Enough for the deferred events of one turn, and for many small events that are applied to free space for a large
    /// one.
    const CASCADE_STEPS_MAX: usize = 16 * MESSAGES_PER_TURN as usize;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let config = Config { tenants: config.tenants.without(&config.erased), ..config };
        placement::check_narrowing(config.narrows, &config.tenants, &config.erased, txn)?;
        let mut machine = Self {
            incarnation,
            catalogs: BTreeMap::new(),
            switches: BTreeMap::new(),
            versions: BTreeMap::new(),
            removals: BTreeMap::new(),
            pause: Pause::new(config.replacement_time_divisor),
            token_ranges: 0,
            is_unsaved: false,
            maintenance_at: Some(Mono::ZERO),
            dead_letters: DeadLetters::recover(config.dead_letters_max, config.faults, txn)?,
            fairness: Fairness::recover(config.fairness, config.faults, txn)?,
            program_input: serde_json::Value::Null,
            drain: Drain::Running,
            config,
        };
        machine.recover_versions(txn)?;
        Ok(machine)
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        // A recovery cannot write. So the first step saves its decisions, and the input follows in the next step.
        if std::mem::take(&mut self.is_unsaved) {
            cx.then(input);
            return self.save_all(cx);
        }

        match input {
            Input::Delivered { view, delivery } => self.on_delivered(now, &view, &delivery, cx),
            Input::Consumer { view, input } => self.on_consumer(now, &view, input, cx),
            Input::EventsMissed { view } => self.on_events_missed(&view, cx),
            Input::ViewRequest { ticket, view, verb } => self.on_view_request(now, ticket, &view, verb, cx),
            Input::OperatorRequest { ticket, operation } => self.on_request(now, ticket, *operation, cx),
            Input::DeadLetterDue { remaining } => self.on_dead_letter_due(now, remaining, cx),
            Input::ConnectionChanged { connected } => {
                for (view, Version { consumer, .. }) in &mut self.versions {
                    let input = consumer::Input::ConnectionChanged { connected };
                    consumer_cx(view, cx, |cx| consumer.handle(now, input, cx))?;
                }
                Ok(())
            }
            Input::GapAccepted { key } => self.on_gap_accepted(now, key, cx),
            Input::ErasureUnblocked { view, row } => self.apply_stored(now, &view, &row, cx),
            Input::DeferredDue(flow, due) => self.on_deferred_due(now, flow, due, cx),
            Input::Stopped { deadline_ms } => {
                self.drain.stop(now, deadline_ms, self.config.faults);
                self.versions.values_mut().for_each(|version| version.consumer.stop());
                Ok(())
            }
            Input::Tick(Tick) => self.on_tick(now, cx),
        }
    }

    fn finish_turn(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        for version in self.versions.values_mut() {
            consumer_cx(&version.name, cx, |cx| version.consumer.finish_turn(cx));
            version.check_complete(&self.fairness, cx);
            version.check_tenant_rebuilt(&self.fairness, cx);
            version.indexes.save_checkpoint(version.consumer.checkpoint().seq, cx);
        }

        // Only a view with a candidate or a retired version has roles to change.
        let changing = self
            .catalogs
            .iter()
            .filter(|(_, catalog)| catalog.versions.iter().any(|version| !version.role.is_serving()));
        for view in changing.map(|(view, _)| view.clone()).collect::<Vec<_>>() {
            self.change_roles(now, &view, cx)?;
        }

        self.finish_replacements(now, cx)?;

        // Queries see the events of this turn only after its commit, so this comes after the promotions.
        for last in self.versions.values_mut().flat_map(|version| &mut version.last_events) {
            last.committed_seq = last.seq;
        }
        self.maintenance_at = self.next_maintenance(now);
        Ok(())
    }

    fn step_took(&mut self, ns: u64) {
        self.fairness.took(ns);
    }

    fn released(&mut self) {
        self.fairness.next_turn();
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        let consumers = self
            .versions
            .values()
            .filter(|version| !version.is_clearing_tenant())
            .filter_map(|version| version.consumer.deadline())
            .map(|(at, timer)| (at, Timer::Consumer(timer)));
        let maintenance = self.maintenance_at.map(|at| (at, Timer::Maintenance));
        let dead_letters = self.dead_letters.deadline().map(|at| (at, Timer::DeadLetters));
        let deferred =
            self.fairness.deadline(|flow| self.running(&flow.name).is_some()).map(|at| (at, Timer::Deferred));

        // A stopping node removes no rows and replays no dead letters.
        let background =
            if self.drain.is_stopping() { [None; 3] } else { [maintenance, dead_letters, deferred] };
        let drain = self.drain.deadline(Remaining::default()).map(|at| (at, Timer::Drain));
        consumers.chain(background.into_iter().flatten()).chain(drain).min_by_key(|(at, _)| *at)
    }

    fn durable(&self) -> Self::Durable {
        let stored_parts = |version: &Version| {
            (version.consumer.checkpoint().clone(), version.state.clone(), version.indexes.all.clone())
        };
        let versions = self.versions.values().map(stored_parts).collect();
        let removals = self.removals.keys().cloned().collect();
        (self.catalogs.clone(), versions, removals, self.dead_letters.durable(), self.fairness.durable())
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.consumers().try_for_each(|(_, consumer)| consumer.check(txn))?;
        self.dead_letters.check(txn)?;
        self.fairness.check(txn)
    }

    fn check_changes(
        &self,
        txn: &dyn ReadTxn,
        changed: &cloudlysis_machine::cx::ChangedRows,
    ) -> Result<(), Halt> {
        self.consumers().try_for_each(|(_, consumer)| consumer.check(txn))?;
        DeadLetters::check_changes(txn, changed)?;
        self.fairness.check_changes(txn, changed)
    }
}

/// Runs the consumer of a version as a child machine: its inputs and outputs get the name of the version.
fn consumer_cx<R>(
    view: &Name,
    cx: &mut Cx<'_, Input, Output>,
    run: impl FnOnce(&mut Cx<'_, consumer::Input, consumer::Output>) -> R,
) -> R {
    cx.child(
        |input| Input::Consumer { view: view.clone(), input },
        |output| Output::Consumer { view: view.clone(), output },
        run,
    )
}
