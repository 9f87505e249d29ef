//! The store of the runner is lost, and operators follow the runbook (docs/special/lost-data.md).
//!
//! ```text
//! normal work ─► (backup) ─► the store is lost ─► the runner starts with the backup, or empty and with `adopt` ─► end
//! ```
//!
//! If the streams are lost too, a copy of the world runs from the backup to the loss. Only its calls remain. The world itself
//! continues from the backup, and its clients send their later requests again.
//!
//! Crashes go on during the recovery. The oracle `recovery` takes over from those that follow the rows of the runner.

use super::deployments::Deployments;
use super::event::Event;
use super::operators::reason;
use super::takeover::Journal;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::oracles::recovery::is_racing;
use crate::outages::ReplicaFault;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::restore::convert_row;
use cloudlysis_core::saga::queries::{InstanceFilter, WaitCause};
use cloudlysis_core::saga::{Verb, keys};
use cloudlysis_core::store::{Store, Txn, WriteBatch};
use cloudlysis_core::wire::restores::{self, RESTORES_METADATA};
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream, RESTORED_METADATA};
use cloudlysis_core::{Halt, InjectedFaults, Table};
use cloudlysis_io_sim::store::SimStore;
use cloudlysis_nats_core::jetstream::{Input, Request};
use std::collections::BTreeSet;

/// The shortest and the longest time until the new runner starts.
const REPLACED_NS: (u64, u64) = (100 * MS, 6_000 * MS);

/// The time between two decisions about the instances that the recovery holds.
const DECISION_NS: u64 = 900 * MS;

/// The store that `restore` makes from a backup.
fn restored(backup: &SimStore, events_end: Option<u64>, faults: InjectedFaults) -> Result<SimStore, Halt> {
    let mut rows = WriteBatch::default();
    for table in Table::ALL {
        for (key, row) in backup.committed().table(*table) {
            convert_row((*table, key, row), events_end, faults, &mut rows)?;
        }
    }

    let mut store = SimStore::default();
    let mut txn = store.begin()?;
    txn.apply(&rows)?;
    txn.commit()?;
    Ok(store)
}

impl World {
    pub(super) fn begin_loss(&mut self) {
        let Some(loss) = self.plan.loss else { return };
        if let Some(at_ms) = loss.backup_at_ms {
            self.after(at_ms * MS, Event::RunnerBackedUp);
        }
        if !loss.has_streams {
            self.after(loss.at_ms * MS, Event::RunnerLost);
        }
    }

    pub(super) fn on_runner_backed_up(&mut self) -> Result<(), Violation> {
        if !self.broker.is_up() {
            self.after(100 * MS, Event::RunnerBackedUp);
            return Ok(());
        }

        self.runner_backup = Some(self.nodes.runner.store.clone());
        self.plan
            .loss
            .filter(|loss| loss.has_streams)
            .map_or(Ok(()), |loss| self.lose_everything(loss.at_ms * MS))
    }

    /// Called at the moment of the backup. All nodes stay down until after the loss.
    fn lose_everything(&mut self, lost_at_ns: u64) -> Result<(), Violation> {
        let mut lost = self.clone();
        lost.deployments = Deployments::default();
        while lost.now_ns < lost_at_ns && lost.step()? {}
        self.services = lost.services.clone();

        let backup = self.nodes.runner.store.clone();
        self.node_ids().into_iter().try_for_each(|id| self.keep_down(id, lost_at_ns))?;
        self.crash_broker();
        self.on_runner_lost()?;

        let calls = self.services.executions().len();
        self.oracles.on_streams_restored(
            self.now_ns,
            &backup.committed(),
            &lost.nodes.runner.store.committed(),
            calls,
        );
        Ok(())
    }

    /// Marks the streams as `restore` does, and returns the last sequence of the events.
    fn mark_streams_as_restored(&mut self) -> Result<u64, Violation> {
        for stream in PlatformStream::ALL {
            let info = self
                .broker
                .engine()
                .and_then(|engine| engine.stream(stream.name()))
                .expect("the broker is up");
            let mut config = Box::new(info.config);
            config.metadata.insert(RESTORED_METADATA.to_owned(), info.state.last_seq.to_string());
            if stream == PlatformStream::AggregateEvents {
                let history = restores::record("", info.state.last_seq, "restored");
                config.metadata.insert(RESTORES_METADATA.to_owned(), history);
            }

            let request = Request::StreamUpdate { config, pedantic: false };
            self.broker_turn(Input::Requested { reply: "nobody".to_owned(), request })?;
        }
        Ok(self.last_of(PlatformStream::AggregateEvents))
    }

