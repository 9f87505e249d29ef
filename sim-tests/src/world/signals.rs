//! Signals of clients. A signal is checked against its instance and then published, as the API of the runner does it. So it
//! fails while the runner is down, and is repeated.

use super::clients::Step;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::saga::queries;
use cloudlysis_core::wire::envelope::{Occurrence, WorkflowEvent};
use cloudlysis_nats_core::jetstream::{Input, Publish};

/// The pause before a client repeats a signal.
const RETRY_NS: u64 = 400 * MS;

impl World {
    /// Publishes the signal of this step, if its instance is open and has a program for it.
    pub(super) fn send_signal(&mut self, step: Step, mut event: WorkflowEvent) -> Result<(), Violation> {
        if !self.is_up(NodeId::Runner) || !self.broker.is_up() {
            self.step_later(RETRY_NS, step);
            return Ok(());
        }

        let instance =
            queries::show(&self.rows_of(NodeId::Runner), &event.tenant, &event.saga, &event.correlation)
                .map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?;
        if instance.is_none_or(|instance| instance.status.is_final()) || !self.has_program_for(&event) {
            return Ok(());
        }

        event.timestamp = Some(self.hosts[NodeId::Runner].clock.now(self.now_ns).wall.rfc3339());
        self.oracles.on_signal(&event)?;
        self.broker_turn(Input::Published(Publish {
            subject: event.route().subject().to_string(),
            reply: None,
            headers: event.context.headers(&event.tenant).into(),
            payload: event.encode().into(),
        }))
    }

    fn has_program_for(&self, event: &WorkflowEvent) -> bool {
        let Occurrence::Signal { signal, .. } = &event.what else { return false };
        let trigger = Trigger::Signal { signal: signal.clone() };
        self.editions.first.sagas.get(&event.saga).is_some_and(|saga| saga.on_event.contains_key(&trigger))
    }
}
