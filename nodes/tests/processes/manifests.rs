//! `cloudlysis validate` reports errors in manifests with their file, line and field.

use crate::world::{SHOP, cloudlysis, shop_with};
use cloudlysis_testkit::process::Process;
use serde_json::Value;
use std::path::Path;
use tempfile::TempDir;

async fn validate(app: &TempDir, extra: &[&str]) -> (Option<i32>, Process) {
    let path = app.path().to_str().expect("a path that is text");
    let arguments: Vec<String> =
        ["validate", path].iter().chain(extra).map(|word| (*word).to_owned()).collect();
    let mut process = cloudlysis("validate", &arguments, app.path());
    (process.exit().await.code(), process)
}

#[tokio::test]
async fn a_correct_application_is_valid() {
    let app = shop_with("app.yaml", "app: shop", "app: shop");
    let (code, process) = validate(&app, &[]).await;
    assert_eq!((code, process.log().as_str()), (Some(0), ""));
    assert!(process.out().starts_with("ok: shop (2 aggregates"), "{}", process.out());
}

#[tokio::test]
async fn every_error_names_its_file_line_and_field() {
    for (file, line, from, to, message) in [
        // An unknown field.
        ("effects/charge_card.yaml", 10, "timeout_ms: 2000", "timeout: 2000", "unknown field `timeout`"),
        // A cycle of variables.
        (
            "aggregates/stock.yaml",
            32,
            "      mine: state.reserved",
            "      mine: theirs\n      theirs: mine\n      others: state.reserved",
            "cycle: mine → theirs → mine",
        ),
        // An expression with a syntax error.
        (
            "aggregates/order.yaml",
            7,
            "state.status != 'none'",
            "state.status !=",
            "the expression cannot be parsed",
        ),
        // A reference to an aggregate that does not exist.
        ("sagas/checkout.yaml", 20, "stock.reserve", "stok.reserve", "unknown aggregate `stok`"),
    ] {
        let app = shop_with(file, from, to);
        let (code, process) = validate(&app, &[]).await;
        let log = process.log();
        assert_eq!(code, Some(1), "{log}");
        insta::assert_snapshot!(file.replace(['/', '.'], "_"), log);

        let (code, process) = validate(&app, &["--json"]).await;
        assert_eq!(code, Some(1));
        let report: Value = serde_json::from_str(&process.out()).expect("JSON");
        assert_eq!(report["ok"], false);
        let faults = report["faults"].as_array().expect("a list");
        let is_reported = faults.iter().any(|fault| {
            let says = fault["message"].as_str().is_some_and(|text| text.contains(message));
            says && fault["file"] == file && fault["line"] == line
        });
        assert!(is_reported, "{file}:{line} is not in {report}");
    }
}

#[tokio::test]
async fn a_node_does_not_start_with_invalid_manifests() {
    let app = shop_with("effects/charge_card.yaml", "timeout_ms", "timeout");
    let path = app.path().to_str().expect("a path that is text");
    let arguments = ["dev", path, "--data", path, "--listen", "127.0.0.1:0"].map(str::to_owned);
    let mut process = cloudlysis("dev", &arguments, app.path());
    assert_eq!(process.exit().await.code(), Some(1));
    assert!(process.log().contains("unknown field `timeout`"), "{}", process.log());
}
