//! Checks whether everything has finished after the faults ended, and if not, describes what is still open.

use super::dead_letter_operators::is_uncorrelated;
use super::departure::Stage;
use super::event::Event;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::{End, Violation};
use crate::plan::Application;
use cloudlysis_core::consumer::ConsumerStatus;
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::erasure_report::{Reason, UnerasedInstance, unerased};
use cloudlysis_core::runner::{Runner, Source};
use cloudlysis_core::saga::{Instance, Status, WorkState, keys};
use cloudlysis_core::schedules::Row;
use cloudlysis_core::store::count_prefix;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, Invariant, ReadTxn, Table};
use cloudlysis_io_sim::node::{NodeMachine, SimNode};

/// How often this is checked.
const CHECK_NS: u64 = 500 * MS;
/// The time after the faults within which everything must finish: several times the longest possible chain of timeouts.
const LIVENESS_NS: u64 = 1_800_000 * MS;
/// A schedule whose sagas take as long as its interval leaves no idle moment. So it is paused this long after the faults.
const SCHEDULES_NS: u64 = 200_000 * MS;

const ROWS_SHOWN: usize = 4;

impl World {
    /// Ends the run if everything has finished. Otherwise checks again later, until [`LIVENESS_NS`] is over.
    pub(super) fn on_end_checked(&mut self) -> Result<(), Violation> {
        if self.had_disaster() {
            return self.on_end_checked_after_disaster();
        }

        let faults_ended_at = self.faults_ended_at.unwrap_or(self.now_ns);
        if self.now_ns > faults_ended_at + SCHEDULES_NS && self.plan.application == Application::Generated {
            self.stop_schedules();
            self.end_abandoned_instances()?;
        }

        let is_overdue = self.now_ns > faults_ended_at + LIVENESS_NS;
        let unfinished = match self.unfinished() {
            Some(what) if is_overdue && self.has_view_errors() && !self.is_only_waiting_for_views() => {
                Some((invariants::OUT_10, what))
            }
            Some(what) => Some((invariants::LIVE_1, what)),
            None => {
                self.end_abandoned_instances()?;
                self.end_placeholders()?;
                self.nodes.runners().find_map(|node| unfinished_saga(node, is_overdue))
            }
        };
        let Some((invariant, what)) = unfinished else { return self.end() };

        if is_overdue {
            let detail =
                format!("{} s after the faults ended: {what}{}", LIVENESS_NS / MS / 1_000, self.open_rows());
            return Err(Violation::new(invariant, detail));
        }
        self.after(CHECK_NS, Event::EndChecked);
        Ok(())
    }

    /// The first open instances and entries of the outbox, one on each line.
    fn open_rows(&self) -> String {
        let rows = self.rows_of(NodeId::Runner);
        let is_open = |(_, row): &(Vec<u8>, Vec<u8>)| {
            Instance::decode(row).is_ok_and(|instance| !instance.status.is_final())
        };
        let instances = Table::Saga.rows(&rows, b"").flatten().filter(is_open).take(ROWS_SHOWN);
        let entries = Table::Outbox.rows(&rows, b"").flatten().take(ROWS_SHOWN);

        let line = |(key, row): (Vec<u8>, Vec<u8>)| {
            format!("\n  {}: {}", key.escape_ascii(), String::from_utf8_lossy(&row))
        };
        instances.chain(entries).map(line).collect()
    }

    /// Ends the run, and checks its final state.
    fn end(&mut self) -> Result<(), Violation> {
        self.ended = true;
        self.check_departed()?;

        for (number, node) in (0..).zip(&self.nodes.aggregates) {
            check_node(NodeId::Aggregate(number), node)?;
        }
        check_node(NodeId::Projection, &self.nodes.projection)?;
        for id in self.nodes.runner_ids() {
            check_node(id, self.nodes.runner_of(id))?;
        }

        let end = End {
            plan: &self.plan,
            editions: &self.editions,
            goods: &self.clients.goods,
            orders: &self.clients.orders,
            bank: &self.clients.bank,
            executions: self.services.executions(),
            aggregates: self.nodes.aggregates.iter().map(|node| node.store.committed()).collect(),
            runner: self.nodes.runner.store.committed(),
            effects: self.nodes.of_effects().store.committed(),
            projection: self.nodes.projection.store.committed(),
            views: &self.nodes.projection.config.definitions,
            broker: &self.broker,
        };
        self.oracles.on_end(&end)
    }

