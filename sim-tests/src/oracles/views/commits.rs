//! Follows all versions of all views from commit to commit.

use super::{Fold, is_of, queries, text};
use crate::findings::Findings;
use crate::oracles::progress::Progress;
use crate::oracles::{End, Turn, Violation};
use cloudlysis_core::Table;
use cloudlysis_core::manifest::ProjectionDef;
use cloudlysis_core::projection::keys::ViewMeta;
use cloudlysis_core::projection::stored_names;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_sim::store::Change;
use cloudlysis_nats_core::jetstream::StoredMessage;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Views {
    folds: Vec<Fold>,
    /// Whether this store was checked before. Then a turn without changes needs no check.
    was_checked: bool,
}

impl Views {
    pub(crate) fn new() -> Self {
        Self { folds: Vec::new(), was_checked: false }
    }

    /// Adds a fold for each stored version of a view that has none yet.
    fn add_new_versions(&mut self, turn: &Turn<'_>) -> Result<(), Violation> {
        for name in
            stored_names(&turn.rows, ViewMeta::State).map_err(|halt| Violation::of_halt(turn.node, &halt))?
        {
            if self.folds.iter().all(|fold| fold.name != name) {
                self.folds.push(Fold::new(name, None));
            }
        }
        Ok(())
    }

    /// Called after the store was replaced by an older one: all rows are checked again at the next commit.
    pub(crate) fn on_restored(&mut self) {
        *self = Self::new();
    }

    /// Called before an erasure deletes this message.
    pub(crate) fn on_deleted(&mut self, message: &StoredMessage) {
        for fold in self.folds.iter_mut().filter(|fold| fold.reach.seq < message.seq) {
            fold.deleted.insert(message.seq, message.clone());
        }
    }

    /// Whether the folds have read the events of the present store.
    pub(crate) const fn was_checked(&self) -> bool {
        self.was_checked
    }

    /// Compares every row of every view with the current log.
    pub(crate) fn compare_all(mut self, turn: &Turn<'_>) -> Result<(), Violation> {
        self.add_new_versions(turn)?;
        let mut keys = BTreeSet::new();
        for fold in &mut self.folds {
            fold.update_definition(turn)?;
            fold.apply_released(turn, &mut keys)?;
            fold.advance(Progress::after(turn, &fold.consumer)?, turn, &mut keys)?;
            fold.check_blocked_sources(turn, true, 0, &mut keys)?;
        }

        keys.extend(turn.rows.table(Table::View).map(|(key, _)| key.to_vec()));
        self.folds.iter().try_for_each(|fold| keys.iter().try_for_each(|key| fold.compare(key, &turn.rows)))
    }

    /// Compares each view with a new build. Returns the views that have applied all events.
    pub(crate) fn check_end(
        &self,
        end: &End<'_>,
        findings: &mut Findings,
    ) -> Result<BTreeSet<Name>, Violation> {
        let mut whole = BTreeSet::new();
        for fold in &self.folds {
            let is_active = |view: &&Arc<ProjectionDef>| {
                fold.definition.as_ref().is_some_and(|own| own.hash == view.hash)
            };
            if let Some(view) = end.views.values().find(is_active)
                && fold.compare_with_new_build(end, findings)?
            {
                whole.insert(view.name.clone());
            }
        }
        Ok(whole)
    }

    /// Lets each fold follow a commit, and compares the rows that it or the commit has touched.
    pub(crate) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        let was_checked = std::mem::replace(&mut self.was_checked, true);
        if was_checked && changes.is_empty() {
            return Ok(());
        }

        self.add_new_versions(turn)?;
        let before: Vec<Progress> = self.folds.iter().map(|fold| fold.reach.clone()).collect();
        let mut touched = BTreeSet::new();
        let mut cleared = BTreeSet::new();
        for fold in &mut self.folds {
            let is_new = fold.update_definition(turn)?;
            if is_new {
                cleared.insert(fold.name.clone());
            }
            let after = if is_new && fold.definition.is_some() {
                // A restored store may be further than this commit shows.
                Some(Progress::after(turn, &fold.consumer)?)
            } else {
                Progress::change(turn, changes, &fold.consumer)?.map(|(_, after)| after)
            };

            let seq_before = fold.reach.seq;
            fold.apply_released(turn, &mut touched)?;
            if let Some(after) = after {
                fold.advance(after, turn, &mut touched)?;
            }
            fold.check_blocked_sources(turn, is_new, seq_before, &mut touched)?;
            fold.check_included(turn)?;
        }

        // Each changed row needs a reason: an event, or the end of its version.
        for change in changes.iter().filter(|change| change.table == Table::View) {
            let is_removed = change.after.is_none() && cleared.iter().any(|view| is_of(view, &change.key));
            // A version can apply an event in the turn in which it is dropped.
            let is_dropped =
                self.folds.iter().any(|fold| fold.definition.is_none() && is_of(&fold.name, &change.key));
            if !touched.contains(&change.key) && !is_removed && !is_dropped {
                return Err(stray(change, &touched));
            }
        }

        for fold in &self.folds {
            for key in &touched {
                fold.compare(key, &turn.rows)?;
            }
        }
        self.folds.iter().try_for_each(|fold| fold.check_complete(turn, changes))?;
        queries::check(&self.folds, &before, turn, changes)
            .map_err(|halt| Violation::of_halt(turn.node, &halt))
    }
}

/// The violation for a changed row to which no event belongs: either an event of another tenant changed it, or nothing did.
fn stray(change: &Change, touched: &BTreeSet<Vec<u8>>) -> Violation {
    let key = text(&change.key);
    if touched.is_empty() && change.after.is_some() {
        return Violation::new(
            invariants::PRJ_1,
            format!("row {key} is stored, but no checkpoint passes an event"),
        );
    }

    let without_tenant = |key: &str| {
        let mut parts: Vec<String> = key.split(':').map(str::to_owned).collect();
        parts.remove(1);
        parts
    };
    let by_another_tenant = touched.iter().any(|other| without_tenant(&text(other)) == without_tenant(&key));
    let invariant = if by_another_tenant { invariants::TEN_1 } else { invariants::PRJ_2 };
    Violation::new(invariant, format!("row {key} changes, and no event of its tenant is about it"))
}
