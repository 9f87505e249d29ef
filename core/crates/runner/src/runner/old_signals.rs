//! After a recovery: the instances whose old events wait until the old signals are applied (`saga::old_events`).
//!
//! Durable: one row in `history` for each such instance. Derived: their number.
//!
//! Limit: as many instances are woken in one turn as [`first_keys`] returns.

use super::recovery::first_keys;
use super::{Input, Output, Runner, Source};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix};
use cloudlysis_machine::time::{Mono, Now};

/// Prefix of the row of a waiting instance; its key follows.
const WAITING: &[u8] = b"signals:";

/// The instances that wait for the old signals.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct OldSignals {
    instances: u64,
    /// The instances can be woken.
    is_due: bool,
}

impl OldSignals {
    pub(super) fn recover(txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self { instances: count_prefix(txn, Table::Recovery, WAITING, u64::MAX)?, is_due: false })
    }

    /// When the next tick is needed.
    pub(super) fn deadline(self) -> Option<Mono> {
        self.is_due.then_some(Mono::ZERO)
    }
}

impl Runner {
    /// Whether signals from before the loss of the store may not have reached their instances yet.
    pub(super) fn awaits_old_signals(&self, now: Now) -> bool {
        let may_be_deferred = self.old_signals.instances > 0 && self.fairness.deadline(|_| true).is_some();
        self.reads_past_events() || self.has_old_messages(now) || may_be_deferred
    }

    /// After each step: records the instances that began to wait, and requests the audit that ends their wait.
    pub(super) fn note_waiting_for_signals(
        &mut self,
        now: Now,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        for row in self.sagas.take_waiting_for_signals() {
            let key = [WAITING, &row].concat();
            if cx.txn().get(Table::Recovery, &key)?.is_none() {
                self.old_signals.instances += 1;
                cx.put(Table::Recovery, &key, b"");
            }
        }

        let has_waiting = self.old_signals.instances > 0;
        self.old_signals.is_due = has_waiting && !self.awaits_old_signals(now);
        if has_waiting && let Some(before) = self.previous_owner(Source::Events) {
            self.request_results_until(now, before.at);
        }
        Ok(())
    }

    /// Wakes some of the waiting instances, if the old signals are applied.
    pub(super) fn on_old_signals_due(
        &mut self,
        now: Now,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if self.awaits_old_signals(now) {
            return Ok(());
        }

        for key in first_keys(cx.txn(), WAITING)? {
            cx.delete(Table::Recovery, &key);
            self.old_signals.instances -= 1;
            self.sagas.on_old_signals_applied(&key[WAITING.len()..], cx.txn())?;
        }
        Ok(())
    }
}
