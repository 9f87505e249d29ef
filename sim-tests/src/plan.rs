//! Draws the plan of a run from its seed: scenario, fault rates, limits and number of clients.
//!
//! Seeds differ not only in their random numbers, but also in the kind of run: whole groups of faults are on or off, limits
//! have extreme values, and there are three levels of fault rates. With uniformly distributed faults there would never be a
//! long outage.

use crate::action::Action;
use crate::chance::RandomFaults;
use crate::departure::Departure;
use crate::deployment::Deployment;
use crate::disaster::Disaster;
use crate::fault_kinds::{Faults, OneIn};
use crate::generated::{Feature, HIDE_RACES, Shape};
use crate::node_id::NodeId;
use crate::outages::{Loss, Outage, ReplicaFault, Troubles};
use cloudlysis_core::faults::{InjectedFault, InjectedFaults};
use cloudlysis_core::registry::faults;
use cloudlysis_core::saga::Dispatch;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Checks, aggregate, consumer, effect, fairness, outbox, timers};
use cloudlysis_io_sim::network::Delays;
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_io_sim::services::Keys;
use std::num::NonZeroU64;

cloudlysis_machine::named_enum! {
    /// What a world is mostly about.
    pub enum Application {
        /// Many orders and transfers.
        Shop = "shop",
        /// Manifests that the seed generates.
        Generated = "generated",
    }
}

cloudlysis_machine::named_enum! {
    /// The group of faults that are possible in a run.
    pub enum Scenario {
        /// All contract faults.
        Everything = "everything",
        /// No faults.
        Calm = "calm",
        /// Crashes of nodes, and errors of their stores.
        Crashes = "crashes",
        /// A broker that crashes, answers with errors, and loses what its contract allows.
        SimulatedServer = "broker",
        /// Slow networks and cut connections.
        Network = "network",
        /// Services that fail before or after they carried out the request.
        Services = "outside",
        /// Two owners of the aggregates at the same time.
        Owners = "owners",
        /// Faults of a cluster: leader changes, slow quorums, server restarts, outdated responses, and full disks.
        Cluster = "cluster",
        /// Actions of operators: drains, repeated and unreadable messages, clock jumps, and a view's store that is restored from
        /// a backup.
        Operators = "operators",
        /// Faults that violate the contract: lost messages, and streams that disappear and return.
        Disaster = "disaster",
    }
}

impl Scenario {
    /// The scenarios in which the broker keeps its contract: all but the last one.
    pub const CONTRACT: &[Self] = Self::ALL.split_last().expect("there are scenarios").1;
}

/// The runbook for a lost runner relies on correct clocks, and on consumers that know how far it was.
const SCENARIOS_WITH_LOSS: [Scenario; 5] =
    [Scenario::Calm, Scenario::Crashes, Scenario::Network, Scenario::Services, Scenario::Owners];

/// Longer than any run.
pub const RETENTION_MS_LONG: u64 = 30 * 24 * 3_600_000;
/// Longer than any run.
pub const RETRY_MS_LONG: u64 = 24 * 3_600_000;
/// Shorter than some outages.
const RETRY_MS_SHORT: u64 = 2_000;
/// Shorter than some runs.
const RETENTION_MS_SHORT: u64 = 4_000;

/// The maximum number of dead letters: more than any run has.
pub const DEAD_LETTERS_MAX: u64 = 10_000;

/// With a check after every turn, these comparisons took three quarters of the time.
const CHECKS_RARE: Checks = Checks::EveryTurns(NonZeroU64::new(32).expect("not zero"));

