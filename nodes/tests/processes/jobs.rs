//! Workers at the gateway: leases, cancellation, access rules, and runners that are killed.

use crate::failover::IN_STREAM;
use crate::world::fleet::{Fleet, STREAM_SIZES};
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Response, Shop};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) const PAPER: &str = "
saga: paper
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: render, effect: { name: render, payload: { order: = event.aggregate_id } } }] }
  render.succeeded: { set: { pages: = event.payload.pages }, complete: true }
  render.failed: { set: { failure: = event.payload }, compensate: true }
  signal.stop: { compensate: true }
";

/// No lease ends by itself during a test.
pub(crate) const RENDER: &str = "
effect: render
worker: { heartbeat: 1h }
schemas: { response: { type: object, required: [pages], properties: { pages: { type: integer } } } }
";

fn application(world: &World, effect: &str) -> String {
    let folder = world.application_with(&[("sagas/paper.yaml", PAPER), ("effects/render.yaml", effect)]);
    folder.to_str().expect("text").to_owned()
}

/// Repeats a request while the gateway asks for that, as a worker does.
async fn ask(gateway: &Shop, step: &str, tenant: &str, body: &Value) -> Response {
    eventually("the gateway decides", async || {
        let response = gateway.post_as(tenant, &format!("/v1/jobs/render/{step}"), body.to_string()).await?;
        if response.status < 500 && response.status != 204 {
            Ok(response)
        } else {
            Err(format!("{response:?}"))
        }
    })
    .await
}

pub(crate) async fn take(gateway: &Shop, tenant: &str) -> Value {
    let response = ask(gateway, "take", tenant, &json!({ "worker": "w-1", "wait_ms": 5_000 })).await;
    assert_eq!(response.status, 200, "{response:?}");
    response.body
}

async fn report(gateway: &Shop, step: &str, job: &Value, mut body: Value) -> Response {
    body["id"] = job["id"].clone();
    body["lease"] = job["lease"].clone();
    ask(gateway, step, job["tenant_id"].as_str().expect("a tenant"), &body).await
}

pub(crate) async fn complete(gateway: &Shop, job: &Value) -> Response {
    report(gateway, "complete", job, json!({ "result": { "pages": 2 } })).await
}

/// Returns the state of the instance.
async fn instance_becomes(node: &Shop, tenant: &str, order: &str, status: &str) -> Value {
    eventually("the instance has the status", async || {
        let instance = node.get_as(tenant, &format!("/admin/runner/sagas/paper/{order}")).await?.body;
        if instance["status"] == status { Ok(instance["state"].clone()) } else { Err(instance.to_string()) }
    })
    .await
}

