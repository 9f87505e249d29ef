//! The deepest expression runs on every kind of thread, and a deeper one is refused. A stack overflow would end the process.

use crate::world::{World, cloudlysis};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::Process;
use cloudlysis_testkit::shop::Command;
use serde_json::json;
use std::fs;
use tempfile::TempDir;

const AGGREGATE: &str = "\
aggregate: counter
initial_state: { total: 0 }
commands:
  add:
    - events:
        - type: added
          payload: { n: = SUM }
events:
  added:
    set: { total: = SUM }
";

const VIEW: &str = "\
projection: totals
on:
  counter.added:
    view_id: event.aggregate_id
    project:
      view: { total: = SUM }
";

const TEST: &str = "\
- test: adds
  steps:
    - command: counter.add
      id: c-1
      then:
        views: { totals/c-1: { total: 1000 } }
";

/// An application in which each program has this expression.
fn application(expression: &str) -> TempDir {
    let app = tempfile::tempdir().expect("a directory");

    for (file, text) in [
        ("app.yaml", "app: counters"),
        ("aggregates/counter.yaml", AGGREGATE),
        ("projections/totals.yaml", VIEW),
        ("tests/add.yaml", TEST),
    ] {
        let path = app.path().join(file);
        fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        fs::write(path, text.replace("SUM", expression)).expect("written");
    }
    app
}

async fn run(app: &TempDir, arguments: &[&str]) -> (Option<i32>, Process) {
    let mut arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    arguments.push(app.path().to_string_lossy().into_owned());

    let mut process = cloudlysis("verb", &arguments, app.path());
    (process.exit().await.code(), process)
}

#[tokio::test]
async fn the_deepest_expression_runs_in_tests_worlds_and_nodes() {
    // The longest sum, the most brackets, and the longest chain of other operations.
    for expression in [
        format!("1000{}", "+0".repeat(2_040)),
        format!("{}1000{}", "int(".repeat(128), ")".repeat(128)),
        format!("optional.none(){}.orValue(1000)", ".a".repeat(1_090)),
    ] {
        runs_everywhere(&expression).await;
    }
}

async fn runs_everywhere(expression: &str) {
    let app = application(expression);
    for verb in [&["validate"][..], &["test"], &["simulate", "--seeds", "1"]] {
        let (code, process) = run(&app, verb).await;
        assert_eq!(code, Some(0), "{verb:?}: {}{}", process.out(), process.log());
    }

    let world = World::without_broker();
    let node = world.dev_of(app.path(), "data").await;
    let shop = node.shop();
    shop.accepted(&Command::new("acme", "counter", "c-1", "add")).await;

    let row = eventually("the view has the row", async || {
        shop.row("acme", "totals", "c-1").await?.ok_or_else(|| "no row".to_owned())
    })
    .await;
    assert_eq!(row["total"], json!(1_000));
}

#[tokio::test]
async fn a_deeper_expression_is_refused() {
    for (expression, error) in [
        (format!("{}1{}", "(".repeat(2_000), ")".repeat(2_000)), "levels of brackets"),
        (format!("optional.none(){}", ".a".repeat(2_000)), "levels of operations"),
    ] {
        let app = application(&expression);
        let (code, process) = run(&app, &["validate"]).await;
        assert_eq!(code, Some(1), "{}", process.log());
        assert!(process.log().contains(error), "{}", process.log());
    }
}
