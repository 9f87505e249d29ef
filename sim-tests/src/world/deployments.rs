//! Deployments in a generated world, as `deploy` and `rollback` make them.
//!
//! ```text
//! plan ─┬─► work goes on ─► all nodes switch ─► new unique values are claimed
//!       └─► it has an error: nothing is deployed
//! ```
//!
//! No real node handles a message of a later version before its own switch. So here all processes end at once, as after the deadline
//! of a drain, and each starts again at its own time.

use super::event::Event;
use super::operators::reason;
use super::{MS, World, runner};
use crate::app::{Deployed, load_generated};
use crate::deployment::Deployment;
use crate::generated::changes::Version;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::Application;
use cloudlysis_core::Halt;
use cloudlysis_core::manifest::App;
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::plan::{History, Plan, Planner, RebuildGuards, Severity, StoredEvent};
use cloudlysis_core::saga::queries::InstanceFilter;
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_core::saga::{Verb, keys};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_sim::store::Change;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The time until a plan or a switch that had to wait is tried again.
const RETRY_NS: u64 = 100 * MS;

#[derive(Clone, Debug, Default)]
pub(super) struct Deployments {
    /// Those that have not switched. The first one is next.
    remaining: VecDeque<Deployment>,
    /// The version of the first one, after its plan.
    planned: Option<Deployed>,
}

impl Deployments {
    pub(super) fn are_over(&self) -> bool {
        self.remaining.is_empty()
    }
}

impl World {
    pub(super) fn begin_deployments(&mut self) {
        self.deployments.remaining = self.plan.deployments.iter().copied().collect();
        self.schedule_deployment();
    }

    fn schedule_deployment(&mut self) {
        if let Some(next) = self.deployments.remaining.front() {
            self.at((next.at_ms * MS).max(self.now_ns), Event::DeploymentPlanned);
        }
    }

    pub(super) fn end_deployment(&mut self) {
        self.deployments.remaining.pop_front();
        self.schedule_deployment();
    }

    pub(super) fn on_deployment_planned(&mut self) -> Result<(), Violation> {
        let Some(deployment) = self.deployments.remaining.front().copied() else { return Ok(()) };
        let are_runners_up = self.nodes.runners().all(|runner| runner.is_up());
        if !self.broker.is_up() || !are_runners_up || self.nodes.runner.config.sagas.is_empty() {
            self.after(RETRY_NS, Event::DeploymentPlanned);
            return Ok(());
        }

        let Some((version, next)) = self.version_of(deployment) else {
            self.end_deployment();
            return Ok(());
        };
        let plan = self.plan_for(&next).map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?;
        let error = plan.with_severity(Severity::Error).next();
        self.oracles.on_planned(
            self.now_ns,
            (deployment, &version),
            error,
            &self.nodes.runner.store.committed(),
        );
        if error.is_some() {
            self.end_deployment();
            return Ok(());
        }

        let active = self.editions.active();
        let app = next.clone().deployed(plan.deployment(active, &next, active.version() + 1));
        let is_rollback = deployment.change.is_none();
        self.deployments.planned =
            Some(Deployed { app: Arc::new(app), version: Arc::new(version), is_rollback });
        self.after(deployment.gap_ms * MS, Event::Switched { deployment: deployment.number });
        Ok(())
    }

    /// The version that a deployment brings. `None` if it is invalid or changes nothing, or if there is nothing to roll back.
    fn version_of(&self, deployment: Deployment) -> Option<(Version, App)> {
        let (active, earlier) = self.editions.deployed.split_last()?;
        let version = match deployment.change {
            Some(change) => active.version.changed(change, deployment.number),
            None => Version::clone(&earlier.last()?.version),
        };

        let app = match load_generated(&version) {
            Ok(app) => app,
            Err(errors) => {
                assert!(version.may_be_invalid(), "{errors}");
                return None;
            }
        };
        (app.fingerprint != active.app.fingerprint).then_some((version, app))
    }

