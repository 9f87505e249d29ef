//! The life of all nodes: starts, crashes, drains, connections and timers. In production `nodes::partition` does this.

mod turn;

use super::event::Event;
use super::{MS, Nodes, World};
use crate::app::Editions;
use crate::crashes::{CrashOutcome, CrashPoint};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::aggregate::Aggregate;
use cloudlysis_core::drain::Report;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::projection::Projection;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::Runner;
use cloudlysis_core::{Halt, Table};
use cloudlysis_io_sim::client::Fact;
use cloudlysis_io_sim::node::{NodeMachine, SimNode};
use cloudlysis_io_sim::rng::Rng;
use std::fmt::Debug;

/// The shortest and the longest time until a crashed process starts again.
const RESTART_NS: (u64, u64) = (MS, 3_000 * MS);
/// How long a process still runs after it has reported its drain.
const DRAINED_NS: (u64, u64) = (MS, 30_000 * MS);

/// The differences between the kinds of nodes.
pub(super) trait Shell: NodeMachine<Input: Debug, Output: Debug> {
    fn node(nodes: &mut Nodes, id: NodeId) -> &mut SimNode<Self>;
    /// The input that asks the node to drain.
    fn stopped(deadline_ms: u64) -> Self::Input;
    /// The deadline in milliseconds, if the input asks the node to drain.
    fn deadline_of_stop(input: &Self::Input) -> Option<u64>;
    /// Number of requests without a response.
    fn in_flight(&self) -> usize;
    /// Called before a process starts: may change the manifests, as a deployment does.
    fn apply_deployment(_config: &mut Self::Config, _editions: &Editions, _random: &mut Rng) {}
    /// Called before a process starts: sets the tenants of the partition.
    fn set_tenants(_config: &mut Self::Config, _tenants: &Tenants) {}
    /// Called before inputs are handled. It may replace one, as the adapter of a real node does.
    fn before_turn(_world: &mut World, _id: NodeId, _inputs: &mut [Self::Input]) -> Result<(), Violation> {
        Ok(())
    }
    /// Called after a commit: may take the outputs, to release them later.
    fn delay_commit(_world: &mut World, _id: NodeId, _outputs: &mut Vec<Self::Output>) {}
    /// Adds what the adapter of a real node adds to an output.
    fn complete(_world: &World, _output: &mut Self::Output) {}
    /// Shows a released output to the oracles, before it is performed.
    fn observe(world: &mut World, id: NodeId, output: &Self::Output) -> Result<(), Violation>;
    /// Whether the world drops this output instead of performing it.
    fn is_dropped(_id: NodeId, _output: &Self::Output) -> bool {
        false
    }
}

/// Calls a generic method with the machine type of a node.
macro_rules! for_node {
    ($world:ident . $method:ident ( $id:expr $(, $argument:expr)* )) => {
        match $id {
            NodeId::Aggregate(_) => $world.$method::<Aggregate>($id $(, $argument)*),
            NodeId::Projection => $world.$method::<Projection>($id $(, $argument)*),
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                $world.$method::<Runner>($id $(, $argument)*)
            }
        }
    };
}

impl World {
    /// Crashes a process. It is started again later.
    pub(super) fn kill(&mut self, id: NodeId) -> Result<(), Violation> {
        self.stats.crashes += 1;
        self.end_process(id)
    }

    /// Crashes a process between two turns.
    pub(super) fn kill_between_turns(&mut self, id: NodeId) -> Result<(), Violation> {
        let unanswered = for_node!(self.unanswered(id));
        let outcome = if unanswered > 0 { CrashOutcome::WithoutResponse } else { CrashOutcome::Nothing };
        self.stats.crashed.count(id, CrashPoint::C6, outcome);
        self.kill(id)
    }

    fn unanswered<M: Shell>(&mut self, id: NodeId) -> usize {
        M::node(&mut self.nodes, id).running().map_or(0, M::in_flight)
    }

