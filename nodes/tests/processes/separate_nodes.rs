//! Each node as a separate process.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, World, cloudlysis};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, note, seeded_rng};
use tokio::sync::watch;

const ORDERS: usize = 60;
const CUSTOMERS: usize = 6;

pub(crate) async fn four_processes_ship_an_order(world: World) {
    let fleet = Fleet::start(&world).await;
    let mut runner = fleet.runner(&world, &[]).await;
    for node in [&fleet.aggregate, &fleet.projection, &fleet.gateway, &runner] {
        assert_eq!(node.shop().get("/health").await.map(|(status, _)| status), Ok(200));
    }
    let shop = fleet.gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;

    // A runner continues after a kill.
    runner.kill();
    shop.accepted(&Command::place("acme", "o-2")).await;
    runner.restart().await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    for mut node in [runner, fleet.gateway, fleet.projection, fleet.aggregate] {
        node.terminate();
        let status = node.exit().await;
        assert!(status.success(), "{status}\n{}", node.log());
    }
}

/// One runner runs the sagas and another one the effects. Each is killed while orders are placed. Nothing is lost and
/// nothing is repeated.
pub(crate) async fn sagas_and_effects_run_in_two_processes(world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let fleet = Fleet::start(&world).await;
    let mut sagas = fleet.runner(&world, &["--mode", "saga"]).await;
    let mut effects = fleet.runner(&world, &["--mode", "effect"]).await;
    let shop = fleet.gateway.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let kills = async {
        for (at, half) in [(ORDERS / 4, &mut sagas), (ORDERS / 2, &mut effects)] {
            placed_count.wait_for(|placed| *placed >= at).await.expect("orders are being placed");
            half.kill();
            half.restart().await;
        }
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), kills);
    let (views, sagas_shop, effects_shop) = (fleet.projection.shop(), sagas.shop(), effects.shop());
    let nodes = [("projection", &views), ("runner", &sagas_shop), ("runner", &effects_shop)];
    let final_state = FinalState::read(world.services.client(), &world.broker().await, &shop, &nodes).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);

    // Each runner has only its own data and consumers.
    let (status, ledger) = effects_shop.get("/admin/runner/effects").await.expect("a response");
    assert_eq!((status, ledger["counts"]["charge_card"]["open"].as_u64()), (200, Some(0)), "{ledger}");
    assert_eq!(effects_shop.get("/admin/runner/sagas").await.map(|(status, _)| status), Ok(404));
    assert_eq!(sagas_shop.get("/admin/runner/effects").await.map(|(status, _)| status), Ok(404));
    for (half, expected, unexpected) in [
        (&sagas_shop, "saga_results-p0", "effect_commands-p0"),
        (&effects_shop, "effect_commands-p0", "saga_results-p0"),
    ] {
        let (_, metrics) = half.get("/metrics").await.expect("a response");
        let metrics = metrics.as_str().expect("text");
        assert!(metrics.contains(expected) && !metrics.contains(unexpected), "{metrics}");
    }
}

pub(crate) async fn a_wrong_setting_is_refused_with_its_origin(world: World) {
    let file = world.data("runner.yaml");
    std::fs::write(&file, "gate:\n  batch: 0\n  bach: 1\n").expect("written");
    let file = file.to_str().expect("a path that is text");
    let wrong = ["serve", "runner", crate::world::SHOP, "--config", file, "--set", "mode=both"];
    let mut process = cloudlysis("runner", &world.with_addresses(&wrong), world.dir());
    assert_eq!(process.exit().await.code(), Some(2), "{}", process.log());
    for fault in [
        &format!("`consumer.batch` is 0 (file:{file}); expected an integer from 1 to 10000"),
        &format!("unknown setting `gate.bach` of a runner node (file:{file}); did you mean `gate.batch`?"),
        "`mode` is \"both\" (flag); expected `combined` or `saga` or `effect`",
    ] {
        assert!(process.log().contains(fault), "{fault}\n{}", process.log());
    }
    let shown = ["serve", "runner", "--set", "gate.batch=7", "--dump-config"];
    let mut process = cloudlysis("runner", &shown.map(str::to_owned), world.dir());
    assert!(process.exit().await.success(), "{}", process.log());
    let lines = process.out();
    let line = lines.lines().find(|line| line.starts_with("consumer.batch = 7")).unwrap_or_default();
    assert!(line.ends_with("# flag"), "{lines}");
}

pub(crate) async fn a_runner_cannot_change_its_mode(world: World) {
    for (existing, new_mode) in [("runner", "saga"), ("runner", "effect"), ("runner-saga", "combined")] {
        let data = world.data(&format!("{existing}-{new_mode}"));
        std::fs::create_dir_all(data.join(existing)).expect("a directory");
        let data = data.to_str().expect("a path that is text");
        let arguments = ["serve", "runner", crate::world::SHOP, "--data", data, "--mode", new_mode];
        let arguments = arguments.into_iter().chain(["--listen", "127.0.0.1:0"]).collect::<Vec<_>>();
        let mut process = cloudlysis("runner", &world.with_addresses(&arguments), world.dir());
        assert_eq!(process.exit().await.code(), Some(4), "{}", process.log());
        assert!(process.log().contains("of a runner in another mode"), "{}", process.log());
    }
}

pub(crate) async fn a_node_waits_until_the_streams_exist(world: World) {
    let data = world.data("data");
    let data = data.to_str().expect("a path that is text");
    let arguments = ["serve", "projection", crate::world::SHOP, "--data", data, "--listen", "127.0.0.1:0"];
    let arguments = [&arguments[..], &STREAM_SIZES].concat();
    let mut projection = cloudlysis("projection", &world.with_addresses(&arguments), world.dir());
    eventually("it waits", async || {
        let log = projection.log();
        if log.contains("waiting for a node that creates it") { Ok(()) } else { Err(log) }
    })
    .await;
    let bootstrap = [&["--bootstrap"][..], &STREAM_SIZES].concat();
    let aggregate = world.serve("aggregate", "data", &bootstrap).await;
    eventually("both go on", async || {
        assert_eq!(projection.ended(), None, "{}", projection.log());
        if projection.out().contains("http://") { Ok(()) } else { Err(aggregate.log()) }
    })
    .await;
}

pub(crate) async fn streams_are_created_only_on_request(world: World) {
    let data = world.data("data");
    let data = data.to_str().expect("a path that is text");
    let arguments = ["serve", "aggregate", crate::world::SHOP, "--data", data, "--listen", "127.0.0.1:0"];
    let mut process = cloudlysis("aggregate", &world.with_addresses(&arguments), world.dir());
    assert_eq!(process.exit().await.code(), Some(3));
    assert!(process.log().contains("stream AGGREGATE_EVENTS does not exist"), "{}", process.log());
    assert!(process.log().contains("--bootstrap"), "{}", process.log());
}
