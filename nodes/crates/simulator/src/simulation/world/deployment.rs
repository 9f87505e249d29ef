//! The switch to another version in the middle of a world: a deployment or a rollback.
//!
//! It happens whatever its plan says, so that a story shows the harm.
//!
//! Not simulated: the claims of new unique values for stored aggregates, and the time in which an earlier version of a view responds.

use super::calls::Call;
use super::observe::Key;
use super::outages::OutageEvent;
use super::plan::{Planned, Verdict};
use super::{CheckResult, Event, World};
use crate::cluster::NodeId;
use crate::named::Named as _;
use crate::simulation::Simulation;
use crate::simulation::scenario::Switch;
use crate::simulation::story::{Violation, duration_text};
use cloudlysis_core::manifest::{App, EffectDef, SagaDef};
use cloudlysis_core::saga::queries::result::{self, Progress};
use cloudlysis_core::wire::id::Name;

impl<'s> World<'s> {
    /// The version that follows the active one, and the switch to it.
    pub(super) fn next_switch(&self) -> Option<(&'s Simulation, Switch)> {
        let next = self.simulation.next.as_deref().filter(|_| !self.has_lost_messages())?;
        let position = self.simulation.app.version() as usize - 1;
        Some((next, *self.scenario.switches.get(position)?))
    }

    pub(super) fn on_switch(&mut self, planned: Box<Planned>) -> CheckResult {
        let Some((next, switch)) = self.next_switch() else { return Ok(()) };
        // A deployment is stored in the broker.
        if !self.cluster.broker.is_up() {
            self.after(self.broker_away_ms() + 1, Event::Switch(planned));
            return Ok(());
        }
        self.tell_of_switch(next, &planned);
        self.check_results(&planned.app)?;

        self.simulation = next;
        let has_new_views = self.cluster.deploy(&planned.app, &next.tenants);
        self.abandon_open_commands();
        self.outages.views_were_hit = true;
        for (node, late_ms) in NodeId::ALL.iter().zip(switch.late_ms) {
            self.after(late_ms, Event::Outage(OutageEvent::NodeRecovers(*node)));
        }
        if let Some(following) = &next.next {
            self.schedule_plan(switch.pause_ms_before(following));
        }

        self.data.prepare_for(next, has_new_views);
        if has_new_views {
            self.observed.replaced_views.clear();
        }
        self.fold_again()
    }

    /// The time until a switch that is overdue, or until its plan. Clients wait too, because some are those of the new version.
    pub(super) fn postponed_switch_ms(&self) -> Option<u64> {
        self.next_switch().filter(|(_, switch)| switch.at_ms <= self.elapsed_ms())?;
        self.ms_until(|event| matches!(event, Event::Plan | Event::Switch(_)))
    }

    fn tell_of_switch(&mut self, next: &Simulation, planned: &Planned) {
        if self.story.is_none() {
            return;
        }

        let what = if next.is_rollback {
            format!("{} is rolled back", self.simulation.version_text())
        } else {
            format!("{} is deployed", next.version_text())
        };
        let when = match self.elapsed_ms() - planned.at_ms {
            0 => String::new(),
            gap_ms => format!(", {} after the plan", duration_text(gap_ms)),
        };
        self.tell(None, || format!("DEPLOYMENT: {what}{when}"));

        for (tenant, saga, id) in self.replaced_instances(&planned.app).difference(&planned.instances) {
            self.tell(Some(tenant), || match planned.verdict {
                Verdict::Clean => format!("  the plan was clean, but saga {saga}/{id} began after it"),
                Verdict::Warns | Verdict::Stops => format!("  saga {saga}/{id} began after the plan"),
            });
        }
    }

    /// INV-DEP-6: the event that has started a finished instance leads to the same result with the next version.
    fn check_results(&self, next: &App) -> CheckResult {
        let txn = &self.cluster.runner.store.committed();
        let active = &self.cluster.app;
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

    /// The active version, then the earlier ones from the latest, whose work may still be open, and then the later ones.
    fn versions(&self) -> impl Iterator<Item = &'s Simulation> + use<'s> {
        let (first, active) = (self.first, self.simulation);
        let numbered = move |number| first.versions().find(|version| version.app.version() == number);
        let earlier = (1..active.app.version()).rev().filter_map(numbered);
        [active].into_iter().chain(earlier).chain(active.versions().skip(1))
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
