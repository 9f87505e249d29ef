//! `dev` uses manifests when they are saved.

use super::{reload, replace};
use crate::world::{Node, World};
use cloudlysis_proto::admin as wire;
use cloudlysis_proto::admin::runner_admin_client::RunnerAdminClient;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::transport::Endpoint;

const MANIFESTS: [(&str, &str); 4] = [
    ("app.yaml", "app: school\n"),
    (
        "aggregates/booking.yaml",
        "aggregate: booking
initial_state: {}
commands:
  request: { events: [{ type: requested, payload: { course: = command.payload.course } }] }
  accept: { events: [{ type: accepted }] }
  confirm: { events: [{ type: confirmed, payload: { by: = command.payload.by } }] }
events:
  requested: { set: { status: requested } }
  accepted: { set: { status: accepted } }
  confirmed: { set: { status: confirmed } }
",
    ),
    (
        "projections/bookings.yaml",
        "projection: bookings
on:
  booking.requested: { view_id: event.aggregate_id, project: { view: { status: requested } } }
  booking.confirmed: { view_id: event.aggregate_id, project: { set: { by: = event.payload.by } } }
",
    ),
    (
        "sagas/sale.yaml",
        "saga: sale
correlate: { booking.requested: event.aggregate_id, booking.accepted: event.aggregate_id }
starts_on: [booking.requested]
on_event:
  booking.requested: { state: { booking: = event.aggregate_id } }
  booking.accepted:
    work: [{ name: finish, command: { aggregate: booking, id: = state.booking, name: confirm, payload: { by: first } } }]
  finish.accepted: { complete: true }
",
    ),
];

/// A running application whose manifests change.
struct School {
    node: Node,
    shop: Shop,
    folder: PathBuf,
    world: World,
}

impl School {
    async fn start(extra: &[&str]) -> Self {
        let world = World::without_broker();
        let folder = world.data("school");
        for (name, text) in MANIFESTS {
            let path = folder.join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("created");
            fs::write(path, text).expect("written");
        }
        let mut node = world.start_dev_of(folder.to_str().expect("a path that is text"), "data", extra).await;
        node.ready().await;
        Self { shop: node.shop(), node, folder, world }
    }

    fn replace(&self, file: &str, from: &str, to: &str) {
        replace(&self.folder.join(file), from, to);
    }

    /// Waits until `dev` has printed this line, `times` times. The time at its end may be any.
    async fn prints(&self, line: &str, times: usize) {
        eventually(line, async || {
            let out = self.node.out();
            let count = out.lines().filter(|printed| printed.starts_with(line)).count();
            if count >= times { Ok(()) } else { Err(out) }
        })
        .await;
    }

    async fn command(&self, id: &str, name: &'static str, payload: Value) -> u16 {
        let command = Command::new("", "booking", id, name).with(payload);
        self.shop.try_command(&command).await.expect("a response").status
    }

