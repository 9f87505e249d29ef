//! A problem with one order does not affect other orders.

use crate::world::{Node, World, cloudlysis};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use serde_json::{Value, json};

pub(crate) async fn a_failed_charge_releases_the_stock_and_cancels_the_order(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    let declined = json!({ "sku": "tea", "qty": 4, "cents": 500, "card": "declined" });
    shop.accepted(&Command::place("acme", "o-1").with(declined)).await;
    let row = shop.order_becomes("acme", "o-1", "cancelled").await;
    assert_eq!(row["reason"], "payment_failed");
    eventually("the stock is released", async || {
        let row = shop.row("acme", "stock_level", "tea").await?;
        let released = json!({ "on_hand": 10, "reserved": 0, "sold": 0 });
        if row.as_ref() == Some(&released) { Ok(()) } else { Err(format!("{row:?}")) }
    })
    .await;
    let operations = world.services.operations().await;
    let done: Vec<_> =
        operations.iter().map(|operation| (operation.kind.as_str(), operation.status)).collect();
    assert_eq!(done, [("charge", 402)], "nothing to refund, nothing shipped");
}

/// Waits until a node has blocked keys, and each of them has this number of messages. Returns the keys.
async fn wait_for_blocked_keys(shop: &Shop, node: &str, messages: u64) -> Vec<Value> {
    let what = format!("{node} has blocked keys with {messages} message(s)");
    eventually(&what, async || {
        let (_, body) = shop.get(&format!("/admin/{node}/dlq")).await?;
        let keys = body["keys"].as_array().cloned().unwrap_or_default();
        let as_expected = !keys.is_empty() && keys.iter().all(|key| key["messages"] == messages);
        if as_expected { Ok(keys) } else { Err(body.to_string()) }
    })
    .await
}

/// Runs `cloudlysis dlq …` for a node. Returns the exit code and the output: values for lines of JSON, text for others.
async fn dlq(world: &World, node: &Node, arguments: &[&str]) -> (Option<i32>, Vec<Value>) {
    let url = node.url();
    let target = ["--node", &url, "--json"];
    let arguments = ["dlq"].iter().chain(arguments).chain(&target).map(|word| (*word).to_owned());
    let mut process = cloudlysis("dlq", &arguments.collect::<Vec<_>>(), world.dir());
    let code = process.exit().await.code();
    let output = process.out() + &process.log();
    let line = |line: &str| serde_json::from_str(line).unwrap_or_else(|_| Value::String(line.to_owned()));
    (code, output.lines().map(line).collect())
}

/// The command line finds dead letters by their reason and by their key, and shows them.
async fn the_command_line_finds_dead_letters(world: &World, node: &Node, subject: &str) {
    let groups = eventually("each consumer has one group", async || {
        let (code, groups) = dlq(world, node, &["groups"]).await;
        let one_each = groups.iter().all(|group| group["keys"] == 1 && group["messages"] == 1);
        let has_group_of = |node: &str| groups.iter().any(|group| group["node"] == node);
        let as_expected = code == Some(0) && one_each && has_group_of("runner") && has_group_of("projection");
        if as_expected { Ok(groups) } else { Err(format!("{groups:?}")) }
    })
    .await;
    let runner_group = groups.iter().find(|group| group["node"] == "runner").expect("a group of the runner");
    let group = runner_group["group"].as_str().expect("a name");
    let (_, keys) = dlq(world, node, &["ls", "--group", group, "--of", "runner", "--tenant", "acme"]).await;
    let [key] = &keys[..] else { panic!("{keys:?}") };
    assert_eq!((&key["tenant_id"], &key["group"]), (&json!("acme"), &json!(group)));
    let key = key["key"].as_str().expect("a key");
    let (code, messages) = dlq(world, node, &["show", key]).await;
    let [message] = &messages[..] else { panic!("{messages:?}") };
    assert_eq!(
        (code, &message["subject"], &message["payload"]),
        (Some(0), &json!(subject), &json!("this is no event"))
    );
    let (_, other_keys) = dlq(world, node, &["ls", "--tenant", "globex"]).await;
    assert_eq!(other_keys, [Value::Null; 0]);
    let (code, lines) = dlq(world, node, &["show", key, "--tenant", "globex"]).await;
    assert_eq!(code, Some(3), "{lines:?}");
}

