//! What the world knows about each node besides the [`SimNode`] itself: its clocks, its next turn, its drain, and counters.

use super::MS;
use crate::node_id::{NODES_MAX, NodeId};
use crate::oracles::drain::Stops;
use crate::plan::WorldPlan;
use cloudlysis_io_sim::clock::Clock;
use cloudlysis_io_sim::node::{NodeMachine, SimNode};
use std::ops::{Index, IndexMut};

/// The maximum number of consecutive turns without any change within [`IDLE_NS`]; more of them are a busy loop. The limit is
/// high because many timers can end one after the other, for example the first retry pauses of all commands after a stream
/// was lost.
const IDLE_TURNS_MAX: u32 = 150;
const IDLE_NS: u64 = 300 * MS;

/// A node with an empty disk that was not started yet.
pub(super) fn new<M: NodeMachine>(id: NodeId, config: M::Config, plan: &WorldPlan) -> SimNode<M> {
    SimNode::new(id.number(), config, plan.checks, plan.injected)
}

/// The computer on which a node runs.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) clock: Clock,
    /// The most that the wall clock was ever ahead, in milliseconds. After a correction, timers may fire this much later.
    pub(super) wall_ahead_ms_max: u64,
    /// Number of processes that have ended.
    pub(super) deaths: u64,
    /// Number of turns that wrote something.
    pub(super) commits: u64,
    /// The time of the next turn.
    pub(super) turn_at: Option<u64>,
    /// The end of its last slow commit. It runs no turn before.
    pub(super) blocked_until_ns: u64,
    /// Whether the machine was asked to drain.
    pub(super) draining: bool,
    /// Whether it has reported that the drain is finished.
    pub(super) drained: bool,
    /// Number of inputs that the machine gets before it is asked to drain.
    pub(super) before_stop: Option<usize>,
    pub(super) stops: Stops,
    /// The ack subjects of the deliveries in its last turn that were of earlier generations.
    pub(super) stale_acks: Vec<String>,
    /// Number of consecutive turns without any change.
    idle_turns: u32,
    /// When the first of them was.
    idle_since_ns: u64,
}

impl Default for Host {
    fn default() -> Self {
        Self {
            clock: Clock::started(0, 0),
            wall_ahead_ms_max: 0,
            deaths: 0,
            commits: 0,
            turn_at: None,
            blocked_until_ns: 0,
            draining: false,
            drained: false,
            before_stop: None,
            stops: Stops::default(),
            stale_acks: Vec::new(),
            idle_turns: 0,
            idle_since_ns: 0,
        }
    }
}

impl Host {
    pub(super) fn on_machine_started(&mut self, now_ns: u64) {
        self.clock = Clock::started(now_ns, self.clock.wall_offset_ms());
        self.draining = false;
        self.drained = false;
        self.stops = Stops::default();
    }

    pub(super) const fn on_machine_stopped(&mut self) {
        self.idle_turns = 0;
        self.turn_at = None;
        self.blocked_until_ns = 0;
    }

    pub(super) const fn on_process_ended(&mut self) {
        self.on_machine_stopped();
        self.before_stop = None;
        self.deaths += 1;
    }

    /// Counts the inputs of a turn. Returns whether the machine was asked to drain before the first of them.
    pub(super) fn on_inputs_taken(&mut self, count: usize) -> bool {
        let was_draining = self.draining && self.before_stop.is_none();

        // It becomes `None` in the turn that takes the request to drain.
        self.before_stop = self.before_stop.and_then(|before| before.checked_sub(count));
        was_draining
    }

    /// Counts the turns without inputs, changes and outputs. Any other turn, or the end of [`IDLE_NS`], starts a new count.
    pub(super) fn count_turn(&mut self, now_ns: u64, did_nothing: bool) {
        if !did_nothing || now_ns > self.idle_since_ns + IDLE_NS {
            self.idle_turns = 0;
            self.idle_since_ns = now_ns;
        }
        self.idle_turns += u32::from(did_nothing);
    }

    pub(super) const fn is_in_busy_loop(&self) -> bool {
        self.idle_turns > IDLE_TURNS_MAX
    }

    pub(super) fn jump_clock(&mut self, by_ms: i64) {
        self.clock.jump(by_ms);
        let ahead_ms = u64::try_from(self.clock.wall_offset_ms()).unwrap_or(0);
        self.wall_ahead_ms_max = self.wall_ahead_ms_max.max(ahead_ms);
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Hosts([Host; NODES_MAX]);

impl Index<NodeId> for Hosts {
    type Output = Host;

    fn index(&self, id: NodeId) -> &Host {
        &self.0[usize::from(id.number())]
    }
}

impl IndexMut<NodeId> for Hosts {
    fn index_mut(&mut self, id: NodeId) -> &mut Host {
        &mut self.0[usize::from(id.number())]
    }
}
