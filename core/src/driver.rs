//! The driver runs a machine in turns: many inputs, one commit, and only then the effects.
//!
//! ```text
//!  inputs ─► begin ─► handle ─► apply ─► follow-ups, likewise ─► check ─► commit ─► Released effects ─► adapters
//!                     └───────── for each input ─────────┘
//! ```
//!
//! `io-nats` and `io-sim` use this driver too. So the rule *persist, then act* is written once and always simulated:
//! the effects are [`Released`], and only the driver can create them, after the commit.
//!
//! - INV-DRV-1: no effect of a turn is released unless its commit succeeded.
//! - INV-DRV-2: a recovered machine agrees with the durable part of the live one after every commit.
//!
//! After any error the driver is poisoned, because the machine in memory may be ahead of the store. There is no rollback in
//! memory: recover a new driver. A turn without writes does not commit, because its effects depend only on committed rows.

#[cfg(test)]
pub(crate) mod tests;

use crate::cx::{Cx, Machine, Tick};
use crate::faults::{InjectedFault, InjectedFaults};
use crate::halt::{Halt, StoreFault};
use crate::invariant;
use crate::marks::MarkCounts;
use crate::store::{ReadTxn, Store, Table, Txn, Visit, WriteBatch};
use crate::time::{Mono, Now};
use std::collections::VecDeque;
use std::num::NonZeroU64;

const INCARNATION: &[u8] = b"incarnation";

/// The most inputs that a node handles in one turn.
pub const TURN_INPUTS_MAX: usize = 512;
/// The pause before a node recovers its machine after an error of the store, in milliseconds.
pub const RECOVER_PAUSE_MS: u64 = 1_000;

/// Effects that may be performed, because the turn that caused them is committed.
#[must_use = "released effects must be performed"]
#[derive(Debug)]
pub struct Released<E> {
    turn: u64,
    effects: Vec<E>,
}

impl<E> Released<E> {
    /// The number of the turn in this incarnation, for traces.
    #[must_use]
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// The effects in the order in which they were requested.
    #[must_use]
    pub fn into_effects(self) -> Vec<E> {
        self.effects
    }
}

/// How often the invariants are checked against the tables. A check reads every row, so its cost grows with the tables.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checks {
    /// For tests and debug builds.
    EveryTurn,
    /// For simulated worlds. A broken table stays broken, so it is found a few turns later, for a fraction of the cost.
    EveryTurns(NonZeroU64),
    /// For production: only the invariants inside the handlers are checked.
    InHandlersOnly,
}

impl Checks {
    /// Whether the checks are made after this turn.
    #[must_use]
    pub const fn are_due(self, turn: u64) -> bool {
        match self {
            Self::EveryTurn => true,
            Self::EveryTurns(turns) => turn.is_multiple_of(turns.get()),
            Self::InHandlersOnly => false,
        }
    }
}

/// Reads a clock that measures how long steps take, in nanoseconds.
pub type Stopwatch = fn() -> u64;

/// Runs one machine against one store.
#[derive(Clone, Debug)]
pub struct Driver<M> {
    machine: M,
    incarnation: u64,
    turn: u64,
    poisoned: bool,
    checks: Checks,
    faults: InjectedFaults,
    marks: MarkCounts,
    writes: WriteBatch,
    /// Without one, every step counts as one nanosecond.
    stopwatch: Option<Stopwatch>,
}

impl<M: Machine> Driver<M> {
    /// Recovers a machine from its store, as its next incarnation. It commits once, which also proves that the store is
    /// writable.
    ///
    /// # Errors
    /// When the store fails, or a table contains an impossible row.
    pub fn recover<S: Store>(
        config: M::Config,
        store: &mut S,
        checks: Checks,
        faults: InjectedFaults,
    ) -> Result<Self, Halt> {
        let mut txn = store.begin()?;
        let incarnation = read_incarnation(&txn)? + 1;
        let mut writes = WriteBatch::default();
        writes.put(Table::Meta, INCARNATION, &incarnation.to_be_bytes());
        txn.apply(&writes)?;
        let machine = M::recover(config, incarnation, &txn)?;
        machine.check(&txn)?;
        txn.commit()?;
        writes.clear();
        let marks = MarkCounts::default();
        let (turn, poisoned, stopwatch) = (0, false, None);
        Ok(Self { machine, incarnation, turn, poisoned, checks, faults, marks, writes, stopwatch })
    }

    /// Measures how long each step takes and reports it to the machine ([`Machine::step_took`]).
    #[must_use]
    pub fn measured_by(mut self, stopwatch: Stopwatch) -> Self {
        self.stopwatch = Some(stopwatch);
        self
    }

    /// The machine, read-only.
    #[must_use]
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// How often this store was recovered, this time included.
    #[must_use]
    pub const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// When the machine next wants a tick.
    #[must_use]
    pub fn deadline(&self) -> Option<(Mono, M::Timer)> {
        self.machine.deadline()
    }

    /// Marks hit in this incarnation.
    #[must_use]
    pub const fn marks(&self) -> &MarkCounts {
        &self.marks
    }