    /// Ends a process, after a crash or a drain, and schedules its next start.
    fn end_process(&mut self, id: NodeId) -> Result<(), Violation> {
        self.note(|| format!("{id} ends"));
        for_node!(self.die(id));
        self.break_requests(id);

        let (shortest, longest) = RESTART_NS;
        let pause = self.chance.at(id).recovery.within(shortest, longest);
        self.after(pause, Event::NodeStarted(id));
        Ok(())
    }

    /// Drops the process of a node and its subscriptions. It does not schedule a start.
    fn die<M: Shell>(&mut self, id: NodeId) {
        let inboxes = M::node(&mut self.nodes, id).end_process();
        self.hosts[id].on_process_ended();
        self.abandon(id, inboxes);
    }

    pub(super) fn on_node_started(&mut self, id: NodeId) -> Result<(), Violation> {
        // A new process does not know what the last one was told.
        if id == NodeId::DuplicateRunner {
            self.foreign_consumers.clear();
        }
        let is_new_runner = id == NodeId::Runner && !self.is_up(id);
        if is_new_runner {
            self.maybe_take_over()?;
            self.prepare_departure()?;
        }
        for_node!(self.start(id)).map_err(|halt| Violation::of_halt(id, &halt))?;
        if is_new_runner {
            // What a runner writes when it starts belongs to no turn.
            self.append_tables_to_journal(&[Table::Meta]);
        }

        for_node!(self.wake(id));
        Ok(())
    }

    /// Starts the machine of a node with the current deployment and placement, unless it runs or must stay down.
    fn start<M: Shell>(&mut self, id: NodeId) -> Result<(), Halt> {
        if self.halted.contains_key(&id) {
            return Ok(());
        }

        // A disaster or an outage keeps it down until then.
        if let Some(until) = self.start_after.get(&id).copied().filter(|until| *until > self.now_ns) {
            self.at(until, Event::NodeStarted(id));
            return Ok(());
        }
        let node = M::node(&mut self.nodes, id);
        if node.is_up() {
            return Ok(());
        }

        if self.plan.deploys && !self.is_before_loss {
            M::apply_deployment(&mut node.config, &self.editions, &mut self.random.deployments);
        }
        if let Some(placed) = &self.placed {
            M::set_tenants(&mut node.config, &placed.tenants);
        }
        node.start()?;
        self.hosts[id].on_machine_started(self.now_ns);

        if !node.connected {
            // A machine that was recovered in a running process may also be informed about a connection that was lost
            // before.
            node.set_connected(self.broker.is_up());
            if !node.connected {
                self.reconnect_later(id);
            }
        }
        Ok(())
    }

    /// Gives an input to a node.
    pub(super) fn push<M: Shell>(&mut self, id: NodeId, input: M::Input) {
        M::node(&mut self.nodes, id).send(input);
        self.wake::<M>(id);
    }

    pub(super) fn push_fact<M: Shell>(&mut self, id: NodeId, fact: Fact) {
        if M::node(&mut self.nodes, id).tell(fact) {
            self.wake::<M>(id);
        }
    }

    pub(super) fn push_fact_to(&mut self, id: NodeId, fact: Fact) {
        for_node!(self.push_fact(id, fact));
    }

    /// Schedules the next turn of a node, if it has something to do.
    pub(super) fn wake<M: Shell>(&mut self, id: NodeId) {
        let soon = self.now_ns + self.chance.at(id).turns.within(1_000, 500_000);
        let node = M::node(&mut self.nodes, id);
        let host = &mut self.hosts[id];
        if !node.is_up() {
            return;
        }

        let due = if node.inbox.is_empty() {
            let Some(deadline) = node.deadline() else { return };
            // Timers fire slightly late, never early or exactly on time.
            host.clock.world_ns(deadline).max(self.now_ns) + 1_000
        } else {
            soon
        };
        let due = due.max(host.blocked_until_ns + 1);
        if host.turn_at.is_none_or(|at| due < at) {
            host.turn_at = Some(due);
            self.at(due, Event::Turn(id));
        }
    }

