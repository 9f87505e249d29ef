//! Checks plans, and records which work is visibly blocked.
//!
//! | check | kinds of findings |
//! |---|---|
//! | a plan accepts a [careful](crate::generated::changes) change, if all earlier changes were careful too | `careful-refused`, `careful-amount-refused` |
//! | these changes block no work, unless an operator migrates it | `careful-blocks`, `careful-amount-blocks` |
//! | no instance of a random saga is blocked, if it was open during the plan (INV-DEP-7) | `clean-plan-blocks` |

use super::histories::entries;
use super::{Turn, Violation};
use crate::deployment::Deployment;
use crate::findings::{Findings, Kind};
use crate::generated::changes::{Change, Version};
use crate::generated::payments::is_of_bills;
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters, Subject};
use cloudlysis_core::manifest::{App, ProgramName, Trigger};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{Entry, Received};
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_core::{ReadTxn, Table, plan};
use cloudlysis_io_sim::store;
use std::collections::{BTreeMap, BTreeSet};

/// The causes of dead letters that worlds have without any deployment.
const USUAL_CAUSES: [&str; 2] = ["compensation_refused", "not_tried"];

/// How risky the deployments of a world have been so far.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Risk {
    #[default]
    Careful,
    /// The same, and one has changed the amount.
    CarefulAmount,
    Careless,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Deployments {
    risk: Risk,
    /// The open instances that each plan since their start has seen, with the times of their starts.
    checked: BTreeSet<(Vec<u8>, String)>,
    unchecked: BTreeSet<(Vec<u8>, String)>,
    /// By row of an open instance, the id of its last work item at the last plan.
    last_works: BTreeMap<Vec<u8>, Option<CommandId>>,
    /// Whether an operator has asked for a migration.
    pub(super) has_migration_by_hand: bool,
    /// The rows of the instances that have had a dead letter for an unusual cause, or have been stuck.
    pub(super) blocked: BTreeSet<Vec<u8>>,
}

fn open_instances(runner: &dyn ReadTxn) -> impl Iterator<Item = (Vec<u8>, Instance)> {
    let instances = Table::Saga.rows(runner, b"").flatten();
    let instances = instances.filter_map(|(key, row)| Some((key, Instance::decode(&row).ok()?)));
    instances.filter(|(_, instance)| !instance.status.is_final())
}

fn open_runs(runner: &dyn ReadTxn) -> BTreeSet<(Vec<u8>, String)> {
    open_instances(runner).map(|(key, run)| (key, run_of(&run))).collect()
}

fn last_work(instance: &Instance) -> Option<CommandId> {
    instance.works.last().map(|work| work.id.clone())
}

/// Tells the runs of one instance apart.
fn run_of(instance: &Instance) -> String {
    format!("{:?} {:?}", instance.began_with, instance.parent)
}

impl Deployments {
    pub(super) fn on_planned(
        &mut self,
        now_ns: u64,
        (deployment, version): (Deployment, &Version),
        error: Option<&plan::Finding>,
        runner: &dyn ReadTxn,
        findings: &mut Findings,
    ) {
        let own_risk = match deployment.change {
            Some(change) if !change.is_careful() => Risk::Careless,
            _ if version.has_auto_migrate() => Risk::Careless,
            Some(Change::Amount { .. }) => Risk::CarefulAmount,
            Some(_) | None => Risk::Careful,
        };
        let risk = self.risk.max(own_risk);

        let what = deployment.change.map_or_else(|| "rolls back".to_owned(), |change| change.to_string());
        let migrates = if version.has_auto_migrate() { "; with `auto_migrate`" } else { "" };
        let verdict = if error.is_some() { "is refused" } else { "has no error" };
        findings.background.add(now_ns, format!("a plan {verdict}: it {what}{migrates}"));

        match (error, risk) {
            (Some(error), Risk::Careful) => findings.note(Kind::CarefulRefused, error.message.clone()),
            (Some(error), Risk::CarefulAmount) => {
                findings.note(Kind::CarefulAmountRefused, error.message.clone())
            }
            (Some(_), Risk::Careless) => {}
            (None, _) => {
                self.risk = risk;
                self.checked = open_runs(runner);
                self.last_works =
                    open_instances(runner).map(|(key, instance)| (key, last_work(&instance))).collect();
            }
        }
    }

