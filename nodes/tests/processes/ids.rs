//! Ids and payloads that are just allowed, and others that are refused.

use crate::world::World;
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::json;
use std::collections::BTreeSet;

pub(crate) async fn ids_with_special_characters_are_not_confused(world: World) {
    // Some ids are equal to the escaped form of others in a subject.
    const IDS: [&str; 12] =
        ["a.b", "a=2Eb", "a*b", "a>b", "a b", "_", "=5F", "a/b", "grün", "%2E", ".", ".."];
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 100)).await;
    for (at, id) in IDS.iter().enumerate() {
        let payload = json!({ "sku": "tea", "qty": at + 1, "cents": 100 });
        shop.accepted(&Command::new("acme", "order", id, "place").with(payload)).await;
    }
    for (at, id) in IDS.iter().enumerate() {
        let row = shop.order_becomes("acme", id, "shipped").await;
        assert_eq!(row["qty"], at + 1, "{id}");
    }
    let rows: BTreeSet<String> =
        shop.rows("acme", "order_summary").await.expect("rows").into_iter().map(|(id, _)| id).collect();
    assert_eq!(rows, IDS.iter().map(|id| (*id).to_owned()).collect());
    let operations = world.services.operations().await;
    let charged: Vec<&str> = operations
        .iter()
        .filter(|operation| operation.kind == "charge")
        .filter_map(|charge| charge.request["order"].as_str())
        .collect();
    assert_eq!(charged.len(), IDS.len());
    assert_eq!(charged.into_iter().collect::<BTreeSet<_>>(), IDS.into());
}

/// Each character needs 12 bytes in a subject and in a key.
pub(crate) async fn the_longest_ids_work_everywhere(world: World) {
    let ids = ["𠮷".repeat(128), format!("{}ж", "𠮷".repeat(127))];
    let tenant = "t".repeat(64);
    let mut node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock(&tenant, &ids[0], 10).with_command_id("add")).await;

    for id in &ids {
        let payload = json!({ "sku": ids[0], "qty": 1, "cents": 100 });
        let place = Command::new(&tenant, "order", id, "place").with_command_id("place");
        shop.accepted(&place.with(payload)).await;
        shop.order_becomes(&tenant, id, "shipped").await;
    }

    node.kill();
    node.restart().await;
    node.ready().await;
    let rows = node.shop().rows(&tenant, "order_summary").await.expect("rows");
    assert_eq!(rows.into_iter().map(|(id, _)| id).collect::<BTreeSet<_>>(), ids.into());
}

pub(crate) async fn invalid_ids_are_refused(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    let long = "x".repeat(5 << 10);
    for (command, code, text) in [
        (Command::place("", "a\0b"), "invalid_aggregate_id", "id has '\\0' at byte 1"),
        (Command::place("", "a\nb"), "invalid_aggregate_id", "id has '\\n' at byte 1"),
        (
            Command::place("", &long),
            "invalid_aggregate_id",
            "id has 5120 characters; at most 128 are allowed",
        ),
        (Command::place("", &"𠮷".repeat(129)), "invalid_aggregate_id", "id has 129 characters"),
        (Command::place("", "o").with_command_id("a\0b"), "invalid_command_id", "command id has '\\0'"),
        (
            Command::place("", "o").with_command_id(&long),
            "invalid_command_id",
            "command id is 5120 bytes long",
        ),
        (Command::place("", "o").with_command_id(""), "invalid_command_id", "command id is empty"),
        (Command::place(&long, "o"), "invalid_tenant_id", "tenant id is 5120 bytes long"),
    ] {
        let response = shop.command(&command).await;
        assert_eq!((response.status, response.problem()), (400, code), "{response:?}");
        assert!(response.body["detail"].as_str().is_some_and(|detail| detail.contains(text)), "{response:?}");
    }
    for id in ["%00", &long] {
        let (status, body) = shop.get(&format!("/v1/query/order_summary/{id}")).await.expect("a response");
        assert_eq!((status, &body["code"]), (400, &json!("invalid_query")), "{body}");
        assert!(body["detail"].as_str().is_some_and(|detail| detail.starts_with("id: ")), "{body}");
    }
    assert_eq!(shop.rows("", "order_summary").await, Ok(Vec::new()));
}

pub(crate) async fn a_payload_over_the_limit_is_refused(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    let with_note = |bytes: usize| {
        let note = "x".repeat(bytes);
        Command::place("acme", "o-1").with(json!({ "sku": "tea", "qty": 1, "cents": 1, "note": note }))
    };
    // Just over the limit for payloads, just over the limit for bodies, and far over both.
    for bytes in [256 << 10, 280 << 10, 4 << 20] {
        let response = shop.command(&with_note(bytes)).await;
        assert_eq!((response.status, response.problem()), (413, "payload_too_large"), "{bytes}");
        let detail = response.body["detail"].as_str().unwrap_or_default();
        assert!(detail.contains("payload") && detail.contains("262144"), "{detail}");
    }
    eventually("the node is ready", async || {
        let (status, body) = shop.get("/ready").await?;
        if status == 200 { Ok(()) } else { Err(body.to_string()) }
    })
    .await;
    shop.accepted(&with_note(200 << 10)).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
}

/// Earlier releases have stored such an id as the client had sent it.
pub(crate) async fn a_reserved_command_id_that_an_earlier_release_has_accepted_is_recognised(world: World) {
    let node = world.dev("data").await;
    let [stored, new] = ["a", "b"].map(|digit| format!("w-{}", digit.repeat(32)));
    let event =
        json!({ "event_type": "stock_added", "payload": { "qty": 1 }, "version": 1, "command_id": stored });
    let subject = "tenant.acme.aggregate.stock.tea".to_owned();
    world.broker().await.publish(subject, &Headers::default(), event.to_string().into()).await;

    for (id, version) in [(&stored, 1), (&new, 2), (&new, 2), (&stored, 1)] {
        let response = node.shop().accepted(&Command::add_stock("acme", "tea", 1).with_command_id(id)).await;
        assert_eq!(response.body["version"], version, "{id}");
    }
}
