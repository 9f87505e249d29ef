//! One order from its command to its parcel, and the responses to the client.

use crate::world::World;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::json;

pub(crate) async fn an_order_is_placed_and_shipped(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    let place = Command::place("acme", "o-1");
    let first = shop.try_command(&place).await.expect("a response");
    assert_eq!(first.status, 202, "{first:?}");
    assert_eq!(first.body["command_id"], json!(place.command_id));
    assert_eq!(first.body["version"], 1);
    assert_eq!(first.body["duplicate"], false);

    let row = shop.order_becomes("acme", "o-1", "shipped").await;
    assert_eq!((&row["sku"], &row["qty"], &row["cents"]), (&json!("tea"), &json!(2), &json!(900)));
    eventually("the stock is sold", async || {
        let row = shop.row("acme", "stock_level", "tea").await?;
        let sold = json!({ "on_hand": 8, "reserved": 0, "sold": 2 });
        if row.as_ref() == Some(&sold) { Ok(()) } else { Err(format!("{row:?}")) }
    })
    .await;
    let operations = world.services.operations().await;
    let charges: Vec<_> = operations.iter().filter(|operation| operation.kind == "charge").collect();
    assert_eq!(charges.len(), 1, "{operations:?}");
    assert_eq!((charges[0].status, &*charges[0].tenant), (201, "acme"));
    assert_eq!(charges[0].request, json!({ "order": "o-1", "cents": 900, "card": "valid" }));

    let repeated = shop.try_command(&place).await.expect("a response");
    assert_eq!((repeated.status, &repeated.body["duplicate"]), (200, &json!(true)), "{repeated:?}");
    assert_eq!(repeated.body["stream_seq"], first.body["stream_seq"]);
    assert_eq!(repeated.headers["idempotency-replayed"], "true");
    assert_eq!(
        shop.row("globex", "order_summary", "o-1").await,
        Ok(None),
        "another tenant has no such order"
    );
}

pub(crate) async fn an_order_cancelled_while_its_card_is_charged_is_refunded(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    world.services.pause();
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.effect_in_flight().await;
    shop.accepted(&Command::new("acme", "order", "o-1", "cancel")).await;
    shop.order_becomes("acme", "o-1", "cancelled").await;
    world.services.resume();
    eventually("the charge is refunded and the stock released", async || {
        let stock = shop.row("acme", "stock_level", "tea").await?.unwrap_or_default();
        let operations = world.services.operations().await;
        let done: Vec<_> =
            operations.iter().map(|operation| (operation.kind.as_str(), operation.status)).collect();
        let is_refunded =
            done == [("charge", 201), ("refund", 201)] || done == [("refund", 201), ("charge", 201)];
        if is_refunded && stock["on_hand"] == 10 { Ok(()) } else { Err(format!("{done:?}, {stock}")) }
    })
    .await;
    let (_, dead_letters) = shop.get("/admin/runner/dlq").await.expect("a response");
    assert_eq!(dead_letters["keys"], json!([]));
}

pub(crate) async fn refused_commands_get_a_problem_with_a_code(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    let place = Command::place("", "o-1");
    shop.accepted(&place).await;
    let order = |name| Command::new("", "order", "o-1", name);
    let place_2 = |payload| Command::new("", "order", "o-2", "place").with(payload);
    for (command, status, code) in [
        (place.clone().with_command_id("another"), 422, "already_placed"),
        (place_2(json!({ "sku": "tea", "qty": 0, "cents": 1 })).with_command_id("qty"), 422, "bad_quantity"),
        (place_2(json!({ "sku": "tea" })).with_command_id("fields"), 422, "incomplete"),
        (order("explode"), 404, "unknown_command"),
        (Command::new("", "parcel", "p-1", "place"), 404, "unknown_aggregate"),
        (Command::new("no spaces", "order", "o-1", "place"), 400, "invalid_tenant_id"),
    ] {
        let response = shop.command(&command).await;
        assert_eq!((response.status, response.problem()), (status, code), "{response:?}");
        assert_eq!(response.body["retryable"], false);
    }
    let refused = shop.command(&place.with_command_id("another")).await;
    assert_eq!(refused.problem(), "already_placed", "the same id gets the same response");

    for (body, word) in [
        (r#"{"command": "place", "comand_id": "c"}"#, "comand_id"),
        (r#"{"payload": {}}"#, "command"),
        ("not JSON", "a JSON object with `command`"),
        (r#"{"command": 7}"#, "line 1"),
    ] {
        let response = shop.post("/v1/commands/order/o-3", body.to_owned()).await.expect("a response");
        assert_eq!((response.status, response.problem()), (400, "invalid_body"), "{response:?}");
        assert!(response.body["detail"].as_str().is_some_and(|detail| detail.contains(word)), "{response:?}");
    }
    let response = shop.post("/v1/nothing", String::new()).await.expect("a response");
    assert_eq!((response.status, response.problem()), (404, "unknown_route"));
}

pub(crate) async fn lists_are_paginated(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    for sku in ["coffee", "rice", "tea"] {
        shop.accepted(&Command::add_stock("acme", sku, 1)).await;
        shop.accepted(&Command::add_stock("globex", sku, 1)).await;
    }
    eventually("the view has three rows", async || {
        let rows = shop.rows("acme", "stock_level").await?;
        if rows.len() == 3 { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
    let page = shop.page("acme", "stock_level", "limit=2").await.expect("a response");
    let ids: Vec<_> =
        page.body["rows"].as_array().into_iter().flatten().map(|row| row["id"].clone()).collect();
    assert_eq!(ids, ["coffee", "rice"]);
    let rest = format!("limit=2&after={}", page.body["next"].as_str().expect("there is more"));
    let page = shop.page("acme", "stock_level", &rest).await.expect("a response");
    assert_eq!(page.body["rows"][0]["id"], "tea");
    assert_eq!((page.body["rows"].as_array().map(Vec::len), page.body["next"].is_null()), (Some(1), true));
    for (query, code) in
        [("limit=100000", "invalid_query"), ("limt=2", "invalid_query"), ("limit=x", "invalid_query")]
    {
        let response = shop.page("acme", "stock_level", query).await.expect("a response");
        assert_eq!((response.status, response.problem()), (400, code), "{query}: {response:?}");
    }
    let response = shop.page("acme", "no_such_view", "").await.expect("a response");
    assert_eq!((response.status, response.problem()), (404, "unknown_view"));
}
