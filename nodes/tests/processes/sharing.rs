//! Identical runners share partitions, which are split while they work. Views move, and their replicas need no names.

use crate::backup::run;
use crate::failover::{IN_STREAM, partition, runner, stop};
use crate::members::delete_consumers;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, Node, World};
use cloudlysis_core::wire::stream::{OWNER_METADATA, PlatformStream};
use cloudlysis_io_nats::erasure::consumers;
use cloudlysis_io_nats::journal::{self, Journal};
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_io_sim::search::rows_with;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// After the splits of the test, each is in another partition.
const TENANTS: [&str; 4] = ["acme", "wayne", "globex", "umbrella"];

async fn sharing_runner(world: &World, fleet: &Fleet, data: &str, flags: &[&str]) -> Node {
    runner(world, fleet, data, &[&IN_STREAM[..], &["--set", "balance_after_ms=1000"], flags].concat()).await
}

async fn add_stock(shop: &Shop) {
    for tenant in TENANTS {
        shop.accepted(&Command::add_stock(tenant, "tea", 100_000)).await;
    }
}

/// Places orders of all tenants until `work` has ended, and returns the number for each. Up to two of each are open.
async fn order_during(shop: &Shop, work: impl Future<Output = ()>) -> usize {
    let (done, is_done) = watch::channel(false);
    let order = async {
        let mut count = 0;
        while !*is_done.borrow() {
            for tenant in TENANTS {
                shop.accepted(&Command::place(tenant, &format!("o-{count}"))).await;
            }
            for tenant in TENANTS.iter().filter(|_| count > 0) {
                shop.order_becomes(tenant, &format!("o-{}", count - 1), "shipped").await;
            }
            count += 1;
        }
        for tenant in TENANTS {
            shop.order_becomes(tenant, &format!("o-{}", count - 1), "shipped").await;
        }
        count
    };

    let work = async {
        work.await;
        done.send_replace(true);
    };
    tokio::join!(order, work).0
}

/// Waits until the runners own these numbers of partitions, and each can take over all others.
async fn owners_become(world: &World, expected: &[usize]) {
    eventually("the partitions are shared evenly", async || {
        let (_, output) = partition(world, &["ls", "--json"]).await;
        let mut owned = BTreeMap::<String, usize>::new();
        for listed in output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            let replicas = listed["replicas"].as_array().expect("a list");
            let standbys = replicas.iter().filter(|replica| replica["role"] == "standby").count();
            if standbys + 1 == expected.len() && listed["splits_from"].is_null() {
                *owned.entry(listed["owner"].to_string()).or_default() += 1;
            }
        }

        let mut counts = Vec::from_iter(owned.values().copied());
        counts.sort_unstable();
        if counts == expected && !owned.contains_key("null") { Ok(()) } else { Err(output) }
    })
    .await;
}

/// Each order has one saga, in one partition, and no effect needs a decision.
async fn assert_each_once(world: &World, gateway: &Node, stores: &[&str], orders: usize) {
    let list = async |noun: &[&str], store: &str| {
        let (code, output) =
            run(world, &[noun, &["--node", &gateway.url(), "--target", store, "--json"]].concat()).await;
        let rows = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        if code == 0 { Ok(Vec::from_iter(rows)) } else { Err(output) }
    };

    eventually("each order has one finished saga", async || {
        let mut sagas = Vec::new();
        for store in stores {
            assert_eq!(list(&["effect", "ls", "--stage", "parked"], store).await?, [Value::Null; 0]);
            sagas.extend(list(&["saga", "ls", "--saga", "checkout"], store).await?);
        }
        let is_complete =
            sagas.len() == orders * TENANTS.len() && sagas.iter().all(|saga| saga["status"] == "completed");
        if is_complete { Ok(()) } else { Err(format!("{orders} orders each: {sagas:?}")) }
    })
    .await;

    // A service would hide a repeated call, so the requests count.
    let operations = world.services.operations().await;
    assert_eq!(operations.len(), 3 * orders * TENANTS.len());
    assert!(operations.iter().all(|operation| operation.requests == 1), "{operations:?}");
}

