//! Signals that clients send to the gateway: idempotency keys, errors, and runners in several partitions.

use crate::timers::ALARM;
use crate::world::World;
use crate::world::fleet::{Fleet, STREAM_SIZES};
use cloudlysis_io_nats::client::ApiResponse;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Response, Shop};
use reqwest::header::HeaderMap;
use serde_json::{Value, json};

/// The path of a signal to an instance of the saga `alarm`.
fn path(order: &str, signal: &str) -> String {
    format!("/v1/signal/alarm/{order}/{signal}")
}

fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Sends the signal `stop` with an idempotency key.
async fn stop(shop: &Shop, order: &str, key: &str, who: &str) -> Response {
    let headers = [("x-tenant-id", "acme"), ("idempotency-key", key), ("x-correlation-id", "c-7")];
    shop.post_with(&path(order, "stop"), &headers, &json!({ "payload": { "who": who } })).await
}

/// Repeats the signal `stop` until it is accepted or refused.
async fn decision(shop: &Shop, order: &str) -> Response {
    eventually("the runner decides", async || {
        let response = stop(shop, order, "bye", "me").await;
        if response.status < 500 { Ok(response) } else { Err(response.body.to_string()) }
    })
    .await
}

/// Places orders, and waits until each has an instance of the saga `alarm`.
async fn set_alarms(shop: &Shop, runner: &Shop, tenant: &str, orders: &[&str]) {
    for order in orders {
        shop.accepted(&Command::place(tenant, order)).await;
        eventually("the alarm is set", async || {
            let response = runner.get_as(tenant, &format!("/admin/runner/sagas/alarm/{order}")).await?;
            if response.status == 200 { Ok(()) } else { Err(response.body.to_string()) }
        })
        .await;
    }
}

async fn is_stopped_by(runner: &Shop, tenant: &str, order: &str, who: &str) {
    eventually("the signal is applied", async || {
        let instance = runner.get_as(tenant, &format!("/admin/runner/sagas/alarm/{order}")).await?.body;
        let is_stopped = instance["status"] == "completed" && instance["state"]["stopped_by"] == who;
        if is_stopped { Ok(()) } else { Err(instance.to_string()) }
    })
    .await;
}