    /// The plan checks all stored events, where a real one checks samples.
    fn plan_for(&self, next: &App) -> Result<Plan, Halt> {
        let mut shapes = Shapes::default();
        let mut histories = BTreeMap::<_, Vec<StoredEvent>>::new();
        for stored in self.broker.log(PlatformStream::AggregateEvents.name(), 1)? {
            if let Ok(message) = EventMessage::decode_without_context(&stored.subject, &stored.payload) {
                shapes.add(stored.seq, &message);
                histories.entry(stored.subject).or_default().push(StoredEvent { seq: stored.seq, message });
            }
        }

        let mut planner = Planner::new(self.editions.active(), next, &shapes).with_faults(self.plan.injected);
        for messages in histories.into_values() {
            messages.iter().for_each(|message| planner.check_example(message));
            if !messages.iter().any(|stored| stored.message.is_erasure()) {
                planner.check_history(&History { messages, is_whole: true });
            }
        }

        let mut work = OpenWork::default();
        for id in self.nodes.runner_ids() {
            work.add(OpenWork::read(&self.rows_of(id), Some(next), self.hosts[id].clock.now(self.now_ns))?);
        }
        Ok(planner.finish(&work))
    }

    /// Called after each commit. Some deployments switch at the moment when work enters a table.
    pub(super) fn switch_after(&mut self, id: NodeId, changes: &[Change]) {
        let Some(next) = self.deployments.remaining.front() else { return };
        let is_awaited = |change: &Change| Some(change.table) == next.switches_at && change.before.is_none();
        if id == NodeId::Runner && self.deployments.planned.is_some() && changes.iter().any(is_awaited) {
            self.after(0, Event::Switched { deployment: next.number });
        }
    }

    pub(super) fn on_switched(&mut self, deployment: usize) -> Result<(), Violation> {
        let is_next = self.deployments.remaining.front().is_some_and(|next| next.number == deployment);
        if !is_next || self.deployments.planned.is_none() {
            return Ok(());
        }
        // A version is stored in the broker.
        if !self.broker.is_up() {
            self.after(RETRY_NS, Event::Switched { deployment });
            return Ok(());
        }

        let next = self.deployments.planned.take().expect("a switch follows its plan");
        for node in &mut self.nodes.aggregates {
            node.config.definitions.clone_from(&next.app.aggregates);
        }
        self.nodes.projection.config.definitions.clone_from(&next.app.projections);
        self.editions.deployed.push(next);
        let app = self.application_of_runners();
        let now = self.hosts[NodeId::Runner].clock.now(self.now_ns).wall;
        for id in Vec::from_iter(self.nodes.runner_ids()) {
            runner::set_application(&mut self.nodes.runner_of_mut(id).config, &app, Some(now));
        }

        self.oracles.on_switched(self.now_ns, &self.editions, &self.nodes.runner.store.committed());
        for id in self.node_ids() {
            if self.is_up(id) {
                self.kill_between_turns(id)?;
            }
        }

        if self.editions.active().deployment.unclaimed.is_empty() {
            self.end_deployment();
        } else {
            self.begin_claims();
        }
        Ok(())
    }

    /// The active version. If a store gets lost, it always has the guards of a rebuild, which must not disturb other instances.
    fn application_of_runners(&self) -> App {
        let active = self.editions.active();
        if self.plan.loss.is_none() {
            return App::clone(active);
        }

        let versions = Vec::from_iter(self.editions.deployed.iter().map(|deployed| &*deployed.app));
        let mut guards = RebuildGuards::default();
        guards.add(&versions);
        active.with_unfit_since(guards.unfit_since)
    }

    /// Called when nothing else is left to do. An operator kills the instances that a deployment has blocked, or that wait for an
    /// event which has passed. The oracles decide whether anything had shown that.
    pub(super) fn end_abandoned_instances(&mut self) -> Result<(), Violation> {
        if self.plan.application != Application::Generated {
            return Ok(());
        }
        for listed in self.list_instances(InstanceFilter { open: true, ..InstanceFilter::default() })? {
            let key = keys::saga(&listed.tenant_id, &listed.saga, &listed.correlation);
            if self.oracles.must_be_killed(
                self.now_ns,
                &key,
                listed.cause,
                &self.nodes.runner.store.committed(),
            ) {
                self.oracles.operations.cancelled.insert(key.clone());
                self.send_verb(key, Verb::Kill { reason: reason() });
            }
        }
        Ok(())
    }
}
