//! Invariants of the effect ledger that are checked after a turn.
//!
//! The full check reads every effect that is open or needs attention. The check of changes reads only those that the turn
//! changed. Both check the effects in memory, at most `tracked_max`.

use super::registry::invariants;
use super::{Effects, LedgerRow, Phase, State, job, keys};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix};
use cloudlysis_machine::{CollectTree, invariant};
use std::collections::BTreeSet;

impl Effects {
    /// Checks the invariants.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        invariant!(self.results.is_empty(), invariants::EFF_4, "the result of an effect was not passed on");

        let needing_attention = count_prefix(txn, Table::EffectNeedsAttention, b"", u64::MAX)?;
        invariant!(
            needing_attention == self.needing_attention,
            invariants::EFF_4,
            "{needing_attention} effects need attention, but the count is {}",
            self.needing_attention
        );
        for key in &Table::EffectNeedsAttention.keys(txn, b"", usize::MAX)? {
            check_needs_attention(txn, key)?;
        }

        let open = count_prefix(txn, Table::EffectOpen, b"", u64::MAX)?;
        invariant!(
            open == self.open,
            invariants::EFF_4,
            "{open} effects are open, but the count is {}",
            self.open
        );
        for row in Table::EffectOpen.rows(txn, b"") {
            let (position, key) = &row?;
            self.check_open(txn, keys::parse_position(position), key)?;
        }

        self.check_jobs(txn)?;
        self.check_memory()
    }

    fn check_jobs(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let open = job::Jobs::recover(self.config.faults, txn)?.open();
        let counted = self.jobs.open();
        invariant!(open == counted, invariants::EFF_4, "{open} jobs are open, but the count is {counted}");

        for row in Table::Job.rows(txn, b"") {
            let (key, row_key) = &row?;
            job::check_entry(txn, key, row_key)?;
        }
        self.check_slots(txn)
    }

    /// Checks the effects that a turn changed, and those in memory.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check_changes(&self, txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<(), Halt> {
        for key in changed.keys(Table::EffectNeedsAttention) {
            if txn.get(Table::EffectNeedsAttention, key)?.is_some() {
                check_needs_attention(txn, key)?;
            }
        }

        for key in changed.keys(Table::Job) {
            if let Some(row_key) = txn.get(Table::Job, key)? {
                job::check_entry(txn, key, row_key)?;
            }
        }

        for position in self.changed_positions(changed) {
            if let Some(key) = txn.get(Table::EffectOpen, &keys::position(position))? {
                self.check_open(txn, Some(position), key)?;
            }
        }

        self.check_memory()
    }

    /// The positions of the effects that were opened or closed, and of those in memory whose ledger row changed.
    fn changed_positions(&self, changed: &ChangedRows) -> BTreeSet<u64> {
        let commands: BTreeSet<_> = changed
            .keys(Table::Effect)
            .filter_map(keys::parse_effect)
            .map(|(_, command)| command)
            .collect_tree();
        let in_memory = self.tracked.iter().filter(|(_, tracked)| commands.contains(&tracked.command_id));

        let opened_or_closed = changed.keys(Table::EffectOpen).filter_map(keys::parse_position);
        opened_or_closed.chain(in_memory.map(|(position, _)| *position)).collect_tree()
    }

    /// Checks an entry of the index of open effects against its ledger row and its state in memory.
    fn check_open(&self, txn: &dyn ReadTxn, position: Option<u64>, key: &[u8]) -> Result<(), Halt> {
        let ledger = check_is_open(txn, position, key)?;
        let phase = ledger.as_ref().map(|row| &row.phase);

        let tracked = position.and_then(|position| self.tracked.get(&position));
        let cached = tracked.and_then(|tracked| tracked.row.as_deref());
        let agrees = cached.is_none_or(|cached| Some(cached) == ledger.as_ref());
        invariant!(
            agrees,
            invariants::EFF_1,
            "{position:?} is {cached:?} in memory, but its row says {ledger:?}"
        );

        let started = matches!(phase, Some(Phase::Started { .. }));
        match tracked.map(|tracked| &tracked.state) {
            Some(State::InFlight { .. }) => {
                invariant!(
                    started,
                    invariants::EFF_1,
                    "{position:?} is in flight, but its row says {phase:?}"
                );
            }
            Some(State::Backoff { .. }) => {
                invariant!(
                    !started,
                    invariants::EFF_3,
                    "{position:?} waits for its next attempt, but its row says {phase:?}"
                );
            }
            Some(State::Ready | State::AwaitingUpstream | State::Queued { .. } | State::Selected { .. })
            | None => {}
        }
        Ok(())
    }

    fn check_memory(&self) -> Result<(), Halt> {
        let busy =
            self.tracked.values().filter(|tracked| matches!(tracked.state, State::InFlight { .. })).count();
        invariant!(
            busy == self.in_flight(),
            invariants::EFF_3,
            "{busy} calls are in flight, but {} tokens are valid",
            self.in_flight()
        );
        invariant!(busy <= self.config.limits.in_flight_max, invariants::EFF_3, "{busy} calls are in flight");

        self.check_upstreams()?;
        self.check_throttles()
    }
}

/// An effect in the index of those that need attention does need it.
///
/// # Errors
/// When it does not, or its row cannot be read.
pub fn check_needs_attention(txn: &dyn ReadTxn, key: &[u8]) -> Result<(), Halt> {
    let phase = txn.get(Table::Effect, key)?.map(LedgerRow::decode).transpose()?.map(|row| row.phase);
    let needs_attention = matches!(phase, Some(Phase::NeedsAttention { .. }));
    invariant!(
        needs_attention,
        invariants::EFF_4,
        "the index of effects that need attention has {:?}, but its row says {phase:?}",
        String::from_utf8_lossy(key)
    );
    Ok(())
}

/// An effect in the index of open effects is open. Returns its row.
///
/// # Errors
/// When it is not, or its row cannot be read.
pub fn check_is_open(
    txn: &dyn ReadTxn,
    position: Option<u64>,
    key: &[u8],
) -> Result<Option<LedgerRow>, Halt> {
    let ledger = txn.get(Table::Effect, key)?.map(LedgerRow::decode).transpose()?;
    let phase = ledger.as_ref().map(|row| &row.phase);
    let open = matches!(phase, Some(Phase::Open | Phase::Started { .. }));
    invariant!(
        open,
        invariants::EFF_4,
        "the index of open effects has {position:?}, but its row says {phase:?}"
    );
    Ok(ledger)
}
