//! Records which cases of a program have applied. Tests of applications report the others.
//!
//! No decision depends on it: it is only written while programs run. Clones share it, because they are the same program.

use super::dag::CASES_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The cases that have applied, one bit for each.
#[derive(Clone, Debug, Default)]
pub struct Coverage(Arc<AtomicU64>);

const _: () = assert!(CASES_MAX <= u64::BITS as usize);

impl Coverage {
    /// Records that a case has applied.
    pub(super) fn reached(&self, case: usize) {
        let bit = 1 << case;
        // Most cases apply many times. Only the first time needs a write, which other processors would notice.
        if self.0.load(Ordering::Relaxed) & bit == 0 {
            self.0.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// Whether a case has applied.
    #[must_use]
    pub fn has(&self, case: usize) -> bool {
        case < CASES_MAX && self.0.load(Ordering::Relaxed) & (1 << case) != 0
    }
}

/// Always equal: it is no part of what a program does.
impl PartialEq for Coverage {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_of_a_coverage_share_the_reached_cases() {
        let coverage = Coverage::default();
        coverage.clone().reached(CASES_MAX - 1);
        assert!(coverage.has(CASES_MAX - 1));
        assert!(!coverage.has(0) && !coverage.has(CASES_MAX));
    }
}
