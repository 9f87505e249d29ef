//! Checks the final state of the shop after a workload: its views, the ledger of the services and the log of events must be
//! consistent.

use crate::eventually;
use crate::shop::Shop;
use crate::workload::{Order, TENANTS, Workload};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector};
use serde_json::{Value, json};
use shop_services::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

/// Longer than the nodes take to refresh their statistics.
const QUIET_FOR: Duration = Duration::from_millis(1_300);

/// The state of the shop when nothing is in flight.
#[derive(Debug)]
pub struct FinalState {
    /// By tenant and id.
    orders: BTreeMap<(String, String), Value>,
    /// By tenant and article.
    stock: BTreeMap<(String, String), Value>,
    operations: Vec<Operation>,
    events: Vec<EventMessage>,
    /// Keys that are blocked by dead letters. A workload of valid events has none.
    blocked_keys: Vec<Value>,
}

impl FinalState {
    /// Waits until nothing is in flight and reads the state. It reads the views through `gateway`, and the blocked keys from
    /// each of `nodes`: the kind of the node and its client.
    pub async fn read(
        services: &Shop,
        broker: &JetStreamClient,
        gateway: &Shop,
        nodes: &[(&str, &Shop)],
    ) -> Self {
        wait_until_idle(broker, nodes).await;
        while settle_effects(services, nodes).await {
            wait_until_idle(broker, nodes).await;
        }

        Self {
            orders: rows_of_all_tenants(gateway, "order_summary").await,
            stock: rows_of_all_tenants(gateway, "stock_level").await,
            operations: services.operations().await,
            blocked_keys: blocked_keys(nodes).await,
            events: events(broker).await,
        }
    }

    /// Panics with a list of everything that is inconsistent.
    pub fn assert_consistent(&self, workload: &Workload) {
        let mut errors: Vec<String> = self.blocked_keys.iter().map(|key| format!("blocked: {key}")).collect();
        for order in &workload.orders {
            self.check_order(order, &mut errors);
        }
        self.check_stock(workload, &mut errors);
        self.check_money(workload, &mut errors);
        self.check_log(&mut errors);
        assert!(errors.is_empty(), "{self}\n{}", errors.join("\n"));
    }

    fn row(&self, order: &Order) -> &Value {
        self.orders.get(&(order.tenant.to_owned(), order.id.clone())).unwrap_or(&Value::Null)
    }

    fn is_shipped(&self, order: &Order) -> bool {
        self.row(order)["status"] == "shipped"
    }

    /// The successful operations of the services for an order.
    fn operations_for(&self, kind: &str, order: &Order) -> Vec<&Operation> {
        let is_for_order = |operation: &&Operation| {
            operation.kind == kind
                && operation.is_done()
                && operation.tenant == order.tenant
                && operation.request["order"] == order.id
        };
        self.operations.iter().filter(is_for_order).collect()
    }

    fn check_order(&self, order: &Order, errors: &mut Vec<String>) {
        let row = self.row(order);
        let mut require = |holds: bool, what: &str| {
            if !holds {
                errors.push(format!("{what}: {order:?}, {row}"));
            }
        };

        let status = row["status"].as_str().unwrap_or_default();
        require(["shipped", "cancelled"].contains(&status), "neither shipped nor cancelled");
        let shipped = status == "shipped";
        require(shipped || !order.must_ship(), "not shipped without a reason");
        require(!shipped || !order.must_not_ship(), "shipped, but must not be");

        let count = |kind| self.operations_for(kind, order).len();
        let charges = count("charge");
        let refunds = count("refund");
        require(charges <= 1, "charged twice");
        require(refunds <= 1, "refunded twice");
        require(count("parcel") == usize::from(shipped), "parcels and status differ");
        require(count("receipt") <= usize::from(shipped), "too many receipts");
        require(
            charges - refunds.min(charges) == usize::from(shipped),
            "charged and not shipped, or the reverse",
        );
    }

