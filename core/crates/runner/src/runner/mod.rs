//! The runner: sagas, timers, schedules, outbox, effects and dead letters of one partition, in one commit.
//!
//! ```text
//! AGGREGATE_EVENTS ──► consumer ─► saga ────► outbox ─► aggregates, WORKFLOW_COMMANDS
//! WORKFLOW_EVENTS ───► consumer ─► saga                 (effect results, signals)
//! WORKFLOW_COMMANDS ─► consumer ─► effects ─► outbox ─► WORKFLOW_EVENTS   (results)
//! timers ────────────────────────► saga
//! schedules ─────────────────────► saga, outbox or effects
//! settlement of an outbox entry ─► saga or schedule
//! ```
//!
//! With [`Dispatch::Commit`](crate::saga::Dispatch), effects and their results are no messages: they go directly
//! between the saga and the effects. An effect is in the outbox only while earlier work of its instance is there.
//!
//! This machine only routes. A delivery goes through its consumer to a saga or an effect. Requested work goes to the
//! outbox, and its outcome goes back to the saga. All of this is staged by follow-ups of one input, so it is committed
//! together with the checkpoint.
//!
//! | part | its job |
//! |---|---|
//! | `streams` | the consumers. Messages and timers reach the sagas in the order of their times, also after an outage |
//! | `route` | the way of a message, stage by stage. **Begin here** |
//! | `blocked` | stores dead letters, and replays or discards them |
//! | [`operate`] | requests of operators, and batches. The response follows the commit |
//! | `retention`, [`compression`], `erased_aggregates`, [`erasure_report`] | the rows of finished instances |
//! | `recovery`, [`restore`] | after the store was lost or restored |
//! | [`downgrade`] | converts a store for an earlier release |
//!
//! A runner can also do only one half of the work: [`Mode`] says which streams it reads.
//!
//! Durable, derived and lost state, and the invariants: see the parts.
//!
//! Not here: decisions. The parts make them.

mod agenda;
mod blocked;
mod check;
pub mod compression;
mod config;
pub mod downgrade;
mod erased_aggregates;
pub mod erasure_report;
mod migrations;
pub mod operate;
mod queries;
mod recovery;
pub mod registry;
mod removal_progress;
pub mod restore;
mod retention;
mod route;
mod source;
pub mod stored_app;
mod streams;
#[cfg(test)]
pub(crate) mod tests;
mod tick;

pub use agenda::Agenda;
pub use check::store_check;
pub use cloudlysis_consumer::dead_letters::KeyBlocked;
pub use config::{Config, INBOX_STEPS_MAX};
pub use recovery::needs_versions;
pub use route::correlate::HAPPENED_MAX;
pub use route::jobs::JobResponded;
pub use route::occurrence::OccurrenceEnded;
pub use route::versions::{ReadSubject, SubjectRead};
pub use source::{Mode, Source};
pub use streams::result_filters;

use crate::batch::{self, BatchKey, Batches, EventsRead, ReadEvents};
use crate::saga::earlier_starts;
use crate::saga::queries::Delays;
use crate::saga::recovery::Recovery;
use crate::saga::{Finished, IgnoredStart, Incoming, SagaConfig, Sagas, Settings, TimerChange, WorkRequest};
use crate::schedules::{self, Schedules};
use crate::timers::{self, Timers};
use cloudlysis_consumer::consumer::{self, AdmittedDelivery, Checkpoint, Delivery};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{self, Cause, DeadLetters};
use cloudlysis_consumer::fairness::{self, Due, Fairness, Flow};
use cloudlysis_consumer::placement;
use cloudlysis_delivery::effect::job::{JobRequest, JobsQueued};
use cloudlysis_delivery::effect::{self, Effects};
use cloudlysis_delivery::outbox::{self, Entry, Outbox};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::drain::{Drain, Report};
use cloudlysis_machine::wire::envelope::JobCancellation;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{CollectTree, Machine, Mono, Now, ReadTxn, Result, Tick, Wall, WriteBatch};
use cloudlysis_manifest::program::contract::{TIMERS_MAX, WORK_MAX};
use erased_aggregates::Erasures;
use migrations::Migrations;
use operate::{Operation, Responded};
use registry::faults;
use retention::Retention;
use route::occurrence;
use route::versions::{Compared, Lookup};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use streams::Streams;
use streams::read_types::ReadTypes;

