//! Tenants in two partitions. Each partition has its own processes and data directories.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, Node, World, cloudlysis};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::shop::{Command, Shop};
use cloudlysis_testkit::workload::{TENANTS, Workload};
use cloudlysis_testkit::{env_number, eventually, note, seeded_rng};
use serde_json::Value;
use tokio::sync::watch;

const ORDERS: usize = 90;
const CUSTOMERS: usize = 6;

/// Runs `cloudlysis tenant …`. Returns the exit code and the output.
async fn tenant(world: &World, arguments: &[&str]) -> (Option<i32>, String) {
    let url = world.broker_url();
    let arguments = [&["tenant"][..], arguments, &["--broker", &url]].concat();
    let mut process =
        cloudlysis("tenant", &arguments.into_iter().map(str::to_owned).collect::<Vec<_>>(), world.dir());
    let status = process.exit().await;
    (status.code(), process.out() + &process.log())
}

fn partition_arguments<'a>(partition: &'a str, placement: &'a str) -> Vec<&'a str> {
    [&["--partition", partition, "--placement", placement][..], &STREAM_SIZES].concat()
}

/// The number of saga instances of a tenant in a runner.
async fn sagas_of(runner: &Shop, tenant: &str) -> usize {
    let response = runner.get_as(tenant, "/admin/runner/sagas").await.expect("a response");
    let is_of_tenant = |instance: &&Value| instance["tenant_id"] == tenant;
    response.body["instances"].as_array().map_or(0, |all| all.iter().filter(is_of_tenant).count())
}

/// All tenants send orders from the beginning. One tenant after the other is placed in a partition while nodes run and are
/// killed. In the end nothing is missing, and no tenant is in both partitions partitions.
pub(crate) async fn tenants_are_placed_in_two_partitions_under_load(world: World) {
    let mut rng = seeded_rng();
    let orders = env_number("CLOUDLYSIS_SAGAS", ORDERS);
    let workload = Workload::random(orders, &mut rng);
    let mut aggregate =
        world.serve("aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    aggregate.ready().await;
    let mut views = Vec::new();
    for partition in ["0", "1"] {
        let mut node = world.serve("projection", "data", &partition_arguments(partition, "bucket")).await;
        node.keep_address();
        node.ready().await;
        views.push(node);
    }
    let urls = format!("{},{}", views[0].url(), views[1].url());
    let mut gateway = world.serve_gateway(&["--aggregate", &aggregate.url(), "--projection", &urls]).await;
    gateway.ready().await;
    let mut runners = Vec::new();
    for partition in ["0", "1"] {
        let gateway = gateway.url();
        let extra = [&partition_arguments(partition, "bucket")[..], &["--gateway", &gateway]].concat();
        let mut node = world.serve("runner", "data", &extra).await;
        node.keep_address();
        node.ready().await;
        runners.push(node);
    }
    let shop = gateway.shop();
    workload.add_stock_for_all(&shop).await;
    let response = shop.get_as(TENANTS[0], "/v1/query/stock_level").await.expect("a response");
    assert_eq!((response.status, response.problem()), (404, "tenant_not_placed"), "{response:?}");

    let (placed, mut placed_count) = watch::channel(0);
    let placements = async {
        for (nth, (name, partition)) in TENANTS.iter().zip(["0", "1", "0"]).enumerate() {
            placed_count
                .wait_for(|placed| *placed >= orders * (nth + 1) / 5)
                .await
                .expect("orders are placed");
            let name = if name.is_empty() { "_" } else { *name };
            let (code, output) = tenant(&world, &["place", name, "--partition", partition]).await;
            assert_eq!(code, Some(0), "{output}");
            assert!(output.contains(&format!("{name} is in partition {partition}")), "{output}");
            // Some nodes learn of the placement while they run, others when they start again.
            let killed = [0, 0, 1][nth];
            for node in [&mut runners[killed], &mut views[1 - killed]] {
                node.kill();
                node.restart().await;
                node.ready().await;
            }
        }
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), placements);
    let runner_shops: Vec<Shop> = runners.iter().map(Node::shop).collect();
    for (name, partition) in TENANTS.iter().zip([0, 1, 0]) {
        eventually("the tenant has its sagas", async || {
            match sagas_of(&runner_shops[partition], name).await {
                0 => Err("none yet".to_owned()),
                _ => Ok(()),
            }
        })
        .await;
    }
    let view_shops: Vec<Shop> = views.iter().map(Node::shop).collect();
    let nodes: Vec<(&str, &Shop)> = view_shops
        .iter()
        .map(|shop| ("projection", shop))
        .chain(runner_shops.iter().map(|shop| ("runner", shop)))
        .collect();
    let final_state = FinalState::read(world.services.client(), &world.broker().await, &shop, &nodes).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);
    for (name, partition) in TENANTS.iter().zip([0, 1, 0]) {
        assert_eq!(
            sagas_of(&runner_shops[1 - partition], name).await,
            0,
            "{name:?} is in both partitions partitions"
        );
    }

    let (code, output) = tenant(&world, &["place", "acme", "--partition", "1"]).await;
    assert_eq!(code, Some(4), "{output}");
    assert!(output.contains("tenant `acme` is in partition 0"), "{output}");
    let (_, listed) = tenant(&world, &["ls", "--json"]).await;
    let listed: Value = serde_json::from_str(listed.lines().next().unwrap_or_default()).expect("JSON");
    assert_eq!(listed["tenants"]["acme"], 0, "{listed}");
}

