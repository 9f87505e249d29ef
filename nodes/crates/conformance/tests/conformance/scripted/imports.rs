//! Exports and imports of streams and services.

use super::session::{compare, is_valid, programs};
use serde_json::json;

const ACCOUNTS: &str = r#"
jetstream {}
accounts {
  A: {
    jetstream: enabled
    users: [{user: a, password: a}]
    exports: [
      {stream: "news.>"}
      {stream: "pair.*.*", accounts: [B]}
      {stream: "own.*", account_token_position: 2}
      {stream: "push.>"}
      {service: "ask.*"}
      {service: "feed", response_type: stream}
      {service: "store"}
      {service: "$JS.API.>", response_type: stream, accounts: [B]}
      {service: "$JS.ACK.>"}
    ]
  }
  B: {
    jetstream: enabled
    users: [{user: b, password: b}]
    exports: [{service: "relay.*"}, {stream: "from.>"}]
    imports: [
      {stream: {account: A, subject: "news.>"}, prefix: from}
      {stream: {account: A, subject: "pair.*.*"}, to: "swapped.$2.$1"}
      {stream: {account: A, subject: "own.B"}}
      {stream: {account: A, subject: "push.>"}, prefix: a}
      {service: {account: A, subject: "ask.*"}, to: "relay.*"}
      {service: {account: A, subject: "feed"}, share: true}
      {service: {account: A, subject: "store"}, to: "keep"}
      {service: {account: A, subject: "$JS.API.>"}, to: "A.API.>"}
      {service: {account: A, subject: "$JS.ACK.>"}}
    ]
  }
  C: {
    users: [{user: c, password: c}]
    imports: [
      {stream: {account: A, subject: "news.sport"}, to: "sport"}
      {stream: {account: B, subject: "from.>"}}
      {service: {account: B, subject: "relay.*"}, to: "far.*"}
    ]
  }
}"#;

