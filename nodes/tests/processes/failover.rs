//! Runners with their journal in a stream: standbys take over, a data directory is only a cache, and there is a way back.

use crate::backup::run;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, Node, SHOP, World, cloudlysis};
use cloudlysis_core::journal::message::Message;
use cloudlysis_core::journal::request::{Request, Response};
use cloudlysis_core::journal::stream::{JournalName, Part};
use cloudlysis_io_nats::journal::Journal;
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::process::Signal;
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, seeded_rng};
use serde_json::Value;
use tokio::sync::watch;

pub(crate) const IN_STREAM: [&str; 5] = ["--journal", "stream", "--journal-gib", "1", "--bootstrap"];
const NAME: JournalName = JournalName { partition: 0, part: Part::Whole };
const ORDERS_PER_STEP: usize = 16;
const CUSTOMERS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Failure {
    Kill,
    LostDisk,
    Freeze,
    Restart,
}

/// Starts a runner with the data directory `data`. It may not be ready yet.
pub(crate) async fn runner(world: &World, fleet: &Fleet, data: &str, flags: &[&str]) -> Node {
    let gateway = fleet.gateway.url();
    let flags = [&["--gateway", &gateway][..], &STREAM_SIZES, flags].concat();
    let mut runner = world.serve("runner", data, &flags).await;
    runner.keep_address();
    runner
}

async fn is_owner(runner: &Node) -> bool {
    let info = runner.shop().get("/info").await;
    info.is_ok_and(|(_, info)| info["nodes"]["runner"].is_object())
        && runner.shop().check_ready().await.is_ok()
}

/// Waits until one of these runners works as the owner, and returns its index.
async fn owner_among(runners: &[Node], candidates: impl Iterator<Item = usize> + Clone) -> usize {
    eventually("a runner is the owner", async || {
        for index in candidates.clone() {
            if is_owner(&runners[index]).await {
                return Ok(index);
            }
        }
        Err(runners.iter().map(Node::log).collect())
    })
    .await
}

async fn not_ready_because(runner: &Node, reason: &str) {
    eventually(reason, async || {
        let (_, body) = runner.shop().get("/ready").await?;
        if body["reasons"].to_string().contains(reason) { Ok(()) } else { Err(body.to_string()) }
    })
    .await;
}

pub(crate) async fn stop(runner: &mut Node) {
    runner.terminate();
    let status = runner.exit().await;
    assert!(status.success(), "{status}\n{}", runner.log());
}

pub(crate) async fn partition(world: &World, arguments: &[&str]) -> (i32, String) {
    run(world, &[&["partition"], arguments, &["--broker", &world.broker_url()]].concat()).await
}

/// Places the orders of one step. Half of them are placed before `interruption` begins.
async fn place_during(
    fleet: &Fleet,
    workload: &Workload,
    step: usize,
    interruption: impl Future<Output = ()>,
) {
    let orders = &workload.orders[step * ORDERS_PER_STEP..][..ORDERS_PER_STEP];
    let (placed, mut count) = watch::channel(0);
    let interrupt = async {
        count.wait_for(|count| *count >= ORDERS_PER_STEP / 2).await.expect("orders are placed");
        interruption.await;
    };

    let shop = fleet.gateway.shop();
    tokio::join!(Workload::place_some(orders, &shop, CUSTOMERS, &placed), interrupt);
}

/// Nothing is lost or done twice, and a lost disk adds no decisions.
async fn assert_consistent(world: &World, fleet: &Fleet, runner: &Node, workload: &Workload) {
    let (views, sagas) = (fleet.projection.shop(), runner.shop());
    let nodes = [("projection", &views), ("runner", &sagas)];
    let state =
        FinalState::read(world.services.client(), &world.broker().await, &fleet.gateway.shop(), &nodes).await;
    state.assert_consistent(workload);

    // Reading the state has settled all other effects that were parked. As after any kill, a call is parked if it was
    // interrupted and its next attempt is refused. Only such a call is settled as failed.
    let log = runner.log();
    let mut decisions = log.lines().filter(|line| line.contains("operator request"));
    assert!(decisions.all(|line| line.contains("settle as failed")), "{log}");
}

