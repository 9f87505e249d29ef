//! Random orders: some are shipped, some fail and some are cancelled. Several customers place them at the same time.
//!
//! The network simulation (`sim-tests/network`) also compiles this file, with a module `world` of its own.

use crate::world::shop::{Command, Shop};
use futures_util::{StreamExt, stream};
use serde_json::json;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// Two tenants and the default tenant. They use the same order ids.
pub(crate) const TENANTS: [&str; 3] = ["acme", "globex", ""];
/// More than all orders together need.
const PLENTY: u64 = 100_000;
/// Less than any order needs.
const TOO_FEW: u64 = 1;

/// A random number generator (splitmix64).
#[derive(Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    /// A generator with the seed in `CLOUDLYSIS_SEED`, or with a new seed. Returns the seed too, so that tests can print it.
    pub(crate) fn new() -> (u64, Self) {
        let configured = std::env::var("CLOUDLYSIS_SEED").ok().and_then(|seed| seed.parse().ok());
        let seed = configured.unwrap_or_else(|| {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
            now.map_or(0, |now| u64::from(now.subsec_nanos()))
        });
        (seed, Self::with_seed(seed))
    }

    pub(crate) const fn with_seed(seed: u64) -> Self {
        Self(seed)
    }

    /// A random number below `sides`.
    pub(crate) fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % sides
    }
}

/// An order, and whether its customer cancels it.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub(crate) tenant: &'static str,
    pub(crate) id: String,
    pub(crate) sku: &'static str,
    pub(crate) qty: u64,
    pub(crate) cents: u64,
    pub(crate) card: &'static str,
    /// The customer tries to cancel the order immediately.
    pub(crate) cancels: bool,
}

impl Order {
    /// Whether the order must be shipped.
    pub(crate) fn must_ship(&self) -> bool {
        self.sku == "tea" && self.card == "valid" && !self.cancels
    }

    /// Whether the order cannot be shipped: there is too little stock, the article has no carrier or the card is declined.
    pub(crate) fn must_not_ship(&self) -> bool {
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
pub(crate) struct Workload {
    pub(crate) orders: Vec<Order>,
    /// By tenant and article.
    pub(crate) added: BTreeMap<(&'static str, &'static str), u64>,
}

impl Workload {
    pub(crate) fn roll(count: usize, dice: &mut Dice) -> Self {
        let mut order = |at: usize| {
            let (mut sku, mut card, mut cancels) = ("tea", "valid", false);
            match dice.roll(16) {
                0 | 1 => card = "declined",
                2 | 3 => sku = "unshippable",
                4 => sku = "rare",
                5..=7 => cancels = true,
                _ => {}
            }
            Order {
                tenant: TENANTS[at % TENANTS.len()],
                id: format!("o-{}", at / TENANTS.len()),
                sku,
                qty: TOO_FEW + 1 + dice.roll(4),
                cents: 100 + dice.roll(900),
                card,
                cancels,
            }
        };
        let orders = (0..count).map(&mut order).collect();
        let stock = [("tea", PLENTY), ("unshippable", PLENTY), ("rare", TOO_FEW)];
        let added = TENANTS.iter().flat_map(|tenant| stock.map(|(sku, qty)| ((*tenant, sku), qty))).collect();
        Self { orders, added }
    }

    pub(crate) async fn add_stock_for_all(&self, shop: &Shop) {
        for ((tenant, sku), qty) in &self.added {
            shop.accepted(&Command::add_stock(tenant, sku, *qty)).await;
        }
    }

    /// Places all orders. `placed` is the number of orders so far. Returns how many answers were for a duplicate command.
    pub(crate) async fn place(&self, shop: &Shop, customers: usize, placed: &watch::Sender<usize>) -> usize {
        Self::place_some(&self.orders, shop, customers, placed).await
    }

    /// Like [`place`](Self::place), for some of the orders.
    pub(crate) async fn place_some(
        orders: &[Order],
        shop: &Shop,
        customers: usize,
        placed: &watch::Sender<usize>,
    ) -> usize {
        let place = async |order: &Order| {
            let answer = shop.accepted(&order.place()).await;
            placed.send_modify(|placed| *placed += 1);
            if order.cancels {
                cancel(shop, order).await;
            }
            usize::from(answer.status == 200)
        };
        let repeated = stream::iter(orders).map(place).buffer_unordered(customers);
        repeated.fold(0, async |sum, repeated| sum + repeated).await
    }
}

/// Tries to cancel an order. The only allowed refusal is that it is already too late.
async fn cancel(shop: &Shop, order: &Order) {
    let answer = shop.command(&Command::new(order.tenant, "order", &order.id, "cancel")).await;
    match answer.status {
        200 | 202 => {}
        _ => assert_eq!(answer.problem(), "too_late", "{answer:?}"),
    }
}
