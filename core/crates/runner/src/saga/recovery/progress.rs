//! The progress of a recovery, and its end.
//!
//! ```text
//! past events ─► waiting commands ─► old signals and results ─► no instance is behind ─► the remaining rows are removed
//! ```
//!
//! An instance is *behind* while old input may still come for it, for example until an operator has decided about its effect.
//! A parent is behind while its child is. These instances are visited in rounds, to tell each when its children have caught up.
//!
//! Durable, in [`Table::Recovery`]: a row for each instance that is behind, and for each whose inbox waits for the old signals.
//!
//! Limits: [`ROWS_MAX`] rows in one step. A recovery ends after [`RECOVERY_MS_MAX`] in any case; from then on, every command of old
//! input waits for an operator.

use super::commands::QUEUE;
use super::evidence::{EVIDENCE, RESTORED};
use super::{Past, holds, lost, responses};
use crate::saga::instance::Instance;
use crate::saga::keys;
use crate::saga::receive::Sagas;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_machine::wire::id::derive_hex;
use cloudlysis_machine::{Mono, Now, ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::step_graph::StepGraph;
use std::collections::BTreeMap;

pub(super) const ROWS_MAX: usize = 256;
/// The pause between two rounds, for each [`ROWS_MAX`] instances.
const ROUND_PAUSE_MS: u64 = 250;
const RECOVERY_MS_MAX: u64 = 31 * 24 * 60 * 60 * 1_000;

/// Prefix of the row of an instance that waits for the old signals; its key follows.
pub(super) const AWAITS_SIGNALS: &[u8] = b"signals:";
/// Prefix of the row of an instance that is behind; a hash of its key follows, and the row has the key.
pub(crate) const BEHIND: &[u8] = b"behind:";

pub(super) fn behind_key(instance: &[u8]) -> Vec<u8> {
    [BEHIND, derive_hex(&[&String::from_utf8_lossy(instance)]).as_bytes()].concat()
}

/// The part of a recovery that the runner drives. It is derived from the rows.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Recovery {
    /// The number of entries that wait until the past events are read.
    pub(super) waiting: u64,
    /// The position of the next one.
    pub(super) next: u64,
    /// Instances from a backup are not examined yet.
    pub(super) has_restored: bool,
    pub(super) may_have_holds: bool,
    /// The last step has left rows to visit or to remove.
    has_more: bool,
    /// The row at which the current round continues; empty between rounds.
    cursor: Vec<u8>,
    next_round: Mono,
    /// By the hash of a definition.
    pub(super) graphs: BTreeMap<String, StepGraph>,
}

impl Past {
    /// Records what an instance waits for, whenever its row is written.
    pub(crate) fn on_written(&mut self, key: &[u8], instance: &Instance, cx: &mut StoreCx<'_>) {
        let Some(before) = self.before else { return };
        let has_waiting = !instance.inbox.current().is_empty() || instance.overflow.is_some();
        if self.awaits_old_signals && instance.is_rebuilt && has_waiting {
            self.has_signal_waiters = true;
            cx.put(Table::Recovery, &[AWAITS_SIGNALS, key].concat(), b"");
        }
        if !self.is_recovering {
            return;
        }

        let has_old_work =
            instance.in_flight().any(|work| !work.has_caught_up && (!work.is_new || work.child.is_some()));
        let has_old_timer = instance.timers.iter().any(|timer| instance.may_have_fired(timer.due, before));
        let is_open = !instance.status.is_final();
        let is_behind = instance.is_rebuilt
            && (has_waiting || (is_open && (has_old_work || has_old_timer)) || instance.paused.is_some());

        let row = behind_key(key);
        if is_behind { cx.put(Table::Recovery, &row, key) } else { cx.delete(Table::Recovery, &row) }
    }

    /// Whether a store was lost less than [`RECOVERY_MS_MAX`] ago.
    pub(super) fn is_recent(&self, now: Now) -> bool {
        self.before.is_some_and(|before| now.wall.ms_since(before.at) < RECOVERY_MS_MAX)
    }

    pub(crate) const fn has_signal_waiters(&self) -> bool {
        self.has_signal_waiters
    }

    /// Whether it must learn when the old signals and results are applied.
    pub(crate) const fn needs_old_signals(&self) -> bool {
        self.has_signal_waiters || self.is_recovering
    }
}

impl Recovery {
    pub(crate) fn recover(txn: &dyn ReadTxn) -> Result<Self> {
        let mut recovery = Self {
            has_restored: Table::Recovery.has_any(txn, RESTORED)?,
            may_have_holds: Table::SagaDone.has_any(txn, holds::PREFIX)?,
            ..Self::default()
        };
        for row in Table::Recovery.rows(txn, QUEUE) {
            recovery.waiting += 1;
            recovery.next =
                keys::parse_position(&row?.0[QUEUE.len()..]).map_or(recovery.next, |last| last + 1);
        }
        Ok(recovery)
    }

    /// Whether the events must wait, because instances from a backup are not examined yet.
    pub(crate) const fn delays_events(&self) -> bool {
        self.has_restored
    }

    /// Whether a recovery has not ended.
    pub(crate) const fn is_active(&self, sagas: &Sagas) -> bool {
        self.has_restored || self.waiting > 0 || sagas.past.needs_old_signals()
    }

