//! Webhooks that arrive while the aggregate node is away.

use crate::supplier::{ACME_KEY, SUPPLIER, outcome, version_of_tea};
use crate::timers::ALARM;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, write_secret};
use cloudlysis_testkit::eventually;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_that_fails_in_an_outage_counts_once_and_leaves_no_warning() {
    let world = World::on_our_server().await;
    let secrets = world.data("secrets");
    write_secret(&secrets, "tenants/acme/supplier_key", ACME_KEY);
    let app = world.application_with(&[("webhooks/supplier.yaml", SUPPLIER), ("sagas/alarm.yaml", ALARM)]);
    let [app, secrets] = [&app, &secrets].map(|path| path.to_str().expect("text"));

    let flags = [&["--bootstrap"], &STREAM_SIZES[..]].concat();
    let mut aggregate = world.serve_of(app, "aggregate", "aggregate", &flags).await;
    aggregate.keep_address();
    aggregate.ready().await;
    let options = ["--aggregate", &aggregate.url(), "--secrets-dir", secrets];
    let gateways = [world.serve_gateway_of(app, &options).await, world.serve_gateway_of(app, &options).await];
    let [first, second] = gateways.each_ref().map(Node::shop);

    let delivery = |id: &str| json!({ "id": id, "type": "delivered", "sku": "tea", "qty": 1 });
    let warnings = async || first.get("/ready").await.map(|(_, ready)| ready["warnings"].to_string());
    aggregate.kill();
    for id in ["repeated", "never-repeated"] {
        assert_eq!(outcome(&first, delivery(id)).await, "503 busy");
    }
    assert!(warnings().await.is_ok_and(|warnings| warnings.contains("2 deliveries have failed")));

    aggregate.restart().await;
    eventually("the other gateway takes the delivery", async || {
        let outcome = outcome(&second, delivery("repeated")).await;
        outcome.starts_with("200").then_some(()).ok_or(outcome)
    })
    .await;
    eventually("the warning ends", async || {
        let warnings = warnings().await?;
        (!warnings.contains("failed with")).then_some(()).ok_or(warnings)
    })
    .await;
    assert_eq!(version_of_tea(&first, "acme").await, 3);
}
