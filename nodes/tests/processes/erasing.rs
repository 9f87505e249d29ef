//! A tenant is erased while it places orders. All its data is removed, and another tenant loses nothing.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, World, cloudlysis};
use cloudlysis_core::Table;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector};
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_testkit::process::Process;
use cloudlysis_testkit::shop::{Command, Shop};
use cloudlysis_testkit::{eventually, note};
use serde_json::Value;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// The tenant that is erased. The name of the other tenant begins with its name.
const ERASED: &str = "zebra-7";
const OTHER: &str = "zebra-77";
/// The prefix of the order ids of the erased tenant.
const MARK: &str = "secret7";
const ORDERS: usize = 40;
const ORDERS_BEFORE: usize = 15;

fn start_erase(world: &World, broker: &str, arguments: &[&str]) -> Process {
    let arguments = [&["tenant", "erase"][..], arguments, &["--broker", broker, "--json"]].concat();
    cloudlysis("erase", &arguments.into_iter().map(str::to_owned).collect::<Vec<_>>(), world.dir())
}

async fn wait_for_result(mut process: Process) -> (Option<i32>, Value) {
    let code = process.exit().await.code();
    let out = process.out();
    let response = out.lines().find_map(|line| serde_json::from_str(line).ok());
    (code, response.unwrap_or_else(|| Value::String(process.log())))
}

const CONFIRMATION: [&str; 4] = ["--yes", "--overwrite", "--reason", "they left"];

/// Places orders until the tenant is erased. Returns their number.
async fn place_orders_until_erased(shop: &Shop) -> usize {
    let mut placed = 0;
    loop {
        let response = shop.command(&Command::place(ERASED, &format!("{MARK}-{placed}"))).await;
        if ![200, 202].contains(&response.status) {
            assert_eq!((response.status, response.problem()), (410, "tenant_erased"), "{response:?}");
            return placed;
        }
        placed += 1;
    }
}

/// Places orders of the other tenant until the erasure is finished. Each one must be shipped. Returns their number.
async fn place_other_orders(shop: &Shop, finished: watch::Receiver<bool>) -> usize {
    let mut placed = 0;
    while placed < ORDERS || !*finished.borrow() {
        let order = format!("o-{placed}");
        shop.accepted(&Command::place(OTHER, &order)).await;
        shop.order_becomes(OTHER, &order, "shipped").await;
        placed += 1;
    }
    placed
}

/// Finds the files in which the original `nats-server` stores messages. Our own broker has other files and removes deleted
/// messages from them later.
fn find_message_files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            find_message_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "blk") {
            found.push(path);
        }
    }
}

fn contains_any(bytes: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| bytes.windows(word.len()).any(|window| window == word.as_bytes()))
}

/// Rows of a store that contain the name of the erased tenant or the prefix of its orders. The name of the other tenant is
/// ignored.
fn rows_of_erased(data: &Path) -> Vec<String> {
    let store = HeedStore::open(data, MapSize::default()).expect("no process uses the store");
    let mut found = Vec::new();
    for table in Table::ALL {
        let scan = |txn: &dyn cloudlysis_core::ReadTxn| {
            txn.scan(*table, b"", &mut |key, row| {
                let row = [key, b" ", row].concat();
                let text = String::from_utf8_lossy(&row).replace(OTHER, "other");
                if contains_any(text.as_bytes(), &[ERASED, MARK]) {
                    found.push(format!("{table}: {text}"));
                }
                ControlFlow::Continue(())
            })
        };
        store.snapshots().read(scan).expect("a snapshot").expect("reads");
    }
    found
}

/// Messages of a stream that contain the name of the erased tenant or the prefix of its orders.
async fn messages_of_erased(broker: &JetStreamClient, stream: &str) -> Vec<String> {
    let (mut next, mut found) = (1, Vec::new());
    loop {
        match broker.message(stream, MessageSelector::NextOn(">", next)).await {
            ApiResponse::Ok(Some(message)) => {
                next = message.seq + 1;
                let text = format!(
                    "{} {:?} {}",
                    message.subject,
                    message.headers,
                    String::from_utf8_lossy(&message.payload)
                );
                let text = text.replace(OTHER, "other");
                if contains_any(text.as_bytes(), &[ERASED, MARK]) {
                    found.push(text);
                }
            }
            ApiResponse::Ok(None) => return found,
            ApiResponse::Error(error) => panic!("{stream}: {error:?}"),
            ApiResponse::NoResponse => panic!("the broker responds"),
        }
    }
}