pub(crate) async fn a_signal_from_a_client_is_applied_once(world: World) {
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    set_alarms(&shop, &shop, "acme", &["o-1", "o-2", "o-3"]).await;

    let first = stop(&shop, "o-1", "\"bye\"", "me").await;
    assert_eq!((first.status, &first.body["signal_id"]), (202, &json!("bye")), "{first:?}");
    assert_eq!(header(&first.headers, "x-correlation-id"), Some("c-7"));
    is_stopped_by(&shop, "acme", "o-1", "me").await;
    let repeated = stop(&shop, "o-1", "bye", "me").await;
    let expected = json!({ "signal_id": "bye", "duplicate": true, "stream_seq": first.body["stream_seq"] });
    assert_eq!((repeated.status, &repeated.body), (200, &expected), "{repeated:?}");
    assert_eq!(header(&repeated.headers, "idempotency-replayed"), Some("true"));
    let other = stop(&shop, "o-1", "bye", "you").await;
    assert_eq!((other.status, other.problem()), (422, "signal_id_reused"), "{other:?}");
    // The key belongs to one instance.
    assert_eq!(stop(&shop, "o-2", "bye", "you").await.status, 202);
    is_stopped_by(&shop, "acme", "o-2", "you").await;
    // So does the id of a signal from an operator.
    set_alarms(&shop, &shop, "acme", &["o-4", "o-5"]).await;
    for order in ["o-4", "o-5"] {
        let path = format!("/admin/runner/sagas/alarm/{order}/signals/stop");
        let send = async |who: &str| {
            let body = json!({ "payload": { "who": who } });
            let headers = [("x-tenant-id", "acme"), ("idempotency-key", "bye")];
            shop.post_with(&path, &headers, &body).await
        };
        for duplicate in [false, true] {
            let response = send("me").await;
            assert_eq!(
                (response.status, &response.body["duplicate"]),
                (202, &json!(duplicate)),
                "{response:?}"
            );
        }
        assert_eq!(send("you").await.problem(), "signal_id_reused");
        is_stopped_by(&shop, "acme", order, "me").await;
    }
    let late = stop(&shop, "o-2", "again", "you").await;
    assert_eq!((late.status, late.problem()), (422, "already_finished"), "{late:?}");
    assert_eq!((&late.body["signal_id"], &late.body["correlation_id"]), (&json!("again"), &json!("c-7")));

    let large = json!({ "payload": "x".repeat(256 << 10) }).to_string();
    for (path, body, status, code) in [
        (path("o-9", "stop"), "", 404, "instance_not_found"),
        (path("o-3", "go"), "", 404, "unknown_signal"),
        ("/v1/signal/alarms/o-3/stop".to_owned(), "", 404, "instance_not_found"),
        (path("o-3", "1st"), "", 400, "invalid_signal"),
        (path("o-3", "stop"), "[]", 400, "invalid_body"),
        (path("o-3", "stop"), r#"{"payloads": 1}"#, 400, "invalid_body"),
        (path("o-3", "stop"), r#"{"payload": 18446744073709551616}"#, 400, "invalid_payload"),
        (path("o-3", "stop"), r#"{"signal_id": ""}"#, 400, "invalid_signal_id"),
        (path("o-3", "stop"), &large, 413, "payload_too_large"),
    ] {
        let response = shop.post_as("acme", &path, body.to_owned()).await.expect("a response");
        assert_eq!((response.status, response.problem()), (status, code), "{path} {response:?}");
    }
    let conditional = shop.post_with(&path("o-3", "stop"), &[("if-match", "\"1\"")], &json!({})).await;
    assert_eq!((conditional.status, conditional.problem()), (400, "invalid_precondition"));
    let without_body = shop.post_as("acme", "/v1/signal/alarm//stop?id=o-3", String::new()).await;
    assert_eq!(without_body.expect("a response").status, 202);

    // The runner may not have the event that starts the instance yet.
    for order in (10..16).map(|number| format!("o-{number}")) {
        shop.accepted(&Command::place("acme", &order)).await;
        let response = stop(&shop, &order, "at-once", "me").await;
        assert_ne!(response.status, 404, "{response:?}");
    }
}

/// The instance starts with the last event of a backlog, which the runner reads after an outage, or after the loss of its disk.
pub(crate) async fn a_runner_that_is_behind_refuses_no_signal(world: World) {
    const ORDERS: usize = 150;

    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let app = app.to_str().expect("a path that is text");
    let fleet = Fleet::start(&world).await;
    let gateway = fleet.gateway.url();
    let mut runner = fleet.runner_of(app, &world, &[]).await;

    for (round, flags) in [("outage", &[][..]), ("loss", &["--adopt"])] {
        runner.kill();
        if round == "loss" {
            std::fs::remove_dir_all(world.data("data").join("runner")).expect("the runner had a folder");
        }
        for n in 1..=ORDERS {
            fleet.gateway.shop().accepted(&Command::place("acme", &format!("{round}-{n}"))).await;
        }

        let flags = [&["--gateway", &gateway][..], &STREAM_SIZES, flags].concat();
        runner = world.serve_of(app, "runner", "data", &flags).await;
        let path = format!("/admin/runner/sagas/alarm/{round}-{ORDERS}/signals/stop");
        let response = eventually("the runner decides", async || {
            let response = runner
                .shop()
                .post_as("acme", &path, json!({ "payload": { "who": "me" } }).to_string())
                .await?;
            if response.status < 500 { Ok(response) } else { Err(response.body.to_string()) }
        })
        .await;
        assert_eq!(response.status, 202, "{round}: {response:?}");
    }
}

/// A paused consumer is like one without a leader: the stream takes events, and the runner hears nothing of them.
pub(crate) async fn a_runner_without_deliveries_refuses_no_signal(world: World) {
    const EVENTS: &str = "AGGREGATE_EVENTS.saga_events-p0";
    const SIGNALS: &str = "WORKFLOW_EVENTS.saga_results-p0";

    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    let broker = world.broker().await;
    let forever = || json!({ "pause_until": "2200-01-01T00:00:00Z" });
    let pause = async |consumer: &str, request: Value| {
        let response = broker.api::<Value>(&format!("CONSUMER.PAUSE.{consumer}"), &request).await;
        assert!(matches!(response, ApiResponse::Ok(_)), "{response:?}");
    };

    // No saga reads the events of the stock, so they do not delay a refusal.
    set_alarms(&shop, &shop, "acme", &["o-1"]).await;
    shop.accepted(&Command::new("acme", "stock", "mug", "add").with(json!({ "qty": 1 }))).await;
    assert_eq!(decision(&shop, "o-9").await.problem(), "instance_not_found");

    pause(EVENTS, forever()).await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    let response = stop(&shop, "o-2", "bye", "me").await;
    assert_eq!((response.status, &response.body["unchecked"]), (202, &json!(true)), "{response:?}");
    pause(EVENTS, Value::Null).await;
    is_stopped_by(&shop, "acme", "o-2", "me").await;

    // An unread signal may start the instance, as the child of its receiver.
    set_alarms(&shop, &shop, "acme", &["o-3"]).await;
    pause(SIGNALS, forever()).await;
    assert_eq!(stop(&shop, "o-3", "bye", "me").await.status, 202);
    let response = stop(&shop, "o-4", "bye", "me").await;
    assert_eq!((response.status, &response.body["unchecked"]), (202, &json!(true)), "{response:?}");
}

pub(crate) async fn a_signal_counts_while_no_runner_is_up(world: World) {
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let app = app.to_str().expect("a path that is text");
    let mut aggregate =
        world.serve_of(app, "aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    aggregate.ready().await;
    let mut gone = world.serve_of(app, "projection", "data", &STREAM_SIZES).await;
    gone.kill();
    let upstreams = ["--aggregate", &aggregate.url(), "--projection", &gone.url(), "--runner", &gone.url()];
    let gateway = world.serve_gateway(&upstreams).await;

    let shop = gateway.shop();
    shop.accepted(&Command::place("acme", "o-1")).await;
    for order in ["o-1", "mistyped"] {
        let response = stop(&shop, order, "k", "anna").await;
        assert_eq!((response.status, &response.body["unchecked"]), (202, &json!(true)), "{response:?}");
    }
    assert_eq!(stop(&shop, "o-1", "k", "anna").await.body["duplicate"], true);
    assert_eq!(stop(&shop, "o-1", "k", "ben").await.problem(), "signal_id_reused");
    let unknown = shop.post_as("acme", &path("o-1", "snooze"), String::new()).await.expect("a response");
    assert_eq!(
        (unknown.status, unknown.problem()),
        (503, "busy"),
        "an instance may have an earlier definition"
    );

    let url = gateway.url();
    let runner =
        world.serve_of(app, "runner", "data", &[&["--gateway", &url][..], &STREAM_SIZES].concat()).await;
    is_stopped_by(&runner.shop(), "acme", "o-1", "anna").await;
    eventually("the other signal is a dead letter", async || {
        let listed = runner.shop().get_as("acme", "/admin/runner/dlq").await?.body.to_string();
        if listed.contains("instance_not_found") { Ok(()) } else { Err(listed) }
    })
    .await;
}

/// Two runners have one tenant each. The gateway finds the right one.
pub(crate) async fn a_signal_reaches_the_runner_of_its_tenant(world: World) {
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let app = app.to_str().expect("a path that is text");
    let bootstrap = [&["--bootstrap"][..], &STREAM_SIZES].concat();
    let mut aggregate = world.serve_of(app, "aggregate", "data", &bootstrap).await;
    aggregate.ready().await;
    let aggregate = aggregate.url();
    // The runners need a gateway for their commands, and exist before the gateway that sends signals to them.
    let no_runner = ["--aggregate", &aggregate, "--projection", &aggregate, "--runner", &aggregate];
    let commands = world.serve_gateway(&no_runner).await;
    let commands_url = commands.url();
    let mut runners = Vec::new();
    for partition in ["0", "1"] {
        let placement = ["--partition", partition, "--placement", "acme=0,globex=1"];
        let extra = [&placement[..], &STREAM_SIZES, &["--gateway", &commands_url]].concat();
        let mut runner = world.serve_of(app, "runner", "data", &extra).await;
        runner.ready().await;
        runners.push(runner);
    }
    let urls = format!("{},{}", runners[0].url(), runners[1].url());
    let upstreams = ["--aggregate", &aggregate, "--projection", &aggregate, "--runner", &urls];
    let gateway = world.serve_gateway(&upstreams).await;
    let shop = gateway.shop();
    for (tenant, partition) in [("acme", 0), ("globex", 1)] {
        let runner = runners[partition].shop();
        set_alarms(&shop, &runner, tenant, &["o-1"]).await;
        let body = json!({ "payload": { "who": tenant } });
        let response =
            shop.post_as(tenant, &path("o-1", "stop"), body.to_string()).await.expect("a response");
        assert_eq!(
            (response.status, &response.body["duplicate"]),
            (202, &Value::Bool(false)),
            "{response:?}"
        );
        is_stopped_by(&runner, tenant, "o-1", tenant).await;
    }
    let response = shop.post_as("initech", &path("o-1", "stop"), String::new()).await.expect("a response");
    assert_eq!((response.status, response.problem()), (404, "tenant_not_placed"), "{response:?}");

    runners[1].kill();
    eventually("the gateway knows that the runner is gone", async || {
        let response = shop.post_as("globex", &path("o-1", "stop"), String::new()).await.expect("a response");
        match response.status {
            202 if response.body["unchecked"] == true => Ok(()),
            // The signal was written to a connection that seemed open.
            504 => Err(format!("{response:?}")),
            _ => panic!("{response:?}"),
        }
    })
    .await;
    let response = shop.post_as("acme", &path("o-1", "stop"), String::new()).await.expect("a response");
    assert_eq!((response.status, response.problem()), (422, "already_finished"), "{response:?}");
}
