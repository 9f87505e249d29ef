//! `plan`, `deploy` and `rollback` with real processes.

mod folders;
mod quotes;
mod rebuild;

pub(crate) use folders::one_of_three_machines_takes_no_folder_back;
pub(crate) use quotes::no_plan_and_no_version_keeps_a_stored_value;

use crate::backup::expect;
use crate::failover::{IN_STREAM, stop};
use crate::serve_all::{WITHOUT_DELAY, lines, path, ship};
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, Node, SHOP, World, cloudlysis, shop_with, write_secret};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::process::Signal;
use cloudlysis_testkit::shop::{Command, Shop};
use cloudlysis_testkit::workload::{Order, Workload};
use cloudlysis_testkit::{eventually, note, seeded_rng};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Instant;
use tempfile::TempDir;
use tokio::sync::watch;

const ADDED: &str = "a version of the application is deployed";
const SWITCHING: &str = "switching to a deployed version";

fn text(folder: &TempDir) -> &str {
    folder.path().to_str().expect("a path that is text")
}

fn write(folder: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, text).expect("written");
    }
}

/// The shop with another definition of its saga, and with a saga that only this edition has.
pub(crate) fn edition(number: usize) -> TempDir {
    let folder =
        shop_with("sagas/checkout.yaml", "charge: null", &format!("charge: null\n      edition: {number}"));
    let saga = format!(
        "saga: since_{number}\ncorrelate: {{ order.order_placed: event.aggregate_id }}\nstarts_on: [order.order_placed]\n\
         on_event: {{ order.order_placed: {{ complete: true }} }}\n"
    );
    write(folder.path(), &[("sagas/since.yaml", &saga)]);
    folder
}

/// Starts `serve all` without a folder.
pub(crate) async fn without_folder(world: &World, app: &str, data: &str, flags: &[&str]) -> Node {
    let own = ["serve", "all", "--app", app, "--data", &path(world, data), "--listen", "127.0.0.1:0"];
    let words = [&own[..], &STREAM_SIZES, &WITHOUT_DELAY, flags].concat();

    let mut node =
        Node::start("all", &Vec::from_iter(words.into_iter().map(str::to_owned)), world.dir()).await;
    node.keep_address();
    node.ready().await;
    node
}

pub(crate) async fn says(world: &World, node: &Node, words: &[&str], code: i32, expected: &str) -> String {
    let (ended, out) = node.run(world, words[0], &words[1..]).await;
    assert!(ended == Some(code) && out.contains(expected), "{words:?} ends with {ended:?}: {out}");
    out
}

/// Deploys a folder, and accepts all errors of its plan. Returns all that `plan` and `deploy` have printed.
pub(crate) async fn deploy_accepting(world: &World, node: &Node, folder: &str) -> String {
    let (_, planned) = node.run(world, "plan", &[folder, "--json"]).await;
    let plan: Value = planned.lines().find_map(|line| line.parse().ok()).expect(&planned);

    let errors =
        plan["findings"].as_array().into_iter().flatten().filter(|found| found["severity"] == "error");
    let accepted = errors.flat_map(|error| ["--accept", error["id"].as_str().expect("an id")]);
    let words = Vec::from_iter(["deploy", folder].into_iter().chain(accepted));
    planned + &says(world, node, &words, 0, "is active").await
}

async fn shows(world: &World, node: &Node, words: &[&str], expected: &str) {
    eventually(expected, async || {
        let (_, out) = node.run_for_acme(world, words[0], &words[1..]).await;
        out.contains(expected).then_some(()).ok_or(out)
    })
    .await;
}

pub(crate) async fn runs_version(node: &Node, version: usize) {
    eventually(&format!("the process runs version {version}"), async || {
        let (_, info) = node.shop().get("/info").await?;
        (info["application_version"] == version).then_some(()).ok_or_else(|| node.log())
    })
    .await;
}

pub(crate) fn files_in(folder: &Path) -> Value {
    let files = cloudlysis_process::application::read_manifests(folder).expect("manifests");
    json!({ "files": Value::from_iter(files.into_iter().map(|file| (file.path, file.text))) })
}