/// What a runner can do in one step.
type Cx<'a> = cloudlysis_machine::Cx<'a, Input, Output>;
type EffectCx<'a> = cloudlysis_machine::Cx<'a, effect::Input, effect::Output>;

/// A delivery to acknowledge, once everything that it causes is staged.
#[derive(Clone, PartialEq, Debug)]
pub struct PendingAck {
    source: Source,
    admitted: AdmittedDelivery,
}

/// Inputs. The variants from `SagaReceived` to `DeliveryApplied` are follow-ups: only this machine sends them.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    Delivered {
        source: Source,
        delivery: Delivery,
    },
    /// An input of a consumer.
    Consumer {
        source: Source,
        input: consumer::Input,
    },
    Outbox(outbox::Input),
    Effect(effect::Input),
    /// The connection to the NATS server was established or lost.
    ConnectionChanged {
        connected: bool,
    },
    /// `dev` has moved both clocks forward.
    TimeSkipped,
    /// All tenants that have events, as [`Runner::needs_tenants`] asks for them.
    TenantsListed(BTreeSet<TenantId>),
    /// The response to [`Output::ReadEvents`].
    EventsRead(Box<EventsRead>),
    /// The response to [`Output::ReadSubject`].
    SubjectRead(Box<SubjectRead>),
    /// The node stops.
    Stopped {
        /// The longest time for it, in milliseconds.
        deadline_ms: u64,
    },
    /// A request of an operator.
    OperatorRequest {
        /// The response has the same ticket.
        ticket: u64,
        operation: Box<Operation>,
    },
    /// A request of a worker.
    JobRequest {
        /// The response has the same ticket.
        ticket: u64,
        request: Box<JobRequest>,
    },
    /// A message for a saga instance that is never deferred: the instance reacts now, unless it is blocked.
    SagaReceived(Incoming),
    /// A message for a saga instance that is deferred if its flow must wait.
    DeferOrReceive(Incoming),
    /// The instance with this row may be able to apply the next message in its inbox.
    InboxDue(Vec<u8>),
    /// A recovery can go on.
    RecoveryDue,
    /// Finished instances can be compressed.
    CompressionDue,
    /// More data of erased aggregates can be removed.
    ErasureDue,
    /// The dead letters before this event `erased` were removed, so this saga can get it.
    ErasureUnblocked(Name, Box<ReleasedMessage>),
    /// Deferred messages of this flow can be applied.
    DeferredDue(Flow, Due),
    /// Deliveries that waited for earlier messages or timers can be applied.
    BufferedDue {
        /// How many may be applied in this turn.
        remaining: u32,
    },
    /// A message whose instance was migrated in an earlier step of this turn.
    ReceivedAfterMigration(Incoming),
    /// The scan for `auto_migrate` has found this instance.
    MigrationDue(Box<(TenantId, Name, EntityId)>),
    /// An instance has started, and has signals among the dead letters.
    EarlySignalsDue(Box<blocked::unchecked::EarlySignals>),
    /// A step could not be compensated, or has no command for a row. The message repeats the attempt.
    StepFailed {
        message: Incoming,
        cause: Cause,
    },
    /// Dead letters can be replayed or discarded.
    ReleaseDue {
        /// How many messages may be released in this turn.
        remaining: u32,
    },
    /// The next item of a batch can be processed.
    BatchDue {
        batch: Box<BatchKey>,
        /// How many items may be processed in this turn.
        remaining: u32,
    },
    /// A saga sets or cancels a timer.
    TimerChanged(Box<TimerChange>),
    /// A timer has left the schedule, and gets its grace period instead of firing.
    TimerPostponed {
        timer: Box<timers::Timer>,
        outage_end: Wall,
    },
    /// Work for the outbox or for the ledger.
    Work(Box<WorkRequest>),
    /// An effect can move from the outbox to the ledger.
    LocalEffectDue,
    /// The outbox gave entries up: they become dead letters.
    GivenUp {
        /// How many entries may be stored in this turn.
        remaining: u32,
    },

    /// Jobs that were dispatched inside a commit are not wanted any more.
    JobsCancelled(Box<JobCancellation>),
    /// The work of an occurrence of a schedule has ended.
    OccurrenceEnded(Box<OccurrenceEnded>),
    /// Everything that a delivery causes is staged.
    DeliveryApplied(PendingAck),
    Tick(Tick),
}

