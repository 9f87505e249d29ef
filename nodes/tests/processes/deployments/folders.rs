//! Changes of a folder, which no plan has checked.

use super::{HOLD, JOB, says, shows, write};
use crate::serve_all::path;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, cloudlysis};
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

const CHARGING: &str = "
saga: hold
correlate: { job.funded: event.aggregate_id, job.released: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded: { state: { cents: 500 } }
  job.released: { work: [{ name: pay, effect: { name: charge, payload: { sum: '= state.?cents.orValue(0)' } } }], complete: true }
";
const CHARGE: &str = "
effect: charge
http: { method: POST, url: 'http://127.0.0.1:1/', body: { cents: = command.payload.sum } }
retry: { attempts_max: 1 }
";

#[tokio::test(flavor = "multi_thread")]
async fn open_work_keeps_its_amount_when_the_folder_changes() {
    let world = World::without_broker();
    let folder = world.data("app");
    let save = |saga: &str, effect: &str| {
        write(&folder, &[("sagas/hold.yaml", saga), ("effects/charge.yaml", effect)])
    };
    write(&folder, &[("app.yaml", "app: escrow\negress: ['127.0.0.1:1']"), ("aggregates/job.yaml", JOB)]);
    save(CHARGING, CHARGE);

    let serve = serve_all(&world);
    let mut node = Node::start("all", &serve, world.dir()).await;
    node.ready().await;
    node.shop().accepted(&Command::new("acme", "job", "j-1", "fund").with(json!({ "owner": "anna" }))).await;
    shows(&world, &node, &["saga", "show", "hold", "j-1"], "running").await;

    save(&(CHARGING.replace("cents", "amount") + "auto_migrate: true"), CHARGE);
    says(&world, &node, &["node", "reload"], 0, "active").await;
    shows(&world, &node, &["saga", "why", "hold", "j-1"], "`state.amount`").await;

    let in_euros = CHARGING.replace("orValue(0)", "orValue(0) / 100");
    save(&in_euros, &CHARGE.replace("sum", "sum * 100"));
    says(&world, &node, &["node", "reload"], 0, "active").await;

    // From now on, only a parked call is left.
    node.shop().accepted(&Command::new("acme", "job", "j-1", "release")).await;
    shows(&world, &node, &["effect", "ls", "--stage", "parked"], "charge").await;
    node.kill();
    node.restart().await;
    node.ready().await;

    let parked = ["effect", "ls", "--stage", "parked", "--tenant", "acme"];
    let parked = crate::serve_all::lines(&world, &node, &parked, 1).await;
    let id = parked[0]["command_id"].as_str().expect("an id");
    let shown = says(&world, &node, &["effect", "show", id, "--tenant", "acme", "--json"], 0, "").await;
    let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(shown["request"]["body"], json!({ "cents": 500 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_all_refuses_a_folder_in_which_an_event_has_another_meaning() {
    let world = World::without_broker();
    let folder = world.data("app");
    let save = |[written, in_saga, in_view]: [&str; 3]| {
        let job = format!(
            "aggregate: job\ninitial_state: {{}}\nevents: {{ funded: {{}} }}\n\
             commands: {{ fund: [{{ events: [{{ type: funded, payload: {{ sum: = command.payload.sum{written} }} }}] }}] }}"
        );
        let saga = format!(
            "saga: hold\ncorrelate: {{ job.funded: event.aggregate_id }}\nstarts_on: [job.funded]\n\
             on_event: {{ job.funded: {{ set: {{ cents: = event.payload.sum{in_saga} }} }} }}"
        );
        let view = format!(
            "projection: jobs\n\
             on: {{ job.funded: {{ view_id: event.aggregate_id, project: {{ view: {{ cents: = event.payload.sum{in_view} }} }} }} }}"
        );
        write(&folder, &[("app.yaml", "app: escrow"), ("aggregates/job.yaml", &job)]);
        write(&folder, &[("sagas/hold.yaml", &saga), ("projections/jobs.yaml", &view)]);
    };
    save(["", "", ""]);

    let serve = serve_all(&world);
    let mut node = Node::start("all", &serve, world.dir()).await;
    node.ready().await;
    node.shop().accepted(&Command::new("acme", "job", "j-1", "fund").with(json!({ "sum": 500 }))).await;
    shows(&world, &node, &["saga", "show", "hold", "j-1"], "running").await;

    save([" / 100", " * 100", " * 100"]);
    says(&world, &node, &["node", "reload"], 4, "would mix both").await;

    node.kill();
    save([" / 100", "", " * 100"]);
    let mut refused = cloudlysis("refused", &serve, world.dir());
    assert_eq!(refused.exit().await.code(), Some(4), "{}", refused.log());
    assert!(refused.log().contains("would mix both"), "{}", refused.log());

    save(["", " * 2", " * 2"]);
    node.restart().await;
    node.ready().await;
}

fn serve_all(world: &World) -> Vec<String> {
    let serve = ["serve", "all", &path(world, "app"), "--data", &path(world, "data"), "--listen=127.0.0.1:0"];
    serve.into_iter().chain(STREAM_SIZES).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_event_keeps_the_upcast_of_its_instance() {
    let adding = |cents: u8| {
        let case = format!("when: event.version == 2, payload: {{ net: = event.payload.net + {cents} }}");
        JOB.replace("released: {}", &format!("released: {{ upcast: [{{ {case} }}] }}"))
    };

    hold_through_change(JOB, &adding(1), 900).await;
    hold_through_change(&adding(1), &adding(5), 901).await;
    hold_through_change(&adding(1), JOB, 901).await;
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
