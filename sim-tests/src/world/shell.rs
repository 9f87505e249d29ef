//! Everything that all nodes have in common: turns, crashes, recovery and timers. In production `nodes::partition` does
//! this.

use super::event::{Event, NodeId};
use super::node::{Fate, Node, Share, TurnEnd};
use super::{MS, Nodes, World};
use crate::crashes::{CrashOutcome, CrashPoint};
use crate::fault_kinds::FaultKind;
use crate::oracles::{Turn, Violation};
use crate::trace::EventId;
use cloudlysis_core::aggregate::Aggregate;
use cloudlysis_core::drain::Report;
use cloudlysis_core::driver::{RECOVER_PAUSE_MS, TURN_INPUTS_MAX};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::projection::Projection;
use cloudlysis_core::runner::Runner;
use cloudlysis_core::{Halt, Invariant, Machine, StoreFault};
use cloudlysis_io_sim::edge::Fact;
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_io_sim::store::CommitFate;
use std::fmt::Debug;

/// The maximum number of consecutive turns without any change within [`IDLE_NS`]; more of them are a busy loop. The limit is
/// high because many timers can end one after the other, for example the first retry pauses of all commands after a stream
/// was lost.
const IDLE_TURNS_MAX: u32 = 150;
const IDLE_NS: u64 = 300 * MS;
/// The shortest and the longest time until a crashed process starts again.
const RESTART_NS: (u64, u64) = (MS, 3_000 * MS);
/// How long a process still runs after it has reported its drain.
const DRAINED_NS: (u64, u64) = (MS, 30_000 * MS);

/// The differences between the kinds of nodes.
pub(super) trait Shell: Machine<Input: Debug, Effect: Debug, Config: Clone> {
    fn node(nodes: &mut Nodes, id: NodeId) -> &mut Node<Self>;
    /// The input for a new or a lost connection to the broker.
    fn connection_changed(connected: bool) -> Self::Input;
    /// The input that asks the node to drain.
    fn stopped(deadline_ms: u64) -> Self::Input;
    /// The deadline in milliseconds, if the input asks the node to drain.
    fn deadline_of_stop(input: &Self::Input) -> Option<u64>;
    /// Converts a result from the broker connection into an input of the machine.
    fn fact(config: &Self::Config, fact: Fact) -> Option<Self::Input>;
    /// Number of requests without an answer.
    fn in_flight(&self) -> usize;
    /// Called before a process starts: may change the manifests, as a deployment does.
    fn apply_deployment(_config: &mut Self::Config, _dice: &mut Rng) {}
    /// Called before a process starts: sets the tenants of the partition.
    fn set_tenants(_config: &mut Self::Config, _tenants: &Tenants) {}
    /// Called before inputs are handled.
    fn before_turn(_world: &mut World, _id: NodeId, _inputs: &[Self::Input]) {}
    /// Carries out a released effect.
    fn perform(world: &mut World, id: NodeId, effect: Self::Effect) -> Result<(), Violation>;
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
    pub(super) fn turn<M: Shell>(&mut self, id: NodeId, cause: EventId) -> Result<(), Violation> {
        let batch = *self.chance.at(id).turns.pick(&[1, 4, TURN_INPUTS_MAX]);
        let now_ns = self.now_ns;
        let node = M::node(&mut self.nodes, id);
        if node.turn_at != Some(now_ns) || node.life.is_none() {
            return Ok(());
        }
        node.turn_at = None;
        let (inputs, was_draining) = node.take_inputs(batch);
        let scripted = self.scripted_fates.remove(&id);
        let fate = scripted.unwrap_or_else(|| self.draw_fate(id));
        self.stats.turns += 1;
        let event = self.current;
        self.trace.event(event, cause, now_ns, || format!("{id}: turn {fate:?} {inputs:?}"));
        if fate == Fate::DiesBefore {
            if inputs.is_empty() {
                return self.kill_between_turns(id);
            }
            self.stats.crashed.count(id, CrashPoint::C1, CrashOutcome::FactsUnapplied);
            return self.kill(id);
        }
        M::before_turn(self, id, &inputs);
        let was_idle = inputs.is_empty();
        let node = M::node(&mut self.nodes, id);
        if let Some(life) = &mut node.life {
            for deadline_ms in inputs.iter().filter_map(M::deadline_of_stop) {
                life.stops.on_stop(life.clock.now(now_ns).mono.plus_ms(deadline_ms));
            }
        }
        let Some(report) = node.turn(now_ns, inputs, fate) else { return Ok(()) };
        // If the turn committed nothing, the scripted crash applies to the next commit.
        if let Some(commit_fate @ Fate::Commit { .. }) = scripted
            && !report.commit_failed
        {
            self.scripted_fates.insert(id, commit_fate);
        }
        if let Fate::Commit { fate, .. } = fate
            && report.commit_failed
        {
            let (at, outcome) = match fate {
                CommitFate::Fails(_) => (CrashPoint::C2, CrashOutcome::NotLanded),
                CommitFate::Unknown { landed: false } => (CrashPoint::C3, CrashOutcome::NotLanded),
                CommitFate::Unknown { landed: true } => (CrashPoint::C3, CrashOutcome::LandedUntold),
            };
            self.stats.crashed.count(id, at, outcome);
        }
        let did_nothing = was_idle
            && report.changes.is_empty()
            && matches!(&report.end, TurnEnd::Released(effects) if effects.is_empty());
        if !did_nothing || now_ns > node.idle_since_ns + IDLE_NS {
            (node.idle_turns, node.idle_since_ns) = (0, now_ns);
        }
        node.idle_turns += u32::from(did_nothing);
        if node.idle_turns > IDLE_TURNS_MAX {
            let deadline = node.life.as_ref().and_then(|life| life.driver.deadline());
            let detail = format!("{id} wakes up and does nothing, again and again: {deadline:?}");
            return Err(Violation::new(Invariant::Live1, detail));
        }
        for change in &report.changes {
            self.trace.add(event, || change.to_string());
        }
        let node = M::node(&mut self.nodes, id);
        let turn = Turn {
            node: id,
            now_ns,
            was_draining,
            broker: &self.broker,
            rows: node.store.committed(),
            faults: self.plan.injected,
        };
        self.oracles.on_changes(&turn, &report.changes)?;
        match report.end {
            TurnEnd::Released(effects) => {
                if report.commit_failed && !effects.is_empty() {
                    let detail = format!("{id} releases {} effects of a failed commit", effects.len());
                    return Err(Violation::new(Invariant::Drv1, detail));
                }
                if !report.changes.is_empty() {
                    node.compare_with_recovered().map_err(|(invariant, detail)| {
                        Violation::new(invariant, format!("{id}: {detail}"))
                    })?;
                }
                self.release::<M>(id, effects, fate)?;
                if let Some(life) = &M::node(&mut self.nodes, id).life {
                    life.stops.after_turn(id, life.clock.now(now_ns).mono)?;
                }
            }
            TurnEnd::Faulted(fault) => self.on_store_fault::<M>(id, fault, fate)?,
            TurnEnd::Halted(Halt::Fenced(fence)) if self.had_disaster() => {
                self.stay_halted(id, fence.to_string());
                for_node!(self.die(id));
                self.break_requests(id);
                return Ok(());
            }
            TurnEnd::Halted(Halt::Fenced(fence)) if self.may_stop_for_owner(id, &fence) => {
                self.on_stopped_for_owner(id, &fence);
                for_node!(self.die(id));
                self.break_requests(id);
                return Ok(());
            }
            TurnEnd::Halted(halt) => return Err(Violation::of_halt(id, &halt)),
        }
        for_node!(self.wake(id));
        Ok(())
    }

