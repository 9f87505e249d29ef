//! A changed folder is a deployment.

use super::{HOLD, JOB, runs_version, says, shows, write};
use crate::serve_all::path;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use futures_util::future::join_all;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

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
    says(&world, &node, &["node", "reload"], 4, REFUSED).await;

    // The active version goes on, and each way to ask says why.
    node.kill();
    save([" / 100", "", " * 100"]);
    node.restart().await;
    node.ready().await;
    node.shop().accepted(&Command::new("acme", "job", "j-2", "fund").with(json!({ "sum": 700 }))).await;
    shows(&world, &node, &["saga", "show", "hold", "j-2"], r#""cents": 700"#).await;
    warns(&node, REFUSED).await;
    is_refused(&node, true).await;
    assert!(node.run(&world, "doctor", &[]).await.1.contains(REFUSED));

    node.kill();
    save(["", " * 2", ""]);
    node.restart().await;
    node.ready().await;
    runs_version(&node, 1).await;
    is_refused(&node, false).await;

    // The same after the first version.
    node.kill();
    save([" / 100", " * 2", " * 100"]);
    node.restart().await;
    warns(&node, REFUSED).await;
    is_refused(&node, true).await;
}

const REFUSED: &str = "would give a wrong value or lose work";

async fn warns(node: &Node, expected: &str) {
    eventually(expected, async || {
        let (_, ready) = node.shop().get("/ready").await?;
        ready["warnings"].to_string().contains(expected).then_some(()).ok_or_else(|| ready.to_string())
    })
    .await;
}

async fn is_refused(node: &Node, expected: bool) {
    eventually("the metric follows the folder", async || {
        let value = node.shop().metric("cloudlysis_folder_refused").await?;
        ((value > 0.0) == expected).then_some(()).ok_or_else(|| value.to_string())
    })
    .await;
}

const OWNERS: &str = "
projection: owners
on: { job.funded: { view_id: event.aggregate_id, project: { view: { letters: = size(string(event.payload.owner)) } } } }
";

/// Texts, each with its replacement.
type Edit<'a> = &'a [(&'a str, &'a str)];

