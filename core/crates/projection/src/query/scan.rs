//! Reads the keys and the rows of a plan in its order.

use super::gather::Hit;
use super::page::COST_MAX;
use super::plan::{QueryPlan, Source};
use super::{EXAMINED_MAX, Index, LIMIT_MAX, QueryError, Row, Search};
use crate::projection::keys::{self, id_in_token};
use cloudlysis_machine::store::Table;
use cloudlysis_manifest::query::index::Entry;
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// A scan looks at the clock once for this many keys.
const KEYS_PER_TIME_CHECK: usize = 32;
/// A merge reads this many keys of a branch at once.
const KEYS_PER_READ: usize = 32;

/// Gets a key and its value. It is no trait object, because each key passes several of these.
pub(super) trait VisitKey: FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, QueryError> {}

impl<F: FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, QueryError>> VisitKey for F {}

/// Gets a key without the prefix of the plan, and what the caller sees of its row.
pub(super) type Visit<'v> = dyn FnMut(&[u8], Option<Row>) -> ControlFlow<()> + 'v;

/// The next entries of one branch of a merge, without its prefix.
struct Unread {
    entries: VecDeque<Entry>,
    has_ended: bool,
}

impl QueryPlan<'_> {
    /// The escaped id in one of its keys.
    pub(super) fn id_in<'k>(&self, key: &'k [u8], value: &[u8]) -> &'k [u8] {
        let is_entry = self.index.is_some() || matches!(self.source, Source::Merged);
        if is_entry { Index::row_of(key, value) } else { &key[self.prefix.len()..] }
    }
}

