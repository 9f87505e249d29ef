//! Checks whether everything has finished after the faults ended, and if not, describes what is still open.

use super::event::{Event, NodeId};
use super::node::Node;
use super::{MS, Nodes, World};
use crate::oracles::{End, Violation};
use cloudlysis_core::Invariant;
use cloudlysis_core::consumer::ConsumerStatus;
use cloudlysis_core::dead_letters::DeadLetters;
use cloudlysis_core::runner::{Runner, Source};
use cloudlysis_core::saga::{Instance, Status};
use cloudlysis_core::schedule::recurring::Row;
use cloudlysis_core::{Halt, ReadTxn, Table};
use std::ops::ControlFlow;

/// How often this is checked.
const CHECK_NS: u64 = 500 * MS;
/// The time after the faults within which everything must finish: several times the longest possible chain of timeouts.
const LIVENESS_NS: u64 = 1_800_000 * MS;

impl World {
    pub(super) fn on_end_checked(&mut self) -> Result<(), Violation> {
        if self.had_disaster() {
            return self.on_end_checked_after_disaster();
        }
        let faults_ended_at = self.faults_ended_at.unwrap_or(self.now_ns);
        let is_overdue = self.now_ns > faults_ended_at + LIVENESS_NS;
        let other = self.unfinished().map(|what| (Invariant::Live1, what));
        match other.or_else(|| self.nodes.runners().find_map(|node| unfinished_saga(node, is_overdue))) {
            None => {
                self.ended = true;
                self.check_nodes()?;
                let end = End {
                    plan: &self.plan,
                    goods: &self.clients.goods,
                    orders: &self.clients.orders,
                    bank: &self.clients.bank,
                    executions: self.services.executions(),
                    aggregates: self.nodes.aggregates.iter().map(|node| node.store.committed()).collect(),
                    runner: self.nodes.runner.store.committed(),
                    effects: self.nodes.of_effects().store.committed(),
                    projection: self.nodes.projection.store.committed(),
                };
                self.oracles.on_end(&end)
            }
            Some((invariant, what)) if is_overdue => {
                let detail = format!("{} s after the faults ended: {what}", LIVENESS_NS / MS / 1_000);
                Err(Violation::new(invariant, detail))
            }
            Some(_) => {
                self.after(CHECK_NS, Event::EndChecked);
                Ok(())
            }
        }
    }

    fn check_nodes(&self) -> Result<(), Violation> {
        let Nodes { aggregates, projection, runner: _, effects: _, duplicate: _ } = &self.nodes;
        let of_node =
            |id: NodeId, checked: Result<(), Halt>| checked.map_err(|halt| Violation::of_halt(id, &halt));
        aggregates.iter().try_for_each(|node| of_node(node.id, node.check()))?;
        of_node(projection.id, projection.check())?;
        self.nodes.runners().try_for_each(|node| of_node(node.id, node.check()))
    }

    /// Something that has not finished, if there is anything.
    fn unfinished(&self) -> Option<String> {
        if let Some(what) = self.clients.unfinished() {
            return Some(what);
        }
        if let Some(placed) = self.placed.as_ref().filter(|placed| placed.ahead > 0) {
            return Some(format!("{} steps of the placement are still to come", placed.ahead));
        }
        let is_down = |id: &NodeId| !self.is_up(*id) && !self.halted.contains_key(id);
        let down = self.node_ids().into_iter().find(is_down);
        if let Some(id) = down {
            return Some(format!("{id} is down"));
        }
        let runners = self.nodes.runners().find_map(|node| self.unfinished_runner(node));
        runners.or_else(|| self.unfinished_projection()).or_else(|| self.unfinished_duplicate())
    }