/// How often nodes check whether their streams were replaced or damaged, in milliseconds.
pub const AUDIT_MS: u64 = 2_000;
/// How long a stream must contradict the node's state before the node stops, in milliseconds. It is longer than a server can
/// answer after it lost its cluster.
pub const CONFIRM_MS: u64 = 12_000;

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct WorldPlan {
    pub seed: u64,
    pub scenario: Scenario,
    pub application: Application,
    pub shape: Shape,
    pub faults: Faults,
    /// Number of tenants, at least two.
    pub tenants: u64,
    pub orders: u64,
    /// Number of transfers between accounts.
    pub transfers: u64,
    /// Average time between two operations of clients, in milliseconds.
    pub pause_ms: u64,
    /// Number of aggregate nodes that run at the same time.
    pub owners: u8,
    /// The replicas in the configuration of the streams. They determine the order in which a publish is checked.
    pub replicas: u8,
    /// How payments and parcels treat idempotency keys.
    pub keys: Keys,
    /// Their status for a key whose first request is still being processed.
    pub busy_status: u16,
    pub delays: Delays,
    /// How long an adapter waits for a response, in milliseconds.
    pub request_timeout_ms: u64,
    pub consumer: consumer::Limits,
    /// Limits of the time slices of tenants.
    pub fairness: fairness::Limits,
    pub aggregate: aggregate::Limits,
    pub outbox: outbox::Limits,
    pub effect: effect::Limits,
    /// Limits of the timers.
    pub schedule: timers::Limits,
    pub dispatch: Dispatch,
    /// Whether sagas and effects run in two processes.
    pub halves: bool,
    /// The partition of a second runner that is started by mistake beside the first one.
    pub duplicate: Option<u32>,
    /// Whether operators pause and resume sagas and schedules.
    pub operators: bool,
    /// Whether these operators use batches for sagas.
    pub batches: bool,
    /// The retention of finished instances and effects, in milliseconds.
    pub retention_ms: u64,
    /// Whether restarts of the runner switch between two editions of the manifests.
    pub deploys: bool,
    /// The deployments with a plan. A world with these has no editions.
    pub deployments: Vec<Deployment>,
    pub outages: Vec<Outage>,
    pub loss: Option<Loss>,
    pub troubles: Troubles,
    /// What happens to the machine of the projection node.
    pub replica_fault: Option<ReplicaFault>,
    /// Whether tenants join the partition during the run.
    pub placement: bool,
    /// Some tenants leave the runner during the run.
    pub departure: Option<Departure>,
    /// When the application gets its sagas, if it begins without them.
    pub first_sagas_at_ms: Option<u64>,
    /// The disaster, and the stream that it damages.
    pub disaster: Option<(Disaster, PlatformStream)>,
    /// Which of the randomly drawn faults happen.
    pub random_faults: RandomFaults,
    /// Additional actions, with their times in milliseconds.
    pub actions: Vec<(u64, Action)>,
    /// How often the state of a node is compared with its store.
    pub checks: Checks,
    /// The injected fault, if there is one.
    pub injected: InjectedFaults,
}

impl WorldPlan {
    /// The plan of a seed. The order of the draws is part of each seed; a value from a `fork` does not move the others.
    pub fn draw(application: Application, seed: u64, scenario: Scenario, injected: InjectedFaults) -> Self {
        let shop = Self::draw_shop(seed, scenario, injected);
        match application {
            Application::Shop => shop,
            Application::Generated if scenario == Scenario::Disaster => Self::draw_lost_store(seed, injected),
            Application::Generated => shop.with_generated(),
        }
    }

    /// The disaster of a generated world is the loss of the runner's store.
    fn draw_lost_store(seed: u64, injected: InjectedFaults) -> Self {
        let mut rng = Rng::new(seed).fork("lost store");
        let scenario = *rng.pick(&SCENARIOS_WITH_LOSS);
        let mut plan = Self::draw_shop(seed, scenario, injected).with_generated();

        // Only without these can an oracle know how the racing sagas must be rebuilt.
        let is_about_races = rng.fork("races").one_in(4);
        if is_about_races {
            plan.shape.features.retain(|feature| !HIDE_RACES.contains(feature));
            plan.shape.features.extend([Feature::Races, Feature::Effects]);
            plan.deployments.clear();
            // After an outage, a deadline begins later than its event.
            plan.outages.push(Outage {
                node: Some(NodeId::Runner),
                at_ms: 0,
                length_ms: 500 * rng.within(1, 6),
            });
        }

        Self {
            loss: Some(Loss::draw(&mut rng)),
            operators: rng.one_in(2) && !is_about_races,
            // The editions begin only with the new store.
            deploys: rng.one_in(3) && plan.deployments.is_empty(),
            halves: false,
            placement: false,
            departure: None,
            first_sagas_at_ms: None,
            retention_ms: RETENTION_MS_LONG,
            ..plan
        }
    }

