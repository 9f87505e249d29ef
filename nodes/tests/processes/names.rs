//! The settings for names and for tenants, and the context that messages and log lines carry.

use crate::backup::{expect, expect_refusal};
use crate::topologies::Installation;
use crate::world::{Fleet, SHOP, World};
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_testkit::audit::ask;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::json;

const STREAMS: [&str; 3] =
    ["streams.aggregate_events=EVENTS", "streams.workflow_commands=CALLS", "streams.workflow_events=RESULTS"];

pub(crate) async fn streams_and_consumers_have_the_names_in_the_settings(mut world: World) {
    for setting in STREAMS.into_iter().chain(["consumer.prefix=shop_"]) {
        ["aggregate", "projection", "runner"].into_iter().for_each(|node| world.set(node, setting));
    }
    let mut installation = Installation::start(&world, &["--dispatch", "broker"], 1).await;
    installation.finish(&world).await;

    let broker = world.broker().await;
    let streams = ask(&broker, "STREAM.NAMES").await.expect("names");
    assert_eq!(streams["streams"], json!(["CALLS", "EVENTS", "KV_TENANT_ERASURE", "RESULTS"]));
    let mut consumers = 0;
    for (kind, node) in [("runner", &installation.runner), ("projection", &installation.fleet.projection)] {
        let (_, info) = node.shop().get("/info").await.expect("a response");
        assert_eq!(info["jetstream"]["streams"]["aggregate_events"], "EVENTS");
        for consumer in info["nodes"][kind]["consumers"].as_array().expect("a list") {
            let [stream, name] = ["stream", "name"].map(|field| consumer[field].as_str().expect("a name"));
            assert!(name.starts_with("shop_"), "{name}");
            ask(&broker, &format!("CONSUMER.INFO.{stream}.{name}")).await.expect("it exists");
            consumers += 1;
        }
    }
    assert_eq!(consumers, 6);

    let result =
        broker.message("RESULTS", MessageSelector::LastOn("tenant.*.effect_result.charge_card.*")).await;
    let result = result.ok().flatten().expect("a result");
    assert_eq!(result.headers.get("effect-name"), Some("charge_card"));
    assert_eq!(result.headers.get("command-id"), result.subject.rsplit('.').next());

    // Verbs find the names themselves, and a restore keeps them.
    installation.operate(&world, &["--broker", &world.broker_url()]).await;
    drop(installation);
    world.replace_broker().await;
    let backup = world.data("backup").display().to_string();
    expect(&world, &["restore", "--from", &backup, "--broker", &world.broker_url()], 0, "restored").await;
    expect(
        &world,
        &["stream", "update", "EVENTS", "--max-gib", "2", "--broker", &world.broker_url()],
        0,
        "EVENTS",
    )
    .await;

    world.set("aggregate", "consumer.prefix=other_");
    expect_refusal(&world, &["serve", "aggregate"], "have the prefix \"shop_\"").await;
}

pub(crate) async fn a_single_tenant_or_a_subject_filter_keeps_other_tenants_out(mut world: World) {
    world.set("projection", "subject_filters=tenant.acme.aggregate.*.*,tenant._.>");
    let fleet = Fleet::start(&world).await;
    let shop = fleet.gateway.shop();
    for tenant in ["globex", "acme", ""] {
        shop.accepted(&Command::place(tenant, "o-1")).await;
    }
    shop.order_becomes("acme", "o-1", "placed").await;
    let filtered = shop.page("globex", "order_summary", "").await.expect("a response");
    assert_eq!(filtered.problem(), "tenant_not_placed");

    let upstreams = ["--aggregate", &fleet.aggregate.url(), "--projection", &fleet.projection.url()];
    let gateway = world.serve_gateway(&[&upstreams[..], &["--set", "single_tenant=true"]].concat()).await;
    let single = gateway.shop();
    single.accepted(&Command::place("", "o-2")).await;
    single.order_becomes("", "o-2", "placed").await;
    assert_eq!(single.command(&Command::place("acme", "o-2")).await.problem(), "invalid_tenant_id");
    assert_eq!(
        single.page("acme", "order_summary", "").await.expect("a response").problem(),
        "invalid_tenant_id"
    );
}

pub(crate) async fn dead_letters_are_logged_with_their_context_and_a_tenant_is_rebuilt(world: World) {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let read = |file: &str| std::fs::read_to_string(format!("{SHOP}/{file}")).expect("a manifest");
    let view = read("projections/stock_level.yaml")
        .replace("reserved: 0,", "reserved: = 0 / (event.payload.qty - 7),");
    let saga =
        read("sagas/checkout.yaml").replace("= string(event.payload.id)", "= string(event.payload.missing)");
    let application =
        world.application_with(&[("projections/stock_level.yaml", &view), ("sagas/checkout.yaml", &saga)]);
    let node = world.dev_of(&application, "data").await;

    let shop = node.shop().traced(TRACE);
    let headers = [("x-tenant-id", "acme"), ("x-correlation-id", "basket-17")];
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::add_stock("globex", "tea", 3)).await;
    shop.post_with("/v1/commands/stock/bad", &headers, &json!({ "command": "add", "payload": { "qty": 7 } }))
        .await;
    let place = json!({ "command": "place", "payload": { "sku": "tea", "qty": 2, "cents": 900 } });
    shop.post_with("/v1/commands/order/o-1", &headers, &place).await;

    for kind in ["node=\"projection\"", "node=\"runner\""] {
        let line = eventually("a dead letter is logged", async || {
            let log = node.log();
            let line = log.lines().find(|line| line.contains("is a dead letter") && line.contains(kind));
            line.map(str::to_owned).ok_or(log)
        })
        .await;
        for field in ["tenant_id=\"acme\"", "correlation_id=\"basket-17\"", &format!("trace_id=\"{TRACE}\"")]
        {
            assert!(line.contains(field), "{field}: {line}");
        }
    }

    // The rebuild reads the failing event again, and makes no version.
    let before = shop.rows("acme", "stock_level").await.expect("rows");
    let (code, output) = node.run_for_acme(&world, "view", &["rebuild", "stock_level"]).await;
    assert!(code == Some(0) && output.contains("version 1 of stock_level is rebuilding"), "{output}");
    assert_eq!(shop.rows("globex", "stock_level").await.expect("rows").len(), 1);
    eventually("the tenant is rebuilt", async || {
        let log = node.log();
        if log.contains("the rows of the tenant are complete") { Ok(()) } else { Err(log) }
    })
    .await;
    assert_eq!(eventually("it can query", async || shop.rows("acme", "stock_level").await).await, before);
    assert_eq!(node.log().matches("is a dead letter").count(), 3);
}
