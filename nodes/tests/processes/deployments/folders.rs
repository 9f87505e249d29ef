//! Changes of a folder, which no plan has checked.

use super::{HOLD, JOB, says, shows, write};
use crate::world::World;
use cloudlysis_testkit::shop::Command;
use serde_json::json;

const STEP: &str = "work: [{ name: pay, command: { aggregate: job, id: = 'for-' + event.aggregate_id, name: fund, payload: { owner: a } } }]";

#[tokio::test(flavor = "multi_thread")]
async fn an_open_instance_does_not_repeat_a_moved_step_after_a_reload_or_a_restart() {
    let with_step = HOLD.replace("complete: true", &format!("{STEP}, complete: true"));
    let payer = format!(
        "saga: payer\ncorrelate: {{ job.released: event.aggregate_id }}\nstarts_on: [job.released]\n\
         on_event: {{ job.released: {{ {STEP}, complete: true }} }}"
    );

    for is_reloaded in [true, false] {
        let world = World::without_broker();
        let folder = world.data("app");
        write(
            &folder,
            &[("app.yaml", "app: escrow\n"), ("aggregates/job.yaml", JOB), ("sagas/hold.yaml", &with_step)],
        );
        let mut node = world.dev_of(&folder, "data").await;
        node.shop()
            .accepted(&Command::new("acme", "job", "j-1", "fund").with(json!({ "owner": "anna" })))
            .await;
        shows(&world, &node, &["saga", "show", "hold", "j-1"], "running").await;

        let change = [("sagas/hold.yaml", HOLD), ("sagas/payer.yaml", &payer)];
        if is_reloaded {
            write(&folder, &change);
            node.run(&world, "node", &["reload"]).await;
        }
        node.kill();
        write(&folder, &change);
        node.restart().await;
        node.ready().await;

        node.shop().accepted(&Command::new("acme", "job", "j-1", "release")).await;
        shows(&world, &node, &["dlq", "ls"], "program_unfit").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_event_gets_an_upcast_that_only_changes_a_value() {
    let adding = |cents: u8| {
        let case = format!("when: event.version == 2, payload: {{ net: = event.payload.net + {cents} }}");
        JOB.replace("released: {}", &format!("released: {{ upcast: [{{ {case} }}] }}"))
    };

    hold_through_change(JOB, &adding(1), 901).await;
    hold_through_change(&adding(1), &adding(5), 905).await;
    hold_through_change(&adding(1), JOB, 900).await;
}

async fn hold_through_change(before: &str, after: &str, paid: u32) {
    let world = World::without_broker();
    let folder = world.data("app");
    write(
        &folder,
        &[("app.yaml", "app: escrow\n"), ("aggregates/job.yaml", before), ("sagas/hold.yaml", HOLD)],
    );
    let mut node = world.dev_of(&folder, "data").await;

    // The second instance shows that the runner has passed the event of the first.
    for id in ["j-1", "j-2"] {
        node.shop().accepted(&Command::new("acme", "job", id, "fund").with(json!({ "owner": "anna" }))).await;
        shows(&world, &node, &["saga", "show", "hold", id], "running").await;
    }
    says(&world, &node, &["saga", "pause", "hold", "j-1", "--reason", "test", "--tenant", "acme"], 0, "")
        .await;
    for id in ["j-1", "j-2"] {
        node.shop().accepted(&Command::new("acme", "job", id, "release")).await;
    }
    shows(&world, &node, &["saga", "show", "hold", "j-2"], "completed").await;

    node.kill();
    write(&folder, &[("aggregates/job.yaml", after)]);
    node.restart().await;
    node.ready().await;

    says(&world, &node, &["saga", "resume", "hold", "j-1", "--tenant", "acme"], 0, "").await;
    shows(&world, &node, &["saga", "show", "hold", "j-1", "--json"], &format!(r#""paid": {paid}"#)).await;
}