    /// Something that has not finished, if there is anything.
    fn unfinished(&self) -> Option<String> {
        if let Some(what) = self.clients.unfinished() {
            return Some(what);
        }
        if let Some(placed) = self.placed.as_ref().filter(|placed| placed.ahead > 0) {
            return Some(format!("{} steps of the placement are still to come", placed.ahead));
        }

        if !matches!(self.departure, Stage::Over) {
            return Some("tenants are leaving".to_owned());
        }
        if !self.deployments.are_over() {
            return Some("a deployment is still to come".to_owned());
        }
        if self.nodes.runner.config.sagas.is_empty() {
            return Some("the sagas are not deployed".to_owned());
        }

        let is_down = |id: &NodeId| !self.is_up(*id) && !self.halted.contains_key(id);
        if let Some(id) = self.node_ids().into_iter().find(is_down) {
            return Some(format!("{id} is down"));
        }

        if self.plan.loss.is_some() && !self.held_instances().is_ok_and(|held| held.is_empty()) {
            return Some("the recovery holds an instance".to_owned());
        }

        let runners = self.nodes.runner_ids().find_map(|id| self.unfinished_runner(id));
        runners.or_else(|| self.unfinished_projection()).or_else(|| self.unfinished_duplicate())
    }

    fn unfinished_runner(&self, id: NodeId) -> Option<String> {
        let node = self.nodes.runner_of(id);
        let runner = node.running()?;
        if self.hosts[id].draining {
            return Some(format!("{id} drains"));
        }

        if runner.outbox().depth() > 0 {
            return Some(format!("{} entries wait in the outbox", runner.outbox().depth()));
        }
        if let Ok([lane, ..]) = DeadLetters::blocked_lanes(&node.store.committed()).as_deref() {
            return Some(format!("lane {lane} of the outbox is a dead letter"));
        }
        if let Some(key) = uncorrelated_events(&node.store.committed()) {
            return Some(format!("{key} has dead letters"));
        }
        if let messages @ 1.. = runner.fairness().messages() {
            return Some(format!("{messages} messages are deferred"));
        }
        if runner.effects().open() > 0 {
            return Some(format!("{} effects are open", runner.effects().open()));
        }

        let tenants = &self.nodes.runner_of(id).config.tenants;
        for (source, consumer) in runner.consumers() {
            let last = match source {
                // The sagas read only these events, so their checkpoint need not pass any others.
                Source::Events => self.last_event_of(tenants, self.editions.sources_of_sagas()),
                Source::Results | Source::Commands => {
                    self.oracles.logs.last_seq_for(tenants, source.stream(), None)
                }
            };
            if let Some(late) = consumer.catch_up() {
                return Some(format!("{id} {source:?} catches up: {late:?}"));
            }
            if consumer.status() != ConsumerStatus::Bound || consumer.checkpoint().seq < last {
                let seq = consumer.checkpoint().seq;
                return Some(format!("{id} {source:?}: {:?} at {seq} of {last}", consumer.status()));
            }
        }

        let is_idle = |row: &Row| {
            (row.paused.is_none() || self.schedule_operators.are_stopping) && row.backfill.is_none()
        };
        if let Some((key, row)) = runner.schedules().rows().find(|(_, row)| !is_idle(row)) {
            return Some(format!(
                "schedule {} of {} is paused or filled in: {row:?}",
                key.schedule, key.tenant
            ));
        }
        None
    }

