//! After a disaster: checks how the nodes reacted, follows the runbook (docs/special/lost-data.md), and checks that the world works
//! again.

use super::clients::Step;
use super::disaster::{DisasterState, Stage};
use super::event::Event;
use super::{MS, World};
use crate::disaster::Disaster;
use crate::fault_kinds::Faults;
use crate::node_id::NodeId;
use crate::oracles::{CurrentLogs, Violation};
use crate::workload::{GoodsIn, OrderPlan, SKUS};
use cloudlysis_core::Table;
use cloudlysis_core::aggregate::{Aggregate, Input, Reply, RequestId};
use cloudlysis_core::consumer::ConsumerStatus;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::Source;
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::id::{CommandId, EntityId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_sim::store::{Committed, SimStore};
use std::collections::BTreeMap;

/// How often it is checked whether everything has finished.
const CHECK_NS: u64 = 500 * MS;
/// The time after the runbook within which all new work must finish.
const LIVENESS_NS: u64 = 1_800_000 * MS;
/// Number of orders after the runbook.
const NEW_ORDERS: u64 = 4;

/// The reaction of a node to a disaster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reaction {
    /// It waits, reports the reason, and is not ready.
    Detected,
    /// It stopped and reported the reason.
    Halted,
    /// It stored the messages that it could not apply as dead letters.
    Quarantined,
    /// Its state matches the logs.
    NotAffected,
}

impl Reaction {
    pub const ALL: [Self; 4] = [Self::Detected, Self::Halted, Self::Quarantined, Self::NotAffected];
}

/// The reactions of all nodes to a disaster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Aftermath {
    pub disaster: Disaster,
    pub stream: PlatformStream,
    pub reactions: BTreeMap<NodeId, Reaction>,
}

impl World {
    /// Ends all faults. Nodes that are down start again by themselves.
    pub(super) fn end_faults(&mut self) {
        self.faults = Faults::default();
        self.network.heal();
        self.full = None;
        self.outdated = None;
        self.correct_clocks();
    }

    /// Records that a machine stopped for good.
    pub(super) fn stay_halted(&mut self, id: NodeId, reason: String) {
        self.note(|| format!("{id} stopped: {reason}"));
        self.halted.insert(id, reason);
    }

