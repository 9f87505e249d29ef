//! The subjects that a consumer or a request selects.

use super::Seqs;
use cloudlysis_machine::wire::subject::Filter;
use std::cell::RefCell;

/// A set of subjects, given by filters. Without filters it contains all subjects.
#[derive(Debug, Default)]
pub(in crate::jetstream) struct Filters {
    filters: Vec<Filter>,
    /// No filter has a wildcard, so the index by subject finds the messages without a scan.
    literal: bool,
    /// With this, a consumer reads each run only once.
    pub(super) cached: RefCell<Matches>,
}

/// The messages that matched in one run.
#[derive(Debug, Default)]
pub(super) struct Matches {
    /// The creation time of the stream, and the id of the run.
    pub(super) run: (u64, u64),
    pub(super) seqs: Option<Seqs>,
}

/// A copy can outlive a recovery, after which the ids of runs are used again. So it does not get the cache.
impl Clone for Filters {
    fn clone(&self) -> Self {
        Self::new(self.filters.clone())
    }
}

impl PartialEq for Filters {
    fn eq(&self, other: &Self) -> bool {
        self.filters == other.filters
    }
}

impl FromIterator<Filter> for Filters {
    fn from_iter<I: IntoIterator<Item = Filter>>(filters: I) -> Self {
        Self::new(filters.into_iter().collect())
    }
}

impl Filters {
    pub(in crate::jetstream) fn new(mut filters: Vec<Filter>) -> Self {
        // A repeated subject would be found twice.
        filters.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
        filters.dedup();
        let literal = !filters.is_empty() && !filters.iter().any(Filter::has_wildcards);
        Self { filters, literal, cached: RefCell::default() }
    }

    pub(in crate::jetstream) fn is_everything(&self) -> bool {
        self.filters.is_empty()
    }

    pub(in crate::jetstream) fn matches(&self, subject: &str) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| filter.matches(subject))
    }

    /// The subjects, if no filter has a wildcard.
    pub(super) fn literals(&self) -> Option<impl Iterator<Item = &str>> {
        self.literal.then(|| self.filters.iter().map(Filter::as_str))
    }

    /// A set for each filter.
    pub(in crate::jetstream) fn each(&self) -> impl Iterator<Item = Self> {
        self.filters.iter().map(|filter| Self::new(vec![filter.clone()]))
    }

    /// Whether a subject can match both a filter of this set and one of the other filters.
    pub(in crate::jetstream) fn overlap(&self, others: &[Filter]) -> bool {
        let any = |other: &Filter| self.filters.iter().any(|filter| filter.overlaps(other));
        if self.filters.is_empty() { !others.is_empty() } else { others.iter().any(any) }
    }

    /// Whether one filter of this set covers everything that the narrower filter matches.
    pub(in crate::jetstream) fn cover(&self, narrower: &Filter) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| filter.covers(narrower))
    }

    /// Whether the wider filter covers all filters of this set.
    pub(in crate::jetstream) fn within(&self, wider: &Filter) -> bool {
        !self.filters.is_empty() && self.filters.iter().all(|filter| wider.covers(filter))
    }
}