    pub(super) fn set_connected<M: Shell>(&mut self, id: NodeId, connected: bool) {
        let node = M::node(&mut self.nodes, id);
        node.set_connected(connected);
        if node.is_up() {
            self.wake::<M>(id);
        }
    }

    /// Cuts the connection of a node: its requests get unknown outcomes, and it reconnects later.
    pub(super) fn disconnect<M: Shell>(&mut self, id: NodeId) {
        let node = M::node(&mut self.nodes, id);
        if !node.connected {
            return;
        }

        let (facts, inboxes) = node.client.disconnected();
        for fact in facts {
            self.push_fact::<M>(id, fact);
        }
        self.abandon(id, inboxes);
        self.set_connected::<M>(id, false);
        self.reconnect_later(id);
    }

    pub(super) fn disconnect_node(&mut self, id: NodeId) {
        for_node!(self.disconnect(id));
    }

    pub(super) fn set_node_connected(&mut self, id: NodeId, connected: bool) {
        for_node!(self.set_connected(id, connected));
    }

    /// Asks a node to drain. It is started again afterwards.
    pub(super) fn drain_node(&mut self, id: NodeId, deadline_ms: u64) {
        for_node!(self.drain(id, deadline_ms));
    }

    fn drain<M: Shell>(&mut self, id: NodeId, deadline_ms: u64) {
        let node = M::node(&mut self.nodes, id);
        let host = &mut self.hosts[id];
        if !node.is_up() || host.draining {
            return;
        }

        host.draining = true;
        host.before_stop = Some(node.inbox.len());
        self.push::<M>(id, M::stopped(deadline_ms));

        // A second stop must not shorten the drain (INV-DRN-4).
        if self.chance.at(id).recovery.one_in(2) {
            self.push::<M>(id, M::stopped(0));
        }
    }

    /// Checks INV-DRN-2 when a drain is reported. Then the process ends immediately, or continues for a while so that
    /// INV-DRN-5 can be checked.
    pub(super) fn on_drained<M: Shell>(&mut self, id: NodeId, report: Report) -> Result<(), Violation> {
        let in_flight = self.unanswered::<M>(id);
        if report.clean && in_flight > 0 {
            let detail = format!("{id} drained clean with {in_flight} requests in flight");
            return Err(Violation::new(invariants::DRN_2, detail));
        }
        if self.is_up(id) {
            let host = &mut self.hosts[id];
            host.stops.on_report(id, host.clock.now(self.now_ns).mono, report)?;
        }

        if !id.is_runner() || self.chance.at(id).recovery.one_in(2) {
            return self.end_process(id);
        }

        self.hosts[id].drained = true;
        let (shortest, longest) = DRAINED_NS;
        let delay = self.chance.at(id).recovery.within(shortest, longest);
        self.after(delay, Event::DrainedEnded { node: id, life: self.hosts[id].deaths });
        Ok(())
    }

    /// Ends a process that has run on after its drain, unless it has crashed meanwhile.
    pub(super) fn on_drained_ended(&mut self, id: NodeId, life: u64) -> Result<(), Violation> {
        let host = &self.hosts[id];
        let is_same_process = self.is_up(id) && host.deaths == life;
        if host.drained && is_same_process { self.end_process(id) } else { Ok(()) }
    }

    pub(super) fn jump_clock(&mut self, id: NodeId, by_ms: i64) {
        self.hosts[id].jump_clock(by_ms);
        if id.is_runner() {
            self.oracles.on_clock_jump(by_ms);
        }
    }

    /// Corrects the wall clocks of all nodes.
    pub(super) fn correct_clocks(&mut self) {
        for id in self.node_ids() {
            self.jump_clock(id, -self.hosts[id].clock.wall_offset_ms());
        }
    }

    pub(super) fn is_up(&self, id: NodeId) -> bool {
        match id {
            NodeId::Aggregate(number) => {
                self.nodes.aggregates.get(usize::from(number)).is_some_and(SimNode::is_up)
            }
            NodeId::Projection => self.nodes.projection.is_up(),
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => self.nodes.runner_of(id).is_up(),
        }
    }
}
