//! The aggregate nodes in the simulated world: their configuration, and what the oracles see of their outputs.

use super::shell::Shell;
use super::{Nodes, World};
use crate::app::Editions;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::WorldPlan;
use cloudlysis_core::aggregate::{Aggregate, Config, Input, Output};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_io_sim::node::SimNode;
use cloudlysis_io_sim::rng::Rng;

pub(super) fn node(plan: &WorldPlan, editions: &Editions, number: u8) -> SimNode<Aggregate> {
    let config = Config {
        definitions: editions.first.aggregates.clone(),
        erased: Erased::default(),
        limits: plan.aggregate,
        gas_max: GAS_MAX_DEFAULT,
        seed: plan.seed ^ u64::from(number),
        faults: plan.injected,
    };
    super::node::new(NodeId::Aggregate(number), config, plan)
}

impl Shell for Aggregate {
    fn node(nodes: &mut Nodes, id: NodeId) -> &mut SimNode<Self> {
        &mut nodes.aggregates[usize::from(id.number())]
    }

    fn stopped(deadline_ms: u64) -> Input {
        Input::Stopped { deadline_ms }
    }

    fn deadline_of_stop(input: &Input) -> Option<u64> {
        if let Input::Stopped { deadline_ms } = input { Some(*deadline_ms) } else { None }
    }

    /// Every start uses the other edition, so that rows of the previous one are always there.
    fn apply_deployment(config: &mut Config, editions: &Editions, _: &mut Rng) {
        let next =
            if config.definitions == editions.first.aggregates { &editions.next } else { &editions.first };
        config.definitions.clone_from(&next.aggregates);
    }

    fn in_flight(&self) -> usize {
        self.commands()
    }

    fn complete(world: &World, output: &mut Output) {
        let version = world.editions.deployed.last().map_or(0, |deployed| deployed.app.version());
        if let Output::Append { headers, .. } = output
            && version > 0
        {
            headers.append(cloudlysis_core::wire::headers::APP_VERSION, &version.to_string());
        }
    }

    fn observe(world: &mut World, id: NodeId, output: &Output) -> Result<(), Violation> {
        world.oracles.on_aggregate_output(id, output)
    }
}
