//! What the reader of a live query must be told about a row that has changed or expired.
//!
//! The reader has one of the earlier states of the row, and gets the current one. It learns nothing about a row of which it
//! could see no state, or about a change of fields that it does not see.

use super::branches::Branch;
use super::page::EXAMINED_MAX;
use super::plan::QueryPlan;
use super::{QueryError, Row, Search};
use crate::projection::keys::id_in_token;
use crate::projection::{RowChanged, ViewRow, indexes};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::EntityId;
use cloudlysis_manifest::query::field::{Field, SortField};
use cloudlysis_manifest::query::filter::{Comparison, Condition, keys_in, typed_key};
use cloudlysis_manifest::query::index::Index;
use cloudlysis_manifest::query::key;
use std::cmp::Ordering;
use std::ops::ControlFlow;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    Upsert(Row),
    Remove(EntityId),
}

/// Narrows the rows that a reader can see: each has one of the keys of one of these fields. Other changes do not concern the reader.
///
/// All spellings of a number have one key, so that the reader gets the same error for such a row as a page does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Interest {
    pub fields: Vec<(Field, Vec<Vec<u8>>)>,
}

impl RowChanged {
    /// The keys that the row has in a field, before and after the change.
    ///
    /// # Errors
    /// When one of the two is not a row.
    pub fn keys_in(&self, field: &Field) -> Result<Vec<Vec<u8>>, Halt> {
        let mut keys = Vec::new();
        for stored in self.before.iter().chain(&self.after) {
            keys.extend(keys_in(field, ViewRow::decode(stored)?.with_id(&self.id)));
        }
        Ok(keys.iter().map(|key| typed_key(key)).collect())
    }
}

impl Search<'_> {
    /// What the filter or the row rules demand of every row; `None` if they fix no field.
    #[must_use]
    pub fn interest(&self) -> Option<Interest> {
        let rules = self.rule_branches();

        let mut fields = Vec::new();
        for Branch { parts, rule } in self.branches(&rules, &|part| matches!(part, Condition::Any(_))) {
            // A rule can hide a field from the filter, and then the stored value says nothing about a match.
            let is_usable = |field: &Field| !self.is_hidden(field) || rule.fields().any(|own| own == field);
            let candidates =
                parts.iter().filter_map(Condition::allowed_keys).filter(|(field, _)| is_usable(field));

            // An id selects the fewest rows, and then what names the caller. A constant of the rule selects the most.
            let (field, keys) = candidates.min_by_key(|(field, _)| {
                (
                    **field != Field::ID,
                    !rule.of_caller.contains(field),
                    rule.fields().any(|own| own == *field),
                )
            })?;
            fields.push((field.clone(), keys.iter().map(|key| typed_key(key)).collect()));
        }
        Some(Interest { fields })
    }

    /// What the reader must be told about a row; `None` if it sees no difference.
    ///
    /// `earlier` has the stored states of the row since the reader was up to date, which was at `since`. `None` stands for no
    /// row.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn change(
        &self,
        id: &EntityId,
        earlier: &[Option<&[u8]>],
        since: Wall,
    ) -> Result<Option<Change>, QueryError> {
        let seen_at = |now, stored: Option<&[u8]>| {
            stored.map_or(Ok(None), |stored| Search { now, ..*self }.show(id.clone(), stored, false, &mut 0))
        };
        let stored = self.view.stored(self.txn, id)?;
        let current = seen_at(self.now, stored)?;
        // A row can expire without a change. Then the reader may have the state that is still stored.
        let may_have_expired = current.is_none() && self.view.version.expires.is_some();
        // To find out whether the reader has a row that is gone now, expiry is judged at the time when it was up to date.
        let judged_at = if current.is_some() { self.now } else { since };

        for state in earlier.iter().chain(may_have_expired.then_some(&stored)) {
            let known = seen_at(judged_at, *state)?;
            if known.as_ref().map(|row| &row.json) != current.as_ref().map(|row| &row.json) {
                return Ok(Some(current.map_or_else(|| Change::Remove(id.clone()), Change::Upsert)));
            }
        }
        Ok(None)
    }

    /// The stored rows that have expired since then; `None` if they are too many.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn expired_since(&self, since: Wall) -> Result<Option<Vec<EntityId>>, QueryError> {
        let Some(field) = &self.view.version.expires else { return Ok(Some(Vec::new())) };

        // The conditions `since < field` and `field <= now`.
        let [from, to] = [(since, Ordering::Greater), (self.now, Ordering::Less)].map(|(at, order)| {
            let mut key = Vec::new();
            key::time(&at.rfc3339(), &mut key).expect("a time");
            Condition::Compare(field.clone(), Comparison { order, or_equal: order.is_lt() }, key)
        });

        let indexes = indexes::stored(self.txn, &self.view.version.name)?;
        let mut ids = Vec::new();
        let plans =
            QueryPlan::all(self.view, indexes.iter(), &[&from, &to], &[SortField::ascending(field.clone())])?;

        // Only the number of keys limits this scan, not the time.
        let is_finished = self.untimed().scan_keys(&plans[0], None, &mut |key, value| {
            ids.push(id_in_token(Index::row_of(key, value))?);
            Ok(if ids.len() > EXAMINED_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(is_finished.then_some(ids))
    }
}
