//! A test harness: a broker and its clients, which send and receive bytes.

mod accounts;
mod archives;
mod asking;
mod consuming;
mod interest;
mod outage;
mod publishing;

use super::{Config, Input, NatsServer, Output};
use crate::jetstream;
use crate::nats::{Auth, ConnectionId, Info, Limits, server};
use bytes::Bytes;
use cloudlysis_machine::driver::{Checks, Driver, Released};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::store::memory::MemoryStore;
use cloudlysis_machine::time::{Mono, Now, Wall};
use std::collections::BTreeMap;

const JETSTREAM: jetstream::Limits = jetstream::Limits {
    streams_max: 32,
    replicas_max: 1,
    consumers_per_stream_max: 32,
    messages_per_stream_max: 1_000_000,
    message_ids_per_stream_max: 1_000_000,
    run_messages: 1 << 16,
    message_bytes_max: 1 << 20,
    ack_pending_max: 10_000,
    waiting_max: 512,
    request_batch_max: None,
    memory_bytes_max: None,
    storage_bytes_max: None,
    deliveries_per_step_max: 256,
    expiries_per_step_max: 256,
    flush_gap_ms: 100,
};

fn config() -> Config {
    let info = Info {
        server_id: "N1".into(),
        server_name: "test".into(),
        version: "2.12.0".into(),
        proto: 1,
        git_commit: "test".into(),
        go: "rust".into(),
        host: "127.0.0.1".into(),
        port: 4222,
        headers: true,
        auth_required: false,
        tls_required: false,
        tls_verify: false,
        tls_available: false,
        max_payload: 0,
        jetstream: false,
        client_id: 0,
        client_ip: String::new(),
        nonce: None,
        domain: None,
        connect_urls: Vec::new(),
        ldm: false,
        connect_info: false,
        remote_account: None,
        api_lvl: 1,
    };
    let (auth, limits, host_account) = (Auth::Open, Limits::DEFAULT, "$G".into());
    let server = server::Config { info, auth, limits, host_account, seed: 7 };
    Config { server, jetstream: Some(JETSTREAM), domain: Some("hub".into()) }
}

struct Harness {
    config: Config,
    store: MemoryStore,
    broker: Driver<NatsServer>,
    now: Now,
    received: BTreeMap<u64, Vec<u8>>,
}

fn boot(config: &Config, store: &mut MemoryStore) -> Driver<NatsServer> {
    Driver::recover(config.clone(), store, Checks::EveryTurn, InjectedFaults::NONE).expect("recovers")
}

impl Harness {
    /// A harness with one connected client.
    fn new() -> Self {
        let mut store = MemoryStore::default();
        let broker = boot(&config(), &mut store);
        let now = Now { mono: Mono::ZERO, wall: Wall::from_ms(1_795_231_870_000) };
        let mut harness = Self { config: config(), store, broker, now, received: BTreeMap::new() };
        harness.connect(1);
        harness
    }

    fn connect(&mut self, client: u64) {
        let connection = ConnectionId(client);
        self.turn(Input::Client(server::Input::Connected {
            connection,
            address: "127.0.0.1".into(),
            nonce: None,
        }));
        let options = r#""verbose":false,"pedantic":false,"headers":true,"no_responders":true"#;
        self.send(
            client,
            &format!("CONNECT {{{options},\"user\":\"{client}\"}}\r\nSUB _INBOX.{client}.> 1\r\nPING\r\n"),
        );
    }

    /// Processes an input like the shell of the broker: first without the store, then the remaining inputs with it.
    fn turn(&mut self, input: Input) {
        let mut inputs = vec![input];
        if matches!(inputs[..], [Input::Client(_)]) {
            let released = self.broker.turn_without_store(self.now, inputs.drain(..)).expect("a turn");
            inputs = self.collect(released);
        }
        while !inputs.is_empty() || self.broker.deadline().is_some_and(|(at, _)| at <= self.now.mono) {
            let released = self.broker.turn(&mut self.store, self.now, inputs.drain(..)).expect("a turn");
            inputs = self.collect(released);
        }
    }

    /// Collects the output for the clients, and returns the inputs for JetStream.
    fn collect(&mut self, released: Released<Output>) -> Vec<Input> {
        let mut store_inputs = Vec::new();
        for output in released.into_outputs() {
            match output {
                Output::Client(server::Output::Send { connection, bytes }) => {
                    self.received.entry(connection.0).or_default().extend_from_slice(&bytes);
                }
                Output::Client(server::Output::Stall { .. }) => {}
                Output::Client(server::Output::Close { .. } | server::Output::AskSystem(_)) => {}
                Output::NeedsStore(work) => store_inputs.push(Input::WithStore(work)),
            }
        }
        store_inputs
    }

    /// Sends a text as a client, and returns what the client receives.
    fn send(&mut self, client: u64, text: &str) -> String {
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        self.turn(Input::Client(server::Input::Received { connection: ConnectionId(client), bytes }));
        self.received(client)
    }

    fn received(&mut self, client: u64) -> String {
        String::from_utf8(self.received.remove(&client).unwrap_or_default()).expect("text")
    }

    fn publish(&mut self, subject: &str, payload: &str) -> String {
        let length = payload.len();
        self.send(1, &format!("PUB {subject} _INBOX.1.a {length}\r\n{payload}\r\n"))
    }

    /// Sends an API request, and returns the payload of its single response.
    fn request(&mut self, call: &str, body: &str) -> String {
        let received = self.publish(&format!("$JS.API.{call}"), body);
        let (line, rest) = received.split_once("\r\n").unwrap_or((&received, ""));
        assert!(line.starts_with("MSG _INBOX.1.a 1 "), "{received}");
        rest.trim_end().to_owned()
    }

    fn advance_ms(&mut self, ms: u64) {
        self.now.mono = self.now.mono.plus_ms(ms);
        self.now.wall = Wall::from_ms(self.now.wall.as_ms() + ms);
        self.turn(Input::Tick(cloudlysis_machine::cx::Tick));
    }

    fn crash(&mut self) {
        self.broker = boot(&self.config, &mut self.store);
        self.now.mono = Mono::ZERO;
        self.received.clear();
    }

    fn create_stream(&mut self, name: &str, subject: &str) {
        let created = self.request(
            &format!("STREAM.CREATE.{name}"),
            &format!(r#"{{"name":"{name}","subjects":["{subject}"]}}"#),
        );
        assert!(created.contains("did_create"), "{created}");
    }
}
