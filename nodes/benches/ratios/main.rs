//! Benchmarks of the nodes with real processes, a real broker and real services on one machine. The results are ratios
//! within one run.
//!
//! - `cloudlysis bench view`, with a real `nats-server`.
//! - [`sagas`]: shipped orders per second with 1, 32 and 256 customers. Each customer waits for each order.
//!
//! `CLOUDLYSIS_TEST_NATS_SERVER="$(.ci/nats-server)" cargo bench -p cloudlysis` takes two minutes and prints a table.
//! Without `--bench`, as in `cargo test --benches`, everything runs once with few events, as a test.

mod sagas;

use cloudlysis_testkit::needs;
use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

/// The size of a run.
#[derive(Clone, Copy, Debug)]
struct Scale {
    events: usize,
    rounds: usize,
    warm_up_ms: u64,
    measured_ms: u64,
}

const FULL: Scale = Scale { events: 400_000, rounds: 3, warm_up_ms: 1_000, measured_ms: 6_000 };
const SMOKE: Scale = Scale { events: 500, rounds: 1, warm_up_ms: 50, measured_ms: 200 };

#[tokio::main]
async fn main() {
    let is_bench = std::env::args().any(|argument| argument == "--bench");
    let scale = if is_bench { FULL } else { SMOKE };
    let sync = synced_write().as_secs_f64() * 1_000.0;
    say(&format!("a synced write takes {sync:.2} ms here (median); every step of an order waits for one\n"));

    let mut views = std::process::Command::new(env!("CARGO_BIN_EXE_cloudlysis"));
    views.args([
        "bench",
        "view",
        &format!("--events={}", scale.events),
        &format!("--rounds={}", scale.rounds),
    ]);
    assert!(
        views.arg("--nats-server").arg(needs::original_nats_server()).status().expect("it starts").success()
    );

    sagas::run(scale).await;
}

/// The median time of a small write with `fsync`. No durable system on this disk can be faster.
fn synced_write() -> Duration {
    let dir = tempfile::tempdir().expect("a directory");
    let mut file = File::create(dir.path().join("synced")).expect("a file");
    let mut times: Vec<Duration> = (0..101)
        .map(|_| {
            let started = Instant::now();
            file.write_all(&[7; 4096]).and_then(|()| file.sync_data()).expect("written");
            started.elapsed()
        })
        .collect();
    times.sort_unstable();
    times[times.len() / 2]
}

#[expect(clippy::print_stdout, reason = "the table is what a bench is for")]
fn say(line: &str) {
    println!("{line}");
}
