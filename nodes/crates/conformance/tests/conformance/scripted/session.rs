//! Runs a script with several users on both programs, and compares what the users receive.
//!
//! The password of each user is its name. Values that differ in each run, such as times, are left out.

use crate::client::{Client, Message};
use crate::servers::OURS;
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::{PATIENCE, eventually, needs};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Fields of JSON whose values differ between two runs.
const VARYING_FIELDS: [&str; 6] = ["rtt", "start", "stop", "id", "timestamp", "server"];

pub(super) fn programs() -> [PathBuf; 2] {
    [OURS.into(), needs::original_nats_server()]
}

pub(super) async fn compare(configuration: &str, script: impl AsyncFn(&mut Session)) {
    let mut transcripts = Vec::new();
    for program in programs() {
        let dir = tempfile::tempdir().expect("a directory");
        let server = NatsServer::start_with(&program, dir.path(), configuration).await;
        let mut session = Session { server, clients: BTreeMap::new(), requests: 0, transcript: Vec::new() };
        script(&mut session).await;
        transcripts.push(session.transcript);
    }

    let [ours, original] = &transcripts[..] else { unreachable!("there are two programs") };
    let different = ours.iter().zip(original).filter(|(ours, original)| ours != original);
    let report: String =
        different.map(|(ours, original)| format!("    ours: {ours}\noriginal: {original}\n")).collect();
    assert!(report.is_empty(), "\n{report}");
    assert_eq!(ours.len(), original.len());
}

/// Whether a program finds a configuration valid.
pub(super) fn is_valid(program: &Path, configuration: &str) -> bool {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, configuration).expect("written");
    let checked = std::process::Command::new(program).arg("-t").arg("-c").arg(file.path()).output();
    checked.expect("the program runs").status.success()
}

/// A running server, and one connection for each user that has done something.
pub(super) struct Session {
    server: NatsServer,
    clients: BTreeMap<String, Client>,
    requests: u64,
    transcript: Vec<String>,
}

impl Session {
    async fn client(&mut self, user: &str) -> &mut Client {
        if !self.clients.contains_key(user) {
            let mut client = Client::log_in(self.server.port(), user).await;
            client.subscribe(&format!("inbox.{user}.>")).await;
            client.flush().await;
            self.clients.insert(user.to_owned(), client);
        }
        self.clients.get_mut(user).expect("connected")
    }

    pub(super) fn note(&mut self, line: String) {
        self.transcript.push(line);
    }

    pub(super) fn disconnect(&mut self, user: &str) {
        self.clients.remove(user);
    }

    pub(super) async fn restart(&mut self) {
        self.clients.clear();
        self.server.restart().await;
    }

    pub(super) async fn subscribe(&mut self, user: &str, subject: &str) {
        let client = self.client(user).await;
        client.subscribe(subject).await;
        client.flush().await;
    }

    pub(super) async fn publish(&mut self, user: &str, subject: &str, reply: Option<&str>, body: &str) {
        self.publish_with(user, subject, reply, &[], body).await;
    }

    pub(super) async fn publish_with(
        &mut self,
        user: &str,
        subject: &str,
        reply: Option<&str>,
        headers: &[&str],
        body: &str,
    ) {
        let headers: Vec<String> = headers.iter().map(|line| (*line).to_owned()).collect();
        let client = self.client(user).await;
        client.publish(subject, reply, &headers, body.as_bytes()).await;
        client.flush().await;
    }

    /// Waits for at least `count` messages, and notes everything that the user has received.
    pub(super) async fn receive(&mut self, user: &str, count: usize) -> Vec<Message> {
        let client = self.client(user).await;
        client.read_until(PATIENCE, |client| client.messages().len() >= count).await;
        client.flush().await;
        let (messages, errors) = client.take();

        // The order in which the subscriptions of one client get a message is not defined.
        let mut lines: Vec<String> = messages.iter().map(describe).collect();
        lines.sort();
        self.note(format!("{user} receives {lines:?} {errors:?}"));
        assert!(messages.len() >= count, "{:#?}", self.transcript);
        messages
    }

    /// Waits for a message on a subject, and notes everything that the user has received, in order.
    pub(super) async fn receive_up_to(&mut self, user: &str, subject: &str) {
        let client = self.client(user).await;
        let has_arrived =
            |client: &Client| client.messages().iter().any(|message| message.subject == subject);
        assert!(client.read_until(PATIENCE, has_arrived).await, "nothing on {subject}");

        let (messages, errors) = client.take();
        let lines: Vec<String> = messages.iter().map(describe).collect();
        self.note(format!("{user} receives {lines:?} {errors:?}"));
    }

