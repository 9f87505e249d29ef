//! Refuses a sort order that has two readings: by their characters, the untyped amounts `"100.00"` and `"9.00"` are in order.
//!
//! Only rows show that. A sort in memory compares all of them. Digits beside words are codes or titles, and have one order.
//!
//! With an index, a page is checked if it has such a string. [`SAMPLE_ROWS`] rows are compared as in memory. If there are more,
//! `misplaced` searches the keys of the others.

use super::plan::QueryPlan;
use super::{LIMIT_MAX, QueryError, Row, Search, SortField};
use crate::projection::ViewRow;
use cloudlysis_machine::halt::Halt;
use cloudlysis_manifest::query::{Reading, key};
use std::ops::ControlFlow;

/// More than a page has, so that the samples of two pages overlap.
const SAMPLE_ROWS: usize = LIMIT_MAX + 1;

impl Search<'_> {
    /// Checks a page that an index has sorted. It begins after the key `start`.
    pub(super) fn check_indexed_order(
        &self,
        plan: &QueryPlan<'_>,
        start: Option<&[u8]>,
        page: &[Row],
    ) -> Result<(), QueryError> {
        if !self.has_untyped_order() || self.is_settled_by_ends(page)? || !self.has_two_readings(page)? {
            return Ok(());
        }

        let mut sample = Vec::new();
        let has_all_rows = self.scan_rows(plan, start, &mut |_, row| {
            sample.extend(row);
            if sample.len() < SAMPLE_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.check_order(sample.iter())?;
        if has_all_rows || self.has_only_codes(&sample)? {
            return Ok(());
        }
        plan.leaves().iter().try_for_each(|leaf| self.check_later_rows(leaf, page))
    }

    fn has_only_codes(&self, rows: &[Row]) -> Result<bool, Halt> {
        let rows = rows.iter().map(|row| self.sort_values(row)).collect::<Result<Vec<_>, _>>()?;
        let mut untyped = self.query.sort.iter().enumerate().filter(|(_, field)| self.is_untyped(field));
        Ok(untyped.all(|(position, _)| are_codes(&readings_at(&rows, position))))
    }

    /// Whether the first and the last row show that no string between them begins like a number. Then no other row is decoded.
    fn is_settled_by_ends(&self, page: &[Row]) -> Result<bool, Halt> {
        let [first, .., last] = page else { return Ok(false) };
        let ends = self.sort_values(first)?.into_iter().zip(self.sort_values(last)?);
        let [_, nine] = key::NUMBERS_AS_TEXT;

        // A field is in order only while all fields before it have one value.
        let mut is_in_order = true;
        for (field, (one, other)) in self.query.sort.iter().zip(ends) {
            let are_before = one[0].max(other[0]) < key::TEXT;
            let are_after = [&one, &other].iter().all(|end| end.iter().take(2).gt(&nine));
            if self.is_untyped(field) && !(is_in_order && (are_before || are_after)) {
                return Ok(false);
            }
            is_in_order &= one == other;
        }
        Ok(true)
    }

    /// Whether one of these rows has a string that may belong elsewhere by its value.
    fn has_two_readings(&self, rows: &[Row]) -> Result<bool, Halt> {
        for row in rows {
            for (field, key) in self.query.sort.iter().zip(self.sort_values(row)?) {
                if self.is_untyped(field)
                    && matches!(
                        SortField::reading_of(&key),
                        Reading::Digits | Reading::Amount | Reading::Time
                    )
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Checks these sorted rows.
    pub(super) fn check_order<'r>(&self, rows: impl Iterator<Item = &'r Row>) -> Result<(), QueryError> {
        if !self.has_untyped_order() {
            return Ok(());
        }

        let rows = rows.map(|row| self.sort_values(row)).collect::<Result<Vec<_>, _>>()?;
        let mut fields = self.query.sort.iter().enumerate();
        match fields.find(|(position, field)| self.is_untyped(field) && has_two_orders(&rows, *position)) {
            Some((_, field)) => Err(QueryError::two_orders("sort", field)),
            None => Ok(()),
        }
    }

    pub(super) fn has_untyped_order(&self) -> bool {
        self.query.sort.iter().any(|field| self.is_untyped(field))
    }

    pub(super) fn is_untyped(&self, field: &SortField) -> bool {
        self.query.catalog.as_ref().is_some_and(|catalog| field.is_untyped(&catalog.shape))
    }

    /// The key of each field of the order. They are from the stored row, because `fields` can leave them out.
    pub(super) fn sort_values(&self, row: &Row) -> Result<Vec<Vec<u8>>, Halt> {
        let stored = self.view.stored(self.txn, &row.id)?.map(ViewRow::decode).transpose()?;
        let key_of = |one: &SortField| match &stored {
            Some(stored) => one.field.key(stored.with_id(&row.id)),
            None => vec![key::MISSING],
        };
        Ok(self.query.sort.iter().map(key_of).collect())
    }
}

fn readings_at(rows: &[Vec<Vec<u8>>], position: usize) -> Vec<Reading> {
    rows.iter().map(|row| SortField::reading_of(&row[position])).collect()
}

fn are_codes(readings: &[Reading]) -> bool {
    readings.contains(&Reading::Text)
        && !readings.contains(&Reading::Amount)
        && !readings.contains(&Reading::Time)
}

/// Whether the field at this position of the sort order would put these rows in another order by value.
pub(super) fn has_two_orders(rows: &[Vec<Vec<u8>>], position: usize) -> bool {
    let readings = readings_at(rows, position);
    if are_codes(&readings) {
        return false;
    }

    let with_value = rows
        .iter()
        .zip(&readings)
        .filter(|(_, reading)| !matches!(reading, Reading::Text | Reading::Nothing));
    with_value.clone().zip(with_value.skip(1)).any(|((one, _), (next, _))| {
        one[..position] == next[..position]
            && SortField::misplaces(&one[position], &next[position], position + 1 < one.len())
    })
}
