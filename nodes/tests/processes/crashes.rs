//! SIGKILL at the most dangerous moments for a runner (RUN-14): work is committed but not sent; work is sent but its response
//! has not arrived; a call is in flight; messages that were applied are delivered again.
//!
//! For most moments, a proxy first blocks one direction of the connection to the broker, so that the moment does not depend
//! on luck. The process is the normal binary. After the test, the final state must be consistent. A service may get a call
//! more than once only if the audit of effects says that this is possible.

use crate::world::{Direction, Node, World, cloudlysis};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_testkit::shop::Shop;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{PATIENCE, env_number, eventually, note, seeded_rng};
use serde_json::Value;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The default number of sagas. `CLOUDLYSIS_SAGAS` overrides it.
const ORDERS: usize = 60;
const CUSTOMERS: usize = 8;
const KILLS: usize = 3;
/// Timeout for the dangerous moment of the later kills. If it does not come, all work was already finished, and the kill is an ordinary one.
const MOMENT_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximal delay before the second kill, so that deliveries are in progress.
const DELAY_MS_MAX: u64 = 60;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Moment {
    CommittedNotSent,
    SentWithoutResponse,
    CallInFlight,
    Redelivery,
}

pub(crate) async fn killed_after_a_commit_before_anything_is_sent(world: World) {
    run(world, Moment::CommittedNotSent).await;
}

pub(crate) async fn killed_after_work_is_sent_before_its_response(world: World) {
    run(world, Moment::SentWithoutResponse).await;
}

pub(crate) async fn killed_during_a_call(world: World) {
    run(world, Moment::CallInFlight).await;
}

pub(crate) async fn killed_during_redelivery(world: World) {
    run(world, Moment::Redelivery).await;
}

async fn run(mut world: World, moment: Moment) {
    let mut rng = seeded_rng();
    let orders = env_number("CLOUDLYSIS_SAGAS", ORDERS);
    let started = Instant::now();
    let workload = Workload::random(orders, &mut rng);
    world.link().await;
    let mut node = world.start_dev("data", &["--hand-over", "broker"]).await;
    node.ready().await;
    let shop = node.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let kills = async {
        let mut moments_met = 0;
        for kill in 1..=KILLS {
            let at_least = orders * kill / (KILLS + 1);
            placed_count.wait_for(|placed| *placed >= at_least).await.expect("orders are being placed");
            // One kill must come at the moment, however slow the machine is.
            let limit = if moments_met == 0 { PATIENCE } else { MOMENT_TIMEOUT };
            moments_met += usize::from(kill_at(&world, &mut node, moment, limit, &mut rng).await);
        }
        moments_met
    };
    let (repeated, moments_met) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), kills);
    let final_state = world.final_state(&node).await;
    final_state.assert_consistent(&workload);
    let (ambiguous, called_twice) = audit(&world, &node).await;
    note(&format!(
        "{moment:?}: {moments_met} of {KILLS} kills came at the moment; {repeated} answers repeated; {ambiguous} effects are \
         ambiguous in the ledger, and {called_twice} calls reached a service more than once; {final_state}; {:?}",
        started.elapsed()
    ));
    assert!(moments_met > 0, "no kill came at the dangerous moment");
}

/// Creates the moment, kills the node and starts it again. Returns whether the moment came within `limit`.
async fn kill_at(world: &World, node: &mut Node, moment: Moment, limit: Duration, rng: &mut Rng) -> bool {
    let shop = node.shop();
    // The services do not answer yet, so there is a call in flight. Its result must be sent later.
    world.services.pause();
    let met = wait_until_positive(&shop, "cloudlysis_effects_in_flight", limit).await
        && match moment {
            Moment::CommittedNotSent | Moment::Redelivery => {
                block_and_wait_for_work(world, &shop, Direction::ToBroker, limit).await
            }
            Moment::SentWithoutResponse => {
                block_and_wait_for_work(world, &shop, Direction::ToNodes, limit).await
            }
            Moment::CallInFlight => true,
        };
    node.kill();
    world.services.resume();
    world.link_to_broker().repair();
    node.restart().await;
    if moment == Moment::Redelivery {
        // Messages whose acks were lost are delivered again now.
        node.ready().await;
        tokio::time::sleep(Duration::from_millis(rng.below(DELAY_MS_MAX))).await;
        node.kill();
        node.restart().await;
    }
    met
}

/// Blocks a direction, lets the services answer, and waits until the node tries to send work.
async fn block_and_wait_for_work(world: &World, shop: &Shop, direction: Direction, limit: Duration) -> bool {
    world.link_to_broker().block(direction);
    world.services.resume();
    wait_until_positive(shop, "cloudlysis_outbox_in_flight", limit).await
}

async fn wait_until_positive(shop: &Shop, gauge: &str, limit: Duration) -> bool {
    let started = Instant::now();
    while started.elapsed() < limit {
        if shop.metric(gauge).await.is_ok_and(|value| value > 0.0) {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    false
}

/// Returns how many effects are ambiguous according to the ledger, and how many calls the services got more than once. The
/// second number must not be larger.
async fn audit(world: &World, node: &Node) -> (u64, u64) {
    let arguments: Vec<String> =
        ["audit", "effects", "--json", "--node", &node.url()].map(str::to_owned).into();
    let audit: Value = eventually("the audit is clean", async || {
        let mut process = cloudlysis("audit", &arguments, world.dir());
        assert_eq!(process.exit().await.code(), Some(0), "{}", process.log());
        let audit: Value = serde_json::from_str(&process.out()).expect("JSON");
        let clean = audit["stream"]["unknown"] == 0 && sum(&audit, "open") == 0;
        if clean { Ok(audit) } else { Err(audit.to_string()) }
    })
    .await;
    assert_eq!(sum(&audit, "never"), 0, "{audit}");
    // A call can be interrupted and then refused, or interrupted and sent at most once. It is unknown whether it reached the
    // service. The same is true for effects that an operator settled.
    let ambiguous = ["maybe_twice", "maybe", "by_hand"].map(|verdict| sum(&audit, verdict)).iter().sum();
    let operations = world.services.operations().await;
    let called_twice = operations.iter().filter(|operation| operation.requests > 1).count() as u64;
    assert!(
        called_twice <= ambiguous,
        "{called_twice} calls were made more than once: {operations:?}\n{audit}"
    );
    (ambiguous, called_twice)
}

fn sum(audit: &Value, verdict: &str) -> u64 {
    let counts = audit["counts"].as_object().into_iter().flatten();
    counts.map(|(_, verdicts)| verdicts[verdict].as_u64().unwrap_or_default()).sum()
}
