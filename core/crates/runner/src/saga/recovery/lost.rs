//! Instances that cannot be rebuilt: their events were erased before the store was lost, a schedule had started them, or
//! their id is taken.
//!
//! | a past event `erased`, and a saga that | the recovery |
//! |---|---|
//! | starts with an event of that aggregate type | lists the instance that is missing now, with the cause `not_rebuilt` |
//! | has a program for later events, and finds its instances by the id of the aggregate | counts that instance as incomplete |
//! | has such a program, and finds them in another way | counts all its older instances in the tenant as incomplete |
//!
//! The deleted events may have finished an incomplete instance. So all its input counts as old, until an operator has decided.
//!
//! A missing instance may have finished, or may never have existed. It is stored as killed. If its id cannot be
//! known, it gets one of the form `erased.TYPE.ID`. No stream has the occurrences of a schedule, so `schedule.NAME` stands for all of them.
//! `child.ID` stands for the child that the step with this id cannot start, and `step.NAME` for the calls of finished instances
//! that may not have been made.
//!
//! Durable: a marker among the causes of an instance, or one row in `meta` for a saga and a tenant; [`CHILDREN`] and [`SCHEDULES`].

use super::clock::Age;
use super::holds;
use crate::saga::instance::{ForcedEnd, INSTANCES, Instance, Intervention, Status};
use crate::saga::message::InstanceEvent;
use crate::saga::receive::Sagas;
use crate::saga::registry::{faults, marks};
use crate::saga::store::PriorState;
use crate::saga::transition::Transition;
use crate::saga::{InstanceKey, Parent, Requests, keys};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{ERASED, EventMessage};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use serde_json::Value;
use std::sync::Arc;

/// Prefix of the rows in `meta` that say up to which start time instances are incomplete.
pub(crate) const ERASED_AT: &[u8] = b"erased-at:";
/// The row that says that all rebuilt children are incomplete.
const CHILDREN: &[u8] = b"erased-at:children";

/// The row that says that the instances of schedules are listed.
const SCHEDULES: &[u8] = b"erased-at:schedules";
/// The marker of an instance whose aggregate was erased.
const IS_INCOMPLETE: &str = "erasure/incomplete";

fn erased_at_key(tenant: &TenantId, saga: &Name) -> Vec<u8> {
    [ERASED_AT, derive_hex(&[tenant.as_str(), saga.as_str()]).as_bytes()].concat()
}

/// Handles the event `erased` among the past events.
pub(super) fn on_past_erasure(
    now: Now,
    sagas: &mut Sagas,
    erasure: &EventMessage,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let EventMessage { tenant, aggregate, id, timestamp, .. } = erasure;
    let erased_at = timestamp.as_deref().and_then(Wall::of_rfc3339).unwrap_or(now.wall);

    for definition in Arc::clone(&sagas.definitions).in_use() {
        let saga = &definition.name;
        let is_by_id = definition.correlates_by_id(aggregate);
        let instance = INSTANCES.get(cx.txn(), &keys::saga(tenant, saga, id))?.filter(|_| is_by_id);

        let is_later_event = |trigger: &Trigger| {
            matches!(trigger, Trigger::Event { aggregate: kind, .. } if kind == aggregate)
                && !definition.is_started_by(trigger)
        };
        let reads_later_events = definition.on_event.keys().any(is_later_event);
        if reads_later_events && (!is_by_id || definition.starts_on_parent) {
            cx.put(Table::Meta, &erased_at_key(tenant, saga), &keys::position(erased_at.as_ms()));
        } else if reads_later_events && instance.as_ref().is_some_and(|instance| !instance.status.is_final())
        {
            note_incomplete((tenant, saga, id), cx);
        }

        let start =
            definition.starts_on.iter().find(|(kind, event)| kind == aggregate && event.as_str() != ERASED);
        if let Some((_, event)) =
            start.filter(|_| instance.is_none() && sagas.definitions.is_current(definition))
        {
            let has_id = is_by_id && !definition.has_many_runs;
            let own_id =
                if has_id { id.clone() } else { invented_id(&format!("erased.{aggregate}"), id.as_str()) };
            let trigger = Trigger::Event { aggregate: aggregate.clone(), event: event.clone() };
            let why = format!("the events of {aggregate} `{id}` were erased");
            list_as_lost(now, sagas, (tenant, saga, &own_id), trigger, &why, cx)?;
        }
    }
    Ok(())
}

/// Lists the instances that schedules may have started, once for each lost store.
pub(crate) fn list_lost_occurrences<'s>(
    now: Now,
    sagas: &mut Sagas,
    schedules: impl Iterator<Item = (&'s TenantId, &'s Name, &'s Name)>,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    if !sagas.past.is_recent(now) || cx.txn().get(Table::Meta, SCHEDULES)?.is_some() {
        return Ok(());
    }
    cx.put(Table::Meta, SCHEDULES, b"");

    for (tenant, schedule, saga) in schedules {
        let id = invented_id("schedule", schedule.as_str());
        let trigger = Trigger::Schedule { schedule: schedule.clone() };
        let why = format!("no stream has the occurrences of schedule `{schedule}`");
        list_as_lost(now, sagas, (tenant, saga, &id), trigger, &why, cx)?;
    }
    Ok(())
}

