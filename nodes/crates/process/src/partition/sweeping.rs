//! Removes the rows of erased tenants, and of those that a split gave away, from a store: some before its machine is recovered, the rest between its
//! turns, in separate commits.

use cloudlysis_core::consumer::erase::release_members;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::erasure::sweep::Sweep;
use cloudlysis_core::store::WriteBatch;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::{Halt, Store, Txn, Wall};
use std::collections::BTreeSet;

/// The rows that are still to be removed while the machine runs.
#[derive(Debug, Default)]
pub(super) struct Sweeping(Option<Sweep>);

impl Sweeping {
    /// Removes the rows that a machine would load into memory. No machine may run at this time.
    pub(super) fn begin<S: Store>(erased: &Erased, now: Wall, store: &mut S) -> Result<Self, Halt> {
        let sweep = Sweep::of(erased, &store.begin()?)?;
        let Some(mut sweep) = sweep else { return Ok(Self::default()) };

        // The first stage runs to its end here. The second one runs between the turns of the machine.
        while step(&mut sweep, None, now, store)? {}
        Ok(Self(Some(sweep.beside())))
    }

    /// Whether there are more rows to remove.
    pub(super) const fn is_unfinished(&self) -> bool {
        self.0.is_some()
    }

    /// Removes more rows. Returns `true` if these were the last ones. `last_writes` are committed with those.
    pub(super) fn continue_sweep<S: Store>(
        &mut self,
        now: Wall,
        store: &mut S,
        last_writes: &WriteBatch,
    ) -> Result<bool, Halt> {
        let Some(sweep) = &mut self.0 else { return Ok(false) };
        let has_more = step(sweep, Some(last_writes), now, store)?;
        if !has_more {
            self.0 = None;
        }
        Ok(!has_more)
    }
}

/// Removes all rows of these tenants before a machine runs, because they may come back at the next recovery.
pub(super) fn remove_moved_views(
    gone: &BTreeSet<TenantId>,
    now: Wall,
    store: &mut impl Store,
) -> Result<(), Halt> {
    let mut batch = WriteBatch::default();
    let mut txn = store.begin()?;
    release_members(gone, &txn, &mut batch)?;
    if batch.is_empty() {
        drop(txn);
    } else {
        txn.apply(&batch)?;
        txn.commit()?;
    }

    let mut sweeping = Sweeping::begin(&Erased::default(), now, store)?;
    while sweeping.is_unfinished() {
        sweeping.continue_sweep(now, store, &WriteBatch::default())?;
    }
    Ok(())
}

/// Runs one step in one commit. Returns `true` if there are more. Only the last stage has `last_writes`.
fn step<S: Store>(
    sweep: &mut Sweep,
    last_writes: Option<&WriteBatch>,
    now: Wall,
    store: &mut S,
) -> Result<bool, Halt> {
    let mut txn = store.begin()?;
    let mut batch = WriteBatch::default();
    let has_more = sweep.step(now, &txn, &mut batch)?;
    if let Some(last_writes) = last_writes.filter(|_| !has_more) {
        sweep.finish(&mut batch);
        last_writes.iter().for_each(|write| batch.push(write));
    }

    if !batch.is_empty() {
        txn.apply(&batch)?;
        txn.commit()?;
    }
    Ok(has_more)
}
