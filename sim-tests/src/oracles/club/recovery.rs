//! Checks what a runner does after its store was lost: it adds no event to an instance that had finished, and it repeats
//! no call, unless an operator says so. The streams show how each instance of the club has finished, so that needs no decision.
//!
//! An instance that was open may decide differently than the lost runner would have. Only that it survives is checked.

use super::is_of_club;
use crate::club::DUES;
use crate::generated::manifests::WITH_SPARE_CHILD;
use crate::oracles::ledger::EffectRequests;
use crate::oracles::operations::parent_of;
use crate::oracles::requested::Requested;
use crate::oracles::sagas::start_of;
use crate::oracles::{Turn, Violation};
use cloudlysis_core::effect::{self, LedgerRow};
use cloudlysis_core::outbox::{Body, Entry, Origin, Row, RowsPart};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, Parent, WorkState, keys};
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::store::{Change, Committed};
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::ControlFlow;

/// The sequence of the first event of an instance, or its parent.
type Start = (Option<u64>, Option<Box<Parent>>);

/// What the lost store knew.
#[derive(Clone, Debug)]
pub(in crate::oracles) struct Recovery {
    /// By row of an instance: the months before this one had finished.
    finished_before: BTreeMap<Vec<u8>, u64>,
    /// By row of a finished instance of another application: how it had started.
    finished: BTreeMap<Vec<u8>, Start>,
    /// The rows of the effects that were called.
    called: BTreeSet<Vec<u8>>,
    has_backup: bool,
    /// The causes of the reactions to reads since the loss.
    reads: BTreeSet<String>,
    /// The rows of the doubtful effects that these reactions have requested, and the lost runner had not.
    new_calls: BTreeSet<Vec<u8>>,
    /// The rows of the open instances that are no children.
    open: BTreeSet<Vec<u8>>,
    /// The rows of the instances whose end the stream shows, in a way that the recovery must recognise.
    shown: BTreeSet<Vec<u8>>,
    /// The rows of the instances about which an operator has decided, or about their effects.
    pub(in crate::oracles) decided: BTreeSet<Vec<u8>>,
}

impl Recovery {
    pub(in crate::oracles) fn of(lost: &Committed<'_>, has_backup: bool) -> Self {
        let mut finished_before = BTreeMap::new();
        let mut finished = BTreeMap::new();
        let mut called = BTreeSet::new();
        let mut open = BTreeSet::new();
        let mut shown = BTreeSet::new();

        // The scan of a simulated store never fails, and other oracles have read each row.
        let _ = lost.scan(Table::Saga, b"", &mut |key, row| {
            let Ok(instance) = Instance::decode(row) else { return ControlFlow::Continue(()) };
            if !instance.status.is_final() && instance.parent.is_none() {
                open.insert(key.to_vec());
            }
            if !has_backup && is_shown_by_last_command(key, &instance) {
                shown.insert(key.to_vec());
            }
            if is_of_club(key) {
                finished_before.extend(first_open_month(key, &instance).map(|month| (key.to_vec(), month)));
            } else if instance.status.is_final() && instance.awaited_work().next().is_none() {
                finished.insert(key.to_vec(), (start_of(&instance), instance.parent));
            }
            ControlFlow::Continue(())
        });
        let _ = lost.scan(Table::Effect, b"", &mut |key, row| {
            if LedgerRow::decode(row).is_ok_and(|row| row.attempts > 0) {
                called.insert(key.to_vec());
            }
            ControlFlow::Continue(())
        });
        Self {
            finished_before,
            finished,
            called,
            has_backup,
            open,
            shown,
            reads: BTreeSet::new(),
            new_calls: BTreeSet::new(),
            decided: BTreeSet::new(),
        }
    }

    pub(in crate::oracles) fn note_calls_after_reads(&mut self, changes: &[Change], before_loss: &Requested) {
        let entries = changes.iter().filter(|change| change.table == Table::Outbox);
        for Row { entry, .. } in entries.filter_map(|change| Row::decode(change.before.as_ref()?).ok()) {
            if let Origin::Read(work) = entry.origin {
                self.reads.insert(format!("work/{}", work.work_id));
            }
        }

        for change in changes.iter().filter(|change| change.table == Table::Effect && change.before.is_none())
        {
            let row = change.after.as_ref().and_then(|row| LedgerRow::decode(row).ok());
            let cause = row.filter(|row| row.ambiguous > 0).and_then(|row| row.call?.context.causation_id);
            let is_new = effect::keys::parse_effect(&change.key).is_some_and(|(_, id)| !before_loss.has(&id));
            if is_new && cause.is_some_and(|cause| self.reads.contains(&cause)) {
                self.new_calls.insert(change.key.clone());
            }
        }
    }

