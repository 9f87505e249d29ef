//! Reads a page of rows, or counts them, within limits.
//!
//! A cursor is `QUERY.ORDER.KEY`: the key of the last row, with its id. It names no version and no node, so a client can
//! continue after a promotion and on another replica. It grants nothing: it can only shorten the ranges of a plan.
//! Without a filter and a sort order, a cursor is the id of the last row.

use super::plan::{QueryPlan, Source, WORDS_SCORE};
use super::{QueryError, Row, Search, SortField, Stage, sorted};
use crate::projection::indexes;
use crate::projection::keys::id_in_token;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_machine::store::KEY_BYTES_MAX;
use cloudlysis_machine::wire::id::EntityId;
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
pub(super) const COST_MAX: u64 = 16 << 20;
/// To read this number of rows is cheap, whatever the alternative is.
const FEW_ROWS: usize = 1_000;
/// The rows that are tested although an index leaves them out.
const OTHER_SPELLINGS_TESTED_MAX: usize = 32;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    pub rows: Vec<Row>,
    /// Where the next page begins; `None` on the last page.
    pub next: Option<String>,
    /// The cursor of the last row, or else the start of the page. If `next` differs, it describes a row that the caller may
    /// not be allowed to know.
    pub last: String,
    pub examined: usize,
    /// The names of the indexes that were read.
    pub index: Option<String>,
    /// The search has reached its limit before the page was full.
    pub is_cut_short: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Count {
    pub rows: usize,
    /// Otherwise there may be more.
    pub is_exact: bool,
}

