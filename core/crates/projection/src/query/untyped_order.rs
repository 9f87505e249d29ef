//! Refuses a sort order that has two readings: by their characters, the untyped amounts `"100.00"` and `"9.00"` are in order.
//!
//! Only rows show that. A sort in memory compares all of them.
//!
//! Limit: with an index, a page is checked if its first or its last row has such a string. Then [`SAMPLE_ROWS`] rows are compared.

use super::plan::Plan;
use super::{LIMIT_MAX, QueryError, Row, Search, SortField};
use crate::projection::ViewRow;
use cloudlysis_machine::halt::Halt;
use cloudlysis_manifest::query::key;
use std::ops::ControlFlow;

/// More than a page has, so that the samples of two pages overlap.
const SAMPLE_ROWS: usize = LIMIT_MAX + 1;

impl Search<'_> {
    /// Checks a page that an index has sorted. It begins after the key `start`.
    pub(super) fn check_indexed_order(
        &self,
        plan: &Plan<'_>,
        start: Option<&[u8]>,
        page: &[Row],
    ) -> Result<(), QueryError> {
        if !self.has_untyped_order() {
            return Ok(());
        }

        let mut is_suspect = false;
        for row in page.first().into_iter().chain(page.last()) {
            let mut fields = self.query.sort.iter().zip(self.sort_values(row)?);
            is_suspect |= fields.any(|(field, key)| self.is_untyped(field) && SortField::may_misplace(&key));
        }
        if !is_suspect {
            return Ok(());
        }

        let mut sample = Vec::new();
        self.scan_rows(plan, start, &mut |_, row| {
            sample.extend(row);
            if sample.len() < SAMPLE_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.check_order(sample.iter())
    }

    /// Compares each of these sorted rows with the one before it.
    pub(super) fn check_order<'r>(&self, rows: impl Iterator<Item = &'r Row>) -> Result<(), QueryError> {
        if !self.has_untyped_order() {
            return Ok(());
        }

        let mut previous: Vec<Vec<u8>> = Vec::new();
        for row in rows {
            let values = self.sort_values(row)?;
            let mut fields = self.query.sort.iter().zip(previous.iter().zip(&values));
            if let Some((deciding, (one, other))) = fields.find(|(_, (one, other))| one != other)
                && self.is_untyped(deciding)
                && SortField::misplaces(one, other)
            {
                return Err(two_orders(deciding));
            }
            previous = values;
        }
        Ok(())
    }

    fn has_untyped_order(&self) -> bool {
        self.query.sort.iter().any(|field| self.is_untyped(field))
    }

    fn is_untyped(&self, field: &SortField) -> bool {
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

fn two_orders(SortField { field, .. }: &SortField) -> QueryError {
    let detail = format!(
        "the strings in `{field}` have another order by value than by their characters: write `decimal({field})` or \
         `timestamp({field})`, or give the field a type with a schema"
    );
    QueryError::invalid("sort", detail)
}
