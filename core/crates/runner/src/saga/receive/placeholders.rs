//! Placeholders for the instances that a recovery cannot rebuild. Each is stored as a killed instance, and is listed with the cause
//! `not_rebuilt` until an operator kills it again.
//!
//! | its id | it stands for |
//! |---|---|
//! | that of the instance, or `erased.TYPE.ID` | an instance whose first event was erased. It may never have existed |
//! | `schedule.NAME` | all instances of a schedule: no stream has its occurrences |
//! | `version.NUMBER` | the instances that events of this version have started, if they were read after a deployment had added the saga |
//! | `child.ID` | the child that the step with this id cannot start |
//! | `step.NAME` | the calls of finished instances that may not have been made |

use super::Sagas;
use crate::saga::registry::{faults, marks};
use crate::saga::store::PriorState;
use crate::saga::transition::Transition;
use crate::saga::{
    ForcedEnd, Instance, InstanceEvent, InstanceKey, Intervention, Owned, Parent, Requests, Status, holds,
    keys,
};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{EntityId, derive_hex};
use cloudlysis_machine::{Now, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::Trigger;
use serde_json::Value;

const CAUSE: &str = "placeholder";

/// The id `KIND.NAME`.
pub(crate) fn placeholder_id(kind: &str, name: &str) -> EntityId {
    let id = |name: &str| EntityId::parse(&format!("{kind}.{name}"));
    id(name).or_else(|_| id(&derive_hex(&[name]))).expect("a short id is valid")
}

impl Sagas {
    /// Stores a placeholder, unless it is listed already. `why` completes the sentence "it cannot be rebuilt, because".
    pub(crate) fn list_placeholder(
        &mut self,
        now: Now,
        subject: InstanceKey<'_>,
        why: &str,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let (tenant, saga, id) = subject;
        let key = keys::saga(tenant, saga, id);
        let Some(definition) = self.definitions.of_saga(saga).next().cloned() else { return Ok(()) };
        // Injected fault: the instance vanishes.
        if Owned::Holds.exist(&key, cx.txn())? || self.settings.faults.has(faults::SAGA_HIDES_LOST_INSTANCE) {
            return Ok(());
        }

        cx.mark(marks::SAGA_NOT_REBUILT);
        holds::add(now, &key, None, cx)?;
        if cx.txn().get(Table::Saga, &key)?.is_some() {
            return Ok(());
        }

        let start = InstanceEvent::new(
            subject,
            CAUSE.to_owned(),
            Trigger::PARENT_STARTED,
            Value::Null,
            Context::generate(why),
        );
        let mut instance = Instance::begin(&definition, &InstanceEvent { at: Some(now.wall), ..start });
        let reason = format!("it cannot be rebuilt, because {why}");
        instance.status = Status::Killed;
        instance.intervention = Some(Intervention { verb: ForcedEnd::Killed, at: now.wall, reason });
        instance.truncate_history();

        let transition = Transition::new(subject, &key, &definition, CAUSE, now, self.settings);
        self.write(now, &transition, PriorState::Missing, instance, Requests::default(), cx).map(drop)
    }

    /// A rebuilt parent starts a child, but `other` has its id. Lists that child, because the lost runner may have found the id free.
    pub(super) fn list_refused_child(
        &mut self,
        now: Now,
        start: &InstanceEvent,
        other: &Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let is_old_start = self.past.earliest_start(start).is_some();
        let Some(parent) =
            Parent::of(start).filter(|parent| is_old_start && other.parent.as_deref() != Some(parent))
        else {
            return Ok(());
        };

        let id = placeholder_id("child", parent.command_id.as_str());
        let why = format!(
            "its id `{}` was taken when {} `{}` started it again",
            start.correlation, parent.saga, parent.id
        );
        self.list_placeholder(now, (&start.tenant, &start.saga, &id), &why, cx)
    }
}
