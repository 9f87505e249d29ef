//! Ids of work items and timers: an id is derived from the instance and the step, not from the cause.
//!
//! ```text
//! tenant, saga, correlation, first cause │ restarts │ work item, timer or compensation │ name │ earlier requests of it
//! └─────────── the instance ───────────┘  └──────────────────────────────── the step ────────────────────────────────┘
//! ```
//!
//! A step can have several causes: a card is refunded because the customer cancelled, or because the parcel could not
//! be sent. Which cause comes first depends on how fast other systems answer. An instance that is rebuilt from its
//! events may receive them in another order. It still requests the same work under the same ids. So services,
//! aggregates and streams recognise what they have already done.
//!
//! The row of an instance counts the requests of each step, and changes in the same commit. If a cause is applied again
//! after a crash, the counts are as before, and the same work is requested.
//!
//! An id begins with the start time of the instance: the timestamp of its first event. It is the same every time the
//! event is read. If the first message has no timestamp, the ids contain its cause instead. So an instance also has its
//! own ids if an earlier instance with the same correlation was removed.
//!
//! Instances whose first event was read by release 0.1.0 have no [`Steps`]. Their ids are derived from causes,
//! even when they are rebuilt. The consumer knows the last such event.
//!
//! - INV-SAGA-13: the id of a work item is derived from its instance and step, not from its cause.

use super::Instance;
use crate::saga::InstanceKey;
use crate::saga::message::InstanceEvent;
use cloudlysis_machine::wire::id::{CommandId, Name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Counts how often an instance requested each of its steps.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Steps {
    /// The cause with which the instance started, if the timestamp of that message does not identify it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began: Option<String>,
    /// The number of requests, by step.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    asked: BTreeMap<String, u32>,
}

/// A step that an instance requests.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'s> {
    /// A work item, or the compensation of another one.
    Work(&'s Name),
    Timer(&'s Name),
}

impl Step<'_> {
    /// The name under which the requests of this step are counted. `undoes` is the work item that it compensates.
    fn key(self, undoes: Option<&CommandId>) -> String {
        match (self, undoes) {
            (Self::Work(name), None) => ["work/", name.as_str()].concat(),
            (Self::Work(name), Some(undone)) => format!("undo/{undone}/{name}"),
            (Self::Timer(name), _) => format!("timer/{name}"),
        }
    }
}

impl Steps {
    /// The empty counts of an instance that starts with this message.
    pub(crate) fn of(happened: &InstanceEvent) -> Self {
        Self { began: happened.at.is_none().then(|| happened.cause.clone()), asked: BTreeMap::new() }
    }

    /// Whether a reaction has requested this step. Compensations do not count.
    pub(crate) fn has_requested(&self, step: &Name) -> bool {
        self.asked.contains_key(&Step::Work(step).key(None))
    }

    /// The cause with which the instance started, if its ids contain it.
    pub(crate) fn first_cause(&self) -> Option<&str> {
        self.began.as_deref()
    }

    /// Takes the counts of an instance that has repeated the past of this one.
    pub(crate) fn with_counts_of(&self, other: Option<Self>) -> Self {
        Self { began: self.began.clone(), asked: other.map(|other| other.asked).unwrap_or_default() }
    }

    /// Makes the cause with which the instance started a part of its ids.
    pub(crate) fn set_first_cause(&mut self, cause: &str) {
        self.began = Some(cause.to_owned());
    }
}

impl Instance {
    /// Counts the request of a step, and returns its id. `None` if the instance does not count its steps. `undoes` is the work
    /// item that the step compensates.
    pub(crate) fn next_id(
        &mut self,
        key: InstanceKey<'_>,
        step: Step<'_>,
        undoes: Option<&CommandId>,
        restarts: u32,
    ) -> Option<CommandId> {
        let steps = self.steps.as_mut()?;
        let step = step.key(undoes);
        if let Some(undone) = undoes {
            // Earlier compensations are never requested again. Without their counts, the row stays small.
            let current = format!("undo/{undone}/");
            steps.asked.retain(|step, _| !step.starts_with("undo/") || step.starts_with(&current));
        }

        let count = steps.asked.entry(step.clone()).or_default();
        let nth = *count;
        *count += 1;

        Some(self.step_id(key, restarts, &step, nth))
    }

    /// The id of a request of an instance that does not count its steps. `at` is its position in the reaction to `cause`.
    pub(crate) fn id_by_cause(
        &self,
        (tenant, saga, correlation): InstanceKey<'_>,
        (cause, at): (&str, usize),
        step: Step<'_>,
        restarts: u32,
    ) -> CommandId {
        let at = at.to_string();
        let mut parts = vec![tenant.as_str(), saga.as_str(), correlation.as_str(), cause];
        match step {
            Step::Work(name) => parts.extend([at.as_str(), name.as_str()]),
            Step::Timer(name) => parts.extend(["timer", at.as_str(), name.as_str()]),
        }

        // Restarts are named only if there were any, so that the other ids stay the same.
        let restarts = (restarts > 0).then(|| format!("restart/{restarts}"));
        parts.extend(restarts.as_deref());
        CommandId::derive_at(self.began_at, &parts)
    }

    /// The id of the first request of a step.
    pub(crate) fn first_id(
        &self,
        key: InstanceKey<'_>,
        step: Step<'_>,
        undoes: Option<&CommandId>,
    ) -> CommandId {
        self.step_id(key, self.restarts, &step.key(undoes), 0)
    }

    /// The id of the `nth` request of a step, counted from 0, after this number of restarts.
    fn step_id(&self, key: InstanceKey<'_>, restarts: u32, step: &str, nth: u32) -> CommandId {
        let (tenant, saga, correlation) = key;
        let began = self.steps.as_ref().and_then(|steps| steps.began.as_deref()).unwrap_or_default();
        let restarts = restarts.to_string();
        let nth = nth.to_string();
        let parts =
            ["step", tenant.as_str(), saga.as_str(), correlation.as_str(), began, &restarts, step, &nth];
        CommandId::derive_at(self.began_at, &parts)
    }

    /// INV-SAGA-13: whether the instance requested a step with this id. Always `true` for an instance without
    /// [`Steps`].
    #[must_use]
    pub fn has_asked_for(&self, key: InstanceKey<'_>, id: &CommandId) -> bool {
        self.steps.as_ref().is_none_or(|steps| {
            let mut steps =
                steps.asked.iter().flat_map(|(step, count)| (0..*count).map(move |nth| (step, nth)));
            // Whether the ids change with a restart is INV-SAGA-9.
            steps.any(|(step, nth)| {
                (0..=self.restarts).any(|restarts| self.step_id(key, restarts, step, nth) == *id)
            })
        })
    }
}