/// These are also the tests T12.2 and T12.3 of replicas: several of them, the same tenants, and nothing is done twice.
pub(crate) async fn runners_share_partitions_that_are_split_under_load(world: World) {
    const STORES: [&str; 4] = ["runner", "runner-p1", "runner-p2", "runner-p3"];

    let fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    add_stock(&shop).await;

    let mut runners = vec![sharing_runner(&world, &fleet, "runner-0", &["--partitions", "2"]).await];
    let broker = world.broker_url();
    let orders = order_during(&shop, async {
        owners_become(&world, &[2]).await;
        for data in ["runner-1", "runner-2"] {
            runners.push(sharing_runner(&world, &fleet, data, &[]).await);
        }

        let (code, output) = run(&world, &["tenant", "move", "acme", "--broker", &broker]).await;
        assert!(code == 0 && output.contains("partition 2 has acme"), "{output}");
        for _ in 0..2 {
            let (code, output) = partition(&world, &["split", "0", "--into", "3"]).await;
            assert!(code == 0 && output.contains("partition 3 has 1/4 of the tenants"), "{output}");
        }
        owners_become(&world, &[1, 1, 2]).await;

        stop(&mut runners.remove(0)).await;
        owners_become(&world, &[2, 2]).await;
    })
    .await;

    let addresses = Vec::from_iter(runners.iter().map(Node::url)).join(",");
    let gateway = world.serve_gateway(&["--aggregate", &fleet.aggregate.url(), "--runner", &addresses]).await;
    assert_each_once(&world, &gateway, &STORES, orders).await;
    operators_reach_each_partition(&world, &gateway, &runners).await;

    for (arguments, expected) in [(&["split", "0"], 4), (&["split", "2"], 4), (&["split", "9"], 3)] {
        let (code, output) = partition(&world, arguments).await;
        assert_eq!(code, expected, "{output}");
    }
    a_backup_has_all_partitions(&world, &fleet, runners, &addresses).await;
}

pub(crate) async fn no_journal_names_a_tenant_that_was_moved_and_erased(world: World) {
    let fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    add_stock(&shop).await;
    let mut runner = sharing_runner(&world, &fleet, "runner-0", &[]).await;
    owners_become(&world, &[1]).await;

    let url = world.broker_url();
    let broker = world.broker().await;
    let expect = async |arguments: &[&str]| {
        let (code, output) = run(&world, &[arguments, &["--broker", &url]].concat()).await;
        assert_eq!(code, 0, "{arguments:?}: {output}");
    };

    // After the first erasure, partition 0 has all tenants again. The second id is also in the range of a later split.
    for (tenant, splits) in [("acme", false), ("wayne", true)] {
        expect(&["tenant", "move", tenant]).await;
        if splits {
            expect(&["partition", "split", "0"]).await;
        }
        expect(&["tenant", "erase", tenant, "--reason", "it has left", "--yes"]).await;

        eventually("no journal and no consumer has the id", async || {
            let mut found = format!("{:?}", journal::layouts(&broker).await.expect("the journals"));
            for stream in PlatformStream::ALL {
                found += &format!("{:?}", consumers(&broker, stream).await.expect("consumers"));
            }
            if found.contains(tenant) { Err(found) } else { Ok(()) }
        })
        .await;

        shop.accepted(&Command::place("globex", &format!("o-{splits}"))).await;
        shop.order_becomes("globex", &format!("o-{splits}"), "shipped").await;
    }

    // An empty disk gets all that the journals have.
    stop(&mut runner).await;
    let mut runner = sharing_runner(&world, &fleet, "empty", &[]).await;
    owners_become(&world, &[4]).await;
    stop(&mut runner).await;

    let stores = std::fs::read_dir(world.data("empty"))
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path());
    let stores = Vec::from_iter(stores.filter(|path| path.is_dir()));
    assert_eq!(stores.len(), 4);
    for folder in stores {
        let store = HeedStore::open(&folder, MapSize::default()).expect("no process uses the store");
        let has_id = |row: &str| row.contains("acme") || row.contains("wayne");
        assert_eq!(
            store.snapshots().read(|txn| rows_with(txn, &has_id)).expect("a snapshot"),
            Ok(Vec::new())
        );
    }
}