impl Search<'_> {
    /// Checks the query, and calls `read` with the plans for this order that the caller may use, the best one first.
    pub(super) fn with_plans<T>(
        &self,
        sort: &[SortField],
        read: impl FnOnce(&[QueryPlan<'_>]) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        self.with_unchecked_plans(sort, |plans| {
            // Only the best plan is gathered. The rows themselves have its order, so one plan remains.
            let mut usable = Vec::new();
            for plan in self.narrow_first(plans)? {
                if usable.is_empty() {
                    usable.extend(self.prepare(plan)?);
                } else if !matches!(plan.source, Source::Gathered(_)) {
                    usable.push(plan);
                }
            }
            read(&usable)
        })
    }

    /// The same without reading a row.
    fn with_unchecked_plans<T>(
        &self,
        sort: &[SortField],
        read: impl FnOnce(Vec<QueryPlan<'_>>) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        self.check_fields()?;
        let indexes = indexes::stored(self.txn, &self.view.version.name)?;
        read(self.plans(&indexes, sort)?)
    }

    /// Scores know nothing of the data. If the best plan must test many rows, and another one has few, that one comes first.
    fn narrow_first<'i>(&self, mut plans: Vec<QueryPlan<'i>>) -> Result<Vec<QueryPlan<'i>>, QueryError> {
        let candidates = plans.iter().take_while(|plan| plan.score > 0).count();
        if candidates < 2 || plans[0].is_exact {
            return Ok(plans);
        }

        for position in 0..candidates {
            let mut has_few = true;
            for leaf in plans[position].leaves().iter().filter(|leaf| matches!(leaf.source, Source::Ranges)) {
                has_few = has_few && self.count_keys(leaf, FEW_ROWS)?.is_some();
            }
            if has_few {
                plans[..=position].rotate_right(1);
                break;
            }
        }
        Ok(plans)
    }

    /// Checks the rows that a plan would miss, and gathers its ids. `None` if these are too many.
    fn prepare<'i>(&self, plan: QueryPlan<'i>) -> Result<Option<QueryPlan<'i>>, QueryError> {
        for leaf in plan.leaves() {
            self.check_other_spellings(leaf)?;
            self.check_time_bounds(leaf)?;
        }
        self.gather(plan)
    }

    /// An index leaves out the rows that have a number in another form. Some of those are tested, so that the query fails as it
    /// does without the index.
    fn check_other_spellings(&self, plan: &QueryPlan<'_>) -> Result<(), QueryError> {
        if plan.other_spellings.is_empty() {
            return Ok(());
        }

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
        let limit = limit.min(LIMIT_MAX);
        if self.query.is_ranked {
            return self.in_memory(0, after, limit)?.ok_or_else(|| self.too_many_hits());
        }

        let has_cursors = self.query.fingerprint.is_some();
        if has_cursors && sorted::is_cursor(after) {
            let detail = "the view has grown too much for this cursor; start with the first page";
            return self.in_memory(0, after, limit)?.ok_or_else(|| QueryError::invalid("after", detail));
        }

        // Only the first page can choose how the query continues.
        let can_choose = has_cursors && after.is_empty();
        if can_choose && let Some(page) = self.page_of_few_rows(limit)? {
            return Ok(page);
        }

        let has_words = self.query.filter.words().is_some();
        let search = if has_words { self.untimed() } else { *self };
        let page = match search.indexed_page(after, limit) {
            Err(error) if error.is_about_order() => self.in_memory(0, after, limit)?.ok_or(error)?,
            Ok(page) if page.is_cut_short && can_choose => self.in_memory(1, after, limit)?.unwrap_or(page),
            page => page?,
        };
        if has_words && page.is_cut_short && page.rows.is_empty() {
            return Err(self.too_many_hits());
        }
        Ok(page)
    }

    /// The first page, if only an index without the order leads to the rows of the caller or to the words, and these rows are few.
    fn page_of_few_rows(&self, limit: usize) -> Result<Option<Page>, QueryError> {
        if self.query.sort.is_empty() || (self.rules.is_none() && self.query.filter.words().is_none()) {
            return Ok(None);
        }
        let Ok(with_order) = self.with_unchecked_plans(&self.query.sort, |plans| Ok(plans[0].score)) else {
            return Ok(None);
        };

        self.with_unchecked_plans(&[], |mut plans| {
            if plans[0].score / WORDS_SCORE > with_order / WORDS_SCORE
                && let Some(plan) = self.prepare(plans.swap_remove(0))?
                && self.count_keys(&plan, FEW_ROWS)?.is_some()
            {
                return self.sorted_page(&plan, "", limit);
            }
            Ok(None)
        })
    }

    /// Why a word search has reached its limit.
    fn too_many_hits(&self) -> QueryError {
        let fields = self.query.filter.words().map(|search| &search.fields);
        let mut indexes = indexes::stored(self.txn, &self.view.version.name).into_iter().flatten();
        if let Some(index) = indexes.find(|index| {
            Some(&index.words) == fields && matches!(index.stage, Stage::Clearing | Stage::Filling)
        }) {
            return QueryError::IndexIncomplete { index: index.name };
        }

        let detail = "a search must read too many rows; search for more words, or add an index that ends with the same `words(…)`";
        QueryError::TooLarge(detail.to_owned())
    }

    /// Orders the rows of the best plan that has few enough, and at least this score.
    fn in_memory(&self, score_min: usize, after: &str, limit: usize) -> Result<Option<Page>, QueryError> {
        let read = if self.query.is_ranked { Self::ranked_page } else { Self::sorted_page };
        self.with_unchecked_plans(&[], |plans| {
            for plan in self.narrow_first(plans)?.into_iter().filter(|plan| plan.score >= score_min) {
                let Some(plan) = self.prepare(plan)? else { continue };
                let page = read(self, &plan, after, limit)?;

                // All further plans have all rows too.
                if page.is_some() || plan.score == 0 {
                    return Ok(page);
                }
            }
            Ok(None)
        })
    }

    /// Whether a page only copies its own rows, and parses none. Such a page takes little time.
    #[must_use]
    pub fn only_copies_rows(&self, after: &str) -> bool {
        let is_quick = |plans: Vec<QueryPlan<'_>>| {
            let mut bounds = plans[0].leaves().iter().flat_map(|leaf| &leaf.time_bounds);
            let is_slow = bounds.any(|bound| self.is_untyped(bound.field))
                || matches!(plans[0].source, Source::Gathered(_));
            Ok(self.continue_at(after, &plans)?.0.is_exact && !is_slow)
        };

        self.sees_whole_rows()
            && !self.has_untyped_order()
            && self.with_unchecked_plans(&self.query.sort, is_quick).unwrap_or(false)
    }

    /// Like [`page`](Self::page), if the rows or an index have the order of the query.
    fn indexed_page(&self, after: &str, limit: usize) -> Result<Page, QueryError> {
        self.with_plans(&self.query.sort, |plans| {
            let (plan, start) = self.continue_at(after, plans)?;
            let mut page = Page {
                rows: Vec::with_capacity(limit.min(LIMIT_DEFAULT)),
                index: plan.index_names(),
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

            let cursor = |key: &[u8]| match &self.query.fingerprint {
                Some(query) => Ok(format!("{query}.{}.{}", plan.order(), URL_SAFE_NO_PAD.encode(key))),
                None => id_in_token(key).map(|id| id.to_string()),
            };
            page.last = if last.is_empty() { after.to_owned() } else { cursor(&last)? };
            page.is_cut_short = !is_finished && page.rows.len() < limit && bytes <= PAGE_BYTES_MAX;
            let next = || {
                if skipped.is_empty() && !last.is_empty() { Ok(page.last.clone()) } else { cursor(&skipped) }
            };
            page.next = (!is_finished).then(next).transpose()?;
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
        plans: &'p [QueryPlan<'i>],
    ) -> Result<(&'p QueryPlan<'i>, Option<Vec<u8>>), QueryError> {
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
}
