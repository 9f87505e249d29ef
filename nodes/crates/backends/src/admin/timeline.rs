//! The timeline of a saga instance: its history, merged with the attempts that the ledger has recorded for its effects.
//!
//! Limits: those of the [`history`] and of the ledger. If effects run in another process, their attempts are missing.

use super::rows;
use super::sagas::{Key, Sagas};
use cloudlysis_core::effect::{self, FailedAttempt, LedgerRow, OperatorAction};
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::saga::Child;
use cloudlysis_core::saga::history::{self, Decided, Entry, Received, RequestedWork};
use cloudlysis_core::saga::{Instance, Work, queries};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::{Halt, ReadTxn, Wall};
use cloudlysis_process::admin_error::AdminError;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Timeline {
    /// Steps may be missing: the history has reached a limit and keeps the first and the newest, or the instance is older than histories.
    pub truncated: bool,
    /// Oldest first.
    pub steps: Vec<Step>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Step {
    pub at: Wall,
    /// `event`, `signal`, `timer`, `schedule`, `parent`, `outcome`, `attempt`, `operator` or `compensation`.
    pub kind: Cow<'static, str>,
    pub name: String,
    /// The error of an attempt, the reason of an operator, or why a start event was ignored.
    pub detail: Option<String>,
    pub failed: bool,
    pub work_id: Option<CommandId>,
    /// What the program has read as `event`.
    pub event: Option<Value>,
    pub requests: Vec<Request>,
    /// The timers that this step has set, and when they are due.
    pub timers: BTreeMap<Name, Wall>,
    /// The timers that have fired or were cancelled in this step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_timers: Vec<Name>,
    /// The new status, if this step has changed it.
    pub status: Option<Cow<'static, str>>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Request {
    /// Known for the work items that are still in the row of the instance.
    pub id: Option<CommandId>,
    /// The instance that it has started, under the same condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<Box<Child>>,
    #[serde(flatten)]
    pub requested: RequestedWork,
}

impl Step {
    fn new(at: Wall, kind: &'static str, name: String) -> Self {
        Self {
            at,
            kind: kind.into(),
            name,
            detail: None,
            failed: false,
            work_id: None,
            event: None,
            requests: Vec::new(),
            timers: BTreeMap::new(),
            ended_timers: Vec::new(),
            status: None,
        }
    }

    fn of(at: Wall, received: Received<'_>) -> Self {
        match received {
            Received::Message { trigger, event } => {
                let outcome = if let Trigger::Work { outcome, .. } = *trigger { Some(outcome) } else { None };
                Self {
                    failed: outcome.is_some_and(|outcome| !outcome.is_done()),
                    // Only the outcome of a work item has the id of that item.
                    work_id: match outcome {
                        Some(_) => event["command_id"].as_str().and_then(|id| CommandId::parse(id).ok()),
                        None => None,
                    },
                    event: Some(event.into_owned()),
                    ..Self::new(at, trigger.kind(), trigger.to_string())
                }
            }
            Received::NextCompensation => Self::new(at, "compensation", "next step".to_owned()),
            Received::Operator { verb, reason } => Self {
                detail: reason.map(Cow::into_owned),
                ..Self::new(at, "operator", format!("saga {verb}"))
            },
            Received::Discard => Self::new(at, "operator", "dlq discard".to_owned()),
            Received::Postponed { timer, .. } => Self {
                detail: Some(format!("timer `{timer}` is postponed")),
                ..Self::new(at, "outage", "NATS had an election or a restart".to_owned())
            },
        }
    }
}

/// The steps of consecutive entries, with what each one has changed. The instance had requested `earlier_works` work items
/// before them.
fn transitions(entries: Vec<Entry<'_>>, earlier_works: u64, works: &[Work]) -> Vec<Step> {
    let mut positions = earlier_works..;
    let mut earlier_timers = BTreeMap::<Name, Wall>::new();
    let mut earlier_status = Cow::from("running");

    let mut steps = Vec::new();
    for Entry { at, received, decided: Decided { work, timers, status }, cause: _ } in entries {
        let mut step = Step::of(at, received);
        if history::is_final(&earlier_status) {
            step.detail = Some("ignored, because the instance had finished".to_owned());
        }

        // The history has no ids of work items. They are found in `works`, by their position among all requests.
        for requested in work {
            let nth = positions.next();
            let work = works.iter().find(|work| Some(work.nth) == nth && work.name == requested.work.name);
            let child = work.and_then(|work| work.child.clone());
            step.requests.push(Request { id: work.map(|work| work.id.clone()), child, requested });
        }

        // An entry has all timers and the status. A step shows only what has changed.
        step.timers = timers.clone();
        step.timers.retain(|name, due| earlier_timers.get(name) != Some(due));
        step.ended_timers = earlier_timers.into_keys().filter(|name| !timers.contains_key(name)).collect();
        step.status = (status != earlier_status).then(|| status.clone());
        steps.push(step);

        earlier_timers = timers;
        earlier_status = status;
    }
    steps
}

/// Moves each attempt back to its time. Transitions keep their order, even if the clock was set back.
fn in_order_of_time(steps: Vec<Step>) -> Vec<Step> {
    let mut latest = Wall::from_ms(0);
    let mut timed = Vec::new();
    for step in steps {
        // Steps from the ledger have the id of their work item. Of the steps from the history, only outcomes have one.
        let is_transition = step.work_id.is_none() || step.kind == "outcome";
        if is_transition {
            latest = latest.max(step.at);
            timed.push((latest, step));
        } else {
            timed.push((step.at, step));
        }
    }

    timed.sort_by_key(|(time, _)| *time);
    timed.into_iter().map(|(_, step)| step).collect()
}

/// The failed attempts of an effect, and the last action of an operator on it.
fn attempts(id: &CommandId, row: LedgerRow) -> Vec<Step> {
    let LedgerRow { effect, since, failures, intervention, .. } = row;
    let step = |at, kind, name, detail| Step {
        detail: Some(detail),
        work_id: Some(id.clone()),
        ..Step::new(at, kind, name)
    };

    let mut latest = since;
    let mut steps = Vec::new();
    for FailedAttempt { attempt, at, error } in failures {
        // An attempt has no time if the process ended during the call. It is placed after the previous one, and after an
        // operator's action that came before it.
        let retried_at = intervention.iter().find(|action| action.attempts < attempt).map(|action| action.at);
        latest = at.unwrap_or_else(|| retried_at.map_or(latest, |at| at.max(latest)));
        steps.push(Step {
            failed: true,
            ..step(latest, "attempt", format!("{effect}, attempt {attempt}"), error)
        });
    }

    steps.extend(intervention.map(|action| {
        let verb = match action.verb {
            OperatorAction::Retried => "effect retry",
            OperatorAction::Settled => "effect settle",
        };
        step(action.at, "operator", verb.to_owned(), action.reason)
    }));
    steps
}

pub(super) fn read(
    txn: &dyn ReadTxn,
    key: (&TenantId, &Name, &EntityId),
    instance: &Instance,
) -> Result<Timeline, Halt> {
    let (tenant, ..) = key;
    let history = history::read(txn, key, instance)?;
    let of_effect = |id: &CommandId| {
        effect::queries::show(txn, tenant, id).map(|row| row.map(|row| attempts(id, row)).unwrap_or_default())
    };

    let newest_works: usize = history.newest.iter().map(|entry| entry.decided.work.len()).sum();
    let works_before_newest = instance.requested.saturating_sub(newest_works as u64);
    let first = transitions(history.entries, 0, &instance.works);
    let newest = transitions(history.newest, works_before_newest, &instance.works);

    // The attempts of an effect come before the step with its outcome.
    let mut steps = Vec::new();
    for step in first.into_iter().chain(newest) {
        steps.extend(step.work_id.as_ref().map(of_effect).transpose()?.unwrap_or_default());
        steps.push(step);
    }

    // Then the attempts of effects without an outcome in the history.
    for work in &instance.works {
        if !steps.iter().any(|step| step.work_id.as_ref() == Some(&work.id)) {
            steps.extend(of_effect(&work.id)?);
        }
    }
    Ok(Timeline { truncated: history.truncated, steps: in_order_of_time(steps) })
}

impl Sagas {
    /// # Errors
    /// When the instance does not exist, or the rows cannot be read.
    pub fn timeline(&self, key: &Key) -> Result<Timeline, AdminError> {
        let Key { tenant, saga, correlation } = key;
        let (found, _) = self.find(key)?;
        rows::read(&self.snapshots, |txn| {
            let instance = queries::show(txn, tenant, saga, correlation)?.unwrap_or(found);
            read(txn, (tenant, saga, correlation), &instance)
        })
    }
}