async fn operators_reach_each_partition(world: &World, gateway: &Node, runners: &[Node]) {
    for tenant in TENANTS {
        let (code, output) =
            run(world, &["saga", "show", "checkout", "o-0", "--tenant", tenant, "--node", &gateway.url()])
                .await;
        assert_eq!(code, 0, "{output}");

        let path = "/v1/signal/checkout/o-0/unknown";
        let refusal = gateway.shop().post_with(path, &[("x-tenant-id", tenant)], &json!({})).await;
        assert_eq!(refusal.problem(), "unknown_signal");
    }
    lists_cover_all_partitions(world, gateway).await;

    let (code, output) = run(world, &["node", "reload", "--node", &runners[0].url()]).await;
    assert_eq!(code, 0, "{output}");
    let (code, output) = run(world, &["doctor", "--stores", "--node", &runners[0].url()]).await;
    assert!(code == 0 && output.contains("may not sync") && !output.contains("no standby"), "{output}");

    let metrics = runners[0].shop().get("/metrics").await.expect("metrics").1.to_string();
    assert_eq!(
        metrics.matches("\\ncloudlysis_effects_open").count(),
        2,
        "one for each partition that it owns"
    );
}

async fn lists_cover_all_partitions(world: &World, gateway: &Node) {
    let url = gateway.url();
    let lines = async |verb: &[&str]| {
        let (code, output) = run(world, &[verb, &["--json", "--node", &url]].concat()).await;
        assert_eq!(code, 0, "{verb:?}: {output}");
        Vec::from_iter(output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()))
    };

    let instances = lines(&["saga", "ls", "--sort", "oldest"]).await;
    assert!(TENANTS.iter().all(|tenant| instances.iter().any(|instance| instance["tenant_id"] == *tenant)));
    assert!(instances.is_sorted_by_key(|instance| instance["started_at"].to_string()));
    assert_eq!(lines(&["saga", "ls", "--sort", "oldest", "--limit", "3"]).await, instances[..3]);

    let totals = lines(&["saga", "totals"]).await.remove(0);
    let counts = totals["totals"].as_array().expect("totals").iter().map(|total| total["instances"].as_u64());
    assert_eq!(counts.sum::<Option<u64>>(), Some(instances.len() as u64));

    let effects = lines(&["effect", "ls"]).await;
    assert!(TENANTS.iter().all(|tenant| effects.iter().any(|effect| effect["tenant_id"] == *tenant)));
    lines(&["dlq", "ls", "--of", "runner"]).await;
    for verb in [["saga", "causes"], ["audit", "effects"], ["schedule", "ls"], ["batch", "ls"]] {
        lines(&verb).await;
    }
}