/// Deploys files or an earlier version. Unlike the command line, it asks no other node, and waits for none.
pub(crate) async fn deploy_unchecked(aggregate: &Node, source: Value) {
    let post = async |path, body: Value| aggregate.shop().post_with(path, &[], &body).await.body;
    let app = post("/admin/plan/candidate", source).await["app"].take();
    let deployed =
        post("/admin/deploy", json!({ "app": app, "work": { "definitions": {}, "effects": {} } })).await;
    assert!(deployed["version"].is_u64(), "{deployed}");
}

async fn gateway_for(world: &World, fleet: &Fleet, runner: &Node) -> Node {
    let [aggregate, projection, runner] = [&fleet.aggregate, &fleet.projection, runner].map(Node::url);
    let upstreams = ["--aggregate", &aggregate, "--projection", &projection, "--runner", &runner];
    let mut gateway = world.serve_gateway(&upstreams).await;
    gateway.ready().await;
    gateway
}

fn count(nodes: &[Node], line: &str) -> usize {
    nodes.iter().map(|node| node.log().matches(line).count()).sum()
}

/// Deploys through the first process, and kills `victim` in one of five phases.
async fn deploy_with_kill(world: &World, nodes: &mut [Node], folder: &str, (victim, phase): (usize, usize)) {
    let before = [ADDED, SWITCHING].map(|line| count(nodes, line));
    if phase == 0 {
        nodes[victim].kill();
    }

    let words = ["deploy", folder, "--node", &nodes[0].url()].map(str::to_owned);
    let mut deploy = cloudlysis("deploy", &words, world.dir());
    let has_reached = || match phase {
        0 | 1 => true,
        2 => count(nodes, ADDED) > before[0],
        3 => count(nodes, SWITCHING) > before[1] + 1,
        _ => deploy.out().contains("is active"),
    };
    eventually("the phase begins", async || has_reached().then_some(()).ok_or_else(|| deploy.log())).await;
    if phase > 0 {
        nodes[victim].kill();
    }
    nodes[victim].restart().await;
    nodes[victim].ready().await;

    // Only the first request is not repeated, so that a wrong address is reported at once.
    if deploy.exit().await.code() != Some(0) {
        assert!(victim == 0 && phase < 2, "{}", deploy.out() + &deploy.log());
        says(world, &nodes[0], &["deploy", folder], 0, "is active").await;
    }
}

