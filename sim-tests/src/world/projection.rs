//! The projection node in the simulated world: its configuration, and what the oracles see of its outputs.

use super::event::Event;
use super::members::Reader;
use super::shell::Shell;
use super::{MS, Nodes, World};
use crate::app::Editions;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::outages::ReplicaFault;
use crate::plan::{DEAD_LETTERS_MAX, WorldPlan};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::projection::{Config, Input, Output, Projection};
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream};
use cloudlysis_io_sim::node::{SimNode, Views};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_io_sim::store::SimStore;
use std::collections::BTreeSet;

/// Number of rows that one commit removes from a changed view. It is small, so that crashes between two such commits are
/// frequent.
const REMOVED_AT_ONCE_MAX: usize = 3;

/// The views of both editions, so that the number of a consumer does not depend on the deployed edition.
fn views(editions: &Editions) -> Views {
    let names = editions.first.projections.keys().chain(editions.next_views.projections.keys());
    BTreeSet::from_iter(names.cloned()).into_iter().collect()
}

pub(super) fn node(plan: &WorldPlan, editions: &Editions) -> SimNode<Projection> {
    let config = Config {
        definitions: editions.first.projections.clone(),
        partition: 0,
        replica: None,
        always_promotes: false,
        // Some deployments go back to a retired version, and others come after it was dropped.
        retention_ms: [0, 500, 3_600_000][(plan.seed % 3) as usize],
        // Shorter pauses than in a node give a world more builds.
        replacement_time_divisor: 10,
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
        moved: [].into(),
        consumers_expire: false,
        store_id: "projection-store".to_owned(),
        adopt: false,
        consumer_limits: plan.consumer,
        dead_letters_max: DEAD_LETTERS_MAX,
        removed_at_once_max: REMOVED_AT_ONCE_MAX,
        gas_max: GAS_MAX_DEFAULT,
        fairness: plan.fairness,
        seed: plan.seed,
        faults: plan.injected,
    };
    super::node::new(NodeId::Projection, config, plan).with_views(views(editions))
}

impl World {
    pub(super) fn begin_replica_fault(&mut self) {
        if let Some(fault) = self.plan.replica_fault {
            self.after(fault.at_ms * MS, Event::ReplicaFailed(fault));
        }
    }

    /// The names that the broker has.
    pub(super) fn consumers_of_views(&self) -> Vec<String> {
        let stream = PlatformStream::AggregateEvents.name();
        let names = self.broker.engine().into_iter().flat_map(|engine| engine.consumer_names(stream));
        names.filter(|name| ConsumerRole::Projection.is_of(name)).map(str::to_owned).collect()
    }

    /// The consumers of the node expire at once, so that only the list of members shows it.
    pub(super) fn on_replica_failed(&mut self, fault: ReplicaFault) -> Result<(), Violation> {
        if !self.broker.is_up() {
            self.after(100 * MS, Event::ReplicaFailed(fault));
            return Ok(());
        }
        self.keep_down(NodeId::Projection, self.now_ns + fault.away_ms * MS)?;

        for consumer in self.consumers_of_views() {
            self.delete_consumer(PlatformStream::AggregateEvents, consumer)?;
        }

        let mut line = format!("the projection node is away for {} ms", fault.away_ms);
        if fault.loses_store {
            let node = &mut self.nodes.projection;
            node.end_process();
            node.store = SimStore::default();
            node.config.store_id.push_str("-new");
            node.config.adopt = true;
            self.backup = None;
            self.oracles.views.on_restored();
            line.push_str(", and loses its store");
        }
        self.oracles.findings.background.add(self.now_ns, line);
        Ok(())
    }
}

impl Shell for Projection {
    fn node(nodes: &mut Nodes, _: NodeId) -> &mut SimNode<Self> {
        &mut nodes.projection
    }

    fn stopped(deadline_ms: u64) -> Input {
        Input::Stopped { deadline_ms }
    }

    fn deadline_of_stop(input: &Input) -> Option<u64> {
        if let Input::Stopped { deadline_ms } = input { Some(*deadline_ms) } else { None }
    }

    fn apply_deployment(config: &mut Config, editions: &Editions, random: &mut Rng) {
        let app = if random.one_in(2) { &editions.first } else { &editions.next_views };
        config.definitions.clone_from(&app.projections);
    }

    fn set_tenants(config: &mut Config, tenants: &Tenants) {
        config.tenants = tenants.clone();
    }

    /// Views request nothing but messages, and those come again.
    fn in_flight(&self) -> usize {
        0
    }

    fn before_turn(world: &mut World, _: NodeId, inputs: &mut [Input]) -> Result<(), Violation> {
        for input in inputs {
            if let Input::Consumer { view, input: of_consumer } = input
                && !world.admits_input(Reader::View(view), of_consumer)?
            {
                *input = Input::EventsMissed { view: view.clone() };
            }
        }
        Ok(())
    }

    fn observe(world: &mut World, id: NodeId, output: &Output) -> Result<(), Violation> {
        let Output::Consumer { view, output } = output else { return Ok(()) };
        world.on_output_of_member(Reader::View(view), output);
        world.check_ack(id, output)
    }
}