async fn fail(world: &World, runners: &mut [Node], failure: Failure) {
    let owner = owner_among(runners, 0..runners.len()).await;
    let others = (0..runners.len()).filter(move |index| *index != owner);

    match failure {
        Failure::Kill | Failure::LostDisk => runners[owner].kill(),
        Failure::Freeze => runners[owner].signal(Signal::STOP),
        Failure::Restart => stop(&mut runners[owner]).await,
    }
    owner_among(runners, others).await;

    if let Failure::LostDisk = failure {
        std::fs::remove_dir_all(world.data(&format!("runner-{owner}"))).expect("it had a directory");
    }
    match failure {
        Failure::Kill | Failure::LostDisk | Failure::Restart => runners[owner].restart().await,
        Failure::Freeze => runners[owner].signal(Signal::CONT),
    }
    runners[owner].ready().await;
}

pub(crate) async fn a_standby_takes_over_after_each_kind_of_failure(world: World) {
    const FAILURES: [Failure; 4] = [Failure::Kill, Failure::LostDisk, Failure::Freeze, Failure::Restart];

    let workload = Workload::random(ORDERS_PER_STEP * FAILURES.len(), &mut seeded_rng());
    let fleet = Fleet::start(&world).await;
    workload.add_stock_for_all(&fleet.gateway.shop()).await;

    let (first, second) = tokio::join!(
        runner(&world, &fleet, "runner-0", &IN_STREAM),
        runner(&world, &fleet, "runner-1", &IN_STREAM)
    );
    let mut runners = [first, second];
    for runner in &mut runners {
        runner.ready().await;
    }

    for (step, failure) in FAILURES.into_iter().enumerate() {
        place_during(&fleet, &workload, step, fail(&world, &mut runners, failure)).await;
    }
    operators_find_the_owner(&world, &fleet, &runners).await;

    // The standby is stopped too, so that the owner stays the same.
    stop(&mut runners[0]).await;
    owner_among(&runners, 1..2).await;
    assert_consistent(&world, &fleet, &runners[1], &workload).await;

    let (_, findings) = run(&world, &["doctor", "--node", &runners[1].url()]).await;
    assert!(findings.contains("no standby can take over"), "{findings}");

    let both = format!("{},{}", runners[0].url(), runners[1].url());
    let folder = world.data("backup").display().to_string();
    let (code, output) =
        run(&world, &["backup", "--to", &folder, "--node", &both, "--broker", &world.broker_url()]).await;
    assert!(code == 0 && output.contains("is left out"), "{output}");
}

async fn operators_find_the_owner(world: &World, fleet: &Fleet, runners: &[Node; 2]) {
    eventually("one runner is the owner, and one a standby", async || {
        let (_, output) = partition(world, &["ls", "--json"]).await;
        let first_line = output.lines().next().unwrap_or_default();
        let listed: Value = serde_json::from_str(first_line).map_err(|_| output.clone())?;
        let roles = [0, 1].map(|nth| listed["replicas"][nth]["role"].as_str());
        let is_settled = roles == [Some("owner"), Some("standby")] && listed["takeovers"].as_u64() >= Some(4);
        if is_settled { Ok(()) } else { Err(output) }
    })
    .await;

    let both = format!("{},{}", runners[0].url(), runners[1].url());
    let gateway = world.serve_gateway(&["--aggregate", &fleet.aggregate.url(), "--runner", &both]).await;
    eventually("the gateway finds the owner without a tenant", async || {
        let (code, output) = run(world, &["saga", "ls", "--node", &gateway.url()]).await;
        if code == 0 && output.contains("checkout") { Ok(()) } else { Err(output) }
    })
    .await;

    eventually("the standby refuses operators, and has no gauges of a machine", async || {
        let standby = runners[1 - owner_among(runners, 0..2).await].shop();
        let refusal = standby.respond("/admin/runner/sagas").await?;
        let metrics = standby.get("/metrics").await?.1.to_string();
        let is_quiet =
            metrics.contains("cloudlysis_journal_owner{") && !metrics.contains("cloudlysis_outbox_depth{");
        if refusal.status == 503 && refusal.problem() == "not_owner" && is_quiet {
            Ok(())
        } else {
            Err(metrics)
        }
    })
    .await;
}

