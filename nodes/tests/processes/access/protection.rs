//! Limits, CORS, request ids, readiness and the audit stream; and how an open installation switches the rules on.

use super::{Caller, grants, key, node, send, world};
use crate::world::{SHOP, cloudlysis};
use cloudlysis_io_nats::client::{ApiResponse, MessageSelector};
use cloudlysis_testkit::eventually;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_limits_tenants_and_audits_its_decisions() {
    let (world, origin, view) = (world().await, "https://shop.example", "/v1/query/stock_level");
    let (mut aggregate, mut views) =
        (node(&world, "aggregate", &[]).await, node(&world, "projection", &[]).await);
    let file = grants(&world, &[("anna", "clerk", "[acme]"), ("gus", "clerk", "[globex]")]);
    let settings = [
        "--set=limits.queries_per_second=1",
        "--set=audit.stream=true",
        "--set=audit.stream_mib=1",
        &format!("--set=broker={}", world.broker_url()),
        &format!("--set=cors.origins={origin}"),
    ];
    let options = ["--access", &file, "--aggregate", &aggregate.url(), "--projection", &views.url()];
    let gateway = world.serve_gateway(&[&options[..], &settings].concat()).await;
    let nobody = Caller::of(&gateway);
    let (anna, gus) = (nobody.with(&key("anna")), nobody.with(&key("gus")));

    let placed = anna.place("o-1", "secret-article").await;
    let (broker, request_id) = (world.broker().await, placed.headers["x-request-id"].to_str().expect("text"));
    let record = eventually("the command is in the audit stream", async || {
        let ApiResponse::Ok(Some(message)) =
            broker.message("ACCESS_AUDIT", MessageSelector::LastOn("access_audit.allowed")).await
        else {
            return Err(gateway.log());
        };
        let record: Value = serde_json::from_slice(&message.payload).expect("JSON");
        if record["request_id"] == request_id { Ok(record) } else { Err(record.to_string()) }
    })
    .await;
    assert_eq!(
        ["caller", "tenant_id", "subject", "rule"].map(|field| &record[field]),
        ["key:anna", "acme", "order.place", "access/clerk.yaml:4"]
    );
    let everything = format!("{record}{}", gateway.log());
    assert!(!everything.contains("secret-article") && !everything.contains("clk_"));

    let limited = eventually("a query is limited", async || {
        Some(anna.get(view).await).filter(|response| response.status == 429).ok_or_else(String::new)
    })
    .await;
    assert_eq!(limited.headers["retry-after"], "1");
    assert_ne!(gus.get(view).await.status, 429);

    for (method, from, status) in
        [("OPTIONS", origin, 200), ("GET", origin, 401), ("OPTIONS", "https://shop.example.net", 200)]
    {
        let response = send(
            nobody
                .request(method, view)
                .header("origin", from)
                .header("access-control-request-method", "GET"),
        )
        .await;
        assert_eq!(
            (response.status, response.headers.contains_key("access-control-allow-origin")),
            (status, from == origin)
        );
    }
    assert_eq!(
        send(nobody.request("GET", view).header("x-request-id", "r-17")).await.headers["x-request-id"],
        "r-17"
    );
    assert!(gateway.log().lines().any(|line| line.contains("denied") && line.contains("r-17")));

    assert_eq!(gus.get("/v1/admin/runner/dlq/messages?key=k-1&other=x").await.status, 403);
    assert!(gateway.log().lines().any(|line| line.contains("globex") && line.contains("messages key=k-1\"")));

    grants(&world, &[("anna", "clerk, not_deployed_yet", "[acme]")]);
    gus.until(view, "the API key is not known").await;
    nobody.until("/ready", "names a role").await;

    views.kill();
    assert_eq!(nobody.until("/ready", "projection[0] does not respond").await["ready"], true);
    aggregate.kill();
    nobody.until("/ready", r#""ready":false"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_gateway_must_be_asked_for_and_can_report_before_it_enforces() {
    let world = world().await;
    let report = ["--access", &grants(&world, &[("anna", "operator", "[acme]")]), "--access-mode=report"];
    for extra in [&[][..], &report] {
        let arguments: Vec<String> = ["serve", "gateway", SHOP, "--listen=0.0.0.0:0"]
            .iter()
            .chain(extra)
            .map(|word| (*word).to_owned())
            .collect();
        let mut process = cloudlysis("gateway", &arguments, world.dir());
        assert_eq!(process.exit().await.code(), Some(2));
        assert!(process.log().contains("--access"), "{}", process.log());
    }
    let aggregate = node(&world, "aggregate", &[]).await;
    for (order, extra, logged, for_operators) in
        [("o-1", &[][..], "--access FILE", 403), ("o-2", &report, "\"reported\"", 401)]
    {
        let gateway = world
            .serve_gateway(&[&["--allow-unauthenticated", "--aggregate", &aggregate.url()], extra].concat())
            .await;
        let nobody = Caller::of(&gateway);
        assert_eq!(nobody.place(order, "tea").await.status, 202);
        assert_eq!(
            nobody.with(&key("anna")).place(order, "tea").await.status,
            200,
            "the same command of the same tenant"
        );
        assert_eq!(
            [nobody.get("/metrics").await.status, nobody.get("/v1/admin/events").await.status],
            [200, for_operators]
        );
        assert!(gateway.log().contains(logged), "{}", gateway.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_only_report_show_every_row_and_log_the_hidden_ones() {
    let world = world().await;
    let file = grants(&world, &[("sam", "supplier", "[_]")]);
    let (aggregate, views) = (node(&world, "aggregate", &[]).await, node(&world, "projection", &[]).await);
    let options = [
        "--access",
        &file,
        "--access-mode=report",
        "--aggregate",
        &aggregate.url(),
        "--projection",
        &views.url(),
    ];
    let node = world.serve_gateway(&options).await;
    let sam = Caller::of(&node).with(&key("sam"));
    sam.place("o-1", "tea").await;
    sam.until("/v1/query/order_summary", "cents").await;
    sam.until("/v1/query/order_summary/o-1", "cents").await;
    assert!(node.log().contains(r#"reason="row""#), "{}", node.log());
}
