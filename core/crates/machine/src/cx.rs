//! The state machine trait [`Machine`], and [`Cx`]: what a machine may do in one step.
//!
//! In a step a machine may read tables, stage writes, request outputs, add follow-up inputs and count marks. Only the
//! [`Driver`](crate::Driver) applies and commits the writes and releases the outputs.

use crate::halt::Halt;
use crate::marks::{Mark, MarkCounts};
use crate::store::{ERASED_AT, ReadTxn, Table, Write, WriteBatch};
use crate::time::{Mono, Now};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::ops::{Deref, DerefMut};

/// Time has passed, and a deadline may be due. A tick that comes early, late or twice does no harm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tick;

/// A state machine: a plain value that answers inputs with staged writes and outputs.
pub trait Machine: Sized {
    /// What the machine needs besides its tables: limits, definitions, injected faults.
    type Config;
    /// What happened, in the past tense.
    type Input: From<Tick>;
    /// What the machine requests, in the imperative.
    type Output;
    /// The names of its timers; they say why the machine wants to be woken up.
    type Timer: Copy + Debug;
    /// The part of its memory that its tables determine. The recovery oracle compares it.
    type Durable: PartialEq + Debug;

    /// Most steps that one input may cause. Fan-out is limited where it is declared, so exceeding this limit is a bug.
    const CASCADE_STEPS_MAX: usize = 1024;

    /// The only constructor: start-up and recovery are the same code. It reads no rows of finished work. It may count the
    /// rows of open work, but does not keep them in memory.
    ///
    /// # Errors
    /// When a table cannot be read or contains an impossible row.
    fn recover(config: Self::Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt>;

    /// Handles one input.
    ///
    /// # Errors
    /// Any [`Halt`]. Nothing of the turn is committed, and the machine must be recovered.
    fn handle(
        &mut self,
        now: Now,
        input: Self::Input,
        cx: &mut Cx<'_, Self::Input, Self::Output>,
    ) -> Result<(), Halt>;

    /// The last step of a turn, for work that is needed only once for each commit. It cannot add follow-up inputs.
    ///
    /// # Errors
    /// As [`handle`](Self::handle).
    fn finish_turn(&mut self, _now: Now, _cx: &mut Cx<'_, Self::Input, Self::Output>) -> Result<(), Halt> {
        Ok(())
    }

    /// The turn is committed and its outputs leave now. None of it can be rolled back any more.
    fn released(&mut self) {}

    /// The node has just been blocked for this long, by a turn or by its store. It could receive nothing in that time.
    fn was_blocked(&mut self, _ms: u64) {}

    /// How long the last step took, in nanoseconds of CPU time; at least one.
    fn step_took(&mut self, _ns: u64) {}

    /// When the machine next wants a [`Tick`], and for which timer.
    fn deadline(&self) -> Option<(Mono, Self::Timer)>;

    /// The state that a machine recovered from the same tables must have too.
    fn durable(&self) -> Self::Durable;

    /// Checks the invariants of the machine against its tables.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt>;

    /// The part of [`check`](Self::check) that reads only a few rows for each row that a turn changed. Invariants that
    /// need a whole table, such as counts, are left out.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    fn check_changes(&self, _txn: &dyn ReadTxn, _changed: &ChangedRows) -> Result<(), Halt> {
        Ok(())
    }
}

/// The keys of the rows that a turn wrote or deleted.
#[derive(Clone, Debug, Default)]
pub struct ChangedRows(BTreeMap<Table, BTreeSet<Vec<u8>>>);

impl ChangedRows {
    pub fn add(&mut self, batch: &WriteBatch) {
        for write in batch.iter() {
            let (Write::Put { table, key, .. } | Write::Delete { table, key }) = write;
            self.0.entry(table).or_default().insert(key.to_vec());
        }
    }

    /// The changed keys of one table, in order.
    pub fn keys(&self, table: Table) -> impl Iterator<Item = &[u8]> {
        self.0.get(&table).into_iter().flatten().map(Vec::as_slice)
    }
}

/// A queue for outputs or follow-up inputs.
pub trait Sink<T> {
    /// Appends one item.
    fn push(&mut self, item: T);

    fn is_empty(&self) -> bool;
}

impl<T> Sink<T> for Vec<T> {
    fn push(&mut self, item: T) {
        self.push(item);
    }

    fn is_empty(&self) -> bool {
        self.is_empty()
    }
}

impl<T> Sink<T> for VecDeque<T> {
    fn push(&mut self, item: T) {
        self.push_back(item);
    }

    fn is_empty(&self) -> bool {
        self.is_empty()
    }
}

struct WrappingSink<'s, P, F> {
    parent: &'s mut dyn Sink<P>,
    wrap: F,
}

