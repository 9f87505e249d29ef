//! A fair queue: tenants are served in round robin, both for requests in flight and for entries in memory.
//!
//! ```text
//! entry ready, tenant below its limit ─► queue ─► served: the ready entry with the lowest position ─┐
//!                    ▲                                                                              │
//!                    └──────────────── more entries ready, still below the limit ◄──────────────────┘
//! ```
//!
//! A tenant is in the queue at most once, however many ready entries it has. So a tenant that joins the queue waits for
//! at most one entry of every other tenant. The rows are sorted by tenant, so the entries of one tenant are read from
//! disk without scanning those of others.
//!
//! Derived: everything, from the rows.

use super::Limits;
use super::registry::{faults, invariants};
use super::waiting::PARKED_MAX;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::wire::id::TenantId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

/// The entries of one tenant.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Share {
    /// Rows in the table.
    pub(super) depth: u64,
    /// Entries in memory.
    pub(super) tracked: usize,
    /// Entries before this position are in memory or gone. Later ones are only on disk, except those in `ahead`.
    pub(super) cursor: u64,
    /// Entries at or after the cursor that are in memory or gone: released by an operator before the cursor came there.
    pub(super) ahead: BTreeSet<u64>,
    in_flight: usize,
    /// Lane heads that can be sent.
    ready: BTreeSet<u64>,
    /// Those of parked lanes are apart, because they get only some of the places in flight.
    ready_parked: BTreeSet<u64>,
    parked_in_flight: usize,
    /// Entries in memory that are parked.
    parked: usize,
    /// While the tenant is in the queue: it must be served before `served` reaches this number.
    served_by: Option<u64>,
}

/// All tenants that have entries.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct FairQueue {
    limits: Limits,
    faults: InjectedFaults,
    shares: BTreeMap<TenantId, Share>,
    queue: VecDeque<TenantId>,
    served: u64,
    /// Tenants with entries that are only on disk.
    on_disk: BTreeSet<TenantId>,
    /// Tenants that have entries, but none in memory.
    untracked: BTreeSet<TenantId>,
    /// The tenant whose entries were read from disk last.
    last_loaded: Option<TenantId>,
    tracked: usize,
    parked: usize,
}

impl Share {
    fn can_send(&self, limits: Limits) -> bool {
        (!self.ready.is_empty() || self.next_parked(limits).is_some())
            && self.in_flight < limits.in_flight_tenant_max
    }

    fn next_parked(&self, limits: Limits) -> Option<u64> {
        self.ready_parked
            .first()
            .copied()
            .filter(|_| self.parked_in_flight < limits.in_flight_tenant_max.div_ceil(2))
    }

    /// Takes the ready entry with the lowest position.
    fn take_ready(&mut self, limits: Limits) -> Option<u64> {
        let parked =
            self.next_parked(limits).filter(|parked| self.ready.first().is_none_or(|other| parked < other));
        if parked.is_some() { self.ready_parked.pop_first() } else { self.ready.pop_first() }
    }
}

impl FairQueue {
    pub(super) fn new(limits: Limits, faults: InjectedFaults) -> Self {
        Self {
            limits,
            faults,
            shares: BTreeMap::new(),
            queue: VecDeque::new(),
            served: 0,
            on_disk: BTreeSet::new(),
            untracked: BTreeSet::new(),
            last_loaded: None,
            tracked: 0,
            parked: 0,
        }
    }

    pub(super) fn share(&self, tenant: &TenantId) -> Option<&Share> {
        self.shares.get(tenant)
    }

    pub(super) const fn shares(&self) -> &BTreeMap<TenantId, Share> {
        &self.shares
    }

    /// Entries in memory.
    pub(super) const fn tracked(&self) -> usize {
        self.tracked
    }

    /// Counts a row that was found or is staged.
    pub(super) fn row_added(&mut self, tenant: &TenantId, position: u64) {
        match self.shares.get_mut(tenant) {
            Some(share) => share.depth += 1,
            None => {
                let share = Share { depth: 1, cursor: position, ..Share::default() };
                self.shares.insert(tenant.clone(), share);
                self.untracked.insert(tenant.clone());
            }
        }
    }

    /// Some entries of the tenant are only on disk.
    pub(super) fn mark_on_disk(&mut self, tenant: &TenantId) {
        if !self.on_disk.contains(tenant) {
            self.on_disk.insert(tenant.clone());
        }
    }