    /// No plan has checked the instances that have started since the last one. It has tried each migration too, but not with
    /// the work that an instance has requested since.
    pub(super) fn on_switched(&mut self, next: &App, runner: &dyn ReadTxn) {
        self.unchecked.extend(open_runs(runner).difference(&self.checked).cloned());

        for (key, instance) in open_instances(runner) {
            let definition = keys::parse_saga(&key).and_then(|(_, saga, _)| next.sagas.get(&saga));
            let is_migrated = definition.is_some_and(|definition| definition.auto_migrate);
            if is_migrated && self.last_works.get(&key) != Some(&last_work(&instance)) {
                self.unchecked.insert((key, run_of(&instance)));
            }
        }
    }

    /// The new store has none of the instances that the plans have checked.
    pub(super) fn on_runner_lost(&mut self) {
        self.checked.clear();
    }

    /// Returns the rows of the instances that have got dead letters.
    pub(super) fn on_changes(
        &mut self,
        turn: &Turn<'_>,
        changes: &[store::Change],
        findings: &mut Findings,
    ) -> Vec<Vec<u8>> {
        let mut instances = Vec::new();
        let added =
            changes.iter().filter(|change| change.table == Table::DeadLetterKey && change.after.is_some());
        for key in added.filter_map(|change| DeadLetterKey::parse(str::from_utf8(&change.key).ok()?)) {
            let Some(Subject::Instance { tenant, saga, correlation }) = key.subject() else { continue };
            let Ok(Some(blocked)) = DeadLetters::find(&turn.rows, &key) else { continue };
            if USUAL_CAUSES.contains(&blocked.cause.kind.as_str()) {
                continue;
            }

            let row = keys::saga(&tenant, &saga, &correlation);
            let detail = format!("{saga} {correlation} has a dead letter: {}", blocked.cause.detail);
            self.on_blocked(row.clone(), detail, &turn.rows, findings);
            instances.push(row);
        }
        instances
    }

    /// Called when an operator can see that the instance in this row does not go on.
    pub(super) fn on_blocked(
        &mut self,
        instance: Vec<u8>,
        detail: String,
        rows: &dyn ReadTxn,
        findings: &mut Findings,
    ) {
        let row = Instance::read(rows, &instance).ok().flatten();
        let run = row.as_ref().map(|row| (instance.clone(), run_of(row)));
        let was_checked =
            run.is_some_and(|run| self.checked.contains(&run) && !self.unchecked.contains(&run));
        // A rebuild can bring back a definition that no instance had at the plan.
        let is_rebuilt = row.is_some_and(|row| row.rebuild.is_some());
        let is_random = keys::parse_saga(&instance).is_some_and(|(_, saga, _)| !is_of_bills(saga.as_str()));

        self.blocked.insert(instance);
        match self.risk {
            _ if self.has_migration_by_hand || is_rebuilt => {}
            Risk::Careful => findings.note(Kind::CarefulBlocks, detail),
            Risk::CarefulAmount => findings.note(Kind::CarefulAmountBlocks, detail),
            Risk::Careless if was_checked && is_random => findings.note(Kind::CleanPlanBlocks, detail),
            Risk::Careless => {}
        }
    }
}

/// Checks INV-DEP-9: no history gets an entry from a program that the active version has marked as unfit.
pub(super) fn check_unfit_programs(turn: &Turn<'_>, changes: &[store::Change]) -> Result<(), Violation> {
    let unfit = &turn.editions.active().deployment.unfit;
    if unfit.is_empty() {
        return Ok(());
    }

    for entry in entries(changes) {
        let (key, entry) = entry?;
        let Received::Message { trigger, .. } = &entry.received else { continue };
        // A commit can write earlier entries again.
        let has_acted = !entry.decided.work.is_empty() || !entry.decided.timers.is_empty();
        let is_new = changes.iter().any(|change| {
            let is_added = change.table == Table::SagaHistory && change.before.is_none();
            is_added
                && change.after.as_deref().and_then(|row| Entry::decode(row).ok()).as_ref() == Some(&entry)
        });
        // A message without a program gets an entry too.
        let has_program = |instance: &Instance| {
            let mut sagas = turn.editions.all().flat_map(|app| app.sagas.values());
            sagas.any(|saga| saga.hash == instance.definition && saga.on_event.contains_key(trigger))
        };
        let instance = Instance::read(&turn.rows, key).ok().flatten();
        let instance = instance.filter(|instance| has_acted && is_new && has_program(instance));

        let program = ProgramName::Reaction(Trigger::clone(trigger));
        if let Some(why) = instance.and_then(|instance| unfit.get(&instance.definition)?.why(&program)) {
            let detail = format!("{} runs `{program}`: {why}", String::from_utf8_lossy(key));
            return Err(Violation::new(invariants::DEP_9, detail));
        }
    }
    Ok(())
}
