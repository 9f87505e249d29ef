//! `cloudlysis test`: exit codes, the JUnit file, and `--watch`.

use crate::world::{cloudlysis, shop_with};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::Process;
use tempfile::TempDir;

fn test(app: &TempDir, extra: &[&str]) -> Process {
    let path = app.path().to_str().expect("a path that is text");
    let arguments: Vec<String> = ["test", path].iter().chain(extra).map(|word| (*word).to_owned()).collect();
    cloudlysis("test", &arguments, app.path())
}

#[tokio::test]
async fn the_exit_code_says_whether_tests_failed_or_files_are_invalid() {
    for (from, to, code, out, log) in [
        ("status: shipped", "status: shipped", 0, "tests/stock.yaml: 3 passed", ""),
        ("status: shipped", "status: sent", 1, "      - sent\n      + shipped\n", "tests failed"),
        ("command: order.place", "command: order.plac", 2, "", "did you mean `place`?"),
    ] {
        let app = shop_with("tests/checkout.yaml", from, to);
        let junit = app.path().join("junit.xml");
        let mut process = test(&app, &["--junit", junit.to_str().expect("text")]);
        assert_eq!(process.exit().await.code(), Some(code), "{}", process.log());
        assert!(process.out().contains(out), "{}", process.out());
        assert!(process.log().contains(log), "{}", process.log());
        assert_eq!(junit.exists(), code < 2);
    }
}

#[tokio::test]
async fn a_saved_file_runs_the_tests_again() {
    let app = shop_with("tests/checkout.yaml", "status: shipped", "status: sent");
    let process = test(&app, &["--watch", "--filter", "paid, shipped"]);
    let until = async |text: &str| {
        eventually(text, async || if process.out().contains(text) { Ok(()) } else { Err(process.out()) })
            .await;
    };
    until("tests/checkout.yaml: 0 passed, 1 failed").await;
    let path = app.path().join("tests/checkout.yaml");
    let text = std::fs::read_to_string(&path).expect("a file");
    std::fs::write(&path, text.replacen("status: sent", "status: shipped", 1)).expect("written");
    until("changed: tests/checkout.yaml\ntests/checkout.yaml: 1 passed").await;
    // A file with errors does not end the program.
    std::fs::write(app.path().join("aggregates/order.yaml"), "aggregate: [").expect("written");
    until("changed: aggregates/order.yaml").await;
    std::fs::write(&path, text).expect("written");
    until("changed: aggregates/order.yaml\n\nchanged: tests/checkout.yaml\n").await;
}

#[tokio::test]
async fn the_tests_of_the_examples_pass_and_reach_every_case() {
    for name in ["bank", "booking", "shop"] {
        let example = format!("{}/../examples/{name}", env!("CARGO_MANIFEST_DIR"));
        let folder = tempfile::tempdir().expect("a folder");
        let arguments = ["test".to_owned(), example];
        let mut process = cloudlysis("test", &arguments, folder.path());
        assert_eq!(process.exit().await.code(), Some(0), "{}{}", process.out(), process.log());
        let coverage = process.out().lines().last().unwrap_or_default().to_owned();
        let counts: Vec<&str> = coverage.split(' ').filter(|word| word.parse::<u32>().is_ok()).collect();
        assert!(counts.len() == 2 && counts[0] == counts[1], "{name}: {coverage}");
    }
}