    fn check_stock(&self, workload: &Workload, errors: &mut Vec<String>) {
        for ((tenant, sku), added) in &workload.added {
            let row = self.stock.get(&((*tenant).to_owned(), (*sku).to_owned())).unwrap_or(&Value::Null);
            let count = |field: &str| row[field].as_i64().unwrap_or(i64::MIN / 4);
            let on_hand = count("on_hand");
            let reserved = count("reserved");
            let sold = count("sold");

            let shipped = workload.orders.iter().filter(|order| order.tenant == *tenant && order.sku == *sku);
            let shipped: u64 = shipped.filter(|order| self.is_shipped(order)).map(|order| order.qty).sum();

            let adds_up = u64::try_from(on_hand + reserved + sold) == Ok(*added);
            if !adds_up || reserved != 0 || u64::try_from(sold) != Ok(shipped) {
                errors
                    .push(format!("stock of {sku} for {tenant:?}: {row}; added {added}, shipped {shipped}"));
            }
        }
    }

    fn cents(&self, kind: &str) -> i64 {
        let is_counted = |operation: &&Operation| operation.kind == kind && operation.is_done();
        self.operations
            .iter()
            .filter(is_counted)
            .filter_map(|operation| operation.request["cents"].as_i64())
            .sum()
    }

    fn check_money(&self, workload: &Workload, errors: &mut Vec<String>) {
        let earned: u64 =
            workload.orders.iter().filter(|order| self.is_shipped(order)).map(|order| order.cents).sum();
        let charged = self.cents("charge");
        let refunded = self.cents("refund");
        if u64::try_from(charged - refunded) != Ok(earned) {
            errors.push(format!("charged {charged} and refunded {refunded}, but shipped for {earned}"));
        }
    }

    /// Each command is in the log once. Each version of an aggregate is in the log once and in order.
    fn check_log(&self, errors: &mut Vec<String>) {
        let mut versions = BTreeMap::new();
        let mut commands = BTreeSet::new();
        for message in &self.events {
            let aggregate = (&message.tenant, &message.aggregate, &message.id);
            let last = versions.insert(aggregate, message.last_version()).unwrap_or_default();
            if message.version != last + 1 {
                errors.push(format!("version {} of {aggregate:?} follows {last}", message.version));
            }
            if !commands.insert((aggregate, &message.command_id)) {
                errors.push(format!("command {:?} of {aggregate:?} is in the log twice", message.command_id));
            }
        }
    }
}

/// Prints statistics in one line.
impl fmt::Display for FinalState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = |status: &str| self.orders.values().filter(|row| row["status"] == status).count();
        let count_done = |kind: &str| {
            self.operations.iter().filter(|operation| operation.kind == kind && operation.is_done()).count()
        };
        let requests: u64 = self.operations.iter().map(|operation| operation.requests).sum();

        write!(
            f,
            "{} orders: {} shipped, {} cancelled; {} charges, {} refunds, {} parcels, {} receipts; {} cents charged, \
             {} refunded; {} requests to services for {} operations; {} messages in the log",
            self.orders.len(),
            status("shipped"),
            status("cancelled"),
            count_done("charge"),
            count_done("refund"),
            count_done("parcel"),
            count_done("receipt"),
            self.cents("charge"),
            self.cents("refund"),
            requests,
            self.operations.len(),
            self.events.len()
        )
    }
}

async fn rows_of_all_tenants(gateway: &Shop, view: &str) -> BTreeMap<(String, String), Value> {
    let mut rows = BTreeMap::new();
    for tenant in TENANTS {
        for (id, row) in gateway.rows(tenant, view).await.expect("a view can be read") {
            rows.insert((tenant.to_owned(), id), row);
        }
    }
    rows
}

async fn blocked_keys(nodes: &[(&str, &Shop)]) -> Vec<Value> {
    let mut keys = Vec::new();
    for (kind, node) in nodes {
        let (_, dead_letters) = node.get(&format!("/admin/{kind}/dlq")).await.expect("a response");
        keys.extend(dead_letters["keys"].as_array().into_iter().flatten().cloned());
    }
    keys
}

/// Settles effects that need manual action, as an operator does who looks into the ledger of the services. There are such
/// effects if a kill interrupted a call and the next attempt was refused. Receipts are left as they are. Returns whether
/// there was such an effect.
async fn settle_effects(services: &Shop, nodes: &[(&str, &Shop)]) -> bool {
    let mut settled = false;
    for (_, runner) in nodes.iter().filter(|(kind, _)| *kind == "runner") {
        let path = "/admin/runner/effects/ledger?stage=parked&limit=1000";
        let (_, page) = runner.get(path).await.expect("a response");

        let parked = page["effects"].as_array().into_iter().flatten();
        for effect in parked.filter(|effect| effect["effect"] != "send_receipt") {
            settle_effect(services, runner, effect).await;
            settled = true;
        }
    }
    settled
}

