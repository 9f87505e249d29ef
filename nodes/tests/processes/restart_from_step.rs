//! `saga restart --from` and `batch restart --from`: no earlier step is done again, also over a SIGKILL.

use crate::jobs::{RENDER, complete, take};
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use serde_json::json;
use std::collections::BTreeSet;

const ORDERS: usize = 12;
const ROUNDS: usize = 3;

const ASSESSMENT: &str = "
saga: assessment
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    state: { round: 1 }
    work: [{ name: think, effect: { name: render, payload: { round: 1 } } }]
  think.succeeded:
    - when: state.round < 3
      set: { round: = state.round + 1 }
      work: [{ name: think, effect: { name: render, payload: { round: = state.round + 1 } } }]
    - complete: true
  think.failed: { compensate: true }
";

/// Runs a command for the tenant `acme`, and checks its exit code and its output.
async fn expect(world: &World, node: &Node, line: &str, code: i32, expected: &str) {
    let words = Vec::from_iter(line.split(' '));
    let (ended, output) = node.run_for_acme(world, words[0], &words[1..]).await;
    assert!(ended == Some(code) && output.contains(expected), "{line} ends with {ended:?}: {output}");
}

/// Completes so many jobs. Returns their rounds, and checks that each has a new idempotency key.
async fn work(shop: &Shop, count: usize, keys: &mut BTreeSet<String>) -> Vec<u64> {
    let mut rounds = Vec::new();
    for _ in 0..count {
        let job = take(shop, "acme").await;
        assert!(keys.insert(job["idempotency_key"].to_string()), "{job}");
        rounds.extend(job["payload"]["round"].as_u64());
        complete(shop, &job).await;
    }
    rounds
}

async fn all_complete(shop: &Shop, restarts: u64) {
    for nth in 0..ORDERS {
        eventually("the instance completes", async || {
            let instance =
                shop.get_as("acme", &format!("/admin/runner/sagas/assessment/o-{nth}")).await?.body;
            let is_done = instance["status"] == "completed" && instance["restarts"] == json!(restarts);
            if is_done { Ok(()) } else { Err(instance.to_string()) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_assessments_run_again_from_their_last_round() {
    let world = World::without_broker();
    let app =
        world.application_with(&[("sagas/assessment.yaml", ASSESSMENT), ("effects/render.yaml", RENDER)]);
    std::fs::remove_file(app.join("sagas/checkout.yaml")).expect("the shop has this saga");
    let mut node = world.dev_of(&app, "data").await;
    node.keep_address();
    let shop = node.shop();

    let mut keys = BTreeSet::new();
    for nth in 0..ORDERS {
        shop.accepted(&Command::place("acme", &format!("o-{nth}"))).await;
    }
    work(&shop, ORDERS * ROUNDS, &mut keys).await;
    all_complete(&shop, 0).await;

    for (options, code, expected) in [
        ("--dry-run", 0, "think  was carried out 3 times, and is not undone"),
        ("--from think:2 --dry-run", 0, "it keeps order.order_placed, think.succeeded\nrefused, unless"),
        ("--from think", 4, "use `--despite think`"),
        ("--from think:0", 2, "think:30"),
    ] {
        expect(
            &world,
            &node,
            &format!("saga restart assessment o-0 --reason fixed {options}"),
            code,
            expected,
        )
        .await;
    }

    let batch = "batch restart --saga assessment --from think --reason fixed";
    expect(&world, &node, &format!("{batch} --dry-run"), 1, "use `--despite think`").await;

    let batch = format!("{batch} --despite think --per-second 4 --key again");
    expect(&world, &node, &format!("{batch} --detach"), 0, "saga-").await;
    let mut rounds = work(&shop, 2, &mut keys).await;
    node.kill();
    node.restart().await;
    node.ready().await;

    rounds.extend(work(&shop, ORDERS - 2, &mut keys).await);
    all_complete(&shop, 1).await;
    assert_eq!(rounds, [ROUNDS as u64; ORDERS]);
}