pub(crate) async fn a_runner_moves_its_journal_to_a_stream_and_back(world: World) {
    let workload = Workload::random(ORDERS_PER_STEP * 3, &mut seeded_rng());
    let fleet = Fleet::start(&world).await;
    workload.add_stock_for_all(&fleet.gateway.shop()).await;
    let mut first = runner(&world, &fleet, "first", &[]).await;
    first.ready().await;

    // An empty runner must not begin the journal of a partition that has worked.
    let mut second = runner(&world, &fleet, "second", &IN_STREAM).await;
    not_ready_because(&second, "another data directory has the work").await;

    place_during(&fleet, &workload, 0, async {
        stop(&mut first).await;
        first = runner(&world, &fleet, "first", &IN_STREAM[..4]).await;
        second.ready().await;
    })
    .await;

    place_during(&fleet, &workload, 1, async {
        first.kill();
        second.kill();
        std::fs::remove_dir_all(world.data("first")).expect("it had a directory");
        first.restart().await;
        owner_among(std::slice::from_ref(&first), 0..1).await;
    })
    .await;

    // The second directory is behind the journal now.
    let data = world.data("second").display().to_string();
    let empty = world.data("empty").display().to_string();
    for data in [&data, &empty] {
        let arguments = world.with_addresses(&["serve", "runner", SHOP, "--adopt", "--data", data]);
        let mut local = cloudlysis("local", &arguments, world.dir());
        assert_eq!(local.exit().await.code(), Some(4), "{}", local.log());
        assert!(local.log().contains("start with --journal stream"), "{}", local.log());
    }
    let (code, output) = partition(&world, &["detach", "--data", &data]).await;
    assert!(code == 4 && output.contains("stop all its runners"), "{output}");

    place_during(&fleet, &workload, 2, async {
        stop(&mut first).await;
        let (code, output) = partition(&world, &["detach", "--data", &data]).await;
        assert_eq!(code, 0, "{output}");
        second = runner(&world, &fleet, "second", &[]).await;
        second.ready().await;
    })
    .await;
    assert_consistent(&world, &fleet, &second, &workload).await;
}

pub(crate) async fn a_takeover_uses_the_last_valid_manifests_of_its_folder(world: World) {
    let fleet = Fleet::start(&world).await;
    let mut owner = runner(&world, &fleet, "owner", &IN_STREAM).await;
    owner.ready().await;

    let folder = world.application_with(&[]);
    let gateway = fleet.gateway.url();
    let flags = [&["--gateway", &gateway][..], &STREAM_SIZES, &IN_STREAM].concat();
    let mut standby = world.serve_of(folder.to_str().expect("a string"), "runner", "standby", &flags).await;
    standby.ready().await;

    let doctor = async || run(&world, &["doctor", "--node", &owner.url(), "--node", &standby.url()]).await.1;
    let doctor_says = async |problem: &str| {
        let check = async || {
            Some(doctor().await).filter(|output| output.contains(problem)).ok_or_else(|| standby.log())
        };
        eventually(problem, check).await;
    };
    let output = doctor().await;
    assert!(!output.contains("manifests"), "{output}");

    let effect = "effect: added\nhttp: { method: POST, url: \"${var:services}/added\" }";
    std::fs::write(folder.join("effects/added.yaml"), effect).expect("written");
    doctor_says("they have different manifests").await;
    std::fs::write(folder.join("effects/added.yaml"), "effect: [").expect("written");
    doctor_says("a takeover uses the last valid ones").await;

    owner.kill();
    owner_among(std::slice::from_ref(&standby), 0..1).await;
    let (_, info) = standby.shop().get("/info").await.expect("a response");
    assert!(info["nodes"]["runner"]["effects"].to_string().contains("added"), "{info}");
}