    fn release<M: Shell>(
        &mut self,
        id: NodeId,
        effects: Vec<M::Effect>,
        fate: Fate,
    ) -> Result<(), Violation> {
        let performed = match fate {
            Fate::DiesAfter(share) => share.of(effects.len()),
            Fate::Lives | Fate::DiesBefore | Fate::Commit { .. } => effects.len(),
        };
        if let Fate::DiesAfter(_) = fate {
            let (at, outcome) = match (performed, effects.len()) {
                (_, 0) => (CrashPoint::C4, CrashOutcome::Nothing),
                (0, _) => (CrashPoint::C4, CrashOutcome::NoEffects),
                (performed, due) if performed < due => (CrashPoint::C5, CrashOutcome::SomeEffects),
                (_, _) => (CrashPoint::C5, CrashOutcome::AllEffects),
            };
            self.stats.crashed.count(id, at, outcome);
        }
        for effect in effects.into_iter().take(performed) {
            self.note(|| format!("→ {effect:?}"));
            M::perform(self, id, effect)?;
        }
        if let Fate::DiesAfter(_) = fate { self.kill(id) } else { Ok(()) }
    }

    fn on_store_fault<M: Shell>(
        &mut self,
        id: NodeId,
        fault: StoreFault,
        fate: Fate,
    ) -> Result<(), Violation> {
        self.note(|| format!("{id}: {fault}"));
        if let Fate::Commit { dies: true, .. } = fate {
            return self.kill(id);
        }
        // The process continues, so the next machine gets the inputs that still wait.
        let node = M::node(&mut self.nodes, id);
        node.drop_machine();
        let inboxes = node.edge.recovered();
        self.abandon(id, inboxes);
        self.break_requests(id);
        self.after(RECOVER_PAUSE_MS * MS, Event::NodeStarted(id));
        Ok(())
    }