    /// Waits for a flow control request, and returns its reply subject. Earlier messages are dropped.
    pub(super) async fn flow_control_request(&mut self, user: &str) -> String {
        let reply = |client: &Client| {
            let replies = client.messages().iter().filter_map(|message| message.reply.clone());
            replies.into_iter().find(|reply| reply.starts_with("$JS.FC."))
        };
        let client = self.client(user).await;
        client.read_until(PATIENCE, |client| reply(client).is_some()).await;

        let found = reply(client).expect("a flow control request");
        client.take();
        found
    }

    /// Returns the response to a request, without noting it. A response that is not JSON becomes a string.
    pub(super) async fn ask(&mut self, user: &str, subject: &str, body: &str) -> Value {
        self.requests += 1;
        let reply = format!("inbox.{user}.{}", self.requests);
        self.publish(user, subject, Some(&reply), body).await;

        let client = self.client(user).await;
        client.read_until(PATIENCE, |client| !client.messages().is_empty()).await;
        let (messages, errors) = client.take();
        let [response] = &messages[..] else { panic!("{subject}: {messages:?} {errors:?}") };
        serde_json::from_slice(&response.payload).unwrap_or_else(|_| json!(describe(response)))
    }

    /// Notes the error of a request, and the values at the JSON `pointers`. Without any, it notes the whole response.
    pub(super) async fn request(&mut self, user: &str, subject: &str, body: &str, pointers: &[&str]) {
        let response = self.ask(user, subject, body).await;
        let values: Vec<Option<&Value>> = pointers.iter().map(|pointer| response.pointer(pointer)).collect();
        let is_whole = pointers.is_empty() || response.is_string();
        let noted = if is_whole { response.clone() } else { json!([response["error"], values]) };
        self.note(format!("{user} {subject} {body}: {noted}"));
    }

    /// Creates or updates a stream. `fields` are those of its configuration besides the name.
    pub(super) async fn stream(&mut self, user: &str, verb: &str, name: &str, mut fields: Value) {
        fields["name"] = json!(name);
        self.request(user, &format!("$JS.API.STREAM.{verb}.{name}"), &fields.to_string(), &["/config/name"])
            .await;
    }

    pub(super) async fn consumer(&mut self, user: &str, stream: &str, name: &str, mut config: Value) {
        config["durable_name"] = json!(name);
        config["ack_policy"] = json!("explicit");
        let subject = format!("$JS.API.CONSUMER.CREATE.{stream}.{name}");
        let body = json!({ "stream_name": stream, "config": config }).to_string();
        self.request(user, &subject, &body, &["/config/max_ack_pending"]).await;
    }

    /// Waits until a stream has exactly this number of messages.
    pub(super) async fn await_messages(&mut self, user: &str, stream: &str, count: u64) {
        let subject = format!("$JS.API.STREAM.INFO.{stream}");
        eventually("the stream has its messages", async || {
            let info = self.ask(user, &subject, "").await;
            if info["state"]["messages"] == count { Ok(()) } else { Err(info.to_string()) }
        })
        .await;
    }
}

fn describe(message: &Message) -> String {
    let Message { subject, reply, headers, payload } = message;

    // These reply subjects end with generated tokens.
    let generated = |reply: &str| ["_R_.", "$JS.ACK."].into_iter().find(|prefix| reply.starts_with(prefix));
    // The original has one space too many in the line of an event.
    let reply = reply.as_deref().filter(|reply| !reply.is_empty());
    let reply = reply.map(|reply| generated(reply).unwrap_or(reply));

    let header = |line: &str| match line.split_once(": ") {
        Some((name, value)) => format!("{name}: {}", without_varying(value)),
        None => line.to_owned(),
    };
    let headers: Vec<String> = headers.lines().map(header).collect();
    format!("{subject} {reply:?} {headers:?} {}", without_varying(&String::from_utf8_lossy(payload)))
        .replace('"', "'")
}

/// Sorts the fields of JSON, and removes those that vary. Other texts stay as they are.
fn without_varying(text: &str) -> String {
    fn strip(value: &mut Value) {
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|name, _| !VARYING_FIELDS.contains(&name.as_str()));
            fields.values_mut().for_each(strip);
            fields.sort_keys();
        }
    }

    let Ok(mut value) = serde_json::from_str::<Value>(text) else { return text.to_owned() };
    strip(&mut value);
    value.to_string()
}
