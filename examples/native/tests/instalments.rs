//! Runs the example as a process: its manifests use the native programs, and the saga continues after a kill.

use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::Process;
use cloudlysis_testkit::shop::Shop;
use serde_json::json;
use std::path::Path;
use std::process::Command;

/// The binary and the manifests of this example.
const NOW: [&str; 2] = [env!("CARGO_BIN_EXE_native-saga"), env!("CARGO_MANIFEST_DIR")];

fn dev_command([binary, manifests]: [&str; 2], dir: &Path) -> Command {
    let mut command = Command::new(binary);
    command.args(["dev", manifests, "--listen", "127.0.0.1:0", "--broker-listen", "127.0.0.1:0"]);
    command.arg("--data").arg(dir.join("data"));
    command
}

/// Starts `dev`, and returns its process and a client.
async fn dev(example: [&str; 2], dir: &Path) -> (Process, Shop) {
    let mut process = Process::spawn("dev", &mut dev_command(example, dir), dir);
    let client = Shop::of(process.announced_url().await);
    (process, client)
}

#[tokio::test]
async fn an_order_is_paid_in_instalments_by_native_programs() {
    an_order_is_paid_in_instalments(NOW).await;
}

#[cfg(feature = "released")]
#[tokio::test]
async fn native_programs_of_earlier_releases_still_run() {
    for (binary, release) in [
        (env!("CARGO_BIN_EXE_native-saga-f90d9ff"), "f90d9ff"),
        (env!("CARGO_BIN_EXE_native-saga-a1f0132"), "a1f0132"),
        (env!("CARGO_BIN_EXE_native-saga-2fb01c52"), "2fb01c52"),
        (env!("CARGO_BIN_EXE_native-saga-0763611b"), "0763611b"),
    ] {
        let manifests = format!("{}/../../nodes/tests/released/{release}/examples/native", NOW[1]);
        an_order_is_paid_in_instalments([binary, &manifests]).await;
    }
}

async fn an_order_is_paid_in_instalments(example: [&str; 2]) {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut first, client) = dev(example, dir.path()).await;
    client.ready().await;
    let place = json!({ "command": "place", "payload": { "cents": 900 } });
    let placed = client.post("/v1/commands/order/o-1", place.to_string()).await.expect("a response");
    assert!((200..300).contains(&placed.status), "{placed:?}");
    first.kill();

    let (_second, client) = dev(example, dir.path()).await;
    let saga = eventually("the order is paid", async || {
        let (_, saga) = client.get("/admin/runner/sagas/fulfil/o-1").await?;
        if saga["status"] == "completed" { Ok(saga) } else { Err(saga.to_string()) }
    })
    .await;
    assert_eq!(saga["state"]["left"], 0, "{saga}");
    assert_eq!(
        saga["state"]["paid"].as_array().map(Vec::len),
        Some(3),
        "900 cents, at most 400 at once: {saga}"
    );
}

#[test]
fn native_programs_are_simulated() {
    let [binary, manifests] = NOW;
    let output = Command::new(binary).args(["simulate", manifests, "--seeds", "50"]).output().expect("runs");
    let out = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && out.contains("instalments: passed"), "{output:?}");
}

#[tokio::test]
async fn a_program_that_hangs_or_ends_the_process_becomes_a_dead_letter() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = dev_command([env!("CARGO_BIN_EXE_native-saga-faulty"), NOW[1]], dir.path());
    command.envs([("RUNNER_CONSUMER__MAX_DELIVER", "2"), ("RUNNER_NATIVE_TIMEOUT_MS", "1000")]);
    let mut process = Process::spawn("dev", &mut command, dir.path());
    let mut crashes = 0;

    // As an orchestrator does, this starts the process again whenever it has ended.
    let mut until = async |id: &str, cents: u64, path: &str, text: &str| {
        let place = json!({ "command": "place", "command_id": id, "payload": { "cents": cents } });
        eventually(text, async || {
            if let Some(status) = process.ended() {
                assert_eq!(status.code(), Some(13), "{}", process.log());
                crashes += 1;
                process = Process::spawn("dev", &mut command, dir.path());
            }

            let out = process.out();
            let client = Shop::of(
                out.split_whitespace().find(|word| word.starts_with("http")).ok_or(&out)?.to_owned(),
            );
            client.post(&format!("/v1/commands/order/{id}"), place.to_string()).await?;
            let body = client.get(path).await?.1.to_string();
            if body.contains(text) { Ok(()) } else { Err(body) }
        })
        .await;
    };
    until("o-1", 13, "/admin/runner/dlq", "max_deliver").await;
    until("o-2", 666, "/admin/runner/dlq", "program_out_of_time").await;
    until("o-3", 900, "/admin/runner/sagas/fulfil/o-3", "completed").await;

    // The first crash is counted only if the event was stored before the consumer was bound.
    assert!((2..=3).contains(&crashes), "{crashes}");
}
