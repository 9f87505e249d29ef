//! What the owner of a partition does for its [splits](cloudlysis_core::journal::split).
//!
//! ```text
//! a request: the empty journal of a child ─► a replica of it is current ─► drain, split ─► the child has purged ─► end
//! ```
//!
//! Each step is found again in the layout and in the store, so any later owner continues.

use super::runners::Runner;
use crate::verbs::VerbError;
use cloudlysis_core::journal::split::Split;
use cloudlysis_core::partitions::{Child, Layout, divide};
use cloudlysis_core::placement::Tenants;
use cloudlysis_io_nats::store::{HeedStore, Snapshots};
use cloudlysis_io_nats::task;
use cloudlysis_process::replica::Replica;
use cloudlysis_process::settings::Key;
use std::time::{Duration, Instant};

/// The pause after a request that the broker has not stored.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(10);

pub(super) struct Splitting<'r> {
    runner: &'r Runner<'r>,
    replica: &'r Replica,
    snapshots: Snapshots,
    /// Neither changes while this runner is the owner, because a split is also a release.
    tenants: Tenants,
    unfinished: Option<Split>,
    request_at: Instant,
}

impl<'r> Splitting<'r> {
    pub(super) fn new(
        runner: &'r Runner<'r>,
        replica: &'r Replica,
        store: &HeedStore,
        tenants: Tenants,
    ) -> Result<Self, VerbError> {
        let snapshots = store.snapshots();
        let unfinished = snapshots.read(|txn| Split::unfinished(txn)).flatten();
        let unfinished = unfinished.map_err(|error| VerbError::Halted(error.to_string()))?;
        Ok(Self { runner, replica, snapshots, tenants, unfinished, request_at: Instant::now() })
    }

    fn number(&self) -> u32 {
        self.replica.journal().name().partition
    }

    /// Ends the last split, and requests the next one that the setting `partitions` needs.
    pub(super) async fn continue_requests(&mut self) {
        let layout = self.runner.partitions.layout();
        let has_ended = |split: &mut Split| {
            layout.0.get(&split.partition).is_some_and(|child| child.splits_from().is_none())
        };
        if self.unfinished.take_if(has_ended).is_some() {
            self.replica.end_split();
        }

        if self.unfinished.is_none() && Instant::now() >= self.request_at {
            self.grow(&layout).await;
        }
    }

    async fn grow(&mut self, layout: &Layout) {
        // If the layout gives this partition other tenants than it has, a journal is missing.
        let is_right = layout.tenants_of(self.number()).as_ref() == Some(&self.tenants);
        let request = layout.grow_to(self.runner.process.settings.count(Key::Partitions));
        let Some(request) = request.filter(|request| is_right && request.parent == self.number()) else {
            return;
        };

        let bytes_max = self.runner.process.settings.number(Key::JournalGib) << 30;
        if let Err(error) = self.replica.journal().request_split(&request, Some(bytes_max)).await {
            tracing::error!(%error, partition = request.child, "the journal of a new partition cannot be created; will retry");
            self.request_at = Instant::now() + PAUSE_AFTER_ERROR;
        }
    }

    /// Whether the partition can be split now. Then its next drain ends with that split.
    pub(super) async fn is_due(&self) -> bool {
        let parent = self.number();
        let layout = self.runner.partitions.layout();
        let Some((number, child)) = layout.unfinished_child(parent) else { return false };
        if !self.replica.can_split() || !self.runner.has_standby(number) {
            return false;
        }

        let child = Child {
            partition: number,
            journal: child.journal.clone(),
            tenants: child.origin.tenants.clone(),
        };
        let snapshots = self.snapshots.clone();
        let tried = child.clone();
        let divided = task::blocking(move || snapshots.read(|txn| divide(parent, &tried, txn))).await;

        let is_possible = matches!(divided, Ok(Ok(Ok(Some(_)))));
        if is_possible {
            self.replica.split_after_drain(child);
        }
        is_possible
    }
}
