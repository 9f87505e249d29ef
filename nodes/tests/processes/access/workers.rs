//! A worker gets jobs only as long as it has the role, and the audit log says who got one.

use super::{Caller, grants, key, send};
use crate::jobs::{PAPER, RENDER};
use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_worker_gets_no_job_after_its_grant_is_gone() {
    let world = World::without_broker();
    let role = "role: printer\njobs: [render]";
    let manifests =
        [("access/printer.yaml", role), ("sagas/paper.yaml", PAPER), ("effects/render.yaml", RENDER)];
    let app = world.application_with(&manifests);
    let callers =
        [("anna", "clerk", "[acme]"), ("kept", "printer", "[acme]"), ("revoked", "printer", "[acme]")];
    let file = grants(&world, &callers);
    let node = world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &file]).await;

    let [anna, kept, revoked] = ["anna", "kept", "revoked"].map(|name| Caller::of(&node).with(&key(name)));
    revoked.until("/v1/me", "key:revoked").await;
    let take = async |worker: &Caller| {
        send(worker.request("POST", "/v1/jobs/render/take").body(r#"{"wait_ms": 60000}"#)).await
    };

    let revoke_and_order = async {
        grants(&world, &callers[..2]);
        revoked.until("/v1/me", "invalid_token").await;
        anna.place("o-1", "tea").await;
    };
    let (refused, ()) = tokio::join!(take(&revoked), revoke_and_order);
    assert_eq!(refused.status, 401, "{refused:?}");

    let job = take(&kept).await.body;
    assert_eq!(job["attempt"], 1);
    let id = job["id"].as_str().expect("an id");
    assert!(node.log().lines().any(|line| line.contains("key:kept") && line.contains(id)), "{}", node.log());
}
