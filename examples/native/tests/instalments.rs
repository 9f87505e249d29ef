//! Runs the example as a process: its manifests use the native programs, and the saga continues after a kill.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(60);

/// A running `dev` process. It is killed when this value is dropped.
struct Dev {
    process: Child,
    url: String,
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// The binary and the manifests of this example, and of the same example in an earlier release.
const NOW: [&str; 2] = [env!("CARGO_BIN_EXE_native-saga"), env!("CARGO_MANIFEST_DIR")];
const F90D9FF: [&str; 2] = [
    env!("CARGO_BIN_EXE_native-saga-f90d9ff"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../nodes/tests/released/f90d9ff/examples/native"),
];

fn dev([binary, manifests]: [&str; 2], data: &Path) -> Dev {
    let mut process = Command::new(binary)
        .args(["dev", manifests, "--listen", "127.0.0.1:0", "--data"])
        .arg(data)
        .stdout(Stdio::piped())
        .spawn()
        .expect("starts");
    let lines = BufReader::new(process.stdout.take().expect("piped")).lines();
    let url =
        lines.map_while(Result::ok).find_map(|line| Some(line.split_once("gateway")?.1.trim().to_owned()));
    let url = url.expect("the address of the gateway");
    Dev { process, url }
}

async fn eventually(what: &str, url: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + SOON;
    loop {
        let last = match reqwest::get(url).await {
            Ok(answer) => answer.json().await.unwrap_or_default(),
            Err(error) => json!(error.to_string()),
        };
        if holds(&last) {
            return last;
        }
        assert!(Instant::now() < deadline, "{what}: {last}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn an_order_is_paid_in_instalments_by_native_programs() {
    an_order_is_paid_in_instalments(NOW).await;
}

#[tokio::test]
async fn native_programs_of_an_earlier_release_still_run() {
    an_order_is_paid_in_instalments(F90D9FF).await;
}

async fn an_order_is_paid_in_instalments(example: [&str; 2]) {
    cloudlysis_io_nats::install_tls_provider();
    let data = tempfile::tempdir().expect("a directory");
    let first = dev(example, data.path());
    eventually("ready", &format!("{}/ready", first.url), |body| {
        body["ready"] == true || body["status"] == "ready"
    })
    .await;
    let placed = reqwest::Client::new()
        .post(format!("{}/v1/commands/order/o-1", first.url))
        .body(json!({ "command": "place", "payload": { "cents": 900 } }).to_string())
        .send()
        .await
        .expect("an answer");
    assert!(placed.status().is_success(), "{placed:?}");
    drop(first);
    let second = dev(example, data.path());
    let url = format!("{}/admin/runner/sagas/fulfil/o-1", second.url);
    let saga = eventually("paid", &url, |saga| saga["status"] == "completed").await;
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
