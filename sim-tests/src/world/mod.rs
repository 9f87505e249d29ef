//! The world: the complete state of one run, as a plain value. One thread processes its events in order.
//!
//! ```text
//!   clients ──commands──► aggregate0 (aggregate1) ◄──commands── runner ──calls──► services
//!                              │  ▲                             │  ▲
//!                              ▼  │      network, cuts          ▼  │
//!                             ════════════ broker ═════════════════════► projection
//! ```
//!
//! An event is taken from the queue and handled. It may add more events, and each of them stores its cause. Nothing happens
//! outside of events, and the seed determines all random numbers.

pub mod aggregate;
pub mod bank;
pub mod batch_operators;
pub mod broker;
pub mod calls;
mod causes;
mod claims;
pub mod clients;
pub mod cluster;
pub mod dead_letter_operators;
mod departure;
mod deployments;
pub mod disaster;
pub mod duplicate;
pub mod effect_operators;
pub mod end_check;
mod erasure;
pub mod event;
mod first_sagas;
mod generated;
mod loss;
mod members;
pub mod node;
pub mod operators;
mod outages;
mod placement;
pub mod projection;
pub mod random_faults;
mod reads;
mod replication;
pub mod runbook;
pub mod runner;
pub mod schedule_operators;
pub mod scripted;
pub mod shell;
mod signals;
mod slow_commit;
pub mod submit;
mod takeover;
mod workers;

use crate::app::{Deployed, Editions};
use crate::chance::Chance;
use crate::crashes::Crashes;
use crate::fault_kinds::Faults;
use crate::findings::Finding;
use crate::meetings::Meetings;
use crate::node_id::NodeId;
use crate::oracles::{Oracles, Violation};
use crate::plan::WorldPlan;
use crate::trace::{EventId, Keep, Trace};
use clients::Clients;
use cloudlysis_core::aggregate::{Aggregate, RequestId};
use cloudlysis_core::projection::Projection;
use cloudlysis_core::runner::{Runner, Source};
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::{MarkCounts, Token};
use cloudlysis_io_sim::network::Network;
use cloudlysis_io_sim::node::{Fate, SimNode};
use cloudlysis_io_sim::replicas::Replicas;
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_io_sim::services::Services;
use dead_letter_operators::DeadLetterOperators;
use disaster::{DisasterState, Stage};
use effect_operators::EffectOperators;
use event::{Caller, Event};
use node::Hosts;
use operators::Operators;
use placement::Placed;
use runbook::Aftermath;
use schedule_operators::ScheduleOperators;
use std::collections::{BTreeMap, BTreeSet};
use workers::Workers;

/// One millisecond in nanoseconds.
pub const MS: u64 = 1_000_000;

#[derive(Clone, Debug)]
struct Scheduled {
    cause: EventId,
    event: Event,
}

#[derive(Clone, Debug)]
pub struct Nodes {
    /// One node, or two that do not know of each other.
    pub aggregates: Vec<SimNode<Aggregate>>,
    pub projection: SimNode<Projection>,
    /// The runner, or only its part for sagas.
    pub runner: SimNode<Runner>,
    /// The part for effects, if it runs in its own process.
    pub effects: Option<SimNode<Runner>>,
    /// A second runner for the same partition, started by mistake.
    pub duplicate: Option<SimNode<Runner>>,
}

impl Nodes {
    fn new(plan: &WorldPlan, editions: &Editions) -> Self {
        Self {
            aggregates: (0..plan.owners).map(|number| aggregate::node(plan, editions, number)).collect(),
            projection: projection::node(plan, editions),
            runner: runner::node(plan, editions),
            effects: plan.halves.then(|| runner::effects_node(plan, editions)),
            duplicate: None,
        }
    }

    /// The id of the runner that executes effects.
    const fn effects_id(&self) -> NodeId {
        if self.effects.is_some() { NodeId::Effects } else { NodeId::Runner }
    }

    /// The runner that executes effects.
    pub fn of_effects(&self) -> &SimNode<Runner> {
        self.effects.as_ref().unwrap_or(&self.runner)
    }

