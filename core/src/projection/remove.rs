//! Removes a version: its dead letters, deferred events, indexes, rows and checkpoint, and then its consumer.
//!
//! Each step is small and has its own commit, so other views continue. After a crash the removal continues.

use super::retire::Retirement;
use super::walk::Walk;
use super::{Effect, Progress, Projection, ProjectionCx, ViewState, consumer_cx};
use crate::consumer;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::marks::Mark;
use crate::query::Index;
use crate::store::{ReadTxn, Table};
use crate::time::{Mono, Now};
use crate::wire::id::Name;
use crate::wire::keys::{self, ViewMeta};

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Removal {
    /// The last walk comes first.
    Rows(Vec<Walk>),
    Consumer(Retirement),
}

impl Removal {
    pub(super) const fn deadline(&self) -> Mono {
        match self {
            Self::Rows(_) => Mono::ZERO,
            Self::Consumer(retirement) => retirement.deadline(),
        }
    }
}

impl Projection {
    /// Begins the removal. The caller saves the view.
    pub(super) fn remove(&mut self, name: &Name, txn: &dyn ReadTxn) -> Result<(), Halt> {
        if let Some(version) = self.versions.remove(name) {
            self.catalog(&version.definition.name).versions.retain(|record| record.name != *name);
        }
        let mut walks = vec![Walk::rows(name), Walk::sources(name)];
        walks.extend(Index::all(txn, name)?.iter().map(Walk::entries));
        if self.config.faults.has(InjectedFault::ProjectionClearsHalf)
            && ViewState::read(txn, name)? == Some(ViewState::Clearing)
        {
            walks.clear();
        }
        self.removals.entry(name.clone()).or_insert(Removal::Rows(walks));
        Ok(())
    }

    /// Continues the first removal that is due.
    pub(super) fn continue_removal(&mut self, now: Now, cx: &mut ProjectionCx<'_>) -> Result<(), Halt> {
        let due = self.removals.iter().find(|(_, removal)| removal.deadline() <= now.mono);
        let Some((name, mut removal)) = due.map(|(name, removal)| (name.clone(), removal.clone())) else {
            return Ok(());
        };
        let (consumer, rows_max) = (self.consumer_of(&name), self.config.removed_at_once_max);
        match &mut removal {
            Removal::Consumer(retirement) => {
                consumer_cx(&name, cx, |cx| {
                    retirement.tick(now, &consumer, &self.config.consumer_limits, cx)
                });
            }
            Removal::Rows(walks) => {
                if self.dead_letters.forget(now, consumer.as_str(), rows_max as u64, cx)? > 0
                    || self.fairness.forget(&name, rows_max, cx)? > 0
                {
                    return Ok(());
                }
                if walks.last_mut().map_or(Ok(true), |walk| walk.delete(rows_max, cx))?
                    && walks.pop().is_none()
                {
                    cx.delete(Table::Checkpoint, &keys::checkpoint(&consumer));
                    cx.delete(Table::Meta, &keys::tenants(&consumer));
                    cx.delete(Table::Meta, &keys::catch_up(&consumer));
                    for kind in [
                        ViewMeta::DeferredUntil,
                        ViewMeta::Manifest,
                        ViewMeta::Indexes,
                        ViewMeta::IndexedUntil,
                    ] {
                        cx.delete(Table::Meta, &kind.of(&name));
                    }
                    removal = Removal::Consumer(Retirement::new(self.incarnation));
                }
            }
        }
        self.removals.insert(name, removal);
        Ok(())
    }

    pub(super) fn on_removed_consumer(
        &mut self,
        now: Now,
        name: &Name,
        input: &consumer::Input,
        cx: &mut ProjectionCx<'_>,
    ) {
        let consumer = self.consumer_of(name);
        let Some(Removal::Consumer(retirement)) = self.removals.get_mut(name) else { return };
        if consumer_cx(name, cx, |cx| retirement.handle(now, input, (&consumer, &self.config.store_id), cx)) {
            cx.mark(Mark::ProjectionRemoved);
            cx.delete(Table::Meta, &ViewMeta::State.of(name));
            self.removals.remove(name);
            cx.emit(Effect::Progressed { view: name.clone(), progress: Progress::Removed });
        }
    }
}
