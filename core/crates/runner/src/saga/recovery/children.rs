//! Messages for a child that has not been rebuilt yet.
//!
//! After the loss of a store, a parent starts its child again only when it reaches that step. That can be long after the events
//! and signals of the child were read, for example if an operator must first decide about an effect.
//!
//! ```text
//! message for a child saga, and no open instance has its id ─► kept
//! a rebuilt parent starts the child ─► the child gets the messages since the earliest time at which it can have started
//! ```
//!
//! Durable: the messages, in `saga_held`.
//!
//! Limits: messages are kept until the recovery is over, and up to [`KEPT_BYTES_MAX`]. If one is dropped earlier, all rebuilt
//! children count as incomplete (`lost`).

use super::{Past, lost};
use crate::saga::inbox::held::HELD;
use crate::saga::instance::sources::Source;
use crate::saga::instance::starts::aggregate_and_version;
use crate::saga::message::{Incoming, InstanceEvent};
use crate::saga::{Child, Instance, Parent, Work, keys};
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall};

const KEPT_BYTES_MAX: usize = 64 << 20;

pub(super) fn kept_bytes(txn: &dyn ReadTxn) -> Result<usize> {
    Table::SagaHeld.rows(txn, keys::KEPT_MESSAGES).map(|row| Ok(row?.1.len())).sum()
}

fn is_erased(happened: &InstanceEvent, txn: &dyn ReadTxn) -> Result<bool> {
    let Some(source) = happened.source() else { return Ok(false) };
    Ok(txn.get(Table::SagaForgotten, &keys::erased(&happened.tenant, &source))?.is_some())
}

impl Work {
    /// The instance that it has started, unless that has finished.
    pub(super) fn open_child(
        &self,
        tenant: &TenantId,
        txn: &dyn ReadTxn,
    ) -> Result<Option<(&Child, Instance)>> {
        let Some(name) = self.child.as_deref() else { return Ok(None) };
        let Some(child) = Instance::read(txn, &keys::saga(tenant, &name.saga, &name.id))? else {
            return Ok(None);
        };
        let is_own = child.parent.as_ref().is_some_and(|parent| parent.command_id == self.id);
        Ok((is_own && !child.status.is_final()).then_some((name, child)))
    }
}

impl Past {
    /// Keeps a message for a child saga that has no open instance with its id, if that may still be rebuilt.
    pub(crate) fn keep_for_child(&mut self, happened: &InstanceEvent, cx: &mut StoreCx<'_>) -> Result<()> {
        if !self.is_recovering || Parent::of(happened).is_some() {
            return Ok(());
        }

        let row = Incoming::Happened(Box::new(happened.clone())).encode();
        if self.kept_bytes + row.len() > KEPT_BYTES_MAX || is_erased(happened, cx.txn())? {
            lost::note_incomplete_children(cx);
            return Ok(());
        }

        let InstanceEvent { tenant, saga, correlation, cause, .. } = happened;
        self.kept_bytes += row.len();
        cx.put(Table::SagaHeld, &keys::kept_message(tenant, saga, correlation, cause), &row);
        Ok(())
    }

    /// Removes the messages that were kept for the child of this start. Returns those that it must receive, oldest first.
    pub(crate) fn take_kept(&mut self, start: &InstanceEvent, cx: &mut StoreCx<'_>) -> Result<Vec<Incoming>> {
        let Some(earliest) = self.earliest_start(start) else { return Ok(Vec::new()) };

        let mut messages = Vec::new();
        for message in
            HELD.take_all(&keys::kept_messages(&start.tenant, &start.saga, &start.correlation), cx)?
        {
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
    for row in HELD.rows(cx.txn(), keys::KEPT_MESSAGES) {
        let (key, message) = row?;
        if let Incoming::Happened(happened) = message
            && happened.source().is_some_and(|source| is_erased(&happened.tenant, &source))
        {
            cx.delete(Table::SagaHeld, &key);
            cx.remove_copies(now);
            lost::note_incomplete_children(cx);
        }
    }
    Ok(())
}

/// Events and signals are in different streams, so only their times can be compared.
fn order(happened: &InstanceEvent) -> (Option<Wall>, Option<u64>, Option<u64>) {
    let version = aggregate_and_version(&happened.cause).map(|(_, version)| version);
    (happened.stored_at.or(happened.at), happened.stream_seq, version)
}