    /// Handles the inputs, and a tick if the deadline has passed, under one commit; then releases the effects.
    ///
    /// # Errors
    /// Any [`Halt`]. The driver is then poisoned and must be dropped.
    ///
    /// # Panics
    /// When called after an error.
    pub fn turn<S: Store>(
        &mut self,
        store: &mut S,
        now: Now,
        inputs: impl IntoIterator<Item = M::Input>,
    ) -> Result<Released<M::Effect>, Halt> {
        assert!(!self.poisoned, "the driver was used after a failed turn: recover a new one");
        self.poisoned = true;
        let mut effects = Vec::new();
        let mut dirty = false;
        let mut txn = store.begin()?;
        let mut steps = VecDeque::new();
        for input in inputs {
            steps.push_back(input);
            dirty |= self.step_with_follow_ups(&mut txn, now, &mut steps, &mut effects)?;
        }
        if self.machine.deadline().is_some_and(|(at, _)| at <= now.mono) {
            steps.push_back(Tick.into());
            dirty |= self.step_with_follow_ups(&mut txn, now, &mut steps, &mut effects)?;
        }
        self.writes.clear();
        self.machine.finish_turn(
            now,
            &mut Cx::new(&txn, &mut self.writes, &mut self.marks, &mut steps, &mut effects),
        )?;
        invariant!(steps.is_empty(), Drv3, "the last step of a turn caused follow-ups");
        if !self.writes.is_empty() {
            dirty = true;
            txn.apply(&self.writes)?;
        }
        if self.checks.are_due(self.turn) {
            self.machine.check(&txn)?;
        }
        if dirty {
            match txn.commit() {
                Ok(()) => {}
                // Injected fault: the effects are released although nothing is durable.
                Err(_) if self.faults.has(InjectedFault::DriverReleaseBeforeCommit) => {}
                Err(fault) => return Err(fault.into()),
            }
        }
        Ok(self.release(effects))
    }

    /// Like [`turn`](Self::turn), but for inputs that use no table: it needs no store and makes no tick.
    ///
    /// # Errors
    /// Any [`Halt`], and [`StoreFault::Io`] for an input that reads or writes a row.
    ///
    /// # Panics
    /// When called after an error.
    pub fn turn_without_store(
        &mut self,
        now: Now,
        inputs: impl IntoIterator<Item = M::Input>,
    ) -> Result<Released<M::Effect>, Halt> {
        assert!(!self.poisoned, "the driver was used after a failed turn: recover a new one");
        self.poisoned = true;
        let mut effects = Vec::new();
        let mut steps = VecDeque::new();
        for input in inputs {
            steps.push_back(input);
            self.step_with_follow_ups(&mut NoStore, now, &mut steps, &mut effects)?;
        }
        Ok(self.release(effects))
    }

    fn release(&mut self, effects: Vec<M::Effect>) -> Released<M::Effect> {
        self.machine.released();
        self.poisoned = false;
        self.turn += 1;
        Released { turn: self.turn, effects }
    }

    fn step_with_follow_ups<T: Txn>(
        &mut self,
        txn: &mut T,
        now: Now,
        steps: &mut VecDeque<M::Input>,
        effects: &mut Vec<M::Effect>,
    ) -> Result<bool, Halt> {
        let mut dirty = false;
        let mut handled = 0;
        let mut started = self.stopwatch.map(|read| read());
        while let Some(input) = steps.pop_front() {
            handled += 1;
            let max = M::CASCADE_STEPS_MAX;
            invariant!(handled <= max, Drv3, "one input caused more than {max} follow-ups");
            self.writes.clear();
            let mut cx = Cx::new(&*txn, &mut self.writes, &mut self.marks, steps, effects);
            self.machine.handle(now, input, &mut cx)?;
            if !self.writes.is_empty() {
                dirty = true;
                txn.apply(&self.writes)?;
            }
            let ended = self.stopwatch.map(|read| read());
            let elapsed = ended.zip(started).map_or(1, |(ended, started)| ended.saturating_sub(started));
            self.machine.step_took(elapsed.max(1));
            started = ended;
        }
        Ok(dirty)
    }
}

/// A store for turns without one: every access is an error.
struct NoStore;

impl ReadTxn for NoStore {
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<&[u8]>, StoreFault> {
        Err(StoreFault::Io)
    }

    fn scan(&self, _: Table, _: &[u8], _: &mut Visit<'_>) -> Result<(), StoreFault> {
        Err(StoreFault::Io)
    }
}

impl Txn for NoStore {
    fn apply(&mut self, _: &WriteBatch) -> Result<(), StoreFault> {
        Err(StoreFault::Io)
    }

    fn commit(self) -> Result<(), StoreFault> {
        Err(StoreFault::Io)
    }
}

/// How often this store was recovered; zero for a fresh one.
fn read_incarnation(txn: &dyn ReadTxn) -> Result<u64, Halt> {
    let Some(bytes) = txn.get(Table::Meta, INCARNATION)? else { return Ok(0) };
    let bytes = bytes.try_into().map_err(|_| Halt::Corrupt {
        table: Table::Meta,
        detail: "the incarnation does not have eight bytes".into(),
    })?;
    Ok(u64::from_be_bytes(bytes))
}
