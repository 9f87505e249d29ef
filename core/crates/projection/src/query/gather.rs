//! Collects the ids of the rows that the branches of a plan lead to, and orders the hits of a word search by their ranks.
//!
//! A word search intersects the posting lists of an inverted index, from the shortest one. A list that is much longer is not read:
//! the rows are tested instead. Entries have what a rank needs, so a ranked page reads only its own rows.
//!
//! Limits: [`ENTRIES_MAX`] entries of the rarest term, and [`EXAMINED_MAX`] of any other branch.

use super::page::COST_MAX;
use super::plan::{QueryPlan, Source, keys_under};
use super::{EXAMINED_MAX, Index, PAGE_BYTES_MAX, Page, QueryError, Search};
use crate::projection::ViewRow;
use crate::projection::keys::id_in_token;
use cloudlysis_machine::store::Table;
use cloudlysis_manifest::query::index::TOKEN_END;
use cloudlysis_manifest::query::words::{Rank, Term, WordMatch};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

const ENTRIES_MAX: usize = 200_000;
/// To test a row takes about as long as to read this number of entries.
const ENTRIES_PER_ROW: usize = 64;

/// A row that may match.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Hit {
    /// Escaped.
    pub(super) id: Vec<u8>,
    /// `None` if the index does not show it.
    rank: Option<Rank>,
}

/// Gets the escaped id of a row with a term, and the rank for that term.
type VisitEntry<'v> = dyn FnMut(&[u8], Option<Rank>) + 'v;

fn keep_best_of_each_row(hits: &mut Vec<Hit>) {
    hits.sort();
    hits.dedup_by(|later, first| later.id == first.id);
}

