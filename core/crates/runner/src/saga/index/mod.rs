//! The index of saga instances. Operators get their totals, their order in time and their searchable fields from it. An erasure
//! gets the instances of a source (`lookup`).
//!
//! ```text
//! an instance is written or removed ─► its old listing ≠ its new one ─► entries are deleted and added ─► totals, at the end of the turn
//! ```
//!
//! No program reads the index. It is a function of the rows of the instances and of the `searchable` sections, so it can be
//! built again at any time (`rebuild`). It changes in the same commit as the instances.
//!
//! Its rows are in a table that earlier releases have too. So these can follow the journal during an upgrade, and they erase
//! and move the rows with their tenant.
//!
//! Durable: the entries, the totals, and the [`Stamp`]. Derived: the listings of the instances that were written last.
//!
//! - INV-SAGA-19: a complete index has exactly the entries of all instances, and each total is the number of its entries.
//!
//! Limit: about [`KNOWN_MAX`] listings are in memory.

mod check;
pub(super) mod keys;
pub(crate) mod lookup;
mod rebuild;

pub(crate) use check::ExpectedRows;
pub(crate) use rebuild::STAMP;
pub(super) use rebuild::Stamp;

use super::cause::WaitCause;
use super::definitions::Definitions;
use super::instance::{Instance, StatusKind, stuck};
use super::registry::faults;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::keys::{parse_position, position};
use cloudlysis_machine::{CollectTree, InjectedFaults, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::searchable::search_texts_at;
use keys::InstanceKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const TABLE: Table = Table::ViewIndex;

const KNOWN_MAX: usize = 4_096;

/// The paths of the searchable fields, for each saga that has some.
pub(super) type Searchable = BTreeMap<Name, Vec<String>>;

/// What the instances of one total have in common, besides their tenant and their saga.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Group {
    pub status: StatusKind,
    pub paused: bool,
    /// A paused or held instance does not count as stuck.
    pub stuck: bool,
    /// The last work item that is in flight, or else the next timer, or else the step at which it is stuck.
    /// `None` if it has finished, or waits only for a message.
    pub step: Option<Name>,
    /// The most urgent cause that its row shows. Its dead letters, its effects and its outbox may show a more urgent one.
    #[serde(skip)]
    pub(crate) cause: WaitCause,
}

impl Group {
    /// `stuck_at` is the step at which the instance is stuck.
    pub(super) fn of(instance: &Instance, stuck_at: Option<&Name>) -> Self {
        let status = instance.status.kind();
        let paused = instance.paused.is_some();

        let in_flight = instance.in_flight().next_back();
        let next_timer = || instance.timers.iter().min_by_key(|timer| timer.due).map(|timer| &timer.name);
        let step = in_flight.map(|work| &work.name).or_else(next_timer).or(stuck_at);

        let cause = match in_flight {
            _ if status.is_final() => WaitCause::Message,
            _ if paused => WaitCause::Paused,
            _ if instance.is_held => WaitCause::Recovery,
            _ if stuck_at.is_some() => WaitCause::Stuck,
            Some(_) if instance.in_flight().all(|work| work.child.is_some()) => WaitCause::ChildSaga,
            Some(_) => WaitCause::InProgress,
            None if instance.timers.is_empty() => WaitCause::Message,
            None => WaitCause::Timer,
        };
        Self::new(status, cause, step.filter(|_| !status.is_final()).cloned())
    }

    pub(super) fn new(status: StatusKind, cause: WaitCause, step: Option<Name>) -> Self {
        Self { status, paused: cause == WaitCause::Paused, stuck: cause == WaitCause::Stuck, step, cause }
    }
}

/// Everything about an instance that its entries depend on.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Listing {
    group: Group,
    started_at: Wall,
    /// One for each value of a searchable field ([`keys::term`]), and for each source ([`lookup::terms`]).
    terms: BTreeSet<String>,
}

impl Listing {
    fn of(
        key: InstanceKey<'_>,
        instance: &Instance,
        searchable: &Searchable,
        definitions: &Definitions,
    ) -> Self {
        let definition = stuck::is_idle(instance).then(|| definitions.get(instance)).flatten();
        let stuck_at = definition.and_then(|definition| stuck::first_step(definition, instance));

        let paths = searchable.iter().filter(|(saga, _)| key.is_of_saga(saga)).flat_map(|(_, paths)| paths);
        let terms = paths.flat_map(|path| {
            search_texts_at(&instance.state, path).into_iter().map(|text| keys::term(path, &text))
        });

        Self {
            group: Group::of(instance, stuck_at),
            started_at: instance.started_at().unwrap_or_default(),
            terms: terms.chain(lookup::terms(key, instance)).collect_tree(),
        }
    }

    /// The keys of its entries.
    fn entries(&self, key: InstanceKey<'_>) -> impl Iterator<Item = Vec<u8>> {
        let of_terms = self.terms.iter().map(move |term| key.term_entry(term, self.started_at));
        [key.group_entry(&self.group, self.started_at)].into_iter().chain(of_terms)
    }
}

