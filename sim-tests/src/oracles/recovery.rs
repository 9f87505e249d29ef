//! Checks what a runner does after its store was lost: it sends no new command and repeats no call, unless an operator says so.
//!
//! After that decision, an instance may act differently than the lost runner would have. Only that it survives is checked.

use super::ledger::EffectRequests;
use super::operations::parent_of;
use super::requested::Requested;
use super::sagas::start_of;
use super::{End, Turn, Violation};
use crate::findings::{Findings, Kind};
use crate::generated::HIDE_RACES;
use crate::generated::changes::ID_SUFFIX;
use crate::generated::manifests::{RACING_SAGAS, WITH_SPARE_CHILD};
use crate::generated::payments::{SETTLEMENT, is_of_bills};
use crate::plan::WorldPlan;
use cloudlysis_core::effect::{self, LedgerRow};
use cloudlysis_core::outbox::{Body, Entry, Origin, Row, RowsPart};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, Parent, WorkState, keys};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::store::{Change, Committed};
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

/// The sequence of the first event of an instance, or its parent.
type Start = (Option<u64>, Option<Box<Parent>>);

/// What the lost store knew.
#[derive(Clone, Debug)]
pub(super) struct Recovery {
    /// By row of a racing saga: the runs whose start events have a lower version had finished.
    finished_before: BTreeMap<Vec<u8>, u64>,
    /// By row of a finished instance: how it had started.
    finished: BTreeMap<Vec<u8>, Start>,
    /// The rows of the effects that were called.
    called: BTreeSet<Vec<u8>>,
    /// The same for the calls between an exact backup and the loss, if the backup has their runs.
    lost_calls: BTreeSet<Vec<u8>>,
    has_backup: bool,
    /// No operator, deployment, erasure or other producer hides the ends of the racing sagas.
    shows_races: bool,
    /// The causes of the reactions to reads since the loss.
    reads: BTreeSet<String>,
    /// The rows of the doubtful effects that these reactions have requested, and the lost runner had not.
    new_calls: BTreeSet<Vec<u8>>,
    /// By row of an open instance that is no child: the sequence of its first event.
    open: BTreeMap<Vec<u8>, Option<u64>>,
    /// The rows of the instances whose end the stream shows, in a way that the recovery must recognise.
    shown: BTreeSet<Vec<u8>>,
    /// The rows of the instances about which an operator has decided, or about their effects.
    pub(super) decided: BTreeSet<Vec<u8>>,
}

impl Recovery {
    pub(super) fn of(plan: &WorldPlan, lost: &Committed<'_>) -> Self {
        let has_backup = plan.loss.is_some_and(|loss| loss.backup_at_ms.is_some());
        let shows_races = !plan.operators
            && plan.deployments.is_empty()
            && plan.loss.is_some_and(|loss| !loss.has_streams)
            && !HIDE_RACES.iter().any(|feature| plan.shape.has(*feature));

        let mut finished_before = BTreeMap::new();
        let mut finished = BTreeMap::new();
        let mut open = BTreeMap::new();
        let mut shown = BTreeSet::new();

        for (key, row) in lost.table(Table::Saga) {
            let Ok(instance) = Instance::decode(row) else { continue };
            if !instance.status.is_final() && instance.parent.is_none() {
                open.insert(key.to_vec(), start_of(&instance));
            }
            if !has_backup && is_shown_by_last_command(key, &instance) {
                shown.insert(key.to_vec());
            }
            if is_racing(key) {
                let version = instance.state["version"].as_u64().unwrap_or(0);
                finished_before.insert(key.to_vec(), version + u64::from(instance.status.is_final()));
            }
            if instance.status.is_final() && !instance.has_work_in_flight() {
                finished.insert(key.to_vec(), (start_of(&instance), instance.parent));
            }
        }
        let effects = lost.table(Table::Effect).map(|(key, _)| key.to_vec());
        let called = effects.filter(|key| was_called(lost, key)).collect();

        Self {
            finished_before,
            finished,
            called,
            lost_calls: BTreeSet::new(),
            has_backup,
            shows_races,
            open,
            shown,
            reads: BTreeSet::new(),
            new_calls: BTreeSet::new(),
            decided: BTreeSet::new(),
        }
    }

