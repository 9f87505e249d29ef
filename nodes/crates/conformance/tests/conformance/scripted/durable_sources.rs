//! Mirrors and sources that read through a consumer, and the ack policy `flow_control` of such consumers.

use super::session::{Session, compare};
use cloudlysis_testkit::eventually;
use serde_json::{Value, json};

const ACCOUNTS: &str = r#"
jetstream {}
accounts {
  A: {
    jetstream: enabled
    users: [{user: a, password: a}]
    exports: [{service: "$JS.API.CONSUMER.RESET.S.*"}, {service: "$JS.FC.>"}, {stream: "copies.>"}]
  }
  B: {
    jetstream: enabled
    users: [{user: b, password: b}]
    imports: [
      {service: {account: A, subject: "$JS.API.CONSUMER.RESET.S.x"}, to: "A.API.CONSUMER.RESET.S.x"}
      {service: {account: A, subject: "$JS.FC.>"}}
      {stream: {account: A, subject: "copies.>"}}
    ]
  }
}"#;

/// Creates a consumer of the stream `S`. `changes` replace fields of a valid configuration.
async fn create_consumer(s: &mut Session, name: &str, changes: Value) {
    let mut config = json!({ "durable_name": name, "ack_policy": "flow_control", "deliver_subject": format!("copies.{name}") });
    for (field, value) in changes.as_object().expect("an object") {
        config[field] = value.clone();
    }

    let body = json!({ "stream_name": "S", "config": config }).to_string();
    let defaults =
        ["/config/ack_wait", "/config/flow_control", "/config/idle_heartbeat", "/config/max_ack_pending"];
    s.request("a", &format!("$JS.API.CONSUMER.CREATE.S.{name}"), &body, &defaults).await;
}

fn through(consumer: &str) -> Value {
    json!({ "name": "S", "consumer": { "name": consumer, "deliver_subject": format!("copies.{consumer}") } })
}

async fn publish(s: &mut Session, subjects: &[&str]) {
    for subject in subjects {
        s.request("a", subject, subject, &[]).await;
    }
}

/// Waits until the response to a request has a value at a JSON pointer.
async fn await_value(s: &mut Session, subject: &str, pointer: &str, expected: u64) {
    eventually("the response has the value", async || {
        let response = s.ask("a", subject, "").await;
        if response.pointer(pointer) == Some(&json!(expected)) { Ok(()) } else { Err(response.to_string()) }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_consumer_selects_the_copies_and_releases_them_in_the_origin() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", json!({ "subjects": ["s.*"], "retention": "interest" })).await;
        create_consumer(s, "all", json!({})).await;
        create_consumer(s, "x", json!({ "filter_subject": "s.x" })).await;
        create_consumer(s, "y", json!({ "filter_subject": "s.y" })).await;
        publish(s, &["s.x", "s.y", "s.x", "s.z"]).await;

        // The messages stay in the origin for the consumer that nobody reads yet.
        s.stream("a", "CREATE", "M", json!({ "mirror": through("all") })).await;
        s.stream("a", "CREATE", "Y", json!({ "sources": [through("y")] })).await;
        s.await_messages("a", "M", 4).await;
        s.await_messages("a", "S", 2).await;

        // The other account may use only one of the consumers.
        for (stream, consumer) in [("FORBIDDEN", "y"), ("X", "x")] {
            let mut origin = through(consumer);
            origin["external"] = json!({ "api": "A.API" });
            s.stream("b", "CREATE", stream, json!({ "sources": [origin] })).await;
        }
        s.await_messages("b", "X", 2).await;
        s.await_messages("a", "S", 0).await;

        s.restart().await;
        publish(s, &["s.y", "s.x"]).await;
        s.await_messages("a", "S", 0).await;
        for (user, stream) in [("a", "M"), ("a", "Y"), ("b", "X"), ("b", "FORBIDDEN")] {
            s.request(
                user,
                &format!("$JS.API.STREAM.INFO.{stream}"),
                "",
                &["/state/messages", "/state/last_seq"],
            )
            .await;
        }
        await_value(s, "$JS.API.CONSUMER.INFO.S.all", "/ack_floor/stream_seq", 6).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn invalid_consumers_of_origins_are_refused() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", json!({ "subjects": ["s.*"] })).await;
        for changes in [
            json!({ "deliver_subject": "" }),
            json!({ "max_ack_pending": -1 }),
            json!({ "ack_wait": 1_000_000_000 }),
            json!({ "max_deliver": 2 }),
            json!({ "ack_policy": "all" }),
        ] {
            create_consumer(s, "c", changes).await;
        }

        for (field, value) in [
            ("opt_start_seq", json!(2)),
            ("filter_subject", json!("s.x")),
            ("consumer", json!({ "name": "c.d", "deliver_subject": "copies.c" })),
            ("consumer", json!({ "name": "c", "deliver_subject": "copies.*" })),
        ] {
            let mut origin = through("c");
            origin[field] = value;
            s.stream("a", "CREATE", "M", json!({ "mirror": origin })).await;
            s.stream("a", "CREATE", "M", json!({ "sources": [origin] })).await;
        }

        // The consumer exists, with another ack policy.
        s.stream("a", "CREATE", "M", json!({ "mirror": through("c") })).await;
        await_value(s, "$JS.API.STREAM.INFO.M", "/mirror/error/err_code", 10_214).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_response_to_flow_control_is_the_ack() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", json!({ "subjects": ["s.*"], "retention": "workqueue" })).await;
        publish(s, &["s.x", "s.y", "s.z"]).await;
        create_consumer(s, "c", json!({ "max_ack_pending": 2 })).await;
        s.subscribe("b", "copies.c").await;

        // The first request comes at `max_ack_pending`, and the second one after a heartbeat.
        for (last, remaining) in [(2, 1), (3, 0)] {
            let reply = s.flow_control_request("b").await;
            s.request("a", "$JS.API.CONSUMER.INFO.S.c", "", &["/num_ack_pending", "/delivered/consumer_seq"])
                .await;

            let headers = [format!("Nats-Last-Stream: {last}"), format!("Nats-Last-Consumer: {last}")];
            s.publish_with("a", &reply, None, &[&headers[0], &headers[1]], "").await;
            s.await_messages("a", "S", remaining).await;
        }
    })
    .await;
}
