//! `cloudlysis doctor` and `cloudlysis health`, with real nodes.

use crate::access::openssl;
use crate::backup::run;
use crate::world::cluster::SERVERS;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, Node, World};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;

pub(crate) async fn doctor_finds_the_nodes_behind_a_gateway_and_their_problems(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let certificate = world.data("node.crt");
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -days 3";
    openssl(&world, &format!("{request} -keyout node.key -out node.crt"));
    let mut runner =
        fleet.runner(&world, &["--set", &format!("upstream.ca_file={}", certificate.display())]).await;
    let upstreams = [
        "--aggregate",
        &fleet.aggregate.url(),
        "--projection",
        &fleet.projection.url(),
        "--runner",
        &runner.url(),
    ];
    let gateway = world.serve_gateway(&upstreams).await;
    let (gateway_url, runner_url) = (gateway.url(), runner.url());
    let finds = async |code: i32, checks: &[&str]| {
        eventually("the findings", async || {
            let (found, output) = run(&world, &["doctor", "--json", "--node", &gateway_url]).await;
            let report: Value = serde_json::from_str(output.lines().next().unwrap_or_default())
                .map_err(|_| output.clone())?;
            let all = report["findings"].as_array().into_iter().flatten().map(|finding| &finding["check"]);
            // The disk is that of the machine which runs the tests.
            if found == code && all.filter(|check| *check != "disk").eq(checks) {
                Ok(())
            } else {
                Err(output)
            }
        })
        .await;
    };
    finds(0, &["streams", "certificates"]).await;
    let (_, output) = run(&world, &["doctor", "--stores", "--json", "--node", &gateway_url]).await;
    assert!(output.contains(r#""findings""#) && !output.contains(r#""check":"stores""#), "{output}");
    assert_eq!(run(&world, &["health", "--ready", "--node", &runner_url]).await, (0, "ready\n".to_owned()));

    assert_eq!(runner.run_for_acme(&world, "node", &["drain"]).await.0, Some(0));
    assert_eq!(run(&world, &["health", "--node", &runner_url]).await.0, 0);
    assert_eq!(run(&world, &["health", "--ready", "--node", &runner_url]).await.0, 1);
    runner.kill();
    assert_eq!(run(&world, &["health", "--node", &runner_url]).await.0, 1);
    let (code, output) = run(&world, &["doctor", "--node", &gateway_url]).await;
    assert!(
        code == 1 && output.starts_with(&format!(" 1. error: node at {runner_url}: it does not respond")),
        "{output}"
    );

    runner.restart().await;
    fleet.projection.kill();
    let listen = fleet.projection.url().replace("http://", "");
    let _adopting = world
        .serve("projection", "other", &[&["--adopt", "--listen", &listen][..], &STREAM_SIZES].concat())
        .await;
    finds(0, &["streams", "certificates", "settings"]).await;
}

pub(crate) async fn doctor_checks_the_stores_of_dev(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;

    // A store that cannot be checked is a finding too.
    let (_, output) = run(&world, &["doctor", "--stores", "--json", "--node", &node.url()]).await;
    assert!(output.contains(r#""findings""#) && !output.contains(r#""check":"stores""#), "{output}");
}

/// The parts of the application whose versions differ, each with its problem.
async fn different_manifests(world: &World, gateway: &Node) -> BTreeMap<String, String> {
    let (_, output) = run(world, &["doctor", "--json", "--node", &gateway.url()]).await;
    let report: Value = serde_json::from_str(output.lines().next().expect("a line")).expect("JSON");
    assert_eq!(report["nodes"].as_array().map(Vec::len), Some(4), "{output}");

    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let findings = report["findings"].as_array().expect("findings").iter();
    findings
        .filter(|finding| finding["check"] == "manifests")
        .map(|finding| (text(&finding["subject"]), text(&finding["problem"])))
        .collect()
}

fn replace_in(file: &Path, old: &str, new: &str) {
    let text = std::fs::read_to_string(file).expect("a manifest");
    assert!(text.contains(old), "{text}");
    std::fs::write(file, text.replacen(old, new, 1)).expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_nodes_that_use_outdated_manifests() {
    let world = World::with_broker().await;
    let folder = world.application_with(&[]);
    let app = folder.to_str().expect("a string");

    let bootstrap = [&["--bootstrap"][..], &STREAM_SIZES].concat();
    let mut aggregate = world.serve_of(app, "aggregate", "data", &bootstrap).await;
    let mut projection = world.serve_of(app, "projection", "data", &[]).await;
    // It sends no commands in this test.
    let mut runner = world.serve_of(app, "runner", "data", &["--gateway", &aggregate.url()]).await;
    for node in [&mut aggregate, &mut projection, &mut runner] {
        node.ready().await;
    }

    let upstreams =
        ["--aggregate", &aggregate.url(), "--projection", &projection.url(), "--runner", &runner.url()];
    let mut gateway = world.serve_gateway_of(app, &upstreams).await;
    assert_eq!(different_manifests(&world, &gateway).await, BTreeMap::new());

    replace_in(&folder.join("access/supplier.yaml"), "hide: [", "hide: [qty, ");
    replace_in(&folder.join("sagas/checkout.yaml"), "saga: checkout", "saga: checkout # A comment.");
    let found = different_manifests(&world, &gateway).await;
    assert!(found.keys().eq(["roles", "sagas"]), "{found:?}");
    assert!(found["roles"].contains(&format!("(used by gateway at {})", gateway.url())), "{found:?}");
    assert!(found["sagas"].contains(&format!("(used by runner at {})", runner.url())), "{found:?}");

    assert_eq!(runner.run_for_acme(&world, "node", &["reload"]).await.0, Some(0));
    let found = different_manifests(&world, &gateway).await;
    assert!(found.keys().eq(["roles"]), "{found:?}");

    // The other two nodes need neither roles nor sagas.
    gateway.kill();
    gateway.restart().await;
    assert_eq!(different_manifests(&world, &gateway).await, BTreeMap::new());
}

mod slow {
    use super::*;
    use cloudlysis_io_nats::streams;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: a leader needs many seconds to notice that it is alone; needs nats-server"]
    async fn a_cluster_without_a_majority_shows_in_a_metric_and_in_doctor() {
        let mut world = World::on_cluster().await;
        let bootstrap = [&["--bootstrap"][..], &STREAM_SIZES].concat();
        let mut node = world.serve("aggregate", "data", &bootstrap).await;
        node.ready().await;

        let events = streams::describe(&world.broker().await, PlatformStream::AggregateEvents).await;
        assert_eq!(
            events.ok().flatten().map(|info| info.config.num_replicas),
            Some(3),
            "the default on a cluster"
        );

        let shop = node.shop();
        let availability_becomes = async |expected: f64| {
            let check = async || {
                let connected = shop.metric("cloudlysis_nats_connected").await?;
                let available =
                    shop.metric(r#"cloudlysis_stream_available{stream="AGGREGATE_EVENTS"}"#).await?;
                if (connected, available) == (1.0, expected) {
                    Ok(())
                } else {
                    Err(format!("{connected}, {available}"))
                }
            };
            eventually("the availability of the stream", check).await;
        };
        availability_becomes(1.0).await;

        // The remaining server still responds, because it has led the stream.
        let broker = world.broker().await;
        let leader = world.cluster().leader(&broker, PlatformStream::AggregateEvents).await;
        let followers = [1, 2].map(|distance| (leader + distance) % SERVERS);
        followers.into_iter().for_each(|follower| world.cluster().kill(follower));
        availability_becomes(0.0).await;

        let (_, output) = run(&world, &["doctor", "--node", &node.url()]).await;
        assert!(output.contains("error: stream AGGREGATE_EVENTS: it is not available"), "{output}");

        for follower in followers {
            world.cluster().restart(follower).await;
        }
        availability_becomes(1.0).await;
    }
}
