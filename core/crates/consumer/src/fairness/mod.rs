//! Fairness between tenants: a tenant whose messages take long to apply does not delay the others.
//!
//! ```text
//! message of a flow ── does the flow have deferred messages? ── yes ─► defer it behind them
//!                          │ no
//!                      is the time slice of the flow used up? ── yes ─► defer it
//!                          │ no
//!                      apply it
//!
//! tick ─► the next flow with deferred messages applies them, oldest first, until its time slice is used up
//! ```
//!
//! A flow contains the messages of one tenant for one view or saga. A stream has one order for all flows, so a slow flow
//! would delay every message behind it. So messages of a flow whose time slice is used up are deferred: they are copied
//! to the store, and the checkpoint moves past them. Flows with deferred messages are served in round robin: one flow
//! in each turn of the machine, after the new messages of all others.
//!
//! The driver measures how long each step takes and tells the machine ([`Machine::step_took`](cloudlysis_machine::Machine::step_took)). This
//! module reads no clock. The measured time includes waiting for the disk.
//!
//! | durable | row |
//! |---|---|
//! | `deferred` | tenant, view or saga, and position → the order of the message in its stream, and the message |
//!
//! Derived on recovery: the queues. Lost on purpose: the used part of the time slices, and the position of the round
//! robin.
//!
//! - INV-FAIR-1: the messages of a flow are applied in order, and each one once: while one is deferred, later ones are
//!   deferred behind it. The machine that uses this module decides which messages belong to a flow.
//!
//! Limit: [`Limits::bytes_max`]. When the table is full, a flow applies its oldest messages at once to make space for a
//! new one. The other tenants wait for that.

pub mod keys;
pub mod registry;
pub mod slices;
#[cfg(test)]
pub(crate) mod tests;

use cloudlysis_machine::cx::{ChangedRows, Cx};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::id::{Name, TenantId};
use registry::{faults, invariants, marks};
use slices::{RoundRobin, Slices};
use std::collections::BTreeMap;

/// Maximum number of messages that a flow applies in one turn, however fast they are: more than can arrive in one.
pub const MESSAGES_PER_TURN: u32 = 8_192;

/// The reason why a flow applies a deferred message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// The round robin has selected the flow. It applies at most this many messages, while its time slice lasts.
    TimeSlice(u32),
    /// The table is full.
    TableFull,
}

impl Due {
    /// The reason for the next message, after this one was applied.
    #[must_use]
    pub const fn next(self) -> Self {
        match self {
            Self::TimeSlice(remaining) => Self::TimeSlice(remaining.saturating_sub(1)),
            Self::TableFull => Self::TableFull,
        }
    }
}

/// The messages of one tenant for one view or one saga.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Flow {
    pub tenant: TenantId,
    /// The name of the view or saga.
    pub name: Name,
}

/// The default CPU time of a tenant in one turn.
pub const SLICE_NS: u64 = 50_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Length of a time slice: how long a flow may run in one turn, in nanoseconds.
    pub slice_ns: u64,
    /// Maximum size of all deferred messages together.
    pub bytes_max: u64,
}

impl Default for Limits {
    /// The time slice is so long that ordinary messages never use it up, even if many arrive at once.
    fn default() -> Self {
        Self { slice_ns: SLICE_NS, bytes_max: 1 << 30 }
    }
}

/// The deferred messages of a flow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Queue {
    /// The position of the first message.
    first: u64,
    /// The position of the next message that will be deferred.
    next: u64,
    /// The order of the first message in its stream.
    first_order: u64,
}

/// The time slices and the deferred messages of one partition.
#[derive(Clone, PartialEq, Debug)]
pub struct Fairness {
    limits: Limits,
    slices: Slices<Flow>,
    queues: BTreeMap<Flow, Queue>,
    bytes: u64,
    round_robin: RoundRobin<Flow>,
    faults: InjectedFaults,
}

/// The state that must agree with the table: the number of deferred messages, and their size in bytes.
pub type Durable = (u64, u64);