#[tokio::test]
#[ignore = "needs nats-server"]
async fn imported_streams_arrive_on_their_mapped_subjects() {
    compare(ACCOUNTS, async |s| {
        s.publish("a", "news.unheard", Some("inbox.a.1"), "").await;
        s.receive("a", 1).await;

        for subject in ["from.>", "swapped.>", "own.*", "sport", "news.>", "private"] {
            s.subscribe("b", subject).await;
            s.subscribe("c", subject).await;
        }
        for subject in ["news.sport", "news.a.b", "pair.1.2", "pair.1", "own.B", "own.C", "private"] {
            s.publish_with("a", subject, None, &["Kind: test"], subject).await;
        }
        s.publish("a", "news.heard", Some("inbox.a.2"), "").await;
        for user in ["a", "b", "c"] {
            s.receive(user, 0).await;
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_service_responds_once_through_a_replaced_reply_subject() {
    compare(ACCOUNTS, async |s| {
        s.request("b", "relay.nobody", "", &[]).await;
        s.subscribe("a", "ask.*").await;

        for (user, subject) in [("b", "relay.x"), ("c", "far.y")] {
            s.publish(user, subject, Some(&format!("inbox.{user}.r")), "question").await;
            let requests = s.receive("a", 1).await;
            let reply = requests[0].reply.as_deref().expect("a reply subject");

            s.publish("c", reply, None, "from the wrong account").await;
            s.publish("a", reply, None, "first").await;
            s.publish("a", reply, None, "second").await;
            s.receive(user, 1).await;
        }

        s.publish_with("b", "relay.x", None, &[r#"Nats-Request-Info: {"acc":"C"}"#, "Kind: test"], "").await;
        s.receive("a", 1).await;
        s.publish("b", "relay.x", Some("_R_.a.b"), "").await;
        s.receive("b", 0).await;
        s.receive("a", 0).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_streamed_response_ends_with_an_empty_message() {
    compare(ACCOUNTS, async |s| {
        s.subscribe("a", "feed").await;
        s.publish("b", "feed", Some("inbox.b.r"), "").await;
        let requests = s.receive("a", 1).await;
        let reply = requests[0].reply.as_deref().expect("a reply subject");

        for body in ["one", "two", "", "too late"] {
            s.publish("a", reply, None, body).await;
        }
        s.receive("b", 3).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn streams_store_what_comes_from_other_accounts() {
    compare(ACCOUNTS, async |s| {
        s.stream(
            "a",
            "CREATE",
            "KEPT",
            json!({ "subjects": ["store"], "republish": { "src": ">", "dest": "news.>" } }),
        )
        .await;
        s.stream("b", "CREATE", "NEWS", json!({ "subjects": ["from.>"] })).await;
        s.publish("a", "news.x", None, "published").await;
        s.await_messages("b", "NEWS", 1).await;
        s.request("b", "keep", "republished", &[]).await;
        s.await_messages("b", "NEWS", 2).await;

        let message = ["/message/subject", "/message/data"];
        s.request("a", "$JS.API.STREAM.MSG.GET.KEPT", r#"{"seq":1}"#, &["/message/subject", "/message/hdrs"])
            .await;
        s.request("b", "$JS.API.STREAM.MSG.GET.NEWS", r#"{"seq":1}"#, &message).await;
        s.request("b", "$JS.API.STREAM.MSG.GET.NEWS", r#"{"seq":2}"#, &message).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_account_consumes_through_the_imported_api() {
    compare(ACCOUNTS, async |s| {
        s.request("b", "A.API.STREAM.CREATE.S", r#"{"name":"S"}"#, &["/config/name"]).await;
        s.request("b", "$JS.API.STREAM.NAMES", "", &["/streams"]).await;
        s.request("a", "S", "one", &[]).await;
        s.request("a", "S", "two", &[]).await;

        s.consumer("a", "S", "pull", json!({})).await;
        s.request("b", "A.API.CONSUMER.MSG.NEXT.S.unknown", "1", &[]).await;
        s.publish("b", "A.API.CONSUMER.MSG.NEXT.S.pull", Some("inbox.b.pull"), "2").await;
        let delivered = s.receive("b", 2).await;
        s.ask("b", delivered[0].reply.as_deref().expect("an ack subject"), "+ACK").await;
        s.request("b", "A.API.CONSUMER.INFO.S.pull", "", &["/num_ack_pending", "/ack_floor/stream_seq"])
            .await;

        // The account's own acks go to the exporter, too.
        s.stream("b", "CREATE", "OWN", json!({})).await;
        s.consumer("b", "OWN", "own", json!({})).await;
        s.request("b", "OWN", "", &[]).await;
        s.publish("b", "$JS.API.CONSUMER.MSG.NEXT.OWN.own", Some("inbox.b.pull"), "1").await;
        let delivered = s.receive("b", 1).await;
        let confirmation = s.ask("b", delivered[0].reply.as_deref().expect("an ack subject"), "+ACK").await;
        s.note(confirmation.to_string());

        s.consumer("a", "S", "push", json!({ "deliver_subject": "push.x" })).await;
        s.subscribe("b", "a.push.x").await;
        s.receive("b", 2).await;
    })
    .await;
}

#[test]
#[ignore = "needs nats-server"]
fn both_servers_refuse_the_same_imports() {
    let cycle = "imports: [{service: {account: B, subject: a}}], exports: [{service: a}]";
    for (is_allowed, exporter, importer) in [
        (true, "exports: [{stream: 'a.>'}]", "imports: [{stream: {account: A, subject: 'a.*'}}]"),
        (true, "exports: [{service: a}]", "imports: [{service: {account: A, subject: a}, to: 'b.*'}]"),
        (false, "", "imports: [{stream: {account: A, subject: a}}]"),
        (false, "", "imports: [{stream: {account: X, subject: a}}]"),
        (false, "exports: [{stream: 'a.*'}]", "imports: [{stream: {account: A, subject: 'a.>'}}]"),
        (false, "exports: [{stream: a}]", "imports: [{service: {account: A, subject: a}}]"),
        (false, "exports: [{stream: a, accounts: [C]}]", "imports: [{stream: {account: A, subject: a}}]"),
        (false, "exports: [{service: a, accounts: [C]}]", "imports: [{service: {account: A, subject: a}}]"),
        (
            false,
            "exports: [{stream: '>'}, {stream: a, accounts: [C]}]",
            "imports: [{stream: {account: A, subject: a}}]",
        ),
        (
            false,
            "exports: [{stream: 'a.*', account_token_position: 2}]",
            "imports: [{stream: {account: A, subject: a.C}}]",
        ),
        (
            false,
            "exports: [{stream: a, accounts: [C]}, {stream: a}]",
            "imports: [{stream: {account: A, subject: a}}]",
        ),
        (false, "exports: [{stream: a, accounts: [X]}]", ""),
        (false, "exports: [{stream: a, response_type: stream}]", ""),
        (false, "exports: [{stream: 'a.*'}]", "imports: [{stream: {account: A, subject: 'a.*'}, to: b}]"),
        (false, "exports: [{stream: a}]", "imports: [{stream: {account: A, subject: a}, prefix: '*'}]"),
        (false, cycle, "imports: [{service: {account: A, subject: a}}], exports: [{service: a}]"),
    ] {
        let configuration = format!("accounts {{\nA: {{ {exporter} }}\nB: {{ {importer} }}\nC: {{}}\n}}");
        for program in programs() {
            assert_eq!(
                is_valid(&program, &configuration),
                is_allowed,
                "{}: {configuration}",
                program.display()
            );
        }
    }
}