impl<C, P, F: Fn(C) -> P> Sink<C> for WrappingSink<'_, P, F> {
    fn push(&mut self, item: C) {
        self.parent.push((self.wrap)(item));
    }

    fn is_empty(&self) -> bool {
        self.parent.is_empty()
    }
}

/// The part of a step that concerns the store. Code that gets only this returns its requests to its caller.
pub struct StoreCx<'a> {
    txn: &'a dyn ReadTxn,
    writes: &'a mut WriteBatch,
    marks: &'a mut MarkCounts,
}

impl<'a> StoreCx<'a> {
    pub fn new(txn: &'a dyn ReadTxn, writes: &'a mut WriteBatch, marks: &'a mut MarkCounts) -> Self {
        Self { txn, writes, marks }
    }

    /// The tables. The borrow is independent of `&self`, so that a machine can stage writes while it reads.
    #[must_use]
    pub fn txn(&self) -> &'a dyn ReadTxn {
        self.txn
    }

    /// Stages an insert or replacement.
    pub fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.writes.put(table, key, value);
    }

    /// Stages a removal.
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        self.writes.delete(table, key);
    }

    /// Stages the writes of a batch.
    pub fn write_all(&mut self, batch: &WriteBatch) {
        batch.iter().for_each(|write| self.writes.push(write));
    }

    /// Asks the store to leave no copy on disk of what was deleted or replaced so far.
    pub fn remove_copies(&mut self, now: Now) {
        let stamp = [now.wall.as_ms().to_be_bytes(), now.mono.as_ns().to_be_bytes()].concat();
        self.put(Table::Meta, ERASED_AT, &stamp);
    }

    /// Counts that a rare branch was taken.
    pub fn mark(&mut self, mark: Mark) {
        self.marks.hit(mark);
    }

    fn reborrow(&mut self) -> StoreCx<'_> {
        StoreCx::new(self.txn, self.writes, self.marks)
    }
}

/// Everything that a machine can do in one step. It dereferences to a [`StoreCx`].
///
/// A step sees the writes of earlier steps of its turn, but not its own. A machine that must read its own writes, or a
/// parent that passes work to a child machine, uses [`then`](Cx::then).
pub struct Cx<'a, I, O> {
    store: StoreCx<'a>,
    follow_ups: &'a mut dyn Sink<I>,
    outputs: &'a mut dyn Sink<O>,
}

impl<'a, I, O> Deref for Cx<'a, I, O> {
    type Target = StoreCx<'a>;

    fn deref(&self) -> &Self::Target {
        &self.store
    }
}

impl<I, O> DerefMut for Cx<'_, I, O> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.store
    }
}

impl<'a, I, O> Cx<'a, I, O> {
    pub fn new(
        txn: &'a dyn ReadTxn,
        writes: &'a mut WriteBatch,
        marks: &'a mut MarkCounts,
        follow_ups: &'a mut dyn Sink<I>,
        outputs: &'a mut dyn Sink<O>,
    ) -> Self {
        Self { store: StoreCx::new(txn, writes, marks), follow_ups, outputs }
    }

    /// Requests an output. It is released only after the commit.
    pub fn emit(&mut self, output: O) {
        self.outputs.push(output);
    }

    /// Adds a follow-up input. It is handled in the same turn, after those added before it, and sees the writes of this
    /// step.
    pub fn then(&mut self, input: I) {
        self.follow_ups.push(input);
    }

    /// Whether other inputs wait for their step in this turn.
    #[must_use]
    pub fn has_follow_ups(&self) -> bool {
        !self.follow_ups.is_empty()
    }

    /// Runs a child machine whose outputs the parent handles itself: they are collected in `outputs`. The inputs of the
    /// child become inputs of the parent, and its writes join the same batch.
    pub fn within<CI, CO, R>(
        &mut self,
        wrap_input: impl Fn(CI) -> I,
        outputs: &mut Vec<CO>,
        run: impl FnOnce(&mut Cx<'_, CI, CO>) -> R,
    ) -> R {
        run(&mut Cx {
            store: self.store.reborrow(),
            follow_ups: &mut WrappingSink { parent: self.follow_ups, wrap: wrap_input },
            outputs,
        })
    }

    /// Runs a child machine. Its inputs and outputs become inputs and outputs of the parent, and its writes join the
    /// same batch.
    ///
    /// # Errors
    /// The errors of the child machine.
    pub fn child<CI, CO, R>(
        &mut self,
        wrap_input: impl Fn(CI) -> I,
        wrap_output: impl Fn(CO) -> O,
        run: impl FnOnce(&mut Cx<'_, CI, CO>) -> R,
    ) -> R {
        run(&mut Cx {
            store: self.store.reborrow(),
            follow_ups: &mut WrappingSink { parent: self.follow_ups, wrap: wrap_input },
            outputs: &mut WrappingSink { parent: self.outputs, wrap: wrap_output },
        })
    }
}
