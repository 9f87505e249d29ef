//! Effects for the ledger of the same store. They are in the outbox only to wait for the earlier entries of their lane.
//!
//! ```text
//! Waiting ─► lane head ─ take_local_effect ─┬─► row removed; the owner adds the effect to its ledger in that commit
//!                                           └─► published, if the owner has no ledger any more
//! ```
//!
//! The mark is stored with the entry. An entry without it may be in the stream already, and so in the ledger of another runner.
//!
//! Limit: [`TAKEN_MAX`] effects in one turn. The others follow in the next turns.

use super::{Outbox, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::EffectCommand;
use std::collections::BTreeSet;

const TAKEN_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct LocalEffects {
    pub(super) lane_heads: BTreeSet<u64>,
    taken_in_turn: usize,
    is_announced: bool,
}

impl Outbox {
    pub(super) fn has_local_effect(&self) -> bool {
        !self.is_suspended && !self.local.lane_heads.is_empty()
    }

    /// Returns `true` once for each call of [`take_local_effect`](Self::take_local_effect) that the owner must make. That call
    /// belongs in a later step, because a new row cannot be read before.
    pub fn announce_local_effect(&mut self) -> bool {
        let is_due =
            self.has_local_effect() && !self.local.is_announced && self.local.taken_in_turn < TAKEN_MAX;
        self.local.is_announced |= is_due;
        is_due
    }

    /// Removes an effect that is the first of its lane, and returns it with its position. The caller must add it to the ledger in the same commit.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn take_local_effect<I>(
        &mut self,
        now: Now,
        has_ledger: bool,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Option<(u64, EffectCommand)>, Halt> {
        self.local.is_announced = false;
        self.local.taken_in_turn += 1;
        let Some(position) = self.local.lane_heads.pop_first() else { return Ok(None) };

        let command = self.tracked_row(position, cx)?.entry.body.effect_command().filter(|_| has_ledger);
        if command.is_some() {
            self.remove(position, cx);
            self.fill(cx.txn())?;
        } else {
            self.tracked.entry(position).and_modify(|tracked| tracked.is_local = false);
            self.on_lane_head(position);
        }

        self.dispatch_ready(now, None, cx)?;
        Ok(command.map(|command| (position, command)))
    }

    pub const fn finish_turn(&mut self) {
        self.local.taken_in_turn = 0;
    }
}
