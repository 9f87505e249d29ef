//! The id of a signal belongs to its caller.

use super::{Caller, grants, key, send};
use crate::world::World;
use cloudlysis_testkit::eventually;
use serde_json::json;

const VOTE: &str = "
saga: vote
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { state: { votes: 0 } }
  signal.approve: { set: { votes: = state.votes + 1 } }
";

const VOTER: &str =
    "{ role: voter, commands: { order.place: {} }, signals: { vote.approve: {} }, admin: [saga.show] }";

#[tokio::test(flavor = "multi_thread")]
async fn two_callers_can_send_signals_with_the_same_id() {
    let world = World::without_broker();
    let app = world.application_with(&[("sagas/vote.yaml", VOTE), ("access/voter.yaml", VOTER)]);
    let file = grants(&world, &[("anna", "voter", "[_]"), ("ben", "voter", "[_, acme]")]);
    let mut node = world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &file]).await;
    node.ready().await;

    let [anna, ben] = ["anna", "ben"].map(|name| Caller::of(&node).with(&key(name)));
    let instance = "/v1/admin/runner/sagas/vote/o-1";
    anna.place("o-1", "tea").await;
    eventually("the instance exists", async || {
        let response = anna.get(instance).await;
        if response.status == 200 { Ok(()) } else { Err(response.body.to_string()) }
    })
    .await;

    for (caller, status) in [(&anna, 202), (&ben, 202), (&anna, 200), (&ben, 200)] {
        let request = caller.request("POST", "/v1/signal/vote/o-1/approve").header("x-tenant-id", "_");
        let response = send(request.json(&json!({ "signal_id": "s-1" }))).await;
        assert_eq!(response.status, status, "{response:?}");
    }
    anna.until(instance, r#""votes":2"#).await;
}
