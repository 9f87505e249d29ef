//! The aggregate nodes in the simulated world: carry out their effects as `nodes::aggregate` does in production.

use super::event::NodeId;
use super::node::Node;
use super::shell::Shell;
use super::{Nodes, World};
use crate::app::{next_edition, shop};
use crate::oracles::Violation;
use crate::plan::Plan;
use cloudlysis_core::aggregate::{Aggregate, Config, Effect, Input};
use cloudlysis_core::consumer;
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_sim::edge::{Fact, NO_CONSUMER, Publisher};
use cloudlysis_io_sim::rng::Rng;

pub(super) fn node(plan: &Plan, number: u8) -> Node<Aggregate> {
    let config = Config {
        definitions: shop().aggregates.clone(),
        erased: Erased::default(),
        limits: plan.aggregate,
        gas_max: GAS_MAX_DEFAULT,
        seed: plan.seed ^ u64::from(number),
        faults: plan.injected,
    };
    Node::new(NodeId::Aggregate(number), config, plan)
}

impl Shell for Aggregate {
    fn node(nodes: &mut Nodes, id: NodeId) -> &mut Node<Self> {
        &mut nodes.aggregates[usize::from(id.number())]
    }

    fn connection_changed(connected: bool) -> Input {
        Input::ConnectionChanged { connected }
    }

    fn stopped(deadline_ms: u64) -> Input {
        Input::Stopped { deadline_ms }
    }

    fn deadline_of_stop(input: &Input) -> Option<u64> {
        if let Input::Stopped { deadline_ms } = input { Some(*deadline_ms) } else { None }
    }

    /// Every start uses the other edition, so that rows of the previous one are always there.
    fn apply_deployment(config: &mut Config, _: &mut Rng) {
        let next = if config.definitions == shop().aggregates { next_edition() } else { shop() };
        config.definitions.clone_from(&next.aggregates);
    }

    fn fact(_: &Config, fact: Fact) -> Option<Input> {
        match fact {
            Fact::Consumer(NO_CONSUMER, consumer::Input::Inspected { token, outcome }) => {
                Some(Input::Inspected { token, outcome })
            }
            Fact::Published(Publisher::Aggregate, token, outcome) => Some(Input::Appended { token, outcome }),
            Fact::Loaded(token, outcome) => Some(Input::Loaded { token, outcome }),
            Fact::Consumer(..) | Fact::Delivered(..) | Fact::Published(..) | Fact::MessageRead(..) => None,
        }
    }

    fn in_flight(&self) -> usize {
        self.commands()
    }

    fn perform(world: &mut World, id: NodeId, effect: Effect) -> Result<(), Violation> {
        world.oracles.on_aggregate_effect(id, &effect)?;
        let edge = world.edge(id);
        let connection = edge.connection();
        let request = match effect {
            Effect::Inspect { token, look_at, .. } => edge.inspect(
                NO_CONSUMER,
                token,
                PlatformStream::AggregateEvents,
                Inspect { look_at, ..Inspect::default() },
            ),
            Effect::Load { token, subject, from_seq, messages_max } => {
                edge.load(token, subject, from_seq, messages_max)
            }
            Effect::Append { token, subject, headers, payload } => {
                edge.publish(Publisher::Aggregate, token, subject, headers, payload)
            }
            Effect::Reply { request, reply } => return world.reply(id, request, reply),
            Effect::Drained(report) => return world.on_drained::<Self>(id, report),
        };
        world.send_request(id, connection, request);
        Ok(())
    }
}