impl Input {
    fn enqueue(entry: Entry) -> Self {
        Self::Work(Box::new(WorkRequest::ThroughOutbox(entry)))
    }
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// Requests. Those for statistics and logs are lost if the process stops at that moment.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    Consumer {
        source: Source,
        output: consumer::Output,
    },
    Outbox(outbox::Output),
    Effect(effect::Output),
    /// An entry of the outbox ended: for statistics.
    EntryEnded(outbox::EntryStats),
    /// An instance finished: for statistics, and for clients that watch instances.
    Finished(Finished),
    /// A finished instance ignored a start event: for statistics and the log.
    StartIgnored(Box<IgnoredStart>),
    /// A key is blocked from now on: for the log.
    KeyBlocked(Box<KeyBlocked>),
    Responded(Box<Responded>),
    JobResponded(Box<JobResponded>),
    /// For workers that wait.
    JobsQueued(JobsQueued),
    /// For a batch that restarts instances.
    ReadEvents(ReadEvents),
    /// For the last version of an aggregate that no saga has read so far.
    ReadSubject(ReadSubject),
    /// The drain has ended.
    Drained(Report),
}

/// Why a runner needs a tick.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    Consumer(consumer::Timer),
    Outbox(outbox::Timer),
    Effect(effect::Timer),
    SagaTimers,
    Schedules,
    /// Dead letters can be released, or must be stored.
    DeadLetters,
    /// There are deferred messages.
    Deferred,
    /// Buffered deliveries, or the messages in inboxes, can be applied.
    Buffered,
    /// Finished instances, effects, or the data of erased aggregates may have to be removed. Or the index is being built.
    Retention,
    /// A recovery can go on.
    Recovery,
    /// A batch can go on, or may have to be removed.
    Batch,
    /// The drain ends.
    Drain,
}

/// The part of the memory that the tables determine.
#[derive(Clone, PartialEq, Debug)]
pub struct Durable {
    pub checkpoints: BTreeMap<Source, Checkpoint>,
    /// The next position, and the number of entries.
    pub outbox: (u64, u64),
    /// Effects that have not finished.
    pub effects: effect::Durable,
    /// Timers that have not fired.
    pub timers: u64,
    /// The progress of each schedule.
    pub schedules: BTreeMap<schedules::RowKey, schedules::Row>,
    pub dead_letters: dead_letters::Durable,
    pub fairness: fairness::Durable,
    /// The batches that have not ended.
    pub batches: Vec<batch::Row>,
}

/// The state machine of a runner. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Runner {
    config: Config,
    streams: Streams,
    sagas: Sagas,
    outbox: Outbox,
    effects: Effects,
    timers: Timers,
    schedules: Schedules,
    dead_letters: DeadLetters,
    fairness: Fairness,
    batches: Batches,
    /// Why calls and commands are delayed. A batch computes it at most once in a turn.
    delays_of_batch: Option<Arc<Delays>>,
    retention: Retention,
    compression: compression::Shortcut,
    recovery: Recovery,
    lookup: Option<Lookup>,
    compared: Option<Compared>,
    /// How many more messages may leave their inboxes in this turn.
    inbox_steps: u32,
    erasures: Erasures,
    read_types: ReadTypes,
    migrations: Migrations,
    /// The rows that follow from the configuration. The first turn writes them.
    new_rows: WriteBatch,
    drain: Drain,
    /// Why the current delivery cannot be applied; set and taken within one turn.
    poison: Option<String>,
}

impl Machine for Runner {
    type Config = Config;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = Durable;