    /// The runner with this id.
    pub fn runner_of(&self, id: NodeId) -> &SimNode<Runner> {
        let node = match id {
            NodeId::Runner => Some(&self.runner),
            NodeId::Effects => self.effects.as_ref(),
            NodeId::DuplicateRunner => self.duplicate.as_ref(),
            NodeId::Aggregate(_) | NodeId::Projection => None,
        };
        node.expect("a runner of this world")
    }

    /// Like [`Nodes::runner_of`], but mutable.
    pub fn runner_of_mut(&mut self, id: NodeId) -> &mut SimNode<Runner> {
        let node = match id {
            NodeId::Runner => Some(&mut self.runner),
            NodeId::Effects => self.effects.as_mut(),
            NodeId::DuplicateRunner => self.duplicate.as_mut(),
            NodeId::Aggregate(_) | NodeId::Projection => None,
        };
        node.expect("a runner of this world")
    }

    /// The runners, without the second one that was started by mistake.
    pub fn runners(&self) -> impl Iterator<Item = &SimNode<Runner>> {
        std::iter::once(&self.runner).chain(&self.effects)
    }

    /// The ids of [`Nodes::runners`].
    fn runner_ids(&self) -> impl Iterator<Item = NodeId> {
        std::iter::once(NodeId::Runner).chain(self.effects.is_some().then_some(NodeId::Effects))
    }
}

/// Random numbers, with a separate sequence for each purpose: more draws for one purpose do not change the others.
#[derive(Clone, Debug)]
pub struct RandomSources {
    pub disaster: Rng,
    pub clients: Rng,
    pub bank: Rng,
    pub operators: Rng,
    pub dead_letter_operators: Rng,
    /// The manifests with which the runner starts.
    pub deployments: Rng,
    /// When tenants join, and when nodes notice it.
    pub placement: Rng,
    pub schedule_operators: Rng,
    pub effect_operators: Rng,
    /// What a cluster writes to disk, and when.
    pub cluster: Rng,
}

impl RandomSources {
    fn new(seed: u64) -> Self {
        let random = Rng::new(seed);
        Self {
            disaster: random.fork("disaster"),
            clients: random.fork("clients"),
            bank: random.fork("transfers"),
            operators: random.fork("operators"),
            dead_letter_operators: random.fork("dead_letter_operators"),
            deployments: random.fork("deployments"),
            placement: random.fork("placed"),
            schedule_operators: random.fork("schedule_operators"),
            effect_operators: random.fork("effect_operators"),
            cluster: random.fork("cluster"),
        }
    }
}

/// Statistics of a run.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub events: u64,
    pub turns: u64,
    /// Crashed processes, including the broker.
    pub crashes: u64,
    pub faults: u64,
    pub commits: u64,
    /// The crash points and the results of the crashes.
    pub crashed: Crashes,
    pub meetings: Meetings,
}

impl Stats {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: &Self) {
        self.events += other.events;
        self.turns += other.turns;
        self.crashes += other.crashes;
        self.faults += other.faults;
        self.commits += other.commits;
        self.crashed.add(&other.crashed);
        self.meetings.add(&other.meetings);
    }
}

