//! Two runners at once: by mistake a second runner with its own disk is started beside the one that owns the consumers.
//!
//! ```text
//! runner is bound ─► second runner starts ─► it inspects ─► the consumers have an owner ─► it inspects again ─► it stops
//!                                                │
//!                                                └ no owner, because the runner is creating its consumers again:
//!                                                  the first one gets them, and the other one stops
//! ```
//!
//! The second runner has the same partition, or another partition with the same tenants. In the second case it finds the
//! runner's consumers beside its own, and both runners stop.
//!
//! INV-CONSUMER-7 is checked against what the second runner was told, not against the real state, because a consumer does
//! not exist while its owner is binding. If the second runner gets the consumers, the run ends there: then operators must
//! decide which runner should own them.

use super::event::Event;
use super::{MS, World, runner};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::Outcome;
use cloudlysis_core::consumer::{
    ConsumerFacts, ConsumerStatus, Input as ConsumerInput, Output as ConsumerOutput,
};
use cloudlysis_core::halt::Fence;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::{Input, Output};

/// The shortest and the longest time until the second runner starts. If the first runner is not bound then, it waits again.
const START_NS: (u64, u64) = (500 * MS, 8_000 * MS);

impl World {
    pub(super) fn begin_duplicate(&mut self) {
        if self.plan.duplicate.is_some() {
            self.schedule_duplicate();
        }
    }

    fn schedule_duplicate(&mut self) {
        let pause = self.random.operators.within(START_NS.0, START_NS.1);
        self.after(pause, Event::DuplicateStarted);
    }

    /// Starts the second runner, but only when the first one owns all its consumers.
    pub(super) fn on_duplicate_started(&mut self) -> Result<(), Violation> {
        let is_bound = self.nodes.runner.running().is_some_and(|runner| {
            runner.consumers().all(|(_, consumer)| consumer.status() == ConsumerStatus::Bound)
        });
        if !is_bound {
            self.schedule_duplicate();
            return Ok(());
        }

        self.nodes.duplicate =
            self.plan.duplicate.map(|partition| runner::duplicate(&self.plan, &self.editions, partition));
        self.on_node_started(NodeId::DuplicateRunner)
    }

    /// Records which consumers the second runner knows to belong to another runner.
    pub(super) fn record_foreign_consumers(&mut self, id: NodeId, inputs: &[Input]) {
        if id != NodeId::DuplicateRunner {
            return;
        }

        let node = self.nodes.runner_of(id);
        let has_other_owner = |consumer: &ConsumerFacts| {
            consumer.owner.as_ref().is_some_and(|owner| *owner != node.config.store_id)
        };
        let incarnation = node.driver().map(|driver| driver.incarnation());

        for input in inputs {
            if let Input::Consumer { source, input: ConsumerInput::Inspected { token, outcome: Outcome::Done(facts) } } =
                input
                && (facts.siblings.overlap.is_some() || facts.consumer.as_deref().is_some_and(has_other_owner))
                // A machine ignores answers to requests of earlier processes.
                && incarnation == Some(token.incarnation)
            {
                self.foreign_consumers.insert(*source);
            }
        }
    }

    /// Checks INV-CONSUMER-7: the second runner may only inspect a consumer that it knows to be another's, and it sends
    /// nothing unless it owns them all.
    pub(super) fn check_duplicate(&self, id: NodeId, output: &Output) -> Result<(), Violation> {
        if id != NodeId::DuplicateRunner {
            return Ok(());
        }

        let is_forbidden = match output {
            Output::Consumer { output: ConsumerOutput::Inspect { .. }, .. } => false,
            Output::Consumer { source, .. } => self.foreign_consumers.contains(source),
            Output::Outbox(_) | Output::Effect(_) => {
                !self.foreign_consumers.is_empty() || !self.owns_all_consumers()
            }
            Output::EntryEnded(_)
            | Output::Finished(_)
            | Output::StartIgnored(_)
            | Output::KeyBlocked(_)
            | Output::Responded(_)
            | Output::JobResponded(_)
            | Output::JobsQueued(_)
            | Output::ReadEvents(_)
            | Output::ReadSubject(_)
            | Output::Drained(_) => false,
        };
        if !is_forbidden {
            return Ok(());
        }
        let detail = format!("{id} met the owner of {:?}, and goes on: {output:?}", self.foreign_consumers);
        Err(Violation::new(invariants::CONSUMER_7, detail))
    }

    /// Whether the second runner found no owner for any of its consumers.
    fn owns_all_consumers(&self) -> bool {
        let duplicate = self.nodes.duplicate.as_ref().and_then(|node| node.running());
        duplicate.is_some_and(|runner| {
            runner.consumers().all(|(_, consumer)| consumer.checkpoint().incarnation.is_some())
        })
    }

    /// Whether a node may stop because another node owns its consumers. If the second runner owned the consumers for a
    /// while, it finds messages of the first runner. They have the ids that its own messages would have, but a different
    /// content, so it may stop too.
    pub(super) fn may_stop_for_owner(&self, id: NodeId, fence: &Fence) -> bool {
        match id {
            NodeId::DuplicateRunner => true,
            NodeId::Runner | NodeId::Effects => {
                let is_owned = matches!(fence, Fence::ForeignConsumer { .. } | Fence::TenantsShared { .. });
                self.nodes.duplicate.is_some() && is_owned
            }
            NodeId::Aggregate(_) | NodeId::Projection => false,
        }
    }

    /// A machine stopped because another one owns its consumers. It is not started again. If it is the first runner, the run
    /// ends.
    pub(super) fn on_stopped_for_owner(&mut self, id: NodeId, fence: &Fence) {
        self.stay_halted(id, fence.to_string());
        self.ended = id.is_runner();
    }

    /// A second runner that has met the owner of its consumers must stop before the run ends.
    pub(super) fn unfinished_duplicate(&self) -> Option<String> {
        let is_running = self.nodes.duplicate.as_ref().is_some_and(|node| node.is_up());
        if !is_running || self.foreign_consumers.is_empty() {
            return None;
        }
        Some(format!("the duplicate knows {:?} to be others'", self.foreign_consumers))
    }
}
