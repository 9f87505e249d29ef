//! Carries out the steps of the [`Splitter`] of a partition, with the broker and the journal.

use super::Runner;
use crate::ServeError;
use cloudlysis_core::partitions::{Request, SplitStep, Splitter, divide};
use cloudlysis_core::placement::Tenants;
use cloudlysis_io_nats::store::{HeedStore, Snapshots};
use cloudlysis_io_nats::task;
use cloudlysis_process::replica::Replica;
use cloudlysis_process::settings::Key;
use std::time::{Duration, Instant};

/// The pause after a request that the broker has not stored.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(10);

pub(crate) struct Splitting<'r> {
    runner: &'r Runner,
    replica: &'r Replica,
    snapshots: Snapshots,
    splitter: Splitter,
    request_at: Instant,
}

impl<'r> Splitting<'r> {
    pub(crate) fn new(
        runner: &'r Runner,
        replica: &'r Replica,
        store: &HeedStore,
        tenants: Tenants,
    ) -> Result<Self, ServeError> {
        let snapshots = store.snapshots();
        let partition = replica.journal().name().partition;
        let splitter = snapshots.read(|txn| Splitter::recover(partition, tenants, txn)).flatten();
        let splitter = splitter.map_err(|error| ServeError::Halted(error.to_string()))?;

        Ok(Self { runner, replica, snapshots, splitter, request_at: Instant::now() })
    }

    /// Ends the last split, and requests the next one that the setting `partitions` needs.
    pub(crate) async fn continue_requests(&mut self) {
        let partitions = self.runner.process.settings.count(Key::Partitions);
        match self.splitter.next(&self.runner.partitions.layout(), partitions) {
            Some(SplitStep::End) => self.replica.end_split(),
            Some(SplitStep::Request(request)) if Instant::now() >= self.request_at => {
                self.request(&request).await
            }
            Some(SplitStep::Request(_)) | None => {}
        }
    }

    async fn request(&mut self, request: &Request) {
        let bytes_max = self.runner.process.settings.number(Key::JournalGib) << 30;
        if let Err(error) = self.replica.journal().request_split(request, Some(bytes_max)).await {
            tracing::error!(%error, partition = request.child, "the journal of a new partition cannot be created; will retry");
            self.request_at = Instant::now() + PAUSE_AFTER_ERROR;
        }
    }

    /// Whether the partition can be split now. Then its next drain ends with that split.
    pub(crate) async fn is_due(&self) -> bool {
        let is_followed = |child| self.replica.can_split() && self.runner.has_standby(child);
        let Some(child) = self.splitter.due(&self.runner.partitions.layout(), is_followed) else {
            return false;
        };

        let parent = self.replica.journal().name().partition;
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
