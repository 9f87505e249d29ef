//! A saga that requests the largest number of steps in one reaction.

use crate::world::World;
use cloudlysis_core::program::contract::WORK_MAX;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::json;

const AGGREGATE: &str = "\
aggregate: mailing
initial_state: {}
commands:
  send: { events: [{ type: requested, payload: = command.payload }] }
  finish: { events: [{ type: finished, payload: = command.payload }] }
events: { requested: {}, finished: {} }
";

const SAGA: &str = "\
saga: mailing
correlate: { mailing.requested: event.aggregate_id }
starts_on: [mailing.requested]
on_event:
  mailing.requested:
    state: { mailing: = event.aggregate_id, sum: 0 }
    work: [{ for: { to: = event.payload.readers }, name: mail, effect: { name: mail, payload: { to: = to } } }]
  mail.succeeded:
    - when: event.remaining == 0
      work:
        - name: finish
          command: { aggregate: mailing, id: = state.mailing, name: finish, payload: { sum: = state.sum + event.item } }
    - set: { sum: = state.sum + event.item }
  finish.accepted: { complete: true }
";

const VIEW: &str = "\
projection: mailings
on:
  mailing.finished: { view_id: event.aggregate_id, project: { view: = event.payload } }
";

pub(crate) async fn each_item_of_the_longest_list_counts_once_over_a_kill(world: World) {
    let application = world.application_with(&[
        ("aggregates/mailing.yaml", AGGREGATE),
        ("sagas/mailing.yaml", SAGA),
        ("projections/mailings.yaml", VIEW),
        ("effects/mail.yaml", "effect: mail\nbuiltin: { body: {} }\n"),
    ]);
    let mut node = world.dev_of(&application, "data").await;

    let readers: Vec<usize> = (1..=WORK_MAX).collect();
    let send = Command::new("acme", "mailing", "m-1", "send").with(json!({ "readers": readers }));
    node.shop().accepted(&send).await;
    eventually("the saga has begun", async || {
        let (code, output) =
            crate::backup::run(&world, &["saga", "ls", "--tenant", "acme", "--node", &node.url()]).await;
        if code == 0 && output.contains("m-1") { Ok(()) } else { Err(output) }
    })
    .await;
    node.kill();
    node.restart().await;
    node.ready().await;

    let row = eventually("the saga has finished", async || {
        node.shop().row("acme", "mailings", "m-1").await?.ok_or_else(String::new)
    })
    .await;
    assert_eq!(row, json!({ "sum": readers.iter().sum::<usize>() }));
}
