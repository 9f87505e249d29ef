//! The part of a plan that says how tenants leave the runner: by a split, or by an erasure.

use cloudlysis_core::Invariant;
use cloudlysis_core::registry::invariants;
use cloudlysis_io_sim::rng::Rng;

/// How and when tenants leave.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Departure {
    pub(crate) at_ms: u64,
    pub(crate) way: Way,
    /// Whether the world follows the child of a split.
    pub(crate) follows_child: bool,
    /// The pause between two steps of the sweep.
    pub(crate) step_ms: u64,
}

/// Each has the number of its tenant, if it needs one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Way {
    Halving,
    Move(u64),
    Erasure(u64),
}

impl Departure {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let latest_ms = *rng.pick(&[1_000, 4_000, 10_000]);
        let tenant = rng.below(2);
        Self {
            at_ms: rng.within(0, latest_ms),
            way: *rng.pick(&[Way::Halving, Way::Move(tenant), Way::Erasure(tenant)]),
            follows_child: rng.one_in(2),
            step_ms: *rng.pick(&[1, 20, 200]),
        }
    }

    pub(crate) const fn invariant(self) -> Invariant {
        match self.way {
            Way::Halving | Way::Move(_) => invariants::SPLIT_1,
            Way::Erasure(_) => invariants::ERS_1,
        }
    }
}
