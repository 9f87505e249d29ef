//! Stream archives are compatible: each server restores an archive of the other one completely.
//!
//! The client does the same as a backup tool, and only over the NATS protocol: it acknowledges the chunks of an archive,
//! stores the configuration from the response, and later sends both back.

use crate::client::{Client, Message};
use crate::servers;
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::{PATIENCE, eventually};
use serde_json::{Value, json};

const MESSAGES: u64 = 400;

/// Sends JetStream API requests to one server.
struct ApiClient {
    client: Client,
    requests: usize,
}

/// A stream, as exported by a server.
struct Archive {
    config: Value,
    bytes: Vec<u8>,
    /// The headers of the last message, which ends the archive.
    end_headers: String,
}

impl ApiClient {
    async fn connect(port: u16) -> Self {
        let mut client = Client::connect(port).await;
        client.subscribe("_INBOX.t.*").await;
        client.subscribe("archive").await;
        client.subscribe("pulled").await;
        client.flush().await;
        Self { client, requests: 0 }
    }

    /// Publishes a message and returns the response. Nothing else may arrive.
    async fn request(&mut self, subject: &str, headers: &[String], payload: &[u8]) -> Message {
        self.requests += 1;
        let inbox = format!("_INBOX.t.{}", self.requests);
        self.client.publish(subject, Some(&inbox), headers, payload).await;
        let has_response = |client: &Client| client.messages().iter().any(|message| message.subject == inbox);
        assert!(self.client.read_until(PATIENCE, has_response).await, "no response to {subject}");
        let (messages, errors) = self.client.take();
        assert!(errors.is_empty(), "{errors:?}");
        messages.into_iter().find(|message| message.subject == inbox).expect("a response")
    }

    async fn call(&mut self, api: &str, body: Value) -> Value {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let response = self.request(&format!("$JS.API.{api}"), &[], &body).await;
        serde_json::from_slice(&response.payload)
            .unwrap_or_else(|error| panic!("{api}: {error}: {response:?}"))
    }

    /// Creates a stream with headers and deleted messages, and consumers with pending acks.
    async fn create_stream(&mut self) {
        self.call("STREAM.DELETE.A", Value::Null).await;
        let subjects = json!(["a.>"]);
        let config = json!({ "name": "A", "subjects": subjects, "allow_direct": true, "max_msgs": 10_000 });
        self.call("STREAM.CREATE.A", config).await;
        for n in 0..MESSAGES {
            let id = format!("Nats-Msg-Id: {n}");
            let headers: &[String] = if n % 3 == 0 { &[id] } else { &[] };
            // Half of the payloads compress well.
            let noise = |at: u64| (n * 7_919 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0];
            let payload: Vec<u8> = if n % 2 == 0 {
                (0..n * 5).map(noise).collect()
            } else {
                format!("tenant-{} ", n % 9).repeat(80).into_bytes()
            };
            self.request(&format!("a.{}", n % 11), headers, &payload).await;
        }
        for seq in [1, 2, 77, MESSAGES] {
            self.call("STREAM.MSG.DELETE.A", json!({ "seq": seq })).await;
        }
        for (name, config) in [
            ("pull", json!({ "ack_policy": "explicit", "max_deliver": 5, "ack_wait": 900_000_000_000_u64 })),
            ("some", json!({ "ack_policy": "all", "filter_subject": "a.3", "deliver_policy": "new" })),
            ("push", json!({ "ack_policy": "none", "deliver_subject": "nobody.listens" })),
        ] {
            let mut config = config;
            config["durable_name"] = name.into();
            config["name"] = name.into();
            let body = json!({ "stream_name": "A", "config": config });
            let created = self.call(&format!("CONSUMER.CREATE.A.{name}"), body).await;
            assert!(created["error"].is_null(), "{created}");
        }
        // Nine deliveries: three are acknowledged, and one is rejected and delivered again.
        let mut deliveries = Vec::new();
        for _ in 0..9 {
            deliveries.push(self.pull_message().await);
        }
        for (nth, ack_type) in [(0, "+ACK"), (1, "+ACK"), (5, "+ACK"), (3, "-NAK")] {
            let ack_subject = deliveries[nth].reply.clone().expect("an ack subject");
            self.request(&ack_subject, &[], ack_type.as_bytes()).await;
        }
        self.pull_message().await;
    }

    /// Pulls the next message of the consumer `pull`.
    async fn pull_message(&mut self) -> Message {
        self.client.publish("$JS.API.CONSUMER.MSG.NEXT.A.pull", Some("pulled"), &[], b"1").await;
        assert!(self.client.read_until(PATIENCE, |client| !client.messages().is_empty()).await);
        self.client.take().0.remove(0)
    }

