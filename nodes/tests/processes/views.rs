//! Views are changed, removed and added again between restarts of the shop.

pub(crate) mod live;
mod replicas;
mod versions;

pub(crate) use live::a_live_query_follows_its_filter_and_resumes;
pub(crate) use replicas::a_replica_that_cannot_apply_events_reports_its_lag_and_is_left_out;
pub(crate) use versions::queries_go_on_while_versions_change_and_replicas_are_killed;

use crate::world::{Node, World, shop_with};
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_io_nats::client::ApiResponse;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::Value;

async fn stop(mut node: Node) {
    node.terminate();
    assert!(node.exit().await.success(), "{}", node.log());
}

/// Whether the broker has a consumer for a view.
async fn has_consumer(world: &World, view: &str) -> bool {
    let endpoint = format!("CONSUMER.INFO.AGGREGATE_EVENTS.projection-{view}-p0");
    match world.broker().await.api::<ConsumerInfo>(&endpoint, &Value::Null).await {
        ApiResponse::Ok(_) => true,
        ApiResponse::Error(_) => false,
        ApiResponse::NoResponse => panic!("{endpoint}: no response"),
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
    eventually("the view is rebuilt", async || {
        let response = shop.get_as("acme", "/v1/query/stock_level/tea").await?;
        assert_eq!(response.status, 200, "{response:?}");
        let row = &response.body["row"];
        if row["sold"] == 2 && row["lost"] == 0 { Ok(()) } else { Err(row.to_string()) }
    })
    .await;
    eventually("the metric shows that the view is complete", async || {
        let complete = shop.metric("cloudlysis_view_complete{view=\"stock_level\"}").await?;
        if complete > 0.0 { Ok(()) } else { Err(format!("{complete}")) }
    })
    .await;
    eventually("the consumer of the removed view is deleted", async || {
        if has_consumer(&world, "open_orders").await { Err("its consumer is there".into()) } else { Ok(()) }
    })
    .await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    stop(node).await;

    // With the original manifests, the retired version answers again, and the removed view starts from the first event.
    let node = world.dev("data").await;
    let shop = node.shop();
    eventually("both views are complete again", async || {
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
