//! What an instance has of erased aggregates: which ones it has received events of, and how it loses its data.
//!
//! A finished instance keeps its row, so that it still ignores repeated events. It loses its state, its result, its history and the
//! items of its steps.
//!
//! Limit: a truncated history does not show all events. Then the first event counts too, and the aggregate with the id of the
//! instance, if the saga correlates its type by that id.

use super::Instances;
use super::compressed::InlineHistory;
use crate::saga::definitions::Definitions;
use crate::saga::history::{self, Extent, Received};
use crate::saga::instance::Instance;
use crate::saga::message::{Incoming, InstanceEvent};
use crate::saga::recovery::holds;
use crate::saga::registry::faults;
use crate::saga::{InstanceKey, keys};
use cloudlysis_delivery::effect::{self, LedgerRow};
use cloudlysis_machine::wire::envelope::is_erasure;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{CollectTree, ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::Trigger;
use serde_json::Value;
use std::collections::BTreeSet;

/// The type and the id of an aggregate.
pub(crate) type Source = (Name, EntityId);

/// The aggregate of a message, if it is an event.
fn aggregate_of(trigger: &Trigger, event: &Value) -> Option<Source> {
    let Trigger::Event { aggregate, .. } = trigger else { return None };
    Some((aggregate.clone(), EntityId::parse(event["aggregate_id"].as_str()?).ok()?))
}

/// The aggregate whose data is in a message. The event `erased` has none.
fn source_of(trigger: &Trigger, event: &Value) -> Option<Source> {
    let has_data = !is_erasure(event["name"].as_str()?, &event["payload"]);
    aggregate_of(trigger, event).filter(|_| has_data)
}

impl InstanceEvent {
    pub(crate) fn source(&self) -> Option<Source> {
        source_of(&self.trigger, &self.event)
    }
}

/// The aggregate whose data is in a stored message for an instance.
pub(crate) fn source_in(row: &[u8]) -> Option<Source> {
    let Ok(Incoming::Happened(happened)) = Incoming::decode(row) else { return None };
    happened.source()
}

/// Whether a stored message for an instance is an event of an aggregate for which `is_wanted` holds, `erased` included.
pub(crate) fn is_event_of(row: &[u8], is_wanted: impl Fn(&Source) -> bool) -> bool {
    let Ok(Incoming::Happened(happened)) = Incoming::decode(row) else { return false };
    aggregate_of(&happened.trigger, &happened.event).is_some_and(|source| is_wanted(&source))
}

/// The aggregates whose events an instance has received, or may have received.
pub(crate) fn sources(
    key: InstanceKey<'_>,
    instance: &Instance,
    definitions: &Definitions,
    txn: &dyn ReadTxn,
) -> Result<BTreeSet<Source>> {
    let (tenant, saga, correlation) = key;
    let mut sources: BTreeSet<Source> = instance.unapplied().filter_map(InstanceEvent::source).collect_tree();

    let history = history::read(txn, key, instance)?;
    for entry in history.entries.iter().chain(&history.newest) {
        if let Received::Message { trigger, event } = &entry.received {
            sources.extend(source_of(trigger, event));
        }
    }
    if history.truncated && !instance.state.is_null() {
        sources.extend(instance.first_source());
        for definition in definitions.of_saga(saga) {
            let by_id = definition.aggregates().into_iter().filter(|kind| definition.correlates_by_id(kind));
            sources.extend(by_id.map(|kind| (kind, correlation.clone())));
        }
    }

    if instance.paused.is_some() {
        let held = keys::saga_waiting_input_prefix(tenant, saga, correlation);
        for row in Table::SagaHeld.rows(txn, &held) {
            sources.extend(source_in(&row?.1));
        }
    }
    Ok(sources)
}

impl Instance {
    /// The aggregate of the event with which it started. Its cause is `event/TYPE/ID/VERSION`.
    fn first_source(&self) -> Option<Source> {
        let mut parts = self.began_with.as_ref()?.cause.strip_prefix("event/")?.split('/');
        Some((Name::parse(parts.next()?).ok()?, EntityId::from_token(parts.next()?)?))
    }
}

impl Instances {
    /// Removes the data of an instance, if it has finished. Returns whether nothing is left: a step in flight still has its
    /// payload.
    pub(crate) fn erase_data(&mut self, key: InstanceKey<'_>, cx: &mut StoreCx<'_>) -> Result<bool> {
        let (tenant, saga, correlation) = key;
        let row_key = keys::saga(tenant, saga, correlation);
        let Some(row) = cx.txn().get(Table::Saga, &row_key)? else { return Ok(true) };
        let mut instance = Instance::decode(row)?.with_list_items(cx.txn(), &row_key)?;
        let has_messages = instance.unapplied().next().is_some() || holds::exist(cx.txn(), &row_key)?;
        if !instance.status.is_final() || has_messages {
            return Ok(false);
        }

        remove_responses(key, &instance, cx)?;
        Table::SagaDone.delete_all(&keys::saga_done_prefix(tenant, saga, correlation), cx)?;
        Table::SagaHistory.delete_all(&keys::saga_history_prefix(&row_key), cx)?;

        instance.state = Value::Null;
        // Injected fault: the result stays.
        instance.result = instance.result.filter(|_| self.faults.has(faults::SAGA_ERASURE_KEEPS_RESULT));
        instance.works.iter_mut().for_each(|work| work.item = None);
        instance.last_moved_out = None;
        // Injected fault: the history stays in a compressed row.
        if !self.faults.has(faults::SAGA_ERASURE_KEEPS_HISTORY) {
            instance.inline_history = Some(InlineHistory::default());
        }
        instance.history = Some(Extent::default());
        instance.truncate_history();

        self.cache.remove(&row_key);
        let erased = instance.encode();
        if erased != row {
            self.index.on_changed(&row_key, &instance, cx)?;
            cx.put(Table::Saga, &row_key, &erased);
        }
        Ok(!instance.has_work_in_flight())
    }
}

/// Removes the responses to the settled effects of an instance from the ledger.
pub(crate) fn remove_responses(
    key: InstanceKey<'_>,
    instance: &Instance,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let (tenant, ..) = key;
    for id in work_ids(key, instance, cx.txn())? {
        if let Some(erased) = without_responses(tenant, &id, cx.txn())? {
            cx.put(Table::Effect, &effect::keys::effect(tenant, &id), &erased);
        }
    }
    Ok(())
}

/// The ids of the steps in the row of an instance, and of those whose outcomes are in its history.
fn work_ids(key: InstanceKey<'_>, instance: &Instance, txn: &dyn ReadTxn) -> Result<BTreeSet<CommandId>> {
    let history = history::read(txn, key, instance)?;
    let ended = history.entries.iter().chain(&history.newest).filter_map(|entry| {
        let Received::Message { event, .. } = &entry.received else { return None };
        CommandId::parse(event["command_id"].as_str()?).ok()
    });
    Ok(ended.chain(instance.works.iter().map(|work| work.id.clone())).collect_tree())
}

/// The ledger row of a step without its responses, if it is a settled effect that has some.
pub(crate) fn without_responses(
    tenant: &TenantId,
    id: &CommandId,
    txn: &dyn ReadTxn,
) -> Result<Option<Vec<u8>>> {
    let Some(stored) = txn.get(Table::Effect, &effect::keys::effect(tenant, id))? else { return Ok(None) };
    let row = LedgerRow::decode(stored)?;

    let erased = row.encode_without_responses();
    let is_settled = matches!(row.phase, effect::Phase::Settled { .. });
    Ok((is_settled && erased != stored).then_some(erased))
}
