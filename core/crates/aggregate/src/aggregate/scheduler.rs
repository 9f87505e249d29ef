//! Time slices for commands: a tenant whose commands take long does not delay the others.
//!
//! ```text
//! command ── does its tenant wait, or has it used up its time slice? ── no ─► starts
//!                                    │ yes
//!                                    ▼
//!                     waits behind the tenant's other commands ── tick: the next tenant's time slice ─► starts
//! ```
//!
//! Only the start of a command is delayed. A command in flight continues, and its time counts for the slice of its
//! tenant ([`fairness`](cloudlysis_consumer::fairness)).
//!
//! Limit: the last eighth of the command capacity is reserved for tenants that have fewer commands than that.

use super::registry::{faults, marks};
use super::{Aggregate, AggregateKey, Input, Limits, Output};
use cloudlysis_consumer::fairness::MESSAGES_PER_TURN;
use cloudlysis_consumer::fairness::slices::{RoundRobin, Slices};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::TenantId;
use std::collections::{BTreeMap, VecDeque};

/// The tenants that have commands in an aggregate node.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Scheduler {
    slices: Slices<TenantId>,
    /// The number of commands in flight or waiting, by tenant.
    commands: BTreeMap<TenantId, usize>,
    /// Aggregates whose next command waits for the time slice of its tenant.
    waiting: BTreeMap<TenantId, VecDeque<AggregateKey>>,
    order: RoundRobin<TenantId>,
}

impl Scheduler {
    pub(super) const fn new(slice_ns: u64) -> Self {
        let slices = Slices::new(slice_ns);
        Self { slices, commands: BTreeMap::new(), waiting: BTreeMap::new(), order: RoundRobin::new() }
    }

    /// Counts the time of the current step for this tenant.
    pub(super) fn charge(&mut self, tenant: &TenantId) {
        self.slices.charge(tenant.clone());
    }

    /// Reports how long the current step took.
    pub(super) fn took(&mut self, ns: u64) {
        self.slices.took(ns);
    }

    /// Starts a new turn: every tenant gets a new time slice.
    pub(super) fn renew(&mut self) {
        self.slices.renew();
    }

    /// Whether a tenant may have one more command. `commands` is the current number for all tenants.
    pub(super) fn has_capacity(&self, tenant: &TenantId, commands: usize, limits: &Limits) -> bool {
        // The last eighth is for tenants with few commands, so that one tenant cannot take all capacity.
        let reserved = limits.commands_max / 8;
        let tenant_commands = self.commands.get(tenant).copied().unwrap_or_default();
        commands < limits.commands_max - reserved
            || (commands < limits.commands_max && tenant_commands < reserved)
    }

    pub(super) fn command_added(&mut self, tenant: &TenantId) {
        *self.commands.entry(tenant.clone()).or_default() += 1;
    }

    pub(super) fn command_finished(&mut self, tenant: &TenantId) {
        if let Some(count) = self.commands.get_mut(tenant) {
            *count -= 1;
            if *count == 0 {
                self.commands.remove(tenant);
            }
        }
    }

    /// A tick is due at once while any command waits for a time slice.
    pub(super) fn deadline(&self) -> Option<Mono> {
        if self.waiting.is_empty() { None } else { Some(Mono::ZERO) }
    }

    fn must_wait(&self, tenant: &TenantId) -> bool {
        self.waiting.contains_key(tenant) || self.slices.is_used_up(tenant)
    }

    /// Removes the aggregate that has waited longest for the time slice of this tenant.
    fn pop_waiting(&mut self, tenant: &TenantId) -> Option<AggregateKey> {
        let queue = self.waiting.get_mut(tenant)?;
        let key = queue.pop_front();
        if queue.is_empty() {
            self.waiting.remove(tenant);
        }
        key
    }
}

impl Aggregate {
    /// Starts the next command of an aggregate if its tenant has time left. Removes the queue if it is empty.
    pub(super) fn start_next(
        &mut self,
        now: Now,
        key: &AggregateKey,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(queue) = self.queues.get_mut(key) else { return Ok(()) };
        if queue.current.is_some() || queue.waits_for_slice {
            return Ok(());
        }
        if queue.waiting.is_empty() {
            self.queues.remove(key);

            // Injected fault: the rows of a claim stay.
            let is_unused_claim = key.is_claim() && !self.config.faults.has(faults::AGGREGATE_KEEPS_CLAIMS);
            return if is_unused_claim { super::unique::forget_claim(key, cx) } else { Ok(()) };
        }

        if self.scheduler.must_wait(&key.tenant) {
            cx.mark(marks::AGGREGATE_DEFERRED);
            queue.waits_for_slice = true;
            self.scheduler.waiting.entry(key.tenant.clone()).or_default().push_back(key.clone());
            return Ok(());
        }
        self.start(now, key, cx)
    }

    /// The next tenant with waiting commands gets its time slice.
    pub(super) fn start_waiting(&mut self, cx: &mut Cx<'_, Input, Output>) {
        if let Some(tenant) = self.scheduler.order.next(&self.scheduler.waiting, |_| true) {
            cx.then(Input::CommandDue { tenant, remaining: MESSAGES_PER_TURN });
        }
    }

    /// Starts one waiting command of a tenant. Further ones start in follow-up steps, while its time slice lasts.
    pub(super) fn on_command_due(
        &mut self,
        now: Now,
        tenant: TenantId,
        remaining: u32,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if remaining == 0 || self.scheduler.slices.is_used_up(&tenant) {
            return Ok(());
        }

        let Some(key) = self.scheduler.pop_waiting(&tenant) else { return Ok(()) };
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.waits_for_slice = false;
        }
        self.start(now, &key, cx)?;
        cx.then(Input::CommandDue { tenant, remaining: remaining - 1 });
        Ok(())
    }

    /// Handles a tick.
    pub(super) fn on_tick(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        self.bind_if_due(now, cx);
        self.handle_timers(now, cx);
        self.claims.wake(now, cx);
        self.start_waiting(cx);
        self.continue_eviction(now, cx);
        if let Some(report) = self.drain.observe(now, self.remaining_work(), self.config.faults, cx) {
            cx.emit(Output::Drained(report));
        }
        Ok(())
    }
}
