//! Chooses the items of a new batch, with their versions. It reads committed rows, so it can run beside the machine.
//!
//! Limit: it ends soon after it has found more than [`ITEMS_MAX`] items. The caller refuses such a selection.

use super::registry::faults;
use super::{
    ActionName, BatchKey, BatchState, EffectVersion, Fingerprint, ITEMS_MAX, InstanceVersion, ItemOutcome,
    Row, Target, queries,
};
use crate::saga;
use crate::saga::queries::{InstanceFilter, ListedInstance, StatusFilter};
use cloudlysis_delivery::effect;
use cloudlysis_delivery::effect::queries::{EffectFilter, ListedEffect, Stage};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result};
use cloudlysis_manifest::program::Natives;
use std::collections::{BTreeMap, BTreeSet};

/// The size of the pages that are read from a list.
const PAGE_ITEMS: usize = 10_000;

/// Which items a batch gets. A filter must name the tenant of the batch.
#[derive(Clone, PartialEq, Debug)]
pub enum Selection {
    Instances {
        filter: Box<InstanceFilter>,
        natives: Natives,
        /// Sagas that are left out, unless the filter names them.
        only_by_name: BTreeSet<Name>,
    },
    InstanceIds(BTreeSet<(Name, EntityId)>),
    /// Without a stage, the effects that are not settled.
    Effects(EffectFilter),
    EffectIds(BTreeSet<CommandId>),
    /// The items of an earlier batch, with the versions that they had then. If that batch was stopped, the same
    /// action leaves out the items that it has done.
    Batch(BatchKey, ActionName),
}

impl Selection {
    /// The items. There are none for an earlier batch that is unknown or lacks some of its items.
    pub fn targets(
        self,
        txn: &dyn ReadTxn,
        tenant: &TenantId,
        faults: InjectedFaults,
    ) -> Result<Vec<Target>> {
        let targets = self.find(txn, tenant)?;
        // Injected fault: the items keep their order.
        if faults.has(faults::BATCH_CHILD_COMES_FIRST) {
            Ok(targets)
        } else {
            parents_first(txn, tenant, targets)
        }
    }

    fn find(self, txn: &dyn ReadTxn, tenant: &TenantId) -> Result<Vec<Target>> {
        match self {
            Self::Instances { filter, natives, only_by_name } => {
                matching_instances(txn, &natives, &filter, &only_by_name)
            }
            Self::InstanceIds(ids) => ids
                .into_iter()
                .map(|(saga, correlation)| {
                    instance(txn, tenant, saga, correlation, &InstanceFilter::default())
                })
                .collect(),
            Self::Effects(filter) => matching_effects(txn, &filter),
            Self::EffectIds(ids) => ids.into_iter().map(|id| effect(txn, tenant, id)).collect(),
            Self::Batch(key, action) => of_earlier_batch(txn, &key, action),
        }
    }
}

/// Puts each instance behind its parent, and tells it where that is (INV-BATCH-2). All others keep their order.
fn parents_first(txn: &dyn ReadTxn, tenant: &TenantId, targets: Vec<Target>) -> Result<Vec<Target>> {
    let mut positions = BTreeMap::new();
    let mut parents = Vec::new();
    for (position, target) in targets.iter().enumerate() {
        let Target::Instance { saga, correlation, .. } = target else { return Ok(targets) };
        positions.insert((saga.clone(), correlation.clone()), position);
        parents
            .push(saga::queries::row(txn, tenant, saga, correlation)?.and_then(|instance| instance.parent));
    }

    // From each instance whose parent is not selected, down to its descendants.
    let mut children = vec![Vec::new(); targets.len()];
    let mut stack = Vec::new();
    for (position, parent) in parents.into_iter().enumerate().rev() {
        match parent.and_then(|parent| positions.get(&(parent.saga, parent.id))) {
            Some(parent) => children[*parent].push(position),
            None => stack.push((position, None)),
        }
    }

    let mut unsorted: Vec<Option<Target>> = targets.into_iter().map(Some).collect();
    let mut sorted = Vec::new();
    while let Some((position, of_parent)) = stack.pop() {
        stack.extend(children[position].iter().map(|child| (*child, Some(sorted.len() as u64))));
        sorted.extend(unsorted[position].take());
        if let Some(Target::Instance { parent, .. }) = sorted.last_mut() {
            *parent = of_parent;
        }
    }

    // Ids can be used again, so instances can name each other as parents.
    sorted.extend(unsorted.into_iter().flatten());
    Ok(sorted)
}

