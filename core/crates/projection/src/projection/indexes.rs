//! Keeps the indexes of a version equal to its rows.
//!
//! ```text
//! added to the manifest ─► Clearing ─► Filling ─► Ready ─ removed from the manifest ─► Dropping
//! ```
//!
//! An entry changes in the commit of its row. A new index is filled from the rows, a few in each turn, and a restart begins
//! the stage again. Release 0.1.0 changes rows without their entries. The row [`ViewMeta::IndexedUntil`] shows that,
//! and the indexes are then filled again.
//!
//! - INV-PRJ-5: an index that queries use has exactly the entries of the rows.

use super::registry::{faults, invariants};
use super::walk::Walk;
use super::{ViewRow, ViewState, stored_names};
use crate::projection::keys::{ViewMeta, id_of, parse_view};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::keys;
use cloudlysis_machine::{invariant, json};
use cloudlysis_manifest::query::field::RowRef;
use cloudlysis_manifest::query::index::{Entry, Index, IndexDef, SPACE, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Indexes {
    version: Name,
    pub(super) all: Vec<Index>,
    indexed_until: u64,
    /// The position in the stage of the first index that is not ready.
    walk: Option<Walk>,
}

fn entries_of(index: &Index, tenant: &str, key: &[u8], stored: &[u8]) -> Result<Vec<Entry>, Halt> {
    Ok(index.entries(tenant, ViewRow::decode(stored)?.with_id(&id_of(key)?)))
}

impl Indexes {
    /// Compares the stored indexes with the `wanted` ones by their fields, and sets the stage of each.
    /// With `keeps_others`, stored indexes stay although they are not `wanted`.
    pub(super) fn recover(
        txn: &dyn ReadTxn,
        version: &Name,
        checkpoint: u64,
        wanted: &BTreeMap<Name, IndexDef>,
        keeps_others: bool,
    ) -> Result<Self, Halt> {
        let indexed_until = txn
            .get(Table::Meta, &ViewMeta::IndexedUntil.of(version))?
            .and_then(keys::parse_position)
            .unwrap_or(0);

        // Before the first event there are no rows to fill an index from.
        let first_stage = if checkpoint == 0 { Stage::Ready } else { Stage::Filling };
        let wanted =
            Vec::from_iter(wanted.iter().map(|(name, def)| Index::new(version, name, def, first_stage)));

        let mut all = stored(txn, version)?;
        for index in &mut all {
            let is_dropped = index.stage == Stage::Dropping;
            let name = wanted.iter().find(|wanted| wanted.has_entries_of(index)).map(|wanted| &wanted.name);

            // The words of an index that is not wanted may be those of another tokenizer.
            if name.is_none() && (is_dropped || !keeps_others || index.has_words()) {
                index.stage = Stage::Dropping;
            } else if is_dropped || indexed_until != checkpoint {
                // Its entries do not match the rows: some were dropped, or rows changed without them.
                index.stage = Stage::Clearing;
            }
            index.name = name.unwrap_or(&index.name).clone();
        }

        for mut new in wanted {
            if all.iter().any(|index| index.has_entries_of(&new)) {
                continue;
            }

            // An earlier release has stored a word index without its words.
            if let Some(at) = all.iter().position(|index| index.id == new.id) {
                all.remove(at);
                new.stage = Stage::Clearing;
            }
            all.push(new);
        }
        Ok(Self { version: version.clone(), all, indexed_until, walk: None })
    }

    pub(super) fn save<I, O>(&self, cx: &mut Cx<'_, I, O>) {
        cx.put(Table::Meta, &ViewMeta::Indexes.of(&self.version), &json::encode(&self.all));
    }

    /// Records that the indexes match the rows at the checkpoint `seq`.
    pub(super) fn save_checkpoint<I, O>(&mut self, seq: u64, cx: &mut Cx<'_, I, O>) {
        if !self.all.is_empty() && self.indexed_until != seq {
            self.indexed_until = seq;
            cx.put(Table::Meta, &ViewMeta::IndexedUntil.of(&self.version), &keys::position(seq));
        }
    }

    pub(super) fn are_ready(&self) -> bool {
        self.all.iter().all(|index| index.stage == Stage::Ready)
    }

    /// Replaces the entries of a row that changes from `before` to `after`. `None` stands for no row.
    pub(super) fn update<I, O>(
        &self,
        tenant: &str,
        [before, after]: [Option<RowRef<'_>>; 2],
        faults: InjectedFaults,
        cx: &mut Cx<'_, I, O>,
    ) {
        for index in self.all.iter().filter(|index| index.is_updated()) {
            if before.zip(after).is_some_and(|(before, after)| index.is_unchanged(before, after)) {
                continue;
            }

            let [old, new] =
                [before, after].map(|row| row.map(|row| index.entries(tenant, row)).unwrap_or_default());
            for (key, _) in old.iter().filter(|entry| new.binary_search(entry).is_err()) {
                if !faults.has(faults::PROJECTION_KEEPS_OLD_ENTRY) {
                    cx.delete(Table::ViewIndex, key);
                }
            }
            for (key, value) in new.iter().filter(|entry| old.binary_search(entry).is_err()) {
                cx.put(Table::ViewIndex, key, value);
            }
        }
    }

    /// Continues with the first index that is not ready.
    pub(super) fn step<I, O>(&mut self, rows_max: usize, cx: &mut Cx<'_, I, O>) -> Result<(), Halt> {
        let Some(at) = self.all.iter().position(|index| index.stage != Stage::Ready) else { return Ok(()) };
        let index = &mut self.all[at];
        let has_ended = if index.stage == Stage::Filling {
            let walk = self.walk.get_or_insert_with(|| Walk::rows(&self.version));
            walk.step(cx.txn(), rows_max, &mut |tenant, key, row| {
                for (key, value) in entries_of(index, tenant, key, row)? {
                    cx.put(Table::ViewIndex, &key, &value);
                }
                Ok(ControlFlow::Continue(()))
            })?
        } else {
            self.walk.get_or_insert_with(|| Walk::entries(index)).delete(rows_max, cx)?
        };

        if has_ended {
            match index.stage {
                Stage::Clearing => index.stage = Stage::Filling,
                Stage::Filling | Stage::Ready => index.stage = Stage::Ready,
                Stage::Dropping => drop(self.all.remove(at)),
            }
            self.walk = None;
            self.save(cx);
        }
        Ok(())
    }
}

/// Checks INV-PRJ-5 for a version. It reads all rows, so only simulations call it.
///
/// # Errors
/// [`Halt::Broken`] if an index differs from the rows.
pub fn check_indexes(txn: &dyn ReadTxn, version: &Name) -> Result<(), Halt> {
    for index in stored(txn, version)?.iter().filter(|index| index.is_updated()) {
        let mut rows = Walk::rows(version);
        let mut entries = Walk::entries(index);
        let mut missing = BTreeSet::new();
        while !rows.step(txn, usize::MAX, &mut |tenant, key, row| {
            missing.extend(entries_of(index, tenant, key, row)?.into_iter().map(|(key, _)| key));
            Ok(ControlFlow::Continue(()))
        })? {}

        while !entries.step(txn, usize::MAX, &mut |_, key, _| {
            invariant!(
                missing.remove(key),
                invariants::PRJ_5,
                "{} of {version} has the entry {} of no row",
                index.name,
                key.escape_ascii()
            );
            Ok(ControlFlow::Continue(()))
        })? {}

        invariant!(
            missing.is_empty() || index.stage != Stage::Ready,
            invariants::PRJ_5,
            "{} of {version} lacks entries",
            index.name
        );
    }
    Ok(())
}

/// Checks that a row of a view can be read, and has an entry in each index that queries use (INV-PRJ-5).
///
/// # Errors
/// If it does not.
pub fn check_row(txn: &dyn ReadTxn, key: &[u8], row: &[u8]) -> Result<(), Halt> {
    let corrupt = || Table::View.corrupt("a key is not the key of a row");
    let (tenant, version, id) = parse_view(key).ok_or_else(corrupt)?;
    let row = ViewRow::decode(row)?;

    // A removal deletes the entries before the rows.
    if ViewState::read(txn, &version)? == Some(ViewState::Clearing) {
        return Ok(());
    }

    for index in stored(txn, &version)?.iter().filter(|index| index.stage == Stage::Ready) {
        for (entry, _) in index.entries(&tenant.token(), row.with_id(&id)) {
            let is_found = txn.get(Table::ViewIndex, &entry)?.is_some();
            invariant!(
                is_found,
                invariants::PRJ_5,
                "{} of {version} lacks the entry of this row",
                index.name
            );
        }
    }
    Ok(())
}

/// Checks that an entry of an index matches its row (INV-PRJ-5), unless the index is being cleared or dropped.
///
/// # Errors
/// If it does not.
pub fn check_entry(txn: &dyn ReadTxn, key: &[u8], value: &[u8]) -> Result<(), Halt> {
    let tenant = keys::tenant_token(key, SPACE).unwrap_or_default();
    let has_entry = |index: &Index| key.starts_with(&keys::of_view(SPACE, &tenant, &index.id));

    for version in stored_names(txn, ViewMeta::Indexes)? {
        let Some(index) = stored(txn, &version)?.into_iter().find(has_entry) else { continue };
        if !index.is_updated() {
            return Ok(());
        }

        let mut row_key = keys::of_view("view:", &tenant, &version);
        row_key.extend_from_slice(Index::row_of(key, value));
        let is_right = match txn.get(Table::View, &row_key)? {
            Some(row) => entries_of(&index, &tenant, &row_key, row)?.iter().any(|(own, _)| own == key),
            None => false,
        };
        invariant!(is_right, invariants::PRJ_5, "this entry of {} of {version} matches no row", index.name);
    }
    Ok(())
}

/// The indexes of a version, as they are stored.
pub(crate) fn stored(txn: &dyn ReadTxn, version: &Name) -> Result<Vec<Index>, Halt> {
    Ok(json::read_meta(txn, &ViewMeta::Indexes.of(version))?.unwrap_or_default())
}
