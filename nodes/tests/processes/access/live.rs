//! A live query shows what a role allows, for as long as the caller has the role.

use super::{Caller, grants, key};
use crate::views::live::Reader;
use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_live_query_has_the_current_rights_of_its_caller() {
    let world = World::without_broker();
    let role =
        "role: taster\nviews: { order_summary: { rows: row.sku == 'tea', hide: [cents, status, reason] } }";
    let app = world.application_with(&[("access/taster.yaml", role)]);
    let file = grants(&world, &[("anna", "clerk", "[acme]"), ("ben", "taster", "[acme]")]);
    let node = world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &file]).await;
    let [anna, ben] = ["anna", "ben"].map(|name| Caller::of(&node).with(&key(name)));
    ben.until("/v1/query/order_summary", r#""rows":[]"#).await;
    let mut reader = Reader::open(ben.request("GET", "/v1/query/order_summary")).await;
    assert!(reader.next().await.is_empty());
    for (order, sku) in [("o-1", "mug"), ("o-2", "tea")] {
        anna.place(order, sku).await;
        anna.until(&format!("/v1/query/order_summary/{order}"), "cancelled").await;
    }
    assert_eq!(reader.next().await, ["upsert o-2 {qty:1,sku:tea}"]);
    assert_eq!(ben.get("/v1/query/order_summary?filter=cents%3E1").await.problem(), "field_hidden");
    assert_eq!(ben.get("/v1/query/order_summary/o-1?fields=qty").await.problem(), "row_not_found");
    let page = ben.get("/v1/query/order_summary?count=true&explain=true&fields=cents").await.body;
    assert!(
        page["count"] == 1
            && page["explain"]["examined"].is_null()
            && page["rows"][0]["row"]["cents"].is_null(),
        "{page}"
    );
    grants(&world, &[("anna", "clerk", "[acme]")]);
    assert_eq!(reader.next().await, ["problem invalid_token"], "the change of hidden fields was no event");
}