    fn unfinished_runner(&self, node: &Node<Runner>) -> Option<String> {
        let life = node.life.as_ref()?;
        let runner = life.driver.machine();
        if node.draining {
            return Some(format!("{} drains", node.id));
        }
        if runner.outbox().depth() > 0 {
            return Some(format!("{} entries wait in the outbox", runner.outbox().depth()));
        }
        if let Ok([lane, ..]) = DeadLetters::blocked_lanes(&node.store.committed()).as_deref() {
            return Some(format!("lane {lane} of the outbox is a dead letter"));
        }
        if let messages @ 1.. = runner.fairness().messages() {
            return Some(format!("{messages} messages are deferred"));
        }
        if runner.effects().open() > 0 {
            return Some(format!("{} effects are open", runner.effects().open()));
        }
        for (source, consumer) in runner.consumers() {
            let last_of = |kind| self.oracles.last_seq(source.stream(), kind);
            let last = match source {
                Source::Events => last_of(Some("order")).max(last_of(Some("transfer"))),
                Source::Results | Source::Commands => last_of(None),
            };
            if let Some(late) = consumer.catch_up() {
                return Some(format!("{} {source:?} catches up: {late:?}", node.id));
            }
            if consumer.status() != ConsumerStatus::Bound || consumer.checkpoint().seq < last {
                let seq = consumer.checkpoint().seq;
                return Some(format!("{} {source:?}: {:?} at {seq} of {last}", node.id, consumer.status()));
            }
        }
        let is_idle = |row: &Row| row.paused.is_none() && row.backfill.is_none();
        if let Some((key, row)) = runner.recurring().rows().find(|(_, row)| !is_idle(row)) {
            return Some(format!(
                "schedule {} of {} is paused or filled in: {row:?}",
                key.schedule, key.tenant
            ));
        }
        None
    }

    fn unfinished_projection(&self) -> Option<String> {
        let node = &self.nodes.projection;
        let life = node.life.as_ref()?;
        if node.draining {
            return Some(format!("{} drains", NodeId::Projection));
        }
        if let under_way @ 1.. = life.driver.machine().views_in_progress() {
            return Some(format!("{under_way} views are being built or removed"));
        }
        if let messages @ 1.. = life.driver.machine().fairness().messages() {
            return Some(format!("{messages} events are deferred"));
        }
        for (view, consumer) in life.driver.machine().consumers() {
            let kind = if view.as_str().starts_with("stock_level") { "stock" } else { "order" };
            let last = self
                .oracles
                .last_seq(cloudlysis_core::wire::stream::PlatformStream::AggregateEvents, Some(kind));
            if let Some(late) = consumer.catch_up() {
                return Some(format!("view {view} catches up: {late:?}"));
            }
            if consumer.status() != ConsumerStatus::Bound || consumer.checkpoint().seq < last {
                let seq = consumer.checkpoint().seq;
                return Some(format!("view {view}: {:?} at {seq} of {last}", consumer.status()));
            }
        }
        None
    }
}

/// Checks INV-SAGA-11: an instance that has not finished, although nothing else is open. Instances that compensate are
/// reported first. Until the time is over nothing is reported, so any instance will do.
fn unfinished_saga(node: &Node<Runner>, is_overdue: bool) -> Option<(Invariant, String)> {
    node.life.as_ref()?;
    let mut open: Option<(Invariant, String)> = None;
    let rows = node.store.committed();
    let scanned = rows.scan(Table::Saga, b"", &mut |key, row| {
        let problem = match Instance::decode(row) {
            Ok(instance) if instance.status.is_final() => return ControlFlow::Continue(()),
            Ok(instance) => {
                let compensates = matches!(instance.status, Status::Compensating { .. });
                let invariant = if compensates { Invariant::Saga11 } else { Invariant::Live1 };
                (invariant, format!("{}: {instance:?}", String::from_utf8_lossy(key)))
            }
            Err(halt) => (Invariant::Drv2, halt.to_string()),
        };
        if problem.0 != Invariant::Live1 || !is_overdue {
            open = Some(problem);
            return ControlFlow::Break(());
        }
        open.get_or_insert(problem);
        ControlFlow::Continue(())
    });
    open.or_else(|| scanned.err().map(|fault| (Invariant::Drv2, fault.to_string())))
}
