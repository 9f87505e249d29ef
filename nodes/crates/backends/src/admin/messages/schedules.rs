//! The requests and answers about schedules.

use super::{Rfc3339, page};
use cloudlysis_core::schedules::{Counts, Running};
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

page! {
    /// A page of schedules.
    SchedulesPage, schedules: ShownSchedule
}

/// A schedule, and its progress for one tenant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShownSchedule {
    pub schedule: Name,
    pub tenant_id: TenantId,
    /// The calendar, as in the manifest. Absent if the application does not contain the schedule any more.
    pub when: Option<String>,
    /// What happens to an occurrence while the previous one is still running, as in the manifest.
    pub overlap: Option<Cow<'static, str>>,
    pub next_at: Option<Rfc3339>,
    /// The last occurrence that fired by the calendar.
    pub fired: Option<Fired>,
    /// What the last occurrence has started, until its end is known.
    pub running: Option<Running>,
    /// An occurrence that waits for the end of the previous one.
    pub queued_at: Option<Rfc3339>,
    pub paused: Option<Paused>,
    pub backfill: Option<Backfill>,
    /// The last requests of operators for occurrences, oldest first.
    pub asked: Vec<OperatorRequest>,
    pub counts: Counts,
    /// The last error.
    pub error: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fired {
    pub due_at: Rfc3339,
    /// When it fired.
    pub at: Rfc3339,
}

/// A pause by an operator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Paused {
    pub since: Rfc3339,
    pub reason: String,
}

/// The progress of a backfill.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backfill {
    /// The idempotency key of the request.
    pub key: CommandId,
    pub from: Rfc3339,
    /// The next occurrence to fire.
    pub next_at: Rfc3339,
    /// Included in the range.
    pub to: Rfc3339,
}

/// A request of an operator for occurrences.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperatorRequest {
    /// The idempotency key of the request.
    pub key: CommandId,
    pub at: Rfc3339,
    pub reason: String,
    /// `trigger` or `backfill`.
    pub what: Cow<'static, str>,
}

/// An operation on a schedule. Which fields are used depends on the verb in the path.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperationBody {
    #[serde(default)]
    pub reason: Option<String>,
    /// The start of a backfill, in RFC 3339 format.
    #[serde(default)]
    pub from: Option<String>,
    /// The end of a backfill, in RFC 3339 format. It is included.
    #[serde(default)]
    pub to: Option<String>,
}

/// The response to [`OperationBody`]: the new state of the schedule.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedSchedule {
    pub paused: bool,
    /// False if the schedule was already in the requested state, or the request was made before.
    pub changed: bool,
    /// The id of the triggered occurrence.
    pub occurrence_id: Option<CommandId>,
    /// Occurrences that were due during the pause, counted up to a thousand.
    pub fell_due: u64,
    /// How many of them do not fire, because they are too old or too many.
    pub missed: u64,
    /// Occurrences that the backfill will still fire.
    pub left: u64,
    /// Occurrences that were dropped with the backfill.
    pub dropped: u64,
}