pub(crate) async fn erasing_a_tenant_removes_its_data_and_nothing_else(world: World) {
    let mut node = world.dev("data").await;
    let (shop, url) = (node.shop(), world.broker_url());
    for tenant in [ERASED, OTHER] {
        shop.accepted(&Command::add_stock(tenant, "tea", 100_000)).await;
        for at in 0..ORDERS_BEFORE {
            let mark = if tenant == ERASED { MARK } else { "o" };
            shop.accepted(&Command::place(tenant, &format!("{mark}-before-{at}"))).await;
        }
    }
    shop.order_becomes(ERASED, &format!("{MARK}-before-0"), "shipped").await;
    let (code, counted) = wait_for_result(start_erase(&world, &url, &[ERASED, "--dry-run"])).await;
    assert_eq!(code, Some(0), "{counted}");
    let count = |kind: &str, rows: &str| {
        let nodes = counted["nodes"].as_array().into_iter().flatten();
        nodes.filter(|node| node["node"] == kind).filter_map(|node| node["rows"][rows].as_u64()).sum::<u64>()
    };
    let rows = (count("aggregate", "aggregates"), count("projection", "view_rows"), count("runner", "sagas"));
    assert!(rows.0 > 15 && rows.1 > 0 && rows.2 > 0, "{counted}");
    assert!(counted["streams"]["AGGREGATE_EVENTS"]["messages"].as_u64() > Some(15), "{counted}");

    let erasing = async {
        // When the erasure is recorded, the command is killed, and then the nodes.
        let mut first = start_erase(&world, &url, &[&[ERASED][..], &CONFIRMATION].concat());
        eventually("the erasure is recorded", async || {
            if first.log().contains("on record") { Ok(()) } else { Err(first.log()) }
        })
        .await;
        first.kill();
        node.kill();
        node.restart().await;
        node.ready().await;
        wait_for_result(start_erase(&world, &url, &[&[ERASED][..], &CONFIRMATION].concat())).await
    };
    let (set_finished, finished) = watch::channel(false);
    let erasing_to_the_end = async {
        let result = erasing.await;
        set_finished.send_replace(true);
        result
    };
    let (erased_orders, other_orders, (code, result)) = tokio::join!(
        place_orders_until_erased(&shop),
        place_other_orders(&shop, finished),
        erasing_to_the_end
    );
    note(&format!("{erased_orders} orders of the erased tenant, {other_orders} of the other"));
    assert_eq!((code, result["finished"].as_bool()), (Some(0), Some(true)), "{result}");
    let rows = shop.rows(OTHER, "order_summary").await.expect("rows");
    let shipped = rows.iter().filter(|(_, row)| row["status"] == "shipped").count();
    assert!(shipped >= other_orders, "{shipped} of {other_orders}");
    for at in 0..ORDERS_BEFORE {
        shop.order_becomes(OTHER, &format!("o-before-{at}"), "shipped").await;
    }
    let response = shop.get_as(ERASED, "/v1/query/order_summary").await.expect("a response");
    assert_eq!((response.status, response.problem()), (410, "tenant_erased"), "{response:?}");
    let (code, result) =
        wait_for_result(start_erase(&world, &url, &[&[ERASED][..], &CONFIRMATION].concat())).await;
    assert_eq!(
        (code, &result["purged"]["AGGREGATE_EVENTS"]),
        (Some(0), &Value::from(0)),
        "repeated: {result}"
    );

    // After a restart, the nodes check the streams again. They must accept the gaps of the erased tenant.
    node.terminate();
    assert_eq!(node.exit().await.code(), Some(0), "{}", node.log());
    node.restart().await;
    node.ready().await;
    shop.accepted(&Command::place(OTHER, "o-after")).await;
    shop.order_becomes(OTHER, "o-after", "shipped").await;
    node.terminate();
    assert_eq!(node.exit().await.code(), Some(0), "{}", node.log());
    for store in ["aggregate", "projection", "runner"] {
        assert_eq!(rows_of_erased(&world.data("data").join(store)), [""; 0], "{store}");
    }
    // The free pages of the files contain nothing of the tenant either.
    for file in
        ["aggregate", "projection", "runner"].map(|store| world.data("data").join(store).join("data.mdb"))
    {
        let text = std::fs::read(&file).expect("a file");
        assert!(!contains_any(&text, &[MARK]), "{}", file.display());
    }
    let mut blocks = Vec::new();
    find_message_files(world.dir(), &mut blocks);
    for block in blocks {
        let text = String::from_utf8_lossy(&std::fs::read(&block).expect("a file")).replace(OTHER, "other");
        assert!(!contains_any(text.as_bytes(), &[ERASED, MARK]), "{}", block.display());
    }
    let broker = world.broker().await;
    let streams = PlatformStream::ALL.map(PlatformStream::name);
    for stream in streams.into_iter().chain(["KV_TENANT_ERASURE"]) {
        assert_eq!(messages_of_erased(&broker, stream).await, [""; 0], "{stream}");
    }
}

