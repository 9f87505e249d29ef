//! What the clients of a world plan to do: deliveries and orders in the shop, deposits and transfers in the bank.
//!
//! The world sends these as commands, and the oracles compare the results with them.

use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_io_sim::rng::Rng;

/// The articles that all shops sell.
pub const SKUS: [&str; 3] = ["tea", "mug", "unshippable"];

/// The id of a tenant. The first tenant is the default one, with an empty id.
pub(crate) fn tenant(number: u64) -> TenantId {
    let raw = if number == 0 { String::new() } else { format!("t{number}") };
    TenantId::parse(&raw).expect("a tenant id")
}

/// A delivery of articles to the stock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GoodsIn {
    pub tenant: TenantId,
    pub sku: &'static str,
    pub qty: u64,
}

/// An order, as its customer plans it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OrderPlan {
    pub tenant: TenantId,
    /// The tenants use the same ids.
    pub id: EntityId,
    pub sku: &'static str,
    /// The quantity. Zero is refused.
    pub qty: u64,
    /// The price. It is unique among all orders.
    pub cents: u64,
    pub card: &'static str,
    /// Whether unreadable messages may be published on its subject.
    pub victim: bool,
    /// The customer cancels the order after this time, in milliseconds.
    pub cancelled_after_ms: Option<u64>,
    /// The customer repeats the command after this time, in milliseconds.
    pub repeated_after_ms: Option<u64>,
}

/// The accounts of every tenant.
pub const ACCOUNTS: [&str; 3] = ["a", "b", "c"];

/// An account that accepts no transfers.
const CLOSED: &str = "closed";

/// The initial balance of every account.
pub const DEPOSIT_CENTS: u64 = 100;

/// An initial deposit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deposit {
    pub tenant: TenantId,
    pub account: &'static str,
}

/// A requested transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transfer {
    pub tenant: TenantId,
    /// The tenants use the same ids.
    pub id: EntityId,
    pub from: &'static str,
    pub to: &'static str,
    /// The amount. Some transfers exceed the balance.
    pub cents: u64,
}

/// The planned operations of the bank.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Bank {
    pub deposits: Vec<Deposit>,
    pub transfers: Vec<Transfer>,
}

impl Bank {
    /// Draws this number of transfers among the accounts of this number of tenants.
    pub fn draw(seed: u64, tenant_count: u64, transfer_count: u64) -> Self {
        let mut rng = Rng::new(seed).fork("bank");
        let tenants = (0..tenant_count).map(tenant);
        let deposits_of =
            |tenant: TenantId| ACCOUNTS.map(|account| Deposit { tenant: tenant.clone(), account });
        let deposits = if transfer_count == 0 { Vec::new() } else { tenants.flat_map(deposits_of).collect() };

        let transfers = (0..transfer_count)
            .map(|number| {
                let from = *rng.pick(&ACCOUNTS);
                let to = *rng.pick(&ACCOUNTS);
                Transfer {
                    tenant: tenant(number % tenant_count),
                    id: EntityId::parse(&format!("m.{}", number / tenant_count)).expect("an id"),
                    from,
                    to: if rng.one_in(5) { CLOSED } else { to },
                    cents: rng.within(1, DEPOSIT_CENTS),
                }
            })
            .collect();
        Self { deposits, transfers }
    }
}

pub(crate) fn name(text: &str) -> Name {
    Name::parse(text).expect("a name")
}