/// All runners and all journals are lost.
async fn a_backup_has_all_partitions(world: &World, fleet: &Fleet, runners: Vec<Node>, addresses: &str) {
    let [folder, data] = ["backup", "restored"].map(|name| world.data(name).display().to_string());
    let (code, output) =
        run(world, &["backup", "--to", &folder, "--node", addresses, "--broker", &world.broker_url()]).await;
    assert_eq!(code, 0, "{output}");

    runners.into_iter().for_each(|mut runner| runner.kill());
    let broker = world.broker().await;
    for name in journal::names(&broker).await.expect("the journals").into_iter().rev() {
        Journal::new(broker.clone(), name).delete().await.expect("it is deleted");
        if name.partition == 3 {
            let (code, output) = partition(world, &["ls"]).await;
            assert!(code != 0 && output.contains("journal PARTITION_3 is gone"), "{output}");
        }
    }

    let restore = async |options: &[&str]| {
        run(world, &[&["restore", "--from", &folder, "--data", &data], options].concat()).await
    };
    let (code, output) = restore(&["--store=runner"]).await;
    assert!(code == 0 && output.contains("also has the runners runner-p"), "{output}");
    a_forgotten_store_is_noticed(world, fleet).await;

    let (code, output) = restore(&[]).await;
    assert!(code == 4 && output.contains("runner-stream exists already"), "{output}");
    let (code, output) = restore(&["--store=runner-p1", "--store=runner-p2", "--store=runner-p3"]).await;
    assert_eq!(code, 0, "{output}");
    let _empty = sharing_runner(world, fleet, "empty", &[]).await;
    let _restored = sharing_runner(world, fleet, "restored", &["--partitions", "3"]).await;
    owners_become(world, &[2, 2]).await;

    let shop = fleet.gateway.shop();
    for tenant in TENANTS {
        shop.accepted(&Command::place(tenant, "later")).await;
        shop.order_becomes(tenant, "later", "shipped").await;
    }
}

/// Only partition 0 is restored. As after a restore of the streams, the other partitions have no consumers.
async fn a_forgotten_store_is_noticed(world: &World, fleet: &Fleet) {
    let broker = world.broker().await;
    for stream in PlatformStream::ALL {
        let all = consumers(&broker, stream).await.expect("consumers");
        for consumer in all.iter().filter(|consumer| !consumer.name.ends_with("-p0")) {
            let endpoint = format!("CONSUMER.DELETE.{stream}.{}", consumer.name);
            drop(broker.api::<Value>(&endpoint, &Value::Null).await);
        }
    }

    let mut runner = sharing_runner(world, fleet, "restored", &[]).await;
    runner.ready().await;
    let folder = world.data("incomplete").display().to_string();
    for verb in [&["doctor"][..], &["backup", "--to", &folder]] {
        let (code, output) =
            run(world, &[verb, &["--node", &runner.url(), "--broker", &world.broker_url()]].concat()).await;
        assert!(code != 0 && output.contains("some tenants have no partition"), "{output}");
    }
    stop(&mut runner).await;
}

