//! Mirrors and sources whose origin is in another account.

use super::session::{Session, compare};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

const ACCOUNTS: &str = r#"
jetstream {}
accounts {
  A: {
    jetstream: enabled
    users: [{user: a, password: a}]
    exports: [{service: "$JS.API.CONSUMER.>"}, {service: "$JS.FC.>"}, {stream: "copies.>"}]
  }
  B: {
    jetstream: enabled
    users: [{user: b, password: b}]
    imports: [
      {service: {account: A, subject: "$JS.API.CONSUMER.>"}, to: "A.API.CONSUMER.>"}
      {service: {account: A, subject: "$JS.FC.>"}}
      {stream: {account: A, subject: "copies.b.>"}}
    ]
  }
  NARROW: {
    jetstream: enabled
    users: [{user: narrow, password: narrow}]
    imports: [
      {service: {account: A, subject: "$JS.API.CONSUMER.CREATE.S.*.s.x"}, to: "A.API.CONSUMER.CREATE.S.*.s.x"}
      {stream: {account: A, subject: "copies.narrow.>"}}
    ]
  }
}"#;

fn origin(deliver: &str, filter: &str) -> Value {
    json!({ "name": "S", "filter_subject": filter, "external": { "api": "A.API", "deliver": deliver } })
}

async fn fill_origin(s: &mut Session) {
    s.stream("a", "CREATE", "S", json!({ "subjects": ["s.*"] })).await;
    for subject in ["s.x", "s.y", "s.x"] {
        s.request("a", subject, subject, &[]).await;
    }
}

/// Notes a stored message, without the last word of its headers: that is the identity of the origin.
async fn note_message(s: &mut Session, user: &str, stream: &str, seq: u64) {
    let response =
        s.ask(user, &format!("$JS.API.STREAM.MSG.GET.{stream}"), &json!({ "seq": seq }).to_string()).await;
    let message = &response["message"];
    let headers = BASE64.decode(message["hdrs"].as_str().unwrap_or_default()).expect("Base64");
    let headers = String::from_utf8(headers).expect("text");
    let headers = headers.rsplit_once(' ').map(|(start, _)| start);
    s.note(format!("{stream} {seq}: {} {} {headers:?}", message["subject"], message["data"]));
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn mirrors_and_sources_copy_from_another_account() {
    compare(ACCOUNTS, async |s| {
        fill_origin(s).await;

        // The mirror has the name of its origin, and the source also copies from the mirror.
        s.stream("b", "CREATE", "S", json!({ "mirror": origin("copies.b", "") })).await;
        s.stream("b", "CREATE", "X", json!({ "sources": [origin("copies.b", "s.x")] })).await;
        s.stream("b", "CREATE", "BOTH", json!({ "sources": [origin("copies.b", ""), { "name": "S" }] }))
            .await;
        s.await_messages("b", "BOTH", 6).await;
        s.request("a", "s.x", "later", &[]).await;
        s.await_messages("b", "X", 3).await;
        s.await_messages("b", "BOTH", 8).await;

        s.restart().await;
        s.request("a", "s.x", "after the restart", &[]).await;
        for (stream, count) in [("S", 5), ("X", 4)] {
            s.await_messages("b", stream, count).await;
            for seq in 1..=count {
                note_message(s, "b", stream, seq).await;
            }
        }
        s.request("b", "$JS.API.STREAM.INFO.S", "", &["/mirror/external", "/mirror/lag", "/mirror/error"])
            .await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn only_what_the_imports_allow_is_copied() {
    compare(ACCOUNTS, async |s| {
        fill_origin(s).await;
        let forbidden =
            [("ALL", "copies.narrow", ""), ("Y", "copies.narrow", "s.y"), ("UNDELIVERED", "copies.b", "s.x")];
        for (name, deliver, filter) in forbidden.into_iter().chain([("X", "copies.narrow", "s.x")]) {
            s.stream("narrow", "CREATE", name, json!({ "mirror": origin(deliver, filter) })).await;
        }

        s.await_messages("narrow", "X", 2).await;
        for (name, ..) in forbidden {
            s.request("narrow", &format!("$JS.API.STREAM.INFO.{name}"), "", &["/state/messages"]).await;
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn invalid_prefixes_are_refused() {
    compare(ACCOUNTS, async |s| {
        for (api, deliver) in [("A.API", "copies.*"), ("A.*", "copies.b"), ("$JS.API", "copies.b")] {
            let origin = json!({ "name": "S", "external": { "api": api, "deliver": deliver } });
            s.stream("b", "CREATE", "M", json!({ "mirror": origin })).await;
            s.stream("b", "CREATE", "M", json!({ "sources": [origin] })).await;
        }
    })
    .await;
}