    /// The same kind of run, with a generated application in place of the shop.
    fn with_generated(mut self) -> Self {
        let mut rng = Rng::new(self.seed).fork("outages");
        self.application = Application::Generated;
        self.shape = draw_shape(self.seed, self.injected);
        self.deployments = Deployment::draw_all(self.seed, &self.shape);
        self.deploys &= self.deployments.is_empty();
        self.replica_fault = ReplicaFault::draw(&mut Rng::new(self.seed).fork("replica"));
        self.orders = 0;
        self.transfers = 0;
        // No oracle reads the histories of a second runner.
        self.duplicate = None;
        self.outages = (0..rng.within(0, 2)).map(|_| Outage::draw(&mut rng)).collect();
        self.operators |= rng.one_in(3);
        if self.replicas > 1 && self.faults.leader_change > 0 {
            self.faults.replication_slow = 6;
            self.faults.leader_outdated = 8;
        }

        // Both need a runner that has all tenants from the start.
        match rng.below(12) {
            _ if self.placement => {}
            0 => self.first_sagas_at_ms = Some(rng.within(0, 3_000)),
            1..=5 if !self.halves => self.departure = Some(Departure::draw(&mut rng)),
            _ => {}
        }

        self.troubles = Troubles::draw(&mut rng);
        if self.faults.node_kill > 0 && rng.one_in(3) {
            self.faults.slow_commit = 8;
        }
        // With these limits, no call waits for a place, and the oracle can judge its delay.
        if self.shape.has(Feature::Receivers) && rng.one_in(2) {
            self.effect.in_flight_max = 64;
            self.effect.tracked_max = 256;
        }
        self
    }

    /// The time of the last outage, loss or deployment, in milliseconds. The faults must not end before it.
    pub fn last_planned_ms(&self) -> u64 {
        let deployments = self.deployments.iter().map(|deployment| deployment.at_ms + deployment.gap_ms);
        let replica = self.replica_fault.map(|fault| fault.at_ms + fault.away_ms + 1);
        let outages = self.outages.iter().map(|outage| outage.at_ms + outage.length_ms);
        let loss = self.loss.map(|loss| loss.at_ms + 1);
        deployments.chain(replica).chain(outages).chain(loss).max().unwrap_or(0)
    }

    /// Whether the events of erased aggregates leave the stream. A runner that is rebuilt without them lacks instances.
    pub fn deletes_events(&self) -> bool {
        self.shape.has(Feature::Erasures) && self.loss.is_none()
    }

    fn draw_shop(seed: u64, scenario: Scenario, injected: InjectedFaults) -> Self {
        let mut rng = Rng::new(seed).fork("plan");
        let disaster = (scenario == Scenario::Disaster)
            .then(|| (*rng.pick(&Disaster::ALL), *rng.pick(&PlatformStream::ALL)));
        let replicas = match (scenario, disaster) {
            (Scenario::Cluster, _) => 3,
            (_, Some((Disaster::PowerLost, _))) => 1,
            _ => *rng.pick(&[1, 3]),
        };

        let faults = draw_faults(scenario, replicas, &mut rng);
        let request_timeout_ms = *rng.pick(&[500, 2_000, 5_000]);
        // An adapter always answers before the machine's timeout, except for the fault `answer_late`.
        let response_timeout_ms = request_timeout_ms * 4;
        let batch = *rng.pick(&[1, 2, 7, 64]);
        let fairness = draw_fairness(&mut rng.fork("fairness"));
        let two_owners = scenario == Scenario::Owners || (scenario == Scenario::Everything && rng.one_in(4));

        Self {
            seed,
            scenario,
            application: Application::Shop,
            shape: Shape::default(),
            faults,
            tenants: rng.within(2, 3),
            orders: rng.within(4, 24),
            // No oracle checks accounts after a disaster.
            transfers: if disaster.is_none() { *rng.fork("bank").pick(&[0, 0, 6, 18]) } else { 0 },
            pause_ms: *rng.pick(&[5, 50, 400]),
            owners: 1 + u8::from(two_owners),
            replicas,
            keys: *rng.pick(&[
                Keys::Ignored,
                Keys::Lost,
                Keys::Honoured,
                Keys::Honoured,
                Keys::Honoured,
                Keys::Honoured,
            ]),
            busy_status: *rng.fork("busy").pick(&[409, 409, 423, 422]),
            delays: if rng.one_in(4) {
                Delays { min_ns: 1_000_000, max_ns: 80_000_000 }
            } else {
                Delays { min_ns: 50_000, max_ns: 2_000_000 }
            },
            request_timeout_ms,
            consumer: consumer::Limits {
                max_deliver: draw_max_deliver(seed, injected),
                reuses_max: draw_reuses_max(seed, injected),
                ..draw_consumer_limits(batch, response_timeout_ms, &mut rng)
            },
            fairness,
            aggregate: draw_aggregate_limits(response_timeout_ms, fairness.slice_ns, &mut rng),
            outbox: draw_outbox_limits(response_timeout_ms, disaster.is_some(), &mut rng),
            effect: draw_effect_limits(&mut rng),
            schedule: timers::Limits {
                fired_max: *rng.pick(&[1, 4, 64]),
                clock_check_ms_max: 1_000,
                settle_ms: 25,
            },
            dispatch: *rng.fork("hand over").pick(&[Dispatch::Broker, Dispatch::Commit]),
            halves: disaster.is_none() && rng.fork("halves").one_in(4),
            // If a consumer was deleted, a second runner would be allowed to create it.
            duplicate: (disaster.is_none()
                && faults.consumer_deleted == 0
                && rng.fork("duplicate").one_in(4))
            .then(|| *rng.fork("duplicate's partition").pick(&[0, 1])),
            // After a disaster operators follow only the runbook.
            operators: disaster.is_none()
                && (scenario == Scenario::Operators || rng.fork("operators").one_in(4)),
            batches: scenario != Scenario::Operators && rng.fork("batches").one_in(2),
            // After a disaster the oracles need all instances and effects.
            retention_ms: match disaster {
                None => *rng.fork("keep").pick(&[RETENTION_MS_LONG, RETENTION_MS_LONG, RETENTION_MS_SHORT]),
                Some(_) => RETENTION_MS_LONG,
            },
            deploys: disaster.is_none() && (scenario == Scenario::Operators || rng.fork("deploys").one_in(2)),
            deployments: Vec::new(),
            outages: Vec::new(),
            loss: None,
            troubles: Troubles::default(),
            replica_fault: None,
            placement: disaster.is_none() && rng.fork("placement").one_in(3),
            departure: None,
            first_sagas_at_ms: None,
            disaster,
            random_faults: RandomFaults::All,
            actions: Vec::new(),
            checks: if rng.fork("checks").one_in(8) { Checks::EveryTurn } else { CHECKS_RARE },
            injected,
        }
    }
}