impl Fairness {
    /// Reads the queues from the table. [`Limits::bytes_max`] limits the scan.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn recover(limits: Limits, faults: InjectedFaults, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let (queues, bytes) = read(txn)?;
        Ok(Self {
            limits,
            slices: Slices::new(limits.slice_ns),
            queues,
            bytes,
            round_robin: RoundRobin::new(),
            faults,
        })
    }

    /// Counts the time of the current step for this flow.
    pub fn charge(&mut self, flow: Flow) {
        self.slices.charge(flow);
    }

    /// Reports how long the current step took.
    pub fn took(&mut self, ns: u64) {
        self.slices.took(ns);
    }

    /// Starts a new turn: every flow gets a new time slice.
    pub fn next_turn(&mut self) {
        self.slices.renew();
    }

    /// Whether a message of this flow must be deferred now.
    #[must_use]
    pub fn must_defer(&self, flow: &Flow) -> bool {
        // Injected fault: with `FAIRNESS_OVERTAKES`, a message overtakes the deferred ones of its flow.
        let is_behind = self.queues.contains_key(flow) && !self.faults.has(faults::FAIRNESS_OVERTAKES);

        let is_slow = self.slices.is_used_up(flow) || self.slices.was_used_up(flow);

        // With a full table, deferring would free no time: the flow would have to apply a message at once.
        is_behind || (is_slow && !self.is_full())
    }

    const fn is_full(&self) -> bool {
        self.bytes >= self.limits.bytes_max
    }

    /// Defers a message. `order` is its position in the stream, if that matters. Returns whether the table is too full:
    /// then the flow must apply deferred messages at once ([`Due::TableFull`]).
    pub fn defer<I, O>(&mut self, flow: &Flow, order: u64, message: &[u8], cx: &mut Cx<'_, I, O>) -> bool {
        let queue =
            self.queues.entry(flow.clone()).or_insert(Queue { first: 0, next: 0, first_order: order });
        let row = [&keys::position(order)[..], message].concat();
        if !self.faults.has(faults::FAIRNESS_FORGETS) {
            cx.put(Table::Deferred, &keys::deferred(&flow.tenant, &flow.name, queue.next), &row);
        }
        queue.next += 1;
        self.bytes += row.len() as u64;
        let is_too_full = self.bytes > self.limits.bytes_max;
        cx.mark(if is_too_full { marks::FAIRNESS_FULL } else { marks::FAIRNESS_DEFERRED });
        is_too_full
    }

    /// Selects the next flow in round robin, among those for which `may_run` is true.
    pub fn next_flow(&mut self, may_run: impl Fn(&Flow) -> bool) -> Option<Flow> {
        self.round_robin.next(&self.queues, may_run)
    }

    /// Whether the flow must continue to apply deferred messages for this reason.
    #[must_use]
    pub fn is_due(&self, flow: &Flow, due: Due) -> bool {
        match due {
            Due::TimeSlice(remaining) => remaining > 0 && !self.slices.is_used_up(flow),
            Due::TableFull => self.bytes > self.limits.bytes_max,
        }
    }

    /// Removes the first deferred message of a flow from the table. The caller applies it in this step.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn take<I, O>(&mut self, flow: &Flow, cx: &mut Cx<'_, I, O>) -> Result<Option<Vec<u8>>, Halt> {
        let Some(queue) = self.queues.get_mut(flow) else { return Ok(None) };
        let read_row = |position| {
            let corrupt = || Halt::Corrupt {
                table: Table::Deferred,
                detail: format!("{flow:?} lacks message {position}"),
            };
            let key = keys::deferred(&flow.tenant, &flow.name, position);
            let row = cx.txn().get(Table::Deferred, &key)?.ok_or_else(corrupt)?;
            Ok::<_, Halt>((key, parse(row)?))
        };

        let (key, (_, message)) = read_row(queue.first)?;
        queue.first += 1;
        if queue.first == queue.next {
            self.queues.remove(flow);
        } else {
            let (_, (next_order, _)) = read_row(queue.first)?;
            queue.first_order = next_order;
        }

        // A row is the order and the message.
        self.bytes -= (size_of::<u64>() + message.len()) as u64;
        let message = message.to_vec();
        cx.delete(Table::Deferred, &key);
        Ok(Some(message))
    }

    /// When deferred messages must be applied: at once, if a flow that may run has some.
    #[must_use]
    pub fn deadline(&self, may_run: impl Fn(&Flow) -> bool) -> Option<Mono> {
        self.queues.keys().any(may_run).then_some(Mono::ZERO)
    }

    /// The flows that have deferred messages.
    pub fn flows(&self) -> impl Iterator<Item = &Flow> {
        self.queues.keys()
    }

    /// Deletes at most `max` deferred messages of a view that is being removed, for all tenants. Returns the number of
    /// deleted messages.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn remove_of_view<I, O>(
        &mut self,
        name: &Name,
        max: usize,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<usize, Halt> {
        let mut removed = 0;
        let flows: Vec<Flow> = self.queues.keys().filter(|flow| flow.name == *name).cloned().collect();
        for flow in flows {
            removed += self.remove_of_flow(&flow, max - removed, cx)?;
        }
        Ok(removed)
    }

    /// Like [`remove_of_view`](Self::remove_of_view), for one tenant.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn remove_of_flow<I, O>(
        &mut self,
        flow: &Flow,
        max: usize,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<usize, Halt> {
        let mut removed = 0;
        while removed < max && self.take(flow, cx)?.is_some() {
            removed += 1;
        }
        Ok(removed)
    }

    /// Whether a message of this view is still deferred, up to this position in the stream, for any tenant.
    #[must_use]
    pub fn lacks(&self, view: &Name, up_to: u64) -> bool {
        self.queues.iter().any(|(flow, queue)| flow.name == *view && queue.first_order <= up_to)
    }

    /// The number of deferred messages of a view.
    #[must_use]
    pub fn of_view(&self, view: &Name) -> u64 {
        self.queues
            .iter()
            .filter(|(flow, _)| flow.name == *view)
            .map(|(_, queue)| queue.next - queue.first)
            .sum()
    }

    /// The flow with the most deferred messages, and their number.
    #[must_use]
    pub fn longest(&self) -> Option<(&Flow, u64)> {
        let counts = self.queues.iter().map(|(flow, queue)| (flow, queue.next - queue.first));
        counts.max_by_key(|(_, messages)| *messages)
    }

    /// The number of deferred messages.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.queues.values().map(|queue| queue.next - queue.first).sum()
    }

    /// The state that a recovered machine must have, too.
    #[must_use]
    pub fn durable(&self) -> Durable {
        (self.messages(), self.bytes)
    }

    /// INV-FAIR-1: a message that a turn changed is in the table exactly if its queue counts it.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check_changes(&self, txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<(), Halt> {
        for key in changed.keys(Table::Deferred) {
            let Some((tenant, name, position)) = keys::parse_deferred(key) else { continue };
            let queue = self.queues.get(&Flow { tenant, name });
            let counted = queue.is_some_and(|queue| (queue.first..queue.next).contains(&position));
            let stored = txn.get(Table::Deferred, key)?.is_some();
            invariant!(
                counted == stored,
                invariants::FAIR_1,
                "message {position} (stored: {stored}) does not match {queue:?}"
            );
        }
        Ok(())
    }

    /// INV-FAIR-1: the table has the messages that the queues count, without a gap.
    ///
    /// # Errors
    /// [`Halt::Broken`] when they do not agree.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let (queues, bytes) = read(txn)?;
        let is_equal = queues == self.queues && bytes == self.bytes;
        invariant!(
            is_equal,
            invariants::FAIR_1,
            "{queues:?} of {bytes} bytes in the table, {:?} in memory",
            self.queues
        );
        Ok(())
    }
}

