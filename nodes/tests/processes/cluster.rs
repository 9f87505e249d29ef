//! A cluster of three NATS servers fails in several ways while orders are placed.
//!
//! ```text
//! leaders step down ─► each server is killed ─► two of three are stopped ─► the leader is frozen
//!     ─► all are stopped ─► all are killed at once ─► all are stopped
//! ```
//!
//! Each order is charged once, and no node halts. With compressed streams this fails, because the servers damage them when they
//! start after a crash. The last step makes them read the streams from their disks.

use crate::backup::run;
use crate::world::cluster::{Cluster, SERVERS};
use crate::world::{Fleet, World};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::process::Signal;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{note, seeded_rng};
use serde_json::Value;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const ORDERS_PER_FAILURE: usize = 30;
const CUSTOMERS: usize = 6;
/// How long the cluster has no majority. This is longer than the timeout of a request. It is also longer than a stream must
/// look wrong before a node halts.
const WITHOUT_MAJORITY: Duration = Duration::from_secs(20);
/// How long the leader is frozen. This is longer than the other servers wait before they elect a new leader.
const FROZEN: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
enum Failure {
    StepDown,
    Kill(usize),
    NoMajority,
    Freeze,
    StopAll,
    KillAll,
}

const FAILURES: [Failure; 6 + SERVERS] = [
    Failure::StepDown,
    Failure::Kill(0),
    Failure::Kill(1),
    Failure::Kill(2),
    Failure::NoMajority,
    Failure::Freeze,
    Failure::StopAll,
    Failure::KillAll,
    Failure::StopAll,
];

impl Failure {
    async fn apply(self, cluster: &mut Cluster, broker: &JetStreamClient) {
        match self {
            Self::StepDown => {
                for stream in PlatformStream::ALL {
                    let endpoint = format!("STREAM.LEADER.STEPDOWN.{stream}");
                    let response: ApiResponse<Value> = broker.api(&endpoint, &Value::Null).await;
                    assert!(matches!(response, ApiResponse::Ok(_)), "{stream}: {response:?}");
                }
            }
            Self::Kill(at) => {
                cluster.kill(at);
                cluster.restart(at).await;
            }
            Self::NoMajority => {
                let leader = cluster.leader(broker, PlatformStream::AggregateEvents).await;
                let stopped = [leader, (leader + 1) % SERVERS];
                stopped.iter().for_each(|at| cluster.kill(*at));
                tokio::time::sleep(WITHOUT_MAJORITY).await;
                for at in stopped {
                    cluster.restart(at).await;
                }
            }
            Self::Freeze => {
                let leader = cluster.leader(broker, PlatformStream::AggregateEvents).await;
                cluster.signal(leader, Signal::STOP);
                tokio::time::sleep(FROZEN).await;
                cluster.signal(leader, Signal::CONT);
            }
            Self::StopAll => {
                for at in 0..SERVERS {
                    cluster.stop(at).await;
                }
                for at in 0..SERVERS {
                    cluster.restart(at).await;
                }
            }
            Self::KillAll => {
                (0..SERVERS).for_each(|at| cluster.kill(at));
                for at in 0..SERVERS {
                    cluster.restart(at).await;
                }
            }
        }
        cluster.wait_until_replicated(broker).await;
    }
}

pub(crate) async fn each_order_is_charged_once_despite_server_failures(
    mut world: World,
    runner_flags: &[&str],
) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS_PER_FAILURE * FAILURES.len(), &mut rng);
    let fleet = Fleet::start(&world).await;
    let runner = fleet.runner(&world, runner_flags).await;
    let (shop, broker) = (fleet.gateway.shop(), world.broker().await);
    workload.add_stock_for_all(&shop).await;
    for (failure, orders) in FAILURES.into_iter().zip(workload.orders.chunks(ORDERS_PER_FAILURE)) {
        let (placed, mut placed_count) = watch::channel(0);
        let at_least = usize::try_from(rng.below(ORDERS_PER_FAILURE as u64 / 2)).expect("an index");
        let started = Instant::now();
        let cluster = world.cluster();
        let failing = async {
            placed_count.wait_for(|placed| *placed >= at_least).await.expect("orders are being placed");
            failure.apply(cluster, &broker).await;
        };
        let (repeated, ()) = tokio::join!(Workload::place_some(orders, &shop, CUSTOMERS, &placed), failing);
        note(&format!(
            "{failure:?} after {at_least} orders: {repeated} answers repeated; {:?}",
            started.elapsed()
        ));
    }
    let (views, sagas) = (fleet.projection.shop(), runner.shop());
    let final_state = FinalState::read(
        world.services.client(),
        &broker,
        &shop,
        &[("projection", &views), ("runner", &sagas)],
    )
    .await;
    note(&format!("{final_state}"));
    final_state.assert_consistent(&workload);
    for node in [&fleet.aggregate, &fleet.projection, &runner] {
        let (status, ready) = node.shop().get("/ready").await.expect("a response");
        assert_eq!(status, 200, "{ready}");
    }

    let compress = ["stream", "update", "AGGREGATE_EVENTS", "--compress", "--broker", &world.broker_url()];
    let (code, output) = run(&world, &compress).await;
    assert!(code == 2 && output.contains("can lose messages"), "{output}");
}