/// Replaces texts in all files of a small application, and writes them.
fn write_edited(folder: &Path, edit: Edit<'_>) {
    let files = [
        ("app.yaml", "app: escrow\n"),
        ("aggregates/job.yaml", JOB),
        ("sagas/hold.yaml", HOLD),
        ("projections/owners.yaml", OWNERS),
    ];
    for (path, text) in files {
        let edited = edit.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
        write(folder, &[(path, &edited)]);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Deploy,
    SaveInDev,
    RestartOfDev,
    Reload,
    Restart,
    RestartWithStream,
}

/// The ids of the errors and warnings in the output of a plan, or in a log.
fn ids_in(text: &str) -> BTreeSet<String> {
    let words = Vec::from_iter(text.split_whitespace());
    let of_plan = words.windows(2).filter(|pair| ["error", "warning"].contains(&pair[0]));
    let of_log = words.iter().filter_map(|word| word.strip_prefix("id=\"")?.strip_suffix('"'));

    let ids = of_plan.filter_map(|pair| pair[1].strip_suffix(':')).chain(of_log);
    ids.filter(|id| id.len() == 6).map(str::to_owned).collect()
}

/// Makes an edit while an instance is open. Returns the findings, and whether the edit runs afterwards.
async fn edit_in(way: Way, edit: Edit<'_>) -> (BTreeSet<String>, bool) {
    let world = World::without_broker();
    let folder = world.data("app");
    write_edited(&folder, &[]);

    let mut serve = serve_all(&world);
    let in_stream = ["--set=journal=stream", "--journal-gib=1"].map(str::to_owned);
    serve.extend(in_stream.into_iter().filter(|_| way == Way::RestartWithStream));
    let mut node = match way {
        Way::SaveInDev | Way::RestartOfDev => world.dev_of(&folder, "data").await,
        Way::Deploy | Way::Reload | Way::Restart | Way::RestartWithStream => {
            Node::start("all", &serve, world.dir()).await
        }
    };
    node.ready().await;
    node.shop().accepted(&Command::new("acme", "job", "j-1", "fund").with(json!({ "owner": "anna" }))).await;
    shows(&world, &node, &["saga", "show", "hold", "j-1"], "running").await;

    // A save of several files must be one change.
    let edited = world.data("edited");
    write_edited(&edited, edit);
    let mut printed = String::new();
    match way {
        Way::Deploy => printed = node.run(&world, "deploy", &[&path(&world, "edited")]).await.1,
        Way::Reload => {
            write_edited(&folder, edit);
            printed = node.run(&world, "node", &["reload"]).await.1;
        }
        Way::SaveInDev => {
            write_edited(&folder, edit);
            let has_switched = || node.out().contains("changed: ");
            eventually("the save is used", async || has_switched().then_some(()).ok_or_else(|| node.log()))
                .await;
        }
        Way::RestartOfDev | Way::Restart | Way::RestartWithStream => {
            node.kill();
            write_edited(&folder, edit);
            node.restart().await;
            node.ready().await;
        }
    }

    let (_, info) = node.shop().get("/info").await.expect("a response");
    (ids_in(&(printed + &node.out() + &node.log())), info["application_version"] == 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_change_an_application_has_the_same_findings() {
    // Each edit, whether a plan has findings for it, and whether it may run without an acceptance.
    let edits: [(Edit<'_>, bool, bool); 6] = [
        (
            &[("commands:\n", "commands:\n  close: { events: [{ type: released, payload: { net: 0 } }] }\n")],
            false,
            true,
        ),
        (&[("size(string(event.payload.owner))", "2 * size(string(event.payload.owner))")], true, true),
        (&[("saga: hold", "saga: keep")], true, false),
        (&[("net: 900", "net: 9"), ("orValue(0)", "orValue(0) * 100")], true, false),
        (&[("net", "payout")], true, false),
        (&[("set: { owner: = event.payload.owner }", "set: { owner: nobody }")], true, false),
    ];

    for (edit, has_findings, is_safe) in edits {
        let ways = [
            Way::Deploy,
            Way::SaveInDev,
            Way::RestartOfDev,
            Way::Reload,
            Way::Restart,
            Way::RestartWithStream,
        ];
        let results = join_all(ways.map(|way| edit_in(way, edit))).await;

        let expected = &results[0].0;
        assert_eq!(!expected.is_empty(), has_findings, "{edit:?}: {expected:?}");
        for (way, (findings, runs)) in ways.into_iter().zip(&results) {
            let accepts_all = matches!(way, Way::SaveInDev | Way::RestartOfDev);
            assert_eq!((findings, *runs), (expected, is_safe || accepts_all), "{way:?}: {edit:?}");
        }
    }
}

fn edition(number: u8) -> [(&'static str, &'static str); 1] {
    [("net: 900", ["net: 900", "net: 901", "net: 902"][usize::from(number)])]
}

#[tokio::test(flavor = "multi_thread")]
async fn one_machine_goes_back_with_its_folder_but_keeps_a_rollback() {
    for journal in ["--set=journal=local", "--set=journal=stream"] {
        let world = World::without_broker();
        let folder = world.data("app");
        write_edited(&folder, &edition(0));
        let serve = [serve_all(&world), vec![journal.to_owned(), "--journal-gib=1".to_owned()]].concat();
        let mut node = Node::start("all", &serve, world.dir()).await;

        let mut restart_with = async |edit: Edit<'_>, version| {
            node.ready().await;
            node.kill();
            write_edited(&folder, edit);
            node.restart().await;
            node.ready().await;
            runs_version(&node, version).await;
        };
        restart_with(&edition(1), 1).await;
        restart_with(&edition(0), 2).await;
        restart_with(&edition(0), 2).await;

        says(&world, &node, &["rollback"], 0, "version 3 is active").await;
        says(&world, &node, &["node", "reload"], 4, "use `cloudlysis deploy`").await;
        node.kill();
        node.restart().await;
        node.ready().await;
        runs_version(&node, 3).await;
        warns(&node, "the folder is not used").await;

        write_edited(&folder, &edition(2));
        says(&world, &node, &["node", "reload"], 0, "aggregate job changed").await;
        says(&world, &node, &["versions"], 0, "4 (active)").await;
        assert!(!node.run(&world, "doctor", &[]).await.1.contains("sync_interval"));
    }
}

pub(crate) async fn one_of_three_machines_takes_no_folder_back(world: World) {
    let start = async |name: &str| {
        write_edited(&world.data(&format!("app-{name}")), &edition(0));
        let own = [
            &path(&world, &format!("app-{name}")),
            "--data",
            &path(&world, name),
            "--broker",
            &world.broker_url(),
        ];
        let words =
            [&["serve", "all", "--listen=127.0.0.1:0", "--journal-gib=1"][..], &own, &STREAM_SIZES].concat();
        let mut node =
            Node::start(name, &Vec::from_iter(words.into_iter().map(str::to_owned)), world.dir()).await;
        node.ready().await;
        node
    };
    let mut nodes: [Node; 3] = tokio::join!(start("a"), start("b"), start("c")).into();

    // The runner is anywhere, but each process reloads its own folder.
    for (number, name) in [(1, "a"), (2, "b")] {
        write_edited(&world.data(&format!("app-{name}")), &edition(number));
        says(&world, &nodes[usize::from(number) - 1], &["node", "reload"], 0, "aggregate job changed").await;
    }

    nodes.iter_mut().for_each(Node::kill);
    for (nth, way) in [(2, "rollback 0"), (0, "rollback 1")] {
        nodes[nth].restart().await;
        warns(&nodes[nth], way).await;
        runs_version(&nodes[nth], 2).await;
    }
    says(&world, &nodes[2], &["node", "reload"], 4, "cloudlysis rollback 0").await;
    says(&world, &nodes[2], &["rollback", "0"], 0, "version 3 is active").await;

    nodes[1].restart().await;
    nodes[1].ready().await;
    runs_version(&nodes[1], 3).await;

    // A folder that is refused while an instance is open does not come back over a later deployment.
    let fund = Command::new("acme", "job", "j-1", "fund").with(json!({ "owner": "anna" }));
    nodes[0].shop().accepted(&fund).await;
    shows(&world, &nodes[0], &["saga", "show", "hold", "j-1"], "running").await;
    write_edited(&world.data("app-b"), &[("saga: hold", "saga: keep")]);
    says(&world, &nodes[1], &["node", "reload"], 4, REFUSED).await;

    write_edited(&world.data("fix"), &[("net: 900", "net: 950")]);
    says(&world, &nodes[0], &["deploy", &path(&world, "fix")], 0, "version 4 is active").await;
    says(&world, &nodes[0], &["saga", "kill", "hold", "j-1", "--tenant", "acme", "--reason", "test"], 0, "")
        .await;
    nodes[1].kill();
    nodes[1].restart().await;
    warns(&nodes[1], "version 4 was deployed after it").await;
    runs_version(&nodes[1], 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_follows_a_deployment_only_after_a_change_and_with_its_variables() {
    let world = World::without_broker();
    let folder = world.data("app");
    let with_variable = ("app: escrow", "app: escrow\nvars: { bank: first }\negress: ['127.0.0.1:1']");
    let effect = "effect: notify\nhttp: { method: POST, url: 'http://127.0.0.1:1/${var:bank}' }";
    write(&folder, &[("effects/notify.yaml", effect)]);
    write_edited(&folder, &[with_variable]);

    let with_name = Vec::from_iter(
        serve_all(&world)
            .into_iter()
            .map(|word| if word == path(&world, "app") { "--app=escrow".to_owned() } else { word }),
    );
    let mut node = Node::start("all", &with_name, world.dir()).await;
    says(&world, &node, &["deploy", &path(&world, "app"), "--var", "bank=second"], 0, "version 1 is active")
        .await;
    node.kill();

    let mut node = Node::start("all", &serve_all(&world), world.dir()).await;
    warns(&node, "version 1 was deployed after it").await;
    write_edited(&folder, &[with_variable, edition(1)[0]]);
    says(&world, &node, &["node", "reload"], 4, "start with `--var bank=VALUE`").await;
    node.kill();

    let node =
        Node::start("all", &[serve_all(&world), vec!["--var=bank=second".to_owned()]].concat(), world.dir())
            .await;
    runs_version(&node, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_begins_with_only_its_banner_and_can_rename_an_application_that_has_versions() {
    let world = World::without_broker();
    let folder = world.data("app");
    write_edited(&folder, &[]);
    let mut node = world.dev_of(&folder, "data").await;

    write_edited(&folder, &edition(1));
    runs_version(&node, 1).await;
    assert!(!node.log().contains("stream created"), "{}", node.log());

    node.kill();
    write_edited(&folder, &[("app: escrow", "app: trust\nrenamed_from: escrow")]);
    node.restart().await;
    node.ready().await;
    runs_version(&node, 2).await;
    node.shop().accepted(&Command::new("acme", "job", "j-1", "fund").with(json!({ "owner": "anna" }))).await;
}

fn serve_all(world: &World) -> Vec<String> {
    let serve = ["serve", "all", &path(world, "app"), "--data", &path(world, "data"), "--listen=127.0.0.1:0"];
    serve
        .into_iter()
        .chain(["--set=built_in.listen=127.0.0.1:0"])
        .chain(STREAM_SIZES)
        .map(str::to_owned)
        .collect()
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