/// Reads the queues and their total size from the table.
fn read(txn: &dyn ReadTxn) -> Result<(BTreeMap<Flow, Queue>, u64), Halt> {
    let corrupt = |detail: String| Halt::Corrupt { table: Table::Deferred, detail };
    let mut queues = BTreeMap::<Flow, Queue>::new();
    let mut bytes = 0;
    for row in Table::Deferred.rows(txn, b"") {
        let (key, row) = &row?;
        let (tenant, name, position) = keys::parse_deferred(key)
            .ok_or_else(|| corrupt(format!("`{}` is no key", String::from_utf8_lossy(key))))?;
        let flow = Flow { tenant, name };
        let first = Queue { first: position, next: position, first_order: parse(row)?.0 };
        let queue = queues.entry(flow).or_insert(first);

        if queue.next != position {
            return Err(corrupt(format!("position {position} follows {}", queue.next)));
        }
        queue.next += 1;
        bytes += row.len() as u64;
    }
    Ok((queues, bytes))
}

/// The order and the message in a row of the table.
///
/// # Errors
/// When the row is too short.
pub fn parse(row: &[u8]) -> Result<(u64, &[u8]), Halt> {
    let corrupt = || Table::Deferred.corrupt("a row is too short");
    let (order, message) = row.split_first_chunk::<8>().ok_or_else(corrupt)?;
    Ok((u64::from_be_bytes(*order), message))
}

/// The order of the first deferred message of a flow.
///
/// # Errors
/// When the table cannot be read.
pub fn first_order(txn: &dyn ReadTxn, flow: &Flow) -> Result<Option<u64>, Halt> {
    let first = Table::Deferred.rows(txn, &keys::deferred_prefix(&flow.tenant, &flow.name)).next();
    first.map(|row| Ok(parse(&row?.1)?.0)).transpose()
}
