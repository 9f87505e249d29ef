//! The plan for the next version. It sees the events and the open work of its own time. Clients go on until the switch.
//!
//! The version gets the guards that `deploy` would store with it. A plan with errors would stop `deploy`. Here it does not, but
//! no error counts as accepted: the runner guards all instances as if they had begun after the plan.

use super::observe::Key;
use super::outages::OutageEvent;
use super::{CheckResult, Event, World};
use crate::cluster::NodeId;
use crate::simulation::Simulation;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, Deployment};
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::plan::{Finding, History, Plan, Planner, Section, Severity, StoredEvent};
use cloudlysis_core::saga::Instance;
use cloudlysis_core::saga::queries::open_work::{OpenDefinition, OpenWork};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a plan says, from the mildest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::simulation) enum Verdict {
    Clean,
    /// Only `deploy --strict` would stop.
    Warns,
    Stops,
}

impl Verdict {
    fn of(plan: &Plan) -> Self {
        match plan.findings.iter().map(|finding| finding.severity).max() {
            None | Some(Severity::Note) => Self::Clean,
            Some(Severity::Warning) => Self::Warns,
            Some(Severity::Error) => Self::Stops,
        }
    }
}

/// A version between its plan and its switch.
#[derive(Clone, Debug)]
pub(super) struct Planned {
    /// The application with its guards.
    pub(super) app: Arc<App>,
    pub(super) verdict: Verdict,
    /// The time of the plan, since the beginning.
    pub(super) at_ms: u64,
    /// The instances with a replaced definition that the plan has seen.
    pub(super) instances: BTreeSet<Key>,
}

impl World<'_> {
    /// Queues the plan for the next version, if there is one. It comes after `pause_ms` at the earliest.
    pub(super) fn schedule_plan(&mut self, pause_ms: u64) {
        let Some((_, switch)) = self.next_switch() else { return };
        let at_ms = switch.at_ms.saturating_sub(switch.gap_ms);
        self.after(at_ms.saturating_sub(self.elapsed_ms()).max(pause_ms), Event::Plan);
    }

    pub(super) fn on_plan(&mut self) -> CheckResult {
        let Some((next, switch)) = self.next_switch() else { return Ok(()) };
        if let Some(wait_ms) = self.wait_for_plan_ms(next) {
            self.after(wait_ms + 1, Event::Plan);
            return Ok(());
        }

        let store = &self.cluster.runner.store;
        let work = OpenWork::read(&store.committed(), Some(&next.app), self.cluster.now())?;
        let plan = self.plan(&next.app, &work)?;
        let verdict = Verdict::of(&plan);
        self.verdicts.push(verdict);
        self.tell_of_plan(next, &plan);
        if let Some(error) = plan.with_severity(Severity::Error).next() {
            self.totals.failed_plans.insert(self.plan_text(next), (1, error.message.clone()));
        }

        let deployment = deployment(&plan, [&self.cluster.app, &next.app], work);
        let planned = Box::new(Planned {
            app: Arc::new(App::clone(&next.app).deployed(deployment)),
            verdict,
            at_ms: self.elapsed_ms(),
            instances: self.replaced_instances(&next.app),
        });
        match switch.at_ms.saturating_sub(self.elapsed_ms()) {
            0 => self.on_switch(planned)?,
            gap_ms => self.after(gap_ms, Event::Switch(planned)),
        }
        Ok(())
    }

    /// The time until a plan is possible; `None` if it is now.
    ///
    /// It reads the events in the broker, and asks the runner for its work. A rollback may meet a runner that is still switching.
    fn wait_for_plan_ms(&self, next: &Simulation) -> Option<u64> {
        if !self.cluster.broker.is_up() {
            return Some(self.broker_away_ms());
        }
        if self.cluster.runner.is_up() || next.is_rollback {
            return None;
        }
        self.ms_until(|event| matches!(event, Event::Outage(OutageEvent::NodeRecovers(NodeId::Runner))))
    }

    fn plan(&self, next: &App, work: &OpenWork) -> CheckResult<Plan> {
        let mut forms = Shapes::default();
        let mut histories = BTreeMap::<Key, Vec<StoredEvent>>::new();
        for (seq, message) in self.events_from(1)? {
            forms.add(seq, &message);
            let key = (message.tenant.clone(), message.aggregate.clone(), message.id.clone());
            histories.entry(key).or_default().push(StoredEvent { seq, message });
        }

        let mut planner = Planner::new(&self.cluster.app, next, &forms).with_faults(self.first.injected);
        for messages in histories.into_values() {
            messages.iter().for_each(|message| planner.check_example(message));
            if !messages.iter().any(|stored| stored.message.is_erasure()) {
                planner.check_history(&History { messages, is_whole: true });
            }
        }
        Ok(planner.finish(work))
    }

    /// The open instances whose definition the next application does not have.
    pub(super) fn replaced_instances(&self, next: &App) -> BTreeSet<Key> {
        let is_replaced = |instance: &Instance| {
            !instance.status.is_final() && next.sagas.values().all(|saga| saga.hash != instance.definition)
        };
        let replaced = self.observed.instances.iter().filter(|(_, instance)| is_replaced(instance));
        replaced.map(|(key, _)| key.clone()).collect_tree()
    }

    fn plan_text(&self, next: &Simulation) -> String {
        if next.is_rollback {
            format!("the rollback of {}", self.simulation.version_text())
        } else {
            next.version_text()
        }
    }

    fn tell_of_plan(&mut self, next: &Simulation, plan: &Plan) {
        if self.story.is_none() {
            return;
        }

        let what = self.plan_text(next);
        let result = match Verdict::of(plan) {
            Verdict::Clean => "is clean",
            Verdict::Warns => "has warnings, but no errors",
            Verdict::Stops => "has errors",
        };
        self.tell(None, || format!("PLAN: the plan for {what} {result}"));

        for text in plan.findings.iter().filter_map(finding_text) {
            self.tell(None, || format!("  `plan` {text}"));
        }
    }
}

/// `None` for a note that says nothing about a risk.
fn finding_text(Finding { severity, section, message, .. }: &Finding) -> Option<String> {
    if *severity == Severity::Error {
        Some(format!("would have stopped it: {message}"))
    } else if *section == Section::Unchecked {
        Some(format!("could not check {message}"))
    } else if *section == Section::Clients {
        Some(format!("warns that {message}"))
    } else {
        (*severity == Severity::Warning).then(|| format!("warns: {message}"))
    }
}

/// What is stored with the next version. `work` is what its plan has seen.
fn deployment(plan: &Plan, [active, next]: [&App; 2], work: OpenWork) -> Deployment {
    let stored = match Verdict::of(plan) {
        Verdict::Clean | Verdict::Warns => plan.deployment(active, next, next.version()),
        Verdict::Stops => {
            let uncounted = Planner::new(active, next, &Shapes::default()).finish(&without_instances(work));
            uncounted.deployment(active, next, next.version())
        }
    };

    // Nobody accepts an error, and nobody claims unique values.
    Deployment { accepted_fields: BTreeMap::new(), unclaimed: BTreeMap::new(), ..stored }
}

/// Only the definitions of the open work.
fn without_instances(work: OpenWork) -> OpenWork {
    let emptied = |(hash, OpenDefinition { canonical, types, .. })| {
        (hash, OpenDefinition { canonical, types, ..OpenDefinition::default() })
    };
    OpenWork { definitions: work.definitions.into_iter().map(emptied).collect_tree(), ..OpenWork::default() }
}
