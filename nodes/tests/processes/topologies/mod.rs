//! The shop on topologies of the original `nats-server`, as `docs/special/topologies.md` describes them.

mod mirrors;
mod slow;

use crate::backup::expect;
use crate::world::cluster::free_ports;
use crate::world::{Fleet, Node, SHOP, World, cloudlysis, connected, fleet};
use cloudlysis_testkit::audit::{FinalState, ask};
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::shop::{Command, Shop};
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, needs, seeded_rng};
use std::path::Path;
use tokio::sync::watch;

const ORDERS: usize = 12;
const CUSTOMERS: usize = 4;

/// All nodes of the shop, and random orders for them.
pub(crate) struct Installation {
    pub(crate) fleet: Fleet,
    pub(crate) runner: Node,
    workload: Workload,
    placed: usize,
}

impl Installation {
    /// There are orders for this many `rounds`.
    pub(crate) async fn start(world: &World, runner_options: &[&str], rounds: usize) -> Self {
        let fleet = Fleet::start(world).await;
        let runner = fleet.runner(world, runner_options).await;
        let workload = Workload::random(rounds * ORDERS, &mut seeded_rng());
        workload.add_stock_for_all(&fleet.gateway.shop()).await;
        Self { fleet, runner, workload, placed: 0 }
    }

    pub(crate) async fn place_round(&mut self) {
        let orders = &self.workload.orders[self.placed..][..ORDERS];
        Workload::place_some(orders, &self.fleet.gateway.shop(), CUSTOMERS, &watch::channel(0).0).await;
        self.placed += ORDERS;
    }

    /// Places the last round, and checks that each order has ended as it must, with one charge at most.
    pub(crate) async fn finish(&mut self, world: &World) {
        self.place_round().await;

        let nodes = [("projection", &self.fleet.projection.shop()), ("runner", &self.runner.shop())];
        let gateway = self.fleet.gateway.shop();
        let state = FinalState::read(world.services.client(), &world.broker().await, &gateway, &nodes).await;
        state.assert_consistent(&self.workload);
    }

    /// Runs the verbs that use the broker directly. `broker` are their options for it.
    pub(crate) async fn operate(&self, world: &World, broker: &[&str]) {
        let backup = world.data("backup").display().to_string();
        let runner = self.runner.url();
        let projection = self.fleet.projection.url();
        let verbs: [(&[&str], &str); 5] = [
            (&["stream", "ls"], "MESSAGES"),
            (&["doctor", "--node", &projection, "--node", &runner], "3 stream(s)"),
            (&["backup", "--to", &backup, "--node", &runner], "saved"),
            (&["tenant", "place", "initech", "--partition", "0"], "initech"),
            (&["tenant", "erase", "globex", "--reason", "test", "--yes"], "purged"),
        ];
        for (verb, text) in verbs {
            expect(world, &[verb, broker].concat(), 0, text).await;
        }

        let refused = self.fleet.gateway.shop().command(&Command::place("globex", "late")).await;
        assert_eq!(refused.problem(), "tenant_erased");
    }
}

async fn reconfigure(world: &mut World, configuration: &str) {
    let server = world.broker_process();
    server.configure(configuration);
    server.restart().await;
}

/// Makes the server of the world a hub in the domain `hub`. Returns the option with which a leaf connects to it.
async fn make_hub(world: &mut World) -> String {
    let address = free_ports(1).remove(0);
    reconfigure(world, &format!("jetstream {{ domain: hub }}\nleafnodes {{ listen: \"{address}\" }}\n"))
        .await;
    format!("leafnodes {{ remotes: [{{ url: \"nats://{address}\" }}] }}\n")
}

