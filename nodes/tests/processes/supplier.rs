//! A sender of signed webhooks for the shop.

use cloudlysis_testkit::shop::{Command, Response, Shop};
use ring::hmac;
use serde_json::Value;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const SUPPLIER: &str = r#"
webhook: supplier
verify: { scheme: stripe, secret: "${tenant_secret:supplier_key}" }
cases:
  - when: body.type == 'delivered'
    command: { aggregate: stock, id: = body.sku, name: add, payload: { qty: = body.qty } }
  - when: body.type == 'confirmed'
    signal: { saga: alarm, id: = body.order, name: stop, payload: { who: = tenant_id } }
"#;

pub(crate) const ACME_KEY: &str = "tr0ub4dor-of-acme";

pub(crate) async fn deliver(shop: &Shop, path: &str, key: &str, age_s: u64, body: &Value) -> Response {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs() - age_s;
    let tag =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), format!("{time}.{body}").as_bytes());
    let hex: Vec<String> = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();

    // The header of the tenant has no effect.
    let signature = format!("t={time},v1={}", hex.concat());
    shop.post_with(
        &format!("/v1/hooks/{path}"),
        &[("stripe-signature", &signature), ("x-tenant-id", "wayne")],
        body,
    )
    .await
}

pub(crate) async fn outcome(shop: &Shop, body: Value) -> String {
    let response = deliver(shop, "supplier/acme", ACME_KEY, 0, &body).await;
    let Response { status, body, .. } = &response;
    let words = [&body["outcome"], &body["code"]].into_iter().filter_map(Value::as_str);
    format!("{status} {}", Vec::from_iter(words).join(" "))
}

pub(crate) async fn version_of_tea(shop: &Shop, tenant: &str) -> Value {
    shop.accepted(&Command::add_stock(tenant, "tea", 1)).await.body["version"].clone()
}
