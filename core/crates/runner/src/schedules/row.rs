//! The stored state of a schedule for one tenant.

use super::keys;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{Now, Wall};
use serde::{Deserialize, Serialize};

/// The largest number of operator requests that a row remembers.
pub const ASKED_MAX: usize = 8;
/// The longest stored error, in bytes.
const ERROR_BYTES_MAX: usize = 500;

/// A schedule and a tenant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RowKey {
    pub schedule: Name,
    pub tenant: TenantId,
}

impl RowKey {
    #[must_use]
    pub fn new(schedule: &Name, tenant: &TenantId) -> Self {
        Self { schedule: schedule.clone(), tenant: tenant.clone() }
    }

    /// Decodes the key of a row.
    #[must_use]
    pub fn parse(key: &[u8]) -> Option<Self> {
        let (schedule, tenant) = keys::parse_recurring(key)?;
        Some(Self { schedule, tenant })
    }

    /// The encoded key of the row.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        keys::recurring(&self.schedule, &self.tenant)
    }
}

/// The progress of a schedule, for one tenant.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Row {
    /// The hash of the due times. If it changes, the schedule continues with the new times.
    pub times: String,
    /// The first occurrence that has neither fired nor been skipped; `None` if none is due for years.
    pub next: Option<Wall>,
    /// The last occurrence that fired by the calendar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired: Option<Fired>,
    /// What the last occurrence has started, until its end is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running: Option<Running>,
    /// The last occurrence has not reached its saga instance yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deferred: bool,
    /// An occurrence that waits for the end of the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued: Option<Wall>,
    /// While it catches up: the occurrences up to this time were due when the first of them fired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_until: Option<Wall>,
    /// Set while an operator has paused the schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Paused>,
    /// The last [`ASKED_MAX`] operator requests for occurrences, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub asked: Vec<OperatorRequest>,
    /// The current backfill, until its last occurrence has fired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<Backfill>,
    pub counts: Counts,
    /// The last error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fired {
    pub due: Wall,
    /// When it fired.
    pub at: Wall,
}

/// A pause by an operator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Paused {
    pub since: Wall,
    pub reason: String,
}

/// An operator request for occurrences.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperatorRequest {
    /// Identifies the request: a second request with the same key has no effect.
    pub key: CommandId,
    /// The time of the request.
    pub at: Wall,
    pub reason: String,
    #[serde(flatten)]
    pub what: Request,
}

impl OperatorRequest {
    pub(super) fn new(now: Now, key: &CommandId, reason: &Reason, what: Request) -> Self {
        Self { key: key.clone(), at: now.wall, reason: reason.as_str().to_owned(), what }
    }
}

/// The kind of an operator request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Request {
    /// One occurrence, at once.
    Trigger,
    /// The occurrences of a past time range.
    Backfill {
        from: Wall,
        /// Included in the range.
        to: Wall,
    },
}

impl Request {
    /// The name in commands and messages.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Trigger => "trigger",
            Self::Backfill { .. } => "backfill",
        }
    }
}

/// The progress of a backfill.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backfill {
    /// The key of the request.
    pub key: CommandId,
    pub from: Wall,
    /// The next occurrence to fire.
    pub next: Wall,
    /// Included in the range.
    pub to: Wall,
}

/// What an occurrence has started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Running {
    Instance {
        saga: Name,
        correlation: EntityId,
    },
    /// A command or an effect.
    Work {
        /// The id of the occurrence.
        id: CommandId,
    },
}

/// The number of occurrences by result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Fired by the calendar.
    pub fired: u64,
    /// Too old to catch up with, or too many. A lower bound if very many were missed.
    pub missed: u64,
    /// Skipped because the previous occurrence was still running.
    pub skipped: u64,
    /// The templates could not be evaluated, or the command or effect failed.
    pub failed: u64,
    /// Triggered by an operator.
    #[serde(default)]
    pub triggered: u64,
    /// Fired by a backfill.
    #[serde(default)]
    pub backfilled: u64,
    /// Dropped when a backfill was stopped.
    #[serde(default)]
    pub dropped: u64,
}

impl Row {
    pub(super) fn new(times: &str, next: Option<Wall>) -> Self {
        Self { times: times.to_owned(), next, ..Self::default() }
    }

    /// Its row in a store that is restored from a backup. Occurrences may have fired since, so the schedule continues as if
    /// its times had changed.
    pub(crate) fn restored(mut self) -> Vec<u8> {
        self.times.clear();
        if self.backfill.take().is_some() {
            self.error = Some("a backfill was stopped because the runner was restored from a backup".into());
        }
        self.encode()
    }

    /// Whether the same request was made before, if the row still remembers it. Refuses a key that was used for another
    /// request.
    pub(super) fn was_requested(&self, key: &CommandId, what: Request) -> Result<bool, Refusal> {
        match self.asked.iter().find(|earlier| earlier.key == *key) {
            None => Ok(false),
            Some(earlier) if earlier.what == what => Ok(true),
            Some(earlier) => {
                let kind = earlier.what.as_str();
                let detail =
                    format!("`{key}` was already used for another request, a {kind}: use another key");
                Err(Refusal::Conflict { detail })
            }
        }
    }

    pub(super) fn remember_request(&mut self, request: OperatorRequest) {
        if self.asked.len() == ASKED_MAX {
            self.asked.remove(0);
        }
        self.asked.push(request);
    }

    pub(super) fn record_error(&mut self, error: &str) {
        self.counts.failed += 1;
        self.error = Some(error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned());
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a row serialises")
    }

    /// Decodes a row; `None` if the bytes are not one.
    #[must_use]
    pub fn decode(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).ok()
    }
}
