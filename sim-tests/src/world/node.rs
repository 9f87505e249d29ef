//! The process of one node: machine, store, clocks and connection, and the points at which it can crash.
//!
//! ```text
//!   inputs ─► turn ─► commit ─► released effects ─► …
//!          C1        C2  C3    C4             C5
//! ```

use crate::oracles::drain::Stops;
use crate::plan::Plan;
use crate::world::event::NodeId;
use cloudlysis_core::{Checks, Driver, Halt, InjectedFaults, Invariant, Machine, MarkCounts, StoreFault};
use cloudlysis_io_sim::clock::Clock;
use cloudlysis_io_sim::edge::Edge;
use cloudlysis_io_sim::store::{Change, CommitFate, SimStore};

/// The result of a turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// Success.
    Lives,
    /// C1: the process crashes before the turn.
    DiesBefore,
    /// C2, C3: the commit fails or is interrupted. Then the process crashes or continues.
    Commit {
        fate: CommitFate,
        /// Whether the process crashes.
        dies: bool,
    },
    /// C4, C5: the process crashes after it has carried out some of the released effects.
    DiesAfter(Share),
}

/// How many effects of a turn are carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Share {
    None,
    /// This number, but never the last one.
    Some(usize),
    All,
}

impl Share {
    /// The number of effects, out of `all`.
    #[must_use]
    pub const fn of(self, all: usize) -> usize {
        match self {
            Self::None => 0,
            Self::Some(_) if all == 0 => 0,
            Self::Some(some) if some < all => some,
            Self::Some(_) => all - 1,
            Self::All => all,
        }
    }
}

/// A running process.
#[derive(Clone, Debug)]
pub struct Life<M> {
    pub driver: Driver<M>,
    pub clock: Clock,
    pub(crate) stops: Stops,
}

#[derive(Clone, Debug)]
pub struct Node<M: Machine> {
    pub id: NodeId,
    /// The configuration of its machine.
    pub config: M::Config,
    pub store: SimStore,
    /// The process, while it runs.
    pub life: Option<Life<M>>,
    /// Number of crashes.
    pub deaths: u64,
    /// Inputs for the next turn.
    pub inbox: Vec<M::Input>,
    /// Its requests to the broker.
    pub edge: Edge,
    /// Whether it is connected to the broker.
    pub connected: bool,
    /// The time of its next turn.
    pub turn_at: Option<u64>,
    /// Whether it was asked to drain.
    pub draining: bool,
    /// Whether it has reported that the drain is finished.
    pub drained: bool,
    /// Number of inputs that the machine gets before it is asked to drain.
    pub before_stop: Option<usize>,
    /// The difference between its wall clock and the correct time, in milliseconds.
    pub wall_offset_ms: i64,
    /// The most that the clock was ever ahead, in milliseconds. After a correction, timers may fire this much later.
    pub wall_ahead_ms_max: u64,
    /// The coverage marks of earlier processes.
    pub marks: MarkCounts,
    /// Number of consecutive turns without any change.
    pub idle_turns: u32,
    /// When the first of them was.
    pub idle_since_ns: u64,
    checks: Checks,
    /// Number of turns that wrote something.
    commits: u64,
    injected: InjectedFaults,
}

#[derive(Debug)]
pub enum TurnEnd<E> {
    /// The turn was committed, and these effects can be carried out.
    Released(Vec<E>),
    /// The store failed, and the machine must be recovered.
    Faulted(StoreFault),
    /// Another error stopped the machine.
    Halted(Halt),
}

#[derive(Debug)]
pub struct TurnReport<E> {
    pub end: TurnEnd<E>,
    /// The changes that were stored.
    pub changes: Vec<Change>,
    /// Whether the commit failed, or has an unknown result.
    pub commit_failed: bool,
}