async fn settle_effect(services: &Shop, runner: &Shop, effect: &Value) {
    let tenant = effect["tenant_id"].as_str().unwrap_or_default();
    let id = effect["command_id"].as_str().unwrap_or_default();
    let is_this_effect =
        |operation: &Operation| operation.tenant == tenant && operation.key.ends_with(&format!(":{id}"));

    let (verb, body) = match services.operations().await.into_iter().find(is_this_effect) {
        Some(operation) => {
            let outcome = if operation.status < 300 { "succeeded" } else { "failed" };
            (
                "settle",
                json!({ "outcome": outcome, "payload": operation.response, "reason": "the services say so" }),
            )
        }
        // The service was never called. A retry calls it with the same idempotency key.
        None => ("retry", json!({ "may_repeat": true, "reason": "the services do not know it" })),
    };

    let path = format!("/admin/runner/effects/ledger/{id}/{verb}");
    let response = runner.post_as(tenant, &path, body.to_string()).await.expect("a response");
    assert_eq!(response.status, 200, "{response:?}");
}

/// Waits until all messages are processed and all outboxes are empty, and this stays true for a while.
async fn wait_until_idle(broker: &JetStreamClient, nodes: &[(&str, &Shop)]) {
    eventually("all nodes are idle", async || {
        let sequences = idle_sequences(broker, nodes).await?;
        let idle_since = Instant::now();

        while idle_since.elapsed() < QUIET_FOR {
            tokio::time::sleep(QUIET_FOR / 4).await;
            if idle_sequences(broker, nodes).await? != sequences {
                return Err("a stream has new messages".to_owned());
            }
        }
        Ok(())
    })
    .await;
}

/// The last sequence of each stream, or an error that says what is still in progress.
async fn idle_sequences(broker: &JetStreamClient, nodes: &[(&str, &Shop)]) -> Result<Vec<u64>, String> {
    for (kind, node) in nodes {
        node.check_ready().await?;
        if *kind != "runner" {
            continue;
        }
        for gauge in ["cloudlysis_outbox_depth", "cloudlysis_effects_open"] {
            let value = node.metric(gauge).await?;
            if value > 0.0 {
                return Err(format!("{gauge} is {value}"));
            }
        }
    }

    let mut last = Vec::new();
    for stream in PlatformStream::ALL.map(|stream| broker.stream(stream)) {
        let info = ask(broker, &format!("STREAM.INFO.{stream}")).await?;
        last.push(info["state"]["last_seq"].as_u64().unwrap_or_default());
        let consumers = ask(broker, &format!("CONSUMER.LIST.{stream}")).await?;
        for consumer in consumers["consumers"].as_array().into_iter().flatten() {
            if consumer["num_pending"] != 0 || consumer["num_ack_pending"] != 0 {
                return Err(consumer.to_string());
            }
        }
    }
    Ok(last)
}

/// Sends a request without a body to the JetStream API.
pub async fn ask(broker: &JetStreamClient, endpoint: &str) -> Result<Value, String> {
    match broker.api(endpoint, &Value::Null).await {
        ApiResponse::Ok(response) => Ok(response),
        ApiResponse::Error(error) => Err(format!("{error:?}")),
        ApiResponse::NoResponse => Err(format!("{endpoint}: no response")),
    }
}

/// All events of aggregates.
async fn events(broker: &JetStreamClient) -> Vec<EventMessage> {
    let stream = PlatformStream::AggregateEvents;
    let mut events = Vec::new();
    let mut next = 1;
    loop {
        match broker.message(broker.stream(stream), MessageSelector::NextOn("tenant.>", next)).await {
            ApiResponse::Ok(Some(message)) => {
                next = message.seq + 1;
                let position = format!("{stream}:{}", message.seq);
                events.push(
                    EventMessage::decode(&message.subject, &message.headers, &message.payload, &position)
                        .expect("the log holds events"),
                );
            }
            ApiResponse::Ok(None) => return events,
            ApiResponse::Error(_) | ApiResponse::NoResponse => panic!("the log cannot be read at {next}"),
        }
    }
}