    async fn archive(&mut self, options: Value) -> Archive {
        let mut body = options;
        body["deliver_subject"] = "archive".into();
        let body = body.to_string();
        self.client.publish("$JS.API.STREAM.SNAPSHOT.A", Some("_INBOX.t.s"), &[], body.as_bytes()).await;
        let (mut config, mut bytes, mut end_headers) = (Value::Null, Vec::new(), None);
        // The response may arrive after the chunks.
        while config.is_null() || end_headers.is_none() {
            assert!(self.client.read_until(PATIENCE, |client| !client.messages().is_empty()).await);
            for message in self.client.take().0 {
                if message.subject == "_INBOX.t.s" {
                    let response: Value = serde_json::from_slice(&message.payload).expect("JSON");
                    assert!(response["error"].is_null(), "{response}");
                    config = response["config"].clone();
                    continue;
                }
                assert_eq!(message.subject, "archive");
                if message.payload.is_empty() {
                    end_headers = Some(message.headers);
                } else {
                    bytes.extend_from_slice(&message.payload);
                    if let Some(reply) = message.reply {
                        self.client.publish(&reply, None, &[], b"").await;
                    }
                }
            }
        }
        Archive { config, bytes, end_headers: end_headers.unwrap_or_default() }
    }

    /// Restores a stream, and returns the final response.
    async fn restore(&mut self, config: &Value, bytes: &[u8]) -> Value {
        self.call("STREAM.DELETE.A", Value::Null).await;
        let started = self.call("STREAM.RESTORE.A", json!({ "config": config, "state": {} })).await;
        let Some(subject) = started["deliver_subject"].as_str().filter(|subject| !subject.is_empty()) else {
            return started;
        };
        for chunk in bytes.chunks(20_000) {
            let ack = self.request(subject, &[], chunk).await;
            assert!(ack.payload.is_empty() && ack.headers.is_empty(), "{ack:?}");
        }
        let response = self.request(subject, &[], b"").await;
        serde_json::from_slice(&response.payload).unwrap_or_else(|error| panic!("{error}: {response:?}"))
    }

    /// The counts and sequences of the stream. They are all null if it does not exist.
    async fn counts(&mut self) -> Value {
        let info = self.call("STREAM.INFO.A", Value::Null).await;
        let names = ["messages", "first_seq", "last_seq", "num_deleted", "consumer_count"];
        names.into_iter().map(|name| (name, info["state"][name].clone())).collect()
    }

    /// The configuration, state and messages of the stream and its consumers, without values that differ between servers.
    async fn comparable_state(&mut self) -> Vec<Value> {
        let mut info = self.call("STREAM.INFO.A", Value::Null).await;
        // An archive does not contain the time of a deleted message.
        info["state"]["last_ts"] = Value::Null;
        let mut state = vec![json!({ "config": info["config"], "state": info["state"] })];
        let consumers = self.call("CONSUMER.LIST.A", Value::Null).await;
        let mut consumers = consumers["consumers"].as_array().cloned().unwrap_or_default();
        consumers.sort_by_key(|consumer| consumer["name"].to_string());
        for consumer in &consumers {
            let numbers =
                ["num_pending", "num_ack_pending", "num_redelivered"].map(|name| consumer[name].clone());
            let positions = ["delivered", "ack_floor"].map(|name| consumer[name]["stream_seq"].clone());
            let counts = ["delivered", "ack_floor"].map(|name| consumer[name]["consumer_seq"].clone());
            state.push(json!([consumer["name"], consumer["config"], numbers, positions, counts]));
        }
        for seq in 1..=MESSAGES {
            let response = self.call("STREAM.MSG.GET.A", json!({ "seq": seq })).await;
            state.push(json!([response["message"], response["error"]["err_code"]]));
        }
        state.iter_mut().for_each(normalize);
        state
    }
}

