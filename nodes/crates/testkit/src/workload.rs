//! Random orders: some are shipped, some fail and some are cancelled. Several customers place them at the same time.

use crate::shop::{Command, Shop};
use cloudlysis_io_sim::rng::Rng;
use futures_util::{StreamExt, stream};
use serde_json::json;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Two tenants and the default tenant. They use the same order ids.
pub const TENANTS: [&str; 3] = ["acme", "globex", ""];
/// More than all orders together need.
const PLENTY: u64 = 100_000;
/// Less than any order needs.
const TOO_FEW: u64 = 1;

/// An order, and whether its customer cancels it.
#[derive(Clone, Debug)]
pub struct Order {
    pub tenant: &'static str,
    pub id: String,
    pub sku: &'static str,
    pub qty: u64,
    pub cents: u64,
    pub card: &'static str,
    /// The customer tries to cancel the order immediately.
    pub cancels: bool,
}

impl Order {
    /// The order at this position of a workload.
    fn random(at: usize, rng: &mut Rng) -> Self {
        let kind = rng.below(16);
        let mut order = Self {
            tenant: TENANTS[at % TENANTS.len()],
            id: format!("o-{}", at / TENANTS.len()),
            sku: "tea",
            qty: TOO_FEW + 1 + rng.below(4),
            cents: 100 + rng.below(900),
            card: "valid",
            cancels: false,
        };

        match kind {
            0 | 1 => order.card = "declined",
            2 | 3 => order.sku = "unshippable",
            4 => order.sku = "rare",
            5..=7 => order.cancels = true,
            _ => {}
        }
        order
    }

    /// Whether the order must be shipped.
    pub fn must_ship(&self) -> bool {
        self.sku == "tea" && self.card == "valid" && !self.cancels
    }

    /// Whether the order cannot be shipped: there is too little stock, the article has no carrier or the card is declined.
    pub fn must_not_ship(&self) -> bool {
        self.sku != "tea" || self.card != "valid"
    }

    fn place(&self) -> Command {
        let Self { sku, qty, cents, card, .. } = self;
        let payload = json!({ "sku": sku, "qty": qty, "cents": cents, "card": card });
        Command::new(self.tenant, "order", &self.id, "place").with(payload)
    }
}

/// The orders, and the stock that exists before them.
#[derive(Debug)]
pub struct Workload {
    pub orders: Vec<Order>,
    /// By tenant and article.
    pub added: BTreeMap<(&'static str, &'static str), u64>,
}

impl Workload {
    pub fn random(count: usize, rng: &mut Rng) -> Self {
        let orders = (0..count).map(|at| Order::random(at, rng)).collect();
        let stock = [("tea", PLENTY), ("unshippable", PLENTY), ("rare", TOO_FEW)];
        let added = TENANTS.iter().flat_map(|tenant| stock.map(|(sku, qty)| ((*tenant, sku), qty))).collect();
        Self { orders, added }
    }

    pub async fn add_stock_for_all(&self, shop: &Shop) {
        for ((tenant, sku), qty) in &self.added {
            shop.accepted(&Command::add_stock(tenant, sku, *qty)).await;
        }
    }

    /// Places all orders. `placed` is the number of orders so far. Returns how many answers were for a duplicate command.
    pub async fn place(&self, shop: &Shop, customers: usize, placed: &watch::Sender<usize>) -> usize {
        Self::place_some(&self.orders, shop, customers, placed).await
    }

    /// Like [`place`](Self::place), for some of the orders.
    pub async fn place_some(
        orders: &[Order],
        shop: &Shop,
        customers: usize,
        placed: &watch::Sender<usize>,
    ) -> usize {
        let place = async |order: &Order| {
            let response = shop.accepted(&order.place()).await;
            placed.send_modify(|placed| *placed += 1);
            if order.cancels {
                cancel(shop, order).await;
            }
            usize::from(response.status == 200)
        };
        let repeated = stream::iter(orders).map(place).buffer_unordered(customers);
        repeated.fold(0, async |sum, repeated| sum + repeated).await
    }
}

/// Tries to cancel an order. The only allowed refusal is that it is already too late.
async fn cancel(shop: &Shop, order: &Order) {
    let response = shop.command(&Command::new(order.tenant, "order", &order.id, "cancel")).await;
    match response.status {
        200 | 202 => {}
        _ => assert_eq!(response.problem(), "too_late", "{response:?}"),
    }
}