/// Its runner does not count, because that may still take over after the last kill.
async fn until_not_ready(shop: &Shop) -> String {
    loop {
        let (_, ready) = shop.get("/ready").await.expect("a response");
        let mut reasons = ready["reasons"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if let Some(reason) = reasons.find(|reason| !reason.starts_with("runner: ")) {
            return reason.to_owned();
        }
    }
}

/// Each order is placed when the one before it is paid or cancelled, so that orders meet all phases of a deployment.
async fn place_one_by_one(orders: &[Order], shop: &Shop) {
    for order in orders {
        Workload::place_some(std::slice::from_ref(order), shop, 1, &watch::Sender::new(0)).await;
        eventually("the order moves on", async || {
            let row = shop.row(order.tenant, "order_summary", &order.id).await?;
            row.filter(|row| row["status"] != "placed").ok_or_else(|| format!("{order:?}"))
        })
        .await;
    }
}

pub(crate) async fn three_processes_take_ten_deployments_with_kills(world: World) {
    let broker = ["--broker", &world.broker_url()];
    let start = |data| without_folder(&world, "shop", data, &broker);
    let mut nodes: [Node; 3] = tokio::join!(start("a"), start("b"), start("c")).into();

    let too_early =
        nodes[0].shop().post_with("/v1/commands/stock/tea", &[], &json!({ "command": "add" })).await;
    assert_eq!((too_early.status, &too_early.body["retryable"]), (503, &json!(true)), "{too_early:?}");

    let variables = world.services.arguments();
    let first = Vec::from_iter(["deploy", SHOP].into_iter().chain(variables.iter().map(String::as_str)));
    says(&world, &nodes[0], &first, 0, "version 1 is active").await;

    let workload = Workload::random(220, &mut seeded_rng());
    let shops = nodes.each_ref().map(Node::shop);
    workload.add_stock_for_all(&shops[0]).await;
    for (nth, orders) in workload.orders.chunks(20).enumerate() {
        let folder = edition(nth);
        let deploy = async {
            if nth < 10 {
                return deploy_with_kill(&world, &mut nodes, text(&folder), (nth % 3, nth % 5)).await;
            }
            let began = Instant::now();
            let words = ["deploy", text(&folder)];
            tokio::select! {
                _ = says(&world, &nodes[0], &words, 0, "version 12 is active") => {}
                reason = until_not_ready(&shops[1]) => panic!("a deployment makes a process unready: {reason}"),
            }
            note(&format!("a deployment without a kill took {:?}", began.elapsed()));
        };
        tokio::join!(place_one_by_one(orders, &shops[nth % 2]), deploy);
    }

    for node in &nodes {
        runs_version(node, 12).await;
    }
    let read = eventually("a process owns the runner", async || {
        let mut read = Vec::new();
        for shop in &shops {
            let is_owner = shop.metric("cloudlysis_effects_open").await.is_ok();
            read.push((if is_owner { "runner" } else { "projection" }, shop));
        }
        let owners = read.iter().filter(|(role, _)| *role == "runner").count();
        if owners == 1 { Ok(read) } else { Err(format!("{owners} owners")) }
    })
    .await;

    // A call that a kill interrupts is parked if its next attempt is refused. Reading the final state settles it.
    let state = FinalState::read(world.services.client(), &world.broker().await, &shops[0], &read).await;
    state.assert_consistent(&workload);
    lines(&world, &nodes[0], &["saga", "ls", "--open"], 0).await;

    says(&world, &nodes[1], &["rollback", "1"], 0, "version 13 is active").await;
    says(&world, &nodes[0], &["rollback"], 4, "is a rollback to version 1 already").await;
    ship(&nodes[2], "acme", "last").await;
    assert_eq!(lines(&world, &nodes[2], &["versions"], 13).await[0]["rollback_to"], 1);
}

pub(crate) async fn separate_nodes_follow_versions_and_a_late_one_catches_up(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let mut runner = fleet.runner(&world, &[]).await;
    let gateway = gateway_for(&world, &fleet, &runner).await;
    ship(&gateway, "acme", "o-1").await;

    fleet.projection.kill();
    let next = edition(1);
    says(&world, &gateway, &["deploy", text(&next)], 0, "does not respond, and was not checked").await;
    says(&world, &gateway, &["deploy", text(&next)], 0, "nothing has changed").await;
    says(&world, &runner, &["node", "reload"], 4, "use `cloudlysis deploy`").await;

    // Their folders are older than the version.
    fleet.projection.restart().await;
    runner.kill();
    runner.restart().await;
    ship(&fleet.gateway, "acme", "o-2").await;
    assert_eq!(lines(&world, &gateway, &["saga", "ls", "--saga", "since_1"], 1).await[0]["version"], 1);
    for node in [&fleet.aggregate, &fleet.projection, &fleet.gateway, &runner] {
        runs_version(node, 1).await;
    }

    says(&world, &gateway, &["rollback", "--expect", "7"], 4, "somebody else has deployed").await;
    says(&world, &gateway, &["rollback"], 0, "with the files of version 0").await;
    ship(&gateway, "acme", "o-3").await;
    lines(&world, &gateway, &["saga", "ls", "--saga", "since_1"], 1).await;

    let renamed = shop_with("app.yaml", "app: shop", "app: store\nrenamed_from: shop");
    let own =
        ["--data", &path(&world, "renamed"), "--listen", "127.0.0.1:0", "--broker", &world.broker_url()];
    expect(&world, &[&["serve", "aggregate", text(&renamed)][..], &own].concat(), 4, "cannot be renamed")
        .await;
}

pub(crate) async fn a_runner_that_cannot_switch_misses_no_event_of_the_next_version(world: World) {
    let fleet = Fleet::start(&world).await;
    let next = edition(1);
    let header = "headers: { authorization: '${secret:card}',";
    let effect = std::fs::read_to_string(next.path().join("effects/charge_card.yaml")).expect("a file");
    write(next.path(), &[("effects/charge_card.yaml", &effect.replace("headers: {", header))]);

    let secrets = path(&world, "secrets");
    let mut runner = fleet.runner(&world, &["--secrets-dir", &secrets]).await;
    let gateway = gateway_for(&world, &fleet, &runner).await;
    says(&world, &gateway, &["deploy", text(&next)], 4, "cannot run these files").await;

    deploy_unchecked(&fleet.aggregate, files_in(next.path())).await;
    runs_version(&fleet.aggregate, 1).await;
    let shop = gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 5)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "placed").await;
    let has_refused = || runner.log().contains("version 1 of the application cannot be used");
    eventually("the runner refuses the version", async || {
        has_refused().then_some(()).ok_or_else(|| runner.log())
    })
    .await;

    // Its next start waits for the secret, and says so.
    runner.keep_address();
    runner.kill();
    let starting = runner.shop();
    let add_secret = async {
        eventually("`/ready` names the secret", async || {
            let (_, ready) = starting.get("/ready").await?;
            ready["reasons"].to_string().contains("`card`").then_some(()).ok_or_else(|| ready.to_string())
        })
        .await;
        write_secret(Path::new(&secrets), "card", "key");
    };
    tokio::join!(runner.restart(), add_secret);
    runner.ready().await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    lines(&world, &gateway, &["saga", "ls", "--saga", "since_1"], 1).await;
}

