//! One person is erased. Nothing of that person is left, and all other work goes on.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, cloudlysis};
use cloudlysis_core::erasure::ErasureId;
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::stream::OWNER_METADATA;
use cloudlysis_io_nats::client::{ApiResponse, MessageSelector};
use cloudlysis_io_nats::erasure::aggregates::{AggregateErasures, Round};
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_io_sim::search::rows_with;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::future::ready;
use std::io::Read;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

pub(crate) const APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/recipes/personal-data");
pub(crate) const ADDRESS: &str = "anna.4711@example.com";
const ERASE: [&str; 7] = ["erase", "customer", "anna", "--reason", "request 17", "--yes", "--json"];

pub(crate) fn register(id: &str, email: &str) -> Command {
    Command::new("acme", "customer", id, "register").with(json!({ "email": email, "city": "Graz" }))
}

/// It also searches the zstd frames among the bytes, because journals and backups are compressed.
fn has_address(bytes: &[u8]) -> bool {
    const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
    let is_in_frame = |at: usize| {
        let mut content = Vec::new();
        let decoder = zstd::Decoder::with_buffer(&bytes[at..]).expect("a decoder");
        // A part of a frame may have been overwritten.
        drop(decoder.single_frame().read_to_end(&mut content));
        has_address(&content)
    };

    let has_it_at = |at: usize| match bytes[at] {
        0x28 => bytes[at..].starts_with(&ZSTD_MAGIC) && is_in_frame(at),
        byte => byte == ADDRESS.as_bytes()[0] && bytes[at..].starts_with(ADDRESS.as_bytes()),
    };
    (0..bytes.len()).any(has_it_at)
}

pub(crate) fn files_with_address(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let search = |path: PathBuf| {
        if path.is_dir() {
            return files_with_address(&path);
        }
        // The built-in server removes files meanwhile.
        std::fs::read(&path).is_ok_and(|bytes| has_address(&bytes)).then_some(path).into_iter().collect()
    };
    entries.flat_map(search).collect()
}

/// A search of the bytes does not see into compressed rows.
pub(crate) fn compressed_rows_have_address(runner: &Path) -> bool {
    let store = HeedStore::open(runner, MapSize::default()).expect("no process uses the store");
    !store
        .snapshots()
        .read(|txn| rows_with(txn, &|row| row.contains(ADDRESS)))
        .expect("a snapshot")
        .expect("reads")
        .is_empty()
}

pub(crate) async fn erase(world: &World, node: &Node, more: &[&str]) -> (Option<i32>, Value) {
    let (code, output) = node.run_for_acme(world, "aggregate", &[&ERASE[..], more].concat()).await;
    let result = output.lines().find_map(|line| serde_json::from_str(line).ok());
    (code, result.unwrap_or(Value::String(output)))
}

pub(crate) async fn stop(node: &mut Node) {
    node.terminate();
    assert_eq!(node.exit().await.code(), Some(0), "{}", node.log());
}

pub(crate) async fn row_becomes(shop: &Shop, view: &str, id: &str, expected: Option<Value>) {
    eventually(&format!("row {id} of {view}"), async || {
        let row = shop.row("acme", view, id).await?;
        if row == expected { Ok(()) } else { Err(format!("{row:?}")) }
    })
    .await;
}

async fn until_age_of_erasure(node: &Node, is_expected: impl Fn(f64) -> bool) {
    eventually("the age of the oldest erasure", async || {
        let seconds = node.shop().metric("cloudlysis_erasure_oldest_age_seconds").await?;
        if is_expected(seconds) { Ok(()) } else { Err(format!("{seconds} s")) }
    })
    .await;
}

/// Registers other customers until the erasure has finished, and erases every third one by a command. Returns their number.
async fn register_others(shop: &Shop, finished: watch::Receiver<bool>) -> usize {
    let mut count = 0;
    while count < 30 || !*finished.borrow() {
        let id = format!("c-{count}");
        shop.accepted(&register(&id, "other@example.com")).await;
        if count % 3 == 0 {
            for name in ["close", "forget"] {
                shop.accepted(&Command::new("acme", "customer", &id, name)).await;
            }
        }
        count += 1;
    }
    count
}