async fn wait_until_halted(node: &Node, reason: &str) {
    eventually(&format!("the node halts: {reason}"), async || {
        let (status, body) = node.shop().get("/ready").await?;
        if status == 503 && body["reasons"].to_string().contains(reason) {
            Ok(())
        } else {
            Err(body.to_string())
        }
    })
    .await;
}

/// Nodes halt if two placements contradict each other, or if a new placement lacks a tenant of the node. Nothing is lost and
/// nothing is done twice.
pub(crate) async fn a_tenant_stays_in_one_partition(world: World) {
    let mut aggregate =
        world.serve("aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    aggregate.ready().await;
    let mut views = world.serve("projection", "data", &partition_arguments("0", "acme=0")).await;
    views.ready().await;
    let mut gateway =
        world.serve_gateway(&["--aggregate", &aggregate.url(), "--projection", &views.url()]).await;
    gateway.ready().await;
    let (shop, url) = (gateway.shop(), gateway.url());
    let start_runner = async |data: &str, partition: &str, placement: &str| {
        let extra = [&partition_arguments(partition, placement)[..], &["--gateway", &url]].concat();
        world.serve("runner", data, &extra).await
    };
    let mut first = start_runner("data", "0", "acme=0").await;
    first.ready().await;
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;

    let second = start_runner("other", "1", "globex=1,acme=1").await;
    wait_until_halted(&second, "acme belong to another partition too").await;
    let mut third = start_runner("third", "1", "globex=1").await;
    third.ready().await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    assert_eq!(sagas_of(&second.shop(), "acme").await, 0);

    first.kill();
    let changed = start_runner("data", "0", "globex=0").await;
    wait_until_halted(&changed, "has acme, but the placement gives it only").await;
    drop(changed);
    let mut first = start_runner("data", "0", "acme=0").await;
    first.ready().await;
    shop.accepted(&Command::place("acme", "o-3")).await;
    shop.order_becomes("acme", "o-3", "shipped").await;
    let called_twice: Vec<_> =
        world.services.operations().await.into_iter().filter(|operation| operation.requests > 1).collect();
    assert!(called_twice.is_empty(), "{called_twice:?}");
}

/// A second partition is added to a running shop. The first one keeps its tenants, and a new tenant is in the second one.
pub(crate) async fn a_second_partition_is_added_and_tenants_stay(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let mut runner = fleet.runner(&world, &[]).await;
    let shop = fleet.gateway.shop();
    for name in ["acme", ""] {
        shop.accepted(&Command::add_stock(name, "tea", 10)).await;
        shop.accepted(&Command::place(name, "o-1")).await;
        shop.order_becomes(name, "o-1", "shipped").await;
    }
    // The runner has another tenant that is not placed, so it halts.
    let (code, output) = tenant(&world, &["place", "acme", "--partition", "0"]).await;
    assert_eq!(code, Some(0), "{output}");
    runner.kill();
    let gateway = fleet.gateway.url();
    let start_runner = async |partition: &str| {
        let extra = [&partition_arguments(partition, "bucket")[..], &["--gateway", &gateway]].concat();
        world.serve("runner", "data", &extra).await
    };
    wait_until_halted(&start_runner("0").await, "has all tenants, but the placement gives it only").await;
    let (code, output) = tenant(&world, &["place", "--existing", "--partition", "0"]).await;
    assert_eq!((code, output.contains("_ is in partition 0")), (Some(0), true), "{output}");
    let mut first = start_runner("0").await;
    first.ready().await;
    fleet.projection.kill();
    let mut views = Vec::new();
    for partition in ["0", "1"] {
        let mut node = world.serve("projection", "data", &partition_arguments(partition, "bucket")).await;
        node.ready().await;
        views.push(node);
    }
    let urls = format!("{},{}", views[0].url(), views[1].url());
    let mut queries =
        world.serve_gateway(&["--aggregate", &fleet.aggregate.url(), "--projection", &urls]).await;
    queries.ready().await;
    let shop = queries.shop();
    let mut second = start_runner("1").await;
    second.ready().await;
    let (code, output) = tenant(&world, &["place", "globex", "--partition", "1"]).await;
    assert_eq!(code, Some(0), "{output}");
    for name in ["acme", "", "globex"] {
        shop.accepted(&Command::add_stock(name, "tea", 10)).await;
        shop.accepted(&Command::place(name, "o-2")).await;
    }
    for name in ["acme", "", "globex"] {
        shop.order_becomes(name, "o-2", "shipped").await;
    }
    let (first, second) = (first.shop(), second.shop());
    let sagas =
        [sagas_of(&first, "acme").await, sagas_of(&first, "").await, sagas_of(&second, "globex").await];
    assert_eq!((sagas, sagas_of(&first, "globex").await, sagas_of(&second, "acme").await), ([2, 2, 1], 0, 0));
    let called_twice: Vec<_> =
        world.services.operations().await.into_iter().filter(|operation| operation.requests > 1).collect();
    assert!(called_twice.is_empty(), "{called_twice:?}");
}
