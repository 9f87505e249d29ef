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
//! Limit: [`REMEMBERED_MAX`]. An ignored event that is no longer remembered is reported again.

use super::Instance;
use super::ids::Steps;
use crate::saga::InstanceKey;
use crate::saga::message::InstanceEvent;
use crate::saga::sources::Sources;
use crate::saga::sources::rows::Run;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::Trigger;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most causes in each list of [`Starts`].
const REMEMBERED_MAX: usize = 32;

/// What an instance knows about start events other than its first one. It is empty for most instances.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Starts {
    /// Their causes, oldest first.
    received: Vec<String>,
    /// How many of them were ignored.
    ignored: u64,
    /// Only in rows of earlier releases: the causes of the last messages that this run has applied, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    applied: Vec<String>,
    /// The same for the earlier runs, unless a start event covers them.
    #[serde(rename = "overtakers", skip_serializing_if = "Vec::is_empty")]
    pub(crate) applied_earlier: Vec<String>,
    pub(crate) earlier_runs: u64,
    /// The latest time of a start event of the earlier runs.
    pub(crate) latest_start: Option<Wall>,
    /// The last event to which they reacted, as sequence in `AGGREGATE_EVENTS`.
    pub(crate) reacted_to: Option<u64>,
    /// The sources of what is kept of them.
    #[serde(skip_serializing_if = "Sources::is_empty")]
    pub(crate) sources: Sources,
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
pub(crate) fn aggregate_and_version(cause: &str) -> Option<(&str, u64)> {
    let (aggregate, version) = cause.strip_prefix("event/")?.rsplit_once('/')?;
    Some((aggregate, version.parse().ok()?))
}

/// Whether `cause` is the same as `known`, or an earlier event of the same aggregate.
pub(crate) fn covers(known: &str, cause: &str) -> bool {
    match aggregate_and_version(known).zip(aggregate_and_version(cause)) {
        Some(((known_aggregate, known_version), (aggregate, version))) => {
            aggregate == known_aggregate && version <= known_version
        }
        None => known == cause,
    }
}

impl Starts {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Records that a start event was received. It replaces earlier versions of its aggregate; at the limit, the oldest is
    /// dropped.
    pub(crate) fn remember(&mut self, cause: &str) {
        if self.received.iter().any(|known| covers(known, cause)) {
            return;
        }

        self.received.retain(|known| !covers(cause, known));
        push_bounded(&mut self.received, cause);
    }
}

fn push_bounded(causes: &mut Vec<String>, cause: &str) {
    if causes.len() >= REMEMBERED_MAX {
        causes.remove(0);
    }
    causes.push(cause.to_owned());
}

impl Instance {
    /// How many start events it has ignored, because it had finished or was compensating.
    #[must_use]
    pub const fn ignored_starts(&self) -> u64 {
        self.starts.ignored
    }

    /// Counts a new start event that requests no work, and returns the report about it.
    pub(crate) fn ignore_start(&mut self, happened: &InstanceEvent) -> Box<IgnoredStart> {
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
    pub(crate) fn first_cause(&self) -> Option<&str> {
        let of_event = self.began_with.as_ref().map(|began| began.cause.as_str());
        of_event.or_else(|| self.steps.as_ref().and_then(Steps::first_cause))
    }

    /// Whether it has received this start event before.
    pub(crate) fn has_received_start(&self, cause: &str) -> bool {
        let later = self.starts.received.iter().map(String::as_str);
        later.chain(self.first_cause()).any(|known| covers(known, cause))
    }

    /// The number of runs before this one, since the retention last removed the instance.
    #[must_use]
    pub const fn earlier_runs(&self) -> u64 {
        self.starts.earlier_runs
    }

    /// The number of this run. The first one is 1.
    #[must_use]
    pub const fn run(&self) -> u64 {
        self.earlier_runs() + 1
    }

    /// Its current run. `instance` is its own key.
    pub(crate) const fn run_of<'k>(&self, instance: InstanceKey<'k>) -> Run<'k> {
        Run { instance, number: self.run() }
    }

    /// The types of the sources that any of its runs may have in rows.
    pub(crate) fn types_in_rows(&self) -> BTreeSet<Name> {
        self.sources.in_rows.iter().chain(&self.starts.sources.types).cloned().collect_tree()
    }

    /// Takes over what an earlier row knew about start events. `cause` is the one with which this row starts.
    /// If this run starts no later than an earlier one, the time does not tell their ids apart, so `cause` becomes part of
    /// them.
    pub(crate) fn inherit(&mut self, starts: Starts, cause: &str) {
        if self.began_at <= starts.latest_start
            && let Some(steps) = &mut self.steps
        {
            steps.set_first_cause(cause);
        }
        self.starts = starts;
    }

    /// What a finished run passes on to the next one, which starts with `cause`.
    pub(crate) fn starts_for_next_run(&self, cause: &str) -> Starts {
        let mut starts = self.starts.clone();
        if let Some(first) = self.first_cause() {
            starts.remember(first);
        }
        starts.remember(cause);

        for applied in std::mem::take(&mut starts.applied) {
            push_bounded(&mut starts.applied_earlier, &applied);
        }
        starts.applied_earlier.retain(|applied| !covers(cause, applied));
        starts.earlier_runs += 1;
        starts.latest_start = starts.latest_start.max(self.began_at);
        starts.reacted_to = starts.reacted_to.max(self.reacted_to);

        if self.leaves_data() || !self.sources.in_rows.is_empty() {
            starts.sources.add_all(&self.sources);
            starts.sources = starts.sources.by_type();
        }
        starts.sources.is_partial = self.starts.sources.is_partial || self.sources.is_partial;
        starts
    }

    /// Whether some of its data stays when the next run replaces it: its result, or its steps in flight.
    pub(crate) fn leaves_data(&self) -> bool {
        self.result.is_some() || self.has_work_in_flight()
    }

    /// Whether an event is from the time of an earlier run. Its sequence alone does not tell: the stream may be a new one.
    pub(crate) fn is_of_earlier_run(&self, happened: &InstanceEvent) -> bool {
        let is_earlier_in_stream = happened.stream_seq.is_some() && happened.stream_seq < self.first_seq();
        // A copy that was published again has a new sequence, but its old version. Its time may be from any clock.
        let has_earlier_version = self.starts.received.iter().any(|start| covers(start, &happened.cause));
        self.earlier_runs() > 0
            && (has_earlier_version || (is_earlier_in_stream && happened.at <= self.began_at))
    }
}
