//! A deployment in the middle of a world, and its rollback.
//!
//! It happens whatever its plan says, so that a story shows the harm. The story also has the errors of that plan.
//!
//! Not simulated: the claims of new unique values for stored aggregates, and the time in which an earlier version of a view responds.

use super::calls::Call;
use super::observe::Key;
use super::outages::OutageEvent;
use super::{CheckResult, Event, World};
use crate::cluster::NodeId;
use crate::named::Named as _;
use crate::simulation::Simulation;
use crate::simulation::scenario::Switch;
use crate::simulation::story::Violation;
use cloudlysis_core::manifest::{App, EffectDef, SagaDef};
use cloudlysis_core::plan::forms::Forms;
use cloudlysis_core::plan::{History, Plan, Planner, Section, Severity, StoredEvent};
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_core::saga::queries::result::{self, Progress};
use cloudlysis_core::wire::id::Name;
use std::collections::BTreeMap;

impl<'s> World<'s> {
    pub(super) fn schedule_switches(&mut self) {
        for switch in self.scenario.switches.clone() {
            self.after(switch.at_ms, Event::Switch(switch));
        }
    }

    pub(super) fn on_switch(&mut self, switch: Switch) -> CheckResult {
        let Some(next) = self.simulation.next.as_deref().filter(|_| !self.has_lost_messages()) else {
            return Ok(());
        };
        // A deployment is stored in the broker, and so are the events that its plan reads.
        if !self.cluster.broker.is_up() {
            self.after(self.broker_away_ms() + 1, Event::Switch(switch));
            return Ok(());
        }
        self.tell_of_switch(next)?;
        self.check_results(&next.app)?;

        self.simulation = next;
        let has_new_views = self.cluster.deploy(&next.app, &next.tenants);
        self.abandon_open_commands();
        self.outages.views_were_hit = true;
        for (node, late_ms) in NodeId::ALL.iter().zip(switch.late_ms) {
            self.after(late_ms, Event::Outage(OutageEvent::NodeRecovers(*node)));
        }

        self.data.prepare_for(next, has_new_views);
        self.fold_again()
    }

    /// The time until a switch that has waited for the broker. Clients wait too, because some are those of the new version.
    pub(super) fn postponed_switch_ms(&self) -> Option<u64> {
        self.simulation.next.as_ref()?;
        let now_ms = self.now_ms();
        let began_ms = self.began_ms?;
        let is_overdue =
            |event: &Event| matches!(event, Event::Switch(switch) if began_ms + switch.at_ms <= now_ms);
        self.queue
            .iter()
            .find(|(_, event)| is_overdue(event))
            .map(|((at_ms, _), _)| at_ms.saturating_sub(now_ms))
    }

    fn tell_of_switch(&mut self, next: &Simulation) -> CheckResult {
        if self.story.is_none() {
            return Ok(());
        }

        let what = if next.app.version() == 2 { "the new version is deployed" } else { "it is rolled back" };
        self.tell(None, || format!("DEPLOYMENT: {what}"));
        for finding in self.plan(&next.app)?.findings {
            if finding.severity == Severity::Error {
                self.tell(None, || format!("  `plan` would have stopped it: {}", finding.message));
            } else if finding.section == Section::Unchecked {
                self.tell(None, || format!("  `plan` could not check {}", finding.message));
            } else if finding.section == Section::Clients {
                self.tell(None, || format!("  `plan` warns that {}", finding.message));
            }
        }
        Ok(())
    }

    /// INV-DEP-6: the event that has started a finished instance leads to the same result with the next version.
    fn check_results(&self, next: &App) -> CheckResult {
        let txn = &self.cluster.runner.store.committed();
        let active = &self.simulation.app;
        let events = self.events_from(1)?;

        for (name, before) in &active.sagas {
            let Some(after) = next.sagas.get(name).filter(|after| after.hash != before.hash) else {
                continue;
            };
            for (seq, message) in &events {
                let (id, known) = result::of_command(txn, before, &active.natives, message, *seq)?;
                if !matches!(known, Progress::Started { .. }) || !known.is_final() {
                    continue;
                }

                let (_, found) = result::of_command(txn, after, &next.natives, message, *seq)?;
                if found != known && found != Progress::Pending {
                    let detail = format!("{name}/{id:?} was {known:?}, and is {found:?}");
                    return Err(Violation::of_platform("a deployment changes a result", detail));
                }
            }
        }
        Ok(())
    }

    fn plan(&self, next: &App) -> CheckResult<Plan> {
        let mut forms = Forms::default();
        let mut histories = BTreeMap::<Key, Vec<StoredEvent>>::new();
        for (seq, message) in self.events_from(1)? {
            forms.add(seq, &message);
            let key = (message.tenant.clone(), message.aggregate.clone(), message.id.clone());
            histories.entry(key).or_default().push(StoredEvent { seq, message });
        }

        let mut planner = Planner::new(&self.simulation.app, next, &forms).with_faults(self.first.injected);
        for messages in histories.into_values() {
            messages.iter().for_each(|message| planner.check_example(message));
            if !messages.iter().any(|stored| stored.message.is_erasure()) {
                planner.check_history(&History { messages, is_whole: true });
            }
        }

        let work = OpenWork::read(&self.cluster.runner.store.committed(), Some(next), self.cluster.now())?;
        Ok(planner.finish(&work))
    }

    /// The active version, and then the others, whose work may still be open.
    fn versions(&self) -> impl Iterator<Item = &'s Simulation> + use<'s> {
        [self.simulation].into_iter().chain(self.first.versions())
    }

    fn apps(&self) -> impl Iterator<Item = &'s App> + use<'s> {
        self.versions().map(|version| &*version.app)
    }

    /// A service responds to a call as in the version whose definition that has.
    pub(super) fn version_of(&self, call: &Call) -> &'s Simulation {
        let all = || self.versions().filter(|version| version.app.effects.contains_key(&call.effect));
        let is_own =
            |version: &&Simulation| call.definition.as_ref() == Some(&version.app.effects[&call.effect].hash);
        all().find(is_own).or_else(|| all().next()).expect("one version has the effect")
    }

    pub(super) fn effect(&self, name: &Name) -> &'s EffectDef {
        self.apps().find_map(|app| app.effects.get(name)).expect("one version has the effect")
    }

    /// The definition that an instance has, or else the latest one of its saga.
    pub(super) fn definition_of(&self, key @ (_, saga, _): &Key) -> &'s SagaDef {
        let hash = self.observed.instances.get(key).map(|instance| &instance.definition);
        let all = || self.apps().filter_map(|app| app.sagas.get(saga));
        all().find(|def| Some(&def.hash) == hash).or_else(|| all().next()).expect("one version has the saga")
    }

    /// Whether all versions give the aggregates of this type the same unique values.
    pub(super) fn keeps_unique_values(&self, aggregate: &Name) -> bool {
        let unique = |app: &'s App| app.aggregates.get(aggregate).map(|def| &def.unique);
        self.apps().all(|app| unique(app) == unique(&self.simulation.app))
    }
}
