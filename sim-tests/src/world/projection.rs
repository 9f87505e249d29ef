//! The projection node in the simulated world: carries out its effects as `nodes::projection` does in production.

use super::event::NodeId;
use super::node::Node;
use super::shell::Shell;
use super::{Nodes, World};
use crate::app::{next_edition, shop};
use crate::oracles::Violation;
use crate::plan::{DEAD_LETTERS_MAX, Plan};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::projection::{Config, Effect, Input, Projection};
use cloudlysis_core::runner::operate::OperationResult;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_sim::edge::{ConsumerIndex, Fact, NO_CONSUMER};
use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// Number of rows that one commit removes from a changed view. It is small, so that crashes between two such commits are
/// frequent.
const REMOVED_AT_ONCE_MAX: usize = 3;

/// The views of both editions, so that the number of a consumer does not depend on the deployed edition.
static VIEWS: LazyLock<BTreeSet<Name>> =
    LazyLock::new(|| shop().projections.keys().chain(next_edition().projections.keys()).cloned().collect());

/// The first versions of all views come first, then the second ones.
fn version_of(consumer: ConsumerIndex) -> Option<Name> {
    let view = VIEWS.iter().nth(usize::from(consumer) % VIEWS.len())?;
    match usize::from(consumer) / VIEWS.len() {
        0 => Some(view.clone()),
        earlier => format!("{view}-v{}", earlier + 1).parse().ok(),
    }
}

pub(super) fn node(plan: &Plan) -> Node<Projection> {
    let config = Config {
        definitions: shop().projections.clone(),
        partition: 0,
        replica: None,
        always_promotes: false,
        // Some deployments go back to a retired version, and others come after it was dropped.
        retention_ms: [0, 500, 3_600_000][(plan.seed % 3) as usize],
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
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
    Node::new(NodeId::Projection, config, plan)
}

impl Shell for Projection {
    fn node(nodes: &mut Nodes, _: NodeId) -> &mut Node<Self> {
        &mut nodes.projection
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

    fn apply_deployment(config: &mut Config, random: &mut Rng) {
        let app = if random.one_in(2) { shop() } else { next_edition() };
        config.definitions.clone_from(&app.projections);
    }

    fn fact(_: &Config, fact: Fact) -> Option<Input> {
        let view = version_of;
        match fact {
            Fact::Consumer(consumer, input) => Some(Input::Consumer { view: view(consumer)?, input }),
            Fact::Delivered(consumer, delivery) => Some(Input::Delivered { view: view(consumer)?, delivery }),
            Fact::Published(..) | Fact::MessageRead(..) | Fact::Loaded(..) => None,
        }
    }

    fn set_tenants(config: &mut Config, tenants: &Tenants) {
        config.tenants = tenants.clone();
    }

    fn in_flight(&self) -> usize {
        0
    }

    fn perform(world: &mut World, id: NodeId, effect: Effect) -> Result<(), Violation> {
        match effect {
            Effect::Consumer { view, effect } => {
                let consumer = (0..NO_CONSUMER)
                    .find(|index| version_of(*index).as_ref() == Some(&view))
                    .unwrap_or(NO_CONSUMER);
                world.perform_consumer_effect(id, consumer, effect)
            }
            Effect::Answered(answered) => {
                let answer = answered.answer.map(OperationResult::DeadLetters);
                world.on_dead_letter_operator_answered(answered.ticket, &answered.operation, &answer)
            }
            Effect::ViewAnswered(_)
            | Effect::RowChanged(_)
            | Effect::Progressed { .. }
            | Effect::KeyBlocked(_) => Ok(()),
            Effect::Drained(report) => world.on_drained::<Self>(id, report),
        }
    }
}
