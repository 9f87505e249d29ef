//! The stored instances: the row of each, and all that follows from it.
//!
//! A write of a row also maintains the index for operators, the index for retention, the count of the users of its definition, and
//! the cache. All of it is staged in the same step.

mod cache;
pub(crate) mod check;
pub(crate) mod compress;
pub(crate) mod earlier_runs;
pub(crate) mod erase;
pub(crate) mod responses;

use super::config::Settings;
use super::definitions::Definitions;
use super::index::Index;
use super::instance::long_lists::ListItem;
use super::instance::moved_work::{self, WORKS_KEPT};
use super::instance::{INSTANCES, Instance};
use super::message::WorkEnded;
use super::owned::Owned;
use super::registry::{faults, marks};
use super::transition::Transition;
use cache::InstanceCache;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, StoreCx, Table};
use compress::AtRest;
use responses::without_responses;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Instances {
    definitions: Arc<Definitions>,
    cache: InstanceCache,
    pub(crate) index: Index,
    at_rest: AtRest,
    /// Whether the current step has found an instance for which an erasure must wait.
    has_new_unerased: bool,
    listed_sources_max: usize,
    faults: InjectedFaults,
}

/// The state of an instance before a transition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PriorState {
    Missing,
    Running,
    Finished,
}

impl PriorState {
    pub(crate) const fn of(instance: &Instance) -> Self {
        if instance.status.is_final() { Self::Finished } else { Self::Running }
    }
}

impl Instances {
    pub(crate) fn new(
        definitions: Arc<Definitions>,
        Settings { listed_sources_max, faults, .. }: Settings,
    ) -> Self {
        let index = Index::new(Arc::clone(&definitions), faults);
        Self {
            definitions,
            cache: InstanceCache::default(),
            index,
            at_rest: AtRest::new(),
            has_new_unerased: false,
            listed_sources_max,
            faults,
        }
    }

    /// Takes an instance from the cache, or reads its row. The caller writes it back if it changes it.
    pub(crate) fn load(&mut self, key: &[u8], txn: &dyn ReadTxn) -> Result<Option<Instance>> {
        if let Some(instance) = self.cache.take(key) {
            return Ok(Some(instance));
        }
        INSTANCES.get(txn, key)?.map(|instance| instance.expanded_if_rebuilt(txn, key)).transpose()
    }

    /// An open instance that was just written. A step cannot read that from the table.
    pub(crate) fn cached(&self, key: &[u8]) -> Option<&Instance> {
        self.cache.get(key)
    }

    /// Makes the next [`load`](Self::load) return this instance, if it is open.
    pub(crate) fn keep(&mut self, key: &[u8], instance: Instance) {
        self.cache.remove(key);
        if !instance.status.is_final() {
            self.cache.hand_over(key.to_vec(), instance);
        }
    }

    /// Stages the row of an instance that exists, outside a transition.
    pub(crate) fn put(&mut self, key: &[u8], instance: &Instance, cx: &mut StoreCx<'_>) -> Result<()> {
        INSTANCES.put(key, instance, cx);
        self.index.on_changed(key, instance, cx)
    }

    /// Stages the row of an instance after a transition, and the rows that depend on it.
    pub(crate) fn write(
        &mut self,
        transition: &Transition<'_>,
        prior: PriorState,
        mut instance: Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let Transition { key, definition, .. } = *transition;
        instance.store_long_lists(key, cx)?;
        moved_work::move_out(key, definition, &mut instance, cx);
        self.store_sources(transition.subject(), &mut instance, cx)?;

        let row = instance.encode();
        // Injected fault: the new state is only in the cache.
        if !self.faults.has(faults::SAGA_STATE_ONLY_CACHED) || prior != PriorState::Running {
            cx.put(Table::Saga, key, &row);
        }

        // A restart and a later run replace the row of a finished instance.
        let has_row = prior != PriorState::Missing || instance.restarts > 0 || instance.earlier_runs() > 0;
        self.index.on_written(key, &instance, has_row, cx)?;

        // An open instance pins its definition. A finished one is in the index for retention.
        match (prior, instance.status.is_final()) {
            (PriorState::Missing | PriorState::Finished, false) => self.definitions.pin(definition, cx)?,
            (PriorState::Running, true) => self.definitions.unpin(&instance.definition, cx)?,
            (PriorState::Missing | PriorState::Finished, true) | (PriorState::Running, false) => {}
        }
        if let Some(ended_at) = instance.ended_at.filter(|_| prior != PriorState::Finished) {
            cx.put(Table::Ended, &retention::finished(FinishedKind::Instance, ended_at, key), b"");

            // It ignores every later event anyway, and after a restart it must be able to react to the same ones again.
            Table::SagaCause.delete_all(&Owned::Causes.key(key, b""), cx)?;
        }

        self.note_if_at_rest(key, &instance);
        self.cache.insert(key, instance, row.len());
        Ok(())
    }

    /// A finished instance does not react. It only records how the work item ended.
    pub(crate) fn record_after_end(
        &mut self,
        key: &[u8],
        mut instance: Instance,
        ended: &WorkEnded,
        stored: Option<ListItem>,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        cx.mark(marks::SAGA_ABSORBED);
        let Some(item) = stored else {
            instance.end_work(ended);
            cx.put(Table::Saga, key, &instance.encode());
            self.note_if_at_rest(key, &instance);
            return Ok(());
        };

        cx.delete(Table::SagaDone, &instance.move_into_row(item));
        let at = instance.end_work(ended);
        // Failed items stay for operators, and an erasure must find those with stored responses.
        if instance.works.len() > WORKS_KEPT
            && ended.outcome.is_done()
            && without_responses(&ended.tenant, &ended.work_id, cx.txn())?.is_none()
        {
            instance.works.remove(at);
        }

        let row = instance.encode();
        cx.put(Table::Saga, key, &row);
        // Compression skips instances with long lists, so it is done now.
        if instance.long_lists.is_empty() {
            self.compress(key, &row, cx)?;
        }
        Ok(())
    }
}
