//! Commands without a response become dead letters. Operators replay or discard them.

use crate::world::{Fleet, Node, World, cloudlysis};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::Value;

/// Settings with which a runner gives up within seconds.
const SHORT_RETRIES: [&str; 6] = [
    "--set",
    "outbox.retry_ms_max=1000",
    "--set",
    "outbox.backoff_ms_max=200",
    "--set",
    "command_deadline_ms=1000",
];
const LANE: &str = "deadletter:outbox:s:acme:checkout:o-1";

/// Runs a command of `cloudlysis` for a node. Returns the exit code and the output.
async fn run_command(world: &World, node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    let url = node.url();
    let arguments: Vec<String> =
        [arguments, &["--node", &url]].concat().into_iter().map(str::to_owned).collect();
    let mut process = cloudlysis("command", &arguments, world.dir());
    let code = process.exit().await.code();
    (code, process.out() + &process.log())
}

pub(crate) async fn an_unanswered_command_is_a_dead_letter_until_it_is_replayed(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    fleet.aggregate.kill();

    let mut runner = fleet.runner(&world, &SHORT_RETRIES).await;
    let runner_shop = runner.shop();
    let key = eventually("the command is a dead letter", async || {
        let (_, body) = runner_shop.get("/admin/runner/dlq").await?;
        body["keys"].as_array().and_then(|keys| keys.first().cloned()).ok_or_else(|| body.to_string())
    })
    .await;
    assert_eq!((key["key"].as_str(), key["cause"]["kind"].as_str()), (Some(LANE), Some("given_up")));
    assert_eq!(runner_shop.get("/ready").await.map(|(status, _)| status), Ok(200), "the node stays ready");
    let (code, explanation) =
        run_command(&world, &runner, &["saga", "why", "checkout", "o-1", "--tenant", "acme"]).await;
    assert!(
        code == Some(0) && explanation.contains(LANE) && explanation.contains("given_up"),
        "{code:?} {explanation}"
    );
    let (_, list) = run_command(&world, &runner, &["saga", "ls"]).await;
    assert!(list.contains("running, blocked"), "{list}");

    runner.kill();
    // With the usual settings, so that a slow answer does not become a new dead letter.
    let mut runner = fleet.runner(&world, &[]).await;
    fleet.aggregate.restart().await;
    fleet.aggregate.ready().await;
    let reason = ["--reason", "the aggregate is back"];
    let (code, output) =
        run_command(&world, &runner, &["dlq", "replay", "--key", LANE, reason[0], reason[1], "--json"]).await;
    let selection: Value = serde_json::from_str(output.lines().next().unwrap_or_default()).expect("JSON");
    assert_eq!(
        (code, &selection["released"], &selection["applied"]),
        (Some(0), &1.into(), &1.into()),
        "{output}"
    );
    shop.order_becomes("acme", "o-1", "shipped").await;
    let (_, list) = run_command(&world, &runner, &["saga", "ls"]).await;
    assert!(list.contains("o-1") && !list.contains("quarantined"), "{list}");
    let charges =
        world.services.operations().await.into_iter().filter(|operation| operation.kind == "charge").count();
    assert_eq!(charges, 1);
    runner.terminate();
    assert!(runner.exit().await.success(), "{}", runner.log());
}

