//! The verbs that the console is made of, on the command line and over gRPC. `nodes/console/e2e` tests the console itself.

use crate::admin::admin;
use crate::world::{Fleet, Node, World};
use cloudlysis_proto::admin as wire;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};

const CHARGE: &str = "
effect: charge_card
builtin: { status: 503, body: closed }
retry: { attempts_max: 2, backoff_ms: 1, backoff_ms_max: 1 }
";

/// Repeats a command until its output contains a text.
async fn output(world: &World, node: &Node, line: &str, expected: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    eventually(line, async || match node.run_for_acme(world, words[0], &words[1..]).await {
        (Some(0), output) if output.contains(expected) => Ok(output),
        (_, output) => Err(output),
    })
    .await
}

pub(crate) async fn a_timeline_has_the_attempts_and_the_operators_of_an_instance(world: World) {
    let mut node =
        world.dev_of(&world.application_with(&[("effects/charge_card.yaml", CHARGE)]), "data").await;
    node.shop().accepted(&Command::add_stock("acme", "tea", 10)).await;
    node.shop().accepted(&Command::place("acme", "o-1")).await;
    let parked = output(&world, &node, "effect ls --stage parked --json", "charge_card").await;
    let parked: Value = serde_json::from_str(&parked).expect("JSON");
    let id = parked["command_id"].as_str().expect("an id");
    output(&world, &node, &format!("saga ls --status running --related-id {id}"), "o-1").await;
    output(&world, &node, &format!("effect settle {id} failed --reason closed"), "").await;
    output(&world, &node, "saga ls --status finished --id o-1", "compensated").await;
    let (status, refused) =
        node.shop().get("/admin/runner/sagas?status=finished&after=o-1").await.expect("a response");
    assert_eq!((status, &refused["code"]), (400, &json!("invalid_query")), "{refused}");
    node.kill();
    node.restart().await;

    let history = output(&world, &node, "saga show checkout o-1 --history", "compensated").await;
    let steps: Vec<_> = history.lines().filter_map(|line| Some(line.split_once("Z  ")?.1)).collect();
    assert_eq!(
        steps[..6],
        [
            "event         order.order_placed; requests reserve",
            "outcome       reserve.accepted; requests charge",
            "attempt       charge_card, attempt 1: \"status 503: closed\"",
            "attempt       charge_card, attempt 2: \"status 503: closed\"",
            "operator      effect settle: \"closed\"",
            "outcome       charge.failed; requests reject; is compensating",
        ]
    );
    let key = wire::SagaKey { tenant_id: "acme".into(), saga: "checkout".into(), correlation: "o-1".into() };
    let request = wire::ShowSagaRequest { key: Some(key) };
    let timeline =
        admin(&node, None).await.show_saga_timeline(request).await.expect("a timeline").into_inner();
    assert_eq!(
        (timeline.steps.len(), timeline.steps[1].requests[0].work_id.as_deref()),
        (steps.len(), Some(id))
    );
}

pub(crate) async fn a_gateway_lists_its_nodes_and_shows_current_aggregates(world: World) {
    let mut fleet = Fleet::start(&world).await;
    fleet.gateway.shop().accepted(&Command::add_stock("acme", "tea", 10)).await;
    // Another aggregate node appends an event, so the row of the first one is behind.
    let mut other = world.serve("aggregate", "other", &crate::world::fleet::STREAM_SIZES).await;
    other.ready().await;
    let upstreams =
        ["--aggregate", &other.url(), "--projection", &fleet.projection.url(), "--set", "console=off"];
    let other_gateway = world.serve_gateway(&upstreams).await;
    other_gateway.shop().accepted(&Command::add_stock("acme", "tea", 5).with_command_id("more")).await;
    let shown = output(&world, &fleet.gateway, "aggregate show stock tea --json", "").await;
    let shown: Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!((&shown["version"], &shown["state"]["on_hand"]), (&json!(2), &json!(15)), "{shown}");
    assert_eq!(fleet.gateway.run_for_acme(&world, "aggregate", &["show", "stock", "mug"]).await.0, Some(3));

    for (gateway, status) in [(&fleet.gateway, 200), (&other_gateway, 404)] {
        assert_eq!(gateway.shop().get("/console/").await.map(|(status, _)| status), Ok(status));
    }
    fleet.projection.kill();
    let nodes = output(&world, &fleet.gateway, "node ls", "no response").await;
    let states: Vec<_> =
        nodes.lines().map(|line| (line.split(' ').next(), line.contains("not ready;"))).collect();
    let expected = [("gateway", false), ("aggregate", false), ("projection[0]", true)];
    assert_eq!(states[1..4], expected.map(|(name, is_missing)| (Some(name), is_missing)), "{nodes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_instance_stays_stuck_after_a_migration() {
    const SAGA: &str = "
saga: probe
correlate: { stock.stock_added: event.aggregate_id }
starts_on: [stock.stock_added]
on_event:
  stock.stock_added: { work: [{ name: ship, command: { aggregate: order, id: none, name: ship } }] }
  ship.accepted: { complete: true }
";
    let world = World::without_broker();
    let app = world.application_with(&[("sagas/probe.yaml", SAGA)]);
    let node = world.dev_of(&app, "data").await;
    node.shop().accepted(&Command::add_stock("acme", "tea", 10)).await;
    output(&world, &node, "saga why probe tea", "is running, stuck").await;
    let corrected = format!("{SAGA}  ship.refused: {{ compensate: true }}\n");
    std::fs::write(app.join("sagas/probe.yaml"), corrected).expect("written");
    output(&world, &node, "saga migrate probe tea --dry-run", "does not repeat these decisions").await;
    output(&world, &node, "saga migrate probe tea --reason corrected", "is running").await;
    output(&world, &node, "saga why probe tea", "no case of `ship.refused` applied").await;
    output(&world, &node, "saga ls --status stuck", "running, stuck").await;
}
