//! Removals: the instances that the event `erased` has started, and their descendants. They usually tell other services to forget
//! a person, so the erasure waits for them.
//!
//! ```text
//! its start is sent, or waits ─► it is open, or a step is in flight ─┬─► ended: the row is deleted
//!                                       ▲                            └─► failed ── its retention ends ──► ended
//!                                       └────────────── restart ───────────┘
//! ```
//!
//! A removal has failed if its start was ignored or discarded, if it was killed or compensated, or if a step has failed after
//! its end. The end of a child is the outcome of a step, so its parent decides whether that is a failure.
//!
//! Durable: a row in `erasure` for each removal. It is written in the commit that sends or receives the start.
//!
//! - INV-ERS-4: an erasure is not clean while a saga that it has started is open, or a descendant of that saga.

use super::keys::{self, InstanceKey, Source};
use super::{Incoming, Instance, InstanceEvent, Status};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{Result, StoreCx, Table, Wall};
use serde::{Deserialize, Serialize};

pub(crate) const REMOVALS: TypedTable<Removal> = TypedTable::json(Table::Erasure);

#[derive(Serialize, Deserialize)]
pub(crate) struct Removal {
    pub(crate) instance: (TenantId, Name, EntityId),
    pub(crate) erased: Source,
    /// Set for a failure that the row of the instance does not show, or may not show after its next run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failed_at: Option<Wall>,
}

fn stage(key: InstanceKey<'_>, erased: &Source, failed_at: Option<Wall>, cx: &mut StoreCx<'_>) {
    let (tenant, saga, correlation) = key;
    let instance = (tenant.clone(), saga.clone(), correlation.clone());
    REMOVALS.put(&keys::removal(key, erased), &Removal { instance, erased: erased.clone(), failed_at }, cx);
}

/// Records a removal that starts, or starts again.
pub(crate) fn add(key: InstanceKey<'_>, erased: &Source, cx: &mut StoreCx<'_>) {
    stage(key, erased, None, cx);
}

/// Records the removal that a message starts, and returns whether it is new. The copy of a start must not hide a failure.
pub(crate) fn add_if_new(message: &Incoming, cx: &mut StoreCx<'_>) -> Result<bool> {
    let Some(erased) = message.erasure() else { return Ok(false) };
    let is_new = cx.txn().get(Table::Erasure, &keys::removal(message.subject(), &erased))?.is_none();
    if is_new {
        add(message.subject(), &erased, cx);
    }
    Ok(is_new)
}

pub(crate) fn record_failure(now: Wall, key: InstanceKey<'_>, erased: &Source, cx: &mut StoreCx<'_>) {
    stage(key, erased, Some(now), cx);
}

/// Records that no program will run for this message, if it starts a removal.
pub(crate) fn record_lost_start(now: Wall, start: &InstanceEvent, cx: &mut StoreCx<'_>) {
    if let Some(erased) = start.erasure() {
        record_failure(now, start.subject(), &erased, cx);
    }
}

impl Instance {
    /// Whether this run has finished, and may have left its work undone.
    pub(crate) fn has_failed_as_removal(&self) -> bool {
        matches!(self.status, Status::Compensated | Status::Killed) && self.parent.is_none()
    }
}
