//! Read leases: a replica whose consumers can expire serves a view only while erasures wait for that replica.
//!
//! An erasure waits for each consumer that exists. So it can finish without a process that was frozen, stopped or cut off.
//!
//! ```text
//! none, or expired ─ the consumer is in use ─► catching up ─ it has read the stream as it was then ─► held
//! ```
//!
//! Lag alone does not end a lease, because the erasure waits for a consumer that lags.

use cloudlysis_core::Now;
use cloudlysis_core::consumer::EXPIRY_MS;
use cloudlysis_core::wire::id::Name;
use std::collections::BTreeMap;
use tokio::sync::watch;

const LEASE_MS: u64 = 90_000;
const _: () = assert!(LEASE_MS < EXPIRY_MS);

/// What the broker and the store say about a consumer that is bound.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    /// A time before the first request to the broker.
    pub(super) requested_at: Now,
    pub(super) stream_end: u64,
    pub(super) checkpoint: u64,
    pub(super) has_read_all: bool,
    pub(super) has_open_pull: bool,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    renewed_at: Now,
    checkpoint: u64,
    /// Erasures up to this sequence may have finished without this replica.
    must_reach: Option<u64>,
}

impl Lease {
    /// The monotonic clock stands still while a machine is suspended, and the wall clock can be set back.
    fn has_expired(&self, now: Now) -> bool {
        now.mono.ms_since(self.renewed_at.mono).max(now.wall.ms_since(self.renewed_at.wall)) > LEASE_MS
    }
}

/// The leases, by the names of the versions.
#[derive(Debug)]
pub(super) struct Leases {
    are_needed: bool,
    all: watch::Sender<BTreeMap<Name, Lease>>,
}

impl Leases {
    pub(super) fn new(are_needed: bool) -> Self {
        Self { are_needed, all: watch::Sender::default() }
    }

    pub(super) fn may_serve(&self, version: &Name, now: Now) -> bool {
        let is_held = |lease: &Lease| lease.must_reach.is_none() && !lease.has_expired(now);
        !self.are_needed || self.all.borrow().get(version).is_some_and(is_held)
    }

    /// A version that begins its build has no rows, so it has missed no erasure.
    pub(super) fn grant(&self, version: &Name, now: Now) {
        self.insert(version, Lease { renewed_at: now, checkpoint: 0, must_reach: None });
    }

    pub(super) fn renew(&self, version: &Name, observed: Observation, now: Now) {
        let Observation { requested_at, stream_end, checkpoint, has_read_all, has_open_pull } = observed;
        let previous = self.all.borrow().get(version).copied();

        // A consumer from which nobody pulls may be about to expire.
        if !has_open_pull && previous.is_some_and(|lease| lease.checkpoint == checkpoint) {
            return;
        }

        let unbroken = previous.filter(|lease| !lease.has_expired(now));
        let target = unbroken.map_or(Some(stream_end), |lease| lease.must_reach);
        let must_reach = target.filter(|seq| checkpoint < *seq && !has_read_all);
        self.insert(version, Lease { renewed_at: requested_at, checkpoint, must_reach });
    }

    pub(super) fn remove(&self, version: &Name) {
        self.all.send_modify(|all| _ = all.remove(version));
    }

    fn insert(&self, version: &Name, lease: Lease) {
        self.all.send_modify(|all| _ = all.insert(version.clone(), lease));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::{Mono, Wall};

    fn at(seconds: u64) -> Now {
        Now { mono: Mono::from_ns(0).plus_ms(seconds * 1_000), wall: Wall::from_ms(seconds * 1_000) }
    }

    fn lagging(seconds: u64, checkpoint: u64, stream_end: u64) -> Observation {
        Observation {
            requested_at: at(seconds),
            stream_end,
            checkpoint,
            has_read_all: false,
            has_open_pull: false,
        }
    }

    #[test]
    fn a_replica_serves_only_while_no_erasure_can_have_passed_it() {
        let view = Name::parse("orders").expect("a name");
        let leases = Leases::new(true);
        let serves_after = |observed: Observation| {
            leases.renew(&view, observed, observed.requested_at);
            leases.may_serve(&view, observed.requested_at)
        };

        assert!(!leases.may_serve(&view, at(0)), "it was stopped for an unknown time");
        assert!(!serves_after(lagging(1, 5, 10)));
        assert!(serves_after(lagging(2, 10, 20)));
        assert!(serves_after(lagging(80, 11, 500)));
        assert!(serves_after(lagging(160, 12, 900)), "erasures wait for a consumer that lags");

        assert!(!leases.may_serve(&view, Now { wall: at(280).wall, ..at(160) }), "it was suspended");
        assert!(serves_after(lagging(240, 12, 900)));
        assert!(!serves_after(lagging(280, 12, 900)), "it has stopped pulling");
        assert!(!serves_after(lagging(281, 13, 900)));

        let idle =
            |seconds| Observation { has_read_all: true, has_open_pull: true, ..lagging(seconds, 13, 900) };
        assert!(serves_after(idle(282)), "the later events are for other views");

        leases.renew(&view, idle(283), at(403));
        assert!(!leases.may_serve(&view, at(403)), "it was frozen while the response arrived");
    }
}