    /// Draws the result of a turn: success, or a crash point. C6 is not drawn here; it belongs to kills between two turns.
    fn draw_fate(&mut self, id: NodeId) -> Fate {
        // Drawn for every turn, so that its moments do not depend on the other fault.
        let mut store_fault = self.draw_fault(FaultKind::StoreFault, id);
        if let Some(rng) = &mut self.draw_fault(FaultKind::NodeCrash, id) {
            self.chance.hit(id, rng);
            let landed = rng.one_in(2);
            let count = usize::try_from(rng.within(1, 4)).unwrap_or_default();
            return *rng.pick(&[
                Fate::DiesBefore,
                Fate::Commit { fate: CommitFate::Unknown { landed }, dies: true },
                Fate::DiesAfter(Share::None),
                Fate::DiesAfter(Share::Some(count)),
                Fate::DiesAfter(Share::All),
            ]);
        }
        if let Some(rng) = &mut store_fault {
            self.chance.hit(id, rng);
            let landed = rng.one_in(2);
            let fate = *rng.pick(&[
                CommitFate::Fails(StoreFault::Full),
                CommitFate::Fails(StoreFault::Io),
                CommitFate::Unknown { landed },
            ]);
            return Fate::Commit { fate, dies: false };
        }
        Fate::Lives
    }

    /// Crashes a process. It is started again later.
    pub(super) fn kill(&mut self, id: NodeId) -> Result<(), Violation> {
        self.stats.crashes += 1;
        self.end_process(id)
    }

    /// Crashes a process between two turns.
    pub(super) fn kill_between_turns(&mut self, id: NodeId) -> Result<(), Violation> {
        let unanswered = for_node!(self.unanswered(id));
        let outcome = if unanswered > 0 { CrashOutcome::Unanswered } else { CrashOutcome::Nothing };
        self.stats.crashed.count(id, CrashPoint::C6, outcome);
        self.kill(id)
    }

    fn unanswered<M: Shell>(&mut self, id: NodeId) -> usize {
        let life = M::node(&mut self.nodes, id).life.as_ref();
        life.map_or(0, |life| life.driver.machine().in_flight())
    }

    fn end_process(&mut self, id: NodeId) -> Result<(), Violation> {
        self.note(|| format!("{id} ends"));
        for_node!(self.die(id));
        self.break_requests(id);
        let (shortest, longest) = RESTART_NS;
        let pause = self.chance.at(id).recovery.within(shortest, longest);
        self.after(pause, Event::NodeStarted(id));
        Ok(())
    }

    fn die<M: Shell>(&mut self, id: NodeId) {
        let node = M::node(&mut self.nodes, id);
        node.die();
        let inboxes = node.edge.forget();
        self.abandon(id, inboxes);
    }

    pub(super) fn on_node_started(&mut self, id: NodeId) -> Result<(), Violation> {
        if id == NodeId::DuplicateRunner {
            self.foreign_consumers.clear();
        }
        for_node!(self.start(id)).map_err(|halt| Violation::of_halt(id, &halt))?;
        for_node!(self.wake(id));
        Ok(())
    }

    fn start<M: Shell>(&mut self, id: NodeId) -> Result<(), Halt> {
        if self.halted.contains_key(&id) {
            return Ok(());
        }
        if let Some(until) = self.start_after.get(&id).copied().filter(|until| *until > self.now_ns) {
            self.at(until, Event::NodeStarted(id));
            return Ok(());
        }
        let node = M::node(&mut self.nodes, id);
        if node.life.is_some() {
            return Ok(());
        }
        if self.plan.deploys {
            M::apply_deployment(&mut node.config, &mut self.random.deployments);
        }
        if let Some(placed) = &self.placed {
            M::set_tenants(&mut node.config, &placed.tenants);
        }
        node.start(self.now_ns)?;
        if !node.connected {
            node.connected = self.broker.is_up();
            // A machine that was recovered in a running process may also be informed about a connection that was lost
            // before.
            node.inbox.push(M::connection_changed(node.connected));
            if !node.connected {
                self.reconnect_later(id);
            }
        }
        Ok(())
    }

    /// Gives an input to a node.
    pub(super) fn push<M: Shell>(&mut self, id: NodeId, input: M::Input) {
        let node = M::node(&mut self.nodes, id);
        node.inbox.push(input);
        self.wake::<M>(id);
    }

    pub(super) fn push_fact<M: Shell>(&mut self, id: NodeId, fact: Fact) {
        let node = M::node(&mut self.nodes, id);
        if let Some(input) = M::fact(&node.config, fact) {
            self.push::<M>(id, input);
        }
    }

