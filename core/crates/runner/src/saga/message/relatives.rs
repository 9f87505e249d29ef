//! How a parent and its child name each other in their messages. `transition::child` has the rules for child sagas.

use super::{InstanceEvent, WorkEnded};
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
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
    pub(crate) fn of(happened: &InstanceEvent) -> Option<Self> {
        let is_from_parent = matches!(happened.trigger, Trigger::Parent { .. });
        is_from_parent.then(|| Self::deserialize(&happened.event["parent"]).ok()).flatten()
    }

    /// The end of its step.
    pub(crate) fn end(self, tenant: &TenantId, outcome: WorkOutcome, payload: Value) -> WorkEnded {
        let saga = SagaRef { saga: self.saga, correlation: self.id, work: self.work };
        WorkEnded::new(WorkRef { tenant: tenant.clone(), saga, work_id: self.command_id }, outcome, payload)
    }

    /// The end of its step, if another step has the child.
    pub(crate) fn instance_exists(self, tenant: &TenantId) -> WorkEnded {
        self.end(tenant, WorkOutcome::Failed, json!({ "error": "instance_exists", "result": null }))
    }
}
