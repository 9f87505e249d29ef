//! A runner that loses its store after several deployments.

use super::{HOLD, JOB, says, shows, without_folder, write};
use crate::serve_all::path;
use crate::world::{Node, World};
use std::path::Path;

const ANY_PORT: &str = "--set=built_in.listen=127.0.0.1:0";
const TO_EUROS: &str =
    "released: { upcast: [{ when: event.payload.net > 99, payload: { net: = event.payload.net / 100 } }] }";

async fn run(world: &World, node: &Node, words: &[&str]) {
    says(world, node, &[words, &["--tenant", "acme"]].concat(), 0, "").await;
}

async fn deploy(world: &World, node: &Node, job: &str, hold: &str) {
    let folder = path(world, "app");
    let files = [("app.yaml", "app: escrow\n"), ("aggregates/job.yaml", job), ("sagas/hold.yaml", hold)];
    write(Path::new(&folder), &files);
    says(world, node, &["deploy", &folder], 0, "is active").await;
}

async fn stop(mut node: Node) {
    node.terminate();
    node.exit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_instance_does_not_take_euros_for_cents() {
    let world = World::without_broker();
    let node = without_folder(&world, "escrow", "data", &[ANY_PORT]).await;

    // `j-1` finishes with the first version, and `j-2` stays open.
    deploy(&world, &node, JOB, HOLD).await;
    for job in ["j-1", "j-2"] {
        run(&world, &node, &["command", "job", job, "fund", "--payload", r#"{"owner":"anna"}"#]).await;
        shows(&world, &node, &["saga", "show", "hold", job], "running").await;
    }
    run(&world, &node, &["command", "job", "j-1", "release"]).await;
    shows(&world, &node, &["saga", "show", "hold", "j-1"], "completed").await;

    // An operator kills it, which no stream records. So the plan that brings euros does not see the first definition.
    let in_cents = HOLD.replace("result: {", "result: { is_released: true,");
    deploy(&world, &node, JOB, &in_cents).await;
    run(&world, &node, &["saga", "kill", "hold", "j-2", "--reason", "test"]).await;

    let in_euros = in_cents.replace("orValue(0)", "orValue(0) * 100");
    let job_in_euros = JOB.replace("net: 900", "net: 9").replace("released: {}", TO_EUROS);
    deploy(&world, &node, &job_in_euros, &in_euros).await;

    stop(node).await;
    std::fs::remove_dir_all(world.data("data").join("runner")).expect("the store of the runner");
    let node = without_folder(&world, "escrow", "data", &[ANY_PORT, "--adopt"]).await;
    shows(&world, &node, &["saga", "show", "hold", "j-1", "--json"], r#""paid": 900"#).await;
    shows(&world, &node, &["saga", "ls", "--cause", "recovery"], "j-2").await;
    run(&world, &node, &["saga", "resume", "hold", "j-2"]).await;

    stop(node).await;
    let node = without_folder(&world, "escrow", "data", &[ANY_PORT]).await;
    run(&world, &node, &["command", "job", "j-2", "release"]).await;
    shows(&world, &node, &["dlq", "ls"], "program_unfit").await;

    run(&world, &node, &["dlq", "replay", "--all", "--migrate", "--reason", "test"]).await;
    shows(&world, &node, &["saga", "show", "hold", "j-2", "--json"], r#""paid": 900"#).await;
}
