//! For operators: what an open job waits for. No decision reads this.

use super::index::Line;
use crate::effect::{Effects, LedgerRow};
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum JobStatus {
    /// Other jobs of its key have all slots.
    WaitingForSlot,
    /// No worker has taken it yet. The rate of its effect may delay that.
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
            Self::WaitingForSlot => f.write_str("it waits for a slot"),
            Self::Queued => f.write_str("it is queued for a worker"),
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
        self.job?;
        Some(match (self.current_lease(), self.line()) {
            (Some(lease), _) => JobStatus::Leased {
                worker: lease.worker.clone(),
                cancelled: self.call.as_ref().is_some_and(|call| call.is_cancelled),
            },
            (None, Some(Line::Slots)) => JobStatus::WaitingForSlot,
            (None, Some(Line::Workers)) => JobStatus::Queued,
            (None, None) => JobStatus::Backoff,
        })
    }
}

/// How many jobs of one effect wait, by what they wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WaitingJobs {
    pub for_slot: u64,
    pub for_rate: u64,
    pub for_worker: u64,
}

impl Effects {
    /// The waiting jobs of each effect with `worker`.
    pub fn waiting_jobs(&self) -> impl Iterator<Item = (&Name, WaitingJobs)> {
        let jobs = self.config.definitions.iter().filter(|(_, definition)| definition.worker().is_some());
        jobs.map(|(effect, _)| {
            let queued = self.jobs.length(effect, Line::Workers);
            let for_rate = if self.jobs.rates.is_closed(effect) { queued } else { 0 };
            let for_slot = self.jobs.length(effect, Line::Slots);
            (effect, WaitingJobs { for_slot, for_rate, for_worker: queued - for_rate })
        })
    }
}