    /// The events of one message, timers that fire at once, and messages from inboxes are applied in one step
    /// each.
    const CASCADE_STEPS_MAX: usize =
        1_024 + (HAPPENED_MAX + effect::RESULTS_MAX) * (1 + WORK_MAX + 2 * TIMERS_MAX);

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self> {
        let config = Config { tenants: config.tenants.without(&config.erased), ..config };

        let sagas = SagaConfig {
            definitions: config.sagas.clone(),
            versions: config.saga_versions.clone(),
            natives: config.natives.clone(),
            settings: Settings {
                dispatch: config.mode.dispatch(),
                gas_max: config.gas_max,
                listed_sources_max: config.listed_sources_max,
                faults: config.faults,
            },
        };
        let mut sagas = Sagas::recover(&sagas, txn)?;
        sagas.instances.index.recover(incarnation, txn)?;
        placement::check_narrowing(config.narrows, &config.tenants, &config.erased, txn)?;
        let read_types = ReadTypes::recover(&sagas, txn)?;
        let streams = Streams::recover(&config, &sagas, &read_types, incarnation, txn)?;

        // Nothing is sent or called until the consumers are bound: see `suspend_outgoing`.
        let is_suspended = !streams.consumers.is_empty();

        let outbox =
            outbox::Config { limits: config.outbox_limits, seed: config.seed, faults: config.faults };
        let mut outbox = Outbox::recover(outbox, incarnation, txn)?;
        outbox.suspend(is_suspended);
        DeadLetters::blocked_lanes(txn)?.iter().for_each(|lane| outbox.block_lane(lane));

        let effects = effect::Config {
            definitions: config.effects.clone(),
            pins: config.pins(&sagas.definitions),
            limits: config.effect_limits,
            gas_max: config.gas_max,
            seed: config.seed,
            faults: config.faults,
        };
        let mut effects = Effects::recover(effects, incarnation, txn)?;
        if is_suspended {
            effects.pause_calls();
        }

        let mut new_rows = WriteBatch::default();
        sagas.definitions.store(txn, &mut new_rows)?;
        effects.store_definitions(txn, &mut new_rows)?;
        earlier_starts::store(&sagas.definitions, txn, &mut new_rows)?;
        stored_app::store(config.stored_app.as_deref(), txn, &mut new_rows)?;

        Ok(Self {
            migrations: Migrations::of(&sagas, config.adopt || needs_versions(txn)?),
            new_rows,
            streams,
            sagas,
            outbox,
            effects,
            timers: Timers::recover(config.schedule_limits, config.faults, txn)?,
            schedules: Schedules::recover(occurrence::config(&config), txn)?,
            dead_letters: DeadLetters::recover(config.dead_letters_max, config.faults, txn)?,
            fairness: Fairness::recover(config.fairness, config.faults, txn)?,
            batches: Batches::recover(&config.tenants, &config.erased, config.faults, txn)?,
            retention: Retention::recover(&config, txn)?,
            compression: compression::Shortcut::default(),
            recovery: Recovery::recover(txn)?,
            lookup: None,
            compared: None,
            inbox_steps: config.inbox_steps_max,
            delays_of_batch: None,
            erasures: Erasures::recover(config.retention_ms, txn)?,
            read_types,
            drain: Drain::Running,
            poison: None,
            config,
        })
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_>) -> Result<()> {
        self.update_past();
        self.handle_input(now, input, cx)?;
        for ended in self.effects.take_results() {
            self.on_effect_ended(now, ended, cx);
        }
        for queued in self.effects.take_queued() {
            cx.emit(Output::JobsQueued(queued));
        }

        if self.sagas.instances.take_has_new_unerased() {
            self.erasures.on_row_added(now);
        }

        self.update_past();
        self.request_old_signals(now);
        self.request_ready_inboxes(cx);
        self.suspend_outgoing();
        if self.outbox.announce_local_effect() {
            cx.then(Input::LocalEffectDue);
        }

        self.keep_order(now);
        Ok(())
    }

    fn step_took(&mut self, ns: u64) {
        self.fairness.took(ns);
        self.timers.step_took(ns);
    }

