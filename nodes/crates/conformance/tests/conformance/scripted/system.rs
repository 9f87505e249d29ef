//! The system account: events about clients, and requests for the state of the server.

use super::session::compare;

const ACCOUNTS: &str = "
server_name: one
server_tags: [east]
jetstream {}
accounts {
  A: { jetstream: enabled, users: [{user: a, password: a}] }
  SYS: { users: [{user: sys, password: sys}] }
}
system_account: SYS";

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_system_account_sees_clients_come_and_go() {
    compare(ACCOUNTS, async |s| {
        s.subscribe("sys", "$SYS.ACCOUNT.A.CONNECT").await;
        s.subscribe("sys", "$SYS.ACCOUNT.A.DISCONNECT").await;
        s.subscribe("a", "x").await;
        s.receive("sys", 1).await;

        s.publish("a", "x", None, "12345").await;
        s.publish("a", "y", None, "1").await;
        s.receive("a", 1).await;
        s.disconnect("a");
        s.receive("sys", 1).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_system_account_asks_for_the_state_of_the_server() {
    compare(ACCOUNTS, async |s| {
        s.stream("a", "CREATE", "S", serde_json::json!({})).await;
        s.request("a", "$SYS.REQ.SERVER.PING.VARZ", "", &[]).await;

        let server = ["/server/name", "/server/host", "/server/jetstream"];
        for (page, options, pointers) in [
            ("", "", &["/statsz/connections", "/statsz/total_connections"][..]),
            (".STATSZ", r#"{"server_name":"on","tags":["east"]}"#, &["/statsz/connections"]),
            (".VARZ", "{}", &["/data/server_name", "/data/max_payload"]),
            (".CONNZ", r#"{"subscriptions":true,"limit":1}"#, &["/data/connections/0/subscriptions_list"]),
            (".JSZ", r#"{"account":"A","streams":true}"#, &["/data/account_details/0/stream_detail/0/name"]),
            (".JSZ", r#"{"accounts":true,"offset":1}"#, &["/data/account_details/0/name"]),
            (".CONNZ", r#"{"acc":"A"}"#, &["/data/num_connections"]),
            (".HEALTHZ", "", &["/data/status"]),
            (".HEALTHZ", r#"{"account":"A","stream":"S"}"#, &["/data/status"]),
            (".IDZ", "", &["/name", "/host"]),
            (".UNKNOWN", "", &[]),
        ] {
            s.request("sys", &format!("$SYS.REQ.SERVER.PING{page}"), options, &[pointers, &server].concat())
                .await;
        }

        let missing = s.ask("sys", "$SYS.REQ.SERVER.PING.HEALTHZ", r#"{"account":"A","stream":"X"}"#).await;
        assert_ne!(missing["data"]["status"], "ok");

        // Only the second request is for this server.
        s.publish("sys", "$SYS.REQ.SERVER.PING.VARZ", Some("inbox.sys.other"), r#"{"server_name":"two"}"#)
            .await;
        let identity = s.ask("sys", "$SYS.REQ.SERVER.PING.IDZ", "").await;
        let subject = format!("$SYS.REQ.SERVER.{}.VARZ", identity["id"].as_str().expect("an ID"));
        let varz = s.ask("sys", &subject, "").await;
        assert_eq!(varz["data"]["server_id"], identity["id"]);
        assert_eq!(s.ask("sys", &subject, "{").await["error"]["code"], 400);
    })
    .await;
}
