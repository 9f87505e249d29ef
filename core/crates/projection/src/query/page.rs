//! Reads a page of rows, or counts them, within limits.
//!
//! A cursor is `QUERY.ORDER.KEY`: the key of the last row, with its id. It names no version and no node, so a client can
//! continue after a promotion and on another replica. It grants nothing: it can only shorten the ranges of a plan.
//! Without a filter and a sort order, a cursor is the id of the last row.

use super::plan::Plan;
use super::{QueryError, Row, Search, SortField, sorted};
use crate::projection::keys::{self, id_in_token};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_machine::store::{KEY_BYTES_MAX, Table};
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_manifest::query::index::Index;
use std::ops::ControlFlow;

/// Most rows of one page.
pub const LIMIT_MAX: usize = 1_000;
/// Rows of a page if the query names no limit.
pub const LIMIT_DEFAULT: usize = 100;
/// Most rows that one query decodes.
pub const EXAMINED_MAX: usize = 20_000;
/// Most keys that one query counts.
pub const COUNT_MAX: usize = 1_000_000;
/// The longest cursor: that of a sorted page, after a row with the longest id.
pub const CURSOR_BYTES_MAX: usize = 2_400;
/// Most bytes of rows in one page. A full page with its ids fits into 4 MiB, the default message limit of gRPC clients.
pub const PAGE_BYTES_MAX: usize = 3 << 20;
/// The limit for the bytes that one query examines, plus the gas of its row rules.
const COST_MAX: u64 = 16 << 20;
/// The rows that are tested although an index leaves them out.
const OTHER_SPELLINGS_TESTED_MAX: usize = 32;

/// A scan looks at the clock once for this many keys.
const KEYS_PER_TIME_CHECK: usize = 32;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    pub rows: Vec<Row>,
    /// Where the next page begins; `None` on the last page.
    pub next: Option<String>,
    /// The cursor of the last row, or else the start of the page. If `next` differs, it describes a row that the caller may
    /// not be allowed to know.
    pub last: String,
    pub examined: usize,
    pub index: Option<Name>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Count {
    pub rows: usize,
    /// Otherwise there may be more.
    pub is_exact: bool,
}

/// Gets a key and its value.
type VisitKey<'v> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, QueryError> + 'v;

/// Gets a key without the prefix of the plan, and what the caller sees of its row.
pub(super) type Visit<'v> = dyn FnMut(&[u8], Option<Row>) -> ControlFlow<()> + 'v;

