//! Tells the aggregate nodes which erasures of aggregates a table has applied.
//!
//! An erasure gets its record after every view has read it. So the sink waits until its view has applied what it had read by then,
//! and then until the table has those changes.

use crate::health::Health;
use crate::snapshot::Source;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_io_nats::erasure::records::{Copy, CopyKind};
use cloudlysis_process::erasure::Failures;
use std::sync::Arc;
use std::time::{Duration, Instant};

const READ_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct Reporter {
    pub(crate) erasures: AggregateErasures,
    pub(crate) health: Arc<Health>,
    pub(crate) source: Source,
    pub(crate) view: Name,
    /// The name of the table in reports.
    pub(crate) name: String,
    /// The names of all tables of this sink.
    pub(crate) all_names: Vec<String>,
    /// The id of the data directory.
    pub(crate) node: String,
}

impl Reporter {
    pub(crate) async fn run(self) {
        if let Err(error) = self.erasures.create_bucket().await {
            tracing::warn!(%error, "cannot create the bucket TENANT_ERASURE: the first erasure names this table only if the sink runs");
        }

        let mut failures = Failures::default();
        let mut reported = None;
        loop {
            if let Some(error) = failures.error_to_log(self.report_next(&mut reported).await) {
                tracing::error!(%error, "cannot report the erasures that a table has applied; will retry");
            }
            tokio::time::sleep(READ_EVERY).await;
        }
    }

    /// Waits until the table has applied the last record, and reports that. `reported` is the revision that the bucket has.
    async fn report_next(&self, reported: &mut Option<u64>) -> Result<(), ErasureError> {
        if self.health.is_standby(&self.view) || self.erasures.revision().await?.is_none() {
            *reported = None;
            return Ok(());
        }
        if reported.is_none() {
            *reported = Some(self.register().await?);
        }

        let revision = self.erasures.last_record().await?;
        if *reported != Some(revision) && self.wait_for_table().await {
            self.report(revision).await?;
            *reported = Some(revision);
        }
        Ok(())
    }

    /// Waits until the table has applied the erasures that the view has read so far. Returns `false` if no version of it serves.
    async fn wait_for_table(&self) -> bool {
        let Some(read_up_to) = self.source.checkpoint(&self.view).await else { return false };
        while !self.source.has_applied_erasures(&self.view, read_up_to).await {
            tokio::time::sleep(READ_EVERY).await;
        }

        let applied_at = Instant::now();
        while !self.health.has_changes_up_to(&self.view, applied_at) {
            tokio::time::sleep(READ_EVERY).await;
        }
        true
    }

    /// Makes erasures wait for this sink, also while its database is away. Returns the revision that the table has reached.
    async fn register(&self) -> Result<u64, ErasureError> {
        let copies = self.erasures.copies().await?;
        for (_, copy) in &copies {
            // Erasures must not wait for a table that this sink no longer writes.
            if copy.node.as_ref() == Some(&self.node) && !self.all_names.contains(&copy.name) {
                self.erasures.report_copy(&Copy { node: None, ..copy.clone() }).await?;
            }
        }

        let known = copies.into_iter().find(|(_, copy)| copy.name == self.name);
        let revision = known.as_ref().map_or(0, |(_, copy)| copy.revision);
        if known.is_none_or(|(_, copy)| copy.node.as_ref() != Some(&self.node)) {
            self.report(revision).await?;
        }
        Ok(revision)
    }

    async fn report(&self, revision: u64) -> Result<(), ErasureError> {
        let at = Clock::default().now().wall;
        let copy = Copy {
            kind: CopyKind::Table,
            name: self.name.clone(),
            revision,
            at,
            node: Some(self.node.clone()),
        };
        self.erasures.report_copy(&copy).await
    }
}
