//! Schemas on a node: amounts keep their type up to a query, and a wrong state or signal is refused.

use crate::world::World;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::json;

const WALLET: &str = "
aggregate: wallet
initial_state: { total: '0' }
schemas:
  commands:
    add: { type: object, required: [amount], properties: { amount: { type: string, format: decimal } } }
  state: { properties: { total: { type: string, format: decimal, minimum: 0 } } }
commands:
  add: { events: [{ type: added, payload: { amount: = command.payload.amount } }] }
events:
  added: { set: { total: = state.total + event.payload.amount } }
";

const TOTALS: &str = "
projection: totals
indexes: { by_total: [total] }
on:
  wallet.added:
    view_id: event.aggregate_id
    project: { set: { total: = view.?total.orValue(0) + event.payload.amount } }
";

const REVIEW: &str = "
saga: review
correlate: { wallet.added: event.aggregate_id }
starts_on: [wallet.added]
schemas:
  signals: { approve: { type: object, required: [by] } }
on_event:
  wallet.added: {}
  signal.approve: { complete: true }
";

#[tokio::test]
async fn amounts_are_added_and_sorted_and_wrong_values_are_refused() {
    let world = World::without_broker();
    let app = world.application_with(&[
        ("aggregates/wallet.yaml", WALLET),
        ("projections/totals.yaml", TOTALS),
        ("sagas/review.yaml", REVIEW),
    ]);
    let node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    let add = |id: &str, amount: &str| {
        Command::new("acme", "wallet", id, "add").with_command_id(amount).with(json!({ "amount": amount }))
    };

    shop.accepted(&add("b", "9.50")).await;
    let overdrawn = shop.command(&add("b", "-9.51")).await;
    assert_eq!((overdrawn.status, overdrawn.problem()), (422, "program_failed"), "{overdrawn:?}");
    eventually("the log names the field", async || {
        node.log().contains("`state.total`").then_some(()).ok_or_else(|| node.log())
    })
    .await;

    shop.accepted(&add("a", "10")).await;
    shop.accepted(&add("a", "20")).await;
    eventually("the rows are sorted by value", async || {
        let page = shop.page("acme", "totals", "sort=total").await?.body;
        let totals = [0, 1].map(|at| page["rows"][at]["row"]["total"].clone());
        if totals == ["9.50", "30"] { Ok(()) } else { Err(page.to_string()) }
    })
    .await;

    let path = "/v1/signal/review/b/approve";
    let refused = eventually("the instance has started", async || {
        let response = shop.post_as("acme", path, r#"{"payload": {}}"#.to_owned()).await?;
        if response.status == 404 { Err(format!("{response:?}")) } else { Ok(response) }
    })
    .await;
    assert_eq!((refused.status, refused.problem()), (422, "invalid_payload"), "{refused:?}");
    assert!(refused.body.to_string().contains("payload.by"), "{refused:?}");
}
