//! Coverage marks: rare branches, and counters of how often a run took each one.
//!
//! A machine lists its marks in its module `registry`, and calls [`mark`](crate::StoreCx::mark); the driver counts. The
//! simulator fails if its seeds never hit a mark. Nodes export the counts as metrics: a mark that is hit in production but
//! not in the simulator shows a gap in the tests.

use crate::registry::entry_type;
use std::collections::BTreeMap;

entry_type! {
    /// A rare branch that is counted.
    Mark
}

/// How often each mark was hit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MarkCounts(BTreeMap<&'static str, u64>);

impl MarkCounts {
    pub(crate) fn hit(&mut self, mark: Mark) {
        *self.0.entry(mark.id()).or_default() += 1;
    }

    #[must_use]
    pub fn count(&self, mark: Mark) -> u64 {
        self.0.get(mark.id()).copied().unwrap_or(0)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (id, count) in &other.0 {
            *self.0.entry(id).or_default() += count;
        }
    }
}
