//! Orders per second, from the command to the parcel, through all nodes, the broker and the external services.
//!
//! Each customer waits for an order before placing the next one, and buys a different article. So the benchmark measures the
//! path of an order and not the queue of one aggregate.

use crate::{Scale, say};
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::needs;
use cloudlysis_testkit::process::Process;
use cloudlysis_testkit::services::Services;
use cloudlysis_testkit::shop::{Command, Shop};
use futures_util::{StreamExt, future};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const CUSTOMERS: [usize; 3] = [1, 32, 256];
const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/shop");
const TENANT: &str = "bench";

/// Customers who wait for a parcel, by order id.
#[derive(Clone, Default)]
struct Waiting(Arc<Mutex<HashMap<String, oneshot::Sender<()>>>>);

impl Waiting {
    fn wait(&self, order: &str) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(order.to_owned(), sender);
        receiver
    }

    fn shipped(&self, order: &str) {
        let sender = self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(order);
        if let Some(sender) = sender {
            sender.send(()).expect("a customer waits until the parcel is there");
        }
    }
}

pub(crate) async fn run(scale: Scale) {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = NatsServer::start(&needs::original_nats_server(), dir.path()).await;
    let services = Services::start();
    let mut node = start_dev(&broker, &services, dir.path());

    let shop = Shop::of(node.announced_url().await);
    shop.ready().await;
    for customer in 0..CUSTOMERS.into_iter().max().unwrap_or_default() {
        shop.accepted(&Command::add_stock(TENANT, &sku(customer), 1_000_000)).await;
    }

    let waiting = Waiting::default();
    let client = async_nats::connect(broker.url()).await.expect("the broker is there");
    let subject = format!("tenant.{TENANT}.aggregate.order.*");
    let mut events = client.subscribe(subject).await.expect("subscribed");
    let shipped = waiting.clone();
    let watch = tokio::spawn(async move {
        while let Some(message) = events.next().await {
            let event: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
            if event["event_type"] == "order_shipped" {
                shipped.shipped(message.subject.rsplit('.').next().unwrap_or_default());
            }
        }
    });

    say(&format!("\nsagas, {} ms each", scale.measured_ms));
    say("    customers   orders shipped   times one     median        p99");
    let mut single_customer_rate = None;
    for customers in CUSTOMERS {
        let mut times = place(&shop, &waiting, customers, scale).await;
        times.sort_unstable();
        let rate = times.len() as f64 / Duration::from_millis(scale.measured_ms).as_secs_f64();
        let times_one = rate / *single_customer_rate.get_or_insert(rate);
        let at = |share: usize| times.get(times.len() * share / 100).copied().unwrap_or_default();
        let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
        let median = ms(at(50));
        let p99 = ms(at(99));
        say(&format!("    {customers:>9} {rate:>14.1}/s {times_one:>11.1} {median:>7.1} ms {p99:>7.1} ms"));
    }
    watch.abort();
}

fn start_dev(broker: &NatsServer, services: &Services, dir: &Path) -> Process {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_cloudlysis"));
    command.args(["dev", SHOP, "--listen", "127.0.0.1:0", "--broker", &broker.url()]);
    command.arg("--data").arg(dir.join("data")).args(services.arguments());
    Process::spawn("dev", &mut command, dir)
}

fn sku(customer: usize) -> String {
    format!("s-{customer}")
}

/// Places orders. Returns the duration of each order that was shipped in the measured time.
async fn place(shop: &Shop, waiting: &Waiting, customers: usize, scale: Scale) -> Vec<Duration> {
    let begin = Instant::now() + Duration::from_millis(scale.warm_up_ms);
    let end = begin + Duration::from_millis(scale.measured_ms);
    let customer = async |customer: usize| {
        let mut times = Vec::new();
        for order in 0.. {
            let id = format!("o-{customers}-{customer}-{order}");
            let parcel = waiting.wait(&id);
            let placed = Instant::now();
            let payload = json!({ "sku": sku(customer), "qty": 1, "cents": 100 });
            shop.accepted(&Command::new(TENANT, "order", &id, "place").with(payload)).await;
            parcel.await.expect("a parcel");
            let now = Instant::now();
            if now >= begin && now < end {
                times.push(now - placed);
            }
            if now >= end {
                break;
            }
        }
        times
    };
    future::join_all((0..customers).map(customer)).await.concat()
}