    /// The sequence of the last event of these aggregate types.
    fn last_event_of<'k>(&self, tenants: &Tenants, kinds: impl Iterator<Item = &'k Name>) -> u64 {
        let last_of = |kind: &Name| {
            self.oracles.logs.last_seq_for(tenants, PlatformStream::AggregateEvents, Some(kind.as_str()))
        };
        kinds.map(last_of).max().unwrap_or(0)
    }

    fn unfinished_projection(&self) -> Option<String> {
        let projection = self.nodes.projection.running()?;
        if self.hosts[NodeId::Projection].draining {
            return Some(format!("{} drains", NodeId::Projection));
        }
        if let under_way @ 1.. = projection.views_in_progress() {
            return Some(format!("{under_way} views are being built or removed"));
        }
        if let messages @ 1.. = projection.fairness().messages() {
            return Some(format!("{messages} events are deferred"));
        }

        for (view, consumer) in projection.consumers() {
            let last = self.last_event_of(&Tenants::All, self.editions.sources_of(view));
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

/// A blocked key with events that a saga could not correlate. Start events may wait behind them.
fn uncorrelated_events(rows: &dyn ReadTxn) -> Option<String> {
    let blocked = DeadLetters::list(rows, &KeyFilter::default(), "", usize::MAX).ok()?.items;
    blocked.into_iter().find(is_uncorrelated).map(|blocked| blocked.key)
}

/// Checks the invariants of a running machine against its store.
fn check_node<M: NodeMachine>(id: NodeId, node: &SimNode<M>) -> Result<(), Violation> {
    if !node.is_up() {
        return Ok(());
    }
    node.check().map_err(|halt| Violation::of_halt(id, &halt))
}

/// The number of removals that stay listed until their retention ends, because they or a step of theirs did not succeed.
fn failed_removals(rows: &dyn ReadTxn) -> Result<u64, Halt> {
    let mut failed = 0;
    for UnerasedInstance { instance: (tenant, saga, id), reason, .. } in
        unerased(rows, None, b"", usize::MAX)?
    {
        let instance = Instance::read(rows, &keys::saga(&tenant, &saga, &id))?;
        let has_failed = instance.is_some_and(|instance| {
            instance.status != Status::Completed
                || instance.works.iter().any(|work| work.state != WorkState::Done)
        });
        failed += u64::from(matches!(reason, Reason::RemovalFailed | Reason::RemovalLost) && has_failed);
    }
    Ok(failed)
}

/// Checks INV-SAGA-11: an instance that has not finished, although nothing else is open. When the time is over, the result
/// is reported, and instances that compensate come first. Before that it only means "check again", so any instance will do.
fn unfinished_saga(node: &SimNode<Runner>, is_overdue: bool) -> Option<(Invariant, String)> {
    if !node.is_up() {
        return None;
    }

    let rows = node.store.committed();
    let has_erasure =
        count_prefix(&rows, Table::Erasure, b"", u64::MAX).map_err(Halt::from) != failed_removals(&rows);
    let mut open = has_erasure.then(|| (invariants::LIVE_1, "an erasure has not finished".to_owned()));
    for (key, row) in rows.table(Table::Saga) {
        let problem = match Instance::decode(row) {
            Ok(instance) if instance.status.is_final() => continue,
            Ok(_) if waits_for_unreadable_event(&rows, key) => continue,
            Ok(instance) => {
                let compensates = matches!(instance.status, Status::Compensating { .. });
                let invariant = if compensates { invariants::SAGA_11 } else { invariants::LIVE_1 };
                (invariant, format!("{}: {instance:?}", String::from_utf8_lossy(key)))
            }
            Err(halt) => (invariants::DRV_2, halt.to_string()),
        };

        let (invariant, _) = problem;
        if invariant != invariants::LIVE_1 || !is_overdue {
            return Some(problem);
        }
        open.get_or_insert(problem);
    }
    open
}

/// Whether this is an alarm whose order has an unreadable event. Its timers wait until an operator discards that.
fn waits_for_unreadable_event(rows: &dyn ReadTxn, key: &[u8]) -> bool {
    let Some((tenant, saga, id)) = keys::parse_saga(key) else { return false };
    let order = Route::Aggregate { tenant, kind: "order".parse().expect("a name"), id };

    let consumer = ConsumerName::new(ConsumerRole::SagaEvents, None, 0);
    let key = DeadLetterKey::source(consumer.as_str(), order.subject().as_str());
    saga.as_str() == "alarm" && key.is_some_and(|key| matches!(DeadLetters::find(rows, &key), Ok(Some(_))))
}
