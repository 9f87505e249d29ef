//! `for_rows` on real nodes, and in `test` and `simulate`.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, cloudlysis};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};

const WALLET: &str = "
aggregate: wallet
initial_state: {}
commands:
  fill: { events: [{ type: filled, payload: { cents: = command.payload.cents } }] }
  close: { events: [{ type: closed }] }
  pay:
    - { when: command.payload.cents == 13, refusal: { code: unlucky, message: not today } }
    - events: [{ type: paid }]
events: { filled: {}, closed: {}, paid: {} }
";
const WALLETS: &str = "
projection: wallets
on: { wallet.filled: { view_id: event.aggregate_id, project: { view: { cents: = event.payload.cents } } } }
";
const CLOSING: &str = "
saga: closing
correlate: { wallet.closed: event.aggregate_id }
starts_on: [wallet.closed]
on_event:
  wallet.closed:
    work:
      - name: pay
        for_rows: { one: { view: wallets, filter: cents >= $least, with: { least: 10 } } }
        at_once: 3
        command: { aggregate: wallet, id: = one.id, name: pay, payload: { cents: = one.row.cents } }
  pay.finished: { complete: true, result: = event.payload }
";
const PAYOUTS: &str = "
schedule: payouts
cron: 0 6 29 2 *
overlap: allow
for_rows: { wallet: { view: wallets } }
at_once: 1
command: { aggregate: wallet, id: = wallet.id, name: pay, payload: { cents: = wallet.row.cents, day: = occurrence.date } }
";

/// A view orders these ids differently from strings.
const TEST: &str = "
- test: payouts
  steps:
    - { command: wallet.fill, id: a-1, payload: { cents: 5 } }
    - { command: wallet.fill, id: a 1, payload: { cents: 6 } }
    - { command: wallet.fill, id: a, payload: { cents: 13 } }
    - schedule: payouts
      then:
        work: [{ command: wallet.pay, id: a }, { id: a-1, payload: { cents: 5, day: 2026-01-01 } }, { id: a 1 }]
";
const SIMULATION: &str = "
simulation: wallets
clients:
  - { command: wallet.fill, times: 6, choose: { cents: [5, 13, 20] }, payload: { cents: = cents } }
  - { command: wallet.close, times: 2 }
";

const MANIFESTS: [(&str, &str); 6] = [
    ("aggregates/wallet.yaml", WALLET),
    ("projections/wallets.yaml", WALLETS),
    ("sagas/closing.yaml", CLOSING),
    ("schedules/payouts.yaml", PAYOUTS),
    ("tests/payouts.yaml", TEST),
    ("simulation/wallets.yaml", SIMULATION),
];

/// Fills 20 wallets, and starts the saga.
async fn begin(gateway: &Node) {
    for cents in 0..20 {
        let fill = Command::new("acme", "wallet", &format!("w-{cents}"), "fill");
        gateway.shop().accepted(&fill.with(json!({ "cents": cents }))).await;
    }
    gateway.shop().accepted(&Command::new("acme", "wallet", "all", "close")).await;
}

async fn result(runner: &Node) -> Value {
    eventually("the instance completes", async || {
        let shown = runner.shop().get_as("acme", "/admin/runner/sagas/closing/all").await?.body;
        let is_done = shown["status"] == "completed" && shown["works"][0]["rows"]["open"] == 0;
        if is_done { Ok(shown["result"].clone()) } else { Err(shown.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_row_gets_one_command_also_after_the_store_was_lost() {
    let world = World::with_broker().await;
    let app = world.application_with(&MANIFESTS);
    let app = app.to_string_lossy();
    let serve = async |kind: &str, data: &str, flags: &[&str]| {
        let mut node = world.serve_of(&app, kind, data, &[flags, &STREAM_SIZES].concat()).await;
        node.ready().await;
        node
    };

    let aggregate = serve("aggregate", "data", &["--bootstrap"]).await;
    let projection = serve("projection", "data", &[]).await;
    let upstreams =
        ["--aggregate", &aggregate.url(), "--projection", &projection.url(), "--runner", &aggregate.url()];
    let gateway = world.serve_gateway_of(&app, &upstreams).await;
    let mut runner = serve("runner", "data", &["--gateway", &gateway.url()]).await;

    begin(&gateway).await;
    assert_eq!(result(&runner).await, json!({ "accepted": 9, "refused": 1 }));

    // One row is new, and one has changed.
    runner.kill();
    for id in ["new", "w-10"] {
        let fill = Command::new("acme", "wallet", id, "fill").with_command_id("later");
        gateway.shop().accepted(&fill.with(json!({ "cents": 50 }))).await;
    }

    let runner = serve("runner", "empty", &["--gateway", &gateway.url(), "--adopt"]).await;
    eventually("the step is held", async || {
        let (_, why) = runner.run_for_acme(&world, "saga", &["why", "closing", "all"]).await;
        if why.contains("the rows of today") { Ok(()) } else { Err(why) }
    })
    .await;

    assert_eq!(runner.run_for_acme(&world, "saga", &["resume", "closing", "all"]).await.0, Some(0));
    assert_eq!(result(&runner).await, json!({ "accepted": 10, "refused": 1 }));
    for (id, version) in [("w-9", 1), ("w-10", 3), ("w-19", 2), ("new", 2)] {
        let shown = aggregate.shop().get_as("acme", &format!("/admin/aggregate/wallet/{id}")).await;
        assert_eq!(shown.expect("a response").body["version"], version, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_works_in_tests_in_simulations_and_in_one_process() {
    let world = World::without_broker();
    let app = world.application_with(&MANIFESTS);
    let folder = app.to_string_lossy();
    for arguments in [&["test", &folder][..], &["simulate", &folder, "--seeds", "10"]] {
        let arguments = Vec::from_iter(arguments.iter().map(|word| (*word).to_owned()));
        let mut process = cloudlysis(&arguments[0], &arguments, world.dir());
        assert_eq!(process.exit().await.code(), Some(0), "{}{}", process.out(), process.log());
    }

    let node = world.dev_of(&app, "data").await;
    begin(&node).await;
    assert_eq!(result(&node).await, json!({ "accepted": 9, "refused": 1 }));
}
