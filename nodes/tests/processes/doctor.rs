//! `cloudlysis doctor` and `cloudlysis health`, with real nodes.

use crate::access::openssl;
use crate::backup::run;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::Value;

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
