//! The bank: customers of several tenants transfer money between accounts. The accounts of all tenants have the same names.
//!
//! All initial deposits and all requested transfers are known, so [`oracles::bank`](crate::oracles::bank) can check the
//! final balances. One account is closed: transfers to it are returned.

use super::clients::Step;
use super::{MS, World};

impl World {
    /// Schedules all deposits and transfers. The deposits come early, but a transfer may overtake them.
    pub(super) fn begin_bank(&mut self) {
        for deposit in 0..self.clients.bank.deposits.len() {
            let at_ns = self.random.bank.below(50 * MS);
            self.step_later(at_ns, Step::Deposit { deposit });
        }
        for transfer in 0..self.clients.bank.transfers.len() {
            let at_ns = self.random.bank.below(4 * self.plan.pause_ms * MS + 1);
            self.step_later(at_ns, Step::Transfer { transfer });
        }
    }
}
