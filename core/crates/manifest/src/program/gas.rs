//! Gas: the budget for a run of a program. It does not depend on the speed of the machine.
//!
//! | what | gas |
//! |---|---|
//! | an expression | 1 for each node of its syntax tree, without the bodies of loops |
//! | a loop (`map`, `exists` and so on) | for each item, 1 for each node of its body; taken before the loop begins |
//! | text that a function reads or creates | 1 for each 64 bytes |
//! | a list or an object that a function reads or creates | 1 for each item |
//!
//! INV-PRG-1: the same program with the same input always uses the same amount, and stops at the same place.
//!
//! The functions of the evaluator receive only their arguments. So while an expression is evaluated, the rest of the budget
//! is in a thread-local variable, and functions take gas from it with [`spend`].

use super::ProgramError;
use cel::ExecutionError;
use std::cell::Cell;

/// The default budget of one run. In the worst case, it allows some milliseconds.
pub const GAS_MAX_DEFAULT: u64 = 1_000_000;

/// The bytes of text that cost one unit.
const TEXT_BYTES: u64 = 64;

thread_local! {
    /// The rest of the budget of the expression that this thread evaluates; `None` if it is used up.
    static REST: Cell<Option<u64>> = const { Cell::new(None) };
}

/// A budget, and how much of it remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Gas {
    budget: u64,
    remaining: u64,
}

impl Gas {
    #[must_use]
    pub const fn new(budget: u64) -> Self {
        Self { budget, remaining: budget }
    }

    #[must_use]
    pub const fn used(&self) -> u64 {
        self.budget - self.remaining
    }

    /// Takes gas from the budget.
    ///
    /// # Errors
    /// [`ProgramError::OutOfGas`] when the rest of the budget is not enough. The rest is then set to zero.
    pub fn charge(&mut self, gas: u64) -> Result<(), ProgramError> {
        match self.remaining.checked_sub(gas) {
            Some(remaining) => {
                self.remaining = remaining;
                Ok(())
            }
            None => {
                self.remaining = 0;
                Err(ProgramError::OutOfGas { budget: self.budget })
            }
        }
    }

    /// Takes gas for text that is created outside the evaluator.
    pub(super) fn charge_text(&mut self, bytes: usize) -> Result<(), ProgramError> {
        self.charge(bytes as u64 / TEXT_BYTES)
    }

    /// Evaluates an expression whose functions take gas from this budget.
    ///
    /// Operators can hide the error of an operand: `x || true` is true. So the budget itself says whether it was enough.
    pub(super) fn evaluate<R>(&mut self, evaluate: impl FnOnce() -> R) -> Result<R, ProgramError> {
        REST.set(Some(self.remaining));
        let result = evaluate();
        let Some(rest) = REST.take() else {
            // A function has used up the budget. This charge fails, and so gives the error.
            self.charge(u64::MAX)?;
            return Ok(result);
        };
        self.remaining = rest;
        Ok(result)
    }
}

/// Takes gas from the budget of the expression that is being evaluated.
pub(super) fn spend(gas: u64) -> Result<(), ExecutionError> {
    let rest = REST.get().and_then(|rest| rest.checked_sub(gas));
    REST.set(rest);
    match rest {
        Some(_) => Ok(()),
        None => Err(ExecutionError::InternalError("out of gas".to_owned())),
    }
}

/// Takes gas for text that is read or created.
pub(super) fn spend_text(bytes: usize) -> Result<(), ExecutionError> {
    spend(bytes as u64 / TEXT_BYTES)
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

    #[test]
    fn functions_take_gas_from_the_budget() {
        let mut gas = Gas::new(10);
        assert_eq!(gas.evaluate(|| spend(4).is_ok() && spend_text(128).is_ok()), Ok(true));
        assert_eq!(gas.used(), 6);
        let hidden = gas.evaluate(|| spend(5).is_err() && spend(1).is_err());
        assert_eq!(hidden, Err(ProgramError::OutOfGas { budget: 10 }));
        assert_eq!(gas.used(), 10);
    }
}
