//! The driver runs a machine in turns: many inputs, one commit, and only then the outputs.
//!
//! ```text
//!  inputs ─► begin ─► handle ─► apply ─► follow-ups, likewise ─► check ─► commit ─► Released outputs ─► adapters
//!                     └───────── for each input ─────────┘
//! ```
//!
//! `io-nats` and `io-sim` use this driver too. So the rule *persist, then act* is written once and always simulated:
//! the outputs are [`Released`], and only the driver can create them, after the commit.
//!
//! - INV-DRV-1: no effect of a turn is released unless its commit succeeded.
//! - INV-DRV-2: a recovered machine agrees with the durable part of the live one after every commit.
//!
//! After any error the driver is poisoned, because the machine in memory may be ahead of the store. There is no rollback in
//! memory: recover a new driver. A turn without writes does not commit, because its outputs depend only on committed rows.

pub mod registry;

#[cfg(test)]
pub(crate) mod tests;

use crate::cx::{ChangedRows, Cx, Machine, Tick};
use crate::faults::InjectedFaults;
use crate::halt::{Halt, StoreError};
use crate::invariant;
use crate::marks::MarkCounts;
use crate::store::{ReadTxn, Store, Table, Txn, Visit, WriteBatch};
use crate::time::{Mono, Now};
use registry::{faults, invariants};
use std::collections::VecDeque;
use std::num::NonZeroU64;

const INCARNATION: &[u8] = b"incarnation";

/// The most inputs that a node handles in one turn.
pub const TURN_INPUTS_MAX: usize = 512;
/// An injected fault can cause follow-ups without end. Its tests have short cascades, and need not wait for millions of steps.
const CASCADE_STEPS_WITH_FAULT_MAX: usize = 10_000;
/// The pause before a node recovers its machine after an error of the store, in milliseconds.
pub const RECOVER_PAUSE_MS: u64 = 1_000;

/// Outputs that may be performed, because the turn that caused them is committed.
#[must_use = "released outputs must be performed"]
#[derive(Debug)]
pub struct Released<O> {
    turn: u64,
    outputs: Vec<O>,
}

impl<O> Released<O> {
    /// The number of the turn in this incarnation, for traces.
    #[must_use]
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// The outputs in the order in which they were requested.
    #[must_use]
    pub fn into_outputs(self) -> Vec<O> {
        self.outputs
    }
}

/// How often the invariants are checked against the tables. A full check reads every row, so nodes never make one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checks {
    /// For tests: the full check, and then that of [`ChangedRows`](Self::ChangedRows), which must pass too.
    EveryTurn,
    /// For debug builds of nodes: only [`Machine::check_changes`], so a turn does not get slower as the tables grow.
    ChangedRows,
    /// For simulated worlds. A broken table stays broken, so it is found a few turns later, for a fraction of the cost.
    EveryTurns(NonZeroU64),
    /// For simulations of applications: the full check at each recovery, and none after turns.
    AtRecovery,
    /// For production: only the invariants inside the handlers are checked.
    InHandlersOnly,
}

impl Checks {
    /// Whether the full check is made after this turn.
    #[must_use]
    pub const fn are_due(self, turn: u64) -> bool {
        match self {
            Self::EveryTurn => true,
            Self::EveryTurns(turns) => turn.is_multiple_of(turns.get()),
            Self::ChangedRows | Self::AtRecovery | Self::InHandlersOnly => false,
        }
    }