    /// Called if the streams are lost too. `self` has the rows of the backup, and `lost` the later ones. The calls of a run that
    /// has started after the backup are made again, if a client repeats its command.
    pub(super) fn add_lost_calls(&mut self, backup: &Committed<'_>, lost: &Committed<'_>) {
        for (key, row) in lost.table(Table::Saga) {
            let Ok((Ok(Some(saved)), later)) =
                Instance::decode(row).map(|later| (Instance::read(backup, key), later))
            else {
                continue;
            };
            let Some((tenant, ..)) = keys::parse_saga(key) else { continue };
            if (start_of(&saved), saved.restarts, &saved.parent)
                == (start_of(&later), later.restarts, &later.parent)
            {
                let effects = later.works.iter().map(|work| effect::keys::effect(&tenant, &work.id));
                self.lost_calls.extend(effects.filter(|effect| was_called(lost, effect)));
            }
        }
    }

    pub(super) fn note_calls_after_reads(&mut self, changes: &[Change], before_loss: &Requested) {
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

    /// Checks INV-SAGA-18: a command enters the outbox for a rebuilt run only if the lost runner had requested it too.
    pub(super) fn on_changes(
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
            if !self.is_new_for_rebuilt_run(turn, &entry, before_loss) {
                continue;
            }

            let key = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
            if !self.is_decided(turn, &key) {
                return Err(Violation::new(invariants::SAGA_18, format!("a rebuilt run requests {entry:?}")));
            }
        }
        Ok(())
    }

    fn is_new_for_rebuilt_run(&self, turn: &Turn<'_>, entry: &Entry, before_loss: &Requested) -> bool {
        let (Origin::Command(work), Body::Command(command)) = (&entry.origin, &entry.body) else {
            return false;
        };
        let key = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);
        let version = command.payload["version"].as_u64().unwrap_or(0);

        let had_finished =
            self.shows_races && self.finished_before.get(&key).is_some_and(|open| version < *open);
        let is_rebuilt = had_finished || self.is_finished_run(turn, &key) || self.is_open_run(turn, &key);
        is_rebuilt && !before_loss.has(&work.work_id)
    }

    /// Whether the rebuilt instance in this row is a run that was open. After an exact backup, it continues by itself.
    fn is_open_run(&self, turn: &Turn<'_>, key: &[u8]) -> bool {
        let Some(start @ Some(_)) = self.open.get(key).filter(|_| !self.has_backup) else { return false };
        Instance::read(&turn.rows, key).ok().flatten().is_some_and(|rebuilt| start_of(&rebuilt) == *start)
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
    pub(super) fn check_decision(&self, key: &[u8]) -> Result<(), Violation> {
        if !self.shown.contains(key) || self.decided.contains(key) {
            return Ok(());
        }
        Err(Violation::new(
            invariants::SAGA_24,
            format!("{} had completed, and needs a decision", key.escape_ascii()),
        ))
    }

    /// Checks INV-SAGA-20 at the end.
    pub(super) fn check_survivors(
        &self,
        end: &End<'_>,
        is_excused: impl Fn(&[u8]) -> bool,
        findings: &mut Findings,
    ) -> Result<(), Violation> {
        let rows = &end.runner;
        let exists = |key: &[u8]| matches!(Instance::read(rows, key), Ok(Some(_)));
        let is_listed =
            |key: &[u8]| placeholders_for(key, end.editions.deployed.len()).iter().any(|key| exists(key));
        let is_renamed = |key: &[u8]| under_other_names(key, end).iter().any(|key| exists(key));
        for key in self
            .open
            .keys()
            .filter(|key| !exists(key) && !is_listed(key) && !is_renamed(key) && !is_excused(key))
        {
            let detail = format!("{} has vanished", key.escape_ascii());
            let is_in_all_versions = |saga: Name| {
                end.editions.deployed.iter().all(|deployed| deployed.app.sagas.contains_key(&saga))
            };
            if keys::parse_saga(key).is_none_or(|(_, saga, _)| is_in_all_versions(saga)) {
                return Err(Violation::new(invariants::SAGA_20, detail));
            }
            findings.note(Kind::Rebuilt, detail);
        }
        Ok(())
    }

    /// Checks INV-SAGA-17, or INV-EFF-11 after a restore: an effect that was called needs a decision before the next call.
    /// Also checks INV-SAGA-25.
    pub(super) fn on_execute(
        &self,
        key: &[u8],
        call: &effect::Output,
        requests: &EffectRequests,
        findings: &mut Findings,
    ) -> Result<(), Violation> {
        if self.new_calls.contains(key) && !requests.may_repeat(key) {
            return Err(Violation::new(invariants::SAGA_25, format!("nobody has allowed {call:?}")));
        }
        if self.lost_calls.contains(key) && !requests.was_retried(key) {
            findings.note(Kind::RestoredCallsAgain, format!("{} is called again", key.escape_ascii()));
        }
        if !self.called.contains(key) || requests.was_retried(key) {
            return Ok(());
        }
        let invariant = if self.has_backup { invariants::EFF_11 } else { invariants::SAGA_17 };
        Err(Violation::new(invariant, format!("it was called before the loss: {call:?}")))
    }
}