    /// Kills the runner.
    pub(super) fn on_runner_lost(&mut self) -> Result<(), Violation> {
        let (shortest, longest) = REPLACED_NS;
        let pause = self.random.disaster.within(shortest, longest);
        self.keep_down(NodeId::Runner, u64::MAX)?;
        let lost_at_ns = self.plan.loss.map_or(0, |loss| loss.at_ms * MS).max(self.now_ns);
        self.at(lost_at_ns + pause, Event::RunnerReplaced);

        let runner = &mut self.nodes.runner;
        runner.end_process();
        self.oracles.on_runner_lost(self.now_ns, &self.plan, &runner.store.committed());
        self.schedule_operators.forget_requests();
        self.note(|| "the store of the runner is lost".to_owned());
        Ok(())
    }

    /// Starts the runner with its new store. A broker that was restarted may have forgotten what the consumers had received, so operators
    /// delete them first.
    pub(super) fn on_runner_replaced(&mut self) -> Result<(), Violation> {
        if !self.broker.is_up() {
            self.after(100 * MS, Event::RunnerReplaced);
            return Ok(());
        }

        let has_lost_streams = self.plan.loss.is_some_and(|loss| loss.has_streams);
        if has_lost_streams || self.plan.outages.iter().any(|outage| outage.node.is_none()) {
            self.delete_consumers_of_runner()?;
        }
        let events_end = has_lost_streams.then(|| self.mark_streams_as_restored()).transpose()?;
        if has_lost_streams {
            self.on_replica_failed(ReplicaFault { at_ms: 0, away_ms: 0, loses_store: true })?;
        }

        let runner = &mut self.nodes.runner;
        runner.config.adopt = !has_lost_streams;
        if let Some(backup) = self.runner_backup.take() {
            runner.store = restored(&backup, events_end, self.plan.injected)
                .map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?;
        } else {
            runner.store = SimStore::default();
            runner.config.store_id.push_str("-new");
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
            self.delete_consumer(stream, consumer.to_string())?;
        }
        Ok(())
    }

    pub(super) fn delete_consumer(
        &mut self,
        stream: PlatformStream,
        consumer: String,
    ) -> Result<(), Violation> {
        let request = Request::ConsumerDelete { stream: stream.name().to_owned(), consumer };
        self.broker_turn(Input::Requested { reply: "nobody".to_owned(), request })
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

    /// Called when nothing else is left to do. An operator kills the entries of the instances that are not rebuilt, if an erasure
    /// waits for them.
    pub(super) fn end_placeholders(&mut self) -> Result<(), Violation> {
        let filter = InstanceFilter { cause: Some(WaitCause::NotRebuilt), ..InstanceFilter::default() };
        let rows = self.nodes.runner.store.committed();
        let unerased = BTreeSet::from_iter(rows.table(Table::Erasure).map(|(_, instance)| instance.to_vec()));
        if unerased.is_empty() {
            return Ok(());
        }

        for listed in self.list_instances(filter)? {
            let key = keys::saga(&listed.tenant_id, &listed.saga, &listed.correlation);
            if unerased.contains(&key) {
                self.ask_runner(key, Verb::Kill { reason: reason() });
            }
        }
        Ok(())
    }

    /// Usually the held commands are sent. For the racing sagas they always are. The restore of the streams holds none (INV-CUT-1).
    pub(super) fn on_recovery_operator_acted(&mut self) -> Result<(), Violation> {
        self.after(DECISION_NS, Event::RecoveryOperatorActed);

        for key in self.held_instances()? {
            if self.plan.loss.is_some_and(|loss| loss.has_streams) {
                return Err(Violation::new(invariants::CUT_1, format!("{} is held", key.escape_ascii())));
            }

            let verb = match self.random.operators.below(8) {
                _ if is_racing(&key) => Verb::Resume,
                0 => Verb::Kill { reason: reason() },
                1 => Verb::Cancel { reason: reason() },
                _ => Verb::Resume,
            };

            self.ask_runner(key, verb);
        }
        Ok(())
    }
}
