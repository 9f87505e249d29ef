//! Tells the aggregate nodes which erasures of aggregates the views of this store have finished.
//!
//! An erasure gets its record after every view has read it. So the node notes the last record and the position of its views, and
//! waits until no version includes an erasure up to that position. Later erasures do not prolong that wait.

use super::{Shared, stored_versions};
use cloudlysis_core::projection::keys::ViewMeta;
use cloudlysis_core::projection::{ViewState, stored_names};
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_io_nats::erasure::views::ViewReport;
use cloudlysis_io_nats::task;
use cloudlysis_process::erasure::Failures;
use std::sync::Weak;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(1);
/// The same while the views have not finished.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The record of an erasure, and a sequence that the stream had reached after it.
#[derive(Clone, Copy, Debug)]
struct Goal {
    revision: u64,
    seq: u64,
}

#[derive(Debug)]
pub struct Reporter {
    shared: Weak<Shared>,
    erasures: AggregateErasures,
    /// The next report, without its revision and its time.
    own: ViewReport,
    goal: Option<Goal>,
    /// The revision of the bucket at which nothing was left to report.
    idle_at: Option<u64>,
}

impl Reporter {
    /// `process` is the store with which the process is a member.
    #[must_use]
    pub fn new(
        shared: Weak<Shared>,
        broker: JetStreamClient,
        store: String,
        process: Option<String>,
    ) -> Self {
        let own = ViewReport { store, process, ..ViewReport::default() };
        Self { shared, erasures: AggregateErasures::new(broker), own, goal: None, idle_at: None }
    }

    /// Runs until the node has stopped.
    pub async fn run(mut self) {
        let mut failures = Failures::default();
        while self.shared.strong_count() > 0 {
            if let Some(error) = failures.error_to_log(self.update().await) {
                tracing::error!(%error, "cannot report the erasures that the views have finished; will retry");
            }
            task::tick(if self.goal.is_some() { LOOK_EVERY } else { READ_EVERY }).await;
        }
    }

    async fn update(&mut self) -> Result<(), ErasureError> {
        if self.goal.is_none() {
            self.goal = self.next_goal().await?;
        }

        if let Some(Goal { revision, seq }) = self.goal
            && self.has_finished(seq).await
        {
            self.report(revision).await?;
            self.goal = None;
        }
        Ok(())
    }

    async fn next_goal(&mut self) -> Result<Option<Goal>, ErasureError> {
        let of_bucket = self.erasures.poll_revision().await?;
        if of_bucket.is_none() || of_bucket == self.idle_at {
            return Ok(None);
        }

        let revision = self.erasures.last_record().await?;
        let reported = self.erasures.view_report(&self.own.store).await?;
        let is_up_to_date =
            |report: &ViewReport| report.revision == revision && report.process == self.own.process;
        // A mirror has a copy of the bucket, and `stream mirror` reports for it.
        let events = self.erasures.events().await?;
        if reported.as_ref().is_some_and(is_up_to_date) || events.config.mirror.is_some() {
            self.idle_at = of_bucket;
            return Ok(None);
        }

        let seq = events.state.last_seq;
        // The first report names the process, so it must not wait for a long build.
        if reported.is_none() && !self.has_finished(seq).await {
            self.report(0).await?;
        }
        Ok(Some(Goal { revision, seq }))
    }

    async fn report(&self, revision: u64) -> Result<(), ErasureError> {
        let Some(at) = self.shared.upgrade().map(|shared| shared.now()) else { return Ok(()) };
        self.erasures.report_views(&ViewReport { revision, at, ..self.own.clone() }).await
    }

    async fn has_finished(&self, seq: u64) -> bool {
        let Some(shared) = self.shared.upgrade() else { return false };
        let result =
            task::blocking(move || shared.snapshots.read(|txn| has_finished(&shared, txn, seq))).await;
        matches!(result, Ok(Ok(Ok(true))))
    }
}

/// Whether the store has no rows that include an erasure up to this sequence.
fn has_finished(shared: &Shared, txn: &dyn ReadTxn, seq: u64) -> Result<bool, Halt> {
    for name in stored_names(txn, ViewMeta::State)? {
        if ViewState::read(txn, &name)? == Some(ViewState::Clearing) {
            return Ok(false);
        }
    }

    for (_, version) in stored_versions(txn)? {
        // A build has begun after the deletion, or else the deletion has waited for it.
        let is_complete = matches!(ViewState::read(txn, &version.name)?, Some(ViewState::Complete { .. }));
        // Only its binding tells a version that an erasure has passed it.
        let may_be_retired = is_complete && !shared.status(&version.name).is_bound;

        let has_deferred = version.first_deferred(txn)?.is_some_and(|first| first <= seq);
        if may_be_retired || has_deferred || version.awaits_replacement(txn, seq)? {
            return Ok(false);
        }
    }
    Ok(true)
}