pub(crate) async fn a_takeover_keeps_the_manifests_that_have_replaced_its_folder(world: World) {
    let fleet = Fleet::start(&world).await;
    let gateway = fleet.gateway.url();
    let flags = [&["--gateway", &gateway][..], &STREAM_SIZES, &IN_STREAM].concat();
    let folder = world.application_with(&[]);
    let mut owner = world.serve_of(folder.to_str().expect("text"), "runner", "a", &flags).await;
    ship(&fleet.gateway, "acme", "o-1").await;
    let mut standby = world.serve("runner", "b", &flags).await;
    standby.ready().await;

    std::fs::copy(edition(1).path().join("sagas/since.yaml"), folder.join("sagas/since.yaml"))
        .expect("copied");
    // On a slow machine, the standby could take over during the reload.
    standby.signal(Signal::STOP);
    says(&world, &owner, &["node", "reload"], 0, "since_1 added").await;
    standby.signal(Signal::CONT);

    ship(&fleet.gateway, "acme", "o-2").await;
    owner.kill();
    ship(&fleet.gateway, "acme", "o-3").await;
    lines(&world, &standby, &["saga", "ls", "--saga", "since_1"], 2).await;

    says(&world, &standby, &["node", "reload"], 0, "since_1 removed").await;
}

const JOB: &str = "
aggregate: job
initial_state: {}
commands:
  fund: { events: [{ type: funded, payload: { owner: = command.payload.owner } }] }
  release: { events: [{ type: released, payload: { net: 900 } }] }
events: { funded: { set: { owner: = event.payload.owner } }, released: {} }
";
const UPCAST: &str =
    "released: { upcast: [{ when: has(event.payload.net), payload: { payout: = event.payload.net } }] }";
