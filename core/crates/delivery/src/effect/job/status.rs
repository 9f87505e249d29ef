//! For operators: what an open job waits for. No decision reads this.

use crate::effect::LedgerRow;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum JobStatus {
    /// No worker has taken it yet.
    Queued,
    Leased {
        worker: String,
        cancelled: bool,
    },
    /// It waits for its next attempt.
    Backoff,
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queued => f.write_str("it waits for a worker"),
            Self::Leased { worker, cancelled: false } => write!(f, "worker `{worker}` has it"),
            Self::Leased { worker, cancelled: true } => {
                write!(f, "it is cancelled, and worker `{worker}` still has it")
            }
            Self::Backoff => f.write_str("it waits for its next attempt"),
        }
    }
}

impl LedgerRow {
    /// `None` unless it is an open job.
    #[must_use]
    pub fn job_status(&self) -> Option<JobStatus> {
        let is_queued = self.job?.queued_at.is_some();
        Some(match self.current_lease() {
            Some(lease) => JobStatus::Leased {
                worker: lease.worker.clone(),
                cancelled: self.call.as_ref().is_some_and(|call| call.is_cancelled),
            },
            None if is_queued => JobStatus::Queued,
            None => JobStatus::Backoff,
        })
    }
}
