//! The runner in the simulated world: carries out its effects as `nodes::runner` does in production.

use super::event::{Caller, NodeId};
use super::node::Node;
use super::shell::Shell;
use super::{Nodes, World};
use crate::app::{next_edition, shop};
use crate::oracles::Violation;
use crate::plan::{DEAD_LETTERS_MAX, Plan};
use cloudlysis_core::Invariant;
use cloudlysis_core::consumer::Effect as ConsumerEffect;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::outbox;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::runner::{Config, Effect, Input, Mode, Runner, Source};
use cloudlysis_io_sim::edge::{ConsumerIndex, Fact, NO_CONSUMER, Publisher};
use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeMap;

/// The complete runner, or only its part for sagas.
pub(super) fn node(plan: &Plan) -> Node<Runner> {
    let mode = if plan.halves { Mode::Sagas } else { Mode::Combined(plan.dispatch) };
    runner_node(plan, NodeId::Runner, mode)
}

/// The part of the runner for effects.
pub(super) fn effects_node(plan: &Plan) -> Node<Runner> {
    runner_node(plan, NodeId::Effects, Mode::Effects)
}

/// A second runner like the first one, but with its own disk, for this partition.
pub(super) fn duplicate(plan: &Plan, partition: u32) -> Node<Runner> {
    let mut node = runner_node(plan, NodeId::DuplicateRunner, node(plan).config.mode);
    node.config.partition = partition;
    node
}

fn runner_node(plan: &Plan, id: NodeId, mode: Mode) -> Node<Runner> {
    let app = shop();
    let (sagas, schedules, effects) = match mode {
        Mode::Combined(_) => (app.sagas.clone(), app.schedules.clone(), app.effects.clone()),
        Mode::Sagas => (app.sagas.clone(), app.schedules.clone(), BTreeMap::new()),
        Mode::Effects => (BTreeMap::new(), BTreeMap::new(), app.effects.clone()),
    };
    let config = Config {
        sagas,
        natives: app.natives.clone(),
        effects,
        schedules,
        mode,
        partition: 0,
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
        store_id: format!("{id}-store"),
        adopt: false,
        consumer_limits: plan.consumer,
        outbox_limits: plan.outbox,
        effect_limits: plan.effect,
        schedule_limits: plan.schedule,
        dead_letters_max: DEAD_LETTERS_MAX,
        retention_ms: plan.retention_ms,
        gas_max: GAS_MAX_DEFAULT,
        fairness: plan.fairness,
        seed: plan.seed,
        faults: plan.injected,
    };
    Node::new(id, config, plan)
}

fn source(consumer: ConsumerIndex) -> Option<Source> {
    Source::ALL.get(usize::from(consumer)).copied()
}

impl Shell for Runner {
    fn node(nodes: &mut Nodes, id: NodeId) -> &mut Node<Self> {
        nodes.runner_of_mut(id)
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

    fn fact(_: &Config, fact: Fact) -> Option<Input> {
        match fact {
            Fact::Consumer(consumer, input) => Some(Input::Consumer { source: source(consumer)?, input }),
            Fact::Delivered(consumer, delivery) => {
                Some(Input::Delivered { source: source(consumer)?, delivery })
            }
            Fact::Published(Publisher::Outbox, token, outcome) => {
                Some(Input::Outbox(outbox::Input::PublishAnswered { token, outcome }))
            }
            Fact::MessageRead(token, outcome) => {
                Some(Input::Outbox(outbox::Input::MessageRead { token, outcome }))
            }
            Fact::Published(..) | Fact::Loaded(..) => None,
        }
    }

    fn apply_deployment(config: &mut Config, random: &mut Rng) {
        let app = if random.one_in(2) { shop() } else { next_edition() };
        if config.mode != Mode::Effects {
            config.sagas.clone_from(&app.sagas);
        }
    }

    fn set_tenants(config: &mut Config, tenants: &Tenants) {
        config.tenants = tenants.clone();
    }

    fn in_flight(&self) -> usize {
        self.outbox().in_flight() + self.effects().in_flight()
    }

    fn before_turn(world: &mut World, id: NodeId, inputs: &[Input]) {
        world.record_foreign_consumers(id, inputs);
    }

    fn perform(world: &mut World, id: NodeId, effect: Effect) -> Result<(), Violation> {
        world.check_duplicate(id, &effect)?;
        // Calls and commands have tokens that are unique only within one runner. So the second runner never gets answers to
        // them.
        if id == NodeId::DuplicateRunner
            && matches!(effect, Effect::Effect(_) | Effect::Outbox(outbox::Effect::Submit { .. }))
        {
            return Ok(());
        }
        match effect {
            Effect::Consumer { source, effect } => {
                let position = Source::ALL.iter().position(|other| *other == source);
                let consumer =
                    position.and_then(|index| ConsumerIndex::try_from(index).ok()).unwrap_or(NO_CONSUMER);
                world.perform_consumer_effect(id, consumer, effect)
            }
            Effect::Outbox(effect) if world.nodes.runner_of(id).drained => {
                let detail = format!("{id} has reported its drain, and then asks for {effect:?}");
                Err(Violation::new(Invariant::Drn5, detail))
            }
            Effect::Outbox(effect) => {
                world.perform_outbox_effect(id, effect);
                Ok(())
            }
            Effect::Effect(effect) => {
                let rows = world.nodes.runner_of(id).store.committed();
                let sagas = world.nodes.runner.store.committed();
                world.oracles.on_execute(world.now_ns, &rows, &sagas, &effect)?;
                world.call(effect);
                Ok(())
            }
            Effect::EntryEnded(_) | Effect::Finished(_) | Effect::KeyBlocked(_) => Ok(()),
            Effect::Answered(answered) => world.on_operator_answered(&answered),
            Effect::Drained(report) => world.on_drained::<Self>(id, report),
        }
    }
}

impl World {
    fn perform_outbox_effect(&mut self, id: NodeId, effect: outbox::Effect) {
        self.oracles.publishes.on_outbox_effect(id, &effect);
        let edge = self.edge(id);
        let connection = edge.connection();
        let request = match effect {
            outbox::Effect::Submit { token, command } => {
                self.submits.insert(token);
                let caller = Caller::Runner { life: self.nodes.runner.deaths, token };
                self.submit(caller, Box::new(command));
                return;
            }
            outbox::Effect::Publish { token, stream: _, subject, headers, payload } => {
                edge.publish(Publisher::Outbox, token, subject, headers, payload.into())
            }
            outbox::Effect::ReadMessage { token, stream, subject, place } => {
                edge.look(token, stream, subject, place)
            }
        };
        self.send_request(id, connection, request);
    }

    /// Carries out an effect of a consumer. Before an ack is sent, INV-CONSUMER-1 is checked.
    pub(super) fn perform_consumer_effect(
        &mut self,
        id: NodeId,
        consumer: ConsumerIndex,
        effect: ConsumerEffect,
    ) -> Result<(), Violation> {
        if let ConsumerEffect::Ack { ack } | ConsumerEffect::Term { ack, .. } = &effect {
            let rows = match id {
                NodeId::Aggregate(_) | NodeId::Projection => self.nodes.projection.store.committed(),
                NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                    self.nodes.runner_of(id).store.committed()
                }
            };
            self.oracles.on_ack(id, &rows, ack)?;
        }
        let edge = self.edge(id);
        let connection = edge.connection();
        match edge.consumer(consumer, effect) {
            (Some(conversation), Some(input)) => self.send_request(id, connection, (conversation, input)),
            (None, Some(input)) => self.send(id, connection, input),
            (_, None) => {}
        }
        Ok(())
    }
}