/// The state of a run.
#[derive(Clone, Debug)]
pub struct World {
    plan: WorldPlan,
    editions: Editions,
    /// The fault rates of the plan; all are zero after the faults have ended.
    faults: Faults,
    now_ns: u64,
    current: EventId,
    next_event: EventId,
    queue: BTreeMap<(u64, EventId), Scheduled>,
    trace: Trace,
    random: RandomSources,
    chance: Chance,
    broker: SimulatedServer,
    broker_life: u64,
    broker_turn_at: Option<u64>,
    replicas: Replicas,
    /// Until when the disk of the broker is full, and with which error it refuses messages.
    full: Option<(u64, u32)>,
    /// Until when a server answers although it has lost its cluster, and how far it is behind.
    outdated: Option<(u64, u64)>,
    /// The messages that were delivered to a node at the same time.
    burst: Option<(u64, NodeId, usize)>,
    network: Network,
    services: Services,
    workers: Workers,
    nodes: Nodes,
    hosts: Hosts,
    /// Commands at aggregate nodes that have no response yet, with their callers.
    requests: BTreeMap<(NodeId, RequestId), (Caller, Box<Command>)>,
    next_request: u64,
    /// Commands of the runner that have no response yet.
    submits: BTreeSet<Token>,
    clients: Clients,
    operators: Operators,
    dead_letter_operators: DeadLetterOperators,
    schedule_operators: ScheduleOperators,
    effect_operators: EffectOperators,
    /// The placement of the tenants, if some of them join later.
    placed: Option<Placed>,
    /// Consumers that belong to another runner, as the second runner has noticed.
    foreign_consumers: BTreeSet<Source>,
    oracles: Oracles,
    /// An older copy of the projection's store.
    backup: Option<cloudlysis_io_sim::store::SimStore>,
    runner_backup: Option<cloudlysis_io_sim::store::SimStore>,
    journal: Option<Box<takeover::Journal>>,
    /// The runner has not got the store that replaces its first one.
    is_before_loss: bool,
    departure: departure::Stage,
    deployments: deployments::Deployments,
    claims: claims::Claims,
    members: members::Members,
    replicating: Option<replication::Replicating>,
    /// An outage keeps the broker down until then.
    broker_starts_after_ns: u64,
    disaster_state: Option<DisasterState>,
    aftermath: Option<Aftermath>,
    /// Nodes that must not start before a given time.
    start_after: BTreeMap<NodeId, u64>,
    /// Nodes that stopped for good, with the reason.
    halted: BTreeMap<NodeId, String>,
    power_lost: bool,
    /// The result of a node's next turn, if a script determines it.
    scripted_fates: BTreeMap<NodeId, Fate>,
    /// Number of messages that a disaster invented.
    invented: u64,
    faults_ended_at: Option<u64>,
    ended: bool,
    stats: Stats,
}

impl World {
    /// Creates the world of a plan, with its streams. The processes start with the first events.
    ///
    /// # Errors
    /// If the broker cannot start.
    pub fn new(plan: WorldPlan, keep: Keep) -> Result<Self, Violation> {
        let broker = broker::start(&plan)?;
        let editions = Editions::of(&plan);
        let mut world = Self {
            faults: plan.faults,
            now_ns: 0,
            current: 0,
            next_event: 1,
            queue: BTreeMap::new(),
            trace: Trace::new(keep),
            random: RandomSources::new(plan.seed),
            chance: Chance::new(plan.seed, plan.random_faults.clone()),
            broker,
            broker_life: 1,
            broker_turn_at: None,
            replicas: Replicas::default(),
            full: None,
            outdated: None,
            burst: None,
            network: Network::new(plan.delays),
            services: Services::new(plan.keys, plan.busy_status),
            nodes: Nodes::new(&plan, &editions),
            workers: Workers::default(),
            hosts: Hosts::default(),
            requests: BTreeMap::new(),
            next_request: 1,
            submits: BTreeSet::new(),
            clients: Clients::of(&plan),
            operators: Operators::default(),
            dead_letter_operators: DeadLetterOperators::default(),
            schedule_operators: ScheduleOperators::default(),
            effect_operators: EffectOperators::default(),
            placed: None,
            foreign_consumers: BTreeSet::new(),
            oracles: Oracles::of(&plan, &editions),
            backup: None,
            runner_backup: None,
            journal: plan.loss.is_none().then(|| takeover::Journal::of(&plan)).flatten(),
            is_before_loss: plan.loss.is_some(),
            departure: departure::Stage::Over,
            deployments: deployments::Deployments::default(),
            claims: claims::Claims::default(),
            members: members::Members::new(plan.injected),
            replicating: None,
            broker_starts_after_ns: 0,
            disaster_state: plan.disaster.map(|(disaster, stream)| DisasterState {
                disaster,
                stream,
                stage: Stage::Pending,
            }),
            aftermath: None,
            start_after: BTreeMap::new(),
            halted: BTreeMap::new(),
            power_lost: false,
            scripted_fates: BTreeMap::new(),
            invented: 0,
            faults_ended_at: None,
            ended: false,
            stats: Stats::default(),
            editions,
            plan,
        };

        world.make_streams()?;
        world.schedule_first_events();
        Ok(world)
    }

