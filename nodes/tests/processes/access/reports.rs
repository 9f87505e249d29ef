//! Includes, totals, word search and the mark of an incomplete view, for a caller with row rules.

use super::{Caller, grants, key, send};
use crate::views::live::Reader;
use crate::world::{Node, World};
use serde_json::{Value, json};

const RECORD: &str = "
aggregate: record
initial_state: {}
commands:
  join: { events: [{ type: joined, payload: = command.payload }] }
  offer: { events: [{ type: offered, payload: = command.payload }] }
events: { joined: {}, offered: {} }
";
const USERS: &str = "
projection: users
on: { record.joined: { view_id: event.aggregate_id, project: { view: { name: = string(event.payload.name), email: a@example.com } } } }
";
const DEALS: &str = "
projection: deals
references: { seller: users, title: stock_level }
indexes: { by_buyer: [buyer], by_seller: [seller], by_words: ['words(title)'] }
on:
  record.offered:
    view_id: event.aggregate_id
    project: { view: { buyer: = event.payload.buyer, seller: = event.payload.seller, title: Café, cents: 5 } }
";
const MEMBER: &str = "
role: member
commands: { record.*: {} }
views:
  deals: { rows: row.buyer == caller.id || row.seller == caller.id }
  users: { list: false, hide: [email], rows: id != 'cleo' }
";

/// Returns the position of the command.
async fn record(caller: &Caller, id: &str, command: &str, payload: Value) -> String {
    let body = json!({ "command": command, "payload": payload });
    let response = send(caller.request("POST", &format!("/v1/commands/record/{id}")).json(&body)).await;
    response.body["position"].as_str().expect("accepted").to_owned()
}

async fn csv(caller: &Caller, query: &str) -> Value {
    send(caller.request("GET", &format!("/v1/query/deals?{query}")).header("accept", "text/csv")).await.body
}

async fn market(world: &World) -> (Node, Caller) {
    let app = world.application_with(&[
        ("aggregates/record.yaml", RECORD),
        ("projections/users.yaml", USERS),
        ("projections/deals.yaml", DEALS),
        ("access/member.yaml", MEMBER),
    ]);
    let file = grants(world, &[("anna", "member", "[acme]")]);
    let mut node = world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &file]).await;
    node.ready().await;

    let anna = Caller::of(&node).with(&key("anna"));
    for (id, buyer, seller) in [("d-0", "ben", "cleo"), ("d-1", "anna", "ben"), ("d-2", "anna", "cleo")] {
        record(&anna, id, "offer", json!({ "buyer": buyer, "seller": seller })).await;
    }
    anna.until("/v1/query/deals?include=seller", "d-2").await;
    (node, anna)
}

#[tokio::test(flavor = "multi_thread")]
async fn included_rows_and_totals_follow_the_rules_of_their_views() {
    let world = World::without_broker();
    let (_node, anna) = market(&world).await;
    record(&anna, "cleo", "join", json!({ "name": "Cleo" })).await;
    let position = record(&anna, "ben", "join", json!({ "name": "=Ben" })).await;

    let one =
        anna.get(&format!("/v1/query/deals/d-1?include=seller&wait_ms=30000&at_least={position}")).await;
    assert_eq!(one.body["included"]["seller"]["row"], json!({ "name": "=Ben" }));
    assert_eq!(
        csv(&anna, "fields=cents&include=seller").await,
        "\u{feff}id,cents,seller.name\r\nd-1,5,'=Ben\r\nd-2,5,\r\n"
    );

    let totals = "filter=words(title).match('cafe')&group=seller&totals=sum(cents)&sort=-seller";
    assert_eq!(csv(&anna, totals).await, "\u{feff}seller,sum(cents)\r\ncleo,5\r\nben,5\r\n");

    let others = [
        ("deals/d-0?include=seller", 404),
        ("users/ben", 200),
        ("users", 403),
        ("users?group=name", 403),
        ("deals?include=title", 403),
        ("deals?include=buyer", 400),
    ];
    for (path, status) in others {
        assert_eq!(anna.get(&format!("/v1/query/{path}")).await.status, status, "{path}");
    }

    let mut reader = Reader::open(anna.request("GET", "/v1/query/deals?fields=cents")).await;
    assert_eq!(reader.next().await.len(), 2);
    record(&anna, "d-3", "offer", json!({ "buyer": "ben", "seller": "anna" })).await;
    assert_eq!(reader.next().await, ["upsert d-3 {cents:5}"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_with_a_dead_letter_says_so_and_gives_no_total() {
    let world = World::without_broker();
    let (_node, anna) = market(&world).await;

    record(&anna, "ben", "join", json!({})).await;
    anna.until("/v1/query/deals?include=seller", r#""incomplete":true"#).await;
    assert_eq!(anna.get("/v1/query/users/ben").await.headers["cloudlysis-incomplete"], "true");
    assert_eq!(anna.get("/v1/query/deals?complete=true").await.status, 200);

    record(&anna, "d-3", "offer", json!({})).await;
    anna.until("/v1/query/deals?totals=count()", "view_blocked").await;
    assert_eq!(csv(&anna, "").await["code"], "view_blocked");
    assert_eq!(csv(&anna, "totals=count()&complete=false").await, "\u{feff}count()\r\n2\r\n");
}