    fn was_blocked(&mut self, ms: u64) {
        self.effects.was_blocked(ms);
    }

    fn finish_turn(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        self.outbox.finish_turn();
        self.inbox_steps = self.config.inbox_steps_max;
        self.read_types.write_new(cx);
        cx.write_all(&std::mem::take(&mut self.new_rows));

        let instances = &mut self.sagas.instances;
        self.compression.compress_at_rest(instances, cx)?;
        instances.index.continue_rebuild(now, cx)?;
        instances.index.finish_turn(cx)
    }

    fn released(&mut self) {
        self.fairness.next_turn();
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        self.next_tick()
    }

    fn durable(&self) -> Durable {
        Durable {
            checkpoints: self
                .streams
                .consumers
                .iter()
                .map(|(source, consumer)| (*source, consumer.checkpoint().clone()))
                .collect_tree(),
            outbox: self.outbox.durable(),
            effects: self.effects.durable(),
            timers: self.timers.durable(),
            schedules: self.schedules.durable(),
            dead_letters: self.dead_letters.durable(),
            fairness: self.fairness.durable(),
            batches: self.batches.durable(),
        }
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<()> {
        self.streams.consumers.values().try_for_each(|consumer| consumer.check(txn))?;
        self.check_sagas_and_retention(txn)?;
        self.outbox.check(txn)?;
        self.check_lanes(txn)?;
        self.effects.check(txn)?;
        self.timers.check(txn)?;
        self.schedules.check(txn)?;
        self.dead_letters.check(txn)?;
        Batches::check(txn)?;
        self.fairness.check(txn)
    }

    fn check_changes(&self, txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<()> {
        self.streams.consumers.values().try_for_each(|consumer| consumer.check(txn))?;
        self.check_changed_sagas_and_retention(txn, changed)?;
        self.outbox.check_changes(changed)?;
        self.effects.check_changes(txn, changed)?;
        Timers::check_changes(txn, changed)?;
        self.schedules.check_changes(txn, changed)?;
        DeadLetters::check_changes(txn, changed)?;
        Batches::check_changes(txn, changed)?;
        self.fairness.check_changes(txn, changed)
    }
}

/// Runs code of a consumer. Its follow-ups and outputs are labelled with its source.
fn consumer_cx<R>(
    source: Source,
    cx: &mut Cx<'_>,
    run: impl FnOnce(&mut cloudlysis_machine::Cx<'_, consumer::Input, consumer::Output>) -> R,
) -> R {
    cx.child(|input| Input::Consumer { source, input }, |output| Output::Consumer { source, output }, run)
}

/// Runs code of the machine of effects.
fn effect_cx<R>(cx: &mut Cx<'_>, run: impl FnOnce(&mut EffectCx<'_>) -> R) -> R {
    cx.child(Input::Effect, Output::Effect, run)
}

impl Runner {
    fn handle_input(&mut self, now: Now, input: Input, cx: &mut Cx<'_>) -> Result<()> {
        match input {
            // These need the reactions to all earlier messages: their failures, timers and requests.
            Input::DeliveryApplied(_) | Input::BufferedDue { .. } | Input::RecoveryDue
                if self.migrations.delays_messages() =>
            {
                cx.then(input);
                Ok(())
            }

            // Messages from the streams.
            Input::Delivered { source, delivery } => self.on_arrived(now, source, delivery, cx),
            Input::BufferedDue { remaining } => self.on_buffered_due(now, remaining, cx),
            Input::Consumer { source, input } => {
                let Some(consumer) = self.streams.consumers.get_mut(&source) else { return Ok(()) };
                consumer_cx(source, cx, |cx| consumer.handle(now, input, cx))
            }
            Input::SubjectRead(read) => {
                self.on_subject_read(now, &read, cx);
                Ok(())
            }
            Input::DeliveryApplied(pending_ack) => self.on_delivery_applied(pending_ack, cx),

            // Sagas and schedules.
            Input::SagaReceived(incoming) => self.migrate_and_receive(now, incoming, cx),
            Input::ReceivedAfterMigration(incoming) => self.on_received_after_migration(now, &incoming, cx),
            Input::MigrationDue(key) => self.on_migration_due(now, (&key.0, &key.1, &key.2), cx),
            Input::EarlySignalsDue(early) => self.on_early_signals_due(now, *early, cx),
            Input::DeferOrReceive(incoming) => self.defer_or_receive(now, incoming, cx),
            Input::InboxDue(row) => self.on_inbox_due(now, &row, cx),
            Input::RecoveryDue => self.on_recovery_due(now, cx),
            Input::CompressionDue => {
                compression::compress_finished(&mut self.sagas.instances, &mut self.retention, now, cx)
            }
            Input::ErasureDue => {
                self.erasures.step(now, &mut self.sagas, &mut self.dead_letters, &self.fairness, cx)
            }
            Input::ErasureUnblocked(saga, message) => self.on_erasure_unblocked(now, &saga, &message, cx),
            Input::DeferredDue(flow, due) => self.on_deferred_due(now, flow, due, cx),
            Input::StepFailed { message, cause } => {
                self.dead_letter_internal(now, &[message], Some(cause), cx)
            }
            Input::TimerChanged(change) => match *change {
                TimerChange::Set(timer) => self.timers.set(now, &timer, cx),
                TimerChange::Cancelled { tenant, id } => self.timers.cancel(&tenant, &id, cx),
            },
            Input::TimerPostponed { timer, outage_end } => {
                let postponed = self.sagas.postpone_timer(now, *timer, outage_end, cx)?;
                postponed.map_or(Ok(()), |timer| self.timers.set(now, &timer, cx))
            }
            Input::TenantsListed(tenants) => {
                self.schedules.on_tenants_listed(now, &tenants, cx);
                Ok(())
            }
            Input::OccurrenceEnded(ended) => {
                self.on_occurrence_ended(now, &ended, cx);
                Ok(())
            }

            // The outbox and dead letters.
            Input::Outbox(input) => {
                let settlement =
                    cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.handle(now, input, cx))?;
                settlement.map_or(Ok(()), |settlement| self.on_settled(now, settlement, cx))
            }
            Input::Work(request) => self.on_work(now, *request, cx),
            Input::LocalEffectDue => self.on_local_effect_due(now, cx),
            Input::ReleaseDue { remaining } => self.on_release_due(now, remaining, cx),
            Input::GivenUp { remaining } => self.on_given_up(now, remaining, cx),

            // Effects.
            Input::Effect(input) => {
                let ended = effect_cx(cx, |cx| self.effects.handle(now, input, cx))?;
                ended.into_iter().for_each(|ended| self.on_effect_ended(now, ended, cx));
                Ok(())
            }
            Input::JobRequest { ticket, request } => self.on_job_request(now, ticket, *request, cx),
            Input::JobsCancelled(cancellation) => self.on_jobs_cancelled(now, &cancellation, cx),

            // Batches.
            Input::BatchDue { batch, remaining } => self.on_batch_due(now, *batch, remaining, cx),
            Input::EventsRead(read) => {
                self.batches.on_events_read(now, *read);
                Ok(())
            }

            // The runner as a whole.
            Input::OperatorRequest { ticket, operation } => self.on_operation(now, ticket, *operation, cx),
            Input::ConnectionChanged { connected } => {
                for (source, consumer) in &mut self.streams.consumers {
                    let input = consumer::Input::ConnectionChanged { connected };
                    consumer_cx(*source, cx, |cx| consumer.handle(now, input, cx))?;
                }
                Ok(())
            }
            Input::TimeSkipped => {
                self.streams.consumers.values_mut().for_each(|consumer| consumer.on_time_skipped(now));
                Ok(())
            }
            Input::Stopped { deadline_ms } => {
                self.drain.stop(now, deadline_ms, self.config.faults);
                self.streams.stop();
                Ok(())
            }
            Input::Tick(Tick) => {
                // Injected fault: each tick asks for the next one at once, instead of waiting for its deadline.
                if self.config.faults.has(faults::RUNNER_TICK_FOLLOWS_TICK) {
                    cx.then(Input::Tick(Tick));
                }
                self.on_tick(now, cx)
            }
        }
    }
}