    fn schedule_first_events(&mut self) {
        for id in self.node_ids() {
            self.after(0, Event::NodeStarted(id));
        }

        self.begin_workload();
        self.begin_bank();
        self.begin_outages();
        self.begin_loss();
        self.begin_generated();
        self.begin_workers();
        self.begin_operators();
        self.begin_dead_letter_operators();
        self.begin_schedule_operators();
        self.begin_effect_operators();
        self.begin_duplicate();
        self.begin_placement();
        self.begin_departure();
        self.begin_without_sagas();
        self.begin_deployments();
        self.begin_replica_fault();
        self.begin_script();
    }

    pub fn node_ids(&self) -> Vec<NodeId> {
        let aggregates = (0..self.plan.owners).map(NodeId::Aggregate);
        let duplicate = self.nodes.duplicate.is_some().then_some(NodeId::DuplicateRunner);
        aggregates.chain([NodeId::Projection]).chain(self.nodes.runner_ids()).chain(duplicate).collect()
    }

    /// Runs until everything has finished.
    pub fn run(&mut self) -> Result<(), Violation> {
        while self.step()? {}
        Ok(())
    }

    /// Handles the next event; `false` if the run is finished.
    pub fn step(&mut self) -> Result<bool, Violation> {
        if self.ended {
            return Ok(false);
        }
        let Some(((at, id), Scheduled { cause, event })) = self.queue.pop_first() else { return Ok(false) };

        self.now_ns = at;
        self.current = id;
        self.stats.events += 1;

        // Turns trace themselves, with their inputs. The checks for the end would only fill the trace.
        if !matches!(event, Event::Turn(_) | Event::BrokerTurn | Event::EndChecked) {
            self.trace.event(id, cause, at, || format!("{event:?}"));
        }

        self.handle(cause, event).map_err(|violation| violation.at(self.now_ns, self.current))?;
        Ok(!self.ended)
    }