fn of_earlier_batch(txn: &dyn ReadTxn, key: &BatchKey, action: ActionName) -> Result<Vec<Target>> {
    let Some(Row { batch, .. }) = Row::read(txn, key)?.filter(|row| row.stored >= row.batch.items) else {
        return Ok(Vec::new());
    };

    let mut items = queries::items_from(txn, key, 0, ITEMS_MAX)?;
    if batch.state == BatchState::Stopped && batch.action == action && !batch.dry_run {
        items.retain(|item| item.result.as_ref().is_none_or(|result| result.outcome != ItemOutcome::Done));
    }
    Ok(items.into_iter().map(|item| item.target).collect())
}

fn instance(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: Name,
    correlation: EntityId,
    filter: &InstanceFilter,
) -> Result<Target> {
    let is_selected_by_wait = filter.step.is_some()
        || filter.cause.is_some()
        || matches!(filter.status, Some(StatusFilter::Stuck | StatusFilter::Paused));

    let instance = saga::queries::row(txn, tenant, &saga, &correlation)?;
    let version = instance.as_ref().map(InstanceVersion::of);
    let waiting = instance.as_ref().filter(|_| is_selected_by_wait).map(Fingerprint::of);
    Ok(Target::Instance { saga, correlation, version, waiting, cause: filter.cause, parent: None })
}

fn effect(txn: &dyn ReadTxn, tenant: &TenantId, command_id: CommandId) -> Result<Target> {
    let version = effect::queries::show(txn, tenant, &command_id)?.as_ref().map(EffectVersion::of);
    Ok(Target::Effect { command_id, version })
}

fn matching_instances(
    txn: &dyn ReadTxn,
    natives: &Natives,
    filter: &InstanceFilter,
    only_by_name: &BTreeSet<Name>,
) -> Result<Vec<Target>> {
    let is_wanted = |listed: &ListedInstance| filter.saga.is_some() || !only_by_name.contains(&listed.saga);

    let mut targets = Vec::new();
    let mut next = Some(Vec::new());
    while let Some(from) = next.filter(|_| targets.len() <= ITEMS_MAX) {
        let page = saga::queries::list(txn, natives, filter, &from, PAGE_ITEMS)?;
        for listed in page.instances.into_iter().filter(is_wanted) {
            targets.push(instance(txn, &listed.tenant_id, listed.saga, listed.correlation, filter)?);
        }
        next = page.next;
    }
    Ok(targets)
}

fn matching_effects(txn: &dyn ReadTxn, filter: &EffectFilter) -> Result<Vec<Target>> {
    let stages = filter.stage.map_or_else(|| vec![Stage::Open, Stage::NeedsAttention], |stage| vec![stage]);
    let target = |ListedEffect { command_id, row, .. }| Target::Effect {
        command_id,
        version: Some(EffectVersion::of(&row)),
    };

    let mut targets = Vec::new();
    for stage in stages {
        let filter = EffectFilter { stage: Some(stage), ..filter.clone() };
        let mut next = Some(Vec::new());
        while let Some(from) = next.filter(|_| targets.len() <= ITEMS_MAX) {
            let page = effect::queries::list(txn, &filter, &from, PAGE_ITEMS)?;
            targets.extend(page.effects.into_iter().map(target));
            next = page.next;
        }
    }
    Ok(targets)
}
