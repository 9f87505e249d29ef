//! Messages for a child that has not been rebuilt yet.
//!
//! After the loss of a store, a parent starts its child again only when it reaches that step. That can be long after the events
//! and signals of the child were read, for example if an operator must first decide about an effect.
//!
//! ```text
//! message for a child saga, and no open instance has its id ─► kept
//! a rebuilt parent starts the child ─► its inbox gets the messages since the earliest time at which it can have started
//! ```
//!
//! Durable: the messages, in `saga_held`.
//!
//! Limits: messages are kept until the recovery is over, and up to [`KEPT_BYTES_MAX`].

use super::Past;
use crate::saga::instance::starts::aggregate_and_version;
use crate::saga::keys::{self, Source};
use crate::saga::store::erase::erased_at;
use crate::saga::{Incoming, InstanceEvent, Owned, Parent};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall};

const KEPT: TypedTable<Incoming> = TypedTable::new(Table::SagaHeld, decode, Incoming::encode);
const KEPT_BYTES_MAX: usize = 64 << 20;

pub(super) fn kept_bytes(txn: &dyn ReadTxn) -> Result<usize> {
    Table::SagaHeld.rows(txn, &Owned::KeptMessages.space()).map(|row| Ok(row?.1.len())).sum()
}

fn decode(row: &[u8]) -> Result<Incoming> {
    Incoming::decode(row).map_err(|error| Table::SagaHeld.corrupt(error))
}

impl Past {
    /// Keeps a message for a child saga that has no open instance with its id, if that may still be rebuilt.
    pub(crate) fn keep_for_child(&mut self, happened: &InstanceEvent, cx: &mut StoreCx<'_>) -> Result<()> {
        if !self.is_recovering || Parent::of(happened).is_some() {
            return Ok(());
        }

        let row = Incoming::Happened(Box::new(happened.clone())).encode();
        let erasure =
            happened.source().map(|source| erased_at(&happened.tenant, &source, cx.txn())).transpose()?;
        if self.kept_bytes + row.len() <= KEPT_BYTES_MAX && erasure.flatten().is_none() {
            let instance = keys::saga(&happened.tenant, &happened.saga, &happened.correlation);
            cx.put(Table::SagaHeld, &Owned::KeptMessages.key_for(&instance, &happened.cause), &row);
            self.kept_bytes += row.len();
        }
        Ok(())
    }

    /// Removes the messages that were kept for the child of this start. Returns those that it must receive, oldest first.
    pub(crate) fn take_kept(
        &mut self,
        key: &[u8],
        start: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Result<Vec<Incoming>> {
        let Some(earliest) = self.earliest_start(start) else { return Ok(Vec::new()) };

        let mut messages = Vec::new();
        for message in KEPT.take_all(&Owned::KeptMessages.key(key, b""), cx)? {
            self.kept_bytes = self.kept_bytes.saturating_sub(message.encode().len());
            if let Incoming::Happened(happened) = message
                && happened.at.or(happened.stored_at).is_none_or(|at| at >= earliest)
            {
                messages.push(happened);
            }
        }

        messages.sort_by_key(|happened| order(happened));
        Ok(messages.into_iter().map(Incoming::Happened).collect())
    }
}

/// Removes the kept events for which `is_erased` holds. A child that is rebuilt later lacks them, as it would if they had been
/// erased before the recovery.
pub(crate) fn erase_kept_messages(
    now: Now,
    is_erased: impl Fn(&TenantId, &Source) -> bool,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    for row in KEPT.rows(cx.txn(), &Owned::KeptMessages.space()) {
        let (key, message) = row?;
        if let Incoming::Happened(happened) = message
            && happened.source().is_some_and(|source| is_erased(&happened.tenant, &source))
        {
            cx.delete(Table::SagaHeld, &key);
            cx.remove_copies(now);
        }
    }
    Ok(())
}

/// Events and signals are in different streams, so only their times can be compared.
fn order(happened: &InstanceEvent) -> (Option<Wall>, Option<u64>, Option<u64>) {
    let version = aggregate_and_version(&happened.cause).map(|(_, version)| version);
    (happened.stored_at.or(happened.at), happened.stream_seq, version)
}
