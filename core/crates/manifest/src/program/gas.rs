//! Gas: the budget for a run of a program. It does not depend on the speed of the machine. [`Meter`] has the prices.
//!
//! INV-PRG-1: the same program with the same input always uses the same amount, and stops at the same place.

use super::ProgramError;
use crate::cel::Meter;

/// The default budget of one run. In the worst case, it allows 50 ms and 64 MiB.
pub const GAS_MAX_DEFAULT: u64 = 1_000_000;

/// A budget, and how much of it remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Gas {
    budget: u64,
    pub(super) meter: Meter,
}

impl Gas {
    #[must_use]
    pub const fn new(budget: u64) -> Self {
        Self { budget, meter: Meter::new(budget) }
    }

    #[must_use]
    pub const fn used(&self) -> u64 {
        self.budget - self.meter.remaining()
    }

    /// Takes gas from the budget.
    ///
    /// # Errors
    /// [`ProgramError::OutOfGas`] when the rest of the budget is not enough. The rest is then set to zero.
    pub fn charge(&mut self, gas: u64) -> Result<(), ProgramError> {
        self.meter.charge(usize::try_from(gas).unwrap_or(usize::MAX)).map_err(|_| self.exhausted())
    }

    pub(super) const fn exhausted(&self) -> ProgramError {
        ProgramError::OutOfGas { budget: self.budget }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exhausted_budget_stays_exhausted() {
        let mut gas = Gas::new(10);
        assert_eq!(gas.charge(7), Ok(()));
        assert_eq!(gas.charge(4), Err(ProgramError::OutOfGas { budget: 10 }));
        assert_eq!(gas.charge(1), Err(ProgramError::OutOfGas { budget: 10 }));
        assert_eq!(gas.used(), 10);
    }
}
