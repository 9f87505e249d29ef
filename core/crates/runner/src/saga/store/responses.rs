//! The responses of services in the ledger. They can repeat the data of a call, so an erasure removes them with their instance.
//!
//! The row and the history of an instance name its effects. An effect that the history does not name gets a row in `saga_done`,
//! if the ledger has a response for it.

use crate::saga::history::{self, Received};
use crate::saga::instance::Instance;
use crate::saga::{InstanceKey, Owned, keys};
use cloudlysis_delivery::effect::{self, LedgerRow};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_machine::{CollectTree, ReadTxn, Result, StoreCx, Table};
use std::collections::BTreeSet;

const REMEMBERED: TypedTable<CommandId> = TypedTable::json(Table::SagaDone);

/// Records a step of the instance with this key, if the ledger has responses for it.
pub(crate) fn remember(tenant: &TenantId, key: &[u8], id: &CommandId, cx: &mut StoreCx<'_>) -> Result<()> {
    if without_responses(tenant, id, cx.txn())?.is_some() {
        REMEMBERED.put(&Owned::Responses.key_for(key, id.as_str()), id, cx);
    }
    Ok(())
}

/// The same for all steps of an instance whose history is replaced.
pub(crate) fn remember_all(key: InstanceKey<'_>, instance: &Instance, cx: &mut StoreCx<'_>) -> Result<()> {
    let (tenant, saga, correlation) = key;
    let row_key = keys::saga(tenant, saga, correlation);
    work_ids(key, instance, cx.txn())?.iter().try_for_each(|id| remember(tenant, &row_key, id, cx))
}

/// Removes the responses to the settled effects of an instance from the ledger.
pub(crate) fn remove(key: InstanceKey<'_>, instance: &Instance, cx: &mut StoreCx<'_>) -> Result<()> {
    let (tenant, ..) = key;
    work_ids(key, instance, cx.txn())?.iter().try_for_each(|id| remove_one(tenant, id, cx))
}

pub(crate) fn remove_one(tenant: &TenantId, id: &CommandId, cx: &mut StoreCx<'_>) -> Result<()> {
    if let Some(erased) = without_responses(tenant, id, cx.txn())? {
        cx.put(Table::Effect, &effect::keys::effect(tenant, id), &erased);
    }
    Ok(())
}

/// The ids of all steps of an instance for which the ledger may have responses.
fn work_ids(key: InstanceKey<'_>, instance: &Instance, txn: &dyn ReadTxn) -> Result<BTreeSet<CommandId>> {
    let history = history::read(txn, key, instance)?;
    let ended = history.entries.iter().chain(&history.newest).filter_map(|entry| {
        let Received::Message { event, .. } = &entry.received else { return None };
        CommandId::parse(event["command_id"].as_str()?).ok()
    });
    let mut ids: BTreeSet<_> = ended.chain(instance.works.iter().map(|work| work.id.clone())).collect_tree();

    let (tenant, saga, correlation) = key;
    let remembered = Owned::Responses.rows(&keys::saga(tenant, saga, correlation), txn)?;
    ids.extend(remembered.into_iter().map(|(_, id)| id));
    Ok(ids)
}

/// The ledger row of a step without its responses, if it is a settled effect that has some.
pub(crate) fn without_responses(
    tenant: &TenantId,
    id: &CommandId,
    txn: &dyn ReadTxn,
) -> Result<Option<Vec<u8>>> {
    let Some(stored) = txn.get(Table::Effect, &effect::keys::effect(tenant, id))? else { return Ok(None) };
    let row = LedgerRow::decode(stored)?;
    let is_settled = matches!(row.phase, effect::Phase::Settled { .. });

    let erased = row.without_responses().encode();
    Ok((is_settled && erased != stored).then_some(erased))
}
