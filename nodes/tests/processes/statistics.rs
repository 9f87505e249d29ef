//! `cloudlysis bench` prints all its statistics, and they are consistent. The test does not check how fast it is.

use crate::world::{World, cloudlysis};
use serde_json::Value;

const KEYS: [&str; 9] = [
    "sagas_per_second",
    "p50_ms",
    "p99_ms",
    "cpu_seconds_per_1000",
    "commits_per_saga",
    "fsyncs_per_saga",
    "peak_rss_bytes",
    "disk_bytes_per_saga",
    "durability",
];

pub(crate) async fn bench_saga_prints_statistics(world: World) {
    for (extra, durability) in [
        (vec!["--broker", "embedded", "--durability", "power-loss"], "power-loss"),
        (
            vec!["--broker", "embedded", "--durability", "process-crash", "--hand-over", "broker"],
            "process-crash",
        ),
        (vec!["--broker", "embedded", "--effects", "http"], "power-loss"),
        (vec!["--broker", "embedded", "--client", "--rate", "100"], "power-loss"),
        (vec!["--broker", &world.broker_url()], "as the broker's"),
    ] {
        let command = ["bench", "saga", "--concurrency", "4", "--count", "40", "--json"];
        let arguments: Vec<String> = command.iter().chain(&extra).map(|word| (*word).to_owned()).collect();
        let mut process = cloudlysis("bench", &arguments, world.dir());
        let code = process.exit().await.code();
        let statistics: Value = serde_json::from_str(&process.out()).unwrap_or_default();
        assert_eq!(code, Some(0), "{extra:?}: {}", process.log());
        assert!(KEYS.iter().all(|key| !statistics[key].is_null()), "{statistics}");
        assert_eq!(statistics["durability"], durability);
        let number = |key: &str| statistics[key].as_f64().unwrap_or_default();
        assert!(number("p50_ms") > 0.0 && number("p99_ms") >= number("p50_ms"), "{statistics}");
        assert!(number("commits_per_saga") > 0.0, "a saga needs commits: {statistics}");
        assert!(number("fsyncs_per_saga") >= number("commits_per_saga"), "{statistics}");
    }
    // A broker that already has streams is refused, because their messages would be measured too.
    let arguments = ["bench", "saga", "--count", "1", "--broker", &world.broker_url()].map(str::to_owned);
    let mut process = cloudlysis("bench", &arguments, world.dir());
    assert_eq!(process.exit().await.code(), Some(1), "{}", process.log());
    assert!(process.log().contains("a broker without streams"), "{}", process.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_gateway_prints_a_row_for_each_server_and_load() {
    let dir = tempfile::tempdir().expect("a directory");
    let arguments =
        ["bench", "gateway", "--connections=2", "--time-ms=200", "--rounds=1", "--json"].map(str::to_owned);
    let mut process = cloudlysis("bench", &arguments, dir.path());
    assert!(process.exit().await.success(), "{}", process.log());
    let rows: Vec<Value> = process.out().lines().map(|line| line.parse().expect("JSON")).collect();
    assert_eq!(rows.len(), 11);
    assert!(
        rows.iter().all(|row| row["per_second"].is_number() && row["memory_mib"].as_f64() > Some(0.0)),
        "{rows:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_view_compares_a_build_with_a_pull_loop() {
    let dir = tempfile::tempdir().expect("a directory");
    let arguments =
        ["bench", "view", "--events=800", "--queries=20", "--rounds=1", "--json"].map(str::to_owned);
    let mut process = cloudlysis("bench", &arguments, dir.path());
    assert!(process.exit().await.success(), "{}", process.log());
    let rows: Vec<Value> = process.out().lines().map(|line| line.parse().expect("JSON")).collect();
    assert!(rows.len() >= 6 && rows[..4].iter().all(|row| row["ratio"].as_f64() > Some(0.0)), "{rows:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_broker_prints_a_row_for_each_load() {
    let dir = tempfile::tempdir().expect("a directory");
    let arguments =
        ["bench", "broker", "--time-ms=50", "--rounds=1", "--messages=0", "--json"].map(str::to_owned);

    let mut process = cloudlysis("bench", &arguments, dir.path());
    assert!(process.exit().await.success(), "{}", process.log());

    let rows: Vec<Value> = serde_json::from_str(&process.out()).expect("JSON");
    assert_eq!(rows.len(), 10, "{rows:?}");
    assert!(rows.iter().all(|row| row["ours"].is_number() && row["ratio"].is_null()), "{rows:?}");
}
