//! The steps that the scenarios share: start the shop, place orders, and check the final state.

use crate::Node;
use crate::world::World;
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::workload::{Order, Workload};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::watch;

pub(crate) const ORDERS_PER_ROUND: usize = 3;
/// The time between two orders. The last order of a round comes when its faults have begun.
const ORDER_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn start_shop(world: &World, workload: &Workload) {
    Node::SHOP.into_iter().for_each(|node| world.start(node));
    wait_until_ready(world).await;
    workload.add_stock_for_all(world.client(Node::Gateway)).await;
}

pub(crate) async fn customers(world: &World, orders: &[Order]) {
    let customers = (0..).zip(orders).map(|(index, order)| customer(world, order, ORDER_INTERVAL * index));
    join_all(customers).await;
}

/// Places an order, and waits until a query shows it.
async fn customer(world: &World, order: &Order, delay: Duration) {
    let shop = world.client(Node::Gateway);
    tokio::time::sleep(delay).await;
    Workload::place_some(std::slice::from_ref(order), shop, 1, &watch::Sender::new(0)).await;
    eventually("a query shows the order", async || {
        shop.row(order.tenant, "order_summary", &order.id).await?.ok_or_else(|| format!("no row: {order:?}"))
    })
    .await;
}

pub(crate) async fn wait_until_ready(world: &World) {
    for node in Node::SHOP {
        world.ready(node).await;
    }
    // The readiness of a gateway says nothing about its connections.
    let gateway = world.client(Node::Gateway);
    eventually("a query is answered", async || gateway.row("", "stock_level", "tea").await).await;
}

pub(crate) async fn check_final_state(world: &World, runner: Node, workload: &Workload) {
    let nodes = [("projection", world.client(Node::Projection)), ("runner", world.client(runner))];
    let broker = Node::Broker.broker().await;
    let state =
        FinalState::read(world.client(Node::Services), &broker, world.client(Node::Gateway), &nodes).await;
    state.assert_consistent(workload);
    tracing::info!("{state}");
}