pub(crate) async fn a_lost_journal_halts_its_runners_until_it_is_reseeded(world: World) {
    let fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    let flags = [&IN_STREAM[..], &["--set", "consumer.confirm_ms=10000"]].concat();
    let mut first = runner(&world, &fleet, "first", &flags).await;
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    let mut second = runner(&world, &fleet, "second", &flags).await;
    second.ready().await;

    Journal::new(world.broker().await, NAME).delete().await.expect("it is deleted");
    for runner in [&mut first, &mut second] {
        not_ready_because(runner, "halted: journal PARTITION_0 is gone").await;
        runner.kill();
    }

    let data = world.data("second").display().to_string();
    for (verb, expected) in [(&["detach"][..], 4), (&["reseed"], 2), (&["reseed", "--yes"], 0)] {
        let (code, output) = partition(&world, &[verb, &["--data", &data]].concat()).await;
        assert_eq!(code, expected, "{verb:?}: {output}");
    }

    first.restart().await;
    not_ready_because(&first, "loading").await;
    second.restart().await;
    first.ready().await;
    assert!(!first.log().contains("lacks message"), "a new journal is no damage: {}", first.log());
    second.kill();
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;

    let (code, output) = first.run_for_acme(&world, "saga", &["show", "checkout", "o-1"]).await;
    assert_eq!(code, Some(0), "{output}");
}

/// Whether a message of the journal contains this string.
async fn is_in_journal(journal: &Journal, text: &str) -> bool {
    let mut from = 1;
    loop {
        let read = async || match journal.send(Request::Read { from }).await {
            Response::Messages(messages) => Ok(messages),
            other @ (Response::Done
            | Response::Conflict
            | Response::Full
            | Response::NoStream
            | Response::Unknown) => Err(format!("{other:?}")),
        };
        let messages = eventually("the journal is read", read).await;
        let Some(last) = messages.last() else { return false };
        from = last.seq + 1;

        let mut pieces =
            messages.iter().map(|stored| Message::decode(&stored.bytes).expect("a message").0.piece);
        if pieces.any(|piece| String::from_utf8_lossy(&piece).contains(text)) {
            return true;
        }
    }
}

pub(crate) async fn an_erased_tenant_is_gone_from_the_journal(world: World) {
    let fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    let _runner = runner(&world, &fleet, "runner", &IN_STREAM).await;
    for (tenant, order) in [("zebra", "secret-1"), ("acme", "public-1")] {
        shop.accepted(&Command::add_stock(tenant, "tea", 10)).await;
        shop.accepted(&Command::place(tenant, order)).await;
        shop.order_becomes(tenant, order, "shipped").await;
    }
    let journal = Journal::new(world.broker().await, NAME);
    assert!(is_in_journal(&journal, "secret-1").await);

    let broker = world.broker_url();
    eventually("the erasure has finished", async || {
        let (code, output) =
            run(&world, &["tenant", "erase", "zebra", "--yes", "--reason", "gone", "--broker", &broker])
                .await;
        if code == 0 { Ok(()) } else { Err(output) }
    })
    .await;
    assert!(!is_in_journal(&journal, "secret-1").await, "INV-JRN-8");
    assert!(is_in_journal(&journal, "public-1").await);

    let (code, output) =
        run(&world, &["stream", "update", "PARTITION_0", "--max-gib", "2", "--broker", &broker]).await;
    assert!(code == 0 && output.contains("2.0 GiB"), "{output}");
}

pub(crate) async fn an_owner_without_a_gateway_gives_its_partition_up(world: World) {
    let mut fleet = Fleet::start(&world).await;
    let mut owner = runner(&world, &fleet, "owner", &IN_STREAM).await;
    owner.ready().await;

    let upstreams = ["--aggregate", &fleet.aggregate.url(), "--projection", &fleet.projection.url()];
    let mut lost = std::mem::replace(&mut fleet.gateway, world.serve_gateway(&upstreams).await);
    let mut standby = runner(&world, &fleet, "standby", &IN_STREAM).await;
    standby.ready().await;
    lost.kill();

    let shop = fleet.gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    assert!(is_owner(&standby).await);
}
