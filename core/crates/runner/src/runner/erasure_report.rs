//! What a runner can say about an erasure: who still has the data or removes it elsewhere, and since when nobody has it.
//!
//! Durable: the times of each erasure in `saga_forgotten`. Erasures of earlier releases have none.

use super::registry::faults;
use super::removal_progress::Progress;
use crate::saga::keys::{self, Source};
use crate::saga::recovery::has_old_responses;
use crate::saga::removals::REMOVALS;
use cloudlysis_consumer::dead_letters::DeadLetterKey;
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
    /// The instances for which the erasure waits, each once.
    pub instances: Vec<UnerasedInstance>,
    /// The dead letters of the outbox that may have its data.
    pub dead_letters: Vec<DeadLetterKey>,
    /// When the runner has last searched for its data, or removed some.
    pub changed_at: Option<Wall>,
}

impl Remains {
    /// Whether the erasure waits for nothing. That is also true before the runner has read it.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        !self.is_pending && self.instances.is_empty() && self.dead_letters.is_empty()
    }
}

/// An instance for which the erasure of an aggregate waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnerasedInstance {
    /// Its place in the list.
    pub position: Vec<u8>,
    pub instance: (TenantId, Name, EntityId),
    pub reason: Reason,
    pub erased_at: Option<Wall>,
}

/// Why an erasure waits for an instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// It has data of the aggregate, and is open, has a step in flight, or has dead letters.
    #[default]
    HasData,
    /// The erasure has started it or an ancestor, and it has not ended.
    RemovalOpen,
    /// The same, but it has ended without doing all its work.
    RemovalFailed,
    /// The same, but a restart would not do that work: the start was ignored or discarded, or another run has followed.
    RemovalLost,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Times {
    pub(super) began_at: Wall,
    changed_at: Wall,
    /// The position of the last entry that the outbox had got by then.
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
        unerased: &[u8],
        injected: InjectedFaults,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let began_at = Self::read(unerased, cx.txn())?.map_or(now.wall, |times| times.began_at);
        // Injected fault: the outbox is not awaited.
        let last_entry =
            outbox::last_position(cx.txn())?.filter(|_| !injected.has(faults::RUNNER_ERASURE_SKIPS_OUTBOX));
        let times = Self { began_at, changed_at: now.wall, last_entry };

        cx.put(Table::SagaForgotten, &keys::erasure_times(unerased), &json::encode(&times));
        cx.remove_copies(now);
        Ok(())
    }
}

/// Reads what is left of an aggregate, with at most `max` instances of each kind, and as many dead letters.
pub fn remains(txn: &dyn ReadTxn, tenant: &TenantId, source: &Source, max: usize) -> Result<Remains> {
    let prefix = keys::unerased_of(tenant, source);
    let times = Times::read(&prefix, txn)?;

    let mut instances = removals(txn, &keys::removals_like(&prefix), b"", max)?;
    let mut others = with_data(txn, &prefix, b"", max)?;
    others.retain(|other| instances.iter().all(|removal| removal.instance != other.instance));
    instances.extend(others);

    let mut dead_letters = Vec::new();
    let mut is_pending = txn.get(Table::Erasure, &keys::erased(tenant, source))?.is_some();
    is_pending |= has_old_responses(tenant, txn)?;
    if let Some(last_entry) = times.and_then(|times| times.last_entry) {
        is_pending |= outbox::has_unsettled(txn, tenant, &source.1, last_entry)?;
        dead_letters = outbox::unsettled_lanes(txn, tenant, &source.1, last_entry, max)?;
    }

    Ok(Remains { is_pending, instances, dead_letters, changed_at: times.map(|times| times.changed_at) })
}

/// At most `max` instances for which erasures wait, after a position, of one tenant or of all.
pub fn unerased(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    after: &[u8],
    max: usize,
) -> Result<Vec<UnerasedInstance>> {
    let prefix = tenant.map_or_else(|| keys::UNERASED.to_vec(), keys::unerased_in);

    // The keys of removals are sorted behind the others.
    let mut found = with_data(txn, &prefix, after, max)?;
    found.extend(removals(txn, &keys::removals_like(&prefix), after, max - found.len())?);
    Ok(found)
}

fn removals(txn: &dyn ReadTxn, prefix: &[u8], after: &[u8], max: usize) -> Result<Vec<UnerasedInstance>> {
    let mut found = Vec::new();
    for row in Table::Erasure.rows(txn, prefix).after(after).take(max) {
        let (position, row) = row?;
        let removal = REMOVALS.decode(&row)?;
        let reason = match removal.progress(txn)? {
            Progress::Failed => Reason::RemovalFailed,
            Progress::Lost => Reason::RemovalLost,
            // One that has ended is listed until a pass records the time.
            Progress::Deferred | Progress::Open | Progress::Ended => Reason::RemovalOpen,
        };

        let erased_at = Times::read(&position, txn)?.map(|times| times.began_at);
        found.push(UnerasedInstance { position, instance: removal.instance, reason, erased_at });
    }
    Ok(found)
}

pub(super) fn with_data(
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
            reason: Reason::HasData,
            erased_at,
        }));
    }
    Ok(unerased)
}
