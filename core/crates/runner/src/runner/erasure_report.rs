//! What a runner can say about an erasure: who still has the data, and since when nobody has it.
//!
//! Durable: the times of each erasure in `saga_forgotten`. Erasures of earlier releases have none.

use super::registry::faults;
use crate::saga::keys::{self, Source};
use crate::saga::recovery::has_old_responses;
use cloudlysis_delivery::outbox;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{InjectedFaults, Now, ReadTxn, Result, StoreCx, Table, Wall, json};
use serde::{Deserialize, Serialize};

/// What a runner still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remains {
    /// Its instances are still searched for. Or its data may be in an earlier entry of the outbox, or in a response that a
    /// recovery keeps.
    pub is_pending: bool,
    /// The sagas and correlation ids of instances that are open, have a step in flight, or have dead letters.
    pub instances: Vec<(Name, EntityId)>,
    /// When the runner has last searched for its data, or removed some.
    pub changed_at: Option<Wall>,
}

/// An instance that still has data of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnerasedInstance {
    /// Its place in the list.
    pub position: Vec<u8>,
    pub instance: (TenantId, Name, EntityId),
    pub erased_at: Option<Wall>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Times {
    pub(super) began_at: Wall,
    changed_at: Wall,
    /// The position of the last entry that the outbox had then for the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_entry: Option<u64>,
}

impl Times {
    /// `unerased` is the key of an unerased instance of the erasure, or their prefix.
    pub(super) fn read(unerased: &[u8], txn: &dyn ReadTxn) -> Result<Option<Self>> {
        let row = txn.get(Table::SagaForgotten, &keys::erasure_times(unerased))?;
        row.map(json::decode).transpose().map_err(|error| Table::SagaForgotten.corrupt(error))
    }

    /// Records that the runner has worked on an erasure, and asks the store to leave no copies. Both have the same time.
    pub(super) fn note_change(
        now: Now,
        tenant: &TenantId,
        unerased: &[u8],
        injected: InjectedFaults,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let began_at = Self::read(unerased, cx.txn())?.map_or(now.wall, |times| times.began_at);
        // Injected fault: the outbox is not awaited.
        let last_entry = outbox::last_position(cx.txn(), tenant)?
            .filter(|_| !injected.has(faults::RUNNER_ERASURE_SKIPS_OUTBOX));
        let times = Self { began_at, changed_at: now.wall, last_entry };

        cx.put(Table::SagaForgotten, &keys::erasure_times(unerased), &json::encode(&times));
        cx.remove_copies(now);
        Ok(())
    }
}

/// Reads what is left of an aggregate, with at most `max` instances.
pub fn remains(txn: &dyn ReadTxn, tenant: &TenantId, source: &Source, max: usize) -> Result<Remains> {
    let prefix = keys::unerased_of(tenant, source);
    let unerased = unerased_with(txn, &prefix, b"", max)?.into_iter();
    let times = Times::read(&prefix, txn)?;

    let mut is_pending = txn.get(Table::Erasure, &keys::erased(tenant, source))?.is_some();
    is_pending |= has_old_responses(tenant, txn)?;
    if let Some(last_entry) = times.and_then(|times| times.last_entry) {
        is_pending |= outbox::has_unsettled(txn, tenant, &source.1, last_entry)?;
    }

    Ok(Remains {
        is_pending,
        instances: unerased
            .map(|UnerasedInstance { instance: (_, saga, correlation), .. }| (saga, correlation))
            .collect(),
        changed_at: times.map(|times| times.changed_at),
    })
}

/// At most `max` unerased instances after a position, of one tenant or of all.
pub fn unerased(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    after: &[u8],
    max: usize,
) -> Result<Vec<UnerasedInstance>> {
    unerased_with(txn, &tenant.map_or_else(|| keys::UNERASED.to_vec(), keys::unerased_in), after, max)
}

fn unerased_with(
    txn: &dyn ReadTxn,
    prefix: &[u8],
    after: &[u8],
    max: usize,
) -> Result<Vec<UnerasedInstance>> {
    let mut unerased = Vec::new();
    for row in Table::Erasure.rows(txn, prefix).after(after).take(max) {
        let (position, instance) = row?;
        let erased_at = Times::read(&position, txn)?.map(|times| times.began_at);
        unerased.extend(keys::parse_saga(&instance).map(|instance| UnerasedInstance {
            position,
            instance,
            erased_at,
        }));
    }
    Ok(unerased)
}
