//! Rebuilt instances whose past may be incomplete, because an aggregate was erased.
//!
//! The deleted events may have finished an instance. Without them it is open again, and would send commands that the lost
//! runner never sent. So after the past events are read, its next message becomes a dead letter, and an operator decides.
//!
//! | the rebuild finds | it stops |
//! |---|---|
//! | `erased`, and the saga has one instance for each aggregate of that type | that instance |
//! | `erased`, and another saga has a program for later events of that type | all its older instances in the tenant |
//! | a command that an erased aggregate refuses | its instance: the command may have been accepted before |
//!
//! Durable: a marker among the causes of an instance, or one row in `meta` for a saga and a tenant.
//!
//! Limit: commands that an instance requests while the past events are read do not wait.

use super::instance::Instance;
use super::transition::Sagas;
use super::{Incoming, keys};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::envelope::{AGGREGATE_ERASED, EventMessage};
use cloudlysis_machine::wire::id::{Name, TenantId, derive_hex};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};

/// The kind of the dead letter.
pub(super) const EVENTS_ERASED: &str = "events_erased";
/// Prefix of the row with the time of the last erasure of an aggregate whose events a saga reads.
pub(crate) const ERASED_AT: &[u8] = b"erased-at:";
/// The marker of an instance whose aggregate was erased.
const IS_INCOMPLETE: &str = "erasure/incomplete";
/// The marker of an instance that has had its dead letter.
const IS_REPORTED: &str = "erasure/reported";

fn erased_at_key(tenant: &TenantId, saga: &Name) -> Vec<u8> {
    [ERASED_AT, derive_hex(&[tenant.as_str(), saga.as_str()]).as_bytes()].concat()
}

/// Whether each instance of a saga starts with an event of the aggregate of this type that has its id.
fn follows_one_aggregate(definition: &SagaDef, kind: &Name) -> bool {
    definition.correlates_by_id(kind)
        && definition.starts_on_schedules.is_empty()
        && definition.starts_on.iter().all(|(aggregate, _)| aggregate == kind)
}

/// Whether a saga has a program for an event of this aggregate type that does not start it.
fn reads_later_events(definition: &SagaDef, kind: &Name) -> bool {
    definition.on_event.keys().any(|trigger| {
        matches!(trigger, Trigger::Event { aggregate, .. } if aggregate == kind)
            && !definition.is_started_by(trigger)
    })
}

fn is_refusal_of_erased(incoming: &Incoming) -> bool {
    let Incoming::WorkEnded(ended) = incoming else { return false };
    ended.outcome == WorkOutcome::Refused && ended.payload["code"] == AGGREGATE_ERASED
}

impl Sagas {
    /// Records which instances may lack the events of an aggregate, if its event `erased` is one of the past events.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn note_past_erasure<I, O>(
        &mut self,
        now: Now,
        erasure: &EventMessage,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        if !self.reads_past_events() {
            return Ok(());
        }

        let EventMessage { tenant, aggregate, id, timestamp, .. } = erasure;
        let erased_at = timestamp.as_deref().and_then(Wall::of_rfc3339).unwrap_or(now.wall);
        let definitions: Vec<_> =
            self.in_use().filter(|definition| reads_later_events(definition, aggregate)).cloned().collect();

        for definition in definitions {
            let saga = &definition.name;
            if !follows_one_aggregate(&definition, aggregate) {
                cx.put(Table::Meta, &erased_at_key(tenant, saga), &keys::position(erased_at.as_ms()));
                continue;
            }

            let instance = self.load(&keys::saga(tenant, saga, id), cx.txn())?;
            if instance.is_some_and(|instance| !instance.status.is_final()) {
                cx.put(Table::SagaCause, &keys::saga_cause(tenant, saga, id, IS_INCOMPLETE), b"");
            }
        }
        Ok(())
    }

    /// The cause of the dead letter, if an operator must decide whether the instance gets this message. That is asked once.
    pub(super) fn stop_if_incomplete<I, O>(
        &self,
        instance: &Instance,
        incoming: &Incoming,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Option<Cause>, Halt> {
        let is_rebuilt = instance.remade && !instance.status.is_final() && !self.reads_past_events();
        if !is_rebuilt || instance.paused.is_some() {
            return Ok(None);
        }

        let (tenant, saga, correlation) = incoming.subject();
        let marker = keys::saga_cause(tenant, saga, correlation, IS_REPORTED);
        let is_incomplete = is_refusal_of_erased(incoming) || may_lack_events(instance, incoming, cx.txn())?;
        if !is_incomplete || cx.txn().get(Table::SagaCause, &marker)?.is_some() {
            return Ok(None);
        }

        cx.put(Table::SagaCause, &marker, b"");
        let detail = "the instance was rebuilt without the events of an erased aggregate, and may have finished before";
        Ok(Some(Cause { kind: EVENTS_ERASED.into(), detail: detail.into() }))
    }
}

/// Whether the rebuild has found an erasure that concerns the instance of this message.
fn may_lack_events(instance: &Instance, incoming: &Incoming, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    let (tenant, saga, correlation) = incoming.subject();
    if txn.get(Table::SagaCause, &keys::saga_cause(tenant, saga, correlation, IS_INCOMPLETE))?.is_some() {
        return Ok(true);
    }

    let erased_at = txn.get(Table::Meta, &erased_at_key(tenant, saga))?.and_then(keys::parse_position);
    Ok(erased_at.is_some_and(|ms| instance.started_at() <= Some(Wall::from_ms(ms))))
}