pub(crate) async fn an_unreadable_event_blocks_only_its_own_order(world: World) {
    const SUBJECT: &str = "tenant.acme.aggregate.order.o-poison";
    let mut node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    let broker = world.broker().await;
    let publish = async |payload: &'static str| {
        let stored = broker.publish(SUBJECT.into(), &Headers::default(), payload.into()).await;
        assert!(matches!(stored, PublishResponse::Acked { .. }), "{stored:?}");
    };
    publish("this is no event").await;
    for node in ["projection", "runner"] {
        for key in wait_for_blocked_keys(&shop, node, 1).await {
            assert!(key["key"].as_str().is_some_and(|key| key.contains(SUBJECT)), "{key}");
            assert!(key["cause"]["detail"].as_str().is_some_and(|detail| !detail.is_empty()), "{key}");
        }
    }
    the_command_line_finds_dead_letters(&world, &node, SUBJECT).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    assert_eq!(shop.get("/ready").await.map(|(status, _)| status), Ok(200));
    assert_eq!(shop.get("/health").await.map(|(status, _)| status), Ok(200));

    let response = shop.command(&Command::place("acme", "o-poison")).await;
    assert_eq!((response.status, response.problem()), (500, "aggregate_unreadable"), "{response:?}");

    // Later messages of the same order are blocked too, even if they are valid. They stay blocked after a restart.
    publish(
        r#"{"event_type": "order_placed", "version": 1, "payload": {"sku": "tea", "qty": 1, "cents": 1}}"#,
    )
    .await;
    wait_for_blocked_keys(&shop, "projection", 2).await;
    node.kill();
    node.restart().await;
    wait_for_blocked_keys(&shop, "projection", 2).await;
    wait_for_blocked_keys(&shop, "runner", 2).await;
    assert_eq!(shop.row("acme", "order_summary", "o-poison").await, Ok(None));
    node.ready().await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    an_operator_releases_the_messages(&world, &node).await;
}

