//! Entries whose receiver is unavailable, such as an aggregate that cannot be read, or a row behind a dead letter.
//!
//! ```text
//! first entry for a receiver ─► Backoff ─► retried ── it ends ─► all others are sent at once
//! further entries ────────────► AwaitingReceiver ──────────────────┘
//! ```
//!
//! So a receiver gets one probe, however many entries wait for it. Their lanes are *parked*: they leave their places in memory to
//! other entries, and their attempts take at most half of the places in flight of their tenant.
//!
//! - INV-OUT-10: entries that wait for an unavailable receiver do not delay those for others.
//!
//! Limit: [`PARKED_MAX`] entries, half of them of one tenant. Beyond that, they take places in memory again.

use super::entry::{Entry, Origin};
use super::registry::faults;
use super::{Outbox, State, TrackedEntry};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) const PARKED_MAX: usize = 100_000;

/// The entries that wait for one receiver.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Receiver {
    /// The one that is retried.
    probe: u64,
    others: BTreeSet<u64>,
}

impl Outbox {
    /// After an attempt has found its receiver unavailable: parks the lane. Returns whether another entry is the probe.
    pub(super) fn await_receiver(&mut self, position: u64, entry: &Entry) -> bool {
        // Injected fault: the entry keeps its place, and is retried by itself.
        if self.config.faults.has(faults::OUTBOX_WAITING_KEEPS_PLACE) {
            return false;
        }
        let Some(tracked) = self.tracked.get_mut(&position) else { return false };

        // The subject of a read names its view, which may have the name of an aggregate type.
        let name: Arc<str> =
            format!("{}{}", matches!(entry.origin, Origin::Read(_)), entry.target_subject()).into();
        let receiver = self
            .receivers
            .entry(Arc::clone(&name))
            .or_insert(Receiver { probe: position, others: BTreeSet::new() });
        let is_behind = receiver.probe != position;
        if is_behind {
            receiver.others.insert(position);
            tracked.state = State::AwaitingReceiver;
        } else {
            tracked.probes = Some(name);
        }

        let lane = Arc::clone(&tracked.lane);
        self.set_parked(&lane, true);
        is_behind
    }

    /// An entry has left the outbox. If it was a probe, the others can be sent. So can the rest of its lane.
    pub(super) fn end_wait(&mut self, ended: &TrackedEntry) {
        ended.probes.iter().for_each(|receiver| self.wake_all(receiver));

        if ended.is_parked {
            self.fair_queue.count_parked(&ended.tenant, false);
            self.set_parked(&ended.lane, false);
        }
    }

    /// The probe of a receiver has ended, or is given up.
    pub(super) fn wake_all(&mut self, receiver: &str) {
        for position in self.receivers.remove(receiver).into_iter().flat_map(|receiver| receiver.others) {
            if let Some(tracked) = self.tracked.get_mut(&position) {
                tracked.state = State::Waiting;
                self.fair_queue.add_ready(&tracked.tenant, position, tracked.is_parked);
            }
        }
    }

    pub(super) fn set_parked(&mut self, lane: &str, is_parked: bool) {
        for position in self.lanes.get(lane).into_iter().flatten() {
            if let Some(tracked) =
                self.tracked.get_mut(position).filter(|tracked| tracked.is_parked != is_parked)
            {
                tracked.is_parked = is_parked;
                self.fair_queue.count_parked(&tracked.tenant, is_parked);
            }
        }
    }
}