/// Removes the metadata of the server, and reduces times to milliseconds, which is the precision of our server.
fn normalize(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("metadata");
            fields.values_mut().for_each(normalize);
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::String(text) if text.len() > 19 && text.ends_with('Z') && text.contains('T') => {
            let fraction = text.split_once('.').map_or("", |(_, rest)| rest.trim_end_matches('Z'));
            let fraction: String = fraction.chars().chain("000".chars()).take(3).collect();
            *text = format!("{}.{fraction}", &text[..19]);
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Compares item by item, so that a failure shows only the first difference.
fn assert_same(actual: &[Value], expected: &[Value]) {
    for (actual, expected) in actual.iter().zip(expected) {
        assert_eq!(actual, expected);
    }
    assert_eq!(actual.len(), expected.len());
}

async fn start_both(dir: &std::path::Path) -> (NatsServer, NatsServer, ApiClient, ApiClient) {
    let real = servers::original(dir).await;
    let ours = servers::ours(dir).await;
    let real_client = ApiClient::connect(real.port()).await;
    let our_client = ApiClient::connect(ours.port()).await;
    (real, ours, real_client, our_client)
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn each_server_restores_archives_of_the_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_real, _ours, mut real_client, mut our_client) = start_both(dir.path()).await;
    real_client.create_stream().await;
    our_client.create_stream().await;
    let our_state = our_client.comparable_state().await;
    // With chunks of 1 KiB, the window of unacknowledged chunks is full many times.
    for options in [json!({}), json!({ "chunk_size": 1024, "window_size": 8192 })] {
        let real_state = real_client.comparable_state().await;
        let archive = real_client.archive(options.clone()).await;
        let restored = our_client.restore(&archive.config, &archive.bytes).await;
        assert!(restored["error"].is_null(), "{restored}");
        assert_same(&our_client.comparable_state().await, &real_state);
        // The same stream goes back to the real server.
        let returned = our_client.archive(options.clone()).await;
        assert_eq!(returned.end_headers, archive.end_headers);
        let restored = real_client.restore(&returned.config, &returned.bytes).await;
        assert!(restored["error"].is_null(), "{restored}");
        assert_same(&real_client.comparable_state().await, &real_state);

        our_client.create_stream().await;
        let archive = our_client.archive(options).await;
        let ratio = archive.bytes.len() * 100 / returned.bytes.len();
        assert!((80..120).contains(&ratio), "{ratio} %");
        let (before, restored) =
            (our_client.comparable_state().await, real_client.restore(&archive.config, &archive.bytes).await);
        assert!(restored["error"].is_null(), "{restored}");
        assert_same(&real_client.comparable_state().await, &before);
        assert_eq!(before[2..4], our_state[2..4], "the same consumers");
        // The restored consumers continue at the same message.
        let (ours, real) = (our_client.pull_message().await, real_client.pull_message().await);
        assert_eq!((ours.subject, ours.payload), (real.subject, real.payload));
        real_client.create_stream().await;
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn both_servers_reject_the_same_archives_and_restore_the_same_messages() {
    let dir = tempfile::tempdir().expect("a directory");
    let our_server = servers::ours(dir.path()).await;
    let mut our_client = ApiClient::connect(our_server.port()).await;
    our_client.create_stream().await;
    let archive = our_client.archive(json!({})).await;
    let bytes = &archive.bytes;
    let mut damaged = bytes.clone();
    damaged[bytes.len() / 2] ^= 1;
    let with = |name: &str, value: Value| {
        let mut config = archive.config.clone();
        config[name] = value;
        config
    };
    let same = || archive.config.clone();
    for (case, config, bytes) in [
        ("empty", same(), &[][..]),
        ("not an archive", same(), &b"this is no archive at all"[..]),
        ("damaged", same(), &damaged[..]),
        ("truncated", same(), &bytes[..bytes.len() - 60]),
        ("messages above the size limit", with("max_msg_size", json!(900)), &bytes[..]),
        ("too many consumers", with("max_consumers", json!(1)), &bytes[..]),
        ("too many replicas", with("num_replicas", json!(3)), &bytes[..]),
        ("another stream name", with("name", json!("B")), &bytes[..]),
        ("invalid configuration", with("max_age", json!(1)), &bytes[..]),
        ("lower limit of messages", with("max_msgs", json!(20)), &bytes[..]),
        ("lower limit of messages for each subject", with("max_msgs_per_subject", json!(2)), &bytes[..]),
        ("expired messages", with("max_age", json!(100_000_000)), &bytes[..]),
        ("memory storage", with("storage", json!("memory")), &bytes[..]),
    ] {
        // After a failed restore, the original can bring messages of the deleted stream into the next one.
        let real_dir = tempfile::tempdir().expect("a directory");
        let real_server = servers::original(real_dir.path()).await;
        let mut real_client = ApiClient::connect(real_server.port()).await;

        let responses = [real_client.restore(&config, bytes).await, our_client.restore(&config, bytes).await];
        let [real, ours] =
            responses.map(|response| (response["error"]["err_code"].clone(), response["type"].clone()));
        assert_eq!(ours, real, "{case}");

        // The servers write blocks of different sizes, so they restore different parts of a damaged archive.
        if case == "damaged" || case == "truncated" {
            continue;
        }
        eventually(case, async || {
            let real = real_client.counts().await;
            let ours = our_client.counts().await;
            // Expired messages are deleted a moment after the restore.
            let is_expiring =
                case == "expired messages" && real["messages"].as_u64().is_some_and(|count| count > 0);
            if ours == real && !is_expiring { Ok(()) } else { Err(format!("ours: {ours}, real: {real}")) }
        })
        .await;
    }
}
