//! Tenant erasure on a node: it reads the bucket `TENANT_ERASURE` before it starts and then every second, and removes
//! the rows of erased tenants from its store.
//!
//! ```text
//! new record in the bucket ─► drain the machine ─► recover it without the tenant ─► rows removed ─► report to the bucket
//! ```
//!
//! An erasure is never undone: the node also knows the erasures that its own store has finished, even if the bucket is lost.

use crate::partition::Reload;
use cloudlysis_core::erasure::sweep::{Finished, count};
use cloudlysis_core::erasure::{Erased, ErasureId};
use cloudlysis_core::journal::position::Position;
use cloudlysis_core::{Halt, InjectedFaults, ReadTxn};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::{Bucket, ErasureError, ErasureRequests, Report};
use cloudlysis_io_nats::store::{HeedStore, Snapshots};
use cloudlysis_io_nats::task;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};

/// The interval at which the bucket is read.
const READ_EVERY: Duration = Duration::from_secs(1);
/// After this number of attempts a node starts without the bucket. Each attempt can take seconds.
const ATTEMPTS_MAX: usize = 6;

/// Reads the erased tenants. A node does this before it serves any request.
pub async fn find(broker: &JetStreamClient) -> Erased {
    let mut bucket = Bucket::new(broker.clone());
    for _ in 0..ATTEMPTS_MAX {
        match bucket.read().await {
            Ok(ErasureRequests { erased, .. }) => return erased,
            Err(ErasureError::NoResponse) => tracing::info!("waiting for the broker"),
            Err(error) => {
                tracing::error!(%error, "cannot read which tenants are erased; starting without this information");
                return Erased::default();
            }
        }
        tokio::time::sleep(READ_EVERY).await;
    }
    tracing::error!(
        "cannot read which tenants are erased; starting without this information: check that the node may read the stream \
         KV_TENANT_ERASURE"
    );
    Erased::default()
}

/// Reads the erased tenants every second, until the receiver is dropped. The value is `None` until the first response.
///
/// With it, a takeover need not wait for the bucket, which may have lost its leader together with the owner.
#[must_use]
pub fn follow_bucket(broker: &JetStreamClient) -> watch::Receiver<Option<Erased>> {
    let mut bucket = Bucket::new(broker.clone());
    let (sender, receiver) = watch::channel(None);

    task::spawn(async move {
        while !sender.is_closed() {
            if let Ok(ErasureRequests { erased, .. }) = bucket.poll().await {
                sender.send_replace(Some(erased));
            }
            task::tick(READ_EVERY).await;
        }
    });
    receiver
}

/// The erasures that a node knows.
#[derive(Clone, Debug)]
pub struct Erasures {
    erased: watch::Sender<Erased>,
    /// The id of the node's data directory, under which the bucket stores its reports.
    store_id: String,
    snapshots: Snapshots,
}

/// The node that applies new erasures.
#[derive(Clone, Debug)]
pub struct ErasureParts {
    pub node: &'static str,
    pub partition: Option<u32>,
    pub broker: JetStreamClient,
    /// Requests to drain the machine and to recover it without a tenant.
    pub reloads: mpsc::Sender<Reload>,
    /// The deadline for work in flight when the machine is drained.
    pub within: Duration,
    /// If the node copies its rows to another place: the erasures that have reached it. Only these are reported as finished.
    pub erased_in_copies: Option<watch::Receiver<Erased>>,
}

impl Erasures {
    /// Combines the erasures in the bucket with those that the store has finished.
    #[must_use]
    pub fn of(store: &HeedStore, in_bucket: &Erased) -> Self {
        let snapshots = store.snapshots();
        // If the store cannot be read, its partition halts and reports the error.
        let finished = snapshots.read(|txn| Finished::all(txn)).ok().and_then(Result::ok).unwrap_or_default();
        let erased = watch::Sender::new(in_bucket.and(&finished));
        Self { erased, store_id: store.store_id().to_owned(), snapshots }
    }

    /// The erased tenants, and later changes.
    #[must_use]
    pub fn erased(&self) -> watch::Receiver<Erased> {
        self.erased.subscribe()
    }

    /// Starts a task that reads the bucket, removes newly erased tenants from the node, and reports the progress.
    pub fn follow(&self, follower: ErasureParts) {
        let bucket = Bucket::new(follower.broker.clone());
        let task = ErasureTask {
            erasures: self.clone(),
            follower,
            bucket,
            reported_as_removed: BTreeSet::new(),
            failures: Failures::default(),
        };
        task::spawn(task.run());
    }
}

/// The record of an erasure, when neither the store nor a journal in a stream has rows of the tenant.
fn finished_everywhere(erasure: &ErasureId, txn: &dyn ReadTxn) -> Result<Option<Finished>, Halt> {
    let is_in_journal =
        Position::read(txn)?.is_some_and(|position| position.has_erased_tenant(InjectedFaults::NONE));
    if is_in_journal { Ok(None) } else { Finished::read(erasure, txn) }
}

struct ErasureTask {
    erasures: Erasures,
    follower: ErasureParts,
    bucket: Bucket,
    /// Erasures for which the bucket contains the final report of this node.
    reported_as_removed: BTreeSet<ErasureId>,
    failures: Failures,
}