    /// The entry is now in memory. All earlier entries of the tenant are in memory or gone.
    pub(super) fn tracked_up_to(&mut self, tenant: &TenantId, position: u64) {
        if let Some(share) = self.shares.get_mut(tenant) {
            share.cursor = position + 1;

            // Only positions from the cursor on are still ahead of it.
            share.ahead = share.ahead.split_off(&share.cursor);
        }
        self.count_tracked(tenant);
    }

    /// The entry is now in memory. Earlier entries of the tenant may be only on disk.
    pub(super) fn tracked_ahead(&mut self, tenant: &TenantId, position: u64) {
        if let Some(share) = self.shares.get_mut(tenant)
            && position >= share.cursor
        {
            share.ahead.insert(position);
        }
        self.count_tracked(tenant);
    }

    /// Counts one more entry of the tenant in memory. If that was its last one on disk, nothing is left to read.
    fn count_tracked(&mut self, tenant: &TenantId) {
        let Some(share) = self.shares.get_mut(tenant) else { return };
        share.tracked += 1;
        self.tracked += 1;
        self.untracked.remove(tenant);
        if share.tracked as u64 == share.depth && !self.faults.has(faults::OUTBOX_CURSOR_STAYS) {
            self.on_disk.remove(tenant);
        }
    }

    /// The row of an entry in memory was removed.
    pub(super) fn row_removed(&mut self, tenant: &TenantId) {
        let Some(share) = self.shares.get_mut(tenant) else { return };
        share.depth -= 1;
        share.tracked -= 1;
        self.tracked -= 1;

        if share.depth == 0 {
            if share.served_by.is_some() {
                self.queue.retain(|queued| queued != tenant);
            }
            self.on_disk.remove(tenant);
            self.shares.remove(tenant);
        } else if share.tracked == 0 {
            self.untracked.insert(tenant.clone());
        }
    }

    /// How many more entries of this tenant can be in memory. One is always allowed, so that other tenants cannot block it.
    pub(super) fn free_space(&self, tenant: &TenantId) -> usize {
        let (tracked, parked) = self.shares.get(tenant).map_or((0, 0), |share| (share.tracked, share.parked));
        let free = self.free_places();
        if self.faults.has(faults::OUTBOX_CROWDED_OUT) {
            return free;
        }
        let free =
            free.min(self.limits.tracked_tenant_max.saturating_sub(tracked - parked.min(PARKED_MAX / 2)));
        if tracked == 0 { free.max(1) } else { free }
    }

    /// Whether the tenant has entries that are only on disk. Positions do not show this: the entries after the last
    /// row may be gone.
    pub(super) fn is_on_disk(&self, tenant: &TenantId) -> bool {
        self.on_disk.contains(tenant)
    }

    /// Whether there are entries, and all are only on disk.
    pub(super) fn awaits_first_read(&self) -> bool {
        self.tracked == 0 && !self.on_disk.is_empty()
    }

    fn free_places(&self) -> usize {
        self.limits.tracked_max.saturating_sub(self.tracked - self.parked.min(PARKED_MAX))
    }

    fn has_free_space(&self) -> bool {
        self.free_places() > 0
    }

    /// An entry in memory is parked from now on, or no longer.
    pub(super) fn count_parked(&mut self, tenant: &TenantId, is_parked: bool) {
        let change = if is_parked { 1 } else { -1 };
        self.parked = self.parked.saturating_add_signed(change);
        if let Some(share) = self.shares.get_mut(tenant) {
            share.parked = share.parked.saturating_add_signed(change);
        }
    }

    /// Whether entries on disk can be read into memory.
    pub(super) fn can_load(&self) -> bool {
        // A tenant without an entry in memory gets one even if the memory is full (INV-OUT-7).
        let has_untracked = !self.untracked.is_empty() && !self.faults.has(faults::OUTBOX_CROWDED_OUT);
        has_untracked
            || (self.has_free_space() && self.on_disk.iter().any(|tenant| self.free_space(tenant) > 0))
    }

    /// Tenants that have entries, but none in memory.
    pub(super) fn untracked(&self) -> Vec<TenantId> {
        if self.faults.has(faults::OUTBOX_CROWDED_OUT) {
            return Vec::new();
        }
        self.untracked.iter().cloned().collect()
    }

    /// Tenants whose entries can be read from disk, beginning after the one that was read last.
    pub(super) fn to_load(&self) -> Vec<TenantId> {
        if !self.has_free_space() {
            return Vec::new();
        }
        let last = self.last_loaded.as_ref();
        let later = self.on_disk.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let earlier = last.into_iter().flat_map(|last| self.on_disk.range(..=last));

        // Each tenant reads at least one entry, so more tenants than free places are of no use.
        let free = self.free_places();
        later.chain(earlier).filter(|tenant| self.free_space(tenant) > 0).take(free).cloned().collect()
    }

