//! Views are changed, removed and added again between restarts of the shop.

use crate::manifests::shop_with;
use crate::world::shop::Command;
use crate::world::{Node, SOON, World, eventually};
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_io_nats::client::ApiAnswer;
use serde_json::Value;

async fn stop(mut node: Node) {
    node.terminate();
    assert!(node.exit(SOON).await.success(), "{}", node.log());
}

/// Whether the broker has a consumer for a view.
async fn has_consumer(world: &World, view: &str) -> bool {
    let endpoint = format!("CONSUMER.INFO.AGGREGATE_EVENTS.projection-{view}-p0");
    match world.broker().await.api::<ConsumerInfo>(&endpoint, &Value::Null).await {
        ApiAnswer::Ok(_) => true,
        ApiAnswer::Error(_) => false,
        ApiAnswer::NoAnswer => panic!("{endpoint}: no answer"),
    }
}

pub(crate) async fn a_changed_view_is_rebuilt_and_a_removed_view_is_deleted(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    assert!(has_consumer(&world, "open_orders").await);
    stop(node).await;

    let changed =
        shop_with("projections/stock_level.yaml", "reserved: 0, sold: 0", "reserved: 0, sold: 0, lost: 0");
    std::fs::remove_file(changed.path().join("projections/open_orders.yaml")).expect("the view is removed");
    std::fs::remove_file(changed.path().join("access/clerk.yaml")).expect("the role that reads it too");
    let mut node = world.start_dev_of(changed.path().to_str().expect("text"), "data", &[]).await;
    node.ready().await;
    let shop = node.shop();
    shop.order_becomes("acme", "o-1", "shipped").await;
    eventually("the view is rebuilt", SOON, async || {
        let answer = shop.get_as("acme", "/v1/query/stock_level/tea").await?;
        // Queries fail until all rows are rebuilt.
        if answer.status == 503 {
            assert_eq!(answer.problem(), "view_incomplete", "{answer:?}");
            return Err("it is incomplete".into());
        }
        assert_eq!((answer.status, &answer.body["row"]["lost"]), (200, &Value::from(0)), "{answer:?}");
        if answer.body["row"]["sold"] == 2 { Ok(()) } else { Err(answer.body.to_string()) }
    })
    .await;
    eventually("the metric shows that the view is complete", SOON, async || {
        let complete = shop.metric("cloudlysis_view_complete{view=\"stock_level\"}").await?;
        if complete > 0.0 { Ok(()) } else { Err(format!("{complete}")) }
    })
    .await;
    assert!(node.log().contains("its definition has changed"), "{}", node.log());
    eventually("the consumer of the removed view is deleted", SOON, async || {
        if has_consumer(&world, "open_orders").await { Err("its consumer is there".into()) } else { Ok(()) }
    })
    .await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    stop(node).await;

    // With the original manifests, the changed view is rebuilt again, and the removed view starts from the first event.
    let node = world.dev("data").await;
    let shop = node.shop();
    eventually("both views are complete again", SOON, async || {
        let row = shop.row("acme", "stock_level", "tea").await?.unwrap_or_default();
        let open = shop.rows("acme", "open_orders").await?;
        if row["sold"] == 4 && row.get("lost").is_none() && open.is_empty() {
            Ok(())
        } else {
            Err(row.to_string())
        }
    })
    .await;
}