impl Search<'_> {
    /// Visits the rows of a plan after a key, within the limits. Returns whether all rows were visited. Otherwise at least
    /// one was.
    pub(super) fn scan_rows(
        &self,
        plan: &QueryPlan<'_>,
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<bool, QueryError> {
        let mut examined = 0;
        let mut cost = 0;
        self.scan_stored(plan, after, &mut |key, id, stored| {
            if examined == EXAMINED_MAX || cost > COST_MAX {
                return Ok(ControlFlow::Break(()));
            }
            examined += 1;
            cost += stored.map_or(0, <[u8]>::len) as u64;

            let row = stored.map(|stored| self.show(id_in_token(id)?, stored, plan.is_exact, &mut cost));
            Ok(visit(key, row.transpose()?.flatten()))
        })
    }

    /// Like [`Self::scan_keys`]. `visit` gets a key without the prefix of the plan, the escaped id of its row, and the stored row.
    /// That can be missing, because an erasure removes rows before their entries.
    pub(super) fn scan_stored(
        &self,
        plan: &QueryPlan<'_>,
        after: Option<&[u8]>,
        visit: &mut impl FnMut(&[u8], &[u8], Option<&[u8]>) -> Result<ControlFlow<()>, QueryError>,
    ) -> Result<bool, QueryError> {
        let mut row_key = keys::view_prefix(&self.view.tenant, &self.view.version.name);
        let prefix_len = row_key.len();
        let has_rows = plan.index.is_none() && matches!(plan.source, Source::Ranges);

        self.scan_keys(plan, after, &mut |key, value| {
            let id = plan.id_in(key, value);
            let stored = if has_rows {
                Some(value)
            } else {
                row_key.truncate(prefix_len);
                row_key.extend_from_slice(id);
                self.txn.get(Table::View, &row_key)?
            };
            visit(&key[plan.prefix.len()..], id, stored)
        })
    }

    /// Visits the keys of a plan in its order, after the key `after`. Returns whether all were visited: `visit` or the time
    /// limit can end the scan earlier.
    pub(super) fn scan_keys(
        &self,
        plan: &QueryPlan<'_>,
        after: Option<&[u8]>,
        visit: &mut impl VisitKey,
    ) -> Result<bool, QueryError> {
        // A page that reads only its own rows is never cut short by a busy machine.
        let untimed = if plan.is_exact && self.sees_all() { LIMIT_MAX + 1 } else { 0 };

        let mut visited = 0_usize;
        let visit = &mut |key: &[u8], value: &[u8]| {
            visited += 1;
            let is_late =
                visited > untimed && visited.is_multiple_of(KEYS_PER_TIME_CHECK) && (self.is_late)();
            if is_late { Ok(ControlFlow::Break(())) } else { visit(key, value) }
        };
        match &plan.source {
            Source::Ranges => self.scan_ranges(plan, after, visit),
            Source::Merged => self.merge(plan, after, visit),
            Source::Gathered(Some(hits)) => scan_hits(hits, plan.is_backwards, after, visit),
            Source::Gathered(None) | Source::Words(_) => {
                unreachable!("such a plan is gathered before it is read")
            }
        }
    }

    /// The number of keys of a plan; `None` if it has more than `max`. Keys are much cheaper to read than rows.
    pub(super) fn count_keys(&self, plan: &QueryPlan<'_>, max: usize) -> Result<Option<usize>, QueryError> {
        let mut count = 0;
        let is_complete = self.untimed().scan_keys(plan, None, &mut |_, _| {
            count += 1;
            Ok(if count > max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(is_complete.then_some(count))
    }

    fn scan_ranges(
        &self,
        plan: &QueryPlan<'_>,
        after: Option<&[u8]>,
        visit: &mut impl VisitKey,
    ) -> Result<bool, QueryError> {
        let table = if plan.index.is_some() { Table::ViewIndex } else { Table::View };
        let mut ranges = plan.ranges.clone();
        if plan.is_backwards {
            ranges.reverse();
        }

        let mut result: Result<bool, QueryError> = Ok(true);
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
                match visit(key, value) {
                    Ok(ControlFlow::Continue(())) => return ControlFlow::Continue(()),
                    Ok(ControlFlow::Break(())) => result = Ok(false),
                    Err(error) => result = Err(error),
                }
                ControlFlow::Break(())
            };
            if plan.is_backwards {
                self.txn.scan_backwards(table, &range.start[..]..&range.end[..], &mut visit)?
            } else {
                self.txn.scan(table, &range.start, &mut visit)?
            }
        }
        result
    }

    /// A k-way merge. A row has the same key in all its branches, so it is visited once.
    fn merge(
        &self,
        plan: &QueryPlan<'_>,
        after: Option<&[u8]>,
        visit: &mut impl VisitKey,
    ) -> Result<bool, QueryError> {
        let unread = plan.branches.iter().map(|branch| self.read_branch(branch, after));
        let mut unread = unread.collect::<Result<Vec<_>, _>>()?;

        let mut last = Vec::new();
        loop {
            let firsts = unread.iter().filter_map(|own| own.entries.front());
            let Some((key, value)) = (if plan.is_backwards { firsts.max() } else { firsts.min() }) else {
                return Ok(true);
            };
            if visit(key, value)?.is_break() {
                return Ok(false);
            }

            last.clone_from(key);
            for (branch, own) in plan.branches.iter().zip(&mut unread) {
                if own.entries.front().is_some_and(|(key, _)| *key == last) {
                    own.entries.pop_front();
                }
                if own.entries.is_empty() && !own.has_ended {
                    *own = self.read_branch(branch, Some(&last))?;
                }
            }
        }
    }

    fn read_branch(&self, branch: &QueryPlan<'_>, after: Option<&[u8]>) -> Result<Unread, QueryError> {
        let after = after.map(|after| [&branch.prefix[..], after].concat());
        if after.as_ref().is_some_and(|key| key.len() >= cloudlysis_machine::store::KEY_BYTES_MAX) {
            return Err(QueryError::wrong_cursor());
        }

        let mut entries = VecDeque::with_capacity(KEYS_PER_READ);
        let has_ended = self.scan_ranges(branch, after.as_deref(), &mut |key, value| {
            entries.push_back((key[branch.prefix.len()..].to_vec(), value.to_vec()));
            Ok(if entries.len() < KEYS_PER_READ { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(Unread { entries, has_ended })
    }
}

fn scan_hits(
    hits: &[Hit],
    is_backwards: bool,
    after: Option<&[u8]>,
    visit: &mut impl VisitKey,
) -> Result<bool, QueryError> {
    let mut rest = match after {
        Some(after) if is_backwards => hits[..hits.partition_point(|hit| &hit.id[..] < after)].iter(),
        Some(after) => hits[hits.partition_point(|hit| &hit.id[..] <= after)..].iter(),
        None => hits.iter(),
    };

    while let Some(hit) = if is_backwards { rest.next_back() } else { rest.next() } {
        if visit(&hit.id, &[])?.is_break() {
            return Ok(false);
        }
    }
    Ok(true)
}
