//! The tenants of a node's partition. They come from the settings, or from a bucket that can change while the node runs.
//!
//! ```text
//! bucket ─► read every second ─► a tenant was added ─► drain the machine ─► recover it with the new tenant
//!                            └─► a tenant was removed: log an error, change nothing
//! ```
//!
//! A tenant cannot be removed from a partition, because the results of its messages are in the store of the partition.

use crate::partition::Reload;
use crate::settings::{PlacementFrom, Settings};
use cloudlysis_core::placement::Tenants;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::placement::{Bucket, BucketError, tenants_with_events};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};

/// The interval at which the bucket is read. A new tenant waits this long, and for one drain.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The tenants of a partition.
#[derive(Clone, Debug)]
pub struct PartitionTenants {
    partition: u32,
    tenants: watch::Sender<Tenants>,
    /// No tenant of another partition has events.
    has_no_other_events: bool,
    /// The bucket with the placement, if the settings refer to it.
    bucket: Option<Bucket>,
}

impl PartitionTenants {
    /// All tenants, in partition 0.
    #[must_use]
    pub fn all() -> Self {
        Self {
            partition: 0,
            tenants: watch::Sender::new(Tenants::All),
            has_no_other_events: false,
            bucket: None,
        }
    }

    /// Finds the tenants as configured in the settings. If they refer to the bucket, it waits until the bucket can be read.
    /// `had_all`: the store may have had all tenants before.
    ///
    /// # Errors
    /// If the broker refuses a request for the bucket, or for the tenants with events.
    pub async fn find(
        settings: &Settings,
        broker: &JetStreamClient,
        had_all: bool,
    ) -> Result<Self, BucketError> {
        let partition = settings.partition();
        let (tenants, bucket) = match settings.placement() {
            PlacementFrom::All => (Tenants::All, None),
            PlacementFrom::Map(placement) => (placement.tenants_of(partition), None),
            PlacementFrom::Bucket => {
                let mut bucket = Bucket::new(broker.clone());
                (wait_for_tenants(&mut bucket, partition).await?, Some(bucket))
            }
        };

        // A store that had all tenants can continue with fewer only if no other tenant has events.
        let narrows = if had_all && tenants != Tenants::All {
            let with_events: Tenants = tenants_with_events(broker).await?.into_iter().collect();
            with_events.lacking_in(&tenants).is_none()
        } else {
            false
        };
        tracing::info!(partition, %tenants, narrows, "placement loaded");
        Ok(Self { partition, tenants: watch::Sender::new(tenants), has_no_other_events: narrows, bucket })
    }

    #[must_use]
    pub const fn partition(&self) -> u32 {
        self.partition
    }

    /// Whether a store that had all tenants can continue with only these, because no other tenant has events.
    #[must_use]
    pub const fn narrows(&self) -> bool {
        self.has_no_other_events
    }

    /// The tenants of the partition, and later changes.
    #[must_use]
    pub fn tenants(&self) -> watch::Receiver<Tenants> {
        self.tenants.subscribe()
    }

    /// Starts a task that adds every tenant that the bucket places in this partition. `within` is the deadline for work in
    /// flight when the machine is drained.
    pub fn follow(&self, reloads: mpsc::Sender<Reload>, within: Duration) {
        if let Some(bucket) = self.bucket.clone() {
            let task = PlacementTask { placed: self.clone(), bucket, reloads, within, refused: None };
            tokio::spawn(task.run());
        }
    }
}

/// Reads the tenants of a partition from the bucket, as soon as the broker answers.
async fn wait_for_tenants(bucket: &mut Bucket, partition: u32) -> Result<Tenants, BucketError> {
    loop {
        match bucket.read().await {
            Ok(placement) => return Ok(placement.tenants_of(partition)),
            // No tenant is placed yet.
            Err(BucketError::Missing) => return Ok(Tenants::from_iter([])),
            Err(BucketError::NoAnswer) => tracing::info!("waiting for the broker"),
            Err(error) => return Err(error),
        }
        tokio::time::sleep(READ_EVERY).await;
    }
}

struct PlacementTask {
    placed: PartitionTenants,
    bucket: Bucket,
    reloads: mpsc::Sender<Reload>,
    within: Duration,
    /// The last placement that was refused because a tenant was missing, so that it is logged only once.
    refused: Option<Tenants>,
}

impl PlacementTask {
    /// Reads the bucket every second and applies its tenants, until the partition ends.
    async fn run(mut self) {
        loop {
            tokio::select! {
                () = self.reloads.closed() => return,
                () = tokio::time::sleep(READ_EVERY) => {}
            }

            match self.bucket.read().await {
                Ok(placement) => self.apply(placement.tenants_of(self.placed.partition)).await,
                Err(BucketError::Missing | BucketError::NoAnswer) => {}
                Err(error) => tracing::error!(%error, "cannot read the placement; it stays unchanged"),
            }
        }
    }

    /// Reloads the machine if `wanted` adds tenants. If it lacks a current one, only an error is logged.
    async fn apply(&mut self, wanted: Tenants) {
        let current = self.placed.tenants.borrow().clone();
        if current == wanted {
            self.refused = None;
            return;
        }
        if let Some(taken) = current.lacking_in(&wanted) {
            // The same refused placement is logged only once.
            if self.refused.as_ref() != Some(&wanted) {
                tracing::error!(%taken, "tenants cannot be removed from a partition: place them here again");
                self.refused = Some(wanted);
            }
            return;
        }

        let (done, done_receiver) = oneshot::channel();
        let tenants = self.placed.tenants.clone();
        let new_tenants = wanted.clone();
        let swap = Box::new(move || drop(tenants.send_replace(new_tenants)));
        let reload = Reload { deadline: Instant::now() + self.within, swap, done };
        // An error means that another reload is in progress or that the node drains. The next read tries again.
        if self.reloads.send(reload).await.is_ok() && done_receiver.await.is_ok() {
            tracing::info!(tenants = %wanted, "placement changed");
        }
    }
}
