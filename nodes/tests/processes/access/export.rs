//! An export has what a role allows, and is aborted when the caller loses the role.

use super::{Caller, grants, key, send};
use crate::world::World;
use cloudlysis_testkit::eventually;
use serde_json::json;

const NOTE: &str = "
aggregate: note
initial_state: {}
commands:
  write: [{ events: [{ type: written, payload: = command.payload }] }]
events:
  written: { set: {} }
";

/// One note gives more CSV than the buffers of a connection hold.
const COPIES: &str = "
projection: copies
on:
  note.written:
    for_each: lists.range(200)
    view_id: string(item)
    project: { view: { text: = event.payload.text } }
";

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_current_rights_of_its_caller() {
    let world = World::without_broker();
    let role = "role: taster\ncommands: { note.write: {} }\n\
        views: { copies: {}, order_summary: { rows: row.sku == 'tea', hide: [cents, status] } }";
    let app = world.application_with(&[
        ("access/taster.yaml", role),
        ("aggregates/note.yaml", NOTE),
        ("projections/copies.yaml", COPIES),
    ]);
    let file = grants(&world, &[("anna", "clerk", "[acme]"), ("ben", "taster", "[acme]")]);
    let node = world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &file]).await;
    let [anna, ben] = ["anna", "ben"].map(|name| Caller::of(&node).with(&key(name)));
    let export = |caller: &Caller, path: &str| caller.request("GET", path).header("accept", "text/csv");

    for (order, sku) in [("o-1", "tea"), ("o-2", "mug"), ("o-3", "tea")] {
        anna.place(order, sku).await;
        anna.until(&format!("/v1/query/order_summary/{order}"), "cancelled").await;
    }
    let visible = send(export(&ben, "/v1/query/order_summary?limit=1&fields=sku,qty,status")).await;
    assert_eq!(
        visible.body.as_str().map(|text| text.trim_start_matches('\u{feff}')),
        Some("id,sku,qty\r\no-1,tea,1\r\no-3,tea,1\r\n")
    );
    let whole = send(export(&ben, "/v1/query/order_summary")).await.body.to_string();
    assert!(
        whole.contains("o-3") && !["mug", "900", "cancelled"].iter().any(|text| whole.contains(text)),
        "{whole}"
    );
    assert_eq!(send(export(&anna, "/v1/query/copies")).await.problem(), "forbidden");

    let note = json!({ "command": "write", "payload": { "text": "x".repeat(150_000) } });
    assert_eq!(send(ben.request("POST", "/v1/commands/note/n-1").json(&note)).await.status, 202);
    ben.until("/v1/query/copies?count=true&limit=1", "\"count\":200").await;
    let unread = export(&ben, "/v1/query/copies?limit=1").send().await.expect("a response");
    assert_eq!(unread.status(), 200);

    grants(&world, &[("anna", "clerk", "[acme]")]);
    ben.until("/v1/query/order_summary", "invalid_token").await;
    assert!(unread.bytes().await.is_err(), "the body must not look complete");
    eventually("the reason is logged", async || {
        if node.log().contains("an export was aborted") { Ok(()) } else { Err(node.log()) }
    })
    .await;
}
