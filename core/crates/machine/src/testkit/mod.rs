//! Test tools for machines.
//!
//! - [`Harness`] runs one machine with a store that can fail and a clock that only the test moves. After a turn it
//!   recovers a second machine from the store, which must have the same state (INV-DRV-2).
//! - [`explore()`] visits every state that a few actions can reach.
//! - [`test_mutations`] injects the faults of a machine one by one; the mutation test of each must fail.
//! - [`quick_or_full`] chooses the size of a long test.

pub mod explore;
mod mutation_tests;
mod size;

pub use crate::store::memory::{Committed, MemoryStore, rows};
pub use explore::explore;
pub use mutation_tests::{MutationTests, injected_faults, test_mutations};
pub use size::quick_or_full;

use crate::cx::Machine;
use crate::driver::{Checks, Driver};
use crate::halt::{Halt, StoreError};
use crate::marks::{Mark, MarkCounts};
use crate::store::Store;
use crate::store::memory::Rows;
use crate::time::{Mono, Now, Wall};
use std::fmt::{self, Debug};
use std::rc::Rc;

/// Most wake-ups without any time passing. After that the machine is considered to ask for them in an endless loop.
const WAKES_MAX: usize = 64;
const SMALL_STORE_ROWS_MAX: usize = 64;

/// One machine, its store and its clock.
#[derive(Clone)]
pub struct Harness<M: Machine> {
    pub store: MemoryStore,
    pub now: Now,
    driver: Driver<M>,
    /// For the next start.
    pub config: M::Config,
    /// The marks that were hit before the last restart.
    marks: MarkCounts,
    last_recovery: Option<Rc<Recovery<M>>>,
}

/// The state of a machine that was recovered from these rows. Most turns change no row, and so need no new recovery.
struct Recovery<M: Machine> {
    rows: Rows,
    durable: M::Durable,
}

impl<M: Machine<Config: Clone>> Harness<M> {
    pub fn new(config: M::Config) -> Self {
        Self::with(MemoryStore::default(), config)
    }

    /// Starts the machine with a store that may already have rows.
    pub fn with(mut store: MemoryStore, config: M::Config) -> Self {
        let driver = boot(&mut store, config.clone());
        let now = Now { mono: Mono::ZERO, wall: Wall::from_ms(1_795_231_870_000) };
        Self { store, now, driver, config, marks: MarkCounts::default(), last_recovery: None }
    }

    pub const fn machine(&self) -> &M {
        self.driver.machine()
    }

    pub const fn incarnation(&self) -> u64 {
        self.driver.incarnation()
    }

    pub fn deadline(&self) -> Option<(Mono, M::Timer)> {
        self.driver.deadline()
    }

    /// How often a mark was hit, restarts included.
    pub fn mark_count(&self, mark: Mark) -> u64 {
        self.marks.count(mark) + self.driver.marks().count(mark)
    }

    /// Runs one turn. Then it checks the machine against its store, and that one recovered from the store has the same state.
    pub fn try_turn(&mut self, inputs: impl IntoIterator<Item = M::Input>) -> Result<Vec<M::Output>, Halt> {
        let released = self.driver.turn(&mut self.store, self.now, inputs)?;

        self.last_recovery.take_if(|last| !self.store.has_rows(&last.rows));
        let has_changed = self.last_recovery.is_none();
        if is_full_check_due(&self.store, released.turn(), has_changed) {
            self.machine().check(&self.store)?;
            self.last_recovery =
                self.last_recovery.take().or_else(|| Some(Rc::new(self.recover_and_check())));
        }
        if let Some(recovery) = &self.last_recovery {
            assert_eq!(recovery.durable, self.machine().durable(), "INV-DRV-2: a recovered machine differs");
        }

        Ok(released.into_outputs())
    }

    fn recover_and_check(&self) -> Recovery<M> {
        let recovered = M::recover(self.config.clone(), 0, &self.store).expect("recovery succeeds");
        recovered.check(&self.store).expect("the recovered machine holds its invariants");
        Recovery { rows: self.store.rows.clone(), durable: recovered.durable() }
    }