    /// Whether the full check is made after a recovery.
    const fn are_due_at_recovery(self) -> bool {
        match self {
            Self::EveryTurn | Self::EveryTurns(_) | Self::AtRecovery => true,
            Self::ChangedRows | Self::InHandlersOnly => false,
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
    /// What the current turn has changed, if the checks need it.
    changed: Option<ChangedRows>,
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
        if checks.are_due_at_recovery() {
            machine.check(&txn)?;
        } else {
            // The time and the memory of a start must not grow with the tables. This checks only the recovered machine.
            machine.check_changes(&txn, &ChangedRows::default())?;
        }
        txn.commit()?;

        writes.clear();
        Ok(Self {
            machine,
            incarnation,
            turn: 0,
            poisoned: false,
            checks,
            faults,
            marks: MarkCounts::default(),
            writes,
            changed: None,
            stopwatch: None,
        })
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

    /// Tells the machine for how long its node has just been blocked ([`Machine::was_blocked`]).
    pub fn was_blocked(&mut self, ms: u64) {
        self.machine.was_blocked(ms);
    }

    /// Marks hit in this incarnation.
    #[must_use]
    pub const fn marks(&self) -> &MarkCounts {
        &self.marks
    }

    /// Handles the inputs, and a tick if the deadline has passed, under one commit; then releases the outputs.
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
    ) -> Result<Released<M::Output>, Halt> {
        assert!(!self.poisoned, "the driver was used after a failed turn: recover a new one");

        // It stays set if the turn returns early with an error.
        self.poisoned = true;

        let mut outputs = Vec::new();
        let mut dirty = false;
        self.changed =
            matches!(self.checks, Checks::EveryTurn | Checks::ChangedRows).then(ChangedRows::default);
        let mut txn = store.begin()?;
        let mut steps = VecDeque::new();

        for input in inputs {
            steps.push_back(input);
            dirty |= self.step_with_follow_ups(&mut txn, now, &mut steps, &mut outputs)?;
        }

        if self.machine.deadline().is_some_and(|(at, _)| at <= now.mono) {
            steps.push_back(Tick.into());
            dirty |= self.step_with_follow_ups(&mut txn, now, &mut steps, &mut outputs)?;
        }

        dirty |= self.finish_turn(&mut txn, now, &mut steps, &mut outputs)?;

        self.check_turn(&txn)?;

        if dirty {
            match txn.commit() {
                Ok(()) => {}
                // Injected fault: the outputs are released although nothing is durable.
                Err(_) if self.faults.has(faults::DRIVER_RELEASE_BEFORE_COMMIT) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.release(outputs))
    }

    /// Like [`turn`](Self::turn), but for inputs that use no table: it needs no store and makes no tick.
    ///
    /// # Errors
    /// Any [`Halt`], and [`StoreError::Io`] for an input that reads or writes a row.
    ///
    /// # Panics
    /// When called after an error.
    pub fn turn_without_store(
        &mut self,
        now: Now,
        inputs: impl IntoIterator<Item = M::Input>,
    ) -> Result<Released<M::Output>, Halt> {
        assert!(!self.poisoned, "the driver was used after a failed turn: recover a new one");

        // It stays set if the turn returns early with an error.
        self.poisoned = true;

        let mut outputs = Vec::new();
        let mut steps = VecDeque::new();
        for input in inputs {
            steps.push_back(input);
            self.step_with_follow_ups(&mut NoStore, now, &mut steps, &mut outputs)?;
        }
        Ok(self.release(outputs))
    }

    /// Runs the last step of a turn. Returns whether it wrote anything.
    fn finish_turn<T: Txn>(
        &mut self,
        txn: &mut T,
        now: Now,
        steps: &mut VecDeque<M::Input>,
        outputs: &mut Vec<M::Output>,
    ) -> Result<bool, Halt> {
        self.writes.clear();
        let mut cx = Cx::new(&*txn, &mut self.writes, &mut self.marks, steps, outputs);
        self.machine.finish_turn(now, &mut cx)?;
        invariant!(steps.is_empty(), invariants::DRV_3, "the last step of a turn caused follow-ups");

        let dirty = !self.writes.is_empty();
        if dirty {
            self.apply_writes(txn)?;
        }
        Ok(dirty)
    }

    /// Makes the [`Checks`] that are due after this turn.
    fn check_turn(&mut self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        if self.checks.are_due(self.turn) {
            self.machine.check(txn)?;
        }
        if let Some(changed) = self.changed.take() {
            self.machine.check_changes(txn, &changed)?;
        }
        Ok(())
    }

    fn apply_writes(&mut self, txn: &mut impl Txn) -> Result<(), StoreError> {
        if let Some(changed) = &mut self.changed {
            changed.add(&self.writes);
        }
        txn.apply(&self.writes)
    }

    /// Ends a turn that has succeeded: the driver may be used again.
    fn release(&mut self, outputs: Vec<M::Output>) -> Released<M::Output> {
        self.machine.released();
        self.poisoned = false;
        self.turn += 1;
        Released { turn: self.turn, outputs }
    }

    fn cascade_steps_max(&self) -> usize {
        if self.faults == InjectedFaults::NONE {
            M::CASCADE_STEPS_MAX
        } else {
            M::CASCADE_STEPS_MAX.min(CASCADE_STEPS_WITH_FAULT_MAX)
        }
    }

    /// Handles the input in `steps` and all follow-ups that it causes. Returns whether they wrote anything.
    fn step_with_follow_ups<T: Txn>(
        &mut self,
        txn: &mut T,
        now: Now,
        steps: &mut VecDeque<M::Input>,
        outputs: &mut Vec<M::Output>,
    ) -> Result<bool, Halt> {
        let mut dirty = false;
        let mut handled = 0;
        let mut started = self.stopwatch.map(|read| read());
        while let Some(input) = steps.pop_front() {
            handled += 1;
            let max = self.cascade_steps_max();
            invariant!(handled <= max, invariants::DRV_3, "one input caused more than {max} follow-ups");

            self.writes.clear();
            let mut cx = Cx::new(&*txn, &mut self.writes, &mut self.marks, steps, outputs);
            self.machine.handle(now, input, &mut cx)?;
            if !self.writes.is_empty() {
                dirty = true;
                self.apply_writes(txn)?;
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
    fn get(&self, _: Table, _: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        Err(StoreError::Io)
    }

    fn scan(&self, _: Table, _: &[u8], _: &mut Visit<'_>) -> Result<(), StoreError> {
        Err(StoreError::Io)
    }
}

impl Txn for NoStore {
    fn apply(&mut self, _: &WriteBatch) -> Result<(), StoreError> {
        Err(StoreError::Io)
    }

    fn commit(self) -> Result<(), StoreError> {
        Err(StoreError::Io)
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