const HOLD: &str = "
saga: hold
correlate: { job.funded: event.aggregate_id, job.released: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded: { state: {} }
  job.released: { complete: true, result: { paid: '= event.payload.?net.orValue(0)' } }
";
const ROLE: &str = "role: operator\ncommands: { job.fund: {}, job.release: {} }\nadmin: [read, inspect, repair, manage, erase]\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_deployer_is_led_to_a_safe_change_and_a_backup_has_the_versions() {
    let world = World::without_broker();
    let (folder, setup) = (&path(&world, "app"), &path(&world, "setup"));
    let files = [
        ("app.yaml", "app: escrow\n"),
        ("aggregates/job.yaml", JOB),
        ("sagas/hold.yaml", HOLD),
        ("access/operator.yaml", ROLE),
    ];
    write(Path::new(folder), &files);
    expect(&world, &["setup", folder, "--to", setup], 0, "cloudlysis deploy").await;

    let config = format!("{setup}/node/cloudlysis.toml");
    let flags = [
        "--config",
        &config,
        "--set",
        "built_in.listen=127.0.0.1:0",
        "--backup-to",
        &path(&world, "backups"),
    ];
    let flags = [&flags[..], &["--set", "backup.every_ms=1000", "--set", "backup.keep=100"]].concat();
    let mut node = without_folder(&world, "escrow", "data", &flags).await;
    let [deployer, operator] = ["deployer", "operator"].map(|role| format!("{setup}/keys/{role}.key"));
    let with_key = async |node: &Node, key: &str, words: &[&str], code, expected: &str| {
        says(&world, node, &[words, &["--token-file", key, "--tenant", "acme"]].concat(), code, expected)
            .await
    };
    let fund = |id| ["command", "job", id, "fund", "--payload", r#"{"owner":"anna"}"#];

    with_key(&node, &deployer, &["deploy", folder], 0, "version 1 is active").await;
    with_key(&node, &operator, &["deploy", folder], 5, "").await;
    with_key(&node, &operator, &["rollback"], 5, "").await;
    with_key(&node, &operator, &fund("j-1"), 0, "").await;
    let open = ["saga", "ls", "--open", "--token-file", &operator];
    lines(&world, &node, &[&open[..], &["--version", "1"]].concat(), 1).await;

    write(Path::new(folder), &[("sagas/hold.yaml", "saga: [")]);
    with_key(&node, &deployer, &["plan", folder], 2, "sagas/hold.yaml").await;

    let (job, hold) = (JOB.replace("net", "payout"), HOLD.replace("net", "payout"));
    write(Path::new(folder), &[("aggregates/job.yaml", &job), ("sagas/hold.yaml", &hold)]);
    with_key(&node, &deployer, &["deploy", folder], 4, "auto_migrate").await;
    let plan = with_key(&node, &deployer, &["plan", folder, "--json"], 4, "").await;
    let plan: Value = serde_json::from_str(plan.lines().next().expect("a line")).expect("JSON");
    let is_of_instances =
        |finding: &&Value| finding["severity"] == "error" && finding["section"] == "instances";
    let error = plan["findings"].as_array().and_then(|all| all.iter().find(is_of_instances));
    let place = error.map(|error| json!([error["file"], error["line"], error["count"]]));
    assert_eq!(place, Some(json!(["sagas/hold.yaml", 7, 1])), "{plan}");

    let job = job.replace("released: {}", UPCAST);
    let (job, hold) = (job + "unique: { owner: state.?owner }\n", hold + "auto_migrate: true\n");
    write(Path::new(folder), &[("aggregates/job.yaml", &job), ("sagas/hold.yaml", &hold)]);
    with_key(&node, &deployer, &["deploy", folder], 0, "version 2 is active").await;
    lines(&world, &node, &[&open[..], &["--version", "2"]].concat(), 1).await;
    with_key(&node, &operator, &fund("j-2"), 4, "owner_taken").await;

    crate::serve_all::wait_for_backups(&node, 2).await;
    stop(&mut node).await;
    let backups =
        std::fs::read_dir(world.data("backups")).expect("a folder").flatten().map(|entry| entry.path());
    let newest = backups.filter(|backup| backup.join("backup.json").exists()).max().expect("a backup");
    let restore = [
        "restore",
        "--from",
        newest.to_str().expect("text"),
        "--data",
        &path(&world, "second"),
        "--built-in",
    ];
    expect(&world, &restore, 0, "restored").await;

    let node = without_folder(&world, "escrow", "second", &flags[..4]).await;
    with_key(&node, &operator, &["command", "job", "j-1", "release"], 0, "").await;
    lines(&world, &node, &open, 0).await;
    with_key(&node, &operator, &["saga", "show", "hold", "j-1"], 0, "900").await;
    let versions = lines(&world, &node, &["versions", "--token-file", &operator], 2).await;
    assert_eq!(versions[0]["author"], "key:deployer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_waits_through_a_deployment_gives_no_default() {
    let world = World::on_our_server().await;
    let node = without_folder(&world, "escrow", "data", &["--broker", &world.broker_url()]).await;
    let folder = path(&world, "app");
    let run = async |words: &[&str], expected| {
        says(&world, &node, &[words, &["--tenant", "acme"]].concat(), 0, expected).await
    };
    let shows = async |words: &[&str], expected: &str| shows(&world, &node, words, expected).await;

    let parent = "
saga: parent
correlate: { job.funded: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded: { work: [{ name: wait, saga: { name: child, id: = event.aggregate_id } }] }
  wait.succeeded: { complete: true, result: '= event.payload.?net.orValue(0)' }
  wait.failed: { complete: true }
";
    let child = "
saga: child
correlate: { job.released: event.aggregate_id }
starts_on: [parent.started]
on_event: { parent.started: { state: {} }, job.released: { complete: true, result: { net: 900 } } }
";
    let sagas = [("sagas/hold.yaml", HOLD), ("sagas/parent.yaml", parent), ("sagas/child.yaml", child)];
    write(
        Path::new(&folder),
        &[&sagas[..], &[("app.yaml", "app: escrow\n"), ("aggregates/job.yaml", JOB)]].concat(),
    );
    run(&["deploy", &folder], "is active").await;

    run(&["command", "job", "j-1", "fund", "--payload", r#"{"owner":"anna"}"#], "").await;
    shows(&["saga", "show", "child", "j-1"], "running").await;
    for saga in ["hold", "parent"] {
        run(&["saga", "pause", saga, "j-1", "--reason", "test"], "").await;
    }
    run(&["command", "job", "j-1", "release"], "").await;
    shows(&["saga", "show", "child", "j-1"], "completed").await;

    write(
        Path::new(&folder),
        &[("aggregates/job.yaml", &JOB.replace("net", "payout").replace("released: {}", UPCAST))],
    );
    for (file, text) in sagas {
        write(Path::new(&folder), &[(file, &(text.replace("net", "payout") + "auto_migrate: true\n"))]);
    }
    run(&["deploy", &folder], "is active").await;

    for saga in ["hold", "parent"] {
        run(&["saga", "resume", saga, "j-1"], "").await;
    }
    shows(&["saga", "show", "hold", "j-1", "--json"], r#""paid": 900"#).await;
    // The parent has changed together with its child, so it keeps its version.
    shows(&["saga", "show", "parent", "j-1", "--json"], r#""result": 900"#).await;

    run(&["command", "job", "j-2", "fund", "--payload", r#"{"owner":"ben"}"#], "").await;
    shows(&["saga", "show", "hold", "j-2"], "running").await;
    run(&["saga", "pause", "hold", "j-2", "--reason", "test"], "").await;
    let work = node.shop().post_with("/v1/admin/runner/plan", &[], &files_in(Path::new(&folder))).await;
    assert_eq!(work.body["holding"], json!({ "hold": 1 }), "{work:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_prints_the_errors_of_a_saved_change() {
    let world = World::without_broker();
    let folder = world.data("app");
    write(&folder, &[("app.yaml", "app: escrow\n"), ("aggregates/job.yaml", JOB)]);
    let node = world.dev_of(&folder, "data").await;
    node.shop().accepted(&Command::new("acme", "job", "j-1", "fund").with(json!({ "owner": "anna" }))).await;

    write(&folder, &[("aggregates/job.yaml", &JOB.replace("owner", "client"))]);
    let is_printed = || node.out().contains("give `funded` an `upcast`");
    eventually("the plan is printed", async || is_printed().then_some(()).ok_or_else(|| node.out())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_cannot_run_the_active_version_serves_no_caller() {
    let world = World::on_our_server().await;
    let (folder, secrets) = (world.data("app"), path(&world, "secrets"));
    let view =
        "projection: jobs\non: { job.funded: { view_id: event.aggregate_id, project: { view: { a: 1 } } } }";
    write(
        &folder,
        &[
            ("app.yaml", "app: escrow\negress: ['127.0.0.1:1']\n"),
            ("aggregates/job.yaml", JOB),
            ("projections/jobs.yaml", view),
        ],
    );
    write_secret(Path::new(&secrets), "bank", "key");

    let broker = ["--broker", &world.broker_url()];
    let with_secret = [&broker[..], &["--secrets-dir", &secrets]].concat();
    let first = without_folder(&world, "escrow", "a", &with_secret).await;
    let deploy = ["deploy", folder.to_str().expect("text")];
    says(&world, &first, &deploy, 0, "version 1 is active").await;
    let second = without_folder(&world, "escrow", "b", &broker).await;
    says(&world, &second, &["query", "jobs"], 0, "").await;

    second.signal(Signal::STOP);
    let effect = "effect: wire\nhttp: { method: POST, url: 'http://127.0.0.1:1/', headers: { authorization: '${secret:bank}' } }";
    write(&folder, &[("effects/wire.yaml", effect)]);
    says(&world, &first, &deploy, 0, "version 2 is active").await;
    second.signal(Signal::CONT);

    eventually("it refuses queries", async || {
        let (status, body) = second.shop().get("/v1/query/jobs").await?;
        (status == 503 && body.to_string().contains("cannot run the active version"))
            .then_some(())
            .ok_or(body.to_string())
    })
    .await;
}
