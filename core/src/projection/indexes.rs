//! Keeps the indexes of a version equal to its rows.
//!
//! ```text
//! added to the manifest ─► Clearing ─► Filling ─► Ready ─ removed from the manifest ─► Dropping
//! ```
//!
//! An entry changes in the commit of its row. A new index is filled from the rows, a few in each turn, and a restart begins
//! the stage again. An earlier release changes rows without their entries. The row [`ViewMeta::IndexedUntil`] shows that,
//! and the indexes are then filled again.
//!
//! - INV-PRJ-5: an index that queries use has exactly one entry for each row.

use super::ViewRow;
use super::walk::Walk;
use crate::cx::Cx;
use crate::faults::{InjectedFault, InjectedFaults};
use crate::halt::Halt;
use crate::query::{Index, RowRef, SortField, Stage, id_of};
use crate::store::{ReadTxn, Table};
use crate::wire::id::Name;
use crate::wire::keys::{self, ViewMeta};
use crate::{invariant, json};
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

fn entry_of(index: &Index, tenant: &str, key: &[u8], stored: &[u8]) -> Result<(Vec<u8>, [u8; 1]), Halt> {
    Ok(index.entry(tenant, ViewRow::decode(stored)?.with_id(&id_of(key)?)))
}

impl Indexes {
    /// With `keeps_others`, stored indexes stay although they are not `wanted`.
    pub(super) fn recover(
        txn: &dyn ReadTxn,
        (version, checkpoint): (&Name, u64),
        wanted: &BTreeMap<Name, Vec<SortField>>,
        keeps_others: bool,
    ) -> Result<Self, Halt> {
        let indexed_until = txn
            .get(Table::Meta, &ViewMeta::IndexedUntil.of(version))?
            .and_then(keys::parse_position)
            .unwrap_or(0);
        let mut all = Index::all(txn, version)?;
        for index in &mut all {
            let is_dropped = index.stage == Stage::Dropping;
            let name = wanted.iter().find(|(_, fields)| **fields == index.fields).map(|(name, _)| name);
            if name.is_none() && (is_dropped || !keeps_others) {
                index.stage = Stage::Dropping;
            } else if is_dropped || indexed_until != checkpoint {
                index.stage = Stage::Clearing;
            }
            index.name = name.unwrap_or(&index.name).clone();
        }
        for (name, fields) in wanted {
            if all.iter().all(|index| index.fields != *fields) {
                all.push(Index::new(
                    version,
                    name,
                    fields,
                    if checkpoint == 0 { Stage::Ready } else { Stage::Filling },
                ));
            }
        }
        Ok(Self { version: version.clone(), all, indexed_until, walk: None })
    }

    pub(super) fn save<I, E>(&self, cx: &mut Cx<'_, I, E>) {
        cx.put(Table::Meta, &ViewMeta::Indexes.of(&self.version), &json::encode(&self.all));
    }

    pub(super) fn save_checkpoint<I, E>(&mut self, seq: u64, cx: &mut Cx<'_, I, E>) {
        if !self.all.is_empty() && std::mem::replace(&mut self.indexed_until, seq) != seq {
            cx.put(Table::Meta, &ViewMeta::IndexedUntil.of(&self.version), &keys::position(seq));
        }
    }

    pub(super) fn are_ready(&self) -> bool {
        self.all.iter().all(|index| index.stage == Stage::Ready)
    }

    pub(super) fn update<I, E>(
        &self,
        tenant: &str,
        [before, after]: [Option<RowRef<'_>>; 2],
        faults: InjectedFaults,
        cx: &mut Cx<'_, I, E>,
    ) {
        for index in self.all.iter().filter(|index| index.is_updated()) {
            if before.zip(after).is_some_and(|(before, after)| index.is_unchanged(before, after)) {
                continue;
            }
            if let Some(row) = before.filter(|_| !faults.has(InjectedFault::ProjectionKeepsOldEntry)) {
                cx.delete(Table::ViewIndex, &index.entry(tenant, row).0);
            }
            if let Some((key, value)) = after.map(|row| index.entry(tenant, row)) {
                cx.put(Table::ViewIndex, &key, &value);
            }
        }
    }

    /// Continues with the first index that is not ready.
    pub(super) fn step<I, E>(&mut self, rows_max: usize, cx: &mut Cx<'_, I, E>) -> Result<(), Halt> {
        let Some(at) = self.all.iter().position(|index| index.stage != Stage::Ready) else { return Ok(()) };
        let index = &mut self.all[at];
        let has_ended = if index.stage == Stage::Filling {
            self.walk.get_or_insert_with(|| Walk::rows(&self.version)).step(
                cx.txn(),
                rows_max,
                &mut |tenant, key, row| {
                    let (key, value) = entry_of(index, tenant, key, row)?;
                    cx.put(Table::ViewIndex, &key, &value);
                    Ok(ControlFlow::Continue(()))
                },
            )?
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
    for index in Index::all(txn, version)?.iter().filter(|index| index.is_updated()) {
        let (mut rows, mut entries, mut missing) =
            (Walk::rows(version), Walk::entries(index), BTreeSet::new());
        while !rows.step(txn, usize::MAX, &mut |tenant, key, row| {
            missing.insert(entry_of(index, tenant, key, row)?.0);
            Ok(ControlFlow::Continue(()))
        })? {}
        while !entries.step(txn, usize::MAX, &mut |_, key, _| {
            invariant!(
                missing.remove(key),
                Prj5,
                "{} of {version} has the entry {} of no row",
                index.name,
                key.escape_ascii()
            );
            Ok(ControlFlow::Continue(()))
        })? {}
        invariant!(
            missing.is_empty() || index.stage != Stage::Ready,
            Prj5,
            "{} of {version} lacks entries",
            index.name
        );
    }
    Ok(())
}
