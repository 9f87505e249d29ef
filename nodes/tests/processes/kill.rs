//! SIGKILL of a process that runs all nodes, at random moments.

use crate::world::World;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{note, seeded_rng};
use std::time::{Duration, Instant};
use tokio::sync::watch;

const ORDERS: usize = 200;
const CUSTOMERS: usize = 8;
const KILLS: usize = 5;
/// A kill follows a response after a random delay of at most this.
const DELAY_MS_MAX: u64 = 120;

pub(crate) async fn repeated_kills_lose_and_repeat_nothing(world: World) {
    let mut rng = seeded_rng();
    let started = Instant::now();
    let workload = Workload::random(ORDERS, &mut rng);
    let mut moments: Vec<(usize, Duration)> = (0..KILLS)
        .map(|_| {
            let placed = usize::try_from(rng.below(ORDERS as u64)).expect("an index");
            (placed, Duration::from_millis(rng.below(DELAY_MS_MAX)))
        })
        .collect();
    moments.sort_unstable();

    let mut node = world.dev("data").await;
    let shop = node.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let kills = async {
        for (at_least, delay) in &moments {
            placed_count.wait_for(|placed| placed >= at_least).await.expect("orders are being placed");
            tokio::time::sleep(*delay).await;
            node.kill();
            node.restart().await;
        }
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), kills);
    let final_state = world.final_state(&node).await;
    note(&format!(
        "killed after {moments:?}; {repeated} answers repeated; {final_state}; {:?}",
        started.elapsed()
    ));
    final_state.assert_consistent(&workload);
}