pub(crate) async fn the_views_of_a_tenant_move_to_replicas_without_names_and_back(world: World) {
    let aggregate = world.serve("aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    aggregate.shop().ready().await;

    let broker = world.broker_url();
    let tenant = async |arguments: &[&str]| {
        run(&world, &[&["tenant"], arguments, &["--broker", &broker]].concat()).await
    };
    assert_eq!(tenant(&["place", "acme", "globex", "--partition", "0"]).await.0, 0);

    let start = async |data: &str, flags: &[&str]| {
        world
            .serve("projection", data, &[&STREAM_SIZES[..], &["--placement", "bucket"], flags].concat())
            .await
    };
    let mut first = start("first", &[]).await;
    first.keep_address();
    let unnamed = ["--partition", "1", "--auto-replica"];
    let mut replicas = [start("a", &unnamed).await, start("b", &unnamed).await];
    replicas[0].keep_address();

    let addresses = [first.url(), replicas[0].url(), replicas[1].url()].join(",");
    let gateway = world.serve_gateway(&["--aggregate", &aggregate.url(), "--projection", &addresses]).await;
    let shop = gateway.shop();
    for tenant in ["acme", "globex"] {
        shop.accepted(&Command::place(tenant, "o-1")).await;
        shop.order_becomes(tenant, "o-1", "placed").await;
    }

    let (done, is_done) = watch::channel(false);
    let query = async {
        while !*is_done.borrow() {
            let response = shop.get_as("acme", "/v1/query/order_summary/o-1").await.expect("a response");
            assert_eq!(response.status, 200, "{response:?}");
        }
    };
    let move_away = async {
        let (code, output) = tenant(&["move", "acme", "--views-to", "1"]).await;
        assert_eq!(code, 0, "{output}");
        eventually("the old node has only the other tenant", async || {
            let (_, output) = tenant(&["erase", "acme", "--dry-run"]).await;
            let mut lines = output.lines().filter(|line| line.starts_with("projection 0"));
            if lines.any(|line| !line.contains("view_rows")) { Ok(()) } else { Err(output) }
        })
        .await;
        done.send_replace(true);
    };
    tokio::join!(query, move_away);
    assert_eq!(tenant(&["move", "globex", "--views-to", "1"]).await.0, 4, "it is the last one");

    // A replica keeps its name, and its consumers expire.
    stop(&mut replicas[0]).await;
    replicas[0].restart().await;
    replicas[0].ready().await;
    assert_eq!(std::fs::read_dir(world.data("a")).expect("a directory").count(), 1);
    for consumer in
        consumers(&world.broker().await, PlatformStream::AggregateEvents).await.expect("consumers")
    {
        assert_eq!(
            consumer.config.inactive_threshold_ns > 0,
            consumer.config.durable_name.is_none() || consumer.name.contains("-p1_auto_"),
            "{consumer:?}"
        );
    }

    shop.accepted(&Command::place("acme", "o-2")).await;
    assert_eq!(tenant(&["place", "initech", "--partition", "1"]).await.0, 0);

    // The move waits for a node whose consumers are missing.
    stop(&mut first).await;
    delete_consumers(&world, |name| name.ends_with("-p0")).await;
    let (code, output) = tenant(&["move", "acme", "--views-to", "0", "--wait", "1"]).await;
    assert!(code == 6 && output.contains("-p0 is missing"), "{output}");

    first.restart().await;
    let (code, output) = tenant(&["move", "acme", "--views-to", "0"]).await;
    assert_eq!(code, 0, "{output}");

    replicas.iter_mut().for_each(Node::kill);
    for (tenant, order) in [("acme", "o-1"), ("acme", "o-2"), ("globex", "o-1")] {
        shop.order_becomes(tenant, order, "placed").await;
    }
}

/// What it has missed could be an erasure.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_consumers_can_expire_serves_nothing_before_it_has_caught_up() {
    let world = World::on_our_server().await;
    let mut aggregate =
        world.serve("aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    aggregate.ready().await;

    let mut replica = world.serve("projection", "views", &["--auto-replica"]).await;
    replica.keep_address();
    let gateway =
        world.serve_gateway(&["--aggregate", &aggregate.url(), "--projection", &replica.url()]).await;
    let shop = gateway.shop();
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "placed").await;
    stop(&mut replica).await;

    // The replica cannot catch up while its consumer has another owner.
    let broker = world.broker().await;
    let events = PlatformStream::AggregateEvents;
    let all = consumers(&broker, events).await.expect("consumers");
    let mut consumer =
        all.into_iter().find(|found| found.name.contains("order_summary")).expect("a consumer");
    let endpoint = |verb| broker.names().consumer_endpoint(verb, events, &consumer.name);
    consumer.config.metadata.insert(OWNER_METADATA.to_owned(), "another".to_owned());
    let update = json!({ "stream_name": broker.stream(events), "config": consumer.config });
    broker.api::<Value>(&endpoint("CREATE"), &update).await.ok().expect("updated");

    replica.restart().await;
    eventually("the replica declines", async || {
        let response = shop.get_as("acme", "/v1/query/order_summary/o-1").await?;
        assert_ne!(response.status, 200, "{response:?}");

        let problem = response.body.to_string();
        if problem.contains("may have missed") { Ok(()) } else { Err(problem) }
    })
    .await;

    replica.kill();
    broker.api::<Value>(&endpoint("DELETE"), &Value::Null).await.ok().expect("deleted");
    replica.restart().await;
    shop.order_becomes("acme", "o-1", "placed").await;
}