impl Search<'_> {
    /// Checks the query, and calls `read` with the plans for this order that the caller may use, the best one first.
    fn with_plans<T>(
        &self,
        sort: &[SortField],
        read: impl FnOnce(&[Plan<'_>]) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        self.with_unchecked_plans(sort, |plans| {
            self.check_other_spellings(&plans[0])?;
            self.check_time_bounds(&plans[0])?;
            read(plans)
        })
    }

    /// The same without reading a row.
    fn with_unchecked_plans<T>(
        &self,
        sort: &[SortField],
        read: impl FnOnce(&[Plan<'_>]) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        self.check_fields()?;
        let rule = self.rule_condition();
        let parts: Vec<_> = rule.iter().chain(self.query.filter.parts()).collect();
        let (usable, hidden) = self.indexes(rule.as_ref())?;

        let plans = |indexes| Plan::all(self.view, indexes, &parts, sort);
        match plans(&usable) {
            Err(QueryError::NotIndexed { line }) if plans(&hidden).is_ok() => {
                // The line is `NAME: FIELDS`.
                let fields = line.split_once(' ').map_or("", |(_, fields)| fields).to_owned();
                Err(QueryError::IndexHidden { fields })
            }
            plans => read(&plans?),
        }
    }

    /// An index leaves out the rows that have a number in another form. Some of those are tested, so that the query fails as it
    /// does without the index.
    fn check_other_spellings(&self, plan: &Plan<'_>) -> Result<(), QueryError> {
        let mut tested = 0;
        self.scan_rows(&plan.of_other_spellings(), None, &mut |_, _| {
            tested += 1;
            if tested < OTHER_SPELLINGS_TESTED_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(())
    }

    /// Reads at most `limit` rows after a cursor, which is empty for the first page.
    ///
    /// # Errors
    /// When the store cannot be read, or the view cannot answer this query.
    pub fn page(&self, after: &str, limit: usize) -> Result<Page, QueryError> {
        let in_memory = || self.with_plans(&[], |plans| self.sorted_page(&plans[0], after, limit));
        if self.query.fingerprint.is_some() && sorted::is_cursor(after) {
            return in_memory()?.ok_or_else(|| {
                QueryError::invalid(
                    "after",
                    "the view has grown too much for this cursor; start with the first page",
                )
            });
        }

        match self.indexed_page(after, limit) {
            Err(error) if error.is_about_order() => in_memory()?.ok_or(error),
            page => page,
        }
    }

    /// Whether a page only copies its own rows, and parses none. Such a page takes little time.
    #[must_use]
    pub fn only_copies_rows(&self, after: &str) -> bool {
        let is_quick = |plans: &[Plan<'_>]| {
            let compares_times = plans[0].time_bounds.iter().any(|bound| self.is_untyped(bound.field));
            Ok(self.continue_at(after, plans)?.0.is_exact && !compares_times)
        };

        self.sees_whole_rows()
            && !self.has_untyped_order()
            && self.with_unchecked_plans(&self.query.sort, is_quick).unwrap_or(false)
    }

    /// Like [`page`](Self::page), if the rows or an index have the order of the query.
    fn indexed_page(&self, after: &str, limit: usize) -> Result<Page, QueryError> {
        self.with_plans(&self.query.sort, |plans| {
            let (plan, start) = self.continue_at(after, plans)?;
            let limit = limit.min(LIMIT_MAX);
            let mut page = Page {
                rows: Vec::with_capacity(limit.min(LIMIT_DEFAULT)),
                index: plan.index.map(|index| index.name.clone()),
                ..Page::default()
            };
            let mut bytes = 0;

            // The key of the last row in the page, and that of a later row which the caller does not get.
            let mut last = Vec::new();
            let mut skipped = Vec::new();
            let is_finished = self.scan_rows(plan, start.as_deref(), &mut |key, row| {
                page.examined += 1;
                let Some(row) = row else {
                    key.clone_into(&mut skipped);
                    return ControlFlow::Continue(());
                };

                skipped.clear();
                bytes += row.json.len();
                let is_full = page.rows.len() >= limit || bytes > PAGE_BYTES_MAX;

                // A page has at least one row, however large, so that paging always advances.
                if is_full && !page.rows.is_empty() {
                    return ControlFlow::Break(());
                }
                page.rows.push(row);
                key.clone_into(&mut last);
                ControlFlow::Continue(())
            })?;
            self.check_indexed_order(plan, start.as_deref(), &page.rows)?;
            let next = if skipped.is_empty() { &last } else { &skipped };

            let cursor = |key: &[u8]| match &self.query.fingerprint {
                Some(query) => Ok(format!("{query}.{}.{}", plan.order(), URL_SAFE_NO_PAD.encode(key))),
                None => id_in_token(key).map(|id| id.to_string()),
            };
            page.last = if last.is_empty() { after.to_owned() } else { cursor(&last)? };
            page.next = (!is_finished).then(|| cursor(next)).transpose()?;
            Ok(page)
        })
    }

    /// Counts the rows of all pages, up to `max`.
    ///
    /// # Errors
    /// As [`page`](Self::page).
    pub fn count(&self, max: usize) -> Result<Count, QueryError> {
        // The order does not change the number.
        self.with_plans(&[], |plans| {
            let plan = &plans[0];
            let max = max.min(COUNT_MAX);
            let mut rows = 0_usize;
            let mut add = |matches: bool| {
                rows += usize::from(matches);
                if rows > max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };

            // If every key in the ranges counts, no row needs to be read.
            let is_exact = if plan.is_exact && self.sees_all() {
                self.scan_keys(plan, None, &mut |_, _| Ok(add(true)))?
            } else {
                self.scan_rows(plan, None, &mut |_, row| add(row.is_some()))?
            };
            Ok(Count { rows: rows.min(max), is_exact })
        })
    }

    /// The plan that a cursor belongs to, and the key in it.
    fn continue_at<'p, 'i>(
        &self,
        after: &str,
        plans: &'p [Plan<'i>],
    ) -> Result<(&'p Plan<'i>, Option<Vec<u8>>), QueryError> {
        let invalid = QueryError::wrong_cursor;
        if after.is_empty() {
            return Ok((&plans[0], None));
        }

        let parts: Vec<&str> = after.splitn(3, '.').collect();
        let (plan, key) = match (&self.query.fingerprint, &parts[..]) {
            (None, _) => {
                let id = EntityId::parse(after).map_err(|error| QueryError::invalid("after", error))?;
                (&plans[0], id.token().into_bytes())
            }
            (Some(expected), [query, order, key]) if query == expected => {
                let plan =
                    plans.iter().find(|plan| plan.order() == *order).ok_or(QueryError::IndexRemoved)?;
                (plan, URL_SAFE_NO_PAD.decode(key).map_err(|_| invalid())?)
            }
            (Some(_), _) => return Err(invalid()),
        };

        let key = [&plan.prefix[..], &key].concat();
        if key.len() < KEY_BYTES_MAX { Ok((plan, Some(key))) } else { Err(invalid()) }
    }

    /// Visits the rows of a plan after a key, within the limits. Returns whether all rows were visited. Otherwise at least
    /// one was.
    pub(super) fn scan_rows(
        &self,
        plan: &Plan<'_>,
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<bool, QueryError> {
        let mut row_key = keys::view_prefix(&self.view.tenant, &self.view.version.name);
        let prefix_len = row_key.len();
        let mut examined = 0;
        let mut cost = 0;
        self.scan_keys(plan, after, &mut |key, value| {
            if examined == EXAMINED_MAX || cost > COST_MAX {
                return Ok(ControlFlow::Break(()));
            }

            let (id, stored) = if plan.index.is_some() {
                row_key.truncate(prefix_len);
                row_key.extend_from_slice(Index::row_of(key, value));
                (&row_key[prefix_len..], self.txn.get(Table::View, &row_key)?)
            } else {
                (&key[prefix_len..], Some(value))
            };
            examined += 1;
            cost += stored.map_or(0, <[u8]>::len) as u64;

            // An erasure removes rows before their entries.
            let row = stored
                .map(|stored| self.show(id_in_token(id)?, stored, plan.is_exact, &mut cost))
                .transpose()?;
            Ok(visit(&key[plan.prefix.len()..], row.flatten()))
        })
    }

    /// Visits the keys of a plan in its order, after the key `after`. Returns whether all were visited: `visit` or the time
    /// limit can end the scan earlier.
    pub(super) fn scan_keys(
        &self,
        plan: &Plan<'_>,
        after: Option<&[u8]>,
        visit: &mut VisitKey<'_>,
    ) -> Result<bool, QueryError> {
        let table = if plan.index.is_some() { Table::ViewIndex } else { Table::View };
        // A page that reads only its own rows is never cut short by a busy machine.
        let untimed = if plan.is_exact && self.sees_all() { LIMIT_MAX + 1 } else { 0 };

        let mut ranges = plan.ranges.clone();
        let mut result: Result<bool, QueryError> = Ok(true);
        let mut visited = 0_usize;
        if plan.is_backwards {
            ranges.reverse();
        }
        for mut range in ranges {
            // Cut off what earlier pages have read. With a zero byte appended, `after` becomes the smallest later key.
            match after {
                Some(after) if plan.is_backwards => range.end = range.end.min(after.to_vec()),
                Some(after) => range.start = range.start.max([after, &[0]].concat()),
                None => {}
            }
            if range.is_empty() || result != Ok(true) {
                continue;
            }

            let mut visit = |key: &[u8], value: &[u8]| {
                if key >= &range.end[..] {
                    return ControlFlow::Break(());
                }
                visited += 1;
                let is_late =
                    visited > untimed && visited.is_multiple_of(KEYS_PER_TIME_CHECK) && (self.is_late)();
                result = if is_late { Ok(false) } else { visit(key, value).map(|flow| flow.is_continue()) };
                if result == Ok(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            if plan.is_backwards {
                self.txn.scan_backwards(table, &range.start[..]..&range.end[..], &mut visit)?
            } else {
                self.txn.scan(table, &range.start, &mut visit)?
            }
        }
        result
    }
}
