//! The application begins without sagas, and a deployment adds them. They must ignore the earlier events (INV-SAGA-15).

use super::event::Event;
use super::{MS, World};
use crate::generated::manifests::ITEM;
use crate::generated::payments::CUSTOMER;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::runner::{Runner, Source};
use cloudlysis_core::wire::stream::PlatformStream;

const RETRY_NS: u64 = 200 * MS;

impl World {
    pub(super) fn begin_without_sagas(&mut self) {
        let Some(at_ms) = self.plan.first_sagas_at_ms else { return };
        self.nodes.runner.config.sagas.clear();
        self.nodes.runner.config.schedules.clear();
        self.after(at_ms * MS, Event::SagasDeployed);
    }

    /// Restarts the runner with its sagas, as soon as it has no unread events.
    pub(super) fn on_sagas_deployed(&mut self) -> Result<(), Violation> {
        let last_of = |kind| self.oracles.logs.last_seq(PlatformStream::AggregateEvents, Some(kind));
        let last = last_of(ITEM).max(last_of(CUSTOMER));
        let has_read_all = |runner: &Runner| {
            runner
                .consumers()
                .all(|(source, consumer)| *source != Source::Events || consumer.checkpoint().seq >= last)
        };
        if !self.nodes.runner.running().is_some_and(has_read_all) {
            self.after(RETRY_NS, Event::SagasDeployed);
            return Ok(());
        }

        self.oracles.sagas_begin_after = last;
        self.nodes.runner.config.sagas.clone_from(&self.editions.first.sagas);
        self.nodes.runner.config.schedules.clone_from(&self.editions.first.schedules);
        self.kill_between_turns(NodeId::Runner)
    }
}
