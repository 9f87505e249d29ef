//! After an erasure, every replica of a summary has the rows that a new build gives, and the report waits for all of them.

use crate::deployments::{says, without_folder};
use crate::erased_aggregates::{ADDRESS, APP, erase, files_with_address, register, row_becomes, stop};
use crate::world::{Node, World, copy_folder};
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_io_nats::erasure::views::ViewReport;
use cloudlysis_testkit::eventually;
use serde_json::{Value, json};

/// Its ids are addresses.
const RECIPIENTS: &str = "
projection: recipients
on: { customer.registered: { view_id: event.payload.email, project: { view: { customer: = event.aggregate_id } } } }
";
const KEPT: &str = "
projection: kept
on_erasure: keep
on: { customer.registered: { view_id: \"'all'\", project: { set: { count: = view.?count.orValue(0) + 1 } } } }
";

/// The bodies of several responses. The gateway asks the replicas in turn.
async fn responses(node: &Node, path: &str) -> Vec<Value> {
    let mut bodies = Vec::new();
    for _ in 0..6 {
        bodies.push(eventually("a response", async || node.shop().get_as("acme", path).await).await.body);
    }
    bodies
}

async fn listed(world: &World, node: &Node) -> Value {
    let output = says(world, node, &["erasure", "ls", "--json"], 0, "anna").await;
    output.lines().find_map(|line| line.parse().ok()).expect("a report")
}

fn unclean_views(report: &Value) -> String {
    let places = report["places"].as_array().into_iter().flatten();
    places.filter(|place| place["place"] == "views").map(|place| place["remedy"].to_string()).collect()
}

pub(crate) async fn all_replicas_agree_after_an_erasure(world: World) {
    let broker = ["--broker", &world.broker_url()];
    let start = |data| without_folder(&world, "personal_data", data, &broker);
    let (mut first, mut second) = tokio::join!(start("a"), start("b"));

    let folder = world.data("app");
    copy_folder(APP.as_ref(), &folder);
    for (name, manifest) in [("recipients", RECIPIENTS), ("kept", KEPT)] {
        std::fs::write(folder.join(format!("projections/{name}.yaml")), manifest).expect("written");
    }
    let words = ["deploy", folder.to_str().expect("a path that is text")];
    let plan =
        says(&world, &first, &words, 0, "view `cities` is built again without the events of an erased").await;
    assert!(plan.contains("view `kept` keeps the events") && !plan.contains("view `customers`"), "{plan}");

    tokio::join!(first.ready(), second.ready());
    first.shop().accepted(&register("anna", ADDRESS)).await;
    first.shop().accepted(&register("ben", "ben@example.com")).await;
    row_becomes(&first.shop(), "cities", "Graz", Some(json!({ "registered": 2 }))).await;

    let (code, report) = erase(&world, &first, &[]).await;
    assert_eq!((code, unclean_views(&report)), (Some(0), "null".to_owned()), "{report}");
    let caveats = report["still_holds"].to_string();
    assert!(
        caveats.contains("view kept") && !caveats.contains("PostgreSQL") && !caveats.contains("0.4.0"),
        "{caveats}"
    );

    // No process was restarted.
    for data in ["a", "b"] {
        assert_eq!(files_with_address(&world.data(data)), [] as [std::path::PathBuf; 0]);
    }

    for node in [&first, &second] {
        for body in responses(node, "/v1/query/cities/Graz").await {
            assert_eq!((&body["row"], &body["stale"]), (&json!({ "registered": 1 }), &Value::Null), "{body}");
        }
        for body in responses(node, "/v1/query/recipients").await {
            assert!(body["rows"][0]["id"] == "ben@example.com" && body["rows"][1].is_null(), "{body}");
        }
        for body in responses(node, "/v1/query/kept?totals=sum(count)").await {
            assert!(body["includes_erased"] == true && body["stale"] == true, "{body}");
        }
    }

    // As if the second process had stopped before its build was finished.
    second.keep_address();
    stop(&mut second).await;
    let erasures = AggregateErasures::new(world.broker().await);
    let stores = erasures.view_stores().await.expect("the stores").counted;
    let of_second =
        stores.into_iter().find(|store| store.name == second.url()).and_then(|store| store.report);
    let unfinished = ViewReport { revision: 0, ..of_second.expect("its report") };
    erasures.report_views(&unfinished).await.expect("stored");

    let report = listed(&world, &first).await;
    assert!(report["clean"] == false && unclean_views(&report).contains(&second.url()), "{report}");

    second.restart().await;
    eventually("the views are clean", async || {
        let report = listed(&world, &first).await;
        if unclean_views(&report) == "null" { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
}