impl Search<'_> {
    /// Makes a plan ready to be read. `None` if it would gather too many ids.
    pub(super) fn gather<'i>(&self, mut plan: QueryPlan<'i>) -> Result<Option<QueryPlan<'i>>, QueryError> {
        if !matches!(plan.source, Source::Gathered(None)) {
            return Ok(Some(plan));
        }

        let mut hits = Vec::new();
        for branch in &plan.branches {
            let Some(mut own) = self.hits_of(branch)? else { return Ok(None) };
            if let Source::Words(search) = &branch.source {
                plan.is_exact &= own.iter().all(|hit| hit.rank.is_some());
                if self.query.filter.words() != Some(search) {
                    own.iter_mut().for_each(|hit| hit.rank = None);
                }
            }

            hits.append(&mut own);
            keep_best_of_each_row(&mut hits);
            if hits.len() > ENTRIES_MAX {
                return Ok(None);
            }
        }
        Ok(Some(QueryPlan { source: Source::Gathered(Some(hits)), ..plan }))
    }

    /// `None` if they are too many.
    fn hits_of(&self, plan: &QueryPlan<'_>) -> Result<Option<Vec<Hit>>, QueryError> {
        if let Source::Words(search) = &plan.source {
            return self.hits_of_words(&plan.prefix, search);
        }

        let mut hits = Vec::new();
        let is_complete = self.untimed().scan_keys(plan, None, &mut |key, value| {
            hits.push(Hit { id: plan.id_in(key, value).to_vec(), rank: None });
            Ok(if hits.len() > EXAMINED_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(is_complete.then_some(hits))
    }

    fn hits_of_words(&self, prefix: &[u8], search: &WordMatch) -> Result<Option<Vec<Hit>>, QueryError> {
        if search.terms.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let Some((rarest, mut hits)) = self.rarest_term(prefix, &search.terms)? else { return Ok(None) };

        keep_best_of_each_row(&mut hits);
        for (_, term) in search.terms.iter().enumerate().filter(|(position, _)| *position != rarest) {
            self.intersect(prefix, term, &mut hits)?;
        }

        let of_long_rows = Term { text: String::new(), is_prefix: false };
        let long_rows = self.entries_of(prefix, &of_long_rows, EXAMINED_MAX)?;
        Ok(long_rows.map(|long_rows| hits.into_iter().chain(long_rows).collect()))
    }

    /// The position of a term with few entries, and these. A frequent term costs about as much as the rare one beside it.
    fn rarest_term(&self, prefix: &[u8], terms: &[Term]) -> Result<Option<(usize, Vec<Hit>)>, QueryError> {
        let limits = [ENTRIES_MAX / 512, ENTRIES_MAX / 64, ENTRIES_MAX / 8, ENTRIES_MAX];
        for max in limits.into_iter().filter(|max| terms.len() > 1 || *max == ENTRIES_MAX) {
            for (position, term) in terms.iter().enumerate() {
                if let Some(hits) = self.entries_of(prefix, term, max)? {
                    return Ok(Some((position, hits)));
                }
            }
        }
        Ok(None)
    }

    fn entries_of(&self, prefix: &[u8], term: &Term, max: usize) -> Result<Option<Vec<Hit>>, QueryError> {
        let mut hits = Vec::new();
        let is_complete =
            self.scan_term(prefix, term, max, &mut |id, rank| hits.push(Hit { id: id.to_vec(), rank }))?;
        Ok(is_complete.then_some(hits))
    }

    /// Keeps the sorted hits that may also have this term.
    fn intersect(&self, prefix: &[u8], term: &Term, hits: &mut Vec<Hit>) -> Result<(), QueryError> {
        let mut ranks: Vec<Option<Rank>> = vec![None; hits.len()];
        let max = hits.len().min(EXAMINED_MAX) * ENTRIES_PER_ROW;

        // The entries of one token are in the order of the hits, so `next` is usually right already.
        let mut next = 0;
        let is_complete = self.scan_term(prefix, term, max, &mut |id, rank| {
            let is_before = |hit: &Hit| &hit.id[..] < id;
            next += usize::from(hits.get(next).is_some_and(is_before));
            if hits.get(next).is_some_and(is_before) || !hits[..next].last().is_none_or(is_before) {
                next = hits.partition_point(is_before);
            }
            if hits.get(next).is_some_and(|hit| hit.id == id) {
                ranks[next] = ranks[next].into_iter().chain(rank).min();
            }
        })?;

        let mut ranks = ranks.into_iter();
        hits.retain_mut(|hit| {
            let rank = ranks.next().flatten().filter(|_| is_complete);
            hit.rank = hit.rank.zip(rank).map(|(sum, rank)| sum.plus(rank));
            rank.is_some() || !is_complete
        });
        Ok(())
    }

    /// Visits at most `max` entries of a term. Returns whether these were all.
    fn scan_term(
        &self,
        prefix: &[u8],
        term: &Term,
        max: usize,
        visit: &mut VisitEntry<'_>,
    ) -> Result<bool, QueryError> {
        let mut start = [prefix, term.text.as_bytes()].concat();
        let token_end = start.len();
        start.extend((!term.is_prefix).then_some(TOKEN_END));
        let range = keys_under(start);

        let mut count = 0;
        self.txn.scan(Table::ViewIndex, &range.start, &mut |key, value| {
            let is_inside = key < &range.end[..];
            count += usize::from(is_inside);
            if !is_inside || count > max {
                return ControlFlow::Break(());
            }

            let is_whole = key.get(token_end) == Some(&TOKEN_END);
            visit(
                Index::row_of(key, value),
                Index::occurrence_in(value).map(|at| Rank::of_term(is_whole, at)),
            );
            ControlFlow::Continue(())
        })?;
        Ok(count <= max)
    }

    /// Reads a page in the order of the ranks. `None` if that needs too many rows.
    pub(super) fn ranked_page(
        &self,
        plan: &QueryPlan<'_>,
        after: &str,
        limit: usize,
    ) -> Result<Option<Page>, QueryError> {
        let start = self.start_in_memory(after)?;
        let start = start.split_at(start.len().min(Rank::LAST.key().len()));

        let scanned;
        let hits = if let Source::Gathered(Some(hits)) = &plan.source {
            hits
        } else {
            let Some(hits) = self.hits_of(plan)? else { return Ok(None) };
            scanned = hits;
            &scanned
        };
        let mut examined = hits.iter().filter(|hit| hit.rank.is_none()).count();
        if examined > EXAMINED_MAX {
            return Ok(None);
        }

        let mut later = Vec::with_capacity(hits.len());
        let mut cost = 0;
        for hit in hits {
            if cost > COST_MAX {
                return Ok(None);
            }
            let rank = self.rank_of(hit, &mut cost)?.filter(|rank| (&rank.key()[..], &hit.id[..]) > start);
            later.extend(rank.map(|rank| Reverse((rank, hit))));
        }

        let mut later = BinaryHeap::from(later);
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(Reverse((rank, hit))) =
            later.pop().filter(|_| rows.len() <= limit && bytes <= PAGE_BYTES_MAX)
        {
            examined += usize::from(hit.rank.is_some());
            if examined > EXAMINED_MAX || cost > COST_MAX {
                return Ok(None);
            }

            let id = id_in_token(&hit.id)?;
            let Some(stored) = self.view.stored(self.txn, &id)? else { continue };
            let row = self.show(id, stored, plan.is_exact, &mut 0)?;
            match &row {
                Some(row) => bytes += row.json.len(),
                None => cost += stored.len() as u64,
            }
            rows.extend(row.map(|row| ([&rank.key()[..], &hit.id].concat(), row)));
        }
        Ok(Some(Page { examined, ..self.page_in_memory(plan, rows, after, limit) }))
    }

    /// Reads the row if the index has not shown the rank. `None` if the caller does not get that row.
    fn rank_of(&self, hit: &Hit, cost: &mut u64) -> Result<Option<Rank>, QueryError> {
        if hit.rank.is_some() {
            return Ok(hit.rank);
        }

        let id = id_in_token(&hit.id)?;
        let Some(stored) = self.view.stored(self.txn, &id)? else { return Ok(None) };
        *cost += stored.len() as u64;
        let visible = self.visible(&id, stored, cost)?;
        let Some(row) = visible.as_ref().map(|row| ViewRow::with_id(row, &id)) else { return Ok(None) };

        let rank = || self.query.filter.words().and_then(|search| search.rank(row)).unwrap_or(Rank::LAST);
        Ok(self.matches(row)?.then(rank))
    }
}
