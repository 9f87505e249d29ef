//! Operator actions on a schedule: pause and resume it, trigger an occurrence, or backfill a past time range.
//!
//! ```text
//! pause ──► nothing fires by the calendar ──► resume ──► the schedule catches up; older occurrences are missed
//! trigger(key) ──► one occurrence, now; its id derives from the key ──► the same key again: no effect
//! backfill(key) ──► a cursor in the row ──► stop-backfill ──► the other occurrences are dropped
//! ```
//!
//! Every action can be repeated safely. If the schedule is already in the requested state, nothing changes, and the response
//! says so. A row remembers the last [`ASKED_MAX`](super::ASKED_MAX) keys. An older key still gives the same occurrence id,
//! so the receiver can recognise the duplicate. A trigger does not wait: while the previous occurrence is running it is
//! refused, unless the schedule allows both.

use super::fire::{MISSED_MAX, catch_up, just_before};
use super::registry::{faults, marks};
use super::row::{OperatorRequest, Paused, Request, Row, RowKey};
use super::{Occurrence, Schedules, backfill};
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_machine::{Now, StoreCx, Wall};
use cloudlysis_manifest::manifest::{FiredBy, Overlap, ScheduleDef};

/// An operator action on a schedule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verb {
    /// Stop firing by the calendar.
    Pause { reason: Reason },
    /// Fire by the calendar again, and catch up first.
    Resume,
    /// Fire one occurrence now, in addition to the calendar.
    Trigger {
        /// Identifies the occurrence: a second request with the same key has no effect.
        key: CommandId,
        reason: Reason,
    },
    /// Fire the occurrences of a past time range, oldest first.
    Backfill {
        /// Identifies the request: a second request with the same key has no effect.
        key: CommandId,
        from: Wall,
        /// Included in the range.
        to: Wall,
        reason: Reason,
    },
    /// Stop the current backfill.
    StopBackfill { reason: Reason },
}

impl Verb {
    /// The name of the action on the command line and in logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Pause { .. } => "pause",
            Self::Resume => "resume",
            Self::Trigger { .. } => "trigger",
            Self::Backfill { .. } => "backfill",
            Self::StopBackfill { .. } => "stop-backfill",
        }
    }

    /// `None` for actions without a reason.
    #[must_use]
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Pause { reason }
            | Self::Trigger { reason, .. }
            | Self::Backfill { reason, .. }
            | Self::StopBackfill { reason } => Some(reason),
            Self::Resume => None,
        }
    }

    /// The key of the request; `None` for actions that fire nothing.
    #[must_use]
    pub const fn key(&self) -> Option<&CommandId> {
        match self {
            Self::Trigger { key, .. } | Self::Backfill { key, .. } => Some(key),
            Self::Pause { .. } | Self::Resume | Self::StopBackfill { .. } => None,
        }
    }
}

/// An operator action, and the schedule and tenant that it is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub schedule: Name,
    pub tenant: TenantId,
    pub verb: Verb,
}

/// The state of a schedule after an operator action.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScheduleAfterCommand {
    pub paused: bool,
    /// False if the schedule was already in the requested state, or the request was made before.
    pub changed: bool,
    /// The id of the triggered occurrence.
    pub occurrence: Option<CommandId>,
    /// Occurrences that were due during the pause, counted up to a thousand.
    pub fell_due: u64,
    /// How many of them do not fire, because they are too old or too many.
    pub missed: u64,
    /// Occurrences that the backfill will still fire.
    pub left: u64,
    /// Occurrences that were dropped with the backfill.
    pub dropped: u64,
}

/// The response to an action, and the occurrence that it fires. The caller must handle that in the same step.
pub type CommandResult = (ScheduleAfterCommand, Option<Occurrence>);