pub(crate) async fn each_job_goes_to_one_of_the_waiting_workers(world: World) {
    let node = world.dev_of(application(&world, RENDER).as_ref(), "data").await;
    let shop = node.shop();

    let orders = BTreeSet::from_iter((0..20).map(|nth| format!("o-{nth}")));
    let workers = join_all(orders.iter().map(|_| take(&shop, "")));
    let commands = Vec::from_iter(orders.iter().map(|order| Command::place("acme", order)));
    let (jobs, _) = tokio::join!(workers, join_all(commands.iter().map(|command| shop.accepted(command))));
    let order_of = |job: &Value| job["payload"]["order"].as_str().expect("an order").to_owned();
    assert_eq!(BTreeSet::from_iter(jobs.iter().map(order_of)), orders);

    let idle =
        shop.post_as("acme", "/v1/jobs/render/take", r#"{"wait_ms": 1}"#.into()).await.expect("a response");
    assert_eq!(idle.status, 204);
    let (_, why) = node.run_for_acme(&world, "saga", &["why", "paper", &order_of(&jobs[0])]).await;
    assert!(why.contains("worker `w-1` has it"), "{why}");

    let invalid = report(&shop, "complete", &jobs[0], json!({ "result": { "pages": "two" } })).await;
    assert_eq!((invalid.status, invalid.problem()), (422, "invalid_result"));
    assert_eq!(complete(&shop, &jobs[0]).await.body, json!({ "duplicate": false }));
    assert_eq!(complete(&shop, &jobs[0]).await.body, json!({ "duplicate": true }));
    assert_eq!(instance_becomes(&shop, "acme", &order_of(&jobs[0]), "completed").await["pages"], 2);

    report(&shop, "fail", &jobs[1], json!({ "error": "no font", "details": [1], "retry": false })).await;
    let state = instance_becomes(&shop, "acme", &order_of(&jobs[1]), "compensated").await;
    assert_eq!(state["failure"], json!({ "error": "no font", "details": [1] }));

    for (path, body, code) in [
        ("charge_card/take", "{}", "unknown_effect"),
        ("render/take", r#"{"wait_ms": 60001}"#, "invalid_wait_ms"),
        ("render/take", r#"{"worker": "a\nb"}"#, "invalid_worker"),
        ("render/complete", r#"{"id": "j", "lease": "l", "reslt": 1}"#, "invalid_body"),
        ("render/complete", r#"{"id": "j", "lease": "l"}"#, "lease_lost"),
    ] {
        let response =
            shop.post_as("acme", &format!("/v1/jobs/{path}"), body.into()).await.expect("a response");
        assert_eq!(response.problem(), code, "{path} {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_and_head_starts_survive_a_kill_and_a_large_result_frees_its_slot() {
    let world = World::without_broker();
    let effect = "
effect: render
worker:
  heartbeat: 1h
  at_once: 1
  head_start: \"= command.payload.order == 'urgent' ? duration('1h') : duration('0s')\"
limits: { per_minute: 600 }
";
    let mut node = world.dev_of(application(&world, effect).as_ref(), "data").await;
    node.keep_address();
    let shop = node.shop();

    shop.accepted(&Command::place("acme", "o-1")).await;
    let first = take(&shop, "acme").await;
    for order in ["o-2", "o-3", "urgent"] {
        shop.accepted(&Command::place("acme", order)).await;
    }
    eventually("the jobs wait for a slot", async || {
        let waiting = shop.metric("cloudlysis_jobs_waiting_for_slot").await?;
        if waiting >= 3.0 { Ok(()) } else { Err(waiting.to_string()) }
    })
    .await;

    let (_, why) = node.run_for_acme(&world, "saga", &["why", "paper", "o-2"]).await;
    assert!(why.contains("waits for a slot") && why.contains(first["id"].as_str().expect("an id")), "{why}");

    node.kill();
    node.restart().await;
    node.ready().await;

    // The body is too large to be read, and the gateway finds the job in its beginning.
    let large = report(&shop, "complete", &first, json!({ "result": "x".repeat(280_000) })).await;
    assert_eq!((large.status, large.problem()), (413, "payload_too_large"));
    let state = instance_becomes(&shop, "acme", "o-1", "compensated").await;
    assert_eq!(state["failure"]["error"], "result_too_large");

    for order in ["urgent", "o-2", "o-3"] {
        let job = take(&shop, "acme").await;
        assert_eq!(job["payload"]["order"], order);
        complete(&shop, &job).await;
    }
}

pub(crate) async fn the_job_of_a_silent_worker_goes_to_another_one(world: World) {
    let effect = "effect: render\nworker: { heartbeat: 1s }";
    let node = world.dev_of(application(&world, effect).as_ref(), "data").await;
    let shop = node.shop();
    shop.accepted(&Command::place("acme", "o-1")).await;

    eventually("the job is counted", async || {
        let queued = shop.metric("cloudlysis_jobs_queued").await?;
        if queued >= 1.0 { Ok(()) } else { Err(queued.to_string()) }
    })
    .await;

    let first = take(&shop, "acme").await;
    let second = take(&shop, "acme").await;
    assert_eq!((&second["attempt"], &second["idempotency_key"]), (&json!(2), &first["idempotency_key"]));

    let late = complete(&shop, &first).await;
    assert_eq!((late.status, late.problem()), (409, "lease_lost"));
}

pub(crate) async fn a_worker_that_has_gone_gets_no_job(world: World) {
    let node = world.dev_of(application(&world, RENDER).as_ref(), "data").await;

    // The gateway cannot tell a closed side from a closed connection, and the test can still see the response.
    let mut gone = TcpStream::connect(node.url().trim_start_matches("http://")).await.expect("connected");
    let request = "POST /v1/jobs/render/take HTTP/1.1\r\nhost: localhost\r\nx-tenant-id: acme\r\ncontent-length: 18\r\n\r\n";
    gone.write_all(format!(r#"{request}{{"wait_ms": 60000}}"#).as_bytes()).await.expect("written");
    gone.shutdown().await.expect("closed");

    let mut response = String::new();
    let ended = tokio::time::timeout(Duration::from_secs(50), gone.read_to_string(&mut response)).await;
    assert!(ended.is_ok() && response.starts_with("HTTP/1.1 204"), "{response}");

    node.shop().accepted(&Command::place("acme", "o-1")).await;
    assert_eq!(take(&node.shop(), "acme").await["attempt"], 1);
}

async fn gateway_for(world: &World, app: &str, fleet: &Fleet, runners: &[&Node]) -> Node {
    let runners = Vec::from_iter(runners.iter().map(|runner| runner.url())).join(",");
    let (aggregate, projection) = (fleet.aggregate.url(), fleet.projection.url());
    let upstreams = ["--aggregate", &aggregate, "--projection", &projection, "--runner", &runners];
    world.serve_gateway_of(app, &upstreams).await
}

async fn start_runner(world: &World, app: &str, fleet: &Fleet, data: &str, flags: &[&str]) -> Node {
    let gateway = fleet.gateway.url();
    let flags = [&["--gateway", &gateway][..], &STREAM_SIZES, flags].concat();
    let mut runner = world.serve_of(app, "runner", data, &flags).await;
    runner.keep_address();
    runner.ready().await;
    runner
}

pub(crate) async fn a_cancellation_reaches_the_jobs_of_a_separate_runner(world: World) {
    let app = application(&world, RENDER);
    let fleet = Fleet::start(&world).await;
    let sagas = start_runner(&world, &app, &fleet, "sagas", &["--mode", "saga"]).await;
    let mut effects = start_runner(&world, &app, &fleet, "effects", &["--mode", "effect"]).await;
    let gateway = gateway_for(&world, &app, &fleet, &[&sagas, &effects]).await;
    let shop = gateway.shop();

    shop.accepted(&Command::place("acme", "leased")).await;
    let job = take(&shop, "").await;
    shop.accepted(&Command::place("acme", "queued")).await;
    instance_becomes(&sagas.shop(), "acme", "queued", "running").await;

    effects.kill();
    for order in ["leased", "queued"] {
        let path = format!("/v1/signal/paper/{order}/stop");
        assert_eq!(shop.post_as("acme", &path, String::new()).await.expect("a response").status, 202);
    }
    effects.restart().await;

    let state = instance_becomes(&sagas.shop(), "acme", "queued", "compensated").await;
    assert_eq!(state["failure"]["error"], "cancelled");
    assert_eq!(report(&shop, "heartbeat", &job, json!({})).await.body, json!({ "cancelled": true }));
    instance_becomes(&sagas.shop(), "acme", "leased", "compensating").await;

    report(&shop, "fail", &job, json!({ "error": "stopped" })).await;
    instance_becomes(&sagas.shop(), "acme", "leased", "compensated").await;
}

pub(crate) async fn leases_and_progress_survive_the_loss_of_a_runner_with_two_partitions(world: World) {
    let app = application(&world, RENDER);
    let fleet = Fleet::start(&world).await;
    let flags = [&IN_STREAM[..], &["--partitions", "2"]].concat();
    let mut first = start_runner(&world, &app, &fleet, "first", &flags).await;
    let second = start_runner(&world, &app, &fleet, "second", &flags).await;
    let gateway = gateway_for(&world, &app, &fleet, &[&first, &second]).await;
    let shop = gateway.shop();

    let tenants = ["acme", "wayne", "globex", "umbrella"];
    let mut jobs = Vec::new();
    for tenant in tenants {
        shop.accepted(&Command::place(tenant, "o-1")).await;
        let job = take(&shop, "").await;
        assert_eq!(report(&shop, "heartbeat", &job, json!({ "progress": tenant })).await.status, 200);
        jobs.push(job);
    }

    first.kill();
    for job in &jobs {
        assert_eq!(report(&shop, "fail", job, json!({ "error": "try again" })).await.status, 200);
    }
    for _ in tenants {
        let job = take(&shop, "").await;
        assert_eq!((&job["attempt"], &job["progress"]), (&json!(2), &job["tenant_id"]));
        assert_eq!(complete(&shop, &job).await.status, 200);
    }
    for tenant in tenants {
        instance_becomes(&second.shop(), tenant, "o-1", "completed").await;
    }
}
