//! Start events for an instance that exists already: which of them are new, and what a finished instance does with them.
//!
//! ```text
//! start event for a finished instance ─┬─ the instance has received it before ─► nothing
//!                                      ├─ it is new, and `runs` is `many` ─────► a new run (`runs`)
//!                                      └─ it is new ───────────────────────────► ignored: recorded and reported
//! ```
//!
//! The markers of causes are deleted when an instance finishes. So its row remembers the start events after the first one:
//! the highest version for each aggregate, and the causes of those that have no version.
//!
//! - INV-RENEW-1: a finished instance reports each new start event that it ignores, and no repeated one.
//!
//! Limit: [`REMEMBERED_MAX`]. An event that is no longer remembered counts as new.

use super::history::Received;
use super::instance::Instance;
use super::registry::{faults, marks};
use super::steps::Steps;
use super::transition::{InstanceEvent, Sagas, Transition};
use super::{ReactionOutcome, Requests};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::Trigger;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most causes of start events in the row of an instance.
const REMEMBERED_MAX: usize = 32;

/// What an instance knows about start events other than its first one. It is empty for most instances.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Starts {
    /// Their causes, oldest first.
    received: Vec<String>,
    /// How many of them were ignored.
    ignored: u64,
    /// The messages that wait until this run has finished, in order.
    pub(super) waiting: Vec<InstanceEvent>,
    /// The causes of start events that have waited, and have begun no run yet. A later version may overtake them.
    released: BTreeSet<String>,
    /// The causes of the messages that a run applied while a start event waited, oldest first. They are newer than that
    /// start event, so its run could not tell that a copy of them is repeated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) overtakers: Vec<String>,
    pub(super) earlier_runs: u64,
    /// The latest time of a start event of the earlier runs.
    pub(super) latest_start: Option<Wall>,
    /// The last event to which they reacted, as sequence in `AGGREGATE_EVENTS`.
    pub(super) reacted_to: Option<u64>,
}

/// A new start event that an instance has ignored, because it had finished or was compensating.
#[derive(Clone, PartialEq, Debug)]
pub struct IgnoredStart {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub trigger: Trigger,
    /// The sequence of its message in `AGGREGATE_EVENTS`, if it is an event.
    pub stream_seq: Option<u64>,
    pub context: Context,
}

/// The aggregate and the version in a cause of the form `event/TYPE/ID/VERSION`.
pub(super) fn aggregate_and_version(cause: &str) -> Option<(&str, u64)> {
    let (aggregate, version) = cause.strip_prefix("event/")?.rsplit_once('/')?;
    Some((aggregate, version.parse().ok()?))
}

/// Whether `cause` is the same as `known`, or an earlier event of the same aggregate.
pub(super) fn covers(known: &str, cause: &str) -> bool {
    match aggregate_and_version(known).zip(aggregate_and_version(cause)) {
        Some(((known_aggregate, known_version), (aggregate, version))) => {
            aggregate == known_aggregate && version <= known_version
        }
        None => known == cause,
    }
}

impl Starts {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The run has finished: removes the waiting messages, which the instance must receive again.
    pub(super) fn take_waiting(&mut self) -> Vec<InstanceEvent> {
        let starts = self.waiting.iter().filter(|happened| happened.starts);
        self.released.extend(starts.map(|happened| happened.cause.clone()));
        std::mem::take(&mut self.waiting)
    }

    /// Records a message that the open run applies, if it overtakes a start event.
    pub(super) fn note_applied(&mut self, cause: &str) {
        if self.waiting.is_empty() && self.released.is_empty() {
            return;
        }

        if self.overtakers.len() >= REMEMBERED_MAX {
            self.overtakers.remove(0);
        }
        self.overtakers.push(cause.to_owned());
    }

    /// Records that a start event was received. It replaces earlier versions of its aggregate; at the limit, the oldest is
    /// dropped.
    pub(super) fn remember(&mut self, cause: &str) {
        self.released.remove(cause);
        if self.received.iter().any(|known| covers(known, cause)) {
            return;
        }

        self.received.retain(|known| !covers(cause, known));
        if self.received.len() >= REMEMBERED_MAX {
            self.received.remove(0);
        }
        self.received.push(cause.to_owned());
    }
}

impl Instance {
    /// How many start events it has ignored, because it had finished or was compensating.
    #[must_use]
    pub const fn ignored_starts(&self) -> u64 {
        self.starts.ignored
    }

    /// Counts a new start event that requests no work, and returns the report about it.
    pub(super) fn ignore_start(&mut self, happened: &InstanceEvent) -> Box<IgnoredStart> {
        self.starts.ignored += 1;
        Box::new(IgnoredStart {
            tenant: happened.tenant.clone(),
            saga: happened.saga.clone(),
            correlation: happened.correlation.clone(),
            trigger: happened.trigger.clone(),
            stream_seq: happened.stream_seq,
            context: happened.context.clone(),
        })
    }

    /// The cause with which it started. Release 0.1.0 did not always record it.
    pub(super) fn first_cause(&self) -> Option<&str> {
        let of_event = self.began_with.as_ref().map(|began| began.cause.as_str());
        of_event.or_else(|| self.steps.as_ref().and_then(Steps::first_cause))
    }

    /// Whether it has received this start event before.
    pub(super) fn has_received_start(&self, cause: &str) -> bool {
        if self.starts.waiting.iter().any(|waiting| waiting.cause == cause) {
            return true;
        }
        if self.starts.released.contains(cause) {
            return false;
        }

        let later = self.starts.received.iter().map(String::as_str);
        later.chain(self.first_cause()).any(|known| covers(known, cause))
    }
}

impl Sagas {
    /// Handles an event, a signal or an occurrence for a finished instance. `key` is the key of its row.
    pub(super) fn on_event_after_end<I, O>(
        &mut self,
        now: Now,
        happened: &InstanceEvent,
        key: &[u8],
        mut finished: Instance,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<ReactionOutcome, Halt> {
        let InstanceEvent { tenant, saga, correlation, cause, trigger, event, .. } = happened;

        if let Some(current) = self.definition_of_next_run(&finished, happened).cloned() {
            let transition =
                Transition { tenant, saga, correlation, key, definition: &current, cause, undoes: None };
            return self.begin_next_run(now, &transition, &finished, happened, cx);
        }

        // `starts` is not set if an older definition found the instance, while it was still running.
        let current = self.config.definitions.get(saga).filter(|current| current.is_started_by(trigger));
        let is_new_start = (happened.starts || current.is_some()) && !finished.has_received_start(cause);

        cx.mark(marks::SAGA_ABSORBED);
        // Injected fault: a new start event is ignored without a report.
        if !is_new_start || self.config.faults.has(faults::SAGA_HIDES_IGNORED_START) {
            return Ok(ReactionOutcome::Applied(Requests::default()));
        }

        finished.starts.remember(cause);
        let ignored = finished.ignore_start(happened);
        finished.record(now, key, Received::message(trigger, event), cx);
        cx.put(Table::Saga, key, &finished.encode());
        Ok(ReactionOutcome::Applied(Requests { ignored: Some(ignored), ..Requests::default() }))
    }
}
