//! Preconditions and idempotency keys in the headers of commands.

use crate::world::World;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Response, Shop};
use serde_json::json;

/// Adds stock of an article, with these headers.
async fn add(shop: &Shop, sku: &str, qty: u64, headers: &[(&str, &str)]) -> Response {
    let body = json!({ "command": "add", "payload": { "qty": qty } });
    shop.post_with(&format!("/v1/commands/stock/{sku}"), headers, &body).await
}

/// Like [`add`], but retries while the response says that the command is retryable.
async fn add_until_known(shop: &Shop, sku: &str, qty: u64, headers: &[(&str, &str)]) -> Response {
    eventually("the outcome is known", async || {
        let response = add(shop, sku, qty, headers).await;
        if response.body["retryable"] == true { Err(format!("{response:?}")) } else { Ok(response) }
    })
    .await
}

fn tag(response: &Response) -> &str {
    response.headers.get("etag").and_then(|tag| tag.to_str().ok()).unwrap_or("none")
}

pub(crate) async fn a_command_is_carried_out_only_for_the_expected_version(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    let first = add(&shop, "tea", 1, &[("if-none-match", "*")]).await;
    assert_eq!((first.status, tag(&first)), (202, "\"1\""), "{first:?}");
    let second = add(&shop, "tea", 2, &[("if-match", tag(&first))]).await;
    assert_eq!((second.status, tag(&second)), (202, "\"2\""), "{second:?}");
    for condition in [("if-match", tag(&first)), ("if-match", "W/\"2\""), ("if-none-match", "*")] {
        let stale = add(&shop, "tea", 4, &[condition]).await;
        assert_eq!((stale.status, stale.problem()), (412, "precondition_failed"), "{condition:?}: {stale:?}");
        assert_eq!((tag(&stale), &stale.body["version"]), ("\"2\"", &json!(2)));
    }
    let nothing = add(&shop, "mug", 1, &[("if-match", "*")]).await;
    assert_eq!((nothing.status, tag(&nothing), &nothing.body["version"]), (412, "none", &json!(0)));
    let wrong = add(&shop, "tea", 4, &[("if-match", "2")]).await;
    assert_eq!((wrong.status, wrong.problem()), (400, "invalid_if_match"));
    assert!(
        wrong.body["detail"].as_str().is_some_and(|detail| detail.starts_with("If-Match: ")),
        "{wrong:?}"
    );

    let shown = eventually("the view shows both", async || {
        let row = shop.respond("/v1/query/stock_level/tea").await?;
        if tag(&row) == "\"2\"" { Ok(row) } else { Err(format!("{row:?}")) }
    })
    .await;
    assert_eq!(shown.body["row"]["on_hand"], 3, "nothing else was stored: {shown:?}");
    let third = add(&shop, "tea", 4, &[("if-match", &format!("\"9\", {}", tag(&shown)))]).await;
    assert_eq!((third.status, tag(&third)), (202, "\"3\""), "{third:?}");
}

pub(crate) async fn an_idempotency_key_names_one_command_across_restarts(world: World) {
    let mut node = world.dev("data").await;
    let first = add_until_known(&node.shop(), "tea", 1, &[("idempotency-key", "\"k-1\"")]).await;
    assert_eq!((first.status, &first.body["command_id"]), (202, &json!("k-1")), "{first:?}");
    for _ in 0..2 {
        let shop = node.shop();
        let repeated = add_until_known(&shop, "tea", 1, &[("idempotency-key", "k-1")]).await;
        assert_eq!((repeated.status, &repeated.body["duplicate"]), (200, &json!(true)), "{repeated:?}");
        let other = add_until_known(&shop, "tea", 2, &[("idempotency-key", "k-1")]).await;
        assert_eq!((other.status, other.problem()), (422, "command_id_reused"), "{other:?}");
        node.kill();
        node.restart().await;
    }
}
