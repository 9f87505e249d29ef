//! JetStream in several accounts, and the limits of each.

use super::session::compare;
use serde_json::json;

const ACCOUNTS: &str = "
jetstream {}
accounts {
  A: { jetstream: enabled, users: [{user: a, password: a}] }
  B: { jetstream: enabled, users: [{user: b, password: b}] }
  NONE: { users: [{user: none, password: none}] }
  SMALL: {
    jetstream { max_mem: 200, max_file: 300, max_streams: 3, max_consumers: 2, max_ack_pending: 50 }
    users: [{user: small, password: small}]
  }
  SIZED: {
    jetstream { max_bytes_required: true, mem_max_stream_bytes: 100, disk_max_stream_bytes: 1KB, max_mem: 0 }
    users: [{user: sized, password: sized}]
  }
}";

const INFO: &str = "$JS.API.INFO";
const USAGE: &[&str] =
    &["/limits", "/memory", "/storage", "/reserved_memory", "/reserved_storage", "/streams", "/consumers"];

#[tokio::test]
#[ignore = "needs nats-server"]
async fn accounts_have_their_own_streams_also_after_a_restart() {
    compare(ACCOUNTS, async |s| {
        for (user, count) in [("a", 1), ("b", 3)] {
            s.stream(user, "CREATE", "S", json!({ "subjects": ["s.>"] })).await;
            s.consumer(user, "S", user, json!({})).await;
            for _ in 0..count {
                s.request(user, "s.x", user, &[]).await;
            }
        }
        s.stream("b", "CREATE", "ONLY_B", json!({})).await;
        s.stream("none", "CREATE", "S", json!({})).await;
        s.request("none", INFO, "", &["/streams/0"]).await;
        s.request("none", "s.x", "", &[]).await;

        s.restart().await;
        for user in ["a", "b"] {
            s.request(user, INFO, "", USAGE).await;
            s.request(user, "$JS.API.STREAM.NAMES", "", &["/streams"]).await;
            s.request(user, "$JS.API.CONSUMER.NAMES.S", "", &["/consumers"]).await;
            s.request(user, &format!("$JS.API.CONSUMER.MSG.NEXT.S.{user}"), "1", &[]).await;
        }

        s.request("a", "$JS.API.STREAM.DELETE.S", "", &["/success"]).await;
        s.request("b", "$JS.API.STREAM.MSG.GET.S", r#"{"seq":3}"#, &["/message/data"]).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_account_limits_its_streams_and_consumers() {
    compare(ACCOUNTS, async |s| {
        s.stream("small", "CREATE", "A", json!({ "max_consumers": 3 })).await;
        for name in ["A", "B", "C", "D", "A"] {
            s.stream("small", "CREATE", name, json!({})).await;
        }
        s.stream("small", "UPDATE", "A", json!({ "max_consumers": 3 })).await;

        s.consumer("small", "A", "many", json!({ "max_ack_pending": 51 })).await;
        s.consumer("small", "B", "unlimited", json!({ "max_ack_pending": -1 })).await;
        for name in ["x", "y", "z", "x"] {
            s.consumer("small", "A", name, json!({})).await;
        }
        s.request("small", INFO, "", USAGE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_account_limits_its_bytes() {
    compare(ACCOUNTS, async |s| {
        for (name, storage) in [("F", "file"), ("M", "memory")] {
            s.stream("small", "CREATE", name, json!({ "storage": storage, "max_bytes": 301 })).await;
            s.stream("small", "CREATE", name, json!({ "storage": storage })).await;
            for _ in 0..6 {
                s.request("small", name, &"x".repeat(40), &[]).await;
            }
        }
        s.request("small", INFO, "", USAGE).await;
        s.request("small", "$JS.API.STREAM.PURGE.F", "", &["/purged"]).await;
        s.request("small", "F", "fits again", &[]).await;

        for (verb, name, max_bytes) in [
            ("UPDATE", "F", 200),
            ("CREATE", "G", 101),
            ("CREATE", "G", 100),
            ("UPDATE", "F", 201),
            ("UPDATE", "F", 50),
        ] {
            s.stream("small", verb, name, json!({ "max_bytes": max_bytes })).await;
        }
        s.request("small", INFO, "", USAGE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_server_limits_the_bytes_of_all_accounts_and_reports_them() {
    const CONFIGURATION: &str = "
        jetstream { max_mem: 1000, max_file: 1000 }
        accounts {
          A: { jetstream: enabled, users: [{user: a, password: a}] }
          B: { jetstream: enabled, users: [{user: b, password: b}] }
          SYS: { users: [{user: admin, password: admin}] }
        }
        system_account: SYS";

    compare(CONFIGURATION, async |s| {
        for (name, storage) in [("F", "file"), ("M", "memory")] {
            s.stream("a", "CREATE", name, json!({ "storage": storage, "max_bytes": 600 })).await;
            s.stream("b", "CREATE", name, json!({ "storage": storage, "max_bytes": 401 })).await;
            s.stream("b", "CREATE", name, json!({ "storage": storage })).await;
            for user in ["a", "a", "b", "b", "b", "a"] {
                s.request(user, name, &"x".repeat(250), &[]).await;
            }
        }

        let totals =
            ["/data/accounts", "/data/streams", "/data/messages", "/data/storage", "/data/reserved_storage"];
        s.request("admin", "$SYS.REQ.SERVER.PING.JSZ", "", &totals).await;
        let details = ["/data/account_details/0/name", "/data/account_details/0/storage"];
        s.request("admin", "$SYS.REQ.SERVER.PING.JSZ", r#"{"account": "B"}"#, &details).await;

        s.request("b", "$JS.API.STREAM.PURGE.F", "", &["/purged"]).await;
        s.request("a", "F", "fits again", &[]).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn an_account_limits_the_size_of_each_stream() {
    compare(ACCOUNTS, async |s| {
        for (verb, storage, max_bytes) in [
            ("CREATE", "file", -1),
            ("CREATE", "file", 1025),
            ("CREATE", "memory", 100),
            ("CREATE", "file", 1024),
            ("UPDATE", "file", -1),
            ("UPDATE", "file", 1025),
        ] {
            s.stream("sized", verb, "S", json!({ "storage": storage, "max_bytes": max_bytes })).await;
        }
        s.request("sized", INFO, "", USAGE).await;
    })
    .await;
}
