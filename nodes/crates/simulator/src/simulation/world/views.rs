//! The rows of the views as clients see them. After an erasure, a view is served by a replacement, which has another name.

use super::observe::Key;
use super::{CheckResult, World};
use cloudlysis_core::projection::keys::{self, ViewMeta};
use cloudlysis_core::projection::{VersionRecord, ViewRow, stored_names};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{Halt, ReadTxn, Table, json};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

/// The rows that have this name in their keys, under the name of their view.
fn rows_of(txn: &dyn ReadTxn, view: &Name, version: &Name) -> Result<BTreeMap<Key, ViewRow>, Halt> {
    let mut rows = BTreeMap::new();
    for row in Table::View.rows(txn, b"") {
        let (key, row) = row?;
        if let Some((tenant, _, id)) = keys::parse_view(&key).filter(|(_, name, _)| name == version) {
            rows.insert((tenant, view.clone(), id), ViewRow::decode(&row)?);
        }
    }
    Ok(rows)
}

/// The rows of all versions that serve.
pub(super) fn served_rows(txn: &dyn ReadTxn) -> Result<BTreeMap<Key, ViewRow>, Halt> {
    let mut rows = BTreeMap::new();
    for view in stored_names(txn, ViewMeta::Serving)? {
        if let Some(version) = json::read_meta::<VersionRecord>(txn, &ViewMeta::Serving.of(&view))? {
            rows.append(&mut rows_of(txn, &view, &version.name)?);
        }
    }
    Ok(rows)
}

/// The view whose serving version this change replaces, and the names of the old copy and the new one.
fn replacement_in(change: &Change) -> Option<(Name, [Name; 2])> {
    let view = str::from_utf8(change.key.strip_prefix(ViewMeta::Serving.prefix())?).ok()?.parse().ok()?;
    let name_in = |row: &Option<Vec<u8>>| Some(json::decode::<VersionRecord>(row.as_ref()?).ok()?.name);

    let [old, new] = [name_in(&change.before)?, name_in(&change.after)?];
    (old != new).then_some((view, [old, new]))
}

impl World<'_> {
    /// Follows the rows that a commit has changed, and then the views that it has replaced.
    pub(super) fn on_views_committed(&mut self, changes: &[Change]) -> CheckResult {
        for change in changes.iter().filter(|change| change.table == Table::View) {
            let Some((tenant, version, id)) = keys::parse_view(&change.key) else { continue };
            if let Some(view) = self.view_served_by(&version) {
                self.on_row(&(tenant, view, id), change.after.as_deref().map(ViewRow::decode).transpose()?);
            }
        }

        let of_meta = changes.iter().filter(|change| change.table == Table::Meta);
        for (view, versions) in of_meta.filter_map(replacement_in) {
            self.on_replaced(view, versions)?;
        }
        Ok(())
    }

    fn view_served_by(&self, version: &Name) -> Option<Name> {
        let replaced = &self.observed.replaced_views;
        let is_first_copy =
            self.simulation.app.projections.contains_key(version) && !replaced.contains_key(version);
        let view = replaced.iter().find(|(_, serving)| *serving == version).map(|(view, _)| view);
        view.or(is_first_copy.then_some(version)).cloned()
    }

    fn on_replaced(&mut self, view: Name, [old, new]: [Name; 2]) -> CheckResult {
        let store = self.cluster.projection.store.committed();
        let mut before = rows_of(&store, &view, &old)?;
        let after = rows_of(&store, &view, &new)?;
        self.observed.replaced_views.insert(view, new);

        for (key, row) in after {
            if before.remove(&key).is_none_or(|earlier| earlier.value != row.value) {
                self.on_row(&key, Some(row));
            }
        }
        before.keys().for_each(|key| self.on_row(key, None));
        Ok(())
    }
}