pub(crate) fn is_racing(instance: &[u8]) -> bool {
    keys::parse_saga(instance).is_some_and(|(_, saga, _)| RACING_SAGAS.contains(&saga.as_str()))
}

fn was_called(rows: &Committed<'_>, effect: &[u8]) -> bool {
    let row = rows.get(Table::Effect, effect).ok().flatten();
    row.is_some_and(|row| LedgerRow::decode(row).is_ok_and(|row| row.attempts > 0))
}

/// The rows that can stand for an instance: that of its schedule, and those of the versions before a deployment added its saga.
fn placeholders_for(key: &[u8], versions: usize) -> Vec<Vec<u8>> {
    let Some((tenant, saga, _)) = keys::parse_saga(key) else { return Vec::new() };
    let of_schedule = (saga.as_str() == "round").then(|| "schedule.rounds".to_owned());
    let ids = (1..versions).map(|version| format!("version.{version}")).chain(of_schedule);
    ids.map(|id| keys::saga(&tenant, &saga, &id.parse().expect("an id"))).collect()
}

/// Whether this is an instance of the saga with a spare child that has completed by its command. Its call was not in a stream.
fn is_shown_by_last_command(key: &[u8], instance: &Instance) -> bool {
    let [call, command] = &instance.works[..] else { return false };
    let is_of_saga = keys::parse_saga(key).is_some_and(|(_, saga, _)| saga.as_str() == WITH_SPARE_CHILD);
    is_of_saga && call.handed_over && command.child.is_none() && command.state == WorkState::Done
}

/// The rows of an instance of the bills under the names that other versions give its saga. An event is rebuilt with the version that
/// has stored it, but the lost runner may have read it after a renaming. The same holds for a saga with another `correlate`.
fn under_other_names(key: &[u8], end: &End<'_>) -> Vec<Vec<u8>> {
    // Each deployment can add one suffix.
    let shorter = iter::successors(Some(key), |key| key.strip_suffix(&[ID_SUFFIX as u8]));
    let shorter = Vec::from_iter(shorter.take(end.editions.deployed.len()).skip(1).map(<[u8]>::to_vec));
    if !shorter.is_empty() {
        return shorter;
    }

    let is_billing = |saga: &Name| is_of_bills(saga.as_str()) && saga.as_str() != SETTLEMENT;
    let Some((tenant, _, id)) = keys::parse_saga(key).filter(|(_, saga, _)| is_billing(saga)) else {
        return Vec::new();
    };

    let names = end.editions.deployed.iter().flat_map(|deployed| deployed.app.sagas.keys());
    names.filter(|saga| is_billing(saga)).map(|saga| keys::saga(&tenant, saga, &id)).collect()
}