impl<M: Machine> Node<M>
where
    M::Config: Clone,
{
    /// A node with an empty disk that was not started yet.
    #[must_use]
    pub fn new(id: NodeId, config: M::Config, plan: &Plan) -> Self {
        Self {
            id,
            config,
            store: SimStore::default(),
            life: None,
            deaths: 0,
            inbox: Vec::new(),
            edge: Edge::new(id.number(), plan.injected),
            connected: false,
            turn_at: None,
            draining: false,
            drained: false,
            before_stop: None,
            wall_offset_ms: 0,
            wall_ahead_ms_max: 0,
            marks: MarkCounts::default(),
            idle_turns: 0,
            idle_since_ns: 0,
            checks: plan.checks,
            commits: 0,
            injected: plan.injected,
        }
    }

    /// Recovers the machine from the disk, in a new process or in a running one.
    ///
    /// # Errors
    /// If the machine cannot be recovered.
    pub fn start(&mut self, now_ns: u64) -> Result<(), Halt> {
        let clock = Clock::started(now_ns, self.wall_offset_ms);
        (self.draining, self.drained) = (false, false);
        let driver = Driver::recover(self.config.clone(), &mut self.store, self.checks, self.injected)?;
        self.store.take_changes();
        self.life = Some(Life { driver, clock, stops: Stops::default() });
        Ok(())
    }

    /// Drops the machine, but keeps the inputs that wait for it.
    pub fn drop_machine(&mut self) {
        if let Some(life) = self.life.take() {
            self.marks.add(life.driver.marks());
        }
        self.idle_turns = 0;
        self.turn_at = None;
    }

    /// The process crashes.
    pub fn die(&mut self) {
        self.drop_machine();
        self.inbox.clear();
        self.before_stop = None;
        self.deaths += 1;
        self.connected = false;
    }

    /// Removes the next inputs. Also returns whether the machine was asked to drain before the first of them.
    pub fn take_inputs(&mut self, max: usize) -> (Vec<M::Input>, bool) {
        let count = self.inbox.len().min(max);
        let was_stopped = self.draining && self.before_stop.is_none();
        self.before_stop = self.before_stop.and_then(|before| before.checked_sub(count));
        (self.inbox.drain(..count).collect(), was_stopped)
    }

    /// Runs one turn; `None` if there is no process.
    pub fn turn(&mut self, now_ns: u64, inputs: Vec<M::Input>, fate: Fate) -> Option<TurnReport<M::Effect>> {
        let life = self.life.as_mut()?;
        let armed = matches!(fate, Fate::Commit { .. });
        if let Fate::Commit { fate, .. } = fate {
            self.store.set_next_commit(fate);
        }
        let result = life.driver.turn(&mut self.store, life.clock.now(now_ns), inputs);
        // A turn without changes does not commit.
        let commit_failed = !self.store.clear_next_commit() && armed;
        let changes = self.store.take_changes();
        let end = match result {
            Ok(released) => TurnEnd::Released(released.into_effects()),
            Err(Halt::Store(fault)) => TurnEnd::Faulted(fault),
            Err(halt @ (Halt::Corrupt { .. } | Halt::Broken(_) | Halt::Fenced(_))) => TurnEnd::Halted(halt),
        };
        Some(TurnReport { end, changes, commit_failed })
    }

    /// Checks the invariants of the machine against its disk.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check(&self) -> Result<(), Halt> {
        self.life.as_ref().map_or(Ok(()), |life| life.driver.machine().check(&self.store.committed()))
    }

    /// Checks INV-DRV-2 from time to time: a machine that is recovered from the disk must be equal to the running one.
    ///
    /// # Errors
    /// The difference.
    pub fn compare_with_recovered(&mut self) -> Result<(), (Invariant, String)> {
        let Some(life) = &self.life else { return Ok(()) };
        self.commits += 1;
        if !self.checks.are_due(self.commits) {
            return Ok(());
        }
        let incarnation = life.driver.incarnation();
        let second = M::recover(self.config.clone(), incarnation, &self.store.committed())
            .map_err(|halt| (Invariant::Drv2, format!("cannot be recovered: {halt}")))?;
        let (live, recovered) = (life.driver.machine().durable(), second.durable());
        if live == recovered {
            return Ok(());
        }
        Err((Invariant::Drv2, format!("live {live:?}, recovered {recovered:?}")))
    }

    /// The simulated time at which the machine needs its next turn.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let life = self.life.as_ref()?;
        life.driver.deadline().map(|(at, _)| life.clock.world_ns(at))
    }

    /// The coverage marks of all its processes.
    #[must_use]
    pub fn all_marks(&self) -> MarkCounts {
        let mut out = self.marks.clone();
        if let Some(life) = &self.life {
            out.add(life.driver.marks());
        }
        out
    }
}
