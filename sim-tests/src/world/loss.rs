//! The store of the runner is lost, and operators follow the runbook (docs/special/lost-data.md).
//!
//! ```text
//! normal work ─► (backup) ─► the store is lost ─► the runner starts with the backup, or empty and with `adopt` ─► end
//! ```
//!
//! Crashes go on during the recovery. The oracle `recovery` takes over from those that follow the rows of the runner.

use super::event::Event;
use super::operators::reason;
use super::takeover::Journal;
use super::{MS, World};
use crate::app::Application;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::runner::restore::convert_row;
use cloudlysis_core::saga::queries::{InstanceFilter, WaitCause};
use cloudlysis_core::saga::{Verb, keys};
use cloudlysis_core::store::{Store, Txn, WriteBatch, try_scan};
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole};
use cloudlysis_core::{Halt, InjectedFaults, Table};
use cloudlysis_io_sim::store::SimStore;
use cloudlysis_nats_core::jetstream::{Input, Request};
use std::ops::ControlFlow;

/// The shortest and the longest time until the new runner starts.
const REPLACED_NS: (u64, u64) = (100 * MS, 6_000 * MS);

/// The time between two decisions about the instances that the recovery holds.
const DECISION_NS: u64 = 900 * MS;

/// The store that `restore` makes from a backup.
fn restored(backup: &SimStore, faults: InjectedFaults) -> Result<SimStore, Halt> {
    let mut rows = WriteBatch::default();
    for table in Table::ALL {
        try_scan(&backup.committed(), *table, b"", &mut |key, row| {
            convert_row((*table, key, row), None, faults, &mut rows).map(ControlFlow::Continue)
        })?;
    }

    let mut store = SimStore::default();
    let mut txn = store.begin()?;
    txn.apply(&rows)?;
    txn.commit()?;
    Ok(store)
}

impl World {
    pub(super) fn begin_loss(&mut self) {
        let Some(loss) = self.plan.club.loss else { return };
        if let Some(at_ms) = loss.backup_at_ms {
            self.after(at_ms * MS, Event::RunnerBackedUp);
        }
        self.after(loss.at_ms * MS, Event::RunnerLost);
    }

    pub(super) fn on_runner_backed_up(&mut self) {
        self.runner_backup = Some(self.nodes.runner.store.clone());
    }

    /// Kills the runner, and replaces its store.
    pub(super) fn on_runner_lost(&mut self) -> Result<(), Violation> {
        let (shortest, longest) = REPLACED_NS;
        let pause = self.random.disaster.within(shortest, longest);
        self.keep_down(NodeId::Runner, u64::MAX)?;
        self.after(pause, Event::RunnerReplaced);

        let runner = &mut self.nodes.runner;
        runner.end_process();
        self.oracles.on_runner_lost(&runner.store.committed(), self.runner_backup.is_some());
        self.schedule_operators.forget_requests();

        runner.config.adopt = true;
        if let Some(backup) = self.runner_backup.take() {
            runner.store = restored(&backup, self.plan.injected)
                .map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?;
        } else {
            runner.store = SimStore::default();
            runner.config.store_id.push_str("-new");
        }
        self.note(|| "the store of the runner is lost".to_owned());
        Ok(())
    }

    /// Starts the new runner. A broker that was restarted may have forgotten what the consumers had received, so operators
    /// delete them first.
    pub(super) fn on_runner_replaced(&mut self) -> Result<(), Violation> {
        if !self.broker.is_up() {
            self.after(100 * MS, Event::RunnerReplaced);
            return Ok(());
        }

        if self.plan.club.outages.iter().any(|outage| outage.node.is_none()) {
            self.delete_consumers_of_runner()?;
        }

        self.is_before_loss = false;
        self.journal = Journal::of(&self.plan);
        self.append_tables_to_journal(Table::ALL);

        self.after(DECISION_NS, Event::RecoveryOperatorActed);
        self.start_after.remove(&NodeId::Runner);
        self.on_node_started(NodeId::Runner)
    }

    pub(super) fn delete_consumers_of_runner(&mut self) -> Result<(), Violation> {
        let is_of_runner = |consumer: &ConsumerName| !ConsumerRole::Projection.is_of(consumer.as_str());
        for (stream, consumer) in
            self.editions.consumers().into_iter().filter(|(_, consumer)| is_of_runner(consumer))
        {
            let request =
                Request::ConsumerDelete { stream: stream.name().to_owned(), consumer: consumer.to_string() };
            self.broker_turn(Input::Requested { reply: "nobody".to_owned(), request })?;
        }
        Ok(())
    }

    /// The keys of the instances that the recovery holds.
    pub(super) fn held_instances(&self) -> Result<Vec<Vec<u8>>, Violation> {
        let listed = self.list_instances(InstanceFilter {
            cause: Some(WaitCause::Recovery),
            ..InstanceFilter::default()
        })?;
        Ok(listed
            .iter()
            .map(|listed| keys::saga(&listed.tenant_id, &listed.saga, &listed.correlation))
            .collect())
    }

    /// Usually the held commands are sent. In the club they always are, because its oracles expect each month.
    pub(super) fn on_recovery_operator_acted(&mut self) -> Result<(), Violation> {
        self.after(DECISION_NS, Event::RecoveryOperatorActed);

        for key in self.held_instances()? {
            let verb = match self.random.operators.below(8) {
                _ if self.plan.application != Application::Generated => Verb::Resume,
                0 => Verb::Kill { reason: reason() },
                1 => Verb::Cancel { reason: reason() },
                _ => Verb::Resume,
            };

            self.ask_runner(key, verb);
        }
        Ok(())
    }
}
