//! A replica that has halted, beside one that works.

use super::versions::until_idle;
use crate::world::World;
use crate::world::fleet::{Fleet, STREAM_SIZES};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};

pub(crate) async fn a_replica_that_cannot_apply_events_reports_its_lag_and_is_left_out(world: World) {
    let mut fleet = Fleet::start(&world).await;
    // The second order halts this node, because it has no space for another dead letter.
    let failing = "projection: failing\non: { order.order_placed: { view_id: event.payload.qty, project: { view: 1 } } }";
    let app = world.application_with(&[("projections/failing.yaml", failing)]);
    let flags =
        [&["--replica=b", "--set=dead_letters_max=1", "--set=ready.lag_ms_max=5000"][..], &STREAM_SIZES]
            .concat();
    let replica = world.serve_of(&app.to_string_lossy(), "projection", "data", &flags).await;
    let urls = format!("{},{}", replica.url(), fleet.projection.url());
    let gateway = world.serve_gateway(&["--aggregate", &fleet.aggregate.url(), "--projection", &urls]).await;
    let shop = gateway.shop();
    until_idle(&replica).await;
    until_idle(&fleet.projection).await;
    let query = async |view: &str, arguments: Value| {
        shop.post_as("acme", &format!("/v1/query/{view}"), arguments.to_string()).await.expect("a response")
    };
    let position = shop.accepted(&Command::place("acme", "o-1")).await.body["position"].take();
    assert_eq!(
        query("failing", json!({ "at_least": position, "wait_ms": 20_000 })).await.problem(),
        "view_blocked"
    );
    assert_eq!(query("stock_level", json!({ "at_least": "1.00000000" })).await.problem(), "other_stream");

    // No event of the stock lies before the position of the other view, so there is nothing to wait for.
    let as_of =
        query("order_summary", json!({ "at_least": position, "wait_ms": 20_000 })).await.body["as_of"].take();
    let idle = query("stock_level", json!({ "at_least": as_of, "wait_ms": 0 })).await;
    assert_eq!(idle.body["rows"], json!([]), "{}", idle.body);

    shop.accepted(&Command::place("acme", "o-2")).await;
    let metric = async |name: &str, holds: fn(f64) -> bool| {
        eventually(name, async || {
            replica
                .shop()
                .metric(name)
                .await
                .and_then(|value| if holds(value) { Ok(()) } else { Err(value.to_string()) })
        })
        .await;
    };
    metric("cloudlysis_view_bound{view=\"stock_level\"}", |bound| bound == 0.0).await;

    let mut position = Value::Null;
    for sku in ["a", "b", "c"] {
        position = shop.accepted(&Command::add_stock("acme", sku, 1)).await.body["position"].take();
    }
    metric("cloudlysis_view_lag_messages{view=\"stock_level\"}", |events| events == 3.0).await;
    metric("cloudlysis_view_lag_seconds{view=\"stock_level\"}", |seconds| seconds > 1.0).await;
    for _ in 0..4 {
        assert_eq!(
            query("stock_level", json!({ "count": true, "at_least": position })).await.body["count"],
            3
        );
    }
    fleet.projection.kill();
    assert_eq!(
        query("stock_level", json!({ "at_least": position, "wait_ms": 10 })).await.problem(),
        "view_behind"
    );
    assert_eq!(
        query("stock_level", json!({ "at_least": position, "wait_ms": 10, "stale": "ok" })).await.body["stale"],
        true
    );
}