    /// Checks INV-SAGA-18: a command enters the outbox for a finished run only if the lost runner had requested it too.
    pub(in crate::oracles) fn on_changes(
        &self,
        turn: &Turn<'_>,
        changes: &[Change],
        before_loss: &Requested,
    ) -> Result<(), Violation> {
        let rows = changes.iter().filter(|change| change.table == Table::Outbox);
        for Row { entry, .. } in rows.filter_map(|change| Row::decode(change.after.as_ref()?).ok()) {
            if let Origin::Rows(work, RowsPart::Command(_)) = &entry.origin {
                let key = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
                if !self.has_backup && self.is_finished_run(turn, &key) && !self.is_decided(turn, &key) {
                    return Err(Violation::new(
                        invariants::SAGA_18,
                        format!("a finished run requests {entry:?}"),
                    ));
                }
            }

            let Origin::Command(work) = &entry.origin else { continue };
            if !self.is_new_for_finished_run(turn, &entry, before_loss) {
                continue;
            }

            let key = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
            let invariant = match (self.is_decided(turn, &key), is_of_club(&key)) {
                (false, _) => invariants::SAGA_18,
                (true, true) => invariants::SAGA_24,
                (true, false) => continue,
            };
            return Err(Violation::new(invariant, format!("a finished run requests {entry:?}")));
        }
        Ok(())
    }

    fn is_new_for_finished_run(&self, turn: &Turn<'_>, entry: &Entry, before_loss: &Requested) -> bool {
        let (Origin::Command(work), Body::Command(command)) = (&entry.origin, &entry.body) else {
            return false;
        };
        let key = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
        let month = command.payload["month"].as_u64().unwrap_or_default();

        let had_finished = self.finished_before.get(&key).is_some_and(|open| month < *open);
        (had_finished || self.is_finished_run(turn, &key)) && !before_loss.has(&work.work_id)
    }

    /// Whether the rebuilt instance in this row is a run that had finished, or one before it.
    fn is_finished_run(&self, turn: &Turn<'_>, key: &[u8]) -> bool {
        let Some((start, parent)) = self.finished.get(key) else { return false };
        let rebuilt = Instance::read(&turn.rows, key).ok().flatten();
        rebuilt.is_some_and(|rebuilt| start_of(&rebuilt) <= *start && rebuilt.parent == *parent)
    }

    /// Whether an operator has decided about an instance, or about one of its ancestors.
    fn is_decided(&self, turn: &Turn<'_>, key: &[u8]) -> bool {
        iter::successors(Some(key.to_vec()), |key| parent_of(&turn.rows, key))
            .any(|key| self.decided.contains(&key))
    }

    /// Checks INV-SAGA-24 before an operator decides about an effect of this instance.
    pub(in crate::oracles) fn check_decision(&self, key: &[u8]) -> Result<(), Violation> {
        if !self.shown.contains(key) || self.decided.contains(key) {
            return Ok(());
        }
        Err(Violation::new(
            invariants::SAGA_24,
            format!("{} had completed, and needs a decision", key.escape_ascii()),
        ))
    }

    /// Checks INV-SAGA-20 at the end.
    pub(in crate::oracles) fn check_survivors(&self, rows: &Committed<'_>) -> Result<(), Violation> {
        let exists = |key: &[u8]| matches!(Instance::read(rows, key), Ok(Some(_)));
        let is_listed = |key: &[u8]| stand_in_for(key).is_some_and(|key| exists(&key));
        match self.open.iter().find(|key| !exists(key) && !is_listed(key)) {
            Some(key) => {
                Err(Violation::new(invariants::SAGA_20, format!("{} has vanished", key.escape_ascii())))
            }
            None => Ok(()),
        }
    }

    /// Checks INV-SAGA-17, or INV-EFF-11 after a restore: an effect that was called needs a decision before the next call.
    /// Also checks INV-SAGA-25.
    pub(in crate::oracles) fn on_execute(
        &self,
        key: &[u8],
        call: &effect::Output,
        requests: &EffectRequests,
    ) -> Result<(), Violation> {
        if self.new_calls.contains(key) && !requests.may_repeat(key) {
            return Err(Violation::new(invariants::SAGA_25, format!("nobody has allowed {call:?}")));
        }
        if !self.called.contains(key) || requests.was_retried(key) {
            return Ok(());
        }
        let invariant = if self.has_backup { invariants::EFF_11 } else { invariants::SAGA_17 };
        Err(Violation::new(invariant, format!("it was called before the loss: {call:?}")))
    }
}

/// The first month for which an instance may still request work. `None` if it is not of the club.
fn first_open_month(key: &[u8], instance: &Instance) -> Option<u64> {
    let month = instance.state["month"].as_u64()?;
    let (_, saga, _) = keys::parse_saga(key)?;

    Some(match (instance.status.is_final(), saga.as_str() == DUES) {
        (true, true) => month + 1,
        (true, false) => u64::MAX,
        (false, true) => month,
        (false, false) => 0,
    })
}

/// The row that stands for an instance that the schedule has started.
fn stand_in_for(key: &[u8]) -> Option<Vec<u8>> {
    let (tenant, saga, _) = keys::parse_saga(key).filter(|(_, saga, _)| saga.as_str() == "round")?;
    Some(keys::saga(&tenant, &saga, &"schedule.rounds".parse().ok()?))
}

/// Whether this is an instance of the saga with a spare child that has completed by its command. Its call was not in a stream.
fn is_shown_by_last_command(key: &[u8], instance: &Instance) -> bool {
    let [call, command] = &instance.works[..] else { return false };
    let is_of_saga = keys::parse_saga(key).is_some_and(|(_, saga, _)| saga.as_str() == WITH_SPARE_CHILD);
    is_of_saga && call.handed_over && command.child.is_none() && command.state == WorkState::Done
}
