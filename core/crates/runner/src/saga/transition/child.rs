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
//! A step that is requested again replaces its finished child by a new run, if the parent has got the result of that child.
//!
//! - INV-SAGA-1 holds for a start too: it never goes to an instance that another step has started.

use super::Transition;
use super::requests::Requests;
use crate::saga::instance::{Instance, Status};
use crate::saga::message::{Child, Incoming, InstanceEvent, Parent, WorkEnded, event};
use crate::saga::registry::faults;
use crate::saga::{InstanceKey, LISTED_SOURCES_MAX, Settings, Sources};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_manifest::manifest::{ParentEvent, Trigger, WorkOutcome};
use serde_json::{Value, json};

/// A message of a work item for its child.
pub(crate) struct ToChild<'m> {
    pub(crate) work: &'m Name,
    pub(crate) work_id: &'m CommandId,
    pub(crate) child: &'m Child,
    pub(crate) event: ParentEvent,
    pub(crate) payload: &'m Value,
}

impl Instance {
    /// The message as the child receives it.
    pub(crate) fn tell_child(&self, transition: &Transition<'_>, message: &ToChild<'_>) -> InstanceEvent {
        let Transition { tenant, saga, correlation, cause, .. } = *transition;
        let ToChild { work, work_id, child, event: what, payload } = *message;
        let parent = Parent {
            saga: saga.clone(),
            id: correlation.clone(),
            work: work.clone(),
            command_id: work_id.clone(),
        };

        let at = transition.now.wall;
        let event =
            event(tenant, "parent", what.as_str(), Some(&at.rfc3339()), payload, [("parent", json!(parent))]);
        let own_cause = format!("parent/{}/{work_id}", what.as_str());
        let trigger = Trigger::Parent { event: what };
        let pinned = transition.definition.pin.children.get(&child.saga);
        // Injected fault: the child does not learn which erasure waits for it.
        let erasure = self
            .erasure
            .clone()
            .filter(|_| !transition.settings.faults.has(faults::SAGA_CHILD_LACKS_ERASURE));

        // It has no time, because a rebuilt parent reacts at another one. So the ids of the child derive from the cause.
        InstanceEvent {
            starts: what == ParentEvent::Started,
            pin: pinned.filter(|_| what == ParentEvent::Started).map(|child| child.hash.clone()),
            first_sent_after: self.earliest_time_of(at),
            follows_read: self.may_diverge(),
            is_held: self.is_held,
            app_version: self.rebuild.and_then(|rebuild| rebuild.app_version),
            sources: self.sources_for_child(transition, payload),
            parent_erasure: erasure.map(Box::new),
            ..InstanceEvent::new(
                (tenant, &child.saga, &child.id),
                own_cause,
                trigger,
                event,
                self.context.caused_by(cause),
            )
        }
    }

    fn sources_for_child(&self, transition: &Transition<'_>, payload: &Value) -> Option<Box<Sources>> {
        let Settings { listed_sources_max, faults: injected, .. } = transition.settings;
        let sources = self.sources_of(transition.subject(), payload, listed_sources_max)?;

        // Injected faults: the child does not learn where its payload is from, or only the types.
        if injected.has(faults::SAGA_CHILD_LACKS_SOURCES) {
            None
        } else if injected.has(faults::SAGA_CHILD_GETS_TYPES) {
            Some(Box::new(sources.by_type()))
        } else {
            Some(sources)
        }
    }

    /// The sources that a message with this payload has. `key` is that of its sender.
    fn sources_of(&self, key: InstanceKey<'_>, payload: &Value, listed_max: usize) -> Option<Box<Sources>> {
        let sources = (!payload.is_null()).then(|| self.sources.for_message(self.run_of(key), listed_max));
        sources.filter(|sources| !sources.is_empty()).map(Box::new)
    }

    /// Whether it is a finished child, and the same step of the same parent starts it again: after a failure, or a restart.
    pub(crate) fn is_replaced_by(&self, happened: &InstanceEvent) -> bool {
        let Some((own, sender)) = self.parent.as_deref().zip(Parent::of(happened)) else { return false };
        let is_same_step = own.saga == sender.saga && own.id == sender.id && own.work == sender.work;
        let is_new_start = happened.trigger == Trigger::PARENT_STARTED && own.command_id != sender.command_id;
        self.status.is_final() && is_same_step && is_new_start
    }

    /// Whether this is the message of a parent that has not started it.
    pub(crate) fn is_of_other_parent(&self, incoming: &Incoming) -> bool {
        incoming.happened().and_then(Parent::of).is_some_and(|sender| self.parent.as_deref() != Some(&sender))
    }

    /// How the step of its parent ends. `None` if it has no parent, or has not finished.
    pub(crate) fn end_for_parent(&self, key: InstanceKey<'_>, listed_max: usize) -> Option<WorkEnded> {
        let (tenant, ..) = key;
        let parent = self.parent.as_deref()?.clone();
        let result = self.result.clone().unwrap_or_default();
        let sources = self.sources_of(key, &result, listed_max);
        let (outcome, payload) = match self.status {
            Status::Running | Status::Compensating { .. } => return None,
            Status::Completed => (WorkOutcome::Succeeded, result),
            Status::Compensated | Status::Killed => {
                (WorkOutcome::Failed, json!({ "error": self.status.as_str(), "result": result }))
            }
        };

        let ended = parent.end(tenant, outcome, payload);
        Some(WorkEnded {
            in_doubt: self.status == Status::Killed,
            follows_read: self.may_diverge(),
            sources,
            ..ended
        })
    }
}

/// Handles a message of a parent to which the instance with its id must not react. `None` for all other messages.
///
/// `can_start` says whether the definition of the message starts on `parent.started`.
pub(crate) fn intercept(
    happened: &InstanceEvent,
    instance: Option<&Instance>,
    can_start: bool,
) -> Option<Result<Requests, Cause>> {
    let parent = Parent::of(happened)?;
    let is_start = happened.trigger == Trigger::PARENT_STARTED;
    let is_own = instance.is_some_and(|instance| instance.parent.as_deref() == Some(&parent));

    let ended = match instance {
        None if is_start && can_start => return None,
        None if is_start => {
            return Some(Err(happened.without_definition()));
        }
        Some(instance) if is_own && !instance.status.is_final() => return None,
        // A parent from a backup starts its child again, and must learn the result again.
        Some(instance) if is_own && is_start => {
            instance.end_for_parent(happened.subject(), LISTED_SOURCES_MAX)
        }
        Some(finished) if can_start && finished.is_replaced_by(happened) => return None,
        Some(_) if is_start => Some(parent.instance_exists(&happened.tenant)),
        // The step has ended already.
        None | Some(_) => None,
    };

    let to_parent = ended.map(|ended| Incoming::WorkEnded(Box::new(ended)));
    Some(Ok(Requests { to_relatives: to_parent.into_iter().collect(), ..Requests::default() }))
}
