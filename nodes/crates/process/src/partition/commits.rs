//! How the work of a partition becomes durable, and what happens when it does not.
//!
//! With a local journal, a commit is durable when it returns. With a journal in a stream, its result is kept back until the
//! stream has its writes. Such a partition does not recover from an error of its store: it releases the journal, and becomes a
//! follower, which reads what the store has lost.

use super::metered::{self, Metered};
use super::sweeping::{Sweeping, remove_moved_views};
use super::{Adapter, Ended, PartitionRunner};
use crate::repair::repair_store;
use crate::replica::NotConfirmed;
use cloudlysis_core::driver::RECOVER_PAUSE_MS;
use cloudlysis_core::journal::owner::Confirmation;
use cloudlysis_core::journal::position::record_erased_tenant;
use cloudlysis_core::journal::split::Split;
use cloudlysis_core::journal::unconfirmed::{Recording, Unconfirmed};
use cloudlysis_core::{Checks, Driver, Halt, InjectedFaults, Machine, Store, StoreError, Txn, WriteBatch};
use cloudlysis_io_nats::store::{HeedStore, Writer};
use std::time::Duration;

/// Pause before the machine is recovered, so that a store that fails repeatedly is not overloaded.
const RECOVER_PAUSE: Duration = Duration::from_millis(RECOVER_PAUSE_MS);

impl<M: Machine, E: Adapter<M>, C: Fn() -> M::Config> PartitionRunner<M, E, C> {
    /// Runs work on the store, and returns its result when its writes are durable.
    pub(super) async fn commit<'s, R>(
        &mut self,
        writer: &mut Writer<'s>,
        work: impl FnOnce(&mut Recording<'_, Metered<'_, Writer<'s>>>) -> Result<R, Halt>,
    ) -> Result<R, Ended> {
        let owner = self.ownership.as_mut().map(|ownership| ownership.owner());
        let unconfirmed = Unconfirmed::run(owner, &mut Metered { node: self.name, store: writer }, work)?;
        Ok(unconfirmed.confirm(self.confirm().await?))
    }

    pub(super) async fn confirm(&mut self) -> Result<Confirmation, Ended> {
        let Some(ownership) = &mut self.ownership else { return Ok(Confirmation::LOCAL) };

        ownership.confirm(|| self.inputs.is_closed()).await.map_err(|error| match error {
            NotConfirmed::Lost(lost) => Ended::Deposed(lost),
            NotConfirmed::Abandoned => Ended::Closed,
        })
    }

    /// Recovers the machine, without the rows of erased tenants.
    pub(super) async fn recover(
        &mut self,
        writer: &mut Writer<'_>,
        checks: Checks,
    ) -> Result<Driver<M>, Ended> {
        let erased = self.erased.borrow().clone();
        let now = self.now().wall;
        if self.ownership.is_none() {
            let moved_away = self.moved_away.borrow().clone();
            remove_moved_views(&moved_away, now, writer)?;
        }
        self.sweeping = self.commit(writer, |store| Sweeping::begin(&erased, now, store)).await?;

        let config = (self.config)();
        let driver =
            self.commit(writer, |store| Driver::recover(config, store, checks, InjectedFaults::NONE)).await?;
        Ok(driver.measured_by(metered::elapsed_ns))
    }

    /// Removes more rows of erased tenants.
    pub(super) async fn sweep(&mut self, writer: &mut Writer<'_>) -> Result<(), Ended> {
        let now = self.now().wall;
        let mut record = WriteBatch::default();
        if self.ownership.is_some() {
            record_erased_tenant(now, &mut record);
        }

        // It is taken out of `self` for the call, which borrows `self` too.
        let mut sweeping = std::mem::take(&mut self.sweeping);
        let is_finished = self.commit(writer, |store| sweeping.continue_sweep(now, store, &record)).await?;
        self.sweeping = sweeping;

        if is_finished {
            self.checkpoint(writer)?;
            writer.remove_copies()?;
            tracing::info!(partition = self.name, "all rows of erased or moved tenants were removed");
        }
        Ok(())
    }

    /// Does what a journal in a stream needs between the turns: copies, purges and checkpoints.
    pub(super) async fn maintain_journal(&mut self, writer: &mut Writer<'_>) -> Result<(), Ended> {
        let Some(ownership) = &mut self.ownership else { return Ok(()) };
        let has_split_ended = ownership.take_end_of_split();
        ownership.maintain(writer)?;
        self.confirm().await?;

        if has_split_ended {
            let mut batch = WriteBatch::default();
            Split::stage_end(&mut batch);
            self.commit(writer, |store| {
                let mut txn = store.begin()?;
                txn.apply(&batch)?;
                Ok(txn.commit()?)
            })
            .await?;
        }

        if self.ownership.as_ref().is_some_and(|ownership| ownership.needs_save()) {
            self.checkpoint(writer)?;
        }
        Ok(())
    }

    /// Ends a drain. A split that fails is tried again by the next owner.
    pub(super) async fn split_or_release(&mut self, writer: &mut Writer<'_>) {
        match self.ownership.as_mut().map_or(Ok(None), |ownership| ownership.split(writer)) {
            Ok(Some(child)) => {
                if self.confirm().await.is_ok() {
                    tracing::info!(child = child.partition, tenants = %child.tenants, "the partition was split");
                }
            }
            Ok(None) => self.release().await,
            Err(halt) => {
                tracing::error!(%halt, "the partition cannot be split");
                self.release().await;
            }
        }
    }

    /// Gives the journal up, so that a standby takes over at once. Otherwise that happens when this process is silent.
    pub(super) async fn release(&mut self) {
        let Some(ownership) = &mut self.ownership else { return };
        ownership.owner().release();
        if self.confirm().await.is_ok() {
            tracing::info!(partition = self.name, "the partition was released");
        }
    }

    /// Commits the durable turns to LMDB. Then they are visible to readers, and to an earlier release that opens the directory.
    pub(super) fn checkpoint(&mut self, writer: &mut Writer<'_>) -> Result<(), StoreError> {
        if let Some(ownership) = &mut self.ownership
            && !ownership.write_position(writer)?
        {
            return Ok(());
        }
        metered::checkpoint(self.name, writer)
    }

    /// Publishes that the store cannot be written.
    pub(super) fn report_store_error(&mut self, error: String) {
        self.store_error = Some(error);
        self.status.send_modify(|status| status.store_error.clone_from(&self.store_error));
    }

    /// Repairs the store, with a pause after each attempt. Returns `false` if all senders of inputs are dropped meanwhile.
    pub(super) async fn repair_until_usable(&mut self, store: &mut HeedStore, halt: &Halt) -> bool {
        loop {
            repair_store(self.name, store, halt);
            tokio::time::sleep(RECOVER_PAUSE).await;
            if self.inputs.is_closed() {
                return false;
            }
            if store.is_open() {
                return true;
            }
        }
    }
}