/// Decides which errors are logged: the first one since the last success. A missing answer is not logged, and does not count.
#[derive(Debug, Default)]
pub struct Failures {
    is_logged: bool,
}

impl Failures {
    pub fn error_to_log(&mut self, result: Result<(), ErasureError>) -> Option<ErasureError> {
        match result {
            Ok(()) => {
                self.is_logged = false;
                None
            }
            Err(ErasureError::NoResponse) => None,
            Err(_) if self.is_logged => None,
            Err(error) => {
                self.is_logged = true;
                Some(error)
            }
        }
    }
}

impl ErasureTask {
    /// Updates every second until the partition ends.
    async fn run(mut self) {
        loop {
            let result = self.update().await;
            if let Some(error) = self.failures.error_to_log(result) {
                tracing::error!(node = self.follower.node, %error, "cannot process erasures; will retry");
            }

            tokio::select! {
                () = self.follower.reloads.closed() => return,
                () = task::tick(READ_EVERY) => {}
            }
        }
    }

    /// Reads the bucket once: counts rows for dry runs, removes newly erased tenants, and reports the progress.
    async fn update(&mut self) -> Result<(), ErasureError> {
        let ErasureRequests { erased, counts } = self.bucket.poll().await?;
        for erasure in counts {
            let only_this: Erased = [erasure.clone()].into_iter().collect();
            // If the node cannot count, it does not report. For the command this is the same as a node that is not running.
            let Some(counted) = self.with_store(move |txn| count(&only_this, txn)).await else { continue };
            let report = Report { counted: Some(counted), ..self.empty_report() };
            self.bucket.report(&erasure, &self.erasures.store_id, &report).await?;
        }

        self.remove_tenants(&erased).await;
        for erasure in erased.iter() {
            if !self.reported_as_removed.contains(erasure) {
                self.report_removal(erasure).await?;
            }
        }
        Ok(())
    }

    /// Tells the bucket that this node knows the erasure, and later that it has removed the rows.
    async fn report_removal(&mut self, erasure: &ErasureId) -> Result<(), ErasureError> {
        let id = erasure.clone();
        let finished = self.with_store(move |txn| finished_everywhere(&id, txn)).await.flatten();
        let copies = self.follower.erased_in_copies.as_ref();
        let has_no_copy = copies.is_none_or(|erased| erased.borrow().iter().any(|known| known == erasure));
        let removed = finished.filter(|_| has_no_copy).map(|finished| finished.removed);
        let is_finished = removed.is_some();

        let earlier_report = self.bucket.reported(erasure, &self.erasures.store_id).await?;
        // The bucket is written only if it has no report of this store yet, or if that report lacks the removal.
        let has_news = earlier_report.is_none_or(|earlier| earlier.removed.is_none() && is_finished);
        if has_news {
            let report = Report { removed, ..self.empty_report() };
            self.bucket.report(erasure, &self.erasures.store_id, &report).await?;
        }
        if is_finished {
            self.reported_as_removed.insert(erasure.clone());
        }
        Ok(())
    }

    const fn node(&self) -> &'static str {
        self.follower.node
    }

    fn empty_report(&self) -> Report {
        Report {
            node: self.node().to_owned(),
            partition: self.follower.partition,
            removed: None,
            counted: None,
        }
    }

    /// Reads the store on a thread for blocking work. `None` after any error.
    async fn with_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn ReadTxn) -> Result<T, Halt> + Send + 'static,
    ) -> Option<T> {
        let snapshots = self.erasures.snapshots.clone();
        let snapshot_result = task::blocking(move || snapshots.read(read)).await.ok()?;
        let read_result = snapshot_result.ok()?;
        read_result.ok()
    }

    /// Reloads the machine without the newly erased tenants, if there are any.
    async fn remove_tenants(&self, in_bucket: &Erased) {
        let known = self.erasures.erased.borrow().clone();
        let all = known.and(in_bucket);
        if all == known {
            return;
        }

        tracing::info!(node = self.node(), "a tenant was erased: removing its rows");
        let (done, done_receiver) = oneshot::channel();
        let erased = self.erasures.erased.clone();
        let swap = Box::new(move || drop(erased.send_replace(all)));
        let reload = Reload { deadline: Instant::now() + self.follower.within, swap, done };
        // An error means that another reload is in progress or that the node drains. The next update tries again.
        if self.follower.reloads.send(reload).await.is_ok() && done_receiver.await.is_err() {
            tracing::info!(node = self.node(), "the erasure waits for another reload to finish");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_error_is_logged_also_after_a_missing_answer() {
        let mut failures = Failures::default();
        let mut is_logged = |result| failures.error_to_log(result).is_some();

        assert!(!is_logged(Err(ErasureError::NoResponse)));
        assert!(is_logged(Err(ErasureError::Full)));
        assert!(!is_logged(Err(ErasureError::NoResponse)));
        assert!(!is_logged(Err(ErasureError::Full)));
        assert!(!is_logged(Ok(())));
        assert!(is_logged(Err(ErasureError::Full)));
    }
}
