//! A tenant that uses much of the event stream or of the processor time does not stop the other tenants.

use crate::world::World;
use cloudlysis_core::wire::jetstream::{StreamConfig, StreamInfo};
use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
use cloudlysis_io_nats::client::ApiResponse;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::json;

/// The size of the event stream: enough for about twenty large orders.
const STREAM_BYTES: i64 = 4 << 20;

pub(crate) async fn a_tenant_cannot_fill_the_stream(world: World) {
    let stream = PlatformStream::AggregateEvents;
    let config = StreamConfig { max_bytes: STREAM_BYTES, ..stream.policy(StreamCapacity::DEVELOPMENT) };
    let created = world.broker().await.api::<StreamInfo>(&format!("STREAM.CREATE.{stream}"), &config).await;
    assert!(matches!(created, ApiResponse::Ok(_)), "{created:?}");
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("globex", "tea", 10)).await;
    let card = "x".repeat(200_000);
    let mut placed = 0;
    eventually("the tenant is refused", async || {
        placed += 1;
        let order = json!({ "sku": "tea", "qty": 1, "cents": 1, "card": card });
        let place = Command::new("acme", "order", &format!("o-{placed}"), "place").with(order);
        let response = shop.try_command(&place).await?;
        let is_refused = response.status == 503 && response.body.to_string().contains("tenant_share_used");
        if is_refused { Ok(()) } else { Err(format!("{placed}: {response:?}")) }
    })
    .await;
    shop.accepted(&Command::place("globex", "o-1")).await;
    shop.order_becomes("globex", "o-1", "shipped").await;
    eventually("the node warns", async || {
        let (_, ready) = shop.get("/ready").await?;
        if ready["warnings"].to_string().contains("AGGREGATE_EVENTS") {
            Ok(())
        } else {
            Err(ready.to_string())
        }
    })
    .await;
}

const COUNTER: &str = "
aggregate: counter
initial_state: { n: 0 }
commands:
  add:
    - events:
        - for: { copy: = command.payload.copies }
          type: added
          payload: { numbers: = command.payload.numbers }
events:
  added:
    set: { n: = state.n + 1 }
";

/// A view that needs up to 91,000 comparisons for each event with 45 numbers.
const SLOW_VIEW: &str = "
projection: slow
on:
  counter.added:
    view_id: event.aggregate_id
    project:
      view:
        n: >-
          = size(event.payload.numbers.map(a, event.payload.numbers.map(b,
          event.payload.numbers.exists(c, c == a * b - 1))))
";

pub(crate) async fn slow_events_of_one_tenant_do_not_delay_the_others(world: World) {
    let app = tempfile::tempdir().expect("a directory");
    let manifests = [
        ("app.yaml", "app: counters"),
        ("aggregates/counter.yaml", COUNTER),
        ("projections/slow.yaml", SLOW_VIEW),
    ];
    for (file, text) in manifests {
        let path = app.path().join(file);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        std::fs::write(path, text).expect("written");
    }
    let mut node = world.start_dev_of(app.path().to_str().expect("text"), "data", &[]).await;
    node.ready().await;
    let shop = node.shop();

    // One message takes longer than a turn may, and much longer than its command.
    let slow = json!({ "numbers": Vec::from_iter(0..45), "copies": Vec::from_iter(0..12) });
    let last = 15;
    for id in 0..=last {
        shop.accepted(&Command::new("acme", "counter", &format!("c-{id}"), "add").with(slow.clone())).await;
    }
    let quick = json!({ "numbers": [1], "copies": [1] });
    shop.accepted(&Command::new("globex", "counter", "c-1", "add").with(quick)).await;

    let row = async |tenant, id: &str| Ok::<_, String>(shop.row(tenant, "slow", id).await?.is_some());
    eventually("the other tenant sees its event", async || {
        if row("globex", "c-1").await? { Ok(()) } else { Err("not yet".into()) }
    })
    .await;
    assert!(
        !row("acme", &format!("c-{last}")).await.expect("a response"),
        "the other tenant has waited for all these events"
    );

    for id in (0..=last).map(|id| format!("c-{id}")) {
        eventually("nothing is lost", async || {
            row("acme", &id).await?.then_some(()).ok_or_else(|| id.clone())
        })
        .await;
    }
}
