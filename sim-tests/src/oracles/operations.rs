//! Checks what operators do to the instances of a generated application, and counts which steps their actions meet.
//!
//! | check | invariant |
//! |---|---|
//! | with batches, a history gets a command of an operator only if a batch has done it in that commit, and not as a dry run | INV-BATCH-1 |
//! | a batch ends no child before a parent that it has too | INV-BATCH-2 |
//! | an instance that a batch pauses has the timer, the child or the step for which it was selected | INV-BATCH-3 |
//! | an item has the outcome that a dry run had for the same row | INV-BATCH-4 |

use super::histories::entries;
use super::rows::unreadable;
use super::{Turn, Violation};
use crate::generated::kinds_of_steps;
use crate::meetings::Meetings;
use crate::plan::{Application, WorldPlan};
use cloudlysis_core::batch::operate::NewBatch;
use cloudlysis_core::batch::{self, Action, BatchKey, Item, ItemOutcome, Target};
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::Received;
use cloudlysis_core::saga::queries::WaitCause;
use cloudlysis_core::saga::{Instance, WorkState, keys};
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::store::Change;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

/// An item of a batch.
#[derive(Clone, Debug)]
struct PlannedItem {
    action: Action,
    instance: Vec<u8>,
    cause: Option<WaitCause>,
    target: Target,
    dry_run: bool,
    /// Its parent at the time of the selection is a later item.
    precedes_parent: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Operations {
    /// By saga and step. It is empty in other applications.
    kinds: BTreeMap<(String, String), Vec<&'static str>>,
    has_only_batches: bool,
    /// The instances that are cancelled without a batch even then, because a result was discarded.
    pub cancelled: BTreeSet<Vec<u8>>,
    /// The instances whose dead letters were in a selection that an operator has discarded.
    pub(crate) discarded: BTreeSet<Vec<u8>>,
    /// By the key of their rows.
    items: BTreeMap<Vec<u8>, PlannedItem>,
    /// The last dry run for each instance.
    previews: BTreeMap<Vec<u8>, (Situation, ItemOutcome)>,
    pub(crate) meetings: Meetings,
}

/// All that the outcome of an item depends on: the item, the row of its instance, and whether that has dead letters.
#[derive(Clone, PartialEq, Debug)]
struct Situation {
    action: Action,
    target: Target,
    row: Vec<u8>,
    is_blocked: bool,
}

impl Situation {
    /// `None` if the outcome also depends on something else, or if something else may have changed in the same commit.
    fn of(turn: &Turn<'_>, changes: &[Change], item: &PlannedItem) -> Option<Self> {
        let Target::Instance { saga, correlation, cause: None, parent: None, .. } = &item.target else {
            return None;
        };
        let mut own_entries = entries(changes).flatten().filter(|(key, _)| *key == item.instance);
        let has_reacted = own_entries.any(|(_, entry)| !matches!(entry.received, Received::Operator { .. }));
        if item.action == Action::Migrate
            || has_reacted
            || changes.iter().any(|change| change.table == Table::DeadLetterKey)
        {
            return None;
        }

        let row =
            match changes.iter().find(|change| change.table == Table::Saga && change.key == item.instance) {
                Some(change) => change.before.clone().filter(|_| !item.dry_run && change.after.is_some())?,
                None => turn.rows.get(Table::Saga, &item.instance).ok()??.to_vec(),
            };
        let (tenant, ..) = keys::parse_saga(&item.instance)?;
        let is_blocked = DeadLetters::find(&turn.rows, &DeadLetterKey::instance(&tenant, saga, correlation)?)
            .ok()?
            .is_some();
        Some(Self { action: item.action.clone(), target: item.target.clone(), row, is_blocked })
    }
}

/// The key of the parent of an instance.
pub(super) fn parent_of(rows: &dyn ReadTxn, key: &[u8]) -> Option<Vec<u8>> {
    let (tenant, ..) = keys::parse_saga(key)?;
    let parent = Instance::read(rows, key).ok()??.parent?;
    Some(keys::saga(&tenant, &parent.saga, &parent.id))
}

/// The position among the deployed versions of the one whose migration a rebuild has repeated with this reason.
pub(super) fn repeated_migration(reason: Option<&str>) -> Option<usize> {
    reason?.strip_prefix("auto_migrate of version ")?.parse::<usize>().ok()?.checked_sub(1)
}

fn has_auto_migrate(turn: &Turn<'_>, instance: &[u8], reason: Option<&str>) -> bool {
    let app = repeated_migration(reason)
        .map_or(turn.editions.active(), |version| &turn.editions.deployed[version].app);
    let saga = keys::parse_saga(instance).and_then(|(_, saga, _)| app.sagas.get(&saga));
    saga.is_some_and(|saga| saga.auto_migrate)
}

impl Operations {
    pub(super) fn of(plan: &WorldPlan) -> Self {
        if plan.application != Application::Generated {
            return Self::default();
        }
        Self {
            kinds: kinds_of_steps(&plan.shape),
            has_only_batches: plan.operators && plan.batches && plan.loss.is_none(),
            ..Self::default()
        }
    }

    /// Called before a batch is requested. `rows` are those from which it was selected.
    pub(crate) fn on_batch(&mut self, key: &BatchKey, new: &NewBatch, rows: &dyn ReadTxn) {
        if !self.has_only_batches {
            return;
        }

        let mut later = BTreeSet::new();
        for (nth, target) in new.first_part.iter().enumerate().rev() {
            let Target::Instance { saga, correlation, cause, .. } = target else { continue };
            let instance = keys::saga(&key.tenant, saga, correlation);
            let precedes_parent = parent_of(rows, &instance).is_some_and(|parent| later.contains(&parent));

            later.insert(instance.clone());
            let item = PlannedItem {
                action: new.action.clone(),
                instance,
                cause: *cause,
                target: target.clone(),
                dry_run: new.dry_run,
                precedes_parent,
            };
            self.items.insert(batch::keys::item(key, nth as u64), item);
        }
    }

    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        if self.kinds.is_empty() {
            return Ok(());
        }
        let done = self.take_done(turn, changes)?;
        for item in &done {
            let is_alone = done.iter().filter(|other| other.instance == item.instance).count() == 1;
            check_item(turn, item, is_alone)?;
        }

