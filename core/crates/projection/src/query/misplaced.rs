//! Finds the strings that an index has at the wrong place. It sorts a field without a type by its characters, so `"100.00"` comes
//! before `"9.00"`, and `08:00:00-05:00` before `10:00:00Z`.
//!
//! The entries beside a [`Mark`] are compared with it: beside a time in the filter, and after the last row of a page. A row is read
//! only if its key is misplaced. An offset is less than a day, so only three dates are near a time. A number can be anywhere.
//!
//! Limit: [`COMPARED_MAX`] entries for the filter, and as many for the order. With more, the query is refused.

use super::plan::{Mark, QueryPlan, Range, keys_under, without};
use super::{QueryError, Row, Search, SortField};
use crate::projection::ViewRow;
use cloudlysis_machine::time::ns_since_1970;
use cloudlysis_manifest::query::{Reading, key};
use std::ops::ControlFlow;

const COMPARED_MAX: usize = 200_000;
const DAY_NS: i128 = 24 * 60 * 60 * 1_000_000_000;

/// Gets the key of a misplaced string whose row the caller would get.
type Visit<'v> = dyn FnMut(&[u8]) -> Result<(), QueryError> + 'v;

/// The check of one argument of a query. Its marks share the limit.
struct Scan {
    argument: &'static str,
    compared: usize,
}

/// The beginning of the date with which a key begins, in UTC.
fn start_of_date(key: &[u8]) -> Option<i128> {
    ns_since_1970(&format!("{}T00:00:00Z", key::as_text(key)?.get(.."2026-06-01".len())?))
}

impl Mark<'_> {
    /// Its value, if it is a time or a date.
    fn time(&self) -> Option<i128> {
        ns_since_1970(&key::as_text(&self.key)?).or_else(|| start_of_date(&self.key))
    }

    /// The key that an entry has in the field, if it is a string that begins like a number.
    fn key_in(&self, entry: &[u8]) -> Option<Vec<u8>> {
        let mut rest = Vec::new();
        self.field.append(&entry[self.prefix.len()..], &mut rest);
        key::first_text(&rest).filter(|key| key::starts_like_number(key)).map(<[u8]>::to_vec)
    }

    /// The entries that have this key in the field.
    fn entries_with(&self, key: &[u8]) -> Range {
        let mut start = self.prefix.clone();
        self.field.append(key, &mut start);
        keys_under(start)
    }

    /// The plan that reads the entries on one side of it, the nearest first.
    fn side<'p>(&self, plan: &QueryPlan<'p>, is_backwards: bool) -> QueryPlan<'p> {
        let all = keys_under(self.prefix.clone());
        let own = self.entries_with(&self.key);
        let range = if is_backwards { all.start..own.start } else { own.end..all.end };
        plan.of_ranges(vec![range], is_backwards)
    }
}

