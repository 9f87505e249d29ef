//! Instances that are affected by lost events: they reacted to such an event, or one of their commands caused it.
//!
//! When the end of a stream is lost, its messages cannot be read any more. But the row of each instance contains the
//! last event to which it reacted, and the last event that its commands caused. The ledger contains the outcomes of its
//! effects.
//!
//! Limit: the row does not contain the dead letters of the instance (`dlq ls` shows them).
//!
//! Reads committed rows only, so it also works when the partition has stopped. The size of a page is limited. The next
//! page starts at the key that the page returns.

use super::list::SCANNED_MAX;
use crate::saga::instance::INSTANCES;
use crate::saga::{Incoming, Instance, WorkState, inbox, keys};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_delivery::effect;
use cloudlysis_delivery::effect::audit::Verdict;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, Table};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// An instance that is affected by the loss of all events from a sequence on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AffectedInstance {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub status: Cow<'static, str>,
    /// The event with which it started, as sequence in `AGGREGATE_EVENTS`.
    pub began_seq: Option<u64>,
    /// The last event to which it reacted. `None` if it only reacted under release 0.1.0, which did not store the
    /// sequence. Then it may have reacted to a lost event.
    pub reacted_seq: Option<u64>,
    /// The last event that one of its commands caused.
    pub brought_seq: Option<u64>,
    /// Its work items, in order.
    pub work: Vec<RequestedWork>,
}

/// A work item of an affected instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestedWork {
    /// The name in the manifest.
    pub name: Name,
    /// The id of the command.
    pub command_id: CommandId,
    /// Whether it compensates another work item.
    pub compensates: bool,
    pub state: WorkState,
    /// The name of the effect, if it is an effect in this ledger.
    pub effect: Option<Name>,
    /// Whether the effect was carried out, as far as the ledger knows.
    pub verdict: Option<Verdict>,
}

/// A page of affected instances.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Ordered by key.
    pub instances: Vec<AffectedInstance>,
    /// The key at which the next page starts; `None` after the last page.
    pub next: Option<Vec<u8>>,
}

/// Lists the instances, of one tenant or of all, that are or may be affected by the loss of all events from `from_seq`
/// on. The page starts at the key `from`.
pub fn list(
    txn: &dyn ReadTxn,
    (from_seq, tenant): (u64, Option<&TenantId>),
    from: &[u8],
    limit: usize,
) -> Result<Page> {
    let mut page = Page::default();
    let txn = &OfTenant(txn, tenant);
    for (scanned, row) in INSTANCES.rows_from(txn, b"", from).enumerate() {
        let (key, instance) = row?;
        if page.instances.len() == limit || scanned == SCANNED_MAX {
            page.next = Some(key);
            break;
        }

        let is_lost = |seq: u64| seq >= from_seq;
        let has_lost_event =
            inbox::messages(&key, &instance, txn.0)?.iter().filter_map(Incoming::event_seq).any(is_lost);

        // Without a recorded sequence, the instance may have reacted to a lost event.
        if has_lost_event
            || instance.reacted_to.is_none_or(is_lost)
            || instance.last_caused_event.is_some_and(is_lost)
        {
            page.instances.push(affected(txn.0, &key, instance.with_list_items(txn.0, &key)?)?);
        }
    }
    Ok(page)
}

/// Describes an instance for the list, with what the ledger knows about each of its effects. `key` is that of its row.
fn affected(txn: &dyn ReadTxn, key: &[u8], instance: Instance) -> Result<AffectedInstance> {
    let corrupt = || Table::Saga.corrupt("a key is not the key of an instance");
    let (tenant_id, saga, correlation) = keys::parse_saga(key).ok_or_else(corrupt)?;

    let mut work = Vec::with_capacity(instance.works.len());
    for item in instance.works {
        let row = effect::queries::show(txn, &tenant_id, &item.id)?;
        work.push(RequestedWork {
            name: item.name,
            command_id: item.id,
            compensates: item.compensates,
            state: item.state,
            verdict: row.as_ref().map(Verdict::of),
            effect: row.map(|row| row.effect),
        });
    }

    Ok(AffectedInstance {
        tenant_id,
        saga,
        correlation,
        status: instance.status.as_str().into(),
        began_seq: instance.began_with.map(|began| began.stream_seq),
        reacted_seq: instance.reacted_to,
        brought_seq: instance.last_caused_event,
        work,
    })
}