pub(crate) async fn no_file_has_an_erased_address(world: World) {
    let data = world.data("data");
    let mut node = world.dev_of(Path::new(APP), "data").await;
    let shop = node.shop();
    shop.accepted(&register("anna", ADDRESS)).await;
    shop.accepted(&Command::new("acme", "customer", "anna", "close")).await;
    row_becomes(&shop, "customers", "anna", Some(json!({ "email": ADDRESS }))).await;
    eventually("the broker and each node have the address", async || {
        let folders: std::collections::BTreeSet<_> =
            files_with_address(&data).iter().filter_map(|file| Some(file.parent()?.to_owned())).collect();
        if folders.len() == 4 { Ok(()) } else { Err(format!("{folders:?}")) }
    })
    .await;

    let (set_finished, finished) = watch::channel(false);
    let erasing = async {
        // Nobody repeats the request after the kill: the nodes finish by themselves.
        assert_eq!(erase(&world, &node, &["--wait", "0"]).await.1["changed"], true);
        node.kill();
        node.restart().await;
        node.ready().await;
        eventually("only `erased` is left", async || {
            let events =
                shop.get_as("acme", "/admin/events?aggregate=customer&id=anna").await?.body["events"].take();
            if events.as_array().is_some_and(|events| events.len() == 1) {
                Ok(())
            } else {
                Err(events.to_string())
            }
        })
        .await;

        let result = erase(&world, &node, &[]).await;
        set_finished.send_replace(true);
        result
    };
    let (others, (code, result)) = tokio::join!(register_others(&shop, finished), erasing);
    assert_eq!(
        (code, &result["changed"], &result["instances"]),
        (Some(0), &json!(false), &json!([])),
        "{result}"
    );

    let response = shop.command(&register("anna", "again@example.com").with_command_id("again")).await;
    assert_eq!((response.status, response.problem()), (422, "aggregate_erased"), "{response:?}");
    let remaining = others - others.div_ceil(3);
    row_becomes(&shop, "cities", "Graz", (remaining > 0).then(|| json!({ "registered": remaining }))).await;
    eventually("the other customers have their rows", async || {
        let rows = shop.rows("acme", "customers").await?.len();
        if rows == remaining { Ok(()) } else { Err(format!("{rows} of {others}")) }
    })
    .await;

    // A start rewrites the files of the nodes. The built-in server does that while it runs.
    node.kill();
    node.restart().await;
    node.ready().await;
    shop.accepted(&register("ben", "ben@example.com")).await;
    eventually("no file has the address", async || {
        let files = files_with_address(&data);
        if files.is_empty() { Ok(()) } else { Err(format!("{files:?}")) }
    })
    .await;
    stop(&mut node).await;
    assert!(!compressed_rows_have_address(&data.join("runner")) && !node.log().contains(ADDRESS));
}

/// There are two aggregate nodes, and a projection node that is stopped.
pub(crate) async fn the_deletion_waits_for_a_stopped_view_and_reaches_every_cache(world: World) {
    let serve = async |kind: &str, data: &str, extra: &[&str]| {
        let mut node = world.serve_of(APP, kind, data, &[extra, &STREAM_SIZES].concat()).await;
        node.ready().await;
        node
    };
    let mut first = world.dev_of(Path::new(APP), "first").await;
    first.shop().accepted(&register("anna", ADDRESS)).await;
    first.shop().accepted(&register("ben", "ben@example.com")).await;
    row_becomes(&first.shop(), "customers", "anna", Some(json!({ "email": ADDRESS }))).await;
    stop(&mut first).await;

    let second = serve("aggregate", "second", &[]).await;
    let (code, result) = erase(&world, &second, &["--wait", "1"]).await;
    assert_eq!(
        (code, &result["messages_left"], &result["instances"]),
        (Some(6), &json!(1), &Value::Null),
        "{result}"
    );
    assert!(result["waits_for"].to_string().contains("projection-customers"), "{result}");
    until_age_of_erasure(&second, |seconds| seconds > 0.0).await;

    first.restart().await;
    first.ready().await;
    let (code, result) = erase(&world, &first, &[]).await;
    assert_eq!((code, &result["finished"]), (Some(0), &json!(true)), "{result}");
    row_becomes(&first.shop(), "customers", "anna", None).await;
    until_age_of_erasure(&second, |seconds| seconds == 0.0).await;

    // The first event of the stream is gone. New nodes accept that, and so does a view that is built again.
    let mut replica = serve("projection", "replica", &["--replica", "second"]).await;
    serve("aggregate", "third", &[]).await;
    stop(&mut replica).await;

    // Only the announcement can tell the first node of this erasure.
    first.shop().accepted(&register("cleo", ADDRESS)).await;
    replica.restart().await;
    let cleo = ["erase", "customer", "cleo", "--reason", "request 18", "--yes"];
    let (code, output) = second.run_for_acme(&world, "aggregate", &cleo).await;
    assert!(code == Some(0) && output.contains("its earlier events are deleted"), "{output}");
    eventually("the first node has cleared its files", async || {
        stop(&mut first).await;
        first.restart().await;
        first.ready().await;
        let files = files_with_address(&world.data("first"));
        if files.is_empty() { Ok(()) } else { Err(format!("{files:?}")) }
    })
    .await;

    let typo = ["erase", "customer", "ana", "--reason", "request 19", "--yes"];
    assert_eq!(second.run_for_acme(&world, "aggregate", &typo).await.0, Some(3));
    assert_eq!(second.run_for_acme(&world, "aggregate", &typo[..5]).await.0, Some(2), "it needs --yes");
}

