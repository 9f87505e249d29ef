//! The nodes of an application and their broker, as one value without threads or real time. Tests and simulations run on it.
//!
//! ```text
//!  commands ──► aggregate ──events──► broker ──► projection
//!                                       │
//!                                     runner ──► commands, calls of effects
//! ```
//!
//! The machines of `core` decide everything. Messages between a node and the broker arrive at once. Commands, replies and
//! calls leave as [`Output`]: the owner of the cluster delivers them, and lets time pass.

mod broker;
mod node;
mod outages;
mod settings;
mod signal;

pub(crate) use node::{NodeFault, NodeId};

use cloudlysis_core::aggregate::{Aggregate, Reply, RequestId};
use cloudlysis_core::manifest::App;
use cloudlysis_core::projection::Projection;
use cloudlysis_core::runner::operate::{Answered, Operation};
use cloudlysis_core::runner::{Input as RunnerInput, Runner};
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{Checks, Halt, InjectedFaults, Now, Tick, Token, Wall, effect, outbox};
use cloudlysis_io_sim::clock::{Clock, EPOCH_MS};
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_io_sim::store::Change;
use cloudlysis_nats_core::jetstream;
use node::Node;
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
pub(crate) enum Output {
    /// A node has changed these rows. The effects of the commit follow.
    Committed(Vec<Change>),
    /// A message was published to a stream.
    Published,
    /// The runner sends a command.
    Command { token: Token, command: Box<Command> },
    /// The aggregate node answers a command.
    Reply { request: RequestId, reply: Reply },
    /// The runner calls a service.
    Call(Box<effect::Effect>),
    /// The runner answers an operator.
    Operated(Box<Answered>),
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
    pub(crate) aggregate: Node<Aggregate>,
    pub(crate) projection: Node<Projection>,
    pub(crate) runner: Node<Runner>,
    pub(crate) output: VecDeque<Output>,
    /// The number of turns of all nodes so far.
    pub(crate) turns: u64,
    /// The views; their positions are the numbers of their consumers.
    views: Arc<[Name]>,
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
        let offset_ms = i64::try_from(i128::from(at.as_ms()) - i128::from(EPOCH_MS)).unwrap_or_default();
        let mut cluster = Self {
            app: Arc::clone(app),
            now_ns: 0,
            broker: SimulatedServer::start_with(0, offset_ms, Checks::InHandlersOnly)?,
            aggregate: Node::start(settings::aggregate(app, faults), faults)?,
            projection: Node::start(settings::projection(app, faults), faults)?,
            runner: Node::start(settings::runner(app, tenants, faults), faults)?,
            output: VecDeque::new(),
            turns: 0,
            views: app.projections.keys().cloned().collect(),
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
        nodes.chain(self.broker.deadline_ns()).min()?.checked_next_multiple_of(MS)
    }

    /// Runs one turn of the broker or of a node. Returns `false` if nothing is left to do at this time.
    pub(crate) fn step(&mut self) -> Result<bool, Halt> {
        if let Some(input) = self.to_broker.pop_front() {
            return self.broker_turn(input).map(|()| true);
        }
        let now = self.now();
        let (node, crash) = if self.aggregate.is_due(now) {
            let (effects, crash) = self.aggregate.turn(now, &mut self.output);
            effects.into_iter().for_each(|effect| self.perform_aggregate(effect));
            (NodeId::Aggregate, crash)
        } else if self.projection.is_due(now) {
            let (effects, crash) = self.projection.turn(now, &mut self.output);
            effects.into_iter().for_each(|effect| self.perform_projection(effect));
            (NodeId::Projection, crash)
        } else if self.runner.is_due(now) {
            let (effects, crash) = self.runner.turn(now, &mut self.output);
            effects.into_iter().for_each(|effect| self.perform_runner(effect));
            (NodeId::Runner, crash)
        } else if self.broker.deadline_ns().is_some_and(|at| at <= self.now_ns) {
            self.turns += 1;
            return self.broker_turn(jetstream::Input::Tick(Tick)).map(|()| true);
        } else {
            return Ok(false);
        };
        self.turns += 1;
        if let Some(fault) = crash {
            self.crash(node, fault);
        }
        Ok(true)
    }

    /// Gives the runner the answer to one of its commands.
    pub(crate) fn answer_runner(&mut self, token: Token, reply: Reply) {
        let outcome = reply.outcome(InjectedFaults::NONE);
        self.runner.send(RunnerInput::Outbox(outbox::Input::CommandAnswered { token, outcome }));
    }

    /// Gives the runner the request of an operator.
    pub(crate) fn operate(&mut self, operation: Operation) {
        self.runner.send(RunnerInput::OperatorRequest { ticket: 0, operation: Box::new(operation) });
    }
}