/// There are two partitions, and the runner of one is stopped during the erasure.
pub(crate) async fn a_node_that_was_stopped_erases_the_tenant_when_it_starts(world: World) {
    let fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    let placement = format!("{ERASED}=0,{OTHER}=1");
    let (gateway, url) = (fleet.gateway.url(), world.broker_url());
    let runner = async |partition: &str| {
        let extra = ["--partition", partition, "--placement", &placement, "--gateway", &gateway];
        let mut node = world.serve("runner", "data", &[&extra[..], &STREAM_SIZES].concat()).await;
        node.ready().await;
        node
    };
    let (mut stopped, _running) = (runner("0").await, runner("1").await);
    for tenant in [ERASED, OTHER] {
        shop.accepted(&Command::add_stock(tenant, "tea", 10)).await;
        shop.accepted(&Command::place(tenant, "o-1")).await;
        shop.order_becomes(tenant, "o-1", "shipped").await;
    }
    stopped.kill();
    let arguments = [&[ERASED, "--wait", "10"][..], &CONFIRMATION].concat();
    let (code, result) = wait_for_result(start_erase(&world, &url, &arguments)).await;
    let nodes = result["nodes"].as_array().cloned().unwrap_or_default();
    let unfinished: Vec<&Value> = nodes.iter().filter(|node| node["finished"] == false).collect();
    assert_eq!((code, nodes.len(), unfinished.len()), (Some(6), 4, 1), "{result}");
    assert_eq!(
        (&unfinished[0]["node"], &unfinished[0]["partition"]),
        (&"runner".into(), &0.into()),
        "{result}"
    );

    stopped.restart().await;
    stopped.ready().await;
    let (code, result) = wait_for_result(start_erase(&world, &url, &arguments)).await;
    assert_eq!(code, Some(0), "{result}");
    let sagas = stopped.shop().get_as(ERASED, "/admin/runner/sagas").await.expect("a response");
    assert_eq!(sagas.body["instances"], Value::Array(Vec::new()), "{sagas:?}");
    shop.accepted(&Command::place(OTHER, "o-2")).await;
    shop.order_becomes(OTHER, "o-2", "shipped").await;

    for (arguments, code) in [
        (&[ERASED][..], 2),
        (&[ERASED, "--yes"], 2),
        (&["not.a.tenant", "--yes", "--reason", "why"], 2),
        (&[ERASED, "--yes", "--reason", " "], 2),
        (&[ERASED, "--yes", "--dry-run"], 2),
    ] {
        let (exit, result) = wait_for_result(start_erase(&world, &url, arguments)).await;
        assert_eq!(exit, Some(code), "{arguments:?}: {result}");
    }
}