impl Schedules {
    /// Carries out an operator action.
    pub fn operate(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let key = RowKey::new(&operation.schedule, &operation.tenant);

        // Right after a start, the row may still wait for the tick that creates or updates it.
        if self.outdated.contains(&key) {
            self.reconcile(now, key.clone(), cx);
        }
        let Some((def, before)) = self.look_up(&key) else {
            let what = format!("schedule `{}` of tenant `{}`", key.schedule, key.tenant.token());
            return Err(Refusal::NotFound { what }.into());
        };

        let mut row = before.clone();
        let (operated, fired) = match &operation.verb {
            Verb::Pause { reason } => (pause(now, reason, &mut row), None),
            Verb::Resume => (resume(now, &def, &mut row, cx), None),
            Verb::Trigger { key: request_key, reason } => {
                let request = OperatorRequest::new(now, request_key, reason, Request::Trigger);
                self.trigger(now, &def, &key, &mut row, request, cx)?
            }
            Verb::Backfill { key: request_key, from, to, reason } => {
                let request = OperatorRequest::new(
                    now,
                    request_key,
                    reason,
                    Request::Backfill { from: *from, to: *to },
                );
                (backfill::begin(&def, &mut row, request, (*from, *to), cx)?, None)
            }
            Verb::StopBackfill { .. } => (backfill::stop(&def, &mut row), None),
        };

        let operated =
            ScheduleAfterCommand { paused: row.paused.is_some(), changed: row != before, ..operated };
        if operated.changed {
            self.write(key, row, cx);

            // The action may have made something due.
            self.next_check = Some(now.mono);
        }
        Ok((operated, fired))
    }

    /// Fires one occurrence now, unless the request is repeated.
    fn trigger(
        &self,
        now: Now,
        def: &ScheduleDef,
        key: &RowKey,
        row: &mut Row,
        request: OperatorRequest,
        cx: &mut StoreCx<'_>,
    ) -> Operated<CommandResult> {
        let request_key = &request.key;
        let id = def.occurrence_id(&key.tenant, now.wall, FiredBy::Trigger(request_key));
        let operated = ScheduleAfterCommand { occurrence: Some(id), ..ScheduleAfterCommand::default() };
        // Injected fault: a repeated request fires again.
        if row.was_requested(request_key, Request::Trigger)?
            && !self.config.faults.has(faults::RECURRING_TRIGGER_AGAIN)
        {
            cx.mark(marks::RECURRING_ASKED_AGAIN);
            return Ok((operated, None));
        }

        if def.overlap != Overlap::Allow && self.is_running(&key.tenant, row, cx.txn())? {
            let overlap = def.overlap.as_str();
            return conflict(format!(
                "an occurrence of schedule `{}` is still running, and `overlap` is `{overlap}`: wait for its \
                 end",
                key.schedule
            ));
        }

        let occurrence =
            self.begin(def, key, row, now.wall, FiredBy::Trigger(request_key)).or_else(|error| {
                let schedule = &key.schedule;
                conflict(format!(
                    "the values of an occurrence of schedule `{schedule}` cannot be computed: {error}"
                ))
            })?;

        cx.mark(marks::RECURRING_TRIGGERED);
        row.counts.triggered += 1;
        row.remember_request(request);
        Ok((operated, Some(occurrence)))
    }
}

fn pause(now: Now, reason: &Reason, row: &mut Row) -> ScheduleAfterCommand {
    if row.paused.is_none() {
        row.paused = Some(Paused { since: now.wall, reason: reason.as_str().to_owned() });
    }
    ScheduleAfterCommand::default()
}

/// Ends the pause, and counts what fell due during it. Due occurrences stay due, so the next tick catches up, as after
/// downtime.
fn resume(now: Now, def: &ScheduleDef, row: &mut Row, cx: &mut StoreCx<'_>) -> ScheduleAfterCommand {
    let (Some(_), Some(next)) = (row.paused.take(), row.next) else {
        return ScheduleAfterCommand::default();
    };

    let fell_due = def.cadence.count(just_before(next), now.wall, MISSED_MAX);
    if fell_due > 0 {
        cx.mark(marks::RECURRING_RESUMED);
    }
    let (_, missed) = catch_up(def, next, now.wall);
    ScheduleAfterCommand { fell_due, missed, ..ScheduleAfterCommand::default() }
}