    pub(super) fn push_fact_to(&mut self, id: NodeId, fact: Fact) {
        for_node!(self.push_fact(id, fact));
    }

    /// Schedules the next turn of a node, if it has something to do.
    pub(super) fn wake<M: Shell>(&mut self, id: NodeId) {
        let soon = self.now_ns + self.chance.at(id).turns.within(1_000, 500_000);
        let node = M::node(&mut self.nodes, id);
        if node.life.is_none() {
            return;
        }
        let due = if node.inbox.is_empty() {
            let Some(deadline) = node.deadline_ns() else { return };
            // Timers fire slightly late, never early or exactly on time.
            deadline.max(self.now_ns) + 1_000
        } else {
            soon
        };
        if node.turn_at.is_none_or(|at| due < at) {
            node.turn_at = Some(due);
            self.at(due, Event::Turn(id));
        }
    }

    pub(super) fn set_connected<M: Shell>(&mut self, id: NodeId, connected: bool) {
        let node = M::node(&mut self.nodes, id);
        node.connected = connected;
        if node.life.is_some() {
            self.push::<M>(id, M::connection_changed(connected));
        }
    }

    pub(super) fn disconnect<M: Shell>(&mut self, id: NodeId) {
        let node = M::node(&mut self.nodes, id);
        if !node.connected {
            return;
        }
        let (facts, inboxes) = node.edge.disconnected();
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
        if node.life.is_some() && !node.draining {
            node.draining = true;
            node.before_stop = Some(node.inbox.len());
            self.push::<M>(id, M::stopped(deadline_ms));
            // A second stop must not shorten the drain (INV-DRN-4).
            if self.chance.at(id).recovery.one_in(2) {
                self.push::<M>(id, M::stopped(0));
            }
        }
    }

    /// Checks INV-DRN-2 when a drain is reported. Then the process ends immediately, or continues for a while so that
    /// INV-DRN-5 can be checked.
    pub(super) fn on_drained<M: Shell>(&mut self, id: NodeId, report: Report) -> Result<(), Violation> {
        let node = M::node(&mut self.nodes, id);
        let in_flight = node.life.as_ref().map_or(0, |life| life.driver.machine().in_flight());
        if report.clean && in_flight > 0 {
            let detail = format!("{id} drained clean with {in_flight} requests in flight");
            return Err(Violation::new(Invariant::Drn2, detail));
        }
        if let Some(life) = &mut node.life {
            life.stops.on_report(id, life.clock.now(self.now_ns).mono, report)?;
        }
        let life = node.deaths;
        if !id.is_runner() || self.chance.at(id).recovery.one_in(2) {
            return self.end_process(id);
        }
        M::node(&mut self.nodes, id).drained = true;
        let (shortest, longest) = DRAINED_NS;
        let delay = self.chance.at(id).recovery.within(shortest, longest);
        self.after(delay, Event::DrainedEnded { node: id, life });
        Ok(())
    }

    pub(super) fn on_drained_ended(&mut self, id: NodeId, life: u64) -> Result<(), Violation> {
        let node = self.nodes.runner_of(id);
        if node.drained && node.life.is_some() && node.deaths == life { self.end_process(id) } else { Ok(()) }
    }

    pub(super) fn jump_clock(&mut self, id: NodeId, by_ms: i64) {
        for_node!(self.jump(id, by_ms));
    }

    fn jump<M: Shell>(&mut self, id: NodeId, by_ms: i64) {
        let node = M::node(&mut self.nodes, id);
        node.wall_offset_ms += by_ms;
        let ahead_ms = u64::try_from(node.wall_offset_ms).unwrap_or(0);
        node.wall_ahead_ms_max = node.wall_ahead_ms_max.max(ahead_ms);
        if let Some(life) = &mut node.life {
            life.clock.jump(by_ms);
        }
        if id.is_runner() {
            self.oracles.on_clock_jump(by_ms);
        }
    }

    /// Corrects the wall clocks of all nodes.
    pub(super) fn correct_clocks(&mut self) {
        for id in self.node_ids() {
            for_node!(self.correct_clock(id));
        }
    }

    fn correct_clock<M: Shell>(&mut self, id: NodeId) {
        let offset_ms = M::node(&mut self.nodes, id).wall_offset_ms;
        self.jump::<M>(id, -offset_ms);
    }

    pub(super) fn is_up(&self, id: NodeId) -> bool {
        match id {
            NodeId::Aggregate(number) => {
                self.nodes.aggregates.get(usize::from(number)).is_some_and(|node| node.life.is_some())
            }
            NodeId::Projection => self.nodes.projection.life.is_some(),
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                self.nodes.runner_of(id).life.is_some()
            }
        }
    }
}