    /// Waits until the row of a booking has this value.
    async fn row_has(&self, id: &str, field: &str, value: &str) {
        eventually(&format!("{id} has {field}: {value}"), async || {
            let row = self.shop.row("", "bookings", id).await?.unwrap_or_default();
            if row[field] == value { Ok(()) } else { Err(row.to_string()) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_commands_and_views_are_used() {
    let school = School::start(&[]).await;
    assert_eq!(school.command("b-1", "request", json!({ "course": "pottery" })).await, 202);
    school.row_has("b-1", "status", "requested").await;
    assert_eq!(school.command("b-1", "cancel", json!({})).await, 404, "the command does not exist yet");

    school.replace(
        "aggregates/booking.yaml",
        "events:\n",
        "  cancel: { events: [{ type: cancelled }] }\nevents:\n  cancelled: { set: { status: cancelled } }\n",
    );
    school.replace("projections/bookings.yaml", "status: requested", "course: = event.payload.course");
    fs::write(
        school.folder.join("projections/cancelled.yaml"),
        "projection: cancelled\non: { booking.cancelled: { view_id: event.aggregate_id, project: { view: {} } } }\n",
    )
    .expect("written");
    let changes = "aggregate booking, projection bookings, projection cancelled (new)";
    school.prints(&format!("changed: {changes} in "), 1).await;
    assert_eq!(school.command("b-1", "cancel", json!({})).await, 202);
    school.row_has("b-1", "course", "pottery").await;
    eventually("the new view has a row", async || {
        school.shop.row("", "cancelled", "b-1").await?.ok_or_else(|| "no row".to_owned())
    })
    .await;

    fs::remove_file(school.folder.join("projections/cancelled.yaml")).expect("removed");
    school.prints("changed: projection cancelled (removed) in ", 1).await;
    let response = school.shop.respond("/v1/query/cancelled/b-1").await.expect("a response");
    assert_eq!((response.status, response.problem()), (404, "unknown_view"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decimal_as_an_id_gets_a_warning_and_is_used() {
    let school = School::start(&[]).await;
    school.replace(
        "projections/bookings.yaml",
        "requested: { view_id: event.aggregate_id",
        "requested: { view_id: decimal(event.payload.course)",
    );
    school.prints("changed: projection bookings in ", 1).await;

    let warning = "10 and 10.00 would be different ids";
    assert!(
        school.node.out().contains(warning) && school.node.log().contains(warning),
        "{}",
        school.node.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_manifests_are_reported_and_change_nothing() {
    let school = School::start(&[]).await;
    let unchanged = "not changed: the application continues with the previous manifests";
    school.replace("aggregates/booking.yaml", "  accept:", "  aceept: { evnts: [] }\n  accept:");
    school.prints(unchanged, 1).await;
    let log = school.node.log();
    assert!(log.contains("unknown field `evnts`") && log.contains("aggregates/booking.yaml:5"), "{log}");
    assert_eq!(school.command("b-1", "request", json!({ "course": "pottery" })).await, 202);

    school.replace("aggregates/booking.yaml", "  aceept: { evnts: [] }\n", "");
    school.prints("not changed: the saved manifests mean the same as before", 1).await;
    school.replace("app.yaml", "school", "academy");
    school.prints(unchanged, 2).await;
    assert!(school.node.log().contains("this needs a restart"), "{}", school.node.log());
    assert_eq!(school.command("b-1", "accept", json!({})).await, 202);
    school.row_has("b-1", "by", "first").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_saga_keeps_its_definition() {
    let school = School::start(&[]).await;
    assert_eq!(school.command("b-1", "request", json!({ "course": "pottery" })).await, 202);
    eventually("the saga runs", async || {
        let (status, instance) = school.shop.get("/admin/runner/sagas/sale/b-1").await?;
        if status == 200 { Ok(()) } else { Err(instance.to_string()) }
    })
    .await;
    school.replace("sagas/sale.yaml", "by: first", "by: second");
    school.prints("changed: saga sale in ", 1).await;
    assert_eq!(school.command("b-2", "request", json!({ "course": "pottery" })).await, 202);
    for (id, by) in [("b-1", "first"), ("b-2", "second")] {
        assert_eq!(school.command(id, "accept", json!({})).await, 202);
        school.row_has(id, "by", by).await;
    }
    // An open instance does not prevent that its saga is renamed.
    assert_eq!(school.command("b-3", "request", json!({ "course": "pottery" })).await, 202);
    school.replace("sagas/sale.yaml", "saga: sale", "saga: order");
    school.prints("changed: saga order (new), saga sale (removed) in ", 1).await;
    assert_eq!(school.command("b-3", "accept", json!({})).await, 202);
    school.row_has("b-3", "by", "second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_ten_saves_is_used() {
    let school = School::start(&[]).await;
    let mut before = "first".to_owned();
    for number in 1..=10 {
        let next = format!("save-{number}");
        school.replace("sagas/sale.yaml", &before, &next);
        before = next;
    }
    eventually("the last state is used", async || {
        let id = uuid::Uuid::new_v4().to_string();
        assert_eq!(school.command(&id, "request", json!({ "course": "pottery" })).await, 202);
        assert_eq!(school.command(&id, "accept", json!({})).await, 202);
        let by = eventually("the booking is confirmed", async || {
            let row = school.shop.row("", "bookings", &id).await?.unwrap_or_default();
            row["by"].as_str().map(str::to_owned).ok_or_else(|| row.to_string())
        })
        .await;
        if by == "save-10" { Ok(()) } else { Err(by) }
    })
    .await;
}

/// Clients that do not retry get a normal answer to every request, and every saga finishes, while all nodes get new
/// manifests again and again.
#[tokio::test(flavor = "multi_thread")]
async fn requests_during_reloads_are_answered() {
    const CLIENTS: usize = 6;
    const SAVES: usize = 6;
    let school = School::start(&[]).await;
    let is_finished = AtomicBool::new(false);
    let send = async |client: usize| {
        let mut count = 0;
        while !is_finished.load(Ordering::Relaxed) {
            let id = format!("b-{client}-{count}");
            assert_eq!(school.command(&id, "request", json!({ "course": "pottery" })).await, 202, "{id}");
            assert_eq!(school.command(&id, "accept", json!({})).await, 202, "{id}");
            let response = school.shop.respond("/v1/query/bookings?limit=1").await.expect("a response");
            assert_eq!(response.status, 200, "{response:?}");
            count += 1;
        }
        count
    };
    let save = async {
        let mut before = "first".to_owned();
        for number in 1..=SAVES {
            let next = format!("save-{number}");
            school.replace("sagas/sale.yaml", &before, &next);
            school.replace(
                "aggregates/booking.yaml",
                "events:\n",
                &format!("  extra-{number}: {{ events: [{{ type: accepted }}] }}\nevents:\n"),
            );
            school.prints("changed: aggregate booking, saga sale in ", number).await;
            before = next;
        }
        is_finished.store(true, Ordering::Relaxed);
    };
    let (counts, ()) = tokio::join!(futures_util::future::join_all((0..CLIENTS).map(send)), save);
    eventually("every booking is confirmed", async || {
        let rows = school.shop.rows("", "bookings").await?;
        let open = rows.iter().filter(|(_, row)| row["by"].is_null()).count();
        let expected: usize = counts.iter().sum();
        if rows.len() == expected && open == 0 {
            Ok(())
        } else {
            Err(format!("{open} open of {}", rows.len()))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_reloads_manifests_that_are_not_watched() {
    let school = School::start(&["--no-watch"]).await;
    school.replace("aggregates/booking.yaml", "status: accepted", "status: sold");
    school.replace("sagas/sale.yaml", "by: first", "by: second");
    let changed = json!([
        { "kind": "aggregate", "name": "booking", "change": "changed" },
        { "kind": "saga", "name": "sale", "change": "changed" },
    ]);
    let (code, report) = reload(&school.world, &school.node).await;
    assert_eq!((code, &report["changed"], &report["elsewhere"]), (Some(0), &changed, &json!([])), "{report}");

    school.replace("projections/bookings.yaml", "status: requested", "status: open");
    let node = Endpoint::from_shared(school.node.url()).expect("an address").connect_lazy();
    let mut operator = RunnerAdminClient::new(node);
    let report = operator.reload(wire::ReloadRequest::default()).await.expect("reloaded").into_inner();
    let names: Vec<&str> = report.changed.iter().map(|change| change.name.as_str()).collect();
    assert_eq!((names, report.clean), (vec!["bookings"], Some(true)));
    assert_eq!(school.command("b-1", "request", json!({ "course": "pottery" })).await, 202);
    school.row_has("b-1", "status", "open").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_webhook_is_used() {
    let school = School::start(&[]).await;
    let deliver =
        async || school.shop.post("/v1/hooks/forms/_", String::new()).await.expect("a response").status;
    assert_eq!(deliver().await, 404);

    let webhook = "
webhook: forms
verify: { scheme: github, secret: '${tenant_secret:key}' }
cases: [{ command: { aggregate: booking, id: = body.id, name: request, payload: = body } }]";
    fs::create_dir(school.folder.join("webhooks")).expect("created");
    fs::write(school.folder.join("webhooks/forms.yaml"), webhook).expect("written");
    school.prints("changed: webhook forms (new) in ", 1).await;
    assert_eq!(deliver().await, 401);
}
