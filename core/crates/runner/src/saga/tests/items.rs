//! Tests of a step for each item of a list: the outcome says which item it is and how many are still in flight, and each step
//! that was done is compensated.

use super::{
    Harness, Input, Status, TestMachine, ended, happened, harness, instance, last_payload, requested,
};
use serde_json::{Value, json};

/// A saga that reserves several articles, and waits for all of them.
pub(super) const LISTED: &str = "
saga: listed
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    state: { skus: [tea, mint, sage], reserved: [] }
    work:
      - for: { sku: \"= ['tea', 'mint', 'sage']\" }
        if: sku != 'salt'
        name: hold
        command: { aggregate: stock, id: = sku, name: reserve, payload: { sku: = sku } }
  hold.accepted:
    - when: event.remaining > 0
      set: { reserved: \"= state.reserved + [event.item]\" }
    - set: { reserved: \"= state.reserved + [event.item]\" }
      complete: true
  hold.refused: { compensate: true }
compensation:
  hold: { work: [{ name: back, command: { aggregate: stock, id: = event.item, name: release, payload: { sku: = event.item } } }] }
";

fn end(harness: &mut Harness<TestMachine>, sku: &str, done: bool) -> Value {
    let works = instance(harness, "listed", "o-1").expect("an instance").works;
    let work = works.iter().find(|work| work.item == Some(json!(sku)) || work.name.as_str() == sku);
    harness.turn([ended("listed", "o-1", work.expect("a work item"), done)]);
    harness.crash();
    instance(harness, "listed", "o-1").expect("an instance").state
}

fn started() -> Harness<TestMachine> {
    let mut harness = harness();
    let placed: Input = happened("listed", "o-1", "order_placed", "c-1");
    harness.turn([placed]);
    assert_eq!(requested(&harness).len(), 3);
    harness
}

#[test]
fn a_saga_waits_for_the_steps_of_all_items() {
    let mut harness = started();
    assert_eq!(end(&mut harness, "mint", true)["reserved"], json!(["mint"]));
    assert_eq!(end(&mut harness, "tea", true)["reserved"], json!(["mint", "tea"]));
    assert_eq!(end(&mut harness, "sage", true)["reserved"], json!(["mint", "tea", "sage"]));
    assert_eq!(instance(&harness, "listed", "o-1").expect("an instance").status, Status::Completed);
}

#[test]
fn the_steps_that_were_done_are_compensated_each_with_its_item() {
    let mut harness = started();
    end(&mut harness, "tea", true);
    end(&mut harness, "mint", false);
    assert_eq!(requested(&harness).len(), 3, "one step is in flight");
    end(&mut harness, "sage", true);
    assert_eq!(last_payload(&harness), json!({ "sku": "sage" }));
    end(&mut harness, "back", true);
    assert_eq!((requested(&harness).len(), last_payload(&harness)), (5, json!({ "sku": "tea" })));
}