    /// Entries of this tenant were read from disk: the next time, another tenant is first.
    pub(super) fn loaded(&mut self, tenant: &TenantId) {
        self.last_loaded = Some(tenant.clone());
    }

    /// A lane head can be sent.
    pub(super) fn add_ready(&mut self, tenant: &TenantId, position: u64, is_parked: bool) {
        if let Some(share) = self.shares.get_mut(tenant) {
            let ready = if is_parked { &mut share.ready_parked } else { &mut share.ready };
            ready.insert(position);
        }
        self.join_queue(tenant);
    }

    pub(super) fn is_ready(&self, tenant: &TenantId, position: u64) -> bool {
        self.shares.get(tenant).is_some_and(|share| share.ready.contains(&position))
    }

    /// Whether some entry can be sent as soon as there is free space in flight.
    pub(super) fn any_ready(&self) -> bool {
        self.queue
            .iter()
            .any(|tenant| self.shares.get(tenant).is_some_and(|share| share.can_send(self.limits)))
    }

    /// The entry to send next. Its tenant leaves the queue, and joins it again at the end when the flight begins.
    pub(super) fn next_entry(&mut self) -> Option<u64> {
        loop {
            let tenant = self.queue.pop_front()?;
            let Some(share) = self.shares.get_mut(&tenant) else { continue };
            share.served_by = None;
            if !share.can_send(self.limits) {
                continue;
            }

            let Some(position) = share.take_ready(self.limits) else { continue };
            self.served += 1;
            if self.faults.has(faults::OUTBOX_KEEPS_ITS_TURN) && !share.ready.is_empty() {
                share.served_by = Some(self.served + 1);
                self.queue.push_front(tenant);
            }
            return Some(position);
        }
    }

    /// An entry of the tenant is now in flight.
    pub(super) fn flight_began(&mut self, tenant: &TenantId, is_parked: bool) {
        if let Some(share) = self.shares.get_mut(tenant) {
            share.in_flight += 1;
            share.parked_in_flight += usize::from(is_parked);
        }
        self.join_queue(tenant);
    }

    /// An entry of the tenant is no longer in flight.
    pub(super) fn flight_ended(&mut self, tenant: &TenantId, is_parked: bool) {
        if let Some(share) = self.shares.get_mut(tenant) {
            share.in_flight -= 1;
            share.parked_in_flight = share.parked_in_flight.saturating_sub(usize::from(is_parked));
        }
        self.join_queue(tenant);
    }

    /// Puts the tenant at the end of the queue, if it can send and is not in the queue yet.
    fn join_queue(&mut self, tenant: &TenantId) {
        let Some(share) = self.shares.get_mut(tenant) else { return };
        if share.served_by.is_none() && share.can_send(self.limits) {
            share.served_by = Some(self.served + self.queue.len() as u64 + 1);
            self.queue.push_back(tenant.clone());
        }
    }

    /// Checks INV-OUT-4 and INV-OUT-7. After a start, no tenant has an entry in memory until the first one is read.
    pub(super) fn check(&self) -> Result<(), Halt> {
        let mut tracked = 0;
        for (tenant, share) in &self.shares {
            tracked += share.tracked;
            let Share { in_flight, depth, .. } = share;
            invariant!(
                *in_flight <= self.limits.in_flight_tenant_max,
                invariants::OUT_4,
                "tenant {tenant:?} has {in_flight} entries in flight"
            );
            invariant!(
                self.tracked == 0 || share.tracked > 0 || *depth == 0,
                invariants::OUT_7,
                "tenant {tenant:?} has {depth} entries, but none in memory"
            );

            invariant!(
                share.served_by.is_some() == self.queue.contains(tenant)
                    && (share.served_by.is_some() || !share.can_send(self.limits)),
                invariants::OUT_7,
                "the queue does not match the state of tenant {tenant:?}: {share:?}"
            );
            invariant!(
                share.served_by.is_none_or(|turn| self.served < turn),
                invariants::OUT_7,
                "tenant {tenant:?} should be served as number {:?}, but {} entries were already served",
                share.served_by,
                self.served
            );
        }

        invariant!(
            tracked == self.tracked,
            invariants::OUT_7,
            "{tracked} entries are in memory, but the count is {}",
            self.tracked
        );
        Ok(())
    }
}
