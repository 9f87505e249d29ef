//! Removes a version: its dead letters, deferred events, indexes, rows and checkpoint, and then its consumer.
//!
//! Each step is small and has its own commit, so other views continue. After a crash the removal continues.

use super::catalog::{Role, VersionRecord};
use super::operate::ViewReply;
use super::promote::Switch;
use super::registry::{faults, marks};
use super::retire::Retirement;
use super::walk::Walk;
use super::{Output, Progress, Projection, ProjectionCx, ViewState, consumer_cx};
use crate::projection::indexes;
use crate::projection::keys::ViewMeta;
use cloudlysis_consumer::consumer;
use cloudlysis_consumer::consumer::keys;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::Name;

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Removal {
    /// The last walk comes first.
    Rows(Vec<Walk>),
    Consumer(Retirement),
}

impl Removal {
    pub(super) const fn has_rows(&self) -> bool {
        matches!(self, Self::Rows(_))
    }

    pub(super) const fn deadline(&self) -> Mono {
        match self {
            Self::Rows(_) => Mono::ZERO,
            Self::Consumer(retirement) => retirement.deadline(),
        }
    }
}

impl Projection {
    /// Stops a version and its replacement, and schedules the removal of their data. This only changes memory: the caller saves
    /// the view.
    pub(super) fn remove(&mut self, name: &Name, txn: &dyn ReadTxn) -> Result<(), Halt> {
        if let Some(version) = self.versions.remove(name) {
            let replacement = self.catalog(&version.definition.name).remove(name);
            replacement.map(|replacement| self.remove(&replacement, txn)).transpose()?;
        }

        let mut walks = vec![Walk::erased(name), Walk::repairs(name), Walk::rows(name), Walk::sources(name)];
        walks.extend(indexes::stored(txn, name)?.iter().map(Walk::entries));
        // Injected fault: a removal that a crash interrupted leaves the remaining rows.
        if self.config.faults.has(faults::PROJECTION_CLEARS_HALF)
            && ViewState::read(txn, name)? == Some(ViewState::Clearing)
        {
            walks.clear();
        }
        self.removals.entry(name.clone()).or_insert(Removal::Rows(walks));
        Ok(())
    }

    /// Removes a version that an erasure has passed, and begins a new build in its place. Its rows can be wrong, so it does not
    /// serve meanwhile.
    pub(super) fn on_events_missed(&mut self, name: &Name, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let Some(view) = self.versions.get(name).map(|version| version.definition.name.clone()) else {
            return Ok(());
        };
        let record = self.catalogs[&view].versions.iter().find(|record| record.name == *name);
        let Some(VersionRecord { role, from_seq, .. }) = record.cloned() else {
            // It is a replacement, so its version gets another one.
            self.remove(name, cx.txn())?;
            self.save(&view, cx);
            return Ok(());
        };

        if let Some(Switch { ticket, .. }) = self.switches.remove(&view) {
            let detail = format!("a version of `{view}` is built again, because it may have missed events");
            cx.emit(Output::ViewResponded(ViewReply { ticket, response: Err(Refusal::Conflict { detail }) }));
        }
        self.remove(name, cx.txn())?;

        if !role.is_retired() && self.catalogs[&view].find(Role::is_candidate).is_none() {
            let role = if role.is_candidate() { role } else { Role::Candidate { is_manual: false } };
            self.begin_build(&view, role, from_seq, cx)?;
        }
        self.save(&view, cx);
        Ok(())
    }

    /// Removes the consumers of versions that this store does not have. They are left when an older copy of the store is restored,
    /// and erasures would wait for them.
    pub(super) fn remove_unknown(
        &mut self,
        versions: &[Name],
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        for name in versions {
            if !self.knows(name, cx.txn())? {
                self.remove(name, cx.txn())?;
                cx.put(Table::Meta, &ViewMeta::State.of(name), &ViewState::Clearing.encode());
            }
        }
        Ok(())
    }

    /// Continues the first removal that is due.
    pub(super) fn continue_removal(&mut self, now: Now, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let due = self.removals.iter().find(|(_, removal)| removal.deadline() <= now.mono);
        let Some((name, mut removal)) = due.map(|(name, removal)| (name.clone(), removal.clone())) else {
            return Ok(());
        };

        let consumer = self.consumer_of(&name);
        let rows_max = self.config.removed_at_once_max;
        match &mut removal {
            Removal::Consumer(retirement) => {
                consumer_cx(&name, cx, |cx| {
                    retirement.tick(now, &consumer, &self.config.consumer_limits, cx)
                });
            }
            Removal::Rows(walks) => {
                // A step removes one kind of data: dead letters, then deferred events, then the keys of one walk.
                if self.dead_letters.remove_of_consumer(now, consumer.as_str(), "", rows_max as u64, cx)? > 0
                    || self.fairness.remove_of_view(&name, rows_max, cx)? > 0
                {
                    return Ok(());
                }

                if let Some(walk) = walks.last_mut() {
                    let is_walk_finished = walk.delete(rows_max, cx)?;
                    if is_walk_finished {
                        walks.pop();
                    }
                } else {
                    // The state row stays until the consumer is gone, so that the removal continues after a crash.
                    cx.delete(Table::Checkpoint, &keys::checkpoint(&consumer));
                    cx.delete(Table::Meta, &keys::tenants(&consumer));
                    cx.delete(Table::Meta, &keys::catch_up(&consumer));
                    cx.delete(Table::Meta, &keys::deliveries(&consumer));
                    for kind in [
                        ViewMeta::DeferredUntil,
                        ViewMeta::Manifest,
                        ViewMeta::EventNames,
                        ViewMeta::Indexes,
                        ViewMeta::IndexedUntil,
                        ViewMeta::TenantRebuild,
                    ] {
                        cx.delete(Table::Meta, &kind.of(&name));
                    }

                    // An aggregate of these rows may be erased when no view reads its events any more.
                    cx.remove_copies(now);
                    removal = Removal::Consumer(Retirement::new(self.next_tokens()));
                }
            }
        }

        self.removals.insert(name, removal);
        Ok(())
    }

    /// Handles an input for the consumer of a version that is being removed. The removal ends when that consumer is gone.
    pub(super) fn on_removed_consumer(
        &mut self,
        now: Now,
        name: &Name,
        input: &consumer::Input,
        cx: &mut ProjectionCx<'_>,
    ) {
        let consumer = self.consumer_of(name);
        let Some(Removal::Consumer(retirement)) = self.removals.get_mut(name) else { return };
        let is_finished =
            consumer_cx(name, cx, |cx| retirement.on_input(now, input, &consumer, &self.config.store_id, cx));
        if is_finished {
            cx.mark(marks::PROJECTION_REMOVED);
            cx.delete(Table::Meta, &ViewMeta::State.of(name));
            self.removals.remove(name);
            cx.emit(Output::Progressed { view: name.clone(), progress: Progress::Removed });
        }
    }
}
