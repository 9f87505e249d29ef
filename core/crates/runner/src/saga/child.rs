//! Child sagas: a step of one instance starts another, and ends when that has finished.
//!
//! ```text
//! parent ── parent.started ───► child ── Completed ─────► WORK.succeeded, with the result
//!    └ compensates ─ parent.cancelled ─► Compensated ───► WORK.failed
//!                                        Killed ────────► WORK.failed, in doubt
//! ```
//!
//! Both instances have one tenant, so they are in one store. Each message is staged in the commit of the reaction that sends
//! it. It is an ordinary message for its instance: it waits behind a pause and behind dead letters, and is in the history.
//!
//! A parent that compensates waits for its open children, as for all work in flight. A child that had completed is undone by the
//! compensation of its step. A parent that completes or is killed leaves its children running.
//!
//! A step that is requested again replaces its finished child by a new run.
//!
//! - INV-SAGA-1 holds for a start too: it never goes to an instance that another step has started.

use super::event::event;
use super::instance::{Instance, Status};
use super::transition::{InstanceEvent, Transition, WorkEnded};
use super::{Incoming, ReactionOutcome, Requests};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::{ParentEvent, Trigger, WorkOutcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The step that has started an instance. Programs read it as `event.parent`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Parent {
    pub saga: Name,
    /// The correlation id of the parent.
    pub id: EntityId,
    pub work: Name,
    /// The id of the work item.
    pub command_id: CommandId,
}

/// The instance that a work item has started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Child {
    pub saga: Name,
    /// Its correlation id.
    pub id: EntityId,
}

impl Parent {
    /// The sender of a message, if that is a parent.
    pub(super) fn of(happened: &InstanceEvent) -> Option<Self> {
        let is_from_parent = matches!(happened.trigger, Trigger::Parent { .. });
        is_from_parent.then(|| Self::deserialize(&happened.event["parent"]).ok()).flatten()
    }

    /// The end of its step.
    pub(super) fn end(self, tenant: &TenantId, outcome: WorkOutcome, payload: Value) -> WorkEnded {
        WorkEnded {
            tenant: tenant.clone(),
            saga: SagaRef { saga: self.saga, correlation: self.id, work: self.work },
            work_id: self.command_id,
            outcome,
            in_doubt: false,
            payload,
            timestamp: None,
            stored_at: None,
            by_operator: None,
        }
    }
}

/// A message of a work item for its child.
pub(super) struct ToChild<'m> {
    pub(super) work: &'m Name,
    pub(super) work_id: &'m CommandId,
    pub(super) child: &'m Child,
    pub(super) event: ParentEvent,
    pub(super) payload: &'m Value,
}

impl Instance {
    /// The message as the child receives it.
    pub(super) fn tell_child(
        &self,
        at: Wall,
        transition: &Transition<'_>,
        message: &ToChild<'_>,
    ) -> InstanceEvent {
        let Transition { tenant, saga, correlation, cause, .. } = *transition;
        let ToChild { work, work_id, child, event: what, payload } = *message;
        let parent = Parent {
            saga: saga.clone(),
            id: correlation.clone(),
            work: work.clone(),
            command_id: work_id.clone(),
        };

        InstanceEvent {
            tenant: tenant.clone(),
            saga: child.saga.clone(),
            correlation: child.id.clone(),
            cause: format!("parent/{}/{work_id}", what.as_str()),
            // A rebuilt parent reacts at another time. Without one, the ids of the child derive from the cause.
            at: None,
            stream_seq: None,
            stored_at: None,
            trigger: Trigger::Parent { event: what },
            starts: what == ParentEvent::Started,
            first_sent_after: self.earliest_time_of(at),
            event: event(
                tenant,
                "parent",
                what.as_str(),
                Some(&at.rfc3339()),
                payload,
                [("parent", json!(parent))],
            ),
            context: self.context.caused_by(cause),
        }
    }

    /// Whether it is a finished child, and the same step of the same parent starts it again: after a failure, or a restart.
    pub(super) fn is_replaced_by(&self, happened: &InstanceEvent) -> bool {
        let Some((own, sender)) = self.parent.as_deref().zip(Parent::of(happened)) else { return false };
        let is_same_step = own.saga == sender.saga && own.id == sender.id && own.work == sender.work;
        let is_new_start = happened.trigger == Trigger::PARENT_STARTED && own.command_id != sender.command_id;
        self.status.is_final() && is_same_step && is_new_start
    }

    /// How the step of its parent ends. `None` if it has no parent, or has not finished.
    pub(super) fn end_for_parent(&self, tenant: &TenantId) -> Option<WorkEnded> {
        let parent = self.parent.as_deref()?.clone();
        let result = self.result.clone().unwrap_or_default();
        match self.status {
            Status::Running | Status::Compensating { .. } => None,
            Status::Completed => Some(parent.end(tenant, WorkOutcome::Succeeded, result)),
            Status::Compensated | Status::Killed => {
                let payload = json!({ "error": self.status.as_str(), "result": result });
                let in_doubt = self.status == Status::Killed;
                Some(WorkEnded { in_doubt, ..parent.end(tenant, WorkOutcome::Failed, payload) })
            }
        }
    }
}

/// Handles a message of a parent to which the instance with its id must not react. `None` for all other messages.
///
/// `can_start` says whether the current definition starts on `parent.started`.
pub(super) fn intercept(
    happened: &InstanceEvent,
    instance: Option<&Instance>,
    can_start: bool,
) -> Option<ReactionOutcome> {
    let parent = Parent::of(happened)?;
    let is_start = happened.trigger == Trigger::PARENT_STARTED;
    let is_own = instance.is_some_and(|instance| instance.parent.as_deref() == Some(&parent));

    let ended = match instance {
        None if is_start && can_start => return None,
        None if is_start => {
            let detail = format!(
                "the application has no saga `{}` that starts on `{}`",
                happened.saga, happened.trigger
            );
            return Some(ReactionOutcome::Poisoned(Cause { kind: "unknown_saga".into(), detail }));
        }
        Some(instance) if is_own && !instance.status.is_final() => return None,
        // A parent from a backup starts its child again, and must learn the result again.
        Some(instance) if is_own && is_start => instance.end_for_parent(&happened.tenant),
        Some(finished) if can_start && finished.is_replaced_by(happened) => return None,
        Some(_) if is_start => Some(parent.end(
            &happened.tenant,
            WorkOutcome::Failed,
            json!({ "error": "instance_exists", "result": null }),
        )),
        // The step has ended already.
        None | Some(_) => None,
    };

    let to_parent = ended.map(|ended| Incoming::WorkEnded(Box::new(ended)));
    Some(ReactionOutcome::Applied(Requests {
        to_relatives: to_parent.into_iter().collect(),
        ..Requests::default()
    }))
}
