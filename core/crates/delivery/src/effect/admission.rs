//! Fair admission of effects that are read from disk, always in the same order: each pass over the disk continues where the
//! last pass ran out of capacity.
//!
//! ```text
//! pass 1:  admit admit admit │ full: the rest is rejected
//! pass 2:  (rejected)        │ admit admit │ full
//! pass 3:  (rejected)                      │ admit, end
//! pass 4:  starts at the beginning
//! ```
//!
//! Effects before the start of a pass wait for a later pass, also those that were admitted before and come again. So the
//! effects at the beginning cannot block the others for ever.

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Round {
    /// In this pass, effects below this position are rejected: they were admitted before.
    start: u64,
    /// The first effect that did not fit. All effects after it are rejected in this pass.
    first_rejected: Option<u64>,
    /// Whether any effect was rejected in this pass.
    rejected_any: bool,
}

impl Round {
    pub(super) const fn admits(&self, position: u64) -> bool {
        self.first_rejected.is_none() && position >= self.start
    }

    /// Whether all further effects are rejected in this pass.
    pub(super) const fn is_closed(&self) -> bool {
        self.first_rejected.is_some()
    }

    /// Whether an effect waits for the next pass.
    pub(super) const fn has_rejected(&self) -> bool {
        self.rejected_any
    }

    /// An effect was admitted. If this pass continues an earlier one, its start moves behind the effect: a retry then waits
    /// for a later pass, and takes no place from the others. A pass from the beginning has no such backlog.
    pub(super) const fn admit(&mut self, position: u64) {
        if self.start > 0 && self.start <= position {
            self.start = position + 1;
        }
    }

    /// An effect was not admitted in this pass.
    pub(super) fn reject(&mut self, position: u64) {
        if position >= self.start {
            self.first_rejected.get_or_insert(position);
        }
        self.rejected_any = true;
    }

    /// The next pass starts at the first effect that did not fit, or at the beginning if all of them did.
    pub(super) fn next_pass(&mut self) {
        *self = Self { start: self.first_rejected.unwrap_or(0), first_rejected: None, rejected_any: false };
    }
}
