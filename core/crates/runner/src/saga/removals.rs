//! Removals: the instances that the event `erased` has started, and their descendants. They usually tell other services to forget
//! a person, so the erasure waits for them.
//!
//! ```text
//! its start is sent, or waits ─► it is open, or a step is in flight ─┬─► ended: the row is deleted
//!                                       ▲                            └─► failed ── its retention ends ──► ended
//!                                       └────────────── restart ───────────┘
//! ```
//!
//! A removal has failed if it was killed or compensated, or if a step has failed after its end. The end of a child is
//! the outcome of a step, so its parent decides whether that is a failure.
//!
//! Durable: a row in `erasure` for each removal. It is written in the commit that sends or receives the start.
//!
//! - INV-ERS-4: an erasure is not clean while a saga that it has started is open, or a descendant of that saga.

use super::keys::{self, InstanceKey, Source};
use super::store::earlier_runs;
use super::{Incoming, Instance, Status, inbox, queries};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::keys::deferred_prefix;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table, Wall};
use serde::{Deserialize, Serialize};

pub(crate) const REMOVALS: TypedTable<Removal> = TypedTable::json(Table::Erasure);

#[derive(Serialize, Deserialize)]
pub(crate) struct Removal {
    pub(crate) instance: (TenantId, Name, EntityId),
    erased: Source,
    /// Set for a failure that the row of the instance does not show: of a step after its end, or of an earlier run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failed_at: Option<Wall>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// It has not started, and its start may be among the deferred messages.
    Deferred,
    Open,
    Failed,
    Ended,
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

impl Instance {
    /// Whether this run has finished, and may have left its work undone.
    pub(crate) fn has_failed_as_removal(&self) -> bool {
        matches!(self.status, Status::Compensated | Status::Killed) && self.parent.is_none()
    }
}

impl Removal {
    pub(crate) fn progress(&self, txn: &dyn ReadTxn) -> Result<Progress> {
        let (tenant, saga, correlation) = &self.instance;
        let instance = queries::row(txn, tenant, saga, correlation)?;
        if self.is_start_blocked(txn)? {
            return Ok(Progress::Open);
        }

        let is_own_run = instance.as_ref().is_some_and(|instance| self.is_current_run_of(instance));
        if !is_own_run && Table::Deferred.has_any(txn, &deferred_prefix(tenant, saga))? {
            return Ok(Progress::Deferred);
        }
        let Some(instance) = instance else { return Ok(Progress::Ended) };

        let key = keys::saga(tenant, saga, correlation);
        let is_open = (is_own_run && (!instance.status.is_final() || instance.has_work_in_flight()))
            || inbox::messages(&key, &instance, txn)?.iter().any(|message| self.is_started_by(message))
            || earlier_runs::has_open_step_for(&self.erased, &key, txn)?;

        Ok(if self.failed_at.is_some() || (is_own_run && instance.has_failed_as_removal()) {
            Progress::Failed
        } else if is_open {
            Progress::Open
        } else {
            Progress::Ended
        })
    }

    /// Without `runs: many`, one run can get the start events of several erasures. It names only the last one.
    fn is_current_run_of(&self, instance: &Instance) -> bool {
        instance.erasure.as_ref().is_some_and(|last| *last == self.erased || instance.earlier_runs() == 0)
    }

    fn is_started_by(&self, message: &Incoming) -> bool {
        message.erasure().as_ref() == Some(&self.erased)
    }

    /// Whether its start is a dead letter: of the instance, or of a saga whose `correlate` has failed.
    fn is_start_blocked(&self, txn: &dyn ReadTxn) -> Result<bool> {
        let (tenant, saga, correlation) = &self.instance;
        let (kind, id) = self.erased.clone();
        let subject = Route::Aggregate { tenant: tenant.clone(), kind, id }.subject();
        if let Some(key) = DeadLetterKey::events(saga, subject.as_str())
            && DeadLetters::find(txn, &key)?.is_some()
        {
            return Ok(true);
        }

        let Some(key) = DeadLetterKey::instance(tenant, saga, correlation) else { return Ok(false) };
        let start =
            |_: &str, row: &[u8]| Incoming::decode(row).ok().filter(|found| self.is_started_by(found));
        Ok(DeadLetters::search(txn, &key, start)?.is_some())
    }
}
