//! Read leases: a replica whose consumers can expire serves a view only while erasures wait for that replica.
//!
//! An erasure waits for a replica only until that has timed out. So it can finish without a process that was frozen, stopped or cut off.
//!
//! ```text
//! none, or expired ─ the consumer is in use ─► catching up ─ it has read the stream as it was then ─► held
//! ```
//!
//! To read is not to apply: an event can be deferred, or be a dead letter. Then only the queries of its tenant are refused.
//!
//! Lag alone does not end a lease, because the erasure waits for a consumer that lags.

use cloudlysis_core::consumer::EXPIRY_MS;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::members::READ_LEASE_MS;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{Mono, Now};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

const _: () = assert!(READ_LEASE_MS < EXPIRY_MS);

/// What the broker and the store say about a consumer that is bound.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    /// A time before the first request to the broker.
    pub(super) requested_at: Now,
    pub(super) checkpoint: u64,
    /// It is after the checkpoint if the later events are for other views.
    pub(super) read_up_to: u64,
    pub(super) has_open_pull: bool,
}

/// The erasures that may have finished without this replica. They are read after its consumer was seen again.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Missed {
    /// Those of aggregates are in the stream up to this sequence. `None` when the view has applied them all.
    pub(super) up_to: Option<u64>,
    pub(super) tenants: Erased,
}

#[derive(Debug)]
struct ReadLease {
    renewed_at: Now,
    checkpoint: u64,
    missed: Missed,
    /// Since when the view has read what it has missed.
    held_since: Option<Mono>,
    /// Since when it has also applied that.
    applied_since: Option<Mono>,
}

impl ReadLease {
    /// The monotonic clock stands still while a machine is suspended, and the wall clock can be set back.
    fn has_expired(&self, now: Now) -> bool {
        now.mono.ms_since(self.renewed_at.mono).max(now.wall.ms_since(self.renewed_at.wall)) > READ_LEASE_MS
    }
}

/// The leases, by the names of the versions.
#[derive(Debug)]
pub(super) struct ReadLeases {
    are_needed: bool,
    all: Mutex<BTreeMap<Name, ReadLease>>,
}

impl ReadLeases {
    pub(super) fn new(are_needed: bool) -> Self {
        Self { are_needed, all: Mutex::default() }
    }

    /// If the lease is held: what the rows of single tenants may still lack. The result is valid for snapshots
    /// that were opened after `now`.
    pub(super) fn held(&self, version: &Name, now: Now) -> Option<Missed> {
        if !self.are_needed {
            return Some(Missed::default());
        }

        let has_begun = |since: Option<Mono>| since.is_some_and(|since| since <= now.mono);
        let all = self.locked();
        let lease =
            all.get(version).filter(|lease| has_begun(lease.held_since) && !lease.has_expired(now))?;

        let up_to = lease.missed.up_to.filter(|_| !has_begun(lease.applied_since));
        Some(Missed { up_to, ..lease.missed.clone() })
    }

    /// Whether the next renewal needs to know what was missed.
    pub(super) fn is_broken(&self, version: &Name, now: Now) -> bool {
        self.are_needed && self.locked().get(version).is_none_or(|lease| lease.has_expired(now))
    }

    /// A version that begins its build has no rows, so it has missed no erasure.
    pub(super) fn grant(&self, version: &Name, now: Now) {
        let lease = ReadLease {
            renewed_at: now,
            checkpoint: 0,
            missed: Missed::default(),
            held_since: Some(now.mono),
            applied_since: None,
        };
        self.locked().insert(version.clone(), lease);
    }

    pub(super) fn renew(&self, version: &Name, observed: Observation, missed: Option<Missed>, now: Now) {
        let Observation { requested_at, checkpoint, read_up_to, has_open_pull } = observed;
        let mut all = self.locked();
        let previous = all.get(version);

        // A consumer from which nobody pulls may be about to expire.
        if !has_open_pull && previous.is_some_and(|lease| lease.checkpoint == checkpoint) {
            return;
        }

        let unbroken = previous.filter(|lease| !lease.has_expired(now));
        let Some(missed) = unbroken.map(|lease| lease.missed.clone()).or(missed) else { return };
        let has_caught_up = missed.up_to <= Some(read_up_to);
        let held_since = unbroken.and_then(|lease| lease.held_since).or(has_caught_up.then_some(now.mono));
        let applied_since = unbroken.and_then(|lease| lease.applied_since);

        all.insert(
            version.clone(),
            ReadLease { renewed_at: requested_at, checkpoint, missed, held_since, applied_since },
        );
    }

    /// The version has applied all missed erasures of aggregates, so queries need not look for them any more.
    pub(super) fn note_applied(&self, version: &Name, now: Now) {
        if let Some(lease) = self.locked().get_mut(version) {
            lease.applied_since = Some(now.mono);
        }
    }

    pub(super) fn remove(&self, version: &Name) {
        self.locked().remove(version);
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<Name, ReadLease>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::Wall;

    fn at(seconds: u64) -> Now {
        Now { mono: Mono::from_ns(0).plus_ms(seconds * 1_000), wall: Wall::from_ms(seconds * 1_000) }
    }

    fn lagging(seconds: u64, checkpoint: u64) -> Observation {
        Observation { requested_at: at(seconds), checkpoint, read_up_to: checkpoint, has_open_pull: false }
    }

    #[test]
    fn a_replica_serves_only_while_no_erasure_can_have_passed_it() {
        let view = Name::parse("orders").expect("a name");
        let leases = ReadLeases::new(true);
        let missed = |stream_end| Some(Missed { up_to: Some(stream_end), ..Missed::default() });
        let held_after = |observed: Observation, stream_end| {
            let now = observed.requested_at;
            leases.renew(&view, observed, missed(stream_end).filter(|_| leases.is_broken(&view, now)), now);
            leases.held(&view, now)
        };

        assert_eq!(leases.held(&view, at(0)), None, "it was stopped for an unknown time");
        assert_eq!(held_after(lagging(1, 5), 10), None);
        assert_eq!(held_after(lagging(2, 10), 20), missed(10));
        assert_eq!(held_after(lagging(80, 11), 500), missed(10), "erasures wait for a consumer that lags");

        leases.note_applied(&view, at(81));
        assert_eq!(
            [1, 80].map(|seconds| leases.held(&view, at(seconds))),
            [None, missed(10)],
            "earlier snapshots"
        );
        assert_eq!(held_after(lagging(160, 12), 900), Some(Missed::default()));
        assert_eq!(leases.held(&view, Now { wall: at(280).wall, ..at(160) }), None, "it was suspended");
        assert!(held_after(lagging(240, 12), 900).is_some());
        assert_eq!(held_after(lagging(280, 12), 900), None, "it has stopped pulling");
        assert_eq!(held_after(lagging(281, 13), 900), None);

        let idle = |seconds| Observation { read_up_to: 900, has_open_pull: true, ..lagging(seconds, 13) };
        assert_eq!(held_after(idle(282), 900), missed(900), "the later events are for other views");

        leases.renew(&view, idle(370), None, at(403));
        assert_eq!(leases.held(&view, at(403)), None, "it was frozen while the response arrived");
    }
}