pub(crate) async fn discarded_dead_letters_are_deleted_and_the_operation_is_recorded(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    for order in ["o-1", "o-2"] {
        shop.accepted(&Command::place("acme", order)).await;
    }
    fleet.aggregate.kill();
    let mut runner = fleet.runner(&world, &SHORT_RETRIES).await;
    let runner_shop = runner.shop();
    eventually("both commands are dead letters", async || {
        let (_, body) = runner_shop.get("/admin/runner/dlq").await?;
        if body["keys"].as_array().is_some_and(|keys| keys.len() == 2) {
            Ok(())
        } else {
            Err(body.to_string())
        }
    })
    .await;
    let purge = ["dlq", "purge", "--reason", "a rehearsal", "--json"];
    let (code, output) = run_command(&world, &runner, &purge).await;
    assert!(code == Some(2) && output.contains("--yes"), "{code:?} {output}");
    let (code, output) =
        run_command(&world, &runner, &[&purge[..], &["--tenant", "globex", "--yes"]].concat()).await;
    assert_eq!(code, Some(3), "this tenant has no dead letters: {output}");
    assert_eq!(
        runner_shop.get("/admin/runner/dlq").await.map(|(_, body)| body["keys"][1].is_object()),
        Ok(true)
    );
    let (code, output) =
        run_command(&world, &runner, &[&purge[..], &["--tenant", "acme", "--yes"]].concat()).await;
    let selection: Value = serde_json::from_str(output.lines().last().unwrap_or_default()).expect("JSON");
    assert_eq!((code, &selection["discarded"]), (Some(0), &2.into()), "{output}");

    // After a restart, the dead letters are still deleted and the operation is still listed.
    runner.kill();
    runner.restart().await;
    runner.ready().await;
    let runner_shop = runner.shop();
    assert_eq!(
        runner_shop.get("/admin/runner/dlq").await.map(|(_, body)| body["keys"][0].is_null()),
        Ok(true)
    );
    let (_, response) = runner_shop.get("/admin/runner/dlq/selections").await.expect("a response");
    let last = response["selections"].as_array().and_then(|all| all.last()).cloned().unwrap_or_default();
    assert_eq!((&last["state"], &last["reason"]), (&"ended".into(), &"a rehearsal".into()), "{response}");
}

pub(crate) async fn a_replay_continues_after_its_process_was_killed(world: World) {
    const ORDERS: [&str; 4] = ["o-1", "o-2", "o-3", "o-4"];
    let mut fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    for order in ORDERS {
        shop.accepted(&Command::place("acme", order)).await;
    }
    fleet.aggregate.kill();
    let mut runner = fleet.runner(&world, &SHORT_RETRIES).await;
    let runner_shop = runner.shop();
    eventually("all commands are dead letters", async || {
        let (_, body) = runner_shop.get("/admin/runner/dlq").await?;
        let keys = body["keys"].as_array().map_or(0, Vec::len);
        if keys == ORDERS.len() { Ok(()) } else { Err(body.to_string()) }
    })
    .await;
    fleet.aggregate.restart().await;
    fleet.aggregate.ready().await;
    let replay =
        ["dlq", "replay", "--all", "--per-second", "1", "--detach", "--reason", "the aggregate is back"];
    let (code, output) = run_command(&world, &runner, &replay).await;
    assert_eq!(code, Some(0), "{output}");
    let selection = async |runner: &Node| {
        let (_, response) = runner.shop().get("/admin/runner/dlq/selections").await?;
        let last = response["selections"].as_array().and_then(|all| all.last()).cloned();
        last.ok_or_else(|| response.to_string())
    };
    eventually("the first message is applied", async || {
        let response = selection(&runner).await?;
        if response["applied"].as_u64() >= Some(1) { Ok(()) } else { Err(response.to_string()) }
    })
    .await;
    runner.kill();
    runner.restart().await;
    let response = selection(&runner).await.expect("it is durable");
    assert_ne!(response["state"], "ended", "the replay was interrupted: {response}");
    runner.ready().await;
    let response = eventually("the selection has ended", async || {
        let response = selection(&runner).await?;
        if response["state"] == "ended" { Ok(response) } else { Err(response.to_string()) }
    })
    .await;
    assert_eq!(
        (&response["applied"], &response["released"]),
        (&ORDERS.len().into(), &ORDERS.len().into()),
        "{response}"
    );
    for order in ORDERS {
        shop.order_becomes("acme", order, "shipped").await;
    }
    let charges =
        world.services.operations().await.into_iter().filter(|operation| operation.kind == "charge").count();
    assert_eq!(charges, ORDERS.len());
}