/// A rebuilt parent starts a child, but `other` has its id. Lists that child, because the lost runner may have found the id free.
pub(crate) fn list_refused_child(
    now: Now,
    sagas: &mut Sagas,
    start: &InstanceEvent,
    other: &Instance,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let is_old_start = sagas.past.earliest_start(start).is_some();
    let Some(parent) =
        Parent::of(start).filter(|parent| is_old_start && other.parent.as_deref() != Some(parent))
    else {
        return Ok(());
    };

    let id = invented_id("child", parent.command_id.as_str());
    let why = format!(
        "its id `{}` was taken when {} `{}` started it again",
        start.correlation, parent.saga, parent.id
    );
    list_as_lost(now, sagas, (&start.tenant, &start.saga, &id), Trigger::PARENT_STARTED, &why, cx)
}

/// An instance is restored as finished, but has not waited for this effect. Lists the step once for all such instances.
pub(super) fn list_unproven_step(
    now: Now,
    sagas: &mut Sagas,
    tenant: &TenantId,
    saga: &Name,
    step: &Name,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let id = invented_id("step", step.as_str());
    let trigger = Trigger::Work { work: step.clone(), outcome: WorkOutcome::Succeeded };
    let why = format!("no stream shows whether the finished instances have made the call of step `{step}`");
    list_as_lost(now, sagas, (tenant, saga, &id), trigger, &why, cx)
}

fn invented_id(kind: &str, name: &str) -> EntityId {
    let id = |name: &str| EntityId::parse(&format!("{kind}.{name}"));
    id(name).or_else(|_| id(&derive_hex(&[name]))).expect("a short id is valid")
}

/// Stores an instance in place of one that cannot be rebuilt.
fn list_as_lost(
    now: Now,
    sagas: &mut Sagas,
    subject: InstanceKey<'_>,
    trigger: Trigger,
    why: &str,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let (tenant, saga, id) = subject;
    let key = keys::saga(tenant, saga, id);
    let Some(definition) = sagas.definitions.current(saga).cloned() else { return Ok(()) };
    // Injected fault: the instance vanishes.
    if holds::exist(cx.txn(), &key)? || sagas.settings.faults.has(faults::SAGA_HIDES_LOST_INSTANCE) {
        return Ok(());
    }

    cx.mark(marks::SAGA_NOT_REBUILT);
    holds::add(now, subject, None, false, cx)?;
    if cx.txn().get(Table::Saga, &key)?.is_some() {
        return Ok(());
    }

    let start = InstanceEvent::new(subject, ERASED.to_owned(), trigger, Value::Null, Context::generate(why));
    let mut instance = Instance::begin(&definition, &InstanceEvent { at: Some(now.wall), ..start });
    let reason = format!("it cannot be rebuilt, because {why}");
    instance.status = Status::Killed;
    instance.intervention = Some(Intervention { verb: ForcedEnd::Killed, at: now.wall, reason });
    instance.truncate_history();

    let transition = Transition::new(subject, &key, &definition, ERASED, (now, Age::Old), sagas.settings);
    sagas.write(now, &transition, PriorState::Missing, instance, Requests::default(), cx).map(drop)
}

/// Records that messages for absent children were dropped.
pub(super) fn note_incomplete_children(cx: &mut StoreCx<'_>) {
    cx.put(Table::Meta, CHILDREN, b"");
}

/// Records that something may have finished this open instance, which the recovery cannot repeat.
pub(super) fn note_incomplete((tenant, saga, id): InstanceKey<'_>, cx: &mut StoreCx<'_>) {
    cx.put(Table::SagaCause, &keys::saga_cause(tenant, saga, id, IS_INCOMPLETE), b"");
}

/// Whether a rebuilt instance is incomplete.
pub(super) fn may_lack_events(
    (tenant, saga, correlation): InstanceKey<'_>,
    instance: &Instance,
    txn: &dyn ReadTxn,
) -> Result<bool> {
    let erased_at = txn.get(Table::Meta, &erased_at_key(tenant, saga))?.and_then(keys::parse_position);

    // A child has the time at which its parent has started it again.
    let started_at = instance.started_at().and_then(|at| instance.earliest_time_of(at));
    Ok(erased_at.is_some_and(|ms| instance.began_at.or(started_at) <= Some(Wall::from_ms(ms)))
        || txn.get(Table::SagaCause, &keys::saga_cause(tenant, saga, correlation, IS_INCOMPLETE))?.is_some()
        || (instance.parent.is_some() && txn.get(Table::Meta, CHILDREN)?.is_some()))
}