/// A step counts as one nanosecond. So some tenants are deferred after every message, others after some messages, and others
/// never.
fn draw_fairness(rng: &mut Rng) -> fairness::Limits {
    let slice_ns = *rng.pick(&[1, 4, 30, u64::MAX, u64::MAX, u64::MAX]);
    fairness::Limits { slice_ns, bytes_max: *rng.pick(&[1, 2_000, 1 << 30]) }
}

fn draw_shape(seed: u64, injected: InjectedFaults) -> Shape {
    const OF_RESTARTS: [InjectedFault; 3] = [
        faults::SAGA_RESTART_KEEPS_UNDONE,
        faults::SAGA_RESTART_IGNORES_LEFTOVERS,
        faults::EFFECT_HIDES_LOST_BODY,
    ];

    let mut shape = Shape::draw(seed);
    // The known seeds of the other injected faults were found without it.
    if injected != InjectedFaults::NONE && !OF_RESTARTS.into_iter().any(|fault| injected.has(fault)) {
        shape.features.remove(&Feature::Restarts);
    }
    shape
}

/// Some worlds pull their messages one at a time after each start. None crashes often enough to reach the limit.
fn draw_max_deliver(seed: u64, injected: InjectedFaults) -> u64 {
    // The known seeds of injected faults were found without it.
    if injected == InjectedFaults::NONE && Rng::new(seed).fork("max_deliver").one_in(4) { 1_000 } else { 0 }
}

/// Half of the worlds replace a consumer at each binding, which must always be safe.
fn draw_reuses_max(seed: u64, injected: InjectedFaults) -> u32 {
    // The known seeds of injected faults were found without it.
    if injected == InjectedFaults::NONE && Rng::new(seed).fork("keep a durable cursor").one_in(2) {
        2
    } else {
        0
    }
}

fn draw_consumer_limits(batch: u64, response_timeout_ms: u64, rng: &mut Rng) -> consumer::Limits {
    consumer::Limits {
        batch,
        in_flight_max: batch * rng.within(1, 2),
        ack_wait_ms: *rng.pick(&[1_000, 10_000]),
        pull_expires_ms: *rng.pick(&[2_000, 10_000]),
        heartbeat_ms: 500,
        request_timeout_ms: response_timeout_ms,
        confirm_ms: CONFIRM_MS,
        audit_ms: AUDIT_MS,
        rebind_ms: 20,
        rebind_ms_max: 2_000,
        max_deliver: 0,
        reuses_max: 0,
    }
}