/// An operator edits and skips the unreadable event. The next event is replayed and starts its saga.
async fn an_operator_releases_the_messages(world: &World, node: &Node) {
    let reason = ["--reason", "the producer was mended"];
    let (code, lines) = dlq(world, node, &["replay", "--all", reason[0], reason[1]]).await;
    assert_eq!(
        (code, &lines[0]["failed"], &lines[0]["applied"]),
        (Some(1), &json!(1), &json!(0)),
        "{lines:?}"
    );
    let (_, keys) = dlq(world, node, &["ls", "--of", "runner"]).await;
    let key = keys[0]["key"].as_str().expect("a key").to_owned();
    let (code, lines) = dlq(world, node, &["skip", &key, "--position", "1", reason[0], reason[1]]).await;
    assert_eq!(code, Some(4), "only the first message can be skipped: {lines:?}");
    let event = world.dir().join("event.json");
    let body = r#"{"event_type": "order_noted", "version": 0, "payload": {}}"#;
    std::fs::write(&event, body).expect("writes");
    let event = event.to_str().expect("a path");
    let edit = ["edit", &key, "--position", "0", "--payload", event, reason[0], reason[1]];
    let (code, lines) = dlq(world, node, &edit).await;
    assert_eq!((code, &lines[0]["changed"]), (Some(0), &json!(true)), "{lines:?}");
    let skip = ["skip", &key, "--position", "0", reason[0], reason[1]];
    for changed in [true, false] {
        let (code, lines) = dlq(world, node, &skip).await;
        assert_eq!(
            (code, &lines[0]["changed"], &lines[0]["messages"]),
            (Some(0), &json!(changed), &json!(1))
        );
    }
    let (code, lines) = dlq(world, node, &["select", "--key", &key, reason[0], reason[1]]).await;
    assert_eq!((code, &lines[0]["keys"], &lines[0]["state"]), (Some(0), &json!(1), &json!("waiting")));
    let selection = lines[0]["selection"].as_str().expect("an id").to_owned();
    let (code, lines) = dlq(world, node, &["replay", &selection, "--per-second", "1"]).await;
    assert_eq!(
        (code, &lines[0]["released"], &lines[0]["applied"]),
        (Some(0), &json!(1), &json!(1)),
        "{lines:?}"
    );
    // The event can be read now. A field is missing in it, and that blocks only the saga instance.
    let (_, keys) = dlq(world, node, &["ls", "--of", "runner", "--tenant", "acme"]).await;
    let [instance] = &keys[..] else { panic!("{keys:?}") };
    assert_eq!(
        instance["cause"]["detail"],
        "saga checkout: expression failed: there is no field `card`; test for it with `has(x.card)` \
         (sagas/checkout.yaml:16: `event.payload.card`)"
    );
    let instance = instance["key"].as_str().expect("a key");
    let (_, messages) = dlq(world, node, &["show", instance]).await;
    let mut message = messages[0]["payload"].clone();
    message["happened"]["event"]["payload"]["card"] = json!("valid");
    std::fs::write(event, message.to_string()).expect("writes");
    let edit = ["edit", instance, "--position", "0", "--payload", event, reason[0], reason[1]];
    assert_eq!(dlq(world, node, &edit).await.0, Some(0));
    let (code, lines) = dlq(world, node, &["replay", "--key", instance, reason[0], reason[1]]).await;
    assert_eq!((code, &lines[0]["applied"]), (Some(0), &json!(1)), "{lines:?}");
    let (_, keys) = dlq(world, node, &["ls", "--of", "runner"]).await;
    assert_eq!(keys, [Value::Null; 0], "no key is blocked");
    // The aggregate of the order is still unreadable. That is not a refusal, so the checkout waits.
    eventually("the checkout of o-poison waits for its order", async || {
        let (_, sagas) = node.shop().get("/admin/runner/sagas?saga=checkout").await?;
        let is_waiting = |saga: &Value| saga["correlation"] == "o-poison" && saga["status"] == "running";
        let all = sagas["instances"].as_array().cloned().unwrap_or_default();
        let unreadable = node.shop().metric("cloudlysis_commands_unreadable_total").await?;
        if all.iter().any(is_waiting) && unreadable > 1.0 { Ok(()) } else { Err(sagas.to_string()) }
    })
    .await;
    a_view_continues_without_the_event(world, node).await;
    let (_, selections) = dlq(world, node, &["selections"]).await;
    let ended: Vec<_> =
        selections.iter().map(|selection| (&selection["state"], &selection["reason"])).collect();
    assert_eq!(ended, [(&json!("ended"), &json!(reason[1])); 3]);
}

/// The unreadable event is skipped for the views. They show the events after it.
async fn a_view_continues_without_the_event(world: &World, node: &Node) {
    let reason = ["--reason", "nobody can read it"];
    let (_, keys) = dlq(world, node, &["ls", "--of", "projection"]).await;
    assert_eq!(keys.len(), 2, "{keys:?}");
    for key in keys {
        let key = key["key"].as_str().expect("a key").to_owned();
        let (code, lines) = dlq(world, node, &["skip", &key, "--position", "0", reason[0], reason[1]]).await;
        assert_eq!((code, &lines[0]["messages"]), (Some(0), &json!(1)), "{lines:?}");
    }
    let (code, lines) =
        dlq(world, node, &["replay", "--all", "--of", "projection", reason[0], reason[1]]).await;
    assert_eq!(
        (code, &lines[0]["applied"], &lines[0]["failed"]),
        (Some(0), &json!(2), &json!(0)),
        "{lines:?}"
    );
    let row = node.shop().row("acme", "order_summary", "o-poison").await.expect("a query").expect("a row");
    assert_eq!(row["status"], "placed");
}