    pub fn turn(&mut self, inputs: impl IntoIterator<Item = M::Input>) -> Vec<M::Output> {
        self.try_turn(inputs).expect("a turn without fault")
    }

    /// Runs a turn whose commit has no response, then restarts the machine.
    ///
    /// A turn without writes does not commit and so cannot fail. In that case its outputs are returned.
    pub fn turn_without_response(
        &mut self,
        landed: Committed,
        inputs: impl IntoIterator<Item = M::Input>,
    ) -> Vec<M::Output> {
        self.store.fail_commit = Some(landed);
        let result = self.try_turn(inputs);
        self.store.fail_commit = None;
        result.unwrap_or_else(|halt| {
            assert_eq!(halt, Halt::Store(StoreError::CommitUnknown));
            self.crash();
            Vec::new()
        })
    }

    /// Moves the clock forward and wakes the machine whenever it has asked for it.
    pub fn advance(&mut self, ms: u64) -> Vec<M::Output> {
        let end = self.now.mono.plus_ms(ms);
        let mut outputs = Vec::new();
        let mut wakes = 0;
        while let Some((at, timer)) = self.deadline().filter(|(at, _)| *at <= end) {
            // Only wake-ups without any time passing are counted.
            wakes = if at > self.now.mono { 0 } else { wakes + 1 };
            assert!(wakes < WAKES_MAX, "{timer:?} wakes the machine in an endless loop");
            self.move_to(at.max(self.now.mono));
            outputs.extend(self.turn([]));
        }

        self.move_to(end);
        outputs
    }

    /// Wakes the machine until it needs nothing more at this moment.
    pub fn run_due_timers(&mut self) -> Vec<M::Output> {
        self.advance(0)
    }

    /// Moves the clock forward without waking the machine.
    pub fn advance_without_waking(&mut self, ms: u64) {
        self.move_to(self.now.mono.plus_ms(ms));
    }

    /// Lets time pass in which the node is blocked, as by a slow commit of the last turn.
    pub fn block_for(&mut self, ms: u64) {
        self.advance_without_waking(ms);
        self.driver.was_blocked(ms);
    }

    fn move_to(&mut self, at: Mono) {
        let ms = at.ms_since(self.now.mono);
        self.now = Now { mono: at, wall: Wall::from_ms(self.now.wall.as_ms() + ms) };
    }

    /// Restarts the process: only committed rows remain, and the monotonic clock begins at zero.
    pub fn crash(&mut self) {
        self.marks.add(self.driver.marks());
        self.driver = boot(&mut self.store, self.config.clone());
        self.now = Now { mono: Mono::ZERO, wall: Wall::from_ms(self.now.wall.as_ms() + 1) };
    }

    /// Recovers a second machine from a copy of the store.
    pub fn recovered(&self) -> Result<M, Halt> {
        let mut store = self.store.clone();
        let txn = store.begin()?;
        M::recover(self.config.clone(), 0, &txn)
    }
}

/// What distinguishes two worlds for [`explore()`]: marks, counters and buffers are left out.
impl<M: Machine + Debug> Debug for Harness<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Harness")
            .field("rows", &self.store.hash_of_rows())
            .field("now", &self.now)
            .field("machine", self.driver.machine())
            .finish()
    }
}

/// Whether all rows are checked after this turn. A quick test does that only if rows have changed, and less often for a large
/// store, because filling the store would otherwise take quadratic time.
#[must_use]
pub fn is_full_check_due(store: &MemoryStore, turn: u64, has_changed: bool) -> bool {
    let is_affordable = store.rows.len() <= SMALL_STORE_ROWS_MAX || turn.is_multiple_of(16);
    quick_or_full(has_changed && is_affordable, true)
}

fn boot<M: Machine>(store: &mut MemoryStore, config: M::Config) -> Driver<M> {
    let driver =
        Driver::<M>::recover(config, store, Checks::ChangedRows, injected_faults()).expect("recovers");
    driver.machine().check(store).expect("the recovered machine holds its invariants");
    driver
}
