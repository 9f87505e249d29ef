//! The projection node in the simulated world: its configuration, and what the oracles see of its outputs.

use super::shell::Shell;
use super::{Nodes, World};
use crate::app::{Application, Editions};
use crate::hotel::GUESTS;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::{DEAD_LETTERS_MAX, Plan};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::projection::{Config, Input, Output, Projection};
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_sim::node::{SimNode, Views};
use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeSet;

/// Number of rows that one commit removes from a changed view. It is small, so that crashes between two such commits are
/// frequent.
const REMOVED_AT_ONCE_MAX: usize = 3;

/// The views of both editions, so that the number of a consumer does not depend on the deployed edition.
fn views(application: Application, editions: &Editions) -> Views {
    let names: BTreeSet<Name> = application
        .views(&editions.first)
        .into_keys()
        .chain(application.views(&editions.next_views).into_keys())
        .collect();
    names.into_iter().collect()
}

pub(super) fn node(plan: &Plan, editions: &Editions) -> SimNode<Projection> {
    let config = Config {
        definitions: plan.application.views(&editions.first),
        partition: 0,
        replica: None,
        always_promotes: false,
        // Some deployments go back to a retired version, and others come after it was dropped.
        retention_ms: [0, 500, 3_600_000][(plan.seed % 3) as usize],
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
    super::node::new(NodeId::Projection, config, plan).with_views(views(plan.application, editions))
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
        let has_guests = config.definitions.keys().any(|view| view.as_str() == GUESTS);
        config.definitions = if has_guests { Application::Hotel } else { Application::Shop }.views(app);
    }

    fn set_tenants(config: &mut Config, tenants: &Tenants) {
        config.tenants = tenants.clone();
    }

    /// Views request nothing but messages, and those come again.
    fn in_flight(&self) -> usize {
        0
    }

    fn observe(world: &mut World, id: NodeId, output: &Output) -> Result<(), Violation> {
        if let Output::Consumer { output, .. } = output { world.check_ack(id, output) } else { Ok(()) }
    }
}
