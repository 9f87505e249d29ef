//! The list of erasures, the claims of an erased aggregate, and a restore of an older backup.

use crate::backup::expect;
use crate::erased_aggregates::{ADDRESS, APP, erase, register, row_becomes, stop};
use crate::world::{Node, World, copy_folder};
use cloudlysis_core::manifest::CLAIMS;
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

async fn holders_of_claims(node: &Node) -> Vec<Value> {
    let page =
        node.shop().get_as("acme", &format!("/admin/events?aggregate={CLAIMS}")).await.expect("a page").body;
    let claims = page["events"].as_array().expect("events").iter();
    claims.map(|claim| claim["events"][0]["payload"]["holder"].clone()).collect()
}

fn with_unique_addresses(world: &World) -> PathBuf {
    let app = world.data("app");
    copy_folder(Path::new(APP), &app);
    let manifest = app.join("aggregates/customer.yaml");
    let customer = std::fs::read_to_string(&manifest).expect("a manifest");
    std::fs::write(manifest, customer + "unique: { email: 'state.?email.orValue(null)' }\n")
        .expect("written");
    app
}

/// As if a node had appended it during the erasure, and had crashed then.
pub(crate) async fn a_claim_that_follows_its_erasure_is_deleted(world: World) {
    let mut node = world.dev_of(&with_unique_addresses(&world), "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;
    let broker = world.broker().await;
    let first = broker.message(PlatformStream::AggregateEvents.name(), MessageSelector::At(1)).await;
    let claim = first.ok().flatten().expect("the claim");

    assert_eq!(erase(&world, &node, &[]).await.1["clean"], true);

    // Without a restart, the node stands for another one that has kept running.
    for restarts in [false, true] {
        let stored = broker.publish(claim.subject.clone(), &Headers::default(), claim.payload.clone()).await;
        assert!(matches!(stored, PublishResponse::Acked { .. }), "{stored:?}");
        if restarts {
            node.kill();
            node.restart().await;
            node.ready().await;
        }

        eventually("the claim is deleted", async || {
            let holders = holders_of_claims(&node).await;
            if holders.is_empty() { Ok(()) } else { Err(format!("{holders:?}")) }
        })
        .await;
    }
}

const REMOVAL: &str = "
saga: removal
correlate: { customer.erased: event.aggregate_id }
starts_on: [customer.erased]
on_event:
  customer.erased: { state: {} }
  signal.removed: { complete: true }
";

pub(crate) async fn an_erasure_is_unfinished_until_the_saga_that_it_has_started_completes(world: World) {
    let app = with_unique_addresses(&world);
    std::fs::write(app.join("sagas/removal.yaml"), REMOVAL).expect("written");
    let mut node = world.dev_of(&app, "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;

    let (code, report) = erase(&world, &node, &[]).await;
    assert_eq!((code, &report["clean"]), (Some(0), &json!(false)), "{report}");
    assert_eq!(
        report["instances"],
        json!([{ "saga": "removal", "correlation": "anna", "reason": "removal_open" }])
    );

    node.kill();
    node.restart().await;
    node.ready().await;
    let unfinished = async || node.run(&world, "erasure", &["ls", "--unfinished"]).await.1;
    let operate = async |arguments: &[&str]| {
        let (code, output) = node.run_for_acme(&world, "saga", arguments).await;
        assert_eq!(code, Some(0), "{output}");
    };
    assert!(unfinished().await.contains("saga removal anna: not clean"));

    operate(&["kill", "removal", "anna", "--reason", "a mistake"]).await;
    assert!(unfinished().await.contains("cloudlysis saga restart"));

    operate(&["restart", "removal", "anna", "--reason", "it must run"]).await;
    operate(&["signal", "removal", "anna", "removed"]).await;
    eventually("the erasure is clean", async || {
        let listed = unfinished().await;
        if listed.is_empty() { Ok(()) } else { Err(listed) }
    })
    .await;
}

pub(crate) async fn a_saved_list_erases_again_what_a_restore_has_brought_back(mut world: World) {
    let app = with_unique_addresses(&world);
    let mut node = world.dev_of(&app, "data").await;
    node.shop().accepted(&register("anna", ADDRESS)).await;
    node.shop().accepted(&register("ben", "ben@example.com")).await;

    stop(&mut node).await;
    let [backup, list] = ["backup", "list"].map(|name| world.data(name).display().to_string());
    expect(&world, &["backup", "--to", &backup, "--broker", &world.broker_url(), "--partial"], 0, "saved")
        .await;
    copy_folder(&world.data("data"), &world.data("saved"));
    let node = world.dev_of(&app, "data").await;

    // The claim of an erased aggregate is deleted, and the others still protect their values.
    assert_eq!(erase(&world, &node, &[]).await.1["clean"], true);
    assert_eq!(holders_of_claims(&node).await, ["ben"]);
    assert_eq!(node.shop().command(&register("cleo", "ben@example.com")).await.problem(), "email_taken");
    node.shop().accepted(&register("dora", ADDRESS)).await;
    assert_eq!(node.shop().command(&register("emil", ADDRESS)).await.problem(), "email_taken");

    for name in ["close", "forget"] {
        node.shop().accepted(&Command::new("acme", "customer", "dora", name)).await;
    }
    let (_, saved) = node.run(&world, "erasure", &["ls", "--json"]).await;
    let erasures = saved.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let reasons = Vec::from_iter(erasures.map(|erasure| json!([erasure["id"], erasure["reason"]])));
    assert_eq!(reasons, [json!(["anna", "request 17"]), json!(["dora", null])]);
    assert_eq!(node.run(&world, "erasure", &["ls", "--tenant", "globex"]).await, (Some(0), String::new()));
    drop(node);

    world.replace_broker().await;
    let restore = ["restore", "--from", &backup, "--broker", &world.broker_url()];
    expect(&world, &restore, 0, "cloudlysis erasure apply").await;
    let node = world.dev_of(&app, "saved").await;
    row_becomes(&node.shop(), "customers", "anna", Some(json!({ "email": ADDRESS }))).await;

    let apply = ["apply", "--from", &list, "--yes"];
    std::fs::write(&list, format!("{saved}{{\"id\": \"ben\"}}")).expect("written");
    let (code, output) = node.run(&world, "erasure", &apply).await;
    assert!(code == Some(2) && output.contains("line 3"), "{output}");

    std::fs::write(&list, format!("\u{feff}{}", saved.replace('\n', "\r\n"))).expect("written");
    let (code, output) = node.run(&world, "erasure", &apply).await;
    assert!(
        code == Some(0)
            && output.contains("anna is erased")
            && output.contains("acme: customer dora is erased"),
        "{output}"
    );
    assert_eq!(node.shop().row("acme", "customers", "anna").await, Ok(None));
    assert_eq!(node.shop().command(&register("dora", ADDRESS)).await.problem(), "aggregate_erased");
    assert_eq!(holders_of_claims(&node).await, ["ben"]);

    let erase = ["tenant", "erase", "acme", "--reason", "ended", "--yes", "--broker", &world.broker_url()];
    expect(&world, &erase, 0, "purged").await;
    expect(&world, &[&erase[..], &["--overwrite"]].concat(), 0, "began without --overwrite").await;
    let (code, output) = node.run(&world, "erasure", &apply).await;
    assert!(code == Some(0) && output.contains("anna was erased with its tenant"), "{output}");
}
