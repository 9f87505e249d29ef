//! The tenants of a node's partition. They come from the settings, or from a bucket that can change while the node runs.
//!
//! ```text
//! bucket ─► read every second ─► a tenant was added ─► drain the machine ─► recover it with the new tenant
//!                            └─► a tenant was removed: log an error, change nothing
//! ```
//!
//! A tenant cannot be removed from a partition, because the results of its messages are in the store of the partition. Only
//! its views can move, because the other partition builds them from the events.

use crate::partition::Reload;
use crate::settings::{PlacementFrom, Settings};
use cloudlysis_core::CollectTree;
use cloudlysis_core::erasure::ErasureId;
use cloudlysis_core::placement::{Placement, Tenants};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::placement::{Bucket, BucketError, tenants_with_events};
use cloudlysis_io_nats::task;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};

/// The interval at which the bucket is read. A new tenant waits this long, and for one drain.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The tenants of a partition.
#[derive(Clone, Debug)]
pub struct PartitionTenants {
    partition: u32,
    tenants: watch::Sender<Tenants>,
    /// For a projection node: the tenants whose views were moved, and are here or elsewhere. Both change with `tenants`.
    moved_here: watch::Sender<BTreeSet<TenantId>>,
    moved_away: watch::Sender<BTreeSet<TenantId>>,
    has_views: bool,
    /// The number of partitions with tenants.
    count: watch::Sender<u64>,
    /// No tenant of another partition has events.
    has_no_other_events: bool,
    /// The bucket with the placement, if the settings refer to it.
    bucket: Option<Bucket>,
}

impl PartitionTenants {
    /// All tenants, in partition 0.
    #[must_use]
    pub fn all() -> Self {
        Self::of(0, Tenants::All)
    }

    /// Tenants that do not change.
    #[must_use]
    pub fn of(partition: u32, tenants: Tenants) -> Self {
        Self {
            partition,
            tenants: watch::Sender::new(tenants),
            moved_here: watch::Sender::default(),
            moved_away: watch::Sender::default(),
            count: watch::Sender::new(1),
            has_views: false,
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
        let (placement, bucket) = match settings.placement() {
            PlacementFrom::All => (None, None),
            PlacementFrom::Hash(part) => return Ok(Self::of(partition, part.tenants())),
            PlacementFrom::Map(placement) => (Some(placement), None),
            PlacementFrom::Bucket => {
                let mut bucket = Bucket::new(broker.clone());
                (Some(wait_for_placement(&mut bucket).await?), Some(bucket))
            }
        };

        let has_views = settings.node().has_views();
        let (tenants, moved) =
            placement.as_ref().map(|placement| read(placement, partition, has_views)).unwrap_or_default();

        // A store that had all tenants can continue with fewer only if no other tenant has events.
        let narrows = if had_all && tenants != Tenants::All {
            let with_events: Tenants = tenants_with_events(broker).await?.into_iter().collect();
            with_events.lacking_in(&tenants).is_none()
        } else {
            false
        };
        tracing::info!(partition, %tenants, narrows, "placement loaded");

        let placed = Self { has_views, has_no_other_events: narrows, bucket, ..Self::all() };
        placed.set(tenants, moved);
        placed.set_count(placement.map_or(1, |placement| placement.partitions()));
        Ok(Self { partition, ..placed })
    }

    fn set(&self, tenants: Tenants, moved: BTreeSet<TenantId>) {
        let (here, away) = moved.into_iter().partition(|tenant| tenants.has(tenant));
        self.moved_here.send_replace(here);
        self.moved_away.send_replace(away);
        self.tenants.send_replace(tenants);
    }

    /// The number of partitions, and later changes.
    #[must_use]
    pub fn count(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    pub fn set_count(&self, partitions: usize) {
        let new = partitions.max(1) as u64;
        self.count.send_if_modified(|count| std::mem::replace(count, new) != new);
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

    #[must_use]
    pub fn moved_here(&self) -> BTreeSet<TenantId> {
        self.moved_here.borrow().clone()
    }

    #[must_use]
    pub fn moved_away(&self) -> watch::Receiver<BTreeSet<TenantId>> {
        self.moved_away.subscribe()
    }

    /// Starts a task that adds every tenant that the bucket places in this partition. `within` is the deadline for work in
    /// flight when the machine is drained.
    pub fn follow(&self, reloads: mpsc::Sender<Reload>, within: Duration) {
        if let Some(bucket) = self.bucket.clone() {
            let task = PlacementTask { placed: self.clone(), bucket, reloads, within, refused: None };
            task::spawn(task.run());
        }
    }
}

/// The tenants of a node, and all tenants whose views were moved if it has views.
fn read(placement: &Placement, partition: u32, has_views: bool) -> (Tenants, BTreeSet<TenantId>) {
    if has_views {
        (placement.views_in(partition), placement.moved().cloned().collect_tree())
    } else {
        (placement.tenants_of(partition), BTreeSet::new())
    }
}

/// Reads the bucket, as soon as the broker answers.
async fn wait_for_placement(bucket: &mut Bucket) -> Result<Placement, BucketError> {
    loop {
        match bucket.read().await {
            Ok(placement) => return Ok(placement),
            // No tenant is placed yet.
            Err(BucketError::Missing) => return Ok(Placement::default()),
            Err(BucketError::NoResponse) => tracing::info!("waiting for the broker"),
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
                Ok(placement) => self.apply(&placement).await,
                Err(BucketError::Missing | BucketError::NoResponse) => {}
                Err(error) => tracing::error!(%error, "cannot read the placement; it stays unchanged"),
            }
        }
    }

    /// Reloads the machine if its tenants change. If it would lose one that has not moved, only an error is logged.
    async fn apply(&mut self, placement: &Placement) {
        self.placed.set_count(placement.partitions());

        let (wanted, moved) = read(placement, self.placed.partition, self.placed.has_views);
        let current = self.placed.tenants.borrow().clone();
        if current == wanted {
            self.refused = None;
            return;
        }

        let must_stay = current.without(&moved.iter().map(ErasureId::of).collect());
        if let Some(taken) = must_stay.lacking_in(&wanted) {
            // The same refused placement is logged only once.
            if self.refused.as_ref() != Some(&wanted) {
                tracing::error!(%taken, "tenants cannot be removed from a partition: place them here again");
                self.refused = Some(wanted);
            }
            return;
        }

        let (done, done_receiver) = oneshot::channel();
        let placed = self.placed.clone();
        let new_tenants = wanted.clone();
        let swap = Box::new(move || placed.set(new_tenants, moved));
        let reload = Reload { deadline: Instant::now() + self.within, swap, done };
        // An error means that another reload is in progress or that the node drains. The next read tries again.
        if self.reloads.send(reload).await.is_ok() && done_receiver.await.is_ok() {
            tracing::info!(tenants = %wanted, "placement changed");
        }
    }
}