/// Waits until `/ready` of a node has a reason with this text.
async fn wait_for_reason(node: &Shop, text: &str) {
    eventually(&format!("/ready names {text}"), async || match node.check_ready().await {
        Err(reasons) if reasons.contains(text) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn an_account_with_limits_runs_the_shop_and_its_verbs() {
    let mut world = World::on_original_server().await;
    let limits =
        "max_file: 4GB, max_streams: 8, max_consumers: 16, max_bytes_required: true, max_ack_pending: 1000";
    let accounts =
        format!("accounts {{ SHOP {{ jetstream {{ {limits} }}, users: [{{ user: shop, password: p }}] }} }}");
    reconfigure(&mut world, &accounts).await;
    let url = world.broker_url().replace("nats://", "nats://shop:p@");
    world.use_broker(&url);

    let bootstrap = [&["--bootstrap"][..], &fleet::STREAM_SIZES].concat();
    let mut greedy = world.serve("projection", "data", &bootstrap).await;
    wait_for_reason(&greedy.shop(), "lower the setting `consumer.in_flight_max`").await;
    greedy.kill();

    world.set("projection", "consumer.in_flight_max=1000");
    let mut installation = Installation::start(&world, &[], 1).await;
    installation.finish(&world).await;
    installation.operate(&world, &["--broker", &url]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nodes_behind_a_leaf_without_jetstream_use_the_domain_of_the_hub() {
    let mut world = World::on_original_server().await;
    let link = make_hub(&mut world).await;
    let leaf =
        NatsServer::without_jetstream(&needs::original_nats_server(), &world.data("leaf"), &link).await;
    world.use_broker(&leaf.url());

    // Without the domain, a node says what is missing.
    let address = free_ports(1).remove(0);
    let data = world.data("lost").display().to_string();
    let arguments =
        world.with_addresses(&["serve", "aggregate", SHOP, "--data", &data, "--listen", &address]);
    let lost = cloudlysis("aggregate", &arguments, world.dir());
    wait_for_reason(&Shop::of(format!("http://{address}")), "name the domain that has it in `broker_domain`")
        .await;
    drop(lost);

    world.use_domain("hub");
    let mut installation =
        Installation::start(&world, &["--journal", "stream", "--bootstrap", "--set", "journal_gib=1"], 2)
            .await;
    installation.place_round().await;
    world.broker_process().kill();
    world.broker_process().restart().await;
    installation.finish(&world).await;
    installation.operate(&world, &["--broker", &leaf.url(), "--broker-domain", "hub"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_leaf_link_joins_two_accounts_and_no_others() {
    let accounts = |shop: &str, jetstream: &str| {
        let users = |name| format!("{jetstream}, users: [{{ user: {name}, password: p }}]");
        format!("accounts {{ {shop} {{ {} }}, OTHER {{ {} }} }}\n", users("shop"), users("other"))
    };
    let as_user = |url: &str, user: &str| url.replace("nats://", &format!("nats://{user}:p@"));

    let mut world = World::on_original_server().await;
    let address = free_ports(1).remove(0);
    let hub = format!("jetstream {{ domain: hub }}\nleafnodes {{ listen: \"{address}\" }}\n");
    reconfigure(&mut world, &(hub + &accounts("SHOP", "jetstream: enabled"))).await;
    let hub_url = world.broker_url();

    let link = format!("leafnodes {{ remotes: [{{ url: \"nats://shop:p@{address}\", account: EDGE }}] }}\n");
    let configuration = link + &accounts("EDGE", "jetstream: disabled");
    let leaf =
        NatsServer::without_jetstream(&needs::original_nats_server(), &world.data("leaf"), &configuration)
            .await;
    world.use_broker(&as_user(&leaf.url(), "shop"));
    world.use_domain("hub");
    Installation::start(&world, &[], 1).await.finish(&world).await;

    for (user, streams) in [("shop", 3), ("other", 0)] {
        let at_hub = connected(as_user(&hub_url, user)).await;
        let names = ask(&at_hub, "STREAM.NAMES").await.expect("a list");
        assert!(names["total"].as_u64().is_some_and(|total| total.min(3) == streams), "{user}: {names}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_loop_of_leaf_links_is_refused_and_the_shop_goes_on() {
    let mut world = World::on_original_server().await;
    let addresses = free_ports(2);
    let configuration = |nth: usize| {
        let remote = format!("{{ url: \"nats://{}\" }}", addresses[1 - nth]);
        format!("leafnodes {{ listen: \"{}\", remotes: [{remote}] }}\n", addresses[nth])
    };
    reconfigure(&mut world, &configuration(0)).await;
    let mut installation = Installation::start(&world, &[], 1).await;

    let other = NatsServer::without_jetstream(
        &needs::original_nats_server(),
        &world.data("other"),
        &configuration(1),
    )
    .await;
    eventually("the loop is found", async || {
        let log = other.log();
        if log.contains("Loop detected") { Ok(()) } else { Err(log) }
    })
    .await;
    installation.finish(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_leaf_with_its_own_domain_works_without_its_hub() {
    let mut hub = World::on_original_server().await;
    let link = make_hub(&mut hub).await;
    let mut edge = World::on_original_server().await;
    reconfigure(&mut edge, &format!("jetstream {{ domain: edge }}\n{link}")).await;

    let mut installation = Installation::start(&edge, &[], 2).await;
    installation.place_round().await;

    // An operator at the hub reaches the streams of the leaf by their domain.
    let from_hub = ["stream", "ls", "--broker", &hub.broker_url(), "--broker-domain", "edge"];
    expect(&hub, &from_hub, 0, "AGGREGATE_EVENTS").await;
    hub.stop_broker();
    installation.finish(&edge).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn compressed_and_encrypted_streams_survive_a_kill() {
    let mut world = World::on_original_server().await;
    reconfigure(&mut world, "jetstream { cipher: chachapoly, key: first }").await;
    let mut installation = Installation::start(&world, &[], 2).await;
    installation.place_round().await;

    world.broker_process().kill();
    world.broker_process().restart().await;
    installation.finish(&world).await;

    let events = ask(&world.broker().await, "STREAM.INFO.AGGREGATE_EVENTS").await.expect("a stream");
    assert_eq!(events["config"]["compression"], "s2");
    let files = contents(&world.data("jetstream"));
    assert!(files.len() > 10_000 && !files.windows(12).any(|bytes| bytes == b"order_placed"));
}

/// The bytes of all files below a folder.
fn contents(folder: &Path) -> Vec<u8> {
    let paths = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    paths
        .flat_map(
            |path| if path.is_dir() { contents(&path) } else { std::fs::read(path).unwrap_or_default() },
        )
        .collect()
}