/// The index in memory. By default it is off, and nothing is written.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Index {
    definitions: Arc<Definitions>,
    faults: InjectedFaults,
    rebuild: rebuild::Rebuild,
    /// The listings of the instances that were written last, by their keys. It has all that the current turn has written,
    /// because a step does not see its own writes.
    known: BTreeMap<Vec<u8>, Listing>,
    /// By how much the current turn has changed each total.
    changes: BTreeMap<Vec<u8>, i64>,
}

impl Index {
    pub(crate) fn new(definitions: Arc<Definitions>, faults: InjectedFaults) -> Self {
        Self { definitions, faults, ..Self::default() }
    }

    fn add(&mut self, key: InstanceKey<'_>, listing: &Listing, cx: &mut StoreCx<'_>) {
        listing.entries(key).for_each(|entry| cx.put(TABLE, &entry, b""));
        *self.changes.entry(key.total(&listing.group)).or_default() += 1;
    }

    fn remove(&mut self, key: InstanceKey<'_>, listing: &Listing, cx: &mut StoreCx<'_>) {
        listing.entries(key).for_each(|entry| cx.delete(TABLE, &entry));
        *self.changes.entry(key.total(&listing.group)).or_default() -= 1;
    }

    /// Replaces a listing. Most changes leave the terms as they are.
    fn replace(&mut self, key: InstanceKey<'_>, mut old: Listing, new: &Listing, cx: &mut StoreCx<'_>) {
        let mut added =
            Listing { group: new.group.clone(), started_at: new.started_at, terms: BTreeSet::new() };
        for term in &new.terms {
            if old.started_at != new.started_at || !old.terms.remove(term) {
                added.terms.insert(term.clone());
            }
        }

        // Injected fault: the old entries stay.
        if !self.faults.has(faults::SAGA_INDEX_KEEPS_OLD) {
            self.remove(key, &old, cx);
        }
        self.add(key, &added, cx);
    }

    fn write_totals(&mut self, cx: &mut StoreCx<'_>) -> Result<()> {
        for (key, change) in std::mem::take(&mut self.changes) {
            if change == 0 {
                continue;
            }

            // An erasure may have deleted the total already.
            let before = cx.txn().get(TABLE, &key)?.and_then(parse_position).unwrap_or(0);
            match before.saturating_add_signed(change) {
                0 => cx.delete(TABLE, &key),
                total => cx.put(TABLE, &key, &position(total)),
            }
        }
        Ok(())
    }

    fn listing_of(&self, key: InstanceKey<'_>, instance: &Instance) -> Listing {
        Listing::of(key, instance, self.rebuild.searchable(), &self.definitions)
    }

    /// The listing that the index has for an instance, which leaves the memory. `None` if there is no such instance.
    fn take_listing(&mut self, row_key: &[u8], cx: &StoreCx<'_>) -> Result<Option<Listing>> {
        if let Some(listing) = self.known.remove(row_key) {
            return Ok(Some(listing));
        }

        let key = InstanceKey::parse(row_key)?;
        // The retention must be able to remove a damaged row.
        let stored = cx.txn().get(Table::Saga, row_key)?.and_then(|row| Instance::decode(row).ok());
        Ok(stored.map(|instance| self.listing_of(key, &instance)))
    }

    /// Updates the entries of an instance whose row this step replaces.
    pub(super) fn on_changed(
        &mut self,
        row_key: &[u8],
        instance: &Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        self.on_written(row_key, instance, true, cx)
    }

    /// The same for an instance that may have no row yet.
    pub(super) fn on_written(
        &mut self,
        row_key: &[u8],
        instance: &Instance,
        has_row: bool,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        if !self.rebuild.has_reached(row_key) {
            return Ok(());
        }

        let key = InstanceKey::parse(row_key)?;
        let new = self.listing_of(key, instance);
        let old = if has_row { self.take_listing(row_key, cx)? } else { None };

        match old {
            Some(old) if old == new => {}
            Some(old) => self.replace(key, old, &new, cx),
            None => self.add(key, &new, cx),
        }
        self.known.insert(row_key.to_vec(), new);
        Ok(())
    }

    /// Removes the entries of an instance whose row this step deletes.
    pub(crate) fn on_removed(&mut self, row_key: &[u8], cx: &mut StoreCx<'_>) -> Result<()> {
        if self.rebuild.has_reached(row_key)
            && let Some(listing) = self.take_listing(row_key, cx)?
        {
            self.remove(InstanceKey::parse(row_key)?, &listing, cx);
        }
        Ok(())
    }

    /// The last step of a turn: writes the totals that the turn has changed.
    pub(crate) fn finish_turn(&mut self, cx: &mut StoreCx<'_>) -> Result<()> {
        if self.known.len() > KNOWN_MAX {
            self.known.clear();
        }
        self.rebuild.write_stamp(cx);
        self.write_totals(cx)
    }
}