    /// How many waiting entries can be released in this turn, each in a step of its own.
    pub(crate) fn releasable(&self, reads_past_events: bool) -> u64 {
        if reads_past_events { 0 } else { self.waiting.min(ROWS_MAX as u64) }
    }

    /// Whether [`step`](Self::step) has work, apart from noticing the end of the recovery.
    pub(crate) const fn is_due(&self, sagas: &Sagas, awaits_old_signals: bool) -> bool {
        self.has_restored || self.has_more || (sagas.past.has_signal_waiters && !awaits_old_signals)
    }

    /// Does what is due. `is_idle` says that no message for an instance is deferred.
    pub(crate) fn step(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        is_idle: bool,
        dead_letters: &DeadLetters,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        self.has_more = false;
        if self.has_restored {
            return self.examine_restored(sagas, cx);
        }
        if sagas.past.awaits_old_signals || self.waiting > 0 {
            return Ok(());
        }
        if sagas.past.has_signal_waiters {
            return wake_signal_waiters(sagas, cx);
        }
        if is_idle && (!self.cursor.is_empty() || self.next_round <= now.mono) {
            return self.continue_round(now, sagas, cx);
        }

        let past = &mut sagas.past;
        if !past.is_recovering {
            return Ok(());
        }

        // A deferred message or a dead letter can start a child, or request an effect whose response the ledger has.
        let has_responses = Table::Recovery.has_any(cx.txn(), responses::PREFIX)?;
        let keeps_input = past.kept_bytes > 0 || has_responses;
        let may_need_input = !is_idle || (dead_letters.keys() > 0 && keeps_input);
        let has_caught_up = !may_need_input && !Table::Recovery.has_any(cx.txn(), BEHIND)?;

        if !has_caught_up && past.is_recent(now) {
            // These name commands that the stream does not show.
            self.has_more = Table::Recovery.delete_some(EVIDENCE, ROWS_MAX, cx)? == ROWS_MAX;
            return Ok(());
        }

        if has_responses {
            self.has_more = true;
            return responses::release_some(now, past.is_recent(now), cx);
        }

        if !has_caught_up && past.kept_bytes > 0 {
            lost::note_incomplete_children(cx);
        }
        let removed = Table::Recovery.delete_some(b"", ROWS_MAX, cx)?
            + Table::SagaHeld.delete_some(keys::KEPT_MESSAGES, ROWS_MAX, cx)?;
        self.has_more = removed > 0;
        if removed == 0 {
            past.is_recovering = false;
            past.kept_bytes = 0;
        }
        Ok(())
    }

    fn continue_round(&mut self, now: Now, sagas: &mut Sagas, cx: &mut StoreCx<'_>) -> Result<()> {
        let mut rows = Table::Recovery.rows(cx.txn(), BEHIND).starting_at(&self.cursor);
        for row in rows.by_ref().take(ROWS_MAX) {
            note_caught_up_children(&row?.1, sagas, cx)?;
        }

        self.cursor = rows.next().transpose()?.map(|(key, _)| key).unwrap_or_default();
        self.next_round = self.next_round.max(now.mono).plus_ms(ROUND_PAUSE_MS);
        self.has_more = true;
        Ok(())
    }
}

/// An open child that is not behind had not ended. So its parent's messages need not wait for its result, which may never come.
fn note_caught_up_children(key: &[u8], sagas: &mut Sagas, cx: &mut StoreCx<'_>) -> Result<()> {
    let txn = cx.txn();
    let Some((tenant, saga, id)) = &keys::parse_saga(key) else { return Ok(()) };
    let Some(mut parent) = sagas.instances.load(key, txn)? else { return Ok(()) };

    let mut is_changed = false;
    for work in parent.works.iter_mut().filter(|work| !work.has_caught_up) {
        let Some((name, child)) = work.open_child(tenant, txn)? else { continue };
        let subject = (tenant, &name.saga, &name.id);
        let behind = behind_key(&keys::saga(tenant, &name.saga, &name.id));
        if txn.get(Table::Recovery, &behind)?.is_some() || DeadLetters::of_instance(txn, subject)?.is_some() {
            continue;
        }

        if lost::may_lack_events(subject, &child, txn)? {
            lost::note_incomplete((tenant, saga, id), cx);
        }
        work.has_caught_up = true;
        is_changed = true;
    }

    if is_changed {
        sagas.write_inbox(key, &parent, cx)?;
    }
    Ok(())
}

/// The old signals are applied, so some instances may be ready for the messages in their inboxes.
fn wake_signal_waiters(sagas: &mut Sagas, cx: &mut StoreCx<'_>) -> Result<()> {
    let rows = Table::Recovery.keys(cx.txn(), AWAITS_SIGNALS, ROWS_MAX)?;
    sagas.past.has_signal_waiters = rows.len() == ROWS_MAX;

    for row in rows {
        cx.delete(Table::Recovery, &row);
        let key = &row[AWAITS_SIGNALS.len()..];
        if let Some(instance) = sagas.instances.load(key, cx.txn())? {
            sagas.note_if_ready(key, &instance, cx);
        }
    }
    Ok(())
}