/// For a search, `nats-server` may read gigabytes while it stores no message.
pub(crate) async fn a_deletion_does_not_search_the_stream(world: World) {
    let node = world.dev_of(Path::new(APP), "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;
    for name in ["close", "reopen", "close"] {
        node.shop().accepted(&Command::new("acme", "customer", "anna", name)).await;
    }

    let broker = world.broker().await;
    let read_at = async |seq| broker.message("AGGREGATE_EVENTS", MessageSelector::At(seq)).await;
    let requests = broker.listen::<Value>("$JS.API.STREAM.MSG.GET.AGGREGATE_EVENTS".to_owned()).await;
    let ApiResponse::Ok(Some(first)) = read_at(1).await else { panic!("the first event is missing") };

    let (code, result) = erase(&world, &node, &[]).await;
    assert_eq!(code, Some(0), "{result}");
    assert!(matches!(read_at(1).await, ApiResponse::Ok(None)));

    // This request marks the end.
    read_at(1_000).await;
    let requests = requests.expect("subscribed").take_while(|request| ready(request["seq"] != 1_000));
    let is_search =
        |request: &Value| request["next_by_subj"] == first.subject && request["seq"].as_u64() <= Some(4);
    let searches: Vec<Value> = requests.filter(|request| ready(is_search(request))).collect().await;
    assert!(searches.is_empty(), "{searches:?}");
}

/// A node can delete and create its consumer at a binding. Here a deletion is drafted just in between.
pub(crate) async fn the_deletion_waits_for_a_view_that_replaces_its_consumer(world: World) {
    const LAGGING: &str = "projection-lagging-p0";
    let mut node = world.dev_of(Path::new(APP), "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;

    let broker = world.broker().await;
    let config = json!({ "durable_name": LAGGING, "ack_policy": "all", "metadata": { OWNER_METADATA: "another-store" } });
    let creation = json!({ "stream_name": "AGGREGATE_EVENTS", "config": config });
    let ask = async |verb: &str, body: &Value| {
        let response =
            broker.api::<Value>(&format!("CONSUMER.{verb}.AGGREGATE_EVENTS.{LAGGING}"), body).await;
        assert!(matches!(response, ApiResponse::Ok(_)), "{response:?}");
    };

    ask("CREATE", &creation).await;
    let only_it_lags = async || {
        let (_, result) = erase(&world, &node, &["--wait", "0"]).await;
        if result["waits_for"] == json!([LAGGING]) { Ok(()) } else { Err(result.to_string()) }
    };
    eventually("all other consumers have read the erasure", only_it_lags).await;

    // The summary is built again, with a new consumer.
    row_becomes(&node.shop(), "cities", "Graz", None).await;
    eventually("the new consumer has read the erasure", only_it_lags).await;
    stop(&mut node).await;

    let erasures = AggregateErasures::new(broker.clone());
    ask("DELETE", &Value::Null).await;
    let Ok(Round::Drafted(draft)) = erasures.delete_events().await else { panic!("nothing is drafted") };
    let erased = draft.aggregates[0].clone();
    ask("CREATE", &creation).await;

    erasures.record_plan(*draft).await.expect("the broker responds");
    erasures.delete_events().await.expect("the broker responds");
    assert_eq!(erased.messages_left(&broker).await.ok(), Some(1), "the view has not read the first event");
}

pub(crate) async fn an_aggregate_node_leaves_the_plan_of_a_tenant_alone_and_a_failing_view_is_named(
    world: World,
) {
    let app = world.data("app");
    crate::world::copy_folder(Path::new(APP), &app);
    let failing = "projection: failing\non_erasure: keep\non: { customer.erased: { view_id: event.payload.by, project: { delete: true } } }";
    std::fs::write(app.join("projections/failing.yaml"), failing).expect("written");
    let node = world.dev_of(&app, "data").await;
    node.shop().accepted(&register("ben", "ben@example.com")).await;
    node.shop().accepted(&register("anna", ADDRESS)).await;

    let ben = ["erase", "customer", "ben", "--reason", "request 16", "--yes"];
    let (code, output) = node.run_for_acme(&world, "aggregate", &ben).await;
    assert!(
        code == Some(4) && output.contains("a view cannot apply the erasure") && output.contains("failing"),
        "{output}"
    );

    // The record of the stream says that `tenant erase` is deleting.
    let broker = world.broker().await;
    let key = "$KV.TENANT_ERASURE.stream.AGGREGATE_EVENTS";
    let mut record = eventually("the deletion is recorded", async || {
        let ApiResponse::Ok(Some(stored)) =
            broker.message("KV_TENANT_ERASURE", MessageSelector::LastOn(key)).await
        else {
            return Err("no record".to_owned());
        };
        let record: Value = serde_json::from_slice(&stored.payload).expect("JSON");
        if record["pending"].is_null() { Ok(record) } else { Err(record.to_string()) }
    })
    .await;
    let purge = json!({ "up_to": 3, "missing": [1, 1], "begins": [2, 2] });
    record["pending"] =
        json!({ "erasure": ErasureId::of(&"globex".parse().expect("a tenant")).as_str(), "purge": purge });
    broker.publish(key.to_owned(), &Headers::default(), record.to_string().into()).await;

    let (_, result) = erase(&world, &node, &["--wait", "2"]).await;
    assert_eq!(result["messages_left"], 1, "{result}");

    let broker_url = world.broker_url();
    let tenant =
        ["tenant", "erase", "globex", "--unknown", "--yes", "--reason", "left", "--broker", &broker_url];
    let mut tenant_erase = cloudlysis("erase", &tenant.map(str::to_owned), world.dir());
    assert_eq!(tenant_erase.exit().await.code(), Some(0), "{}", tenant_erase.log());
    assert_eq!(erase(&world, &node, &[]).await.1["messages_left"], 0);
}

pub(crate) async fn what_another_producer_publishes_after_an_erasure_is_ignored_and_deleted(world: World) {
    let mut node = world.dev_of(Path::new(APP), "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;
    assert_eq!(erase(&world, &node, &[]).await.0, Some(0));

    let broker = world.broker().await;
    for id in ["anna", "ben"] {
        let event = json!({ "event_type": "registered", "payload": { "email": id, "city": "Graz" } });
        broker
            .publish(
                format!("tenant.acme.aggregate.customer.{id}"),
                &Headers::default(),
                event.to_string().into(),
            )
            .await;
    }
    row_becomes(&node.shop(), "customers", "ben", Some(json!({ "email": "ben" }))).await;
    assert_eq!(node.shop().row("acme", "customers", "anna").await, Ok(None));

    let (code, result) = erase(&world, &node, &[]).await;
    assert_eq!((code, &result["messages_left"]), (Some(0), &json!(0)), "{result}");

    // The nodes accept the missing messages.
    stop(&mut node).await;
    node.restart().await;
    node.ready().await;
    node.shop().accepted(&register("cleo", "cleo@example.com")).await;
}

pub(crate) async fn the_events_before_an_erasure_are_deleted_while_another_producer_goes_on(world: World) {
    const SUBJECT: &str = "tenant.acme.aggregate.customer.anna";
    let mut node = world.dev_of(Path::new(APP), "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;

    let broker = world.broker().await;
    let payload_of = async |which| match broker.message("AGGREGATE_EVENTS", which).await {
        ApiResponse::Ok(Some(message)) => Ok(String::from_utf8_lossy(&message.payload).into_owned()),
        ApiResponse::Ok(None) | ApiResponse::Error(_) | ApiResponse::NoResponse => {
            Err("no message".to_owned())
        }
    };
    let producer = eventually("the deletion", async || {
        let event = json!({ "event_type": "registered", "payload": { "email": "later", "city": "Graz" } });
        broker.publish(SUBJECT.to_owned(), &Headers::default(), event.to_string().into()).await;

        let first = payload_of(MessageSelector::NextOn(SUBJECT, 1)).await?;
        if first.contains(ADDRESS) { Err(first) } else { Ok(()) }
    });
    tokio::join!(erase(&world, &node, &[]), producer);

    let (code, result) = erase(&world, &node, &[]).await;
    assert_eq!((code, &result["messages_left"]), (Some(0), &json!(0)), "{result}");
    stop(&mut node).await;
    node.restart().await;
    node.ready().await;
}