impl Search<'_> {
    /// Tests the rows that are on the wrong side of a time in the filter. So the query fails as it does without the index.
    pub(super) fn check_time_bounds(&self, plan: &QueryPlan<'_>) -> Result<(), QueryError> {
        let mut scan = Scan { argument: "filter", compared: 0 };
        for bound in &plan.time_bounds {
            let date = bound.field.field.date_nearest_to(&bound.key).map(|date| bound.entries_with(&date));

            for is_backwards in [false, true] {
                // A date is compared by value, so its rows need no test.
                let mut side = bound.side(plan, is_backwards);
                if let Some(date) = &date {
                    side.ranges = without(&side.ranges[0], date);
                }
                self.visit_misplaced(&side, bound, &mut scan, &mut |_| Ok(()))?;
            }
        }
        Ok(())
    }

    /// Refuses a page if a later row belongs before its end.
    pub(super) fn check_later_rows(&self, plan: &QueryPlan<'_>, page: &[Row]) -> Result<(), QueryError> {
        let sort = &self.query.sort;
        let mut scan = Scan { argument: "sort", compared: 0 };

        for (position, sorted) in sort.iter().enumerate().filter(|(_, sorted)| self.is_untyped(sorted)) {
            let Some(last) = self.last_mark(plan, sorted, page)? else { continue };
            let breaks_ties = position + 1 < sort.len();

            self.visit_misplaced(&last.side(plan, plan.is_backwards), &last, &mut scan, &mut |key| {
                if SortField::reading_of(key) != Reading::Text
                    && SortField::misplaces(&last.key, key, breaks_ties)
                {
                    Err(QueryError::two_orders("sort", sorted))
                } else {
                    Ok(())
                }
            })?;
        }
        Ok(())
    }

    /// The last row of a page that has a number or a time as a string in this field.
    fn last_mark<'i>(
        &self,
        plan: &QueryPlan<'i>,
        sorted: &SortField,
        page: &[Row],
    ) -> Result<Option<Mark<'i>>, QueryError> {
        let Some(index) = plan.index else { return Ok(None) };
        let mut fields = index.fields.iter().enumerate().skip(plan.fixed);
        let Some((position, field)) = fields.find(|(_, field)| field.field == sorted.field) else {
            return Ok(None);
        };

        for row in page.iter().rev() {
            let Some(stored) = self.view.stored(self.txn, &row.id)?.map(ViewRow::decode).transpose()? else {
                continue;
            };
            let row = stored.with_id(&row.id);
            let key = field.field.key(row);

            if matches!(SortField::reading_of(&key), Reading::Digits | Reading::Amount | Reading::Time) {
                let mut prefix = plan.prefix.clone();
                index.append_fields(plan.fixed..position, row, &mut prefix);
                return Ok(Some(Mark { prefix, field, key }));
            }
        }
        Ok(None)
    }

    fn visit_misplaced(
        &self,
        side: &QueryPlan<'_>,
        mark: &Mark<'_>,
        scan: &mut Scan,
        visit: &mut Visit<'_>,
    ) -> Result<(), QueryError> {
        let time = mark.time();
        let is_near = |key: &Vec<u8>| {
            let times = time.and_then(|time| Some((time, start_of_date(key)?)));
            times.is_none_or(|(time, date)| (date - DAY_NS..date + 2 * DAY_NS).contains(&time))
        };
        // The timestamps of the platform all have one form. So only the neighbours of a mark can be misplaced.
        let has_one_form = !self.is_untyped(mark.field);

        let untimed = self.untimed();
        untimed.scan_keys(side, None, &mut |entry, _| {
            let Some(key) = mark.key_in(entry).filter(is_near) else { return Ok(ControlFlow::Break(())) };
            scan.compared += 1;
            if scan.compared > COMPARED_MAX {
                return Err(QueryError::two_orders(scan.argument, mark.field));
            }

            let is_misplaced = SortField::misplaces(&mark.key, &key, true);
            if is_misplaced && untimed.gets_row_of(side, entry)? {
                visit(&key)?;
            }
            Ok(if has_one_form && !is_misplaced { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(())
    }

    /// Tests the row of one entry. That fails if the result of the filter depends on how the row is read.
    fn gets_row_of(&self, plan: &QueryPlan<'_>, entry: &[u8]) -> Result<bool, QueryError> {
        let only = plan.of_ranges(vec![entry.to_vec()..[entry, &[0]].concat()], false);
        let mut gets_row = false;
        self.scan_rows(&only, None, &mut |_, row| {
            gets_row = row.is_some();
            ControlFlow::Continue(())
        })?;
        Ok(gets_row)
    }
}

impl QueryError {
    pub(super) fn two_orders(argument: &'static str, SortField { field, .. }: &SortField) -> Self {
        let detail = format!(
            "the strings in `{field}` can have another order by value than by their characters: write `decimal({field})` or \
             `timestamp({field})` for the first, `{field}.lowerAscii()` for the second, or give the field a type with a schema"
        );
        Self::invalid(argument, detail)
    }
}
