//! Incoming webhooks: signatures instead of credentials, keys of tenants, and deliveries that are repeated, early or refused.

use crate::supplier::{ACME_KEY, SUPPLIER, deliver, outcome, version_of_tea};
use crate::timers::ALARM;
use crate::world::{World, write_secret};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use serde_json::json;

const MARKET: &str = r#"
webhook: market
verify: { scheme: stripe, secret: "${secret:market_key}" }
tenant: = body.account
cases: [{ command: { aggregate: stock, id: = body.sku, name: add, payload: { qty: 1 } } }]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_delivery_counts_once_and_any_other_changes_nothing() {
    let secrets = tempfile::tempdir().expect("a directory");
    write_secret(
        secrets.path(),
        "tenants/acme/supplier_key",
        &format!("the older key of acme\n{ACME_KEY}\n"),
    );
    write_secret(secrets.path(), "tenants/globex/supplier_key", "key-of-globex");
    write_secret(secrets.path(), "market_key", "key-of-the-market");

    let world = World::without_broker();
    let manifests =
        [("webhooks/supplier.yaml", SUPPLIER), ("webhooks/market.yaml", MARKET), ("sagas/alarm.yaml", ALARM)];
    let app = world.application_with(&manifests);
    let options = ["--secrets-dir", secrets.path().to_str().expect("text")];
    let mut node = world.start_dev_of(app.to_str().expect("text"), "data", &options).await;
    node.ready().await;
    let shop = node.shop();

    let delivered =
        json!({ "id": "evt_1", "type": "delivered", "sku": "tea", "qty": 5, "account": "globex" });
    for (path, key, age_s) in [
        ("supplier/acme", "a-wrong-key", 0),
        ("supplier/acme", "older", 0),
        ("supplier/acme", ACME_KEY, 600),
        ("supplier/globex", ACME_KEY, 0),
        ("supplier/wayne", "", 0),
        ("supplier", "", 0),
    ] {
        let response = deliver(&shop, path, key, age_s, &delivered).await;
        assert_eq!((response.status, response.problem()), (401, "invalid_signature"), "{path} {key}");
        assert!(!response.body.to_string().contains("supplier_key"), "{response:?}");
    }
    assert_eq!(deliver(&shop, "market/acme", "key-of-the-market", 0, &delivered).await.status, 404);
    assert_eq!(deliver(&shop, "market", "key-of-the-market", 0, &delivered).await.status, 200);

    assert_eq!(outcome(&shop, delivered.clone()).await, "200 accepted");
    node.kill();
    node.restart().await;
    node.ready().await;
    assert_eq!(outcome(&shop, delivered).await, "200 duplicate");
    assert_eq!(shop.metric("cloudlysis_gateway_webhooks_total").await, Ok(1.0));
    for (tenant, version) in [("acme", 2), ("globex", 2), ("wayne", 1)] {
        assert_eq!(version_of_tea(&shop, tenant).await, version, "{tenant}");
    }

    assert_eq!(outcome(&shop, json!({ "type": "other" })).await, "200 ignored");
    let refused = json!({ "id": "evt_2", "type": "delivered", "sku": "tea", "qty": 0 });
    assert_eq!(outcome(&shop, refused).await, "200 refused bad_quantity");
    let (_, events) = node.run_for_acme(&world, "event", &["ls"]).await;
    assert!(events.contains("bad_quantity"), "{events}");
    assert_eq!(outcome(&shop, json!({ "id": "evt_3", "type": "delivered" })).await, "422 program_failed");
    assert_eq!(
        outcome(&shop, json!({ "type": "delivered", "sku": "tea", "qty": 1 })).await,
        "422 program_failed"
    );

    assert_eq!(
        outcome(&shop, json!({ "id": "evt_6", "note": "x".repeat(1 << 20) })).await,
        "413 payload_too_large"
    );

    let (_, ready) = shop.get("/ready").await.expect("a response");
    assert!(
        ready["warnings"].to_string().contains("2 deliveries have failed with `program_failed`"),
        "{ready}"
    );
    assert!(ready["warnings"].to_string().contains("`payload_too_large`"), "{ready}");

    signals_wait_for_their_instance(&shop).await;
    node.terminate();
    node.exit().await;
    crate::secrets::assert_in_no_file(world.dir(), ACME_KEY);
}

async fn signals_wait_for_their_instance(shop: &Shop) {
    let becomes = async |id: &str, expected: &str| {
        eventually(expected, async || {
            let outcome = outcome(shop, json!({ "id": id, "type": "confirmed", "order": "o-1" })).await;
            if outcome == expected { Ok(()) } else { Err(outcome) }
        })
        .await;
    };

    becomes("evt_4", "409 instance_not_found").await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    becomes("evt_4", "200 accepted").await;
    eventually("the signal is applied", async || {
        let instance = shop.get_as("acme", "/admin/runner/sagas/alarm/o-1").await?.body;
        if instance["state"]["stopped_by"] == "acme" { Ok(()) } else { Err(instance.to_string()) }
    })
    .await;
    becomes("evt_4", "200 duplicate").await;
    becomes("evt_5", "200 refused already_finished").await;
}