    pub(super) fn rows_of(&self, id: NodeId) -> Committed<'_> {
        match id {
            NodeId::Aggregate(number) => self.nodes.aggregates[usize::from(number)].store.committed(),
            NodeId::Projection => self.nodes.projection.store.committed(),
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                self.nodes.runner_of(id).store.committed()
            }
        }
    }

    /// A difference between the state of a node and the logs.
    fn difference_of(&self, id: NodeId, logs: &CurrentLogs) -> Option<String> {
        let rows = self.rows_of(id);
        match id {
            NodeId::Aggregate(_) => logs.difference_of_aggregate(&rows),
            NodeId::Projection => logs
                .difference_of_projection(rows, &self.broker, self.now_ns)
                .map(|violation| violation.detail),
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                logs.difference_of_runner(&rows, &self.oracles.acknowledged, &self.clients.orders)
            }
        }
    }

    /// How a node has reacted to the disaster. It is a violation if it is ready and its state differs without a sign.
    fn reaction_of(&self, id: NodeId, logs: &CurrentLogs) -> Result<Reaction, Violation> {
        if self.halted.contains_key(&id) {
            return Ok(Reaction::Halted);
        }
        if !self.is_up(id) || !self.is_ready(id) {
            return Ok(Reaction::Detected);
        }
        let Some(contradiction) = self.difference_of(id, logs) else { return Ok(Reaction::NotAffected) };

        if self.rows_of(id).table(Table::DeadLetterKey).next().is_some() {
            return Ok(Reaction::Quarantined);
        }
        let invariant = match id {
            NodeId::Aggregate(_) => invariants::AGG_8,
            NodeId::Projection => invariants::CONSUMER_6,
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => invariants::DIV_1,
        };
        Err(Violation::new(invariant, format!("{id} says it is ready, but {contradiction}")))
    }

    pub(super) fn is_ready(&self, id: NodeId) -> bool {
        match id {
            NodeId::Aggregate(number) => {
                let aggregate = self.nodes.aggregates[usize::from(number)].running();
                aggregate.is_some_and(|aggregate| aggregate.not_ready().is_none())
            }
            NodeId::Projection => {
                self.nodes.projection.running().is_some_and(|projection| projection.not_ready().is_empty())
            }
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                self.nodes.runner_of(id).running().is_some_and(|runner| runner.not_ready().is_empty())
            }
        }
    }

    /// Checks INV-DIV-1. Then the operators follow the runbook, and the clients send new orders.
    pub(super) fn on_reactions_checked(&mut self) -> Result<(), Violation> {
        let Some(DisasterState { disaster, stream, .. }) = self.disaster_state else { return Ok(()) };

        let logs = CurrentLogs::read(&self.broker);
        let mut reactions = BTreeMap::new();
        for id in self.node_ids() {
            reactions.insert(id, self.reaction_of(id, &logs)?);
        }
        self.note(|| format!("{reactions:?}"));
        self.aftermath = Some(Aftermath { disaster, stream, reactions });
        self.disaster_state = Some(DisasterState { disaster, stream, stage: Stage::Repaired });

        self.follow_the_runbook()?;
        self.start_new_work();
        self.faults_ended_at = Some(self.now_ns);
        self.after(CHECK_NS, Event::EndChecked);
        Ok(())
    }

    /// Creates missing streams, and starts the halted nodes again. Aggregates and views are built again from the logs; the
    /// runner keeps its store, which no log can replace.
    fn follow_the_runbook(&mut self) -> Result<(), Violation> {
        for stream in PlatformStream::ALL {
            if self.broker.engine().is_some_and(|engine| engine.stream(stream.name()).is_none()) {
                self.make_stream(stream, "restored")?;
            }
        }

        // A node whose views cannot be built does not halt, but the runbook applies to it too.
        if self.lacks_first_events() {
            self.kill(NodeId::Projection)?;
            self.reset_projection();
        }

        for id in std::mem::take(&mut self.halted).into_keys() {
            match id {
                NodeId::Aggregate(number) => {
                    self.nodes.aggregates[usize::from(number)].store = SimStore::default();
                }
                NodeId::Projection => self.reset_projection(),
                NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                    self.nodes.runner_of_mut(id).config.adopt = true;
                }
            }
            self.note(|| format!("{id} is started again, as the runbook says"));
            self.after(MS, Event::NodeStarted(id));
        }
        Ok(())
    }

    /// Whether the projection node runs, and is not ready because the first events of the stream are lost.
    fn lacks_first_events(&self) -> bool {
        let Some(projection) = self.nodes.projection.running() else { return false };
        projection.not_ready().iter().any(|reason| reason.contains("it cannot be built"))
    }

    /// The next start of the projection node has an empty store, and `--adopt`.
    fn reset_projection(&mut self) {
        self.nodes.projection.store = SimStore::default();
        self.nodes.projection.config.adopt = true;
    }

    /// If an aggregate cannot be read and its events cannot be restored, operators accept the gap.
    pub(super) fn accept_gap(&mut self, id: NodeId, command: &Command, reply: &Reply) {
        let is_repaired = self.disaster_state.is_some_and(|disaster| disaster.stage == Stage::Repaired);
        let Reply::Unreadable { detail } = reply else { return };
        if !is_repaired {
            return;
        }

        // Only a gap can be accepted. Any other damage needs a backup of the stream.
        if !detail.contains("events are missing")
            && let Some(disaster_state) = &mut self.disaster_state
        {
            disaster_state.stage = Stage::Irreparable;
            return;
        }

        let request = RequestId(self.next_request);
        self.next_request += 1;
        let command_id = CommandId::derive(&["gap", &request.0.to_string()]);
        let command = Command { command_id, ..command.clone() };
        let reason = Reason::parse("the runbook").expect("a reason");
        self.push::<Aggregate>(id, Input::GapAccepted { request, command, reason });
    }

    /// Adds new stock and new orders, which do not depend on anything from before the disaster.
    fn start_new_work(&mut self) {
        let mut tenants: Vec<_> = self.clients.orders.iter().map(|order| order.tenant.clone()).collect();
        tenants.sort();
        tenants.dedup();

        for tenant in &tenants {
            for sku in [SKUS[0], SKUS[1]] {
                self.clients.goods.push(GoodsIn { tenant: tenant.clone(), sku, qty: 9 });
                self.step_later(MS, Step::Add { delivery: self.clients.goods.len() - 1 });
            }
        }

        for number in 0..NEW_ORDERS {
            let at = usize::try_from(number).unwrap_or_default();
            let order = OrderPlan {
                tenant: tenants[at % tenants.len()].clone(),
                id: EntityId::parse(&format!("after.{number}")).expect("an id"),
                sku: SKUS[at % 2],
                qty: 1,
                cents: 50_000 + number,
                card: "valid",
                victim: false,
                cancelled_after_ms: None,
                repeated_after_ms: None,
            };
            self.clients.orders.push(order);
            let order = self.clients.orders.len() - 1;
            self.step_later(5_000 * MS, Step::Place { order });
        }
    }

    /// Ends the run if all new work has finished. Then the state of all nodes must match the logs.
    pub(super) fn on_end_checked_after_disaster(&mut self) -> Result<(), Violation> {
        if self.disaster_state.is_some_and(|disaster| disaster.stage == Stage::Irreparable) {
            self.ended = true;
            return Ok(());
        }

        let faults_ended_at = self.faults_ended_at.unwrap_or(self.now_ns);
        let logs = CurrentLogs::read(&self.broker);
        if let Some(what) = self.unfinished_after_disaster(&logs) {
            if self.now_ns > faults_ended_at + LIVENESS_NS {
                let detail = format!("{} s after the runbook: {what}", LIVENESS_NS / MS / 1_000);
                return Err(Violation::new(invariants::LIVE_1, detail));
            }
            self.after(CHECK_NS, Event::EndChecked);
            return Ok(());
        }

        self.ended = true;
        for id in self.node_ids() {
            // The runner has done its earlier work, whatever the logs contain now. What it still waits for was checked
            // above.
            if id != NodeId::Runner
                && let Some(what) = self.difference_of(id, &logs)
            {
                return Err(Violation::new(invariants::DIV_1, format!("after the runbook, {id}: {what}")));
            }
        }
        Ok(())
    }

    /// Something that has not finished since the runbook, if there is anything.
    fn unfinished_after_disaster(&self, logs: &CurrentLogs) -> Option<String> {
        if let Some(what) = self.clients.unfinished() {
            return Some(what);
        }
        for id in self.node_ids() {
            if !self.is_up(id) || !self.is_ready(id) {
                return Some(format!("{id} is not ready: {:?}", self.halted.get(&id)));
            }
        }

        let runner = self.nodes.runner.running()?;
        let depth = runner.outbox().depth();
        let open = runner.effects().open();
        if depth > 0 || open > 0 {
            return Some(format!("{depth} entries wait in the outbox, {open} effects are open"));
        }

        for (source, consumer) in runner.consumers() {
            let kind = if *source == Source::Events { "order" } else { "" };
            let last = logs.last_seq(source.stream(), kind);
            if consumer.status() != ConsumerStatus::Bound || consumer.checkpoint().seq < last {
                return Some(format!("runner {source:?} is at {} of {last}", consumer.checkpoint().seq));
            }
        }

        let projection = self.nodes.projection.running()?;
        if projection.dead_letters().deadline().is_some() {
            return Some("a view goes on behind missing events".to_owned());
        }
        for (view, consumer) in projection.consumers() {
            let last_of = |kind: &Name| logs.last_seq(PlatformStream::AggregateEvents, kind.as_str());
            let last = self.editions.sources_of(view).map(last_of).max().unwrap_or(0);
            if consumer.checkpoint().seq < last {
                return Some(format!("view {view} is at {} of {last}", consumer.checkpoint().seq));
            }
        }

        let new = self.clients.orders.iter().filter(|order| order.id.as_str().starts_with("after."));
        for order in new {
            let status = logs.status_of(order);
            if !matches!(status.as_deref(), Some("shipped" | "cancelled")) {
                return Some(format!("order {:?} is {status:?}", order.id));
            }
        }
        logs.stuck_saga(&self.rows_of(NodeId::Runner))
    }

    /// The reactions of the nodes to the disaster of this run.
    pub const fn aftermath(&self) -> Option<&Aftermath> {
        self.aftermath.as_ref()
    }
}
