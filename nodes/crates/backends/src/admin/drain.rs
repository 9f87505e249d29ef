//! Drain on request: the process takes in no new work, finishes requests in flight, and reports what remains.
//!
//! The process does not end. Its probes answer, and `/ready` says `draining`. SIGTERM ends it, at once if the drain is over.
//! A second request changes nothing: the first deadline counts, and all callers get the same report.

use super::fields;
use cloudlysis_core::drain::Report;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::partition::Stop;
use cloudlysis_process::shutdown;
use cloudlysis_process::status::Status;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The longest deadline that a caller can set.
const DEADLINE_MS_MAX: u64 = 3_600_000;
/// How long to wait for the report after the deadline. A machine always ends its drain by the deadline, so a later report
/// means that its shell does not work.
const SLACK: Duration = Duration::from_secs(5);

/// A partition that can be drained.
#[derive(Clone, Debug)]
pub struct Drainable {
    /// The name of the node.
    pub name: &'static str,
    /// Stops the partition.
    pub stop: Stop,
    /// Contains the report of the drain.
    pub status: watch::Receiver<Status>,
}

impl Drainable {
    /// Drains the partition. `None` if it does not report in time, or has halted.
    pub async fn drain(&self, deadline: Instant) -> Option<Report> {
        // If a drain was requested before, its deadline counts.
        let remaining = self.stop.request(deadline).saturating_duration_since(Instant::now());
        shutdown::drained(self.status.clone(), remaining + SLACK).await
    }
}

/// The partitions of a process, and how to drain them.
#[derive(Clone, Debug)]
pub struct Process {
    /// In the order in which they are drained: the first ones need the last ones.
    pub partitions: Arc<[Drainable]>,
    /// The default deadline.
    pub deadline: Duration,
}

/// The work that remains after a drain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remaining {
    /// Whether nothing was in flight.
    pub clean: bool,
    /// Requests without a response.
    pub in_flight: usize,
    /// Durable entries that are delivered after the next start.
    pub waiting: u64,
}

/// The result of the drain of a process.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DrainReport {
    /// The sum of all partitions.
    #[serde(flatten)]
    pub all: Remaining,
    /// By name of the node.
    pub nodes: BTreeMap<Cow<'static, str>, Remaining>,
}

impl Process {
    /// Drains all partitions.
    ///
    /// # Errors
    /// When the deadline is too long, or a partition does not report.
    pub async fn drain(&self, deadline_ms: Option<u64>) -> Result<DrainReport, AdminError> {
        let within = fields::deadline(deadline_ms, self.deadline, DEADLINE_MS_MAX)?;
        let partitions = Arc::clone(&self.partitions);
        let deadline = Instant::now() + within;
        tracing::info!(deadline_ms = within.as_millis(), "draining: requested by an operator");

        // A task of its own: all partitions are drained, even if the caller disconnects.
        let drained = task::spawn(async move { drain_all(&partitions, deadline).await });
        drained.await.unwrap_or_else(|_| Err("the process".to_owned())).map_err(|name| {
            let detail = format!("{name} did not report the end of its drain; see its log");
            AdminError::new(Kind::Failed, "drain_without_report", detail)
        })
    }
}

/// Drains the partitions one after the other. The error is the name of the partition that does not report.
async fn drain_all(partitions: &[Drainable], deadline: Instant) -> Result<DrainReport, String> {
    let mut nodes = BTreeMap::new();
    let mut all = Remaining { clean: true, in_flight: 0, waiting: 0 };
    for partition in partitions {
        let Some(report) = partition.drain(deadline).await else { return Err(partition.name.to_owned()) };
        let Report { clean, left } = report;
        all.clean &= clean;
        all.in_flight += left.in_flight;
        all.waiting += left.waiting;
        let remaining = Remaining { clean, in_flight: left.in_flight, waiting: left.waiting };
        nodes.insert(partition.name.into(), remaining);
    }
    Ok(DrainReport { all, nodes })
}