fn draw_aggregate_limits(response_timeout_ms: u64, slice_ns: u64, rng: &mut Rng) -> aggregate::Limits {
    aggregate::Limits {
        commands_max: *rng.pick(&[4, 64]),
        commands_per_aggregate_max: *rng.pick(&[1, 2, 16]),
        attempts_max: *rng.pick(&[2, 4, 8]),
        load_messages_max: *rng.pick(&[1, 3, 64]),
        loading_ms_max: *rng.fork("loading").pick(&[20, 1_000, 10_000]),
        response_timeout_ms,
        audit_ms: AUDIT_MS,
        confirm_ms: CONFIRM_MS,
        backoff_ms: 20,
        backoff_ms_max: 500,
        slice_ns,
        refusals_max: 64,
    }
}

fn draw_outbox_limits(response_timeout_ms: u64, has_disaster: bool, rng: &mut Rng) -> outbox::Limits {
    outbox::Limits {
        in_flight_max: *rng.pick(&[1, 3, 64]),
        in_flight_tenant_max: *rng.fork("tenant places").pick(&[1, 2, 64]),
        tracked_max: *rng.pick(&[2, 8, 256]),
        tracked_tenant_max: *rng.fork("tenant window").pick(&[1, 8, 256]),
        attempt_timeout_ms: response_timeout_ms * 4,
        backoff_ms: 20,
        backoff_ms_max: 1_000,
        // After a disaster no operator releases dead letters.
        retry_ms_max: if has_disaster {
            RETRY_MS_LONG
        } else {
            *rng.fork("dead letters").pick(&[RETRY_MS_LONG, RETRY_MS_LONG, RETRY_MS_SHORT])
        },
    }
}

fn draw_effect_limits(rng: &mut Rng) -> effect::Limits {
    effect::Limits {
        in_flight_max: *rng.pick(&[1, 3, 64]),
        tracked_max: *rng.pick(&[2, 8, 256]),
        throttles_max: *rng.fork("lanes").pick(&[1, 2, 64, 64, 64, 64, 64, 64]),
        response_slack_ms: 500,
        circuit: effect::CircuitLimits {
            failures_max: *rng.fork("circuit").pick(&[1, 2, 5]),
            pause_ms: 100,
            pause_ms_max: 2_000,
        },
    }
}

fn draw_faults(scenario: Scenario, replicas: u8, rng: &mut Rng) -> Faults {
    if scenario == Scenario::Calm {
        return Faults::default();
    }

    // Three levels: few faults, many faults, or rare faults of one group.
    let (enabled_one_in, rarity) = *rng.pick(&[(3, 8), (2, 1), (6, 30)]);
    let whole = scenario == Scenario::Everything;

    // The rate of a fault. One that belongs to the scenario is on; in `Everything`, only some are.
    let mut family = |belongs: bool, one_in: OneIn| {
        let is_on = belongs && (!whole || rng.one_in(enabled_one_in));
        if is_on { one_in * rarity } else { 0 }
    };

    let within = |family_scenario: Scenario| whole || scenario == family_scenario;
    let crashes = within(Scenario::Crashes);
    let broker = within(Scenario::SimulatedServer);
    let network = within(Scenario::Network) || scenario == Scenario::Owners;
    let services = within(Scenario::Services);
    let operators = within(Scenario::Operators);
    let servers = within(Scenario::Cluster);
    let disaster = scenario == Scenario::Disaster;
    // With a single replica there is no leader to lose.
    let cluster = servers && replicas > 1;

    Faults {
        node_crash: family(crashes || disaster, 20),
        store_fault: family(crashes, 40),
        node_kill: family(crashes || services || disaster || within(Scenario::Owners), 150),
        broker_crash: family(broker, 600),
        request_lost: family(broker || network, 40),
        answer_lost: family(broker || network || disaster, 40),
        answer_wrong: family(broker, 20),
        broker_moves: family(broker, 80),
        connection_cut: family(network || broker, 400),
        slow_network: family(network, 400),
        rpc_lost: family(network || services || disaster, 20),
        call_fails: family(services, 3),
        answer_late: family(services, 12),
        clock_jump: family(operators, 200),
        republish: family(operators, 60),
        poison: family(operators, 80),
        drain: family(operators, 400),
        rollback: family(operators, 600),
        consumer_deleted: family(operators || broker, 300),
        leader_change: family(cluster, 150),
        quorum_slow: family(cluster, 15),
        info_stale: family(cluster, 80),
        store_full: family(servers, 200),
        server_stop: family(servers, 400),
        slow_consumer: family(servers, 20),
        heartbeat_lost: family(servers, 10),
        timer_late: family(servers, 40),
        broker_clock: family(servers, 200),
        slow_commit: 0,
        replication_slow: 0,
        leader_outdated: 0,
        cache_full: if scenario == Scenario::Owners { 20 } else { 0 },
    }
}
