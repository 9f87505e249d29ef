//! Signals of clients. A signal is checked against its instance and then published, as the API of the runner does it. So it
//! fails while the runner is down, and is repeated. In some worlds it is then stored without a check, as the gateway does it.

use super::clients::Step;
use super::{MS, World};
use crate::generated::Feature;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::saga::queries;
use cloudlysis_core::wire::envelope::{Occurrence, WorkflowEvent};
use cloudlysis_core::wire::headers::SIGNAL_UNCHECKED;
use cloudlysis_nats_core::jetstream::{Input, Publish};

/// The pause before a client repeats a signal.
const RETRY_NS: u64 = 400 * MS;

impl World {
    /// Publishes the signal of this step, if its instance is open and has a program for it.
    pub(super) fn send_signal(&mut self, step: Step, mut event: WorkflowEvent) -> Result<(), Violation> {
        let is_unchecked = !self.is_up(NodeId::Runner);
        if !self.broker.is_up() || (is_unchecked && !self.plan.shape.has(Feature::UncheckedSignals)) {
            self.step_later(RETRY_NS, step);
            return Ok(());
        }

        let instance =
            queries::show(&self.rows_of(NodeId::Runner), &event.tenant, &event.saga, &event.correlation)
                .map_err(|halt| Violation::of_halt(NodeId::Runner, &halt))?;
        let is_open = instance.is_some_and(|instance| !instance.status.is_final());
        if !(is_open || is_unchecked) || !self.has_program_for(&event) {
            return Ok(());
        }

        let mut headers = event.context.headers(&event.tenant);
        if is_unchecked {
            headers.append(SIGNAL_UNCHECKED, "true");
        }
        event.timestamp = Some(self.hosts[NodeId::Runner].clock.now(self.now_ns).wall.rfc3339());
        self.oracles.on_signal(&event)?;
        self.broker_turn(Input::Published(Publish {
            subject: event.route().subject().to_string(),
            reply: None,
            headers: headers.into(),
            payload: event.encode().into(),
        }))
    }

    fn has_program_for(&self, event: &WorkflowEvent) -> bool {
        let Occurrence::Signal { signal, .. } = &event.what else { return false };
        let trigger = Trigger::Signal { signal: signal.clone() };
        self.editions.active().sagas.get(&event.saga).is_some_and(|saga| saga.on_event.contains_key(&trigger))
    }
}
