//! New manifests for a running node. `/admin/reload` loads them under load, and refuses invalid ones and those of another
//! application. `dev` also loads them when they are saved ([`saved`]).

mod saved;

use crate::world::{Fleet, Node, World, cloudlysis};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, note, seeded_rng};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use tokio::sync::watch;

const ORDERS: usize = 60;
const CUSTOMERS: usize = 6;
/// An effect that no saga uses.
const WAVE: &str = "effect: wave\nbuiltin: { status: 200 }\n";

/// Runs `cloudlysis node reload`. Returns the exit code and the report, or the log if there is no report.
async fn reload(world: &World, node: &Node) -> (Option<i32>, Value) {
    let url = node.url();
    let arguments = ["node", "reload", "--json", "--node", &url].map(str::to_owned);
    let mut process = cloudlysis("node reload", &arguments, world.dir());
    let code = process.exit().await.code();
    (code, serde_json::from_str(process.out().trim()).unwrap_or_else(|_| json!(process.log())))
}

fn replace(file: &Path, from: &str, to: &str) {
    let text = fs::read_to_string(file).expect("a manifest");
    assert!(text.contains(from), "{} has no {from}", file.display());
    fs::write(file, text.replace(from, to)).expect("written");
}

pub(crate) async fn manifests_are_reloaded_under_load_or_not_at_all(world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let folder = world.application_with(&[]);
    let app = folder.to_str().expect("a path that is text");
    let fleet = Fleet::start(&world).await;
    let mut runner = fleet.runner_of(app, &world, &[]).await;
    let shop = fleet.gateway.shop();
    workload.add_stock_for_all(&shop).await;
    let (receipt, saga, main) = (
        folder.join("effects/send_receipt.yaml"),
        folder.join("sagas/checkout.yaml"),
        folder.join("app.yaml"),
    );
    let (placed, mut placed_count) = watch::channel(0);
    let mut wait_for_share = async |share| {
        placed_count.wait_for(|placed| *placed >= ORDERS / share).await.expect("orders are being placed");
    };
    let sagas = runner.shop();
    let reloads = async {
        wait_for_share(4).await;
        replace(&receipt, "timeout_ms: 2000", "timeout_ms: 2500");
        fs::write(folder.join("effects/wave.yaml"), WAVE).expect("written");
        let (code, report) = reload(&world, &runner).await;
        let changed = json!([
            { "kind": "effect", "name": "send_receipt", "change": "changed" },
            { "kind": "effect", "name": "wave", "change": "added" },
        ]);
        assert_eq!(
            (code, &report["changed"], &report["clean"]),
            (Some(0), &changed, &json!(true)),
            "{report}"
        );
        let (_, info) = sagas.get("/info").await.expect("a response");
        let effects = info["nodes"]["runner"]["effects"].as_array().expect("names");
        assert!(effects.contains(&json!("wave")), "the new effect is loaded: {info}");

        wait_for_share(3).await;
        replace(&saga, "correlate:", "corelate:");
        let (code, error) = reload(&world, &runner).await;
        let error = error.as_str().expect("an error message");
        assert_eq!(code, Some(1), "{error}");
        assert!(error.contains("nothing was changed") && error.contains("corelate"), "{error}");
        replace(&saga, "corelate:", "correlate:");

        wait_for_share(2).await;
        replace(&main, "app: shop", "app: kiosk");
        let (code, error) = reload(&world, &runner).await;
        assert_eq!(code, Some(4), "{error}");
        assert!(error.as_str().is_some_and(|text| text.contains("this needs a restart")), "{error}");
        replace(&main, "app: kiosk", "app: shop");

        fs::remove_file(folder.join("effects/wave.yaml")).expect("removed");
        let (code, report) = reload(&world, &runner).await;
        let changed = json!([{ "kind": "effect", "name": "wave", "change": "removed" }]);
        assert_eq!((code, &report["changed"]), (Some(0), &changed), "{report}");
        assert_eq!(reload(&world, &runner).await, (Some(0), json!({ "changed": [], "elsewhere": [] })));
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), reloads);
    let views = fleet.projection.shop();
    let nodes = [("projection", &views), ("runner", &sagas)];
    let final_state = FinalState::read(world.services.client(), &world.broker().await, &shop, &nodes).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);
    let (_, ledger) = sagas.get("/admin/runner/effects").await.expect("a response");
    assert_eq!(ledger["doubtful"], json!([]), "no call was interrupted: {ledger}");
    runner.terminate();
    assert!(runner.exit().await.success(), "{}", runner.log());
}

/// Two checkouts wait for their charge while the manifest changes. One keeps its old definition, and the other is migrated
/// to the current one.
pub(crate) async fn a_running_instance_is_migrated_on_request(world: World) {
    let folder = world.application_with(&[]);
    let app = folder.to_str().expect("a path that is text");
    let fleet = Fleet::start(&world).await;
    let runner = fleet.runner_of(app, &world, &[]).await;
    let (shop, sagas) = (fleet.gateway.shop(), runner.shop());
    let instance = async |order: &str| {
        let response = sagas.get_as("acme", &format!("/admin/runner/sagas/checkout/{order}")).await;
        response.expect("a response").body
    };
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    world.services.pause();
    for order in ["o-1", "o-2"] {
        shop.accepted(&Command::place("acme", order)).await;
        eventually("the saga waits for its charge", async || {
            let waits_for = instance(order).await["waits_for"].clone();
            if waits_for.to_string().contains("charge_card") { Ok(()) } else { Err(waits_for.to_string()) }
        })
        .await;
    }
    let (from, to) =
        ("charge: = string(event.payload.id)", "charge: = string(event.payload.id), edition: two");
    replace(&folder.join("sagas/checkout.yaml"), from, to);
    replace(
        &folder.join("sagas/checkout.yaml"),
        "card: = state.card }",
        "card: = state.card, currency: EUR }",
    );
    replace(
        &folder.join("sagas/checkout.yaml"),
        "      charge: null\n",
        "      charge: null\n      gift: false\n",
    );
    assert_eq!(reload(&world, &runner).await.0, Some(0));
    let (code, preview) =
        runner.run_for_acme(&world, "saga", &["migrate", "checkout", "o-1", "--dry-run"]).await;
    assert_eq!(code, Some(4), "{preview}");
    insta::allow_duplicates!(insta::assert_snapshot!("migration_preview", preview));
    let url = runner.url();
    let target = ["--reason", "the first edition forgot itself", "--tenant", "acme", "--node", &url];
    for (already, expected) in
        [(false, "checkout o-2 is running\n"), (true, "checkout o-2 is running (unchanged)\n")]
    {
        let arguments =
            [&["saga", "migrate", "checkout", "o-2", "--force"][..], &target].concat().into_iter();
        let arguments: Vec<String> = arguments.map(str::to_owned).collect();
        let mut process = cloudlysis("saga migrate", &arguments, world.dir());
        assert_eq!(process.exit().await.code(), Some(0), "{}", process.log());
        assert_eq!(process.out(), expected, "already: {already}");
    }
    for (order, is_current) in [("o-1", false), ("o-2", true)] {
        let definition = instance(order).await["definition"].clone();
        assert_eq!(definition["reacts_by"] == definition["today"], is_current, "{order}: {definition}");
    }
    world.services.resume();
    for (order, edition) in [("o-1", Value::Null), ("o-2", json!("two"))] {
        shop.order_becomes("acme", order, "shipped").await;
        assert_eq!(instance(order).await["state"]["edition"], edition, "{order}");
    }
}