        for entry in entries(changes) {
            let (key, entry) = entry?;
            let Received::Operator { verb, reason } = &entry.received else { continue };

            let mut family = iter::successors(Some(key.to_vec()), |key| parent_of(&turn.rows, key));
            // The replay of a dead letter can migrate its instance.
            let is_replay = verb == "migrate" && changes.iter().any(|change| change.table == Table::Redrive);
            let is_automatic = verb == "migrate" && has_auto_migrate(turn, key, reason.as_deref());
            if self.has_only_batches
                && !is_replay
                && !is_automatic
                && !family
                    .any(|key| self.cancelled.contains(&key) || done.iter().any(|item| item.instance == key))
            {
                let detail = format!("{} gets `{verb}`, which no batch has done", key.escape_ascii());
                return Err(Violation::new(invariants::BATCH_1, detail));
            }

            let change = changes.iter().find(|change| change.table == Table::Saga && change.key == key);
            if let Some(before) = change.and_then(|change| Instance::decode(change.before.as_ref()?).ok()) {
                self.count(verb, key, &before);
                if self.has_only_batches {
                    self.count("batch", key, &before);
                }
            }
        }
        Ok(())
    }

    /// The items that a commit has done.
    fn take_done(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<Vec<PlannedItem>, Violation> {
        let mut processed = Vec::new();
        for change in changes.iter().filter(|change| change.table == batch::TABLE) {
            let Some(row) = change.after.as_ref().filter(|_| self.items.contains_key(&change.key)) else {
                continue;
            };
            let result = Item::decode(row).map_err(|halt| unreadable(&halt))?.result;
            if let Some(result) = result {
                processed.extend(self.items.remove(&change.key).map(|item| (item, result.outcome)));
            }
        }

        for (item, outcome) in &processed {
            let is_alone = processed.iter().filter(|(other, _)| other.instance == item.instance).count() == 1;
            if let Some(situation) = Situation::of(turn, changes, item).filter(|_| is_alone) {
                self.compare_with_dry_run(item, situation, *outcome)?;
            }
        }

        processed.retain(|(item, outcome)| !item.dry_run && *outcome == ItemOutcome::Done);
        Ok(processed.into_iter().map(|(item, _)| item).collect())
    }

    fn compare_with_dry_run(
        &mut self,
        item: &PlannedItem,
        situation: Situation,
        outcome: ItemOutcome,
    ) -> Result<(), Violation> {
        if item.dry_run {
            self.previews.insert(item.instance.clone(), (situation, outcome));
            return Ok(());
        }

        match self.previews.get(&item.instance) {
            Some((previewed, expected)) if *previewed == situation && *expected != outcome => {
                Err(Violation::new(
                    invariants::BATCH_4,
                    format!(
                        "{:?} of {:?} is {outcome:?}, and its dry run said {expected:?}",
                        item.action, item.target
                    ),
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Counts an action for the instance with this key.
    pub(crate) fn meet(&mut self, action: &str, rows: &dyn ReadTxn, key: &[u8]) {
        if let Ok(Some(instance)) = Instance::read(rows, key) {
            self.count(action, key, &instance);
        }
    }

    /// Counts an action for all instances.
    pub(crate) fn meet_all(&mut self, action: &str, rows: &dyn ReadTxn) {
        for (key, _) in Table::Saga.rows(rows, b"").flatten() {
            self.meet(action, rows, &key);
        }
    }

    fn count(&mut self, action: &str, key: &[u8], instance: &Instance) {
        let Some((_, saga, _)) = keys::parse_saga(key) else { return };
        let steps = instance
            .in_flight()
            .map(|work| &work.name)
            .chain(instance.timers.iter().map(|timer| &timer.name));

        let kinds = steps.filter_map(|step| self.kinds.get(&(saga.to_string(), step.to_string())));
        for kind in BTreeSet::from_iter(kinds.flatten()) {
            self.meetings.count(kind, action);
        }
    }
}

/// `is_alone`: no other batch has changed the instance in this commit.
fn check_item(turn: &Turn<'_>, item: &PlannedItem, is_alone: bool) -> Result<(), Violation> {
    let name = item.instance.escape_ascii();
    if item.precedes_parent && matches!(item.action, Action::Cancel | Action::Kill) {
        return Err(Violation::new(invariants::BATCH_2, format!("{name} is ended before its parent")));
    }

    let instance = Instance::read(&turn.rows, &item.instance).map_err(|halt| unreadable(&halt))?;
    let Some(paused) =
        instance.filter(|instance| instance.paused.is_some() && item.action == Action::Pause && is_alone)
    else {
        return Ok(());
    };
    let in_flight = || paused.works.iter().filter(|work| work.state == WorkState::InFlight);
    let conditions = [
        (WaitCause::Timer, !paused.timers.is_empty()),
        (WaitCause::ChildSaga, in_flight().any(|work| work.child.is_some())),
        (WaitCause::InProgress, in_flight().any(|work| work.child.is_none())),
    ];
    if conditions.into_iter().any(|(cause, holds)| item.cause == Some(cause) && !holds) {
        return Err(Violation::new(
            invariants::BATCH_3,
            format!("{name} is paused for {:?}: {paused:?}", item.cause),
        ));
    }
    Ok(())
}
