//! The broker is killed under load and started again with the same store.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{SHOP, World, cloudlysis};
use cloudlysis_testkit::process::Signal;
use cloudlysis_testkit::shop::Shop;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, note, seeded_rng};
use std::time::Duration;
use tokio::sync::watch;

const ORDERS: usize = 60;
const CUSTOMERS: usize = 6;
/// How long the broker is stopped while the test measures the node.
const AWAY: Duration = Duration::from_secs(3);
/// Each customer retries about once a second, and each request is logged.
const LOG_LINES_MAX: usize = 60;

pub(crate) async fn a_node_waits_quietly_for_its_broker_and_continues(mut world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let node = world.dev("data").await;
    let shop = node.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let outage = async {
        let at_least = 10 + usize::try_from(rng.below(20)).expect("an index");
        placed_count.wait_for(|placed| *placed >= at_least).await.expect("orders are being placed");
        world.broker_process().kill();
        eventually("the node is not ready", async || {
            let (status, body) = shop.get("/ready").await?;
            let has_reason = body["reasons"].to_string().contains("broker_disconnected");
            if status == 503 && has_reason { Ok(()) } else { Err(body.to_string()) }
        })
        .await;
        let (cpu, lines) = (node.cpu(), node.log().lines().count());
        tokio::time::sleep(AWAY).await;
        let (cpu, lines) = (node.cpu() - cpu, node.log().lines().count() - lines);
        note(&format!(
            "broker away for {AWAY:?} after {at_least} orders: {cpu:?} of processor, {lines} lines of log"
        ));
        let (status, body) = shop.get("/health").await.expect("a response");
        assert_eq!(
            (status, &body["nats"]["connected"]),
            (200, &false.into()),
            "a node without a broker is alive"
        );
        assert_eq!(shop.get("/ready").await.map(|(status, _)| status), Ok(503));
        assert!(cpu < AWAY / 5, "{cpu:?} of processor in {AWAY:?}: it is not idle");
        assert!(lines < LOG_LINES_MAX, "{lines} lines of log in {AWAY:?}:\n{}", node.log());
        world.broker_process().restart().await;
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), outage);
    let final_state = world.final_state(&node).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);
}

pub(crate) async fn a_node_answers_probes_before_it_has_a_broker(mut world: World) {
    world.stop_broker();
    let data = world.data("data");
    let data = data.to_str().expect("a path that is text");
    let listen = ["serve", "aggregate", SHOP, "--data", data, "--listen", "127.0.0.1:0", "--bootstrap"];
    let arguments = world.with_addresses(&[&listen[..], &STREAM_SIZES].concat());
    for broker_starts in [false, true] {
        let mut process = cloudlysis("aggregate", &arguments, world.dir());
        let url = eventually("the log contains the address", async || {
            let log = process.log();
            let waiting_line = log.lines().find(|line| line.contains("waiting for the broker"));
            let port = waiting_line.and_then(|line| line.split_once("127.0.0.1:"));
            let port = port.map(|(_, rest)| rest.split(|digit: char| !digit.is_ascii_digit()).next());
            port.flatten().map(|port| format!("http://127.0.0.1:{port}")).ok_or(log)
        })
        .await;
        let shop = Shop::of(url);
        let (status, body) = shop.get("/health").await.expect("a response");
        assert_eq!((status, &body["nats"]["connected"]), (200, &false.into()), "{body}");
        assert_eq!((&body["storage"], body["nats"]["since"].is_string()), (&"writable".into(), true));
        let (status, body) = shop.get("/ready").await.expect("a response");
        assert_eq!(status, 503, "{body}");
        assert_eq!(body["reasons"], serde_json::json!(["broker_disconnected", "aggregate: starting"]));
        let (status, body) = shop.get("/admin/anything").await.expect("a response");
        assert_eq!((status, &body["code"], &body["retryable"]), (503, &"starting".into(), &true.into()));
        if broker_starts {
            world.broker_process().restart().await;
            eventually("the node is ready", async || {
                let (status, body) = shop.get("/ready").await?;
                if status == 200 { Ok(()) } else { Err(body.to_string()) }
            })
            .await;
            assert_eq!(shop.get("/admin/anything").await.map(|(status, _)| status), Ok(404));
        }
        process.signal(Signal::TERM);
        let status = process.exit().await;
        assert!(status.success(), "{status}\n{}", process.log());
    }
}
