//! Encryption at rest: the same script against both servers.
//!
//! ```text
//!  clear ─► a key ─► kill ─► a wrong key, no key ─► a new key ─► the other cipher
//! ```
//!
//! After each step, all messages and the consumer exist, and no file contains a subject, a header or a payload.
//!
//! The servers differ in two points. Without the right key, the original starts without the streams, and ours does not
//! start. With a new key, the original cannot read its consumers, and ours keeps them.

use crate::servers;
use async_nats::HeaderMap;
use async_nats::jetstream::consumer::pull::Config as PullConfig;
use async_nats::jetstream::stream::Config as StreamConfig;
use async_nats::jetstream::{self, Context};
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::process::{Process, Signal};
use cloudlysis_testkit::{eventually, needs};
use std::path::{Path, PathBuf};

/// It is part of every subject, header and payload.
const SECRET: &str = "confidential";
const MESSAGES_PER_STEP: u64 = 5;

#[tokio::test]
async fn our_server_encrypts_its_store() {
    let behaviour = Behaviour {
        wrong_key: "is encrypted with another key",
        no_key: "no key is given",
        keeps_consumers_with_new_key: true,
    };
    run_with_each_cipher(Path::new(servers::OURS), &behaviour).await;
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_original_encrypts_its_store() {
    let behaviour = Behaviour {
        wrong_key: "Error decrypting",
        no_key: "Error decrypting",
        keeps_consumers_with_new_key: false,
    };
    run_with_each_cipher(&needs::original_nats_server(), &behaviour).await;
}

/// What is different between the servers.
struct Behaviour {
    /// A part of the log after a start with a wrong key.
    wrong_key: &'static str,
    /// A part of the log after a start without a key.
    no_key: &'static str,
    keeps_consumers_with_new_key: bool,
}

async fn run_with_each_cipher(program: &Path, behaviour: &Behaviour) {
    for (cipher, other_cipher) in [("chacha", "aes"), ("aes", "chacha")] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = Store::create(program, dir.path()).await;
        assert_ne!(store.readable_files(), [] as [PathBuf; 0], "a clear store is readable");

        let first = format!("key: first-key, cipher: {cipher}");

        // The original keeps its clear index of subjects until it has stored a message with the key, and stops.
        store.server.configure(&configuration(&first));
        store.server.restart().await;
        store.publish().await;

        store.restart_encrypted(&first).await;
        store.server.kill();
        store.restart_encrypted(&first).await;

        store.server.kill();
        store.assert_refused(&format!("key: wrong-key, cipher: {cipher}"), behaviour.wrong_key).await;
        store.assert_refused("", behaviour.no_key).await;
        store.restart_encrypted(&first).await;

        store.has_consumer = behaviour.keeps_consumers_with_new_key;
        store.restart_encrypted(&format!("key: second-key, prev_key: first-key, cipher: {cipher}")).await;
        store.restart_encrypted(&format!("key: second-key, cipher: {cipher}")).await;

        store.server.kill();
        store.assert_refused(&first, behaviour.wrong_key).await;
        store.restart_encrypted(&format!("key: second-key, cipher: {other_cipher}")).await;
    }
}

/// A server, and what its store must contain.
struct Store<'p> {
    program: &'p Path,
    dir: &'p Path,
    server: NatsServer,
    messages: u64,
    has_consumer: bool,
}

impl<'p> Store<'p> {
    /// Starts without a key, and creates a stream with messages and a consumer.
    async fn create(program: &'p Path, dir: &'p Path) -> Self {
        let server = NatsServer::start(program, dir).await;
        let mut store = Self { program, dir, server, messages: 0, has_consumer: true };

        let subjects = vec![format!("{SECRET}.>")];
        let config = StreamConfig { name: "ORDERS".into(), subjects, ..StreamConfig::default() };
        let stream = store.context().await.create_stream(config).await.expect("a stream");
        let consumer = PullConfig {
            durable_name: Some("reader".into()),
            filter_subject: format!("{SECRET}.*"),
            ..PullConfig::default()
        };
        stream.create_consumer(consumer).await.expect("a consumer");

        store.publish().await;
        store
    }

    async fn context(&self) -> Context {
        jetstream::new(async_nats::connect(self.server.url()).await.expect("connected"))
    }

    async fn publish(&mut self) {
        let context = self.context().await;
        for _ in 0..MESSAGES_PER_STEP {
            self.messages += 1;
            let (subject, header, payload) = message(self.messages);
            let mut headers = HeaderMap::new();
            headers.insert("Note", header);

            let ack = context.publish_with_headers(subject, headers, payload.into()).await.expect("sent");
            assert_eq!(ack.await.expect("stored").sequence, self.messages);
        }
    }

    /// Restarts with these fields in the `jetstream` block, publishes more, and checks the messages and the files.
    async fn restart_encrypted(&mut self, fields: &str) {
        self.server.configure(&configuration(fields));
        self.server.restart().await;
        self.publish().await;

        let stream = self.context().await.get_stream("ORDERS").await.expect(fields);
        for sequence in 1..=self.messages {
            let stored = stream.get_raw_message(sequence).await.expect(fields);
            let header = stored.headers.get("Note").expect("a header").to_string();
            let payload = String::from_utf8_lossy(&stored.payload).into_owned();
            assert_eq!((stored.subject.to_string(), header, payload), message(sequence), "{fields}");
        }

        let consumer = stream.consumer_info("reader").await.ok();
        let pending = consumer.map(|consumer| consumer.num_pending);
        assert_eq!(pending, self.has_consumer.then_some(self.messages), "{fields}");
        assert_eq!(self.readable_files(), [] as [PathBuf; 0], "{fields}");
    }

    /// Starts another process on the store, which must log this text. The server must not be running.
    async fn assert_refused(&self, fields: &str, text: &str) {
        let file = self.dir.join("refused.conf");
        std::fs::write(&file, configuration(fields)).expect("written");
        let [dir, file] = [self.dir, &file].map(|path| path.to_str().expect("a path that is text"));
        let arguments = ["-js", "-sd", dir, "-a", "127.0.0.1", "-p", "-1", "-c", file];
        let mut process = Process::start("refused", self.program, &arguments, self.dir);

        eventually("the server is ready or has ended", async || {
            let is_settled = process.ended().is_some() || process.log().contains("Server is ready");
            is_settled.then_some(()).ok_or_else(|| process.log())
        })
        .await;
        assert!(process.log().contains(text), "{fields}: {}", process.log());

        // An orderly stop gives the server the chance to write to its store.
        if process.ended().is_none() {
            process.signal(Signal::TERM);
            process.exit().await;
        }
    }

    fn readable_files(&self) -> Vec<PathBuf> {
        let has_secret =
            |bytes: Vec<u8>| bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes());
        let mut files = files_below(self.dir);
        files.retain(|file| std::fs::read(file).is_ok_and(has_secret));
        files
    }
}

fn configuration(fields: &str) -> String {
    format!("jetstream {{ {fields} }}")
}

/// The subject, the header and the payload of a message.
fn message(sequence: u64) -> (String, String, String) {
    (
        format!("{SECRET}.{sequence}"),
        format!("{SECRET} note {sequence}"),
        format!("{SECRET} order {sequence}"),
    )
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_below(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}
