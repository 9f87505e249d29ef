//! Fast batches: their acks, gaps and errors.

use super::session::{Session, compare};
use serde_json::json;

const ACCOUNTS: &str = "
jetstream {}
accounts {
  A: { jetstream: enabled, users: [{user: a, password: a}], exports: [{service: S, response_type: stream}] }
  B: { users: [{user: b, password: b}], imports: [{service: {account: A, subject: S}}] }
}";

const WRONG_STREAM: &[&str] = &["Nats-Expected-Stream: OTHER"];
const SAME_ID: &[&str] = &["Nats-Msg-Id: 1"];

/// Sends the messages of a batch, each as `<sequence>.<operation>` with its headers. Notes the responses.
async fn send(s: &mut Session, user: &str, batch: &str, messages: &[(&str, &[&str])]) {
    for (message, headers) in messages {
        s.publish_with(user, "S", Some(&format!("inbox.{user}.{batch}.{message}.$FI")), headers, "x").await;
    }

    // A stream handles its messages in order, so this response is the last one.
    s.publish(user, "S", Some(&format!("inbox.{user}.last")), "x").await;
    s.receive_up_to(user, &format!("inbox.{user}.last")).await;
}

fn plain<'m>(messages: &[&'m str]) -> Vec<(&'m str, &'m [&'m str])> {
    messages.iter().map(|message| (*message, &[][..])).collect()
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn a_fast_batch_is_acknowledged_in_windows() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", json!({ "allow_batched": true })).await;
        send(s, "a", "one.2.fail", &plain(&["1.0", "2.1", "3.1", "3.4", "4.1", "5.2", "6.1"])).await;
        send(s, "a", "ended.0.fail", &plain(&["1.0", "2.1", "3.3"])).await;
        send(s, "a", "single.5.ok", &plain(&["1.2"])).await;
        send(s, "b", "imported.2.fail", &plain(&["1.0", "2.1", "3.2"])).await;

        send(s, "a", "open.9.ok", &plain(&["1.0"])).await;
        send(s, "a", "second.3.ok", &plain(&["1.0", "2.1", "3.1", "4.1", "5.1", "6.1", "7.2"])).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn gaps_and_errors_end_a_fast_batch_only_if_it_says_so() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", json!({ "allow_batched": true })).await;
        for mode in ["fail", "ok"] {
            let batch = format!("id.2.{mode}");
            send(s, "a", &batch, &plain(&["1.0", "4.1", "5.2"])).await;
            send(s, "a", &batch, &plain(&["1.0", "3.4", "4.3"])).await;
            send(s, "a", &batch, &plain(&["1.0", "2.1", "2.1"])).await;
            send(s, "a", &batch, &[("1.0", &[]), ("2.1", WRONG_STREAM), ("3.2", &[])]).await;
            send(s, "a", &batch, &[("1.0", WRONG_STREAM), ("2.2", &[])]).await;
            send(s, "a", &batch, &[("1.0", &[]), ("2.2", WRONG_STREAM)]).await;
            send(s, "a", &batch, &[("1.0", SAME_ID), ("2.1", SAME_ID), ("3.2", &[])]).await;
            send(s, "a", &batch, &[("1.2", SAME_ID)]).await;
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn invalid_fast_batches_are_refused() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", json!({})).await;
        send(s, "a", "id.2.ok", &plain(&["1.0", "x.y"])).await;

        s.stream("a", "UPDATE", "S", json!({ "allow_batched": true })).await;
        send(s, "a", "id.2.ok", &plain(&["0.0", "2.0", "1.1", "1.3", "1.5", "2.1", "x.1"])).await;
        send(s, "a", "id.2.maybe", &plain(&["1.0"])).await;
        send(s, "a", &format!("{}.2.ok", "i".repeat(65)), &plain(&["1.0"])).await;
    })
    .await;
}
