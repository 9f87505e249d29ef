//! The runner in the simulated world: its configuration, and what the oracles see of its outputs.

use super::members::Reader;
use super::shell::Shell;
use super::{Nodes, World};
use crate::app::Editions;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::{DEAD_LETTERS_MAX, WorldPlan};
use cloudlysis_core::Wall;
use cloudlysis_core::consumer::{ConsumerStatus, Output as ConsumerOutput};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_core::outbox;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::{Config, Input, Mode, Output, Runner, Source};
use cloudlysis_core::saga::SagaVersion;
use cloudlysis_io_sim::node::SimNode;
use cloudlysis_io_sim::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The complete runner, or only its part for sagas.
pub(super) fn node(plan: &WorldPlan, editions: &Editions) -> SimNode<Runner> {
    let mode = if plan.halves { Mode::Sagas } else { Mode::Combined(plan.dispatch) };
    runner_node(plan, editions, NodeId::Runner, mode)
}

/// The part of the runner for effects.
pub(super) fn effects_node(plan: &WorldPlan, editions: &Editions) -> SimNode<Runner> {
    runner_node(plan, editions, NodeId::Effects, Mode::Effects)
}

/// A second runner like the first one, but with its own disk, for this partition.
pub(super) fn duplicate(plan: &WorldPlan, editions: &Editions, partition: u32) -> SimNode<Runner> {
    let mut node = runner_node(plan, editions, NodeId::DuplicateRunner, node(plan, editions).config.mode);
    node.config.partition = partition;
    node
}

/// Gives a runner the definitions that its mode needs.
pub(super) fn set_application(config: &mut Config, app: &App, deployed_at: Option<Wall>) {
    if config.mode != Mode::Effects {
        config.sagas.clone_from(&app.sagas);
        config.schedules.clone_from(&app.schedules);
        let version = SagaVersion { deployed_at, sagas: app.sagas.clone() };
        config.saga_versions.extend((app.version() > 0).then_some((app.version(), version)));
    }
    if config.mode != Mode::Sagas {
        config.effects = app.effects.clone();
    }
    config.current_pins = app.pins();
    config.view_sources = app.view_sources();
    config.is_deployed = app.version() > 0;
}

fn runner_node(plan: &WorldPlan, editions: &Editions, id: NodeId, mode: Mode) -> SimNode<Runner> {
    let app = &editions.first;
    let mut config = Config {
        sagas: BTreeMap::new(),
        natives: app.natives.clone(),
        effects: BTreeMap::new(),
        schedules: BTreeMap::new(),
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
        view_sources: app.view_sources(),
        stored_app: None,
        is_deployed: false,
        // No instance of a world has so many sources that the usual limit would move them to rows.
        listed_sources_max: [0, 1, cloudlysis_core::defaults::LISTED_SOURCES_MAX][(plan.seed % 3) as usize],
        // No inbox of a world needs more steps than a usual turn has.
        inbox_steps_max: if plan.seed.is_multiple_of(2) {
            1
        } else {
            cloudlysis_core::runner::INBOX_STEPS_MAX
        },
        saga_versions: BTreeMap::new(),
        current_pins: BTreeSet::new(),
        fairness: plan.fairness,
        seed: plan.seed,
        faults: plan.injected,
    };
    set_application(&mut config, app, None);
    super::node::new(id, config, plan)
}

impl Shell for Runner {
    fn node(nodes: &mut Nodes, id: NodeId) -> &mut SimNode<Self> {
        nodes.runner_of_mut(id)
    }

    fn stopped(deadline_ms: u64) -> Input {
        Input::Stopped { deadline_ms }
    }

    fn deadline_of_stop(input: &Input) -> Option<u64> {
        if let Input::Stopped { deadline_ms } = input { Some(*deadline_ms) } else { None }
    }

    fn apply_deployment(config: &mut Config, editions: &Editions, random: &mut Rng) {
        let app = if random.one_in(2) { &editions.first } else { &editions.next };
        for (name, saga) in &mut config.sagas {
            saga.clone_from(&app.sagas[name]);
        }
    }

    fn delay_commit(world: &mut World, id: NodeId, outputs: &mut Vec<Output>) {
        world.delay_commit(id, outputs);
    }

    fn set_tenants(config: &mut Config, tenants: &Tenants) {
        config.tenants = tenants.clone();
    }

    fn in_flight(&self) -> usize {
        self.outbox().in_flight() + self.effects().in_flight()
    }

    fn before_turn(world: &mut World, id: NodeId, inputs: &mut [Input]) -> Result<(), Violation> {
        world.record_foreign_consumers(id, inputs);
        world.record_stale_deliveries(id, inputs);

        for input in inputs {
            if let Input::Consumer { source: Source::Events, input } = input {
                world.admits_input(Reader::Sagas, input)?;
            }
        }
        Ok(())
    }

    fn observe(world: &mut World, id: NodeId, output: &Output) -> Result<(), Violation> {
        world.check_duplicate(id, output)?;
        if Self::is_dropped(id, output) {
            return Ok(());
        }

        match output {
            Output::Consumer { source, output } => {
                if *source == Source::Events {
                    world.on_output_of_member(Reader::Sagas, output);
                }
                world.check_ack(id, output)
            }
            Output::Outbox(output) if world.hosts[id].drained => {
                let detail = format!("{id} has reported its drain, and then asks for {output:?}");
                Err(Violation::new(invariants::DRN_5, detail))
            }
            Output::Outbox(output) => {
                world.oracles.publishes.on_outbox_output(id, output);
                Ok(())
            }
            Output::Effect(call) => {
                let rows = world.nodes.runner_of(id).store.committed();
                let sagas = world.nodes.runner.store.committed();
                world.oracles.on_execute(world.now_ns, &rows, &sagas, call)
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
            | Output::Drained(_) => Ok(()),
        }
    }

    /// Calls and commands have tokens that are unique only within one runner. So the second runner never gets answers to
    /// them.
    fn is_dropped(id: NodeId, output: &Output) -> bool {
        id == NodeId::DuplicateRunner
            && matches!(output, Output::Effect(_) | Output::Outbox(outbox::Output::Submit { .. }))
    }
}

impl World {
    /// Checks INV-CONSUMER-1 and INV-CONSUMER-5, if this output of a consumer is an ack.
    pub(super) fn check_ack(&self, id: NodeId, output: &ConsumerOutput) -> Result<(), Violation> {
        let (ConsumerOutput::Ack { ack } | ConsumerOutput::Term { ack, .. }) = output else { return Ok(()) };
        if self.hosts[id].stale_acks.contains(ack) {
            return Err(Violation::new(
                invariants::CONSUMER_5,
                format!("{id} acks {ack} of an earlier generation"),
            ));
        }
        self.oracles.on_ack(id, &self.rows_of(id), ack)
    }

    /// A consumer that is not bound before a turn has pulled nothing in its next generation.
    fn record_stale_deliveries(&mut self, id: NodeId, inputs: &[Input]) {
        let runner = self.nodes.runner_of(id).machine();
        let is_bound = |wanted: &Source| {
            runner
                .consumers()
                .any(|(source, consumer)| source == wanted && consumer.status() == ConsumerStatus::Bound)
        };

        let mut acks = Vec::new();
        for input in inputs {
            if let Input::Delivered { source, delivery } = input
                && !is_bound(source)
            {
                acks.push(delivery.ack.clone());
            }
        }
        self.hosts[id].stale_acks = acks;
    }
}
