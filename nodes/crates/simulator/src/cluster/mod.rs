//! The nodes of an application and their broker, as one value without threads or real time. Tests and simulations run on it.
//!
//! ```text
//!  commands ──► aggregate ──events──► broker ──► projection
//!                                       │
//!                                     runner ──► commands, calls of effects
//! ```
//!
//! The machines of `core` decide everything, in the simulated nodes of `io-sim`. Messages between a node and the broker
//! arrive at once. Commands, replies and calls leave as [`Observation`]: the owner of the cluster delivers them, and lets time pass.

mod broker;
mod deployment;
mod node;
mod outages;
mod queries;
mod settings;
mod signal;
pub(crate) mod webhook;
mod workers;

pub(crate) use node::{NodeFault, NodeId};

use cloudlysis_core::aggregate::{Aggregate, Reply, RequestId};
use cloudlysis_core::manifest::App;
use cloudlysis_core::projection::Projection;
use cloudlysis_core::runner::operate::{Operation, Responded};
use cloudlysis_core::runner::{Input as RunnerInput, Runner};
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Checks, Halt, InjectedFaults, Now, Tick, Token, Wall, effect, outbox, query};
use cloudlysis_io_sim::clock::{Clock, EPOCH_MS};
use cloudlysis_io_sim::node::SimNode;
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_io_sim::store::Change;
use cloudlysis_nats_core::jetstream;
use outages::Outages;
use std::collections::VecDeque;
use std::sync::Arc;

/// One millisecond in nanoseconds.
pub(crate) const MS: u64 = 1_000_000;

/// Evaluates an expression for the node with this id. The nodes have different types.
macro_rules! with_node {
    ($cluster:expr, $id:expr, |$node:ident| $body:expr) => {
        match $id {
            NodeId::Aggregate => {
                let $node = &mut $cluster.aggregate;
                $body
            }
            NodeId::Projection => {
                let $node = &mut $cluster.projection;
                $body
            }
            NodeId::Runner => {
                let $node = &mut $cluster.runner;
                $body
            }
        }
    };
}
use with_node;

/// What the cluster tells its owner.
#[derive(Clone, Debug)]
pub(crate) enum Observation {
    /// A node has changed these rows. The outputs of the commit follow.
    Committed(Vec<Change>),
    /// A message was published to a stream.
    Published,
    /// The runner sends a command.
    Command { token: Token, command: Box<Command> },
    /// The aggregate node answers a command.
    Reply { request: RequestId, reply: Reply },
    /// The runner calls a service, or a worker has taken a job.
    Call(Box<effect::Output>),
    /// The result of a job of this effect does not match its schema.
    ResultRefused(Name),
    /// The runner answers an operator.
    Operated(Box<Responded>),
    /// A fault has happened to a node.
    Faulted(NodeId, NodeFault),
    /// A node has stopped for good.
    Halted(NodeId, Halt),
}

#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) app: Arc<App>,
    pub(crate) now_ns: u64,
    pub(crate) broker: SimulatedServer,
    pub(crate) aggregate: SimNode<Aggregate>,
    pub(crate) projection: SimNode<Projection>,
    pub(crate) runner: SimNode<Runner>,
    pub(crate) observations: VecDeque<Observation>,
    /// The number of turns of all nodes so far.
    pub(crate) turns: u64,
    outages: Outages,
    workers: workers::Workers,
    clock: Clock,
    to_broker: VecDeque<jetstream::Input>,
}

impl Cluster {
    /// Starts the nodes at this time, with empty streams. Only the schedules of these tenants run.
    pub(crate) fn new(
        app: &Arc<App>,
        at: Wall,
        tenants: &[TenantId],
        faults: InjectedFaults,
    ) -> Result<Self, Halt> {
        // Simulated time begins at 0. This offset makes the wall clocks show `at` then.
        let offset_ms = i64::try_from(i128::from(at.as_ms()) - i128::from(EPOCH_MS)).unwrap_or_default();
        let mut cluster = Self {
            app: Arc::clone(app),
            now_ns: 0,
            broker: SimulatedServer::start_with(0, offset_ms, Checks::AtRecovery)?,
            aggregate: node::start(settings::aggregate(app, faults), faults)?,
            projection: node::start(settings::projection(app, faults), faults)?
                .with_views(app.projections.keys().cloned().collect()),
            runner: node::start(settings::runner(app, tenants, faults), faults)?,
            observations: VecDeque::new(),
            turns: 0,
            outages: Outages::default(),
            workers: workers::Workers::default(),
            clock: Clock::started(0, offset_ms),
            to_broker: VecDeque::new(),
        };
        cluster.make_streams();
        Ok(cluster)
    }

    pub(crate) const fn now(&self) -> Now {
        self.clock.now(self.now_ns)
    }

    /// When a node or the broker has something to do next, in whole milliseconds.
    pub(crate) fn next_ns(&self) -> Option<u64> {
        let nodes = [self.aggregate.deadline(), self.projection.deadline(), self.runner.deadline()];
        let nodes = nodes.into_iter().flatten().map(|at| self.clock.world_ns(at));
        nodes
            .chain(self.broker.deadline_ns())
            .chain(self.workers.next_ns())
            .min()?
            .checked_next_multiple_of(MS)
    }

    /// Runs one turn of the broker or of a node. Returns `false` if nothing is left to do at this time.
    pub(crate) fn step(&mut self) -> Result<bool, Halt> {
        if let Some(input) = self.to_broker.pop_front() {
            self.broker_turn(input)?;
            return Ok(true);
        }

        if self.is_due(&self.aggregate) {
            self.turn::<Aggregate>();
        } else if self.is_due(&self.projection) {
            self.turn::<Projection>();
        } else if self.is_due(&self.runner) {
            self.turn::<Runner>();
        } else if self.broker.deadline_ns().is_some_and(|at| at <= self.now_ns) {
            self.broker_turn(jetstream::Input::Tick(Tick))?;
        } else {
            return Ok(self.send_heartbeats());
        }
        self.turns += 1;
        Ok(true)
    }

    /// Gives the runner the response to one of its commands.
    pub(crate) fn respond_to_runner(&mut self, token: Token, reply: Reply) {
        let outcome = reply.outcome(InjectedFaults::NONE);
        self.runner.send(RunnerInput::Outbox(outbox::Input::CommandResponded { token, outcome }));
    }

    /// The response to a step that reads a row. The caller knows that the view is up to date.
    pub(crate) fn read_row(&self, read: &Command) -> Result<Reply, Halt> {
        let txn = &self.projection.store.committed();
        let definition = self.projection.config.definitions.get(&read.aggregate);
        let Some((view, definition)) = query::View::open(txn, &read.tenant, &read.aggregate)?.zip(definition)
        else {
            return Ok(Reply::Busy { reason: "view_not_ready" });
        };

        let used = &|| self.app.row_paths_of_sagas(&view.name);
        cloudlysis_io_sim::reads::read_row(txn, &view, definition, used, read, self.now().wall)
    }

    /// Gives the runner the request of an operator.
    pub(crate) fn operate(&mut self, operation: Operation) {
        self.runner.send(RunnerInput::OperatorRequest { ticket: 0, operation: Box::new(operation) });
    }
}