    pub const fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    fn handle(&mut self, cause: EventId, event: Event) -> Result<(), Violation> {
        match event {
            Event::Turn(id @ NodeId::Aggregate(_)) => self.turn::<Aggregate>(id, cause)?,
            Event::Turn(id @ NodeId::Projection) => self.turn::<Projection>(id, cause)?,
            Event::Turn(id @ (NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner)) => {
                self.turn::<Runner>(id, cause)?;
            }
            Event::NodeStarted(id) => self.on_node_started(id)?,
            Event::DrainedEnded { node, life } => self.on_drained_ended(node, life)?,
            Event::Reconnected { node, connection } => self.on_reconnected(node, connection),

            Event::BrokerTurn => self.on_broker_turn(cause)?,
            Event::BrokerStarted => self.on_broker_started()?,
            Event::QuorumDecided { stream, is_lost } => self.on_quorum_decided(stream, is_lost)?,
            Event::ToBroker { node, life, input } => self.on_to_broker(node, life, *input)?,
            Event::FromBroker { node, connection, output } => {
                self.on_from_broker(node, connection, *output)?
            }
            Event::RequestTimedOut { node, connection, conversation } => {
                self.on_request_timed_out(node, connection, conversation);
            }

            Event::Submitted { caller, target, command } => self.on_submitted(caller, target, command),
            Event::Replied { caller, reply } => self.on_replied(caller, reply.map(|reply| *reply))?,
            Event::SubmitTimedOut(caller) => self.on_submit_timed_out(caller),
            Event::RowRequested(read) => self.on_row_requested(read)?,
            Event::WorkerActed { worker } => self.on_worker_acted(worker),
            Event::CallArrived { life, token, key, request, fate, timeout_ms } => {
                self.on_call_arrived(life, token, &key, &request, fate, timeout_ms);
            }
            Event::CallReturned { life, token, outcome } => self.on_call_returned(life, token, outcome)?,

            Event::Client(step) => self.on_client(step)?,
            Event::ClientRetried { call } => self.send_call(call),
            Event::OperatorActed => self.on_operator_acted(),
            Event::DeadLetterOperatorActed => self.on_dead_letter_operator_acted()?,
            Event::ScheduleOperatorActed => self.on_schedule_operator_acted(),
            Event::EffectOperatorActed => {
                self.check_causes()?;
                self.on_effect_operator_acted()?;
            }

            Event::Scripted(action) => self.on_scripted(action)?,
            Event::OutageStarted(outage) => self.on_outage_started(outage)?,
            Event::RunnerBackedUp => self.on_runner_backed_up()?,
            Event::RunnerReplaced => self.on_runner_replaced()?,
            Event::RecoveryOperatorActed => self.on_recovery_operator_acted()?,
            Event::RunnerLost => self.on_runner_lost()?,
            Event::CommitEnded { node, life, took_ms, outputs } => {
                self.on_commit_ended(node, life, took_ms, outputs)?
            }
            Event::Placing(placing) => self.on_placing(placing),
            Event::DepartureContinued => self.on_departure_continued()?,
            Event::SagasDeployed => self.on_sagas_deployed()?,
            Event::DeploymentPlanned => self.on_deployment_planned()?,
            Event::ClaimsDue => self.on_claims_due()?,
            Event::Switched { deployment } => self.on_switched(deployment)?,
            Event::ReplicaFailed(fault) => self.on_replica_failed(fault)?,
            Event::Replicated => self.on_replicated(),
            Event::DuplicateStarted => self.on_duplicate_started()?,
            Event::DisasterStarted => self.on_disaster_started()?,
            Event::LogReplaced => self.replace_log()?,
            Event::ReactionsChecked => self.on_reactions_checked()?,
            Event::FaultsEnded => self.on_faults_ended()?,
            Event::EndChecked => self.on_end_checked()?,
        }
        Ok(())
    }

    /// Schedules an event, with the current event as its cause.
    fn after(&mut self, delay_ns: u64, event: Event) {
        self.at(self.now_ns + delay_ns, event);
    }

    fn at(&mut self, at_ns: u64, event: Event) {
        let id = self.next_event;
        self.next_event += 1;
        self.queue.insert((at_ns, id), Scheduled { cause: self.current, event });
    }

    /// Adds a detail to the current event in the trace.
    fn note(&mut self, text: impl FnOnce() -> String) {
        self.trace.add(self.current, text);
    }

    pub const fn trace(&self) -> &Trace {
        &self.trace
    }

    pub const fn chance(&self) -> &Chance {
        &self.chance
    }

    pub fn findings(&self) -> &[Finding] {
        &self.oracles.findings.all
    }

    /// The first version of a generated application, and those that were deployed.
    pub fn versions(&self) -> &[Deployed] {
        &self.editions.deployed
    }

    pub fn stats(&self) -> Stats {
        let aggregates = self.nodes.aggregates.iter().map(|node| node.store.commits()).sum::<u64>();
        let runners = self.nodes.runners().map(|node| node.store.commits()).sum::<u64>();
        let commits = aggregates + self.nodes.projection.store.commits() + runners;
        let meetings = self.oracles.operations.meetings.clone();
        Stats { commits, meetings, faults: self.chance.happened().len() as u64, ..self.stats.clone() }
    }

    /// The current time, in nanoseconds since the start of the world.
    pub const fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// The coverage marks that were hit so far.
    pub fn marks(&self) -> MarkCounts {
        let mut out = self.nodes.projection.marks();
        for node in self.nodes.runners().chain(&self.nodes.duplicate) {
            out.add(&node.marks());
        }
        for node in &self.nodes.aggregates {
            out.add(&node.marks());
        }
        out
    }
}
